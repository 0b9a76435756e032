"""The lanes of a work queue: their turns and their limits.

A lane that has a ready task, and room under its limits, has one row in ``TURNS``. A take serves the first
row, and the lane then goes to the back. A lane at its limit has no turn, so a take never looks at it.

A queue keeps rows for lanes only while it has a named lane or a limit for lanes. The tasks without a lane
then form the lane with the empty name.
"""

from __future__ import annotations

import struct
from itertools import islice
from typing import Final

from quorate.primitives.errors import InvariantViolation
from quorate.primitives.replicated.machine import Context, View
from quorate.primitives.types.work_queue import machine_tasks as tasks
from quorate.primitives.types.work_queue.machine_pace import (
    LIMITS,
    NO_TIMER,
    Pace,
    count_allowed_by_rate,
    count_allowed_starts,
    next_start_ms,
    record_starts,
)
from quorate.primitives.types.work_queue.machine_tasks import (
    LANE_LIMITS,
    LANE_TIMER,
    LANES,
    SWEEP_TIMER,
    TURNS,
    State,
    TaskRow,
    TaskState,
)
from quorate.primitives.wire.records import U64

SLICE_LANES: Final = 100
"""The most lanes that one command adapts to new limits."""
_ROWS_PER_CHANGE: Final = 4
_LANE: Final = struct.Struct(">QQQQQQQQQQQQ16s")
_LANE_BYTES: Final[int] = _LANE.size
_EMPTY_ROW: Final = bytes(_LANE_BYTES)
_TURN_KEY: Final = struct.Struct(">QQQ")
_NO_LIMITS: Final = Pace()


class Lane:
    """A row of ``LANES``."""

    __slots__ = (
        "apart",
        "assigned",
        "blocked",
        "delayed",
        "first",
        "is_stored",
        "name",
        "pace",
        "ready",
        "timer",
        "turn",
        "turn_rank",
    )

    def __init__(self, state: State, name: bytes, row: bytes | None, limits: Pace = _NO_LIMITS) -> None:
        stored = _LANE.unpack_from(row or _EMPTY_ROW)
        # CLEAR does not visit the lanes. It ends their tasks and turns, but not their use of a rate.
        fields = stored if stored[0] == state.cleared else _LANE.unpack(_EMPTY_ROW)
        self.name = name
        self.is_stored = row is not None
        self.ready: int = fields[1]
        """The number of ready tasks, without those that wait apart."""
        self.apart: int = fields[2]
        self.delayed: int = fields[3]
        self.blocked: int = fields[4]
        self.assigned: int = fields[5]
        self.turn_rank: int = fields[6]
        self.turn: int = fields[7]
        """With ``turn_rank``, the lane's key in ``TURNS``. It is 0 if the lane has no turn."""
        self.pace = limits
        if limits.rate and limits.rate == stored[8] and limits.per_ms == stored[9]:
            self.pace = Pace(limits.rate, limits.per_ms, limits.burst, limits.running, stored[10], stored[11])
        self.timer: bytes = stored[12]
        """The handle of the timer that fires when the rate permits a task, or when the row can be removed."""
        self.first = b"" if row is None else row[_LANE_BYTES:]
        """The position of the first ready task, if ``ready`` is above 0."""

    def count_tasks(self) -> int:
        """Returns the number of the lane's tasks, without dead letters."""
        return self.ready + self.apart + self.delayed + self.blocked + self.assigned

    def has_room(self, now_ms: int) -> bool:
        """Whether the lane's limits permit a task to start."""
        return self.pace is _NO_LIMITS or count_allowed_starts(self.pace, now_ms, self.assigned) > 0

    def encode(self, cleared: int) -> bytes:
        """Returns the row."""
        pace = self.pace
        row: bytes = _LANE.pack(
            cleared,
            self.ready,
            self.apart,
            self.delayed,
            self.blocked,
            self.assigned,
            self.turn_rank,
            self.turn,
            pace.rate,
            pace.per_ms,
            pace.paid_until_ms,
            pace.paid_rest_ns,
            self.timer,
        )
        return row + self.first


