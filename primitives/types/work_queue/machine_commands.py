"""Executes the commands of work queues. The table in ``machine.py`` describes them."""

from __future__ import annotations

from itertools import islice
from typing import Any, Final

from quorate.primitives.errors import Code
from quorate.primitives.levels import LEVEL_OF_TASK_BUNDLES, LEVEL_OF_TASK_LANES
from quorate.primitives.replicated.arguments import BAD_ARGS, CONDITION, PENDING, is_int_within, split_values
from quorate.primitives.replicated.line import WAITERS_MAX
from quorate.primitives.replicated.machine import OK, Context, Result, View
from quorate.primitives.types.work_queue import machine_assigning as assigning
from quorate.primitives.types.work_queue import machine_bundles as bundles
from quorate.primitives.types.work_queue import machine_changes as changes
from quorate.primitives.types.work_queue import machine_lanes as lanes
from quorate.primitives.types.work_queue import machine_lines as lines
from quorate.primitives.types.work_queue import machine_outcomes as outcomes
from quorate.primitives.types.work_queue import machine_removals as removals
from quorate.primitives.types.work_queue import machine_tasks as tasks
from quorate.primitives.types.work_queue.machine_assigning import Take, save_after_removal, serve
from quorate.primitives.types.work_queue.machine_operations import (
    CLEAR_WAITING_ANSWER,
    MANY_MAX,
    SUBMIT_MAX,
    Op,
)
from quorate.primitives.types.work_queue.machine_outcomes import Outcome
from quorate.primitives.types.work_queue.machine_pace import NO_TIMER, Pace, decode_pace, encode_pace
from quorate.primitives.types.work_queue.machine_tasks import (
    DROP_TIMER,
    DUE_TIMER,
    SERVE_TIMER,
    TASKS,
    WAIT_QUEUE,
    State,
    TaskRow,
    TaskState,
    find,
    rank,
    save,
    state_of,
)
from quorate.primitives.wire.events import EventKind
from quorate.primitives.wire.limits import INT_MAX, INT_MIN, TTL_MS_MAX
from quorate.primitives.wire.operations import KEY
from quorate.primitives.wire.records import U64

_OVERLOADED: Final[Result] = (Code.OVERLOADED, b"too many workers wait for tasks of this queue")
_NO_OPTIONS: Final[list[Any]] = [b"", b"", b"", 0]
"""The key, lane, sequence and keep of a task that has none of them."""


# --- Adding tasks -----------------------------------------------------------------------------------------


def _compute_end_ms(ctx: Context, ttl_ms: int) -> int:
    # Log time is rounded down to milliseconds. Add 1 ms, so that the tasks do not expire early.
    return ctx.effect_ms + ttl_ms + 1 if ttl_ms else 0


def _set_options(ctx: Context, id: int, task: TaskRow, options: list[Any]) -> None:
    key, task.lane, task.sequence, task.keep_ms = options
    if key:
        lines.store_key(ctx, id, key)


def _add(
    ctx: Context, values: list[bytes], priority: int, delay_ms: int, ttl_ms: int, options: list[Any]
) -> Result:
    state = state_of(ctx)
    key: bytes = options[0]
    if key and (duplicate_id := lines.find_duplicate(ctx, state, key)):
        duplicate = tasks.find_listed(ctx, state, duplicate_id)
        if options[3] > duplicate.keep_ms:  # This caller may wait for the result.
            duplicate.keep_ms = options[3]
            tasks.put(ctx, duplicate_id, duplicate)
        return Code.OK, U64.pack(duplicate_id)
    first_id = state.last + 1
    event_ids: list[bytes] = []
    for value in values:
        event_ids.append(ctx.emit(EventKind.PUT, U64.pack(first_id + len(event_ids)), value, kept=True))
    if options is _NO_OPTIONS and not delay_ms and not ttl_ms and ctx.level >= LEVEL_OF_TASK_BUNDLES:
        changes.add_bundled(ctx, state, rank(priority), event_ids)
    else:
        for event_id in event_ids:
            state.last += 1
            task = TaskRow(event_id, rank(priority), 0, _compute_end_ms(ctx, ttl_ms))
            _set_options(ctx, state.last, task, options)
            lines.enter(ctx, state, state.last, task, key)
            changes.make_ready_after(ctx, state, state.last, task, delay_ms)
    serve(ctx, state)
    return Code.OK, U64.pack(first_id)


