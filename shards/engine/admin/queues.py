"""Reads statistics about a group's work queues, queues and logs, for metrics and the dashboard.

Each call reads one page, which is small enough for one round of the engine's loop. The statistics never
contain a task's value.
"""

from __future__ import annotations

from itertools import islice
from typing import Final

from quorate.primitives.host.clients.deduplication import Target
from quorate.primitives.host.inspection import Inspection
from quorate.primitives.types.log import machine as logs
from quorate.primitives.types.queue import machine as queues
from quorate.primitives.types.work_queue import machine_tasks as tasks
from quorate.primitives.types.work_queue.machine import WorkQueueMachine
from quorate.router.wire.answers import QueuePage, RunningPage, RunningTask, WorkQueueStats
from quorate.shards.replica.group.group_driver import GroupDriver

NAMES_MAX: Final = 1000
"""The maximum number of catalog names, of any primitive type, that are scanned for one page."""
QUEUES_MAX: Final = 20
CONSUMERS_MAX: Final = 100
"""The maximum number of consumers that a page lists for one log. If the log has more, the page sets
``has_more``."""
RUNNING_MAX: Final = 200
_TYPES: Final = frozenset((WorkQueueMachine.TYPE, queues.QueueMachine.TYPE, logs.LogMachine.TYPE))


def list_queues(driver: GroupDriver, now_ms: int, start: bytes) -> QueuePage:
    """Returns one page of statistics about the group's work queues, queues and logs, starting at the cursor
    ``start``. This node must lead the group."""
    inspection, time_ms = driver.applier.inspection, driver.get_log_time_ms(now_ms)
    primitives, next_cursor = inspection.list_pinned(_TYPES, start, NAMES_MAX, QUEUES_MAX)
    page: QueuePage = {"work_queues": [], "queues": [], "consumers": [], "following": next_cursor}
    for namespace, name, type_, target in primitives:
        view = inspection.open_view(target)
        if view is None:
            continue
        if type_ == WorkQueueMachine.TYPE:
            state = tasks.state_of(view)
            since_ms = tasks.find_oldest_ready_ms(view, state)
            age_s = _measure_age_s(inspection, target, time_ms, since_ms) if state.ready else 0.0
            stats: WorkQueueStats = {
                "namespace": namespace,
                "name": name,
                "ready": state.ready,
                "delayed": state.delayed,
                "assigned": state.assigned,
                "dead": state.dead,
                "waiting": state.waiting,
                "submitted": tasks.count_submitted(view, state),
                "completed": state.completed,
                "oldest_s": age_s,
            }
            if state.blocked:
                stats["blocked"] = state.blocked
            if state.paused:
                stats["paused"] = True
            page["work_queues"].append(stats)
        elif type_ == queues.QueueMachine.TYPE:
            page["queues"].append({"namespace": namespace, "name": name, "size": queues.count_elements(view)})
        else:
            lags = list(islice(logs.list_lags(view), CONSUMERS_MAX + 1))
            for consumer, lag in lags[:CONSUMERS_MAX]:
                page["consumers"].append(
                    {
                        "namespace": namespace,
                        "name": name,
                        "consumer": consumer.decode(errors="backslashreplace"),
                        "lag": lag,
                        "has_more": len(lags) > CONSUMERS_MAX,
                    }
                )
    return page


def list_running(driver: GroupDriver, now_ms: int, target: Target, start: bytes) -> RunningPage:
    """Returns a page of the tasks that live workers have taken from a work queue."""
    inspection, time_ms = driver.applier.inspection, driver.get_log_time_ms(now_ms)
    view = inspection.open_view(target)
    if view is None or inspection.type_of(target) != WorkQueueMachine.TYPE:
        return {"tasks": [], "following": None}
    assignments = list(islice(tasks.list_assigned(view, start), RUNNING_MAX + 1))
    running: list[RunningTask] = [
        {
            "id": assignment.id,
            "attempt": assignment.task.attempts,
            "session": inspection.get_session_id(target[0], assignment.task.session).hex(),
            "running_s": _measure_age_s(inspection, target, time_ms, assignment.since_ms),
        }
        for assignment in assignments[:RUNNING_MAX]
    ]
    return {"tasks": running, "following": assignments[-1].key if len(assignments) > RUNNING_MAX else None}


def _measure_age_s(
    inspection: Inspection, target: Target, time_ms: int, since_ms: int | None
) -> float | None:
    """Returns the seconds that have passed since ``since_ms``, or None if ``since_ms`` is None. ``time_ms``
    is the current time on the group's log clock. ``since_ms`` is on the clock of the target's slot, which has
    an offset from the group's clock."""
    return (
        None if since_ms is None else max(0, time_ms + inspection.get_offset_ms(target[0]) - since_ms) / 1000
    )
