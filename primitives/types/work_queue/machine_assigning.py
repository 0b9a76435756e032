"""Gives the ready tasks of a work queue to workers.

A task that crashes its process takes the worker's other tasks with it, and they would all go to the next
worker together. So tasks that have lost several workers run *apart*: the more workers a task has lost, the
fewer such tasks its session may have. Each crash thus narrows the suspects down, until the cause runs alone.
"""

from __future__ import annotations

from itertools import islice
from typing import Final

from quorate.primitives.errors import Code, InvariantViolation
from quorate.primitives.replicated.line import WaitQueueEntry
from quorate.primitives.replicated.machine import Context, Result, View
from quorate.primitives.types.work_queue import machine_bundles as bundles
from quorate.primitives.types.work_queue import machine_changes as changes
from quorate.primitives.types.work_queue import machine_lanes as lanes
from quorate.primitives.types.work_queue import machine_tasks as tasks
from quorate.primitives.types.work_queue.machine_pace import (
    NO_TIMER,
    count_allowed_by_rate,
    count_allowed_starts,
    decode_pace,
    encode_pace,
    next_start_ms,
    record_starts,
)
from quorate.primitives.types.work_queue.machine_tasks import (
    DETAILED_MARKER,
    DUE_TIMER,
    EVENT_ID_BYTES,
    HELD,
    HELD_KEY,
    MULTI_TASK_MARKER,
    RATE_TIMER,
    SERVE_TIMER,
    SLICE_SERVED,
    TASK,
    TASKS,
    WAIT_QUEUE,
    State,
    TaskRow,
    TaskState,
    save,
)
from quorate.primitives.wire.limits import INT_MAX, PAGE_BYTES_MAX
from quorate.primitives.wire.pages import encode_series
from quorate.primitives.wire.records import U64

APART_MAX: Final = 64
"""The most tasks that run apart in one session. Each further lost worker leaves a task a quarter of that."""
_PASSED_WAITERS_MAX: Final = 200
"""The most waiting workers that one command passes because their sessions may have no more tasks apart."""
_PREFETCH_MIN: Final = 8
"""For fewer values, the start of a scan costs more than it saves."""
_MISSING_ITEM: Final = b"\xff\xff\xff\xff"


class Take:
    """A worker's request, and the tasks that it has got so far."""

    __slots__ = ("answers", "has_options", "is_detailed", "limit_ms", "most", "session", "size")

    def __init__(self, session: int, limit_ms: int, most: int, is_detailed: bool) -> None:
        self.session = session
        self.limit_ms = limit_ms
        self.most = most
        """The most tasks to assign. 0 means one task, which is answered without a series."""
        self.is_detailed = is_detailed
        self.answers: list[bytes] = []
        self.size = 0
        self.has_options = False
        """Whether a task has a lane or a sequence, or keeps its result."""

    def encode(self) -> bytes:
        """Returns the request as the wait queue stores it."""
        load: bytes = U64.pack(self.limit_ms)
        if self.most:
            load += U64.pack(self.most)
        return load + b"\x01" if self.is_detailed else load

    def encode_answer(self, state: State) -> Result:
        """Returns the answer, which has at least one task."""
        if not self.most:
            return Code.OK, self.answers[0]
        series = encode_series(iter(self.answers), INT_MAX)
        if self.is_detailed:
            return Code.OK, DETAILED_MARKER + (
                b"\x01" if state.pace or state.lane_limits else b"\x00"
            ) + series
        # A missing item tells a worker that asked before the upgrade to ask again. Release 1.3 ignores it.
        return Code.OK, MULTI_TASK_MARKER + series + (_MISSING_ITEM if self.has_options else b"")


def count_available(view: View, state: State) -> int:
    """Returns the most tasks that workers may get now. Lanes, and tasks that run apart, can lower that."""
    if state.paused or (state.has_lanes and not state.turns and not state.apart):
        return 0
    if not state.pace:
        return state.ready
    return min(state.ready, count_allowed_starts(decode_pace(state.pace), view.log_time_ms, state.assigned))


