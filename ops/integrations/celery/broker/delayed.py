"""An index of the Celery tasks that wait for their ETA. The broker uses it to revoke such tasks in the
cluster, and to wake them on time.

The sorted map ``celery/delayed`` has the id of each such task until it is due. The value maps each of the
task's queues to the task's message number there. The number is None if a transaction submitted the task, or
if several messages have the same id. The broker must then search the queue. If the user may not access this
map, the broker works without the index.

If a task is revoked through the index, the next worker discards it and marks it as REVOKED. Other revocations
reach only the workers that are running. That is the case if the task is already due, if the revocation has a
``destination``, or if it selects by stamped headers. It is also the case if the task was sent with
``task_protocol = 1``.

An ETA is a time on the wall clock, but a queue's delay timer pauses during an outage. So the map also has a
wake-up entry, called an *alarm*, for each delayed message. An alarm's key contains the queue, the ETA and the
message's number. Consumers read the alarms that are due. If an alarm's message is still delayed, they make it
ready. Alarms have bytes as keys, and empty dicts as values.
"""

from __future__ import annotations

import hashlib
import struct
import sys
import time
import zlib
from collections.abc import Iterator, Mapping
from functools import partial
from itertools import compress
from typing import Any, Final

from kombu import serialization
from kombu.utils.json import dumps, loads

from quorate.ops.integrations.celery.broker.calls import logger
from quorate.ops.integrations.celery.broker.envelopes import Envelope, headers_of, parse_time
from quorate.ops.integrations.celery.broker.topology import Topology, is_for_commands
from quorate.ops.integrations.clients import call_each, time_to_live
from quorate.ops.integrations.outages import is_outage
from quorate.primitives.errors import PermissionDenied, QuorateError
from quorate.primitives.handles.moments import EACH_KEY
from quorate.primitives.wire.limits import KEY_BYTES_MAX
from quorate.router.blocking.handles_generated import Client

SECONDS_MIN: Final = 1.0
"""A task that is due in fewer seconds than this is not indexed."""
CONCURRENT_CALLS: Final = 200
"""The maximum number of calls to the cluster in progress at a time."""
ALARM_MARGIN_S: Final = 86_400.0
"""Extra time to live, in seconds, for the map entry (alarm) that wakes a delayed message. The entry needs it
because the queue's Raft group may be down while the map's group keeps expiring entries."""
_ALARM: Final = struct.Struct(">16sQQ")
"""The layout of an alarm's key: a digest of the queue's name, the ETA in ms, and the message's number."""
_UNKNOWN_NUMBER: Final = 1 << 63
"""A flag bit for an alarm whose message number is not known, because a transaction submits the message. The
alarm's key then has this bit plus a hash of the task id in place of the number."""
_REVOKED_HEADER: Final = "quorate_revoked"
"""The name of the header that marks a message as the copy of a revoked task."""


def _task_key(id: object) -> str:
    """Returns the map key for a task id, which may also be a UUID or a number. A long id is truncated, so
    several tasks may share an entry."""
    return str(id).encode(errors="replace")[:KEY_BYTES_MAX].decode(errors="ignore")


def _pack_alarm_key(queue: str, seconds: float, number: int = 0) -> bytes:
    return _ALARM.pack(hashlib.sha256(queue.encode()).digest(), max(0, int(seconds * 1000)), number)


def _eta_timestamp(headers: Mapping[str, Any]) -> float:
    """Returns the ETA in the headers as a Unix timestamp, or 0 if there is none."""
    eta = parse_time(headers.get("eta"))
    return 0.0 if eta is None else eta.timestamp()


def _alarm_key_of(queue: str, headers: Mapping[str, Any], number: int | None) -> bytes:
    return _pack_alarm_key(
        queue,
        _eta_timestamp(headers),
        number or _UNKNOWN_NUMBER | zlib.crc32(_task_key(headers.get("id")).encode()),
    )