def read_own_limits(view: View, name: bytes) -> Pace:
    """Returns the limits that were set for this name. The empty name has those for every lane."""
    row = view.view(LANE_LIMITS).get(name)
    if row is None:
        return _NO_LIMITS
    rate, per_ms, burst, running = LIMITS.unpack(row)
    return Pace(rate, per_ms, burst, running)


def read_limits(view: View, name: bytes) -> Pace:
    """Returns the limits that apply to a lane."""
    usual = read_own_limits(view, b"")
    own = read_own_limits(view, name) if name else _NO_LIMITS
    if own is _NO_LIMITS:
        return usual
    rated = own if own.rate else usual
    return Pace(rated.rate, rated.per_ms, rated.burst, usual.running if own.running < 0 else own.running)


def load(view: View, state: State, name: bytes) -> Lane:
    """Returns a lane with its limits. It is empty if it has no row."""
    limits = read_limits(view, name) if state.lane_limits else _NO_LIMITS
    return Lane(state, name, view.view(LANES).get(name), limits)


def _drop_turn(ctx: Context, state: State, lane: Lane) -> None:
    if lane.turn:
        ctx.table(TURNS).delete(_TURN_KEY.pack(state.cleared, lane.turn_rank, lane.turn))
        state.turns -= 1
        lane.turn = 0


def _update_turn(ctx: Context, state: State, lane: Lane) -> None:
    if not lane.ready or not lane.has_room(ctx.log_time_ms):
        _drop_turn(ctx, state, lane)
        return
    rank: int = U64.unpack_from(lane.first)[0]
    if not lane.turn or lane.turn_rank != rank:
        _drop_turn(ctx, state, lane)
        state.last_turn += 1
        lane.turn_rank, lane.turn = rank, state.last_turn
        ctx.table(TURNS).insert(_TURN_KEY.pack(state.cleared, rank, lane.turn), lane.name)
        if not state.turns or rank < state.turn_rank:
            state.turn_rank, state.turn = rank, lane.turn
        state.turns += 1


def _wake_by(ctx: Context, lane: Lane, due_ms: int) -> None:
    """Makes sure that the lane's timer fires at ``due_ms`` or earlier."""
    if lane.timer != NO_TIMER:
        if U64.unpack_from(lane.timer)[0] <= due_ms:
            return
        ctx.disarm(lane.timer)
    lane.timer = ctx.arm(due_ms, LANE_TIMER + lane.name)


def _delete(ctx: Context, state: State, lane: Lane) -> None:
    _drop_turn(ctx, state, lane)
    if lane.timer != NO_TIMER:
        ctx.disarm(lane.timer)
    if lane.is_stored:
        ctx.table(LANES).delete(lane.name)
        if lane.name:
            state.named_lanes -= 1
            _end_lanes_if_unused(ctx, state)


def _store(ctx: Context, state: State, lane: Lane) -> None:
    """Stores a changed lane, with the turn and the timer that it now needs. Deletes an empty one."""
    ctx.allow_more_rows(_ROWS_PER_CHANGE)
    pace, now_ms = lane.pace, ctx.log_time_ms
    if not lane.count_tasks():
        if pace.paid_until_ms < now_ms or not pace.paid_until_ms:
            _delete(ctx, state, lane)
            return
        _wake_by(ctx, lane, pace.paid_until_ms + 1)  # The rate must hold for the lane's next task, too.
    elif pace.rate and (lane.ready or lane.apart) and not count_allowed_by_rate(pace, now_ms):
        _wake_by(ctx, lane, next_start_ms(pace))
    _update_turn(ctx, state, lane)
    ctx.table(LANES).put(lane.name, lane.encode(state.cleared))
    if lane.name and not lane.is_stored:
        state.named_lanes += 1


def _begin_lanes(ctx: Context, state: State) -> None:
    """Makes a lane of the queue's tasks, none of which has a named lane yet."""
    lane = load(ctx, state, b"")
    lane.ready, lane.apart = state.ready - state.apart, state.apart
    lane.delayed, lane.blocked, lane.assigned = state.delayed, state.blocked, state.assigned
    if lane.ready:
        lane.first = tasks.find_first_without_lane(ctx, state)
    _store(ctx, state, lane)


def _end_lanes_if_unused(ctx: Context, state: State) -> None:
    if not state.has_lanes:
        _delete(ctx, state, load(ctx, state, b""))