def _get_id(position: bytes) -> int:
    return int.from_bytes(position[-8:], "big")


def _may_run_in(view: View, session: int, task: TaskRow) -> bool:
    if not task.losses:
        return True
    most = APART_MAX >> 2 * (task.losses - changes.APART_AFTER_LOSSES)
    return changes.count_apart_held(view, session) < max(1, most)


def _find_next(ctx: Context, state: State, session: int) -> tuple[int, TaskRow] | None:
    """Returns the ready task that this session gets next, with its id."""
    while state.detours_left:
        if state.has_lanes:
            position = lanes.find_next(ctx, state)
        else:
            position = tasks.find_first_without_lane(ctx, state) if state.ready > state.apart else b""
        if state.apart and state.detours_left:
            prefix: bytes = U64.pack(state.cleared)
            end: bytes = prefix + position if position else U64.pack(state.cleared + 1)
            row = next(ctx.table(tasks.APART).scan(prefix, end), None)
            if row is not None:
                id = _get_id(row[0])
                task = tasks.find_listed(ctx, state, id)
                if state.lane_limits and not lanes.load(ctx, state, task.lane).has_room(ctx.log_time_ms):
                    changes.switch_apart(ctx, state, id, task)  # It must not delay the tasks of other lanes.
                    state.detours_left -= 1
                    continue
                if _may_run_in(ctx, session, task):
                    return id, task
        if not position:
            break
        id = _get_id(position)
        task = tasks.find_listed(ctx, state, id)
        if _may_run_in(ctx, session, task):
            return id, task
        changes.switch_apart(ctx, state, id, task)
        state.detours_left -= 1
    return None


def assign(ctx: Context, state: State, take: Take) -> None:
    """Assigns available tasks, if the session may have any. The caller adds the session's hold for the first
    task."""
    count = max(1, min(take.most, count_available(ctx, state)))
    while len(take.answers) < count and take.size < PAGE_BYTES_MAX:
        found = _find_next(ctx, state, take.session)
        if found is None:
            break
        most = 1 if state.has_lanes or state.apart else count - len(take.answers)
        _assign_bundle(ctx, state, take, found[0], found[1], most)
    if state.pace and take.answers:
        state.pace = encode_pace(record_starts(decode_pace(state.pace), ctx.log_time_ms, len(take.answers)))


def _assign_bundle(ctx: Context, state: State, take: Take, first_id: int, task: TaskRow, most: int) -> None:
    """Assigns a ready task and some of its followers, ``most`` tasks in all."""
    followers, most = task.followers, min(most, 1 + task.follower_count)
    if most >= _PREFETCH_MIN:
        ctx.prefetch_events(task.event_id, task.get_follower(most - 1).event_id, most)
    values = [tasks.value_of(ctx, task)]
    take.size += TASK.size + len(values[0])
    while len(values) < most and take.size < PAGE_BYTES_MAX:
        values.append(tasks.value_of(ctx, task.get_follower(len(values))))
        take.size += TASK.size + len(values[-1])
    if len(values) <= task.follower_count:
        bundles.split(ctx, state, first_id, task, len(values))
    _leave_ready(ctx, state, first_id, task, len(values))
    if task.losses:
        changes.add_apart_held(ctx, take.session, 1)
    if task.lane or task.sequence or task.keep_ms:
        take.has_options = True
    details = tasks.encode_details(ctx, first_id, task, task.attempts) if take.is_detailed else b""
    held = tasks.encode_now(ctx) + (b"\x01" if take.is_detailed else b"")
    task_table, held_table = ctx.table(TASKS), ctx.table(HELD)
    task.followers, task.attempts = b"", task.attempts + 1
    if holds := len(values) if take.answers else len(values) - 1:
        ctx.hold_again(take.session, holds)
    for number, value in enumerate(values):
        id = first_id + number
        key: bytes = U64.pack(id)
        held_table.insert(HELD_KEY.pack(take.session, id), held)
        timer = ctx.arm(ctx.effect_ms + take.limit_ms + 1, DUE_TIMER + key) if take.limit_ms else NO_TIMER
        task.enter(TaskState.ASSIGNED, timer, take.session, ctx.revision)
        if number:
            task.event_id = followers[(number - 1) * EVENT_ID_BYTES : number * EVENT_ID_BYTES]
            task_table.insert(key, tasks.encode_task(task))
        else:
            task_table.put(key, tasks.encode_task(task))
        header: bytes = TASK.pack(id, task.token, task.attempts, task.rank)
        take.answers.append(header + details + value)