def submit(
    ctx: Context, args: list[Any], body: bytes, ttl_ms: int = 0, options: list[Any] = _NO_OPTIONS
) -> Result:
    """Executes SUBMIT."""
    if (
        len(args) < 3
        or not is_int_within(args[0], INT_MIN, INT_MAX)
        or not is_int_within(args[1], 0, TTL_MS_MAX)
    ):
        return BAD_ARGS
    values = split_values(body, args[2:], SUBMIT_MAX)
    return _add(ctx, values, args[0], args[1], ttl_ms, options) if isinstance(values, list) else values


def submit_expiring(ctx: Context, args: list[Any], body: bytes) -> Result:
    """Executes SUBMIT_EXPIRING."""
    if len(args) < 3 or not is_int_within(args[2], 1, TTL_MS_MAX):
        return BAD_ARGS
    return submit(ctx, args[:2] + args[3:], body, args[2])


def submit_keyed(ctx: Context, args: list[Any], body: bytes) -> Result:
    """Executes SUBMIT_KEYED."""
    return _add(ctx, [body], args[1], args[2], args[3], [args[0], b"", b"", 0])


def submit_with(ctx: Context, args: list[Any], body: bytes) -> Result:
    """Executes SUBMIT_WITH."""
    if args[3] and (len(args) != 8 or not KEY.size(args[3])):
        return BAD_ARGS
    return submit(ctx, args[:2] + args[7:], body, args[2], args[3:7])


def load(ctx: Context, args: list[Any], body: bytes) -> Result:
    """Executes LOAD or LOAD_WITH."""
    id, priority, attempts, delay_ms, ttl_ms, error = args[:6]
    options = args[6:] + _NO_OPTIONS[len(args) - 6 :]
    if options[0] and not KEY.size(options[0]):
        return BAD_ARGS
    state = state_of(ctx)
    if id <= state.cleared:
        return CONDITION
    existing = bundles.look_up(ctx, state, id)
    if existing is not None:
        return OK if existing.is_removed or tasks.value_of(ctx, existing) == body else CONDITION
    if state.is_extended and ctx.table(tasks.OUTCOMES).get(U64.pack(id)) is not None:
        return OK  # An earlier run of the import has loaded the task, and it has ended since.
    event_id = ctx.emit(EventKind.PUT, U64.pack(id), body, kept=True)
    task = TaskRow(event_id, rank(priority), attempts, _compute_end_ms(ctx, ttl_ms))
    _set_options(ctx, id, task, options)
    if delay_ms is not None or ctx.level < LEVEL_OF_TASK_LANES:
        lines.enter(ctx, state, id, task, options[0])
    tasks.add_skipped(ctx, max(0, id - state.last) - 1)
    state.last = max(state.last, id)
    if delay_ms is None:
        changes.make_dead_letter(ctx, state, id, task, error)
        save(ctx, state)
    else:
        changes.make_ready_after(ctx, state, id, task, delay_ms)
        serve(ctx, state)
    return OK


def load_outcome(ctx: Context, args: list[Any], body: bytes) -> Result:
    """Executes LOAD_OUTCOME."""
    id: int = args[0]
    if (
        ctx.table(tasks.OUTCOMES).get(U64.pack(id)) is None
        and bundles.look_up(ctx, state_of(ctx), id) is None
    ):
        tasks.skip_ids(ctx, id)
        outcomes.keep(ctx, id, args[2], args[1], body)
    return OK


# --- The commands of workers ------------------------------------------------------------------------------


def take(ctx: Context, args: list[Any], body: bytes) -> Result:
    """Executes TAKE."""
    if body or len(args) != 1 or not is_int_within(args[0], 0, TTL_MS_MAX):
        return BAD_ARGS
    return _assign_or_wait(ctx, Take(ctx.session, args[0], 0, False), wait=True)


def take_many(ctx: Context, args: list[Any], body: bytes, is_detailed: bool = False) -> Result:
    """Executes TAKE_MANY."""
    if (
        body
        or len(args) != 3
        or not is_int_within(args[0], 0, TTL_MS_MAX)
        or not is_int_within(args[1], 1, MANY_MAX)
        or type(args[2]) is not bool
    ):
        return BAD_ARGS
    return _assign_or_wait(ctx, Take(ctx.session, args[0], args[1], is_detailed), wait=args[2])


def take_detailed(ctx: Context, args: list[Any], body: bytes) -> Result:
    """Executes TAKE_DETAILED."""
    return take_many(ctx, args, body, True)


