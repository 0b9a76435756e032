"""A gate holds deferred commands that wait for the same event. When the event occurs, the gate opens and
answers them all.

Latches and barriers use gates. The event answers a batch of the waiters, and a timer answers the rest. An
event answers only the commands that wait at that moment; later ones wait for the next event.
"""

from __future__ import annotations

import struct
from typing import Final, NamedTuple

from quorate.primitives.errors import Code
from quorate.primitives.replicated.arguments import PENDING
from quorate.primitives.replicated.line import SLICE_WAITERS, WAITERS_MAX, WaitQueue, WaitQueueEntry
from quorate.primitives.replicated.machine import Context, Result, View
from quorate.primitives.wire.records import U64

GATE_TABLES: Final = 3
"""The number of tables that a gate uses."""
PASSED: Final = struct.Struct(">QI")
"""The layout of the answer to a waiter. It has the waiter's ticket (the revision of its command), and the
waiter's index among all waiters that the same event released."""

_STATE: Final = struct.Struct(">QI")
_TIMER_PAYLOAD: Final = struct.Struct(">BQQI")
"""A timer's payload after its prefix: the code to answer with, the range of tickets to answer (exclusive
start, inclusive end), and the index of the next waiter."""
_OVERLOADED: Final[Result] = (Code.OVERLOADED, b"too many wait here")


class _State(NamedTuple):
    """A gate's counters, stored as the only row of its first table."""

    opened: int = 0
    """The revision at which the gate last opened. All waiters that arrived up to this revision are released,
    though some may not have been answered yet."""
    waiting: int = 0
    """The number of waiters that arrived after the gate last opened."""


class Gate:
    """Holds waiting commands until an event releases them all. The gate uses ``GATE_TABLES`` tables, starting
    at the table number ``first``. The payloads of its timers begin with the prefix ``timer``."""

    __slots__ = ("_states_table", "_timer_prefix", "_wait_queue")

    def __init__(self, first: int, timer: bytes) -> None:
        self._states_table: Final = first
        self._wait_queue: Final = WaitQueue(first + 1)
        self._timer_prefix: Final = timer

    def count_waiters(self, view: View) -> int:
        """Returns the number of waiters."""
        return self._load_state(view).waiting

    def wait(self, ctx: Context) -> Result:
        """Defers the reply to the current command until the gate opens."""
        state = self._load_state(ctx)
        if state.waiting >= WAITERS_MAX:
            return _OVERLOADED
        self._wait_queue.join(ctx, U64.pack(ctx.revision))
        self._save(ctx, state._replace(waiting=state.waiting + 1))
        return PENDING

    def open(self, ctx: Context, code: int = Code.OK) -> None:
        """Answers all waiters with ``code``. Only OK comes with a result, in the format ``PASSED``."""
        state = self._load_state(ctx)
        if state.waiting:
            self._save(ctx, _State(ctx.revision, 0))
            self._answer_waiters(ctx, code, state.opened, ctx.revision, 0)

    def on_timer(self, ctx: Context, payload: bytes) -> None:
        """Handles the gate's timer: answers the next batch of released waiters."""
        code, after, last, index = _TIMER_PAYLOAD.unpack_from(payload, len(self._timer_prefix))
        self._answer_waiters(ctx, code, after, last, index)

    def drop_session(self, ctx: Context, session: int) -> tuple[list[int], bool]:
        """Removes a batch of an ended session's waiters. Returns a pair. The first item lists the tickets of
        the removed waiters that the gate had not released yet. The second is True if the session has no
        waiter left."""
        entries = self._wait_queue.drop_session(ctx, session)
        return self._uncount_waiters(ctx, entries), len(entries) < SLICE_WAITERS

    def withdraw(self, ctx: Context, waiter: bytes) -> int:
        """Removes a waiter. Returns its ticket, or 0 if it is not waiting at this gate."""
        entry = self._wait_queue.withdraw(ctx, waiter)
        if entry is None:
            return 0
        self._uncount_waiters(ctx, [entry])
        return int(U64.unpack(entry.place)[0])

    def _answer_waiters(self, ctx: Context, code: int, after: int, last: int, index: int) -> None:
        """Answers a batch of the waiters with ``after < ticket <= last``, and arms a timer for the rest.
        Waiters of an earlier event may still be in the queue; they get that event's code and indexes."""
        start, end = U64.pack(after + 1), U64.pack(last + 1)
        for _ in range(SLICE_WAITERS):
            entry = self._wait_queue.first(ctx, start, end)
            if entry is None:
                self._save(ctx, self._load_state(ctx))
                return
            self._wait_queue.remove(ctx, entry)
            if ctx.is_alive(entry.session):
                ctx.unhold(entry.session)
                result = entry.place + PASSED.pack(0, index)[U64.size :] if code == Code.OK else b""
                ctx.answer(entry.waiter, (code, result))
            index += 1
        ctx.arm(0, self._timer_prefix + _TIMER_PAYLOAD.pack(code, after, last, index))

    def _uncount_waiters(self, ctx: Context, entries: list[WaitQueueEntry]) -> list[int]:
        """Subtracts the removed waiters in ``entries`` from the count of waiters. Only waiters that the gate
        had not released yet are counted. Returns their tickets."""
        state = self._load_state(ctx)
        tickets = [int(U64.unpack(entry.place)[0]) for entry in entries]
        tickets = [ticket for ticket in tickets if ticket > state.opened]
        if tickets:
            self._save(ctx, state._replace(waiting=state.waiting - len(tickets)))
        return tickets

    def _load_state(self, view: View) -> _State:
        row = view.view(self._states_table).get(b"")
        return _State() if row is None else _State(*_STATE.unpack(row))

    def _save(self, ctx: Context, state: _State) -> None:
        """Stores the state, or removes it if no waiter is left."""
        if state.waiting or self._wait_queue.first(ctx, b"") is not None:
            ctx.table(self._states_table).put(b"", _STATE.pack(*state))
        else:
            ctx.table(self._states_table).delete(b"")
