"""A gate: deferred commands that wait for the same event, which answers them all.

Latches and barriers use it. The event answers a batch of the waiters, and a timer answers the rest. An event
answers only the commands that wait at that moment; later ones wait for the next event.
"""

from __future__ import annotations

import struct
from typing import Final, NamedTuple

from quorate.primitives.errors import Code
from quorate.primitives.replicated.arguments import PENDING
from quorate.primitives.replicated.line import SLICE_WAITERS, WAITERS_MAX, Line, LineEntry
from quorate.primitives.replicated.machine import Context, Result, View
from quorate.primitives.wire.records import U64

GATE_TABLES: Final = 3
"""The number of tables that a gate uses."""
PASSED: Final = struct.Struct(">QI")
"""The answer to a waiter: its ticket, which is the revision of its command, and its index among the waiters
that the same event released."""

_STATE: Final = struct.Struct(">QI")
_REST: Final = struct.Struct(">BQQI")
"""A timer's payload after its prefix: the code to answer with, the range of tickets to answer (exclusive
start, inclusive end), and the index of the next waiter."""
_OVERLOADED: Final[Result] = (Code.OVERLOADED, b"too many wait here")


class _State(NamedTuple):
    """The one row of a gate's first table."""

    opened: int = 0
    """The gate has opened for all tickets up to this revision, though their waiters may not be answered
    yet."""
    waiting: int = 0
    """The number of waiters with later tickets."""


class Gate:
    """A gate in ``GATE_TABLES`` tables from ``first`` on. The payloads of its timers begin with ``timer``."""

    __slots__ = ("_line", "_states_table", "_timer")

    def __init__(self, first: int, timer: bytes) -> None:
        self._states_table: Final = first
        self._line: Final = Line(first + 1)
        self._timer: Final = timer

    def waiting(self, view: View) -> int:
        """Returns the number of waiters."""
        return self._state(view).waiting

    def wait(self, ctx: Context) -> Result:
        """Defers the reply to the current command until the gate opens."""
        state = self._state(ctx)
        if state.waiting >= WAITERS_MAX:
            return _OVERLOADED
        self._line.join(ctx, U64.pack(ctx.revision))
        self._save(ctx, state._replace(waiting=state.waiting + 1))
        return PENDING

    def open(self, ctx: Context, code: int = Code.OK) -> None:
        """Answers all waiters with ``code``. Only OK comes with a result, in the format ``PASSED``."""
        state = self._state(ctx)
        if state.waiting:
            self._save(ctx, _State(ctx.revision, 0))
            self._answer(ctx, code, state.opened, ctx.revision, 0)

    def timer(self, ctx: Context, payload: bytes) -> None:
        """Handles the gate's timer: answers the next batch of the waiters for which the gate has opened."""
        code, after, last, number = _REST.unpack_from(payload, len(self._timer))
        self._answer(ctx, code, after, last, number)

    def drop(self, ctx: Context, session: int) -> tuple[list[int], bool]:
        """Removes a batch of an ended session's waiters. Returns a pair: the tickets of the removed waiters
        for which the gate had not opened, and whether the session has no waiter left."""
        entries = self._line.drop(ctx, session)
        return self._forget(ctx, entries), len(entries) < SLICE_WAITERS

    def withdraw(self, ctx: Context, waiter: bytes) -> int:
        """Removes a waiter. Returns its ticket, or 0 if it is not waiting at this gate."""
        entry = self._line.withdraw(ctx, waiter)
        if entry is None:
            return 0
        self._forget(ctx, [entry])
        return int(U64.unpack(entry.place)[0])

    def _answer(self, ctx: Context, code: int, after: int, last: int, number: int) -> None:
        """Answers a batch of the waiters with ``after < ticket <= last``, and arms a timer for the rest.
        Waiters of an earlier event may still be in the queue; they get that event's code and indexes."""
        start, end = U64.pack(after + 1), U64.pack(last + 1)
        for _ in range(SLICE_WAITERS):
            entry = self._line.first(ctx, start, end)
            if entry is None:
                self._save(ctx, self._state(ctx))
                return
            self._line.remove(ctx, entry)
            if ctx.alive(entry.session):
                ctx.unhold(entry.session)
                result = entry.place + PASSED.pack(0, number)[U64.size :] if code == Code.OK else b""
                ctx.answer(entry.waiter, (code, result))
            number += 1
        ctx.arm(0, self._timer + _REST.pack(code, after, last, number))

    def _forget(self, ctx: Context, entries: list[LineEntry]) -> list[int]:
        """Subtracts removed waiters from the count, and returns the tickets of those for which the gate had
        not opened."""
        state = self._state(ctx)
        tickets = [int(U64.unpack(entry.place)[0]) for entry in entries]
        tickets = [ticket for ticket in tickets if ticket > state.opened]
        if tickets:
            self._save(ctx, state._replace(waiting=state.waiting - len(tickets)))
        return tickets

    def _state(self, view: View) -> _State:
        row = view.view(self._states_table).get(b"")
        return _State() if row is None else _State(*_STATE.unpack(row))

    def _save(self, ctx: Context, state: _State) -> None:
        """Stores the state, or removes it if no waiter is left."""
        if state.waiting or self._line.first(ctx, b"") is not None:
            ctx.table(self._states_table).put(b"", _STATE.pack(*state))
        else:
            ctx.table(self._states_table).delete(b"")