def _leave_ready(ctx: Context, state: State, id: int, task: TaskRow, count: int) -> None:
    """Counts the first ``count`` ready tasks of a table as assigned. They share the row of ``task``."""
    ctx.table(task.ready_table).delete(tasks.make_ready_key(state, id, task))
    if task.end_ms:
        ctx.disarm(task.timer)
    if state.has_lanes:
        lanes.count_start(ctx, state, id, task)
    state.ready -= count
    state.assigned += count
    if task.is_apart:
        state.apart -= 1
    elif not task.lane:
        state.rank, state.id = task.rank, (task.session or id) + count - 1
        if state.id > tasks.get_requeued_behind(ctx):  # No task sorts behind this id, so skip it.
            state.id += 1


def _find_waiter(ctx: Context, state: State, after: bytes, passed: list[int]) -> WaitQueueEntry | None:
    """Returns the first waiting worker. If sessions were ``passed``, the first of another session."""
    if not passed:
        entry = WAIT_QUEUE.first(ctx, U64.pack(state.served))
        if entry is None:
            raise InvariantViolation(f"a work queue's line lacks {state.waiting} workers that it counts")
        return entry
    ctx.allow_more_rows(0, _PASSED_WAITERS_MAX)
    for later in islice(WAIT_QUEUE.scan_after(ctx, after), _PASSED_WAITERS_MAX):
        if later.session not in passed:
            return later
    return None


def serve(ctx: Context, state: State) -> None:
    """Assigns ready tasks to waiting workers, and saves the state. Serves at most ``SLICE_SERVED`` workers,
    and arms a timer for the rest."""
    extra_budget = SLICE_SERVED  # The budget for tasks beyond each worker's first one.
    served, place = 0, b""
    passed: list[int] = []
    while state.waiting and count_available(ctx, state):
        if served == SLICE_SERVED or not state.detours_left:
            ctx.arm(0, SERVE_TIMER)
            break
        entry = _find_waiter(ctx, state, place, passed) if len(passed) < _PASSED_WAITERS_MAX else None
        if entry is None:
            break
        place, load = entry.place, entry.load
        if ctx.is_alive(entry.session):  # The session's hold for waiting becomes its hold for the task.
            most = min(int.from_bytes(load[8:16], "big"), extra_budget + 1)
            take = Take(entry.session, int.from_bytes(load[:8], "big"), most, len(load) > 16)
            assign(ctx, state, take)
            if not take.answers:
                passed.append(entry.session)
                continue
            extra_budget -= len(take.answers) - 1
            ctx.answer(entry.waiter, take.encode_answer(state))
        WAIT_QUEUE.remove(ctx, entry)
        served += 1
        state.waiting -= 1
        if not passed:
            state.served = int.from_bytes(place, "big")
    arm_rate_timer(ctx, state)
    save(ctx, state)


def arm_rate_timer(ctx: Context, state: State) -> None:
    """Arms the rate timer if workers are waiting for ready tasks that only the rate limit holds back. Does
    nothing if that timer is already armed."""
    if state.pace and state.ready and state.waiting:
        pace = decode_pace(state.pace)
        if pace.timer == NO_TIMER and not count_allowed_by_rate(pace, ctx.log_time_ms):
            state.pace = encode_pace(pace._replace(timer=ctx.arm(next_start_ms(pace), RATE_TIMER)))


def save_after_removal(ctx: Context, state: State) -> None:
    """Saves the state after tasks were removed. Also serves waiting workers if that may allow more tasks to
    start: under limits, in a line, or apart."""
    if state.pace or (state.is_extended and state.waiting):
        serve(ctx, state)
    else:
        save(ctx, state)