def _alarm_keys_of(queue: str, task: Any) -> set[bytes]:
    """Returns both keys under which the task's wake-up entry (alarm) may be stored. One has the task's
    number, and the other has the placeholder for an unknown number."""
    headers = headers_of(task.value)
    return {_alarm_key_of(queue, headers, number) for number in (task.id, None)}


class DelayedTaskIndex:
    """One broker's index of the tasks that wait for their ETA, kept in a sorted map."""

    def __init__(self, client: Client, topology: Topology, prefix: str) -> None:
        self._client: Final = client
        self._topology: Final = topology
        self._map: Final = client.sorted_map(f"{prefix}delayed", pinned=True)

    def note(self, envelope: Envelope, numbers: Mapping[str, int | None], timeout: float) -> None:
        """Adds a message to the index if it is a task with a future ETA. The message is already sent, so a
        failure is only logged."""
        if not numbers or envelope.due_in < SECONDS_MIN:
            return
        id = envelope.headers.get("id")
        log_format = "an outage may delay the task %r, and a revocation may reach only running workers: %s"
        try:
            if id is not None:
                self._put(_task_key(id), dict(numbers), envelope.due_in, timeout)
            for queue, number in numbers.items() if envelope.delay else ():
                # An alarm without a message number forces a slow search of the queue. So it gets no extra
                # time to live: it expires just as it becomes due, unless an outage has paused the timers.
                ttl = time_to_live(envelope.delay + (ALARM_MARGIN_S if number else 0))
                self._map.put(_alarm_key_of(queue, envelope.headers, number), {}, ttl=ttl, timeout=timeout)
        except PermissionDenied as error:
            logger.debug(log_format, id, error)
        except (QuorateError, TimeoutError) as error:
            if not is_outage(error):
                raise
            logger.warning(log_format, id, error)

    def wake(self, queue: str, lead: float, timeout: float) -> None:
        """Finds the delayed messages in ``queue`` whose ETA is less than ``lead`` seconds away, and makes
        them ready for delivery."""
        horizon = time.time() + lead - SECONDS_MIN  # Let the cluster's own timer fire first.
        tasks, is_searched = self._topology.work_queue(queue), False
        call_for_each: Any = partial(call_each, self._client, CONCURRENT_CALLS, timeout=timeout)
        read_due_alarms = partial(
            self._map.range,
            _pack_alarm_key(queue, 0),
            _pack_alarm_key(queue, horizon),
            limit=CONCURRENT_CALLS,
            timeout=timeout,
        )
        while keys := list[Any](key for key, _ in read_due_alarms()):
            numbers = [_ALARM.unpack(key)[2] for key in keys]
            if max(numbers) >= _UNKNOWN_NUMBER and not is_searched:
                candidates, is_searched = tasks.tasks(timeout=timeout), True
            else:
                candidates = call_for_each(
                    tasks.get, [(number,) for number in numbers if number < _UNKNOWN_NUMBER]
                )
            delayed = (task for task in candidates if task and task.state == "delayed")
            call_for_each(
                tasks.retry,
                ((task.id,) for task in delayed if _eta_timestamp(headers_of(task.value)) <= horizon),
            )
            self._remove_keys(keys, timeout)

    def _put(self, key: str, numbers: dict[str, Any], seconds: float, timeout: float) -> None:
        while not self._map.put_if_absent(key, numbers, ttl=time_to_live(seconds), timeout=timeout):
            previous: Any = self._map.entry(key, timeout=timeout)
            if previous is not None:
                ttl = time_to_live(max(seconds, self._map.ttl(key, timeout=timeout) or 0))
                queues: Any = dict.fromkeys([*previous.value, *numbers])
                if self._map.replace(
                    key, queues, revision=previous.revision, ttl=ttl, keep_lifetime=False, timeout=timeout
                ):
                    return

    def remove(self, ids: list[Any], timeout: float) -> Iterator[tuple[str, list[Any]]]:
        """Removes the messages of the tasks with these ids. Yields each queue's name with the values that
        were removed from it."""
        wanted_ids = set(map(str, ids))
        try:
            numbers_by_id: dict[Any, Any] = self._map.get_many(
                map(_task_key, wanted_ids), read=EACH_KEY, timeout=timeout
            )
        except PermissionDenied:
            return
        call_for_each: Any = partial(call_each, self._client, CONCURRENT_CALLS, timeout=timeout)
        for queue in {queue for numbers in numbers_by_id.values() for queue in numbers}:
            tasks = self._topology.work_queue(queue)
            numbers = [one[queue] for one in numbers_by_id.values() if queue in one]
            candidates = (
                tasks.tasks(timeout=timeout) if None in numbers else call_for_each(tasks.get, zip(numbers))
            )
            matching_tasks = [
                task for task in candidates if task and _is_task_to_revoke(task.value, wanted_ids)
            ]
            removed = call_for_each(tasks.remove, [(task.id,) for task in matching_tasks])
            yield queue, [task.value for task in compress(matching_tasks, removed)]
            self._remove_keys(
                [key for task in matching_tasks for key in _alarm_keys_of(queue, task)], timeout
            )
        self._remove_keys(list(numbers_by_id), timeout)

    def forget_queue(self, queue: str, timeout: float) -> None:
        """Removes the index entries and alarms of tasks that a purge has removed from the queue."""
        try:
            entries: list[tuple[Any, Any]] = list(self._map.items(timeout=timeout))
        except PermissionDenied:
            return
        stale_keys = {key for key, numbers in entries if numbers.keys() == {queue}}
        stale_keys |= {
            key for key, _ in entries if isinstance(key, bytes) and key[:16] == _pack_alarm_key(queue, 0)[:16]
        }
        if stale_keys:
            for task in self._topology.work_queue(queue).tasks(timeout=timeout):
                stale_keys -= {_task_key(headers_of(task.value).get("id")), *_alarm_keys_of(queue, task)}
            self._remove_keys([*stale_keys], timeout)

    def _remove_keys(self, keys: list[Any], timeout: float) -> None:
        call_each(self._client, CONCURRENT_CALLS, self._map.remove, zip(keys), timeout=timeout)


