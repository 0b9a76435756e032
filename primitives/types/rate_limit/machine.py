"""The replicated state machine of rate limits, on the algorithm of ``work_queue/machine_pace.py``.

Each call brings its rate along. A key stores only the log time until which earlier calls have used it up, so
calls with different rates can share a key. A waiting call is charged when it passes, not when it joins the
line. So cancelled calls and dead clients use nothing up, and cannot push a key's next turn into the future.

Each key has one timer. It serves the first waiter, or removes the row once the key has its whole burst again.
"""

from __future__ import annotations

import struct
from typing import Any, Final, NamedTuple

from quorate.primitives.errors import Code, InvariantViolation
from quorate.primitives.levels import LEVEL_OF_RATE_LIMITS
from quorate.primitives.replicated import transfer
from quorate.primitives.replicated.line import SLICE_WAITERS, WAITERS_MAX, WaitQueue, WaitQueueEntry
from quorate.primitives.replicated.machine import OK, Context, Machine, OperationTable, Result, View
from quorate.primitives.types.work_queue.machine_pace import (
    RATE_MAX,
    Pace,
    count_allowed_by_rate,
    next_start_ms,
    record_starts,
)
from quorate.primitives.wire.limits import TTL_MS_MAX
from quorate.primitives.wire.operations import KEY, SIZE, TTL, Number, Operation, Space
from quorate.primitives.wire.records import U16, U64


class Op:
    """Commands, described in ``OPERATIONS``. Never renumber: they are in logs."""

    ACQUIRE: Final = 1
    TRY_ACQUIRE: Final = 2
    RESET: Final = 3
    LOAD: Final = 4


class QueryOp:
    """Queries, described in ``OPERATIONS``."""

    SIZE: Final = 1


KEYS: Final = 0
"""The table with a :class:`KeyState` for each key that is in use."""
_COUNT: Final = 1
"""The table whose only row has the number of rows in ``KEYS``, unless that is 0."""
_LINE: Final = WaitQueue(2)
"""The waiters of all keys. A place is the key's length, the key and a ticket."""

DECISION: Final = struct.Struct(">QQ")
"""The answer to TRY_ACQUIRE: the remaining cost, and the milliseconds after which to retry."""
BRIEF_MS: Final = 60_000
"""A limit that regains its burst within this time stores nothing that lasts, so it needs no free space."""
_STATE: Final = struct.Struct(">QQQQQQ16s")
_REQUEST: Final = struct.Struct(">QQQQ")
_SWEEP_MS: Final = 1000
"""Idle keys are removed at multiples of this time, so that one log entry removes many, and a key with a high
rate does not cost an entry after each call."""
_TOO_MANY: Final[Result] = (Code.OVERLOADED, b"too many calls wait for this key of the rate limit")


class KeyState(NamedTuple):
    """The usage and the waiters of one key."""

    paid_until_ms: int = 0
    paid_rest_ns: int = 0
    """As in :class:`Pace`."""
    waiting: int = 0
    waiting_ms: int = 0
    """The time that the waiters will use up."""
    last_ticket: int = 0
    due_ms: int = 0
    timer: bytes = b""
    """The deadline and the handle of the key's timer. The handle is empty if the key has no timer."""


class _Request(NamedTuple):
    """The arguments of ACQUIRE and TRY_ACQUIRE after the key."""

    rate: int
    per_ms: int
    cost: int
    spare: int
    """The burst minus the cost. In this form, no request can have a cost above its burst."""


def decode_state(row: bytes) -> KeyState:
    """Decodes a row of ``KEYS``."""
    return tuple.__new__(KeyState, _STATE.unpack(row))


def _load(view: View, key: bytes) -> KeyState:
    row = view.view(KEYS).get(key)
    return KeyState() if row is None else decode_state(row)


def _request_in(args: list[Any]) -> _Request:
    return _Request(args[1], args[2], args[3], args[4])


def _request_of(entry: WaitQueueEntry) -> _Request:
    return tuple.__new__(_Request, _REQUEST.unpack(entry.load))


def _pace(state: KeyState, request: _Request, burst: int) -> Pace:
    return Pace(
        rate=request.rate,
        per_ms=request.per_ms,
        burst=burst,
        paid_until_ms=state.paid_until_ms,
        paid_rest_ns=state.paid_rest_ns,
    )


def _start_ms(state: KeyState, request: _Request) -> int:
    """Returns the earliest log time at which the request may pass, if no waiter is ahead of it."""
    return next_start_ms(_pace(state, request, request.spare + 1))


