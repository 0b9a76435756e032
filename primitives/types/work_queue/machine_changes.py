"""Moves the tasks of a work queue between their states. Each function changes the :class:`State` in place,
and the caller saves it.

A task that keeps failing *gives way*: it is requeued behind the currently newest task, instead of at its old
position. A retry delay alone would not be enough, since two slow tasks could alternate forever.
"""

from __future__ import annotations

from itertools import islice
from typing import Final

from quorate.primitives.levels import LEVEL_OF_TASK_LANES
from quorate.primitives.replicated.machine import Context, View
from quorate.primitives.types.work_queue import machine_bundles as bundles
from quorate.primitives.types.work_queue import machine_lanes as lanes
from quorate.primitives.types.work_queue import machine_lines as lines
from quorate.primitives.types.work_queue import machine_outcomes as outcomes
from quorate.primitives.types.work_queue import machine_removals as removals
from quorate.primitives.types.work_queue import machine_tasks as tasks
from quorate.primitives.types.work_queue.machine_outcomes import Outcome
from quorate.primitives.types.work_queue.machine_pace import NO_TIMER
from quorate.primitives.types.work_queue.machine_tasks import (
    DEAD,
    DIED,
    DROP_TIMER,
    DUE_TIMER,
    HELD,
    HELD_KEY,
    LOST,
    LOST_MAX,
    REQUEUE_AFTER_ATTEMPTS,
    RETURNED,
    SLICE_ROWS,
    TASKS,
    State,
    TaskRow,
    TaskState,
    put,
)
from quorate.primitives.wire.events import EventKind
from quorate.primitives.wire.records import U64

APART_AFTER_LOSSES: Final = 2
"""A task that has lost this many workers runs apart; see ``machine_assigning.py``."""


def _count(ctx: Context, state: State, id: int, task: TaskRow, change: int) -> None:
    """Counts tasks that enter or leave the state of ``task``."""
    if task.state == TaskState.DEAD:
        state.dead += change
        return
    if task.lane or state.has_lanes:
        lanes.count(ctx, state, id, task, change)
    if task.state == TaskState.READY:
        state.ready += change
        if task.is_apart:
            state.apart += change
    elif task.state == TaskState.ASSIGNED:
        state.assigned += change
    elif task.state == TaskState.DELAYED:
        state.delayed += change
    else:
        state.blocked += change


def count_apart_held(view: View, session: int) -> int:
    """Returns how many tasks of a session run apart."""
    return int.from_bytes(view.view(tasks.APART_HELD).get(U64.pack(session)) or b"", "big")


def add_apart_held(ctx: Context, session: int, change: int) -> None:
    """Changes the number that :func:`count_apart_held` returns."""
    ctx.allow_more_rows(1)
    if count := count_apart_held(ctx, session) + change:
        ctx.table(tasks.APART_HELD).put(U64.pack(session), U64.pack(count))
    else:
        ctx.table(tasks.APART_HELD).delete(U64.pack(session))


# --- Entering a state. The task must already have left its previous one. ----------------------------------


def _list_as_ready(ctx: Context, state: State, id: int, task: TaskRow, since: bytes) -> None:
    put(ctx, id, task)
    table = task.ready_table
    ctx.table(table).put(tasks.make_ready_key(state, id, task), since)
    sort_id = task.session or id
    if table == tasks.READY and (task.rank < state.rank or (task.rank == state.rank and sort_id < state.id)):
        state.rank, state.id = task.rank, sort_id
    _count(ctx, state, id, task, 1 + task.follower_count)


def make_ready(ctx: Context, state: State, id: int, task: TaskRow, *, gives_way: bool = False) -> None:
    """Makes a task ready, or blocked if it waits for another. Removes it if its time to live is over."""
    timer = NO_TIMER
    if task.end_ms:
        if ctx.log_time_ms >= task.end_ms:
            forget_losses(ctx, id, task)
            _announce_end(ctx, id, task, Outcome.EXPIRED)
            _erase(ctx, state, id, task)
            return
        timer = ctx.arm(task.end_ms, DUE_TIMER + U64.pack(id))
    if task.blockers:
        task.enter(TaskState.BLOCKED, timer)
        put(ctx, id, task)
        _count(ctx, state, id, task, 1)
        return
    task.enter(TaskState.READY, timer)
    task.is_apart = task.losses > 0
    if gives_way and state.ready and not ctx.old.requeues_in_place:
        task.session, task.token = state.last, ctx.revision
        ctx.table(tasks.STATE_TABLE).put(tasks.REQUEUED_BEHIND_KEY, U64.pack(state.last))
    _list_as_ready(ctx, state, id, task, tasks.encode_now(ctx))