def _is_task_to_revoke(value: Any, ids: set[str]) -> bool:
    headers = headers_of(value)
    return str(headers.get("id")) in ids and _REVOKED_HEADER not in headers


def parse_revoked_ids(message: Mapping[str, Any], exchange: str) -> list[Any]:
    """If ``message`` is a Celery ``revoke`` command addressed to all workers, returns the ids of the tasks to
    revoke. Otherwise returns an empty list."""
    if not is_for_commands(exchange) or message["headers"].keys() != {"clock", "expires"}:
        return []
    kind, encoding = message["content_type"], message["content_encoding"]
    # Safe: this process encoded the body.
    match serialization.loads(message["body"], kind, encoding, force=True):
        case {"method": "revoke", "arguments": {"task_id": ids}} as command:
            if not command.get("destination") and not command.get("pattern"):
                return list(ids) if isinstance(ids, list | tuple | set) else [ids]
    return []


def make_revoked_copy(value: Mapping[str, Any]) -> Envelope:
    """Returns a copy of a task's message that has no ETA and is marked as revoked."""
    head = loads(value["head"])
    head["headers"].update({"eta": None, "expires": None, _REVOKED_HEADER: True})
    return Envelope({**value, "head": dumps(head)}, head["headers"], priority=0, due_in=0, delay=0, ttl=None)


def record_if_revoked(headers: dict[str, Any]) -> None:
    """If the headers carry the mark that :func:`make_revoked_copy` sets, adds the task to the Celery worker's
    set of revoked tasks."""
    if _REVOKED_HEADER in headers and (state := sys.modules.get("celery.worker.state")) is not None:
        state.revoked.add(headers["id"])
        headers["expires"] = None  # A stored copy may also be marked as expired.