def _must_wait(view: View, state: KeyState, request: _Request) -> bool:
    return state.waiting > 0 or _start_ms(state, request) > view.log_time_ms


def _share_ms(request: _Request) -> int:
    """Returns the time that the request uses up, rounded up."""
    return min(-(-request.cost * request.per_ms // request.rate), TTL_MS_MAX)


def _charge(state: KeyState, request: _Request, now_ms: int) -> KeyState:
    pace = record_starts(_pace(state, request, 1), now_ms, request.cost)
    return state._replace(
        paid_until_ms=min(pace.paid_until_ms, now_ms + TTL_MS_MAX), paid_rest_ns=pace.paid_rest_ns
    )


def _place(key: bytes, ticket: int) -> bytes:
    return U16.pack(len(key)) + key + U64.pack(ticket)


def _key_of(entry: WaitQueueEntry) -> bytes:
    return entry.place[U16.size : -U64.size]


def _first_waiter(view: View, key: bytes, state: KeyState) -> WaitQueueEntry:
    entry = _LINE.first(view, _place(key, 0), _place(key, state.last_ticket + 1))
    if entry is None:
        raise InvariantViolation("a key of a rate limit counts waiters that it does not have")
    return entry


def _without_waiter(state: KeyState, request: _Request) -> KeyState:
    return state._replace(waiting=state.waiting - 1, waiting_ms=state.waiting_ms - _share_ms(request))


def _count_keys(view: View) -> int:
    return int.from_bytes(view.view(_COUNT).get(b"") or b"", "big")


def _add_to_count(ctx: Context, change: int) -> None:
    count = _count_keys(ctx) + change
    if count:
        ctx.table(_COUNT).put(b"", U64.pack(count))
    else:
        ctx.table(_COUNT).delete(b"")


def _save(ctx: Context, key: bytes, state: KeyState) -> None:
    """Stores the state with a timer that is due in time, or removes the row if the key is idle."""
    keys = ctx.table(KEYS)
    has_row = keys.get(key) is not None
    if not state.waiting and state.paid_until_ms < ctx.log_time_ms:
        if state.timer:
            ctx.disarm(state.timer)
        if has_row:
            keys.delete(key)
            _add_to_count(ctx, -1)
        return
    if state.waiting:
        due_ms = max(ctx.log_time_ms, _start_ms(state, _request_of(_first_waiter(ctx, key, state))))
    else:
        due_ms = (state.paid_until_ms // _SWEEP_MS + 1) * _SWEEP_MS
    if not state.timer or due_ms < state.due_ms:  # A timer that fires too early arms the next one.
        if state.timer:
            ctx.disarm(state.timer)
        state = state._replace(due_ms=due_ms, timer=ctx.arm(due_ms, key))
    keys.put(key, _STATE.pack(*state))
    if not has_row:
        _add_to_count(ctx, 1)


def _acquire(ctx: Context, args: list[Any], body: bytes) -> Result:
    key, request = args[0], _request_in(args)
    state = _load(ctx, key)
    if not _must_wait(ctx, state, request):
        _save(ctx, key, _charge(state, request, ctx.effect_ms))
        return OK
    if state.waiting >= WAITERS_MAX:
        return _TOO_MANY
    state = state._replace(
        waiting=state.waiting + 1,
        waiting_ms=state.waiting_ms + _share_ms(request),
        last_ticket=state.last_ticket + 1,
    )
    _LINE.join(ctx, _place(key, state.last_ticket), _REQUEST.pack(*request))
    _save(ctx, key, state)
    return Code.PENDING, b""


def _try_acquire(ctx: Context, args: list[Any], body: bytes) -> Result:
    key, request = args[0], _request_in(args)
    state, now_ms = _load(ctx, key), ctx.log_time_ms
    pace = _pace(state, request, request.cost + request.spare)
    available = 0 if state.waiting else count_allowed_by_rate(pace, now_ms)
    if available < request.cost:
        retry_ms = max(1, _start_ms(state, request) + state.waiting_ms - now_ms)
        return Code.CONDITION, DECISION.pack(available, retry_ms)
    _save(ctx, key, _charge(state, request, ctx.effect_ms))
    return Code.OK, DECISION.pack(available - request.cost, 0)


def _reset(ctx: Context, args: list[Any], body: bytes) -> Result:
    """Executes RESET, or LOAD, which also has a time to live."""
    paid_until_ms: int = ctx.effect_ms + args[1] if len(args) > 1 else 0
    _save(ctx, args[0], _load(ctx, args[0])._replace(paid_until_ms=paid_until_ms, paid_rest_ns=0))
    return OK


def _query_size(view: View, args: list[Any], body: bytes) -> Result:
    return Code.OK, U64.pack(_count_keys(view))


class _Acquisition(Operation):
    """ACQUIRE or TRY_ACQUIRE. Workers need it to drain a full namespace, so only long limits take space."""

    __slots__ = ()

    def takes_space(self, args: list[Any], body: bytes = b"") -> bool:
        """Whether the key's row may last longer than ``BRIEF_MS``. See :meth:`Operation.takes_space`."""
        if not self.permits(args, body):
            return True
        request = _request_in(args)
        return (request.cost + request.spare) * request.per_ms > BRIEF_MS * request.rate


_ARGUMENTS: Final = (
    KEY,
    Number("rate", 1, RATE_MAX),
    Number("per", 1, TTL_MS_MAX),
    Number("cost", 1, RATE_MAX),
    Number("spare", 0, RATE_MAX),
)


class RateLimitMachine(Machine):
    """The replicated state machine behind :class:`RateLimit`."""

    TYPE = 40
    NAME = "rate_limit"
    OPERATIONS = OperationTable(
        {
            Op.ACQUIRE: _Acquisition(
                "ACQUIRE",
                *_ARGUMENTS,
                deferred=True,
                space=Space.TAKES,
                level=LEVEL_OF_RATE_LIMITS,
                doc="Waits behind the key's earlier waiters until `cost` may pass",
            ).runs(_acquire),
            Op.TRY_ACQUIRE: _Acquisition(
                "TRY_ACQUIRE",
                *_ARGUMENTS,
                space=Space.TAKES,
                level=LEVEL_OF_RATE_LIMITS,
                answer="the remaining cost u64, and the ms after which to retry u64. CONDITION, with the "
                "same result: the call did not pass",
            ).runs(_try_acquire),
            Op.RESET: Operation(
                "RESET", KEY, space=Space.FREES, level=LEVEL_OF_RATE_LIMITS, doc="Forgets the key's usage"
            ).runs(_reset),
            Op.LOAD: Operation(
                "LOAD",
                KEY,
                TTL,
                space=Space.TAKES,
                level=LEVEL_OF_RATE_LIMITS,
                doc="For `quorate import`. The key has its whole burst again after `ttl`",
            ).runs(_reset),
        },
        {QueryOp.SIZE: SIZE.runs(_query_size), transfer.ROWS_OP: transfer.ROWS.runs(transfer.rows)},
        partitioned=True,
        once=(),
        level=LEVEL_OF_RATE_LIMITS,
        doc="""
        A key regains `rate` in `per` ms, up to a burst of `cost` + `spare`. Each call brings these along.
        """,
    )

    def would_wait(self, view: View, op: int, args: list[Any]) -> bool:
        """Returns whether an ACQUIRE would have to wait."""
        return _must_wait(view, _load(view, args[0]), _request_in(args))

    def on_timer(self, ctx: Context, payload: bytes) -> None:
        """Lets a batch of the waiters of the key ``payload`` pass, or removes the key if it is idle."""
        state = _load(ctx, payload)._replace(timer=b"")
        for _ in range(min(state.waiting, SLICE_WAITERS)):
            entry = _first_waiter(ctx, payload, state)
            request = _request_of(entry)
            if ctx.is_alive(entry.session):
                if _start_ms(state, request) > ctx.log_time_ms:
                    break
                state = _charge(state, request, ctx.log_time_ms)
                ctx.unhold(entry.session)
                ctx.answer(entry.waiter, OK)
            _LINE.remove(ctx, entry)
            state = _without_waiter(state, request)
        _save(ctx, payload, state)

    def session_ended(self, ctx: Context, session: int) -> bool:
        """Removes a batch of an ended session's waiters. Returns True if none is left."""
        entries = _LINE.drop_session(ctx, session)
        states: dict[bytes, KeyState] = {}
        for entry in entries:
            key = _key_of(entry)
            states[key] = _without_waiter(states.get(key) or _load(ctx, key), _request_of(entry))
        for key, state in states.items():
            _save(ctx, key, state)
        return len(entries) < SLICE_WAITERS

    def withdraw(self, ctx: Context, waiter: bytes, granted: bytes | None) -> Result:
        """Removes a waiter. A call that has passed stays charged, since later calls were timed after it."""
        entry = _LINE.withdraw(ctx, waiter) if granted is None else None
        if entry is not None:
            key = _key_of(entry)
            _save(ctx, key, _without_waiter(_load(ctx, key), _request_of(entry)))
        return OK
