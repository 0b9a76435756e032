"""Sets up a Celery worker for Quorate. The worker may use the reserve of its namespace's quota, and it
acknowledges each task before the task begins.

By default, Celery queues the acknowledgement on its event loop, and begins the task at once. If the task
blocks that loop, holds the GIL or kills its worker, the acknowledgement is never sent and the task runs
again. So this module sends the acknowledgement as soon as the pool accepts the task. The task then waits for
the cluster's answer.

The task may be in a forked process. So each task gets a serial number, and the worker writes that number into
shared memory when the answer arrives.
"""

from __future__ import annotations

import mmap
import os
import time
from functools import cache, partial
from itertools import count
from typing import Any, Final
from weakref import ref

from celery import signals
from celery.apps.worker import Worker

from quorate.ops.integrations.celery.broker.calls import BrokerUnavailable, logger
from quorate.ops.integrations.celery.broker.channel import Channel
from quorate.ops.integrations.celery.patches import patch_request, patch_worker
from quorate.ops.integrations.clients import use_quota_reserve

WAIT_SECONDS: Final = 10.0
"""The longest time, in seconds, that a task waits for the cluster to confirm its acknowledgement. After that,
the task begins anyway. Skipping the task could lose it, because the acknowledgement may have taken effect."""
_PAUSE_SECONDS: Final = 0.0003
_POOL_LIMITS: Final = ("timeout", "soft_timeout")
_SLOTS: Final = 1 << 16
_DELIVERY_INFO_FIELD: Final = "quorate_acknowledgement"

_worker_pid: Final = os.getpid()
"""The pid of the process that imported this module. A pool process that was spawned, not forked, has a
different value and does not share the worker's memory."""
_confirmed_serials: Final = memoryview(mmap.mmap(-1, 8 * _SLOTS)).cast("Q")
_serials: Final = count(1)


@cache
def prepare(driver: str) -> None:
    """Patches Celery's worker and connects the signal handlers. Call this before the worker starts its pool,
    and before it checks whether it can run mingle and gossip."""
    patch_worker(driver)
    signals.task_received.connect(_on_received)
    signals.task_prerun.connect(_await_confirmation)
    signals.worker_init.connect(_on_init)


def _on_init(sender: Any, **_: Any) -> None:
    if isinstance(sender, Worker):  # Other workers are embedded in an application.
        use_quota_reserve()


def _max_wait_seconds(request: Any, pool: Any) -> float:
    """Returns how long the task may wait for its acknowledgement to be confirmed. The wait counts against the
    task's time limits, so it is at most a tenth of the shortest limit."""
    task, options = request.task, pool.options
    limits = (*request.time_limits, task.time_limit, task.soft_time_limit, *map(options.get, _POOL_LIMITS))
    return min([WAIT_SECONDS, *(float(limit) / 10 for limit in limits if limit)])


def _on_received(sender: Any, request: Any, **_: Any) -> None:
    channel = request.message.channel
    if isinstance(channel, Channel):
        channel.accepts_late_acks = True
        if not request.task.acks_late:
            serial = next(_serials)
            request.delivery_info[_DELIVERY_INFO_FIELD] = (
                _worker_pid,
                serial,
                _max_wait_seconds(request, sender.pool),
            )
            # A reference cycle would keep the body alive.
            on_accepted = partial(_on_accepted, ref(request), serial)
            patch_request(request, "on_accepted", on_accepted)


def _on_accepted(reference: ref[Any], serial: int, pid: int, *other_args: Any) -> None:
    request = reference()
    if request is None:
        return
    channel, tag = request.message.channel, request.message.delivery_tag
    # Raising can stop the task only if it runs in this process, not in a pool process.
    if pid == os.getpid() and not channel.deliveries.holds(tag):
        raise BrokerUnavailable(f"the task {request.id} has returned to its queue before it began")
    channel.deliveries.acknowledge(tag, partial(_record_confirmation, serial))
    type(request).on_accepted(request, pid, *other_args)


def _record_confirmation(serial: int) -> None:
    _confirmed_serials[serial % _SLOTS] = max(serial, _confirmed_serials[serial % _SLOTS])


def _await_confirmation(task: Any, **_: Any) -> None:
    process, serial, max_wait = (task.request.delivery_info or {}).pop(_DELIVERY_INFO_FIELD, (0, 0, 0))
    started_at = time.monotonic()
    while process == _worker_pid and _confirmed_serials[serial % _SLOTS] < serial:
        waited = time.monotonic() - started_at
        if waited > max_wait:
            logger.warning("the task %s begins before it is acknowledged, and may run twice", task.request.id)
            return
        time.sleep(max(_PAUSE_SECONDS, waited / 10))