def _add_to_counts(ctx: Context, state: State, lane: Lane, id: int, task: TaskRow, change: int) -> None:
    if task.state == TaskState.ASSIGNED:
        lane.assigned += change
    elif task.state == TaskState.DELAYED:
        lane.delayed += change
    elif task.state == TaskState.BLOCKED:
        lane.blocked += change
    elif task.is_apart:
        lane.apart += change
    else:
        position = task.get_position(id)
        if change > 0 and (not lane.ready or position < lane.first):
            lane.first = position
        lane.ready += change
        if change < 0 and lane.ready and position == lane.first:
            lane.first = tasks.find_first_ready(ctx, state, lane.name, position)


def count(ctx: Context, state: State, id: int, task: TaskRow, change: int) -> None:
    """Counts tasks that enter or leave the state of ``task``, which is not dead. Call this after the table of
    ready tasks has changed, and before the queue's own counts do."""
    if not state.has_lanes:
        _begin_lanes(ctx, state)
    lane = load(ctx, state, task.lane)
    _add_to_counts(ctx, state, lane, id, task, change)
    _store(ctx, state, lane)


def count_start(ctx: Context, state: State, id: int, task: TaskRow) -> None:
    """Like :func:`count`, for a ready task that is being assigned. That uses the lane's turn and rate."""
    lane = load(ctx, state, task.lane)
    _add_to_counts(ctx, state, lane, id, task, -1)
    lane.assigned += 1
    lane.pace = record_starts(lane.pace, ctx.log_time_ms, 1)
    if not task.is_apart:
        _drop_turn(ctx, state, lane)
        state.turn += 1
    _store(ctx, state, lane)


def find_next(ctx: Context, state: State) -> bytes:
    """Returns the position of the first ready task of the lane whose turn it is, or empty bytes."""
    turns = ctx.table(TURNS)
    while state.turns and state.detours_left:
        key: bytes = _TURN_KEY.pack(state.cleared, state.turn_rank, state.turn)
        name = turns.get(key)
        if name is None:
            row = next(turns.scan(key, U64.pack(state.cleared + 1)), None)
            if row is None:
                raise InvariantViolation(f"a work queue lacks {state.turns} turns that it counts")
            key, name = row
            _, state.turn_rank, state.turn = _TURN_KEY.unpack(key)
        lane = load(ctx, state, name)
        if lane.has_room(ctx.log_time_ms):
            return lane.first
        state.detours_left -= 1  # The limits have changed, and the sweep has not reached this lane yet.
        _store(ctx, state, lane)
    return b""


def refresh(ctx: Context, state: State, name: bytes, *, has_timer_fired: bool = False) -> None:
    """Adapts a lane to the time and to its limits, if it has a row."""
    lane = load(ctx, state, name)
    if has_timer_fired:
        lane.timer = NO_TIMER
    if lane.is_stored:
        _store(ctx, state, lane)


def sweep(ctx: Context, state: State, start: bytes) -> None:
    """Adapts a batch of lanes to new limits, from the name ``start`` on. Arms a timer for the rest."""
    names = [name for name, _ in islice(ctx.table(LANES).scan(start), SLICE_LANES + 1)]
    for name in names[:SLICE_LANES]:
        refresh(ctx, state, name)
    if len(names) > SLICE_LANES:
        ctx.arm(0, SWEEP_TIMER + names[-1])


def set_limits(ctx: Context, state: State, name: bytes, limits: Pace) -> None:
    """Replaces the limits of one lane, or with the empty name those for every lane."""
    table = ctx.table(LANE_LIMITS)
    old = table.get(name)
    new: bytes | None = None
    if limits.rate or limits.running >= 0:
        new = LIMITS.pack(limits.rate, limits.per_ms, limits.burst, limits.running)
    if new == old:  # Every worker may set the same limits when it starts.
        return
    if new is None:
        table.delete(name)
        state.lane_limits -= 1
        _end_lanes_if_unused(ctx, state)
    else:
        had_lanes = state.has_lanes
        table.put(name, new)
        if old is None:
            state.lane_limits += 1
        if not had_lanes:
            _begin_lanes(ctx, state)
    if name:
        refresh(ctx, state, name)
    else:
        sweep(ctx, state, b"")