def make_ready_after(ctx: Context, state: State, id: int, task: TaskRow, delay_ms: int) -> None:
    """Makes a task ready after ``delay_ms``."""
    if not delay_ms:
        make_ready(ctx, state, id, task)
        return
    # Log time is rounded down to milliseconds. Add 1 ms, so that the delay does not end early.
    due_ms = ctx.effect_ms + delay_ms + 1
    task.enter(TaskState.DELAYED, ctx.arm(min(due_ms, task.end_ms or due_ms), DUE_TIMER + U64.pack(id)))
    put(ctx, id, task)
    _count(ctx, state, id, task, 1)


def add_bundled(ctx: Context, state: State, task_rank: int, event_ids: list[bytes]) -> None:
    """Adds ready tasks with the next ids. They join the newest bundle if they can, or else begin one."""
    first = bundles.find_open(ctx, state, task_rank, len(event_ids))
    if first is None:
        first = TaskRow(event_ids[0], task_rank)
        first.followers = b"".join(event_ids[1:])
        state.bundle, state.bundle_ms = state.last + 1, ctx.effect_ms
        make_ready(ctx, state, state.bundle, first)
    else:
        first.followers += b"".join(event_ids)
        put(ctx, state.bundle, first)
        _count(ctx, state, state.bundle, first, len(event_ids))
    state.last += len(event_ids)


def make_dead_letter(ctx: Context, state: State, id: int, task: TaskRow, error: bytes = b"") -> None:
    """Makes a task a dead letter, which is in no line."""
    ctx.table(DEAD).put(U64.pack(id), error)
    ctx.emit(DIED, U64.pack(id))
    if task.state == TaskState.ASSIGNED and ctx.level >= LEVEL_OF_TASK_LANES:
        _leave_lines(ctx, state, id, task, lines.get_key(ctx, id))
    task.enter(TaskState.DEAD)
    put(ctx, id, task)
    state.dead += 1


# --- Leaving a state --------------------------------------------------------------------------------------


def _end_assignment(ctx: Context, id: int, task: TaskRow) -> None:
    key: bytes = HELD_KEY.pack(task.session, id)
    ctx.table(HELD).delete(key)
    if ctx.is_alive(task.session):
        ctx.unhold(task.session)
    if task.losses:
        add_apart_held(ctx, task.session, -1)
    if task.is_removed:
        ctx.allow_more_rows(1)
        ctx.table(tasks.REMOVALS).delete(key)


def leave_state(ctx: Context, state: State, id: int, task: TaskRow) -> None:
    """Takes a task out of its current state. Deletes the task's row in that state's table, disarms its timer,
    and releases its session's hold. The task's row in ``TASKS`` stays."""
    if task.timer != NO_TIMER:
        ctx.disarm(task.timer)
    if task.state == TaskState.ASSIGNED:
        _end_assignment(ctx, id, task)
    elif task.state == TaskState.READY:
        if task.followers:
            bundles.split(ctx, state, id, task, 1)
        ctx.table(task.ready_table).delete(tasks.make_ready_key(state, id, task))
    elif task.state == TaskState.DEAD:
        ctx.table(DEAD).delete(U64.pack(id))
    _count(ctx, state, id, task, -1)


def switch_apart(ctx: Context, state: State, id: int, task: TaskRow) -> None:
    """Moves a ready task from its lane to ``APART``, or back."""
    ctx.allow_more_rows(3)
    table, key = ctx.table(task.ready_table), tasks.make_ready_key(state, id, task)
    since = table.get(key) or b""
    table.delete(key)
    _count(ctx, state, id, task, -1)
    task.is_apart = not task.is_apart
    _list_as_ready(ctx, state, id, task, since)


def _leave_line(ctx: Context, state: State, table: int, name: bytes, id: int, task: TaskRow) -> None:
    next_id = lines.leave(ctx, state, table, name, id, task)
    if next_id:
        following = tasks.find_listed(ctx, state, next_id)
        following.blockers -= 1
        # An expired task is left to its timer, which is due. Otherwise one command might end a whole line.
        if following.state == TaskState.BLOCKED and not following.is_expired(ctx.log_time_ms):
            leave_state(ctx, state, next_id, following)
            make_ready(ctx, state, next_id, following)
        else:
            put(ctx, next_id, following)


