"""Answers the queries of work queues."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import Any, Final

from quorate.primitives.errors import Code
from quorate.primitives.replicated import transfer
from quorate.primitives.replicated.arguments import (
    BAD_ARGS,
    CONDITION,
    bad_op,
    is_int_within,
    is_page_request,
)
from quorate.primitives.replicated.machine import Result, View
from quorate.primitives.types.work_queue import machine_bundles as bundles
from quorate.primitives.types.work_queue import machine_lanes as lanes
from quorate.primitives.types.work_queue import machine_tasks as tasks
from quorate.primitives.types.work_queue.machine_operations import (
    INFO,
    LANE_COUNTS,
    LANES_PER_QUERY,
    OPERATIONS,
    STATS,
    STATUS,
    QueryOp,
)
from quorate.primitives.types.work_queue.machine_outcomes import Outcome
from quorate.primitives.types.work_queue.machine_pace import LIMITS, Pace, decode_pace
from quorate.primitives.types.work_queue.machine_tasks import DEAD, LOST_MAX, State, TaskRow, TaskState
from quorate.primitives.wire.limits import INT_MAX, PAGE_BYTES_MAX
from quorate.primitives.wire.pages import encode_page, encode_series
from quorate.primitives.wire.records import U64

BAD_OP: Final = bad_op("work queue")
_OLD_EXPORT: Final[Result] = (
    Code.BAD_REQUEST,
    b"this work queue has a newer format: export it with release 2.0 or later",
)


def answer(view: View, op: int, args: list[Any], body: bytes) -> Result:
    """Answers a query; ``op`` is a :class:`QueryOp` constant."""
    state = tasks.state_of(view)
    if op == transfer.ROWS_OP:
        # Only release 1.3's export asks this. It would drop tasks in bundles, and those above skipped ids.
        return _OLD_EXPORT if state.is_extended and args == [0, b"", 1] else transfer.rows(view, args, body)
    if body:
        return BAD_ARGS
    operation = OPERATIONS.queries.get(op)
    if operation is None:
        return BAD_OP
    if op == QueryOp.PAGE or op == QueryOp.DEAD_PAGE:
        return _answer_page(view, state, op, args)
    if op == QueryOp.GET:
        is_valid = len(args) == 1 and is_int_within(args[0], 0, INT_MAX)
        return _answer_get(view, state, args[0], is_detailed=False) if is_valid else BAD_ARGS
    return _answer_checked(view, state, op, args) if operation.permits(args, body) else BAD_ARGS


def _answer_checked(view: View, state: State, op: int, args: list[Any]) -> Result:
    if op == QueryOp.STATS or op == QueryOp.STATUS:
        delayed = state.delayed + (state.blocked if op == QueryOp.STATS else 0)
        submitted = tasks.count_submitted(view, state)
        counts = [state.ready, delayed, state.assigned, state.dead, state.waiting, submitted, state.completed]
        if op == QueryOp.STATS:
            return Code.OK, STATS.pack(*counts)
        return Code.OK, STATUS.pack(*counts, state.blocked, state.paused)
    if op == QueryOp.DETAILED_GET:
        return _answer_get(view, state, args[0], is_detailed=True)
    if op == QueryOp.ERRORS:
        errors = [view.view(DEAD).get(U64.pack(id)) if id > state.cleared else None for id in args]
        return Code.OK, encode_series(iter([error or b"" for error in errors]), INT_MAX)
    if op == QueryOp.LIMITS or op == QueryOp.LANE_LIMITS:
        pace: Pace = decode_pace(state.pace) if op == QueryOp.LIMITS else lanes.read_limits(view, args[0])
        return Code.OK, LIMITS.pack(pace.rate, pace.per_ms, pace.burst, pace.running)
    if op == QueryOp.OUTCOME:
        return _answer_outcome(view, state, args[0])
    if op == QueryOp.LANES:
        return _answer_lanes(view, state, args[0], args[1])
    return _answer_page(view, state, op, args)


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


def _answer_get(view: View, state: State, id: int, *, is_detailed: bool) -> Result:
    task = bundles.look_up(view, state, id)
    if task is None or task.is_removed:
        return CONDITION
    return Code.OK, _encode_task_info(view, id, task, is_detailed)


def _list_dead(view: View, state: State, after: int) -> Iterator[tuple[int, TaskRow]]:
    for key, _ in view.view(DEAD).scan(U64.pack(after) + b"\x00"):
        id = int.from_bytes(key, "big")
        yield id, tasks.find_listed(view, state, id)


def _iter_task_rows(
    view: View, state: State, op: int, after: int, values: bool
) -> Iterator[tuple[bytes, bytes]]:
    is_of_dead = op == QueryOp.DEAD_PAGE or op == QueryOp.DETAILED_DEAD_PAGE
    is_detailed = op == QueryOp.DETAILED_PAGE or op == QueryOp.DETAILED_DEAD_PAGE
    listed = _list_dead(view, state, after) if is_of_dead else bundles.list_tasks(view, state, after)
    for id, task in listed:
        yield U64.pack(id), _encode_task_info(view, id, task, is_detailed) if values else b""


def _answer_page(view: View, state: State, op: int, args: list[Any]) -> Result:
    if not is_page_request(args):
        return BAD_ARGS
    after, rows_max, values = args
    if type(after) is not bytes or len(after) not in (0, U64.size):
        return BAD_ARGS
    rows = _iter_task_rows(view, state, op, max(state.cleared, int.from_bytes(after, "big")), values)
    return Code.OK, encode_page(rows, rows_max, PAGE_BYTES_MAX)


def _answer_outcome(view: View, state: State, id: int) -> Result:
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


def _answer_lanes(view: View, state: State, after: bytes, most: int) -> Result:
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
