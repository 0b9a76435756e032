"""Answers the queries of work queues."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import Any, Final

from quorate.primitives.errors import Code
from quorate.primitives.replicated import transfer
from quorate.primitives.replicated.arguments import BAD_ARGS, CONDITION
from quorate.primitives.replicated.machine import Result, View
from quorate.primitives.types.work_queue import machine_bundles as bundles
from quorate.primitives.types.work_queue import machine_lanes as lanes
from quorate.primitives.types.work_queue import machine_tasks as tasks
from quorate.primitives.types.work_queue.machine_operations import (
    INFO,
    LANE_COUNTS,
    LANES_PER_QUERY,
    STATS,
    STATUS,
)
from quorate.primitives.types.work_queue.machine_outcomes import Outcome
from quorate.primitives.types.work_queue.machine_pace import LIMITS, Pace, decode_pace
from quorate.primitives.types.work_queue.machine_tasks import DEAD, LOST_MAX, State, TaskRow, TaskState
from quorate.primitives.wire.limits import INT_MAX, PAGE_BYTES_MAX
from quorate.primitives.wire.pages import encode_page, encode_series
from quorate.primitives.wire.records import U64

_OLD_EXPORT: Final[Result] = (
    Code.BAD_REQUEST,
    b"this work queue has a newer format: export it with release 2.0 or later",
)


def answer_rows(view: View, args: list[Any], body: bytes) -> Result:
    """Checks the arguments of ROWS, and answers it."""
    # Only release 1.3's export asks this. It would drop tasks in bundles, and those above skipped ids.
    if args == [0, b"", 1] and tasks.state_of(view).is_extended:
        return _OLD_EXPORT
    return transfer.rows(view, args, body) if transfer.ROWS.permits(args, body) else BAD_ARGS


def answer_stats(view: View, args: list[Any], body: bytes, is_detailed: bool = False) -> Result:
    """Answers STATS or STATUS."""
    state = tasks.state_of(view)
    delayed = state.delayed + (0 if is_detailed else state.blocked)
    submitted = tasks.count_submitted(view, state)
    counts = [state.ready, delayed, state.assigned, state.dead, state.waiting, submitted, state.completed]
    return Code.OK, STATUS.pack(*counts, state.blocked, state.paused) if is_detailed else STATS.pack(*counts)


def answer_errors(view: View, args: list[Any], body: bytes) -> Result:
    """Answers ERRORS."""
    cleared = tasks.state_of(view).cleared
    texts = [view.view(DEAD).get(U64.pack(id)) if id > cleared else None for id in args]
    return Code.OK, encode_series(iter([text or b"" for text in texts]), INT_MAX)


def answer_limits(view: View, args: list[Any], body: bytes) -> Result:
    """Answers LIMITS, or LANE_LIMITS, which names a lane."""
    pace: Pace = lanes.read_limits(view, args[0]) if args else decode_pace(tasks.state_of(view).pace)
    return Code.OK, LIMITS.pack(pace.rate, pace.per_ms, pace.burst, pace.running)


def _count_fatal_losses(view: View, id: int, task: TaskRow) -> int:
    """Returns how many workers a dead letter has lost, if it died of that, and otherwise 0."""
    lost = tasks.count_lost_workers(view, id, task)[0] if tasks.attempts_max(view) >= 0 else 0
    return lost if lost >= LOST_MAX else 0


def _encode_task_info(view: View, id: int, task: TaskRow, is_detailed: bool) -> bytes:
    """Encodes a task for an answer."""
    revision = int.from_bytes(task.event_id[:8], "big")
    is_dead, is_assigned = task.state == TaskState.DEAD, task.state == TaskState.ASSIGNED
    due_ms = _count_fatal_losses(view, id, task) if is_dead else int.from_bytes(task.timer[:8], "big")
    shown_state = TaskState.DELAYED if task.state == TaskState.BLOCKED and not is_detailed else task.state
    head: bytes = INFO.pack(
        revision, task.rank, task.attempts, shown_state, due_ms, task.session if is_assigned else 0
    )
    if is_detailed:
        head += tasks.encode_details(view, id, task, task.attempts - (1 if is_assigned else 0))
    return head + tasks.value_of(view, task)


def answer_get(view: View, args: list[Any], body: bytes, is_detailed: bool = False) -> Result:
    """Answers GET or DETAILED_GET."""
    state, id = tasks.state_of(view), args[0]
    task = bundles.look_up(view, state, id)
    if task is None or task.is_removed:
        return CONDITION
    return Code.OK, _encode_task_info(view, id, task, is_detailed)


def _list_dead(view: View, state: State, after: int) -> Iterator[tuple[int, TaskRow]]:
    for key, _ in view.view(DEAD).scan(U64.pack(after) + b"\x00"):
        id = int.from_bytes(key, "big")
        yield id, tasks.find_listed(view, state, id)


def _iter_task_rows(
    view: View, state: State, after: int, values: bool, is_of_dead: bool, is_detailed: bool
) -> Iterator[tuple[bytes, bytes]]:
    listed = _list_dead(view, state, after) if is_of_dead else bundles.list_tasks(view, state, after)
    for id, task in listed:
        yield U64.pack(id), _encode_task_info(view, id, task, is_detailed) if values else b""


def answer_page(
    view: View, args: list[Any], body: bytes, is_of_dead: bool = False, is_detailed: bool = False
) -> Result:
    """Answers the four kinds of PAGE."""
    state = tasks.state_of(view)
    after = max(state.cleared, int.from_bytes(args[0], "big"))
    return Code.OK, encode_page(
        _iter_task_rows(view, state, after, args[2], is_of_dead, is_detailed), args[1], PAGE_BYTES_MAX
    )


def answer_outcome(view: View, args: list[Any], body: bytes) -> Result:
    """Answers OUTCOME."""
    state, id = tasks.state_of(view), args[0]
    key: bytes = U64.pack(id)
    kept = view.view(tasks.OUTCOMES).get(key)
    if kept is not None:
        return Code.OK, kept[8:]
    if id <= state.cleared:  # The task's row may wait for the cleanup, which then stores its outcome.
        row = view.view(tasks.TASKS).get(key)
        cleared = None if row is None else tasks.decode_task(row)
        if cleared is None or not cleared.keep_ms or cleared.is_removed:
            return CONDITION
        return Code.OK, bytes([Outcome.REMOVED])
    task = bundles.look_up(view, state, id)
    if task is None or task.is_removed:
        return CONDITION
    if task.state == TaskState.DEAD:
        error = view.view(DEAD).get(key) or b""
        return Code.OK, bytes([Outcome.DEAD]) + U64.pack(_count_fatal_losses(view, id, task)) + error
    return Code.OK, bytes([Outcome.PENDING if task.keep_ms else Outcome.NOT_KEPT])


def answer_lanes(view: View, args: list[Any], body: bytes) -> Result:
    """Answers LANES."""
    state = tasks.state_of(view)
    after, most = args
    rows = list(islice(view.view(tasks.LANES).scan(after + b"\x00"), LANES_PER_QUERY))
    ranked: list[tuple[int, bytes, bytes]] = []
    for name, row in rows:
        lane = lanes.Lane(state, name, row)
        if lane.count_tasks():
            counts = LANE_COUNTS.pack(lane.ready + lane.apart, lane.delayed, lane.blocked, lane.assigned)
            ranked.append((-lane.count_tasks(), name, counts))
    ranked.sort()
    following = rows[-1][0] if len(rows) == LANES_PER_QUERY else b""
    page = encode_page([(one[1], one[2]) for one in ranked[:most]], most, INT_MAX)
    return Code.OK, bytes([len(following)]) + following + page