def _assign_or_wait(ctx: Context, take: Take, *, wait: bool) -> Result:
    """Assigns tasks to the command's session. If no task is available, adds the caller to the wait queue, or
    returns CONDITION if ``wait`` is false."""
    state = state_of(ctx)
    # Workers can wait although tasks are ready, if these run apart.
    if (not state.waiting or state.apart) and assigning.count_available(ctx, state):
        assigning.assign(ctx, state, take)
        if not state.detours_left:
            ctx.arm(0, SERVE_TIMER)
        save(ctx, state)
        if take.answers:
            ctx.hold()
            return take.encode_answer(state)
    if not wait:
        return CONDITION
    if state.waiting >= WAITERS_MAX:
        return _OVERLOADED
    WAIT_QUEUE.join(ctx, U64.pack(ctx.revision), take.encode())
    state.waiting += 1
    assigning.arm_rate_timer(ctx, state)
    save(ctx, state)
    return PENDING


def find_assigned(view: View, state: State, id: int, session: int, token: int) -> TaskRow | None:
    """Returns the task if it is assigned to this session under this token, and otherwise None."""
    task = find(view, state, id)
    if task is None or task.state != TaskState.ASSIGNED or task.session != session or task.token != token:
        return None
    return task


def finish(ctx: Context, args: list[Any], body: bytes, op: int) -> Result:
    """Executes COMPLETE, FAIL, RELEASE, POSTPONE or EXTEND."""
    id = args[0]
    state = state_of(ctx)
    task = find_assigned(ctx, state, id, ctx.session, args[1])
    if task is None:
        return CONDITION
    if task.is_removed:
        if op != Op.EXTEND:
            changes.end(ctx, state, id, task, Outcome.REMOVED)
            serve(ctx, state)
        return CONDITION
    if op == Op.COMPLETE:
        changes.end(ctx, state, id, task, Outcome.COMPLETED)
        state.completed += 1
        save_after_removal(ctx, state)
    elif op == Op.FAIL:
        changes.fail(ctx, state, id, task, args[2], error=args[3] if len(args) == 4 else b"")
        serve(ctx, state)
    elif op == Op.EXTEND:
        if task.timer != NO_TIMER:
            ctx.disarm(task.timer)
        task.timer = ctx.arm(ctx.effect_ms + args[2] + 1, DUE_TIMER + U64.pack(id)) if args[2] else NO_TIMER
        tasks.put(ctx, id, task)
    else:
        changes.release(ctx, state, id, task, args[2] if op == Op.POSTPONE else 0)
        serve(ctx, state)
    return OK


def complete(ctx: Context, args: list[Any], body: bytes) -> Result:
    """Executes COMPLETE."""
    if body or len(args) != 2:
        return BAD_ARGS
    if not is_int_within(args[0], 0, INT_MAX) or not is_int_within(args[1], 0, INT_MAX):
        return BAD_ARGS
    return finish(ctx, args, body, Op.COMPLETE)


def _complete_each(ctx: Context, args: list[Any], body: bytes, width: int) -> Result:
    """Completes tasks that have ``width`` arguments each. A third one is the length of the task's result."""
    state, offset = state_of(ctx), 0
    completed: list[bool] = []
    for index in range(0, len(args), width):
        length: int = args[index + 2] if width == 3 else 0
        task = find_assigned(ctx, state, args[index], ctx.session, args[index + 1])
        completed.append(task is not None and not task.is_removed)
        if task is not None:
            changes.end(ctx, state, args[index], task, Outcome.COMPLETED, body[offset : offset + length])
        offset += length
    state.completed += sum(completed)
    save_after_removal(ctx, state)
    return Code.OK, bytes(completed)


def complete_many(ctx: Context, args: list[Any], body: bytes) -> Result:
    """Executes COMPLETE_MANY."""
    if body or len(args) % 2 or not 0 < len(args) <= 2 * MANY_MAX:
        return BAD_ARGS
    if not all(is_int_within(number, 0, INT_MAX) for number in args):
        return BAD_ARGS
    return _complete_each(ctx, args, body, 2)


def complete_with(ctx: Context, args: list[Any], body: bytes) -> Result:
    """Executes COMPLETE_WITH."""
    return _complete_each(ctx, args, body, 3)


def attend(ctx: Context, args: list[Any], body: bytes) -> Result:
    """Executes ATTEND."""
    return removals.attend(ctx, args[0])


# --- Managing a queue -------------------------------------------------------------------------------------