def _leave_lines(ctx: Context, state: State, id: int, task: TaskRow, key: bytes) -> None:
    if key:
        _leave_line(ctx, state, tasks.KEY_LINES, key, id, task)
    if task.sequence:
        _leave_line(ctx, state, tasks.SEQUENCE_LINES, task.sequence, id, task)


def forget_losses(ctx: Context, id: int, task: TaskRow) -> None:
    """Removes the count of a task's lost attempts."""
    if tasks.count_lost_attempts(ctx, id, task):
        ctx.table(LOST).delete(U64.pack(id))


# --- The end of a task ------------------------------------------------------------------------------------


def _announce_end(ctx: Context, id: int, task: TaskRow, outcome: int, result: bytes = b"") -> None:
    kind = EventKind.EXPIRED if outcome == Outcome.EXPIRED else EventKind.REMOVED
    ctx.emit(kind, U64.pack(id), previous=task.event_id)
    if task.keep_ms:
        outcomes.keep(ctx, id, task.keep_ms, outcome, result)


def _erase(ctx: Context, state: State, id: int, task: TaskRow) -> None:
    ctx.table(TASKS).delete(U64.pack(id))
    key = lines.get_key(ctx, id)
    if key:
        ctx.table(tasks.KEYS).delete(U64.pack(id))
    _leave_lines(ctx, state, id, task, key)


def end(ctx: Context, state: State, id: int, task: TaskRow, outcome: int, result: bytes = b"") -> None:
    """Ends a task in any state at once."""
    leave_state(ctx, state, id, task)
    # A task in its first attempt has no lost attempts, which is the common case.
    if task.attempts > 1 or task.state != TaskState.ASSIGNED:
        forget_losses(ctx, id, task)
    if not task.is_removed:
        _announce_end(ctx, id, task, outcome, result)
    _erase(ctx, state, id, task)


def remove(ctx: Context, state: State, id: int, task: TaskRow) -> None:
    """Removes a task in any state. If its worker can be told, it stays assigned until that worker lets go."""
    held = ctx.table(HELD).get(HELD_KEY.pack(task.session, id)) if task.state == TaskState.ASSIGNED else None
    if held is None or len(held) <= U64.size:
        end(ctx, state, id, task, Outcome.REMOVED)
        return
    _announce_end(ctx, id, task, Outcome.REMOVED)
    task.is_removed = True
    put(ctx, id, task)
    removals.announce(ctx, task.session, id)


def drop_cleared(ctx: Context, state: State) -> None:
    """Removes a batch of cleared tasks, and arms a timer to continue if more may be left."""
    dropped = 0
    for key, row in list(islice(ctx.table(TASKS).scan(b"", U64.pack(state.cleared + 1)), SLICE_ROWS)):
        if dropped >= SLICE_ROWS:
            break
        task = tasks.decode_task(row)
        _drop_cleared_task(ctx, state, int.from_bytes(key, "big"), task)
        dropped += 1 + task.follower_count
    is_done = dropped < SLICE_ROWS
    for number in [tasks.READY, tasks.LANE_READY, tasks.APART, tasks.TURNS]:
        table = ctx.table(number)
        rows = list(islice(table.scan(b"", U64.pack(state.cleared)), SLICE_ROWS))
        if number != tasks.READY:
            ctx.allow_more_rows(len(rows))
        for key, _ in rows:
            table.delete(key)
        is_done = is_done and len(rows) < SLICE_ROWS
    if is_done:
        state.dropping = False
    else:
        ctx.arm(0, DROP_TIMER)


def _drop_cleared_task(ctx: Context, state: State, id: int, task: TaskRow) -> None:
    """CLEAR has reset the counts already. A ready task's row in its table is found by its older prefix."""
    if task.timer != NO_TIMER:
        ctx.disarm(task.timer)
    if task.state == TaskState.ASSIGNED:
        _end_assignment(ctx, id, task)
    elif task.state == TaskState.DEAD:
        ctx.table(DEAD).delete(U64.pack(id))
    forget_losses(ctx, id, task)
    _erase(ctx, state, id, task)
    if state.has_lanes:
        lanes.refresh(ctx, state, task.lane)
    if not task.is_removed:
        ctx.release(task.event_id)
        if task.keep_ms:
            outcomes.keep(ctx, id, task.keep_ms, Outcome.REMOVED)
    for number in range(1, 1 + task.follower_count):
        ctx.release(task.get_follower(number).event_id)


