"""The sequences and keys of a work queue. Each is a *line* of tasks, of which only the first may run.

A line's row names its first task, and counts the tasks behind it. These are in ``BEHIND``, in the order of
their *places*. A task has the same place in both of its lines, so two tasks never wait for each other.
"""

from __future__ import annotations

from typing import Final

from quorate.primitives.errors import InvariantViolation
from quorate.primitives.levels import LEVEL_OF_TASK_LANES
from quorate.primitives.replicated.machine import Context, View
from quorate.primitives.types.work_queue.machine_tasks import (
    BEHIND,
    KEY_LINES,
    KEYS,
    SEQUENCE_LINES,
    STATE_TABLE,
    State,
    TaskRow,
    TaskState,
    find,
)
from quorate.primitives.wire.records import U64

_HAS_KEYS_MARKER: Final = b"keys"
"""The key of a marker row in ``STATE_TABLE``. The row exists once any task has had a deduplication key.
While the row is absent, ending a task skips the lookup of its key."""
_ROWS_PER_LINE: Final = 6
"""The rows that one line may change when a task enters or leaves it, with those of the next task."""
_DUPLICATES_SEARCHED: Final = 10


def _encode_line(first_id: int, behind: int) -> bytes:
    row: bytes = U64.pack(first_id)
    return row + U64.pack(behind) if behind else row


def _read_line(view: View, table: int, name: bytes) -> tuple[int, int]:
    """Returns the id of a line's first task, or 0, and the number of tasks behind it."""
    row = view.view(table).get(name) or b""
    return int.from_bytes(row[:8], "big"), int.from_bytes(row[8:], "big")


def _find_first(view: View, state: State, id: int) -> TaskRow | None:
    """Returns the task that a line's row names. A row outlasts CLEAR, and below level 17 its task's death."""
    task = find(view, state, id)
    return None if task is None or task.state == TaskState.DEAD else task


def _make_behind_key(table: int, name: bytes, place: int) -> bytes:
    return bytes([table]) + len(name).to_bytes(2, "big") + name + place.to_bytes(8, "big")


def _find_next(view: View, state: State, table: int, name: bytes, place: int) -> tuple[bytes, int]:
    """Returns the key in ``BEHIND`` and the id of the task after ``place``, which must exist."""
    start, end = _make_behind_key(table, name, place + 1), _make_behind_key(table, name, state.last_place + 1)
    row = next(view.view(BEHIND).scan(start, end), None)
    if row is None:
        raise InvariantViolation("a line of a work queue lacks a task that it counts")
    return row[0], int.from_bytes(row[1], "big")


def get_key(view: View, id: int) -> bytes:
    """Returns a task's encoded key, or empty bytes."""
    if view.view(STATE_TABLE).get(_HAS_KEYS_MARKER) is None:
        return b""
    return view.view(KEYS).get(U64.pack(id)) or b""


def store_key(ctx: Context, id: int, key: bytes) -> None:
    """Records a task's key."""
    if ctx.view(STATE_TABLE).get(_HAS_KEYS_MARKER) is None:
        ctx.table(STATE_TABLE).put(_HAS_KEYS_MARKER, b"\x01")
    ctx.table(KEYS).put(U64.pack(id), key)


def find_duplicate(view: View, state: State, key: bytes) -> int:
    """Returns the id of the task that makes a submission with this key needless, or 0."""
    id, behind = _read_line(view, KEY_LINES, key)
    task = _find_first(view, state, id)
    for passed in range(_DUPLICATES_SEARCHED):
        if task is None:
            break
        if task.state == TaskState.ASSIGNED:
            if view.level < LEVEL_OF_TASK_LANES:
                return id
        elif not task.is_expired(view.log_time_ms):
            return id
        if passed == behind:
            break
        id = _find_next(view, state, KEY_LINES, key, task.place)[1]
        task = find(view, state, id)
    return 0


def _enter_line(ctx: Context, state: State, table: int, name: bytes, id: int, task: TaskRow) -> None:
    ctx.allow_more_rows(_ROWS_PER_LINE)
    first_id, behind = _read_line(ctx, table, name)
    if _find_first(ctx, state, first_id) is None:
        ctx.table(table).put(name, _encode_line(id, 0))
    else:
        ctx.table(table).put(name, _encode_line(first_id, behind + 1))
        ctx.table(BEHIND).insert(_make_behind_key(table, name, task.place), U64.pack(id))
        task.blockers += 1


def enter(ctx: Context, state: State, id: int, task: TaskRow, key: bytes) -> None:
    """Puts a new or dead task at the end of its lines. The caller then stores the task."""
    if ctx.level < LEVEL_OF_TASK_LANES:  # A key has one owner, and no task waits for it.
        if key and not find_duplicate(ctx, state, key):
            ctx.table(KEY_LINES).put(key, _encode_line(id, 0))
    elif key or task.sequence:
        state.last_place += 1
        task.place, task.blockers = state.last_place, 0
        if key:
            _enter_line(ctx, state, KEY_LINES, key, id, task)
        if task.sequence:
            _enter_line(ctx, state, SEQUENCE_LINES, task.sequence, id, task)


def leave(ctx: Context, state: State, table: int, name: bytes, id: int, task: TaskRow) -> int:
    """Takes a task out of a line. Returns the id of the task that is now the first instead, or 0."""
    ctx.allow_more_rows(_ROWS_PER_LINE)
    first_id, behind = _read_line(ctx, table, name)
    is_cleared = id <= state.cleared  # The tasks behind it are cleared, too, and the row may be a new line's.
    if first_id != id:
        if task.blockers:
            ctx.table(BEHIND).delete(_make_behind_key(table, name, task.place))
            if not is_cleared:
                ctx.table(table).put(name, _encode_line(first_id, behind - 1))
        return 0
    if is_cleared or not behind:
        ctx.table(table).delete(name)
        return 0
    next_key, next_id = _find_next(ctx, state, table, name, task.place)
    ctx.table(BEHIND).delete(next_key)
    ctx.table(table).put(name, _encode_line(next_id, behind - 1))
    return next_id