def retry(ctx: Context, args: list[Any], body: bytes) -> Result:
    """Executes RETRY."""
    state = state_of(ctx)
    task = find(ctx, state, args[0])
    if task is None or (task.state != TaskState.DEAD and task.state != TaskState.DELAYED):
        return CONDITION
    changes.retry(ctx, state, args[0], task)
    serve(ctx, state)
    return OK


def remove_one(ctx: Context, args: list[Any], body: bytes) -> Result:
    """Executes REMOVE."""
    state = state_of(ctx)
    task = bundles.find_to_change(ctx, state, args[0])
    if task is None or task.is_removed:
        return CONDITION
    changes.remove(ctx, state, args[0], task)
    save_after_removal(ctx, state)
    return OK


def clear(ctx: Context, args: list[Any], body: bytes) -> Result:
    """Executes CLEAR."""
    state = state_of(ctx)
    if state.ready or state.delayed or state.blocked or state.assigned or state.dead:
        ctx.emit(EventKind.CLEARED, b"")
        if not state.dropping:
            ctx.arm(0, DROP_TIMER)
        state.cleared, state.dropping = state.last, True
        state.ready = state.delayed = state.blocked = state.assigned = state.dead = 0
        state.apart = state.turns = state.rank = state.id = 0
        save(ctx, state)
    return OK


def clear_waiting(ctx: Context, args: list[Any], body: bytes) -> Result:
    """Executes CLEAR_WAITING."""
    state = state_of(ctx)
    last = args[1] or state.last
    after = min(max(args[0], state.cleared), last)
    removed = seen = 0
    if after < last:
        bundles.find_to_change(ctx, state, after + 1)
    # Removing the first task of a bundle gives a row to the next one, which the scan then finds.
    for key, row in islice(ctx.table(TASKS).scan(U64.pack(after + 1), U64.pack(last + 1)), MANY_MAX):
        seen += 1
        after, task = U64.unpack(key)[0], tasks.decode_task(row)
        if task.state != TaskState.ASSIGNED and task.state != TaskState.DEAD:
            changes.end(ctx, state, after, task, Outcome.REMOVED)
            removed += 1
    if removed and state.is_extended:
        serve(ctx, state)
    elif removed:
        save(ctx, state)
    return Code.OK, CLEAR_WAITING_ANSWER.pack(removed, after if seen == MANY_MAX else last, last)


def set_limits(ctx: Context, args: list[Any], body: bytes) -> Result:
    """Executes SET_LIMITS."""
    return change_limits(ctx, [*args[:3], -1 if args[3] is None else args[3]], body)


def _merge_limits(old: Pace, changed: list[Any]) -> Pace:
    """Returns the limits that the arguments of CHANGE_LIMITS leave."""
    running: int = old.running if changed[3] is None else changed[3]
    if changed[0] is None:
        return Pace(old.rate, old.per_ms, old.burst, running)
    return Pace(changed[0], changed[1], changed[2], running)


def change_limits(ctx: Context, args: list[Any], body: bytes) -> Result:
    """Executes CHANGE_LIMITS."""
    state = state_of(ctx)
    old_pace = decode_pace(state.pace)
    if old_pace.timer != NO_TIMER:
        ctx.disarm(old_pace.timer)
    pace = _merge_limits(old_pace, args)
    # If the rate is unchanged, keep the rate limiter's state. Every worker may set the same rate when it
    # starts.
    if pace.rate == old_pace.rate and pace.per_ms == old_pace.per_ms:
        pace = pace._replace(paid_until_ms=old_pace.paid_until_ms, paid_rest_ns=old_pace.paid_rest_ns)
    state.pace = encode_pace(pace)
    serve(ctx, state)
    return OK


def limit_lane(ctx: Context, args: list[Any], body: bytes) -> Result:
    """Executes LIMIT_LANE."""
    state = state_of(ctx)
    lanes.set_limits(ctx, state, args[0], _merge_limits(lanes.read_own_limits(ctx, args[0]), args[1:]))
    serve(ctx, state)
    return OK


def pause(ctx: Context, args: list[Any], body: bytes) -> Result:
    """Executes PAUSE."""
    state = state_of(ctx)
    state.paused = args[0]
    serve(ctx, state)
    return OK


def advance(ctx: Context, args: list[Any], body: bytes) -> Result:
    """Executes ADVANCE."""
    tasks.skip_ids(ctx, args[0])
    return OK