# --- The end of an attempt --------------------------------------------------------------------------------


def fail(
    ctx: Context, state: State, id: int, task: TaskRow, delay_ms: int | None, *, error: bytes = b""
) -> None:
    """Ends a failed attempt. The task is ready again after ``delay_ms``. It becomes a dead letter if
    ``delay_ms`` is None, or if it has no attempts left."""
    leave_state(ctx, state, id, task)
    if delay_ms is None or _is_out_of_attempts(ctx, id, task):
        make_dead_letter(ctx, state, id, task, error)
    else:
        ctx.emit(RETURNED, U64.pack(id))
        make_ready_after(ctx, state, id, task, delay_ms)


def _is_out_of_attempts(view: View, id: int, task: TaskRow) -> bool:
    """Whether a task whose attempt has just failed has no attempts left."""
    return 0 <= tasks.attempts_max(view) <= task.attempts - tasks.count_lost_attempts(view, id, task)


def release(ctx: Context, state: State, id: int, task: TaskRow, delay_ms: int = 0) -> None:
    """Returns an assigned task to its place after ``delay_ms``, without counting the attempt."""
    leave_state(ctx, state, id, task)
    ctx.emit(RETURNED, U64.pack(id))
    task.attempts -= 1
    make_ready_after(ctx, state, id, task, delay_ms)


def on_task_timer(ctx: Context, state: State, id: int, task: TaskRow) -> None:
    """Handles a task's timer, which ends its delay, its time to live or its attempt. An attempt that times
    out counts as failed."""
    leave_state(ctx, state, id, task)
    if task.state == TaskState.ASSIGNED:
        if _is_out_of_attempts(ctx, id, task):
            make_dead_letter(ctx, state, id, task, b"timed out" if ctx.level >= LEVEL_OF_TASK_LANES else b"")
            return
        ctx.emit(RETURNED, U64.pack(id))
    make_ready(ctx, state, id, task, gives_way=task.attempts >= REQUEUE_AFTER_ATTEMPTS)


def on_worker_lost(ctx: Context, state: State, id: int, task: TaskRow) -> None:
    """Ends an attempt whose worker's session has ended, and makes the task ready again. After too many lost
    workers, the task becomes a dead letter, or is requeued at the back if attempts are unlimited."""
    if ctx.old.fails_lost_attempts:
        fail(ctx, state, id, task, 0)
        return
    row = U64.pack(tasks.count_lost_attempts(ctx, id, task) + 1)
    lost, last_ms = tasks.count_lost_workers(ctx, id, task)
    # Count several losses within half a session timeout as a single loss. The idle workers of a failed host
    # stay in the wait queue until their sessions end, so they may get the task one after another.
    if not last_ms or 2 * (ctx.log_time_ms - last_ms) >= ctx.get_timeout_ms(task.session):
        lost, last_ms = lost + 1, ctx.log_time_ms
    if not ctx.old.counts_each_loss:
        row += tasks.COUNTED.pack(lost, last_ms)
    ctx.table(LOST).put(U64.pack(id), row)
    leave_state(ctx, state, id, task)
    if lost >= APART_AFTER_LOSSES and ctx.level >= LEVEL_OF_TASK_LANES:
        task.losses = min(lost, LOST_MAX)
    if lost >= LOST_MAX and tasks.attempts_max(ctx) >= 0:
        make_dead_letter(ctx, state, id, task)
    else:
        ctx.emit(RETURNED, U64.pack(id))
        make_ready(ctx, state, id, task, gives_way=lost >= LOST_MAX)


def retry(ctx: Context, state: State, id: int, task: TaskRow) -> None:
    """Makes a dead or delayed task ready, with all its attempts."""
    # A delayed task is in its lines already. Below level 17, its key may have lost its owner meanwhile.
    if task.state == TaskState.DEAD or ctx.level < LEVEL_OF_TASK_LANES:
        key = lines.get_key(ctx, id)
        if key:
            lines.store_key(ctx, id, key)  # Release 1.3 counts this row toward a transaction's limit.
        lines.enter(ctx, state, id, task, key)
    leave_state(ctx, state, id, task)
    forget_losses(ctx, id, task)
    ctx.emit(RETURNED, U64.pack(id))
    task.attempts = task.end_ms = task.losses = 0
    make_ready(ctx, state, id, task)
