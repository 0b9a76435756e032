"""Implements the permits of semaphores and read-write locks: the permits that sessions hold, and the queue of
waiting requests.

A partition has a number of permits. A grant takes some of them, until it is released or its session ends.
Requests are served in the order in which they came, so later small requests do not overtake a large one.

The log entry that ends a session frees its permits: the first request that needs these permits reclaims them,
unless the session's cleanup has already done so.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from itertools import islice
from typing import Any, Final, NamedTuple

from quorate.primitives.errors import Code, InvariantViolation
from quorate.primitives.levels import LEVEL_OF_LASTING_NUMBERS
from quorate.primitives.replicated.arguments import BAD_ARGS, CONDITION, PENDING, is_page_request
from quorate.primitives.replicated.lazy_pages import as_needed
from quorate.primitives.replicated.line import SLICE_WAITERS, WAITERS_MAX, WaitQueue, WaitQueueEntry
from quorate.primitives.replicated.machine import OK, Context, Result, View
from quorate.primitives.wire.limits import PAGE_BYTES_MAX, PAGE_ROWS_MAX
from quorate.primitives.wire.operations import Boolean, Bytes, Number, Operation
from quorate.primitives.wire.pages import encode_page
from quorate.primitives.wire.records import U64

SLICE_GRANTS: Final = 100
"""The maximum number of grants that one command may hand out, or may remove for an ended session."""
GRANTS_PER_REVISION: Final = 256
"""The number of fencing tokens that a low revision provides; see :func:`_choose_token`."""
_HIGH_REVISION: Final = 1 << 40
"""Revisions from here on come from the clock. Multiplying them would give tokens above 2**53."""

GRANT: Final = struct.Struct(">QQ")
"""The key of a grant: the session's number and the token."""
PAGE: Final = Operation(
    "PAGE",
    Bytes("after", GRANT.size, GRANT.size, or_none=True),
    Number("rows", 1, PAGE_ROWS_MAX),
    Boolean("with contents"),
)
_STATE: Final = struct.Struct(">QQQI")
_OVERLOADED: Final[Result] = (Code.OVERLOADED, b"too many wait for permits")


class PermitsState(NamedTuple):
    """The counters of a partition's permits."""

    limit: int
    """The total number of permits, free or taken."""
    taken: int = 0
    """The number of granted permits, which may include those of ended sessions. It can exceed the limit after
    the limit was lowered."""
    served: int = 0
    """The ticket (command revision) of the last request that left the head of the wait queue."""
    waiting: int = 0
    """The number of requests in the wait queue, including those of ended sessions."""

    @property
    def free(self) -> int:
        """How many permits can be granted; below 0 after the limit was lowered."""
        return self.limit - self.taken


def _choose_token(ctx: Context, ticket: int, index: int) -> int:
    """Returns the fencing token for a request. ``ticket`` is the revision of the request, and ``index``
    counts the current command's grants.

    Requests are granted in the order of their tickets, so the ticket suffices. It is raised above all tokens
    of low revisions. A cluster that already has multiples of high revisions must stay with them."""
    if (
        ctx.revision < _HIGH_REVISION
        or ctx.level < LEVEL_OF_LASTING_NUMBERS
        or ctx.was_restored_at_level_16()
    ):
        return ctx.revision * GRANTS_PER_REVISION + index
    return ticket + _HIGH_REVISION * (GRANTS_PER_REVISION - 1)


class Permits:
    """Manages the permits of a partition, in the partition's tables 0 to 4. The only timer is the one that
    :meth:`serve` arms."""

    __slots__ = ("_grants_table", "_limit", "_sessions_table", "_wait_queue")

    def __init__(self, limit: int) -> None:
        """``limit`` is the default number of permits. The primitive's configuration may override it."""
        self._limit: Final = limit
        self._grants_table: Final = 1
        """The number of the table that maps each grant's key (:data:`GRANT`) to its number of permits."""
        self._sessions_table: Final = 2
        """The number of the table that maps each session to the total permits of all its grants."""
        self._wait_queue: Final = WaitQueue(3)
        """The waiting requests. Each is ordered by its ticket, which is the revision of its command, and
        stores the number of permits that it wants."""

    def acquire(self, ctx: Context, permits: int, *, wait: bool) -> Result:
        """Takes permits and answers with the 8-byte token. If too few are free, or other requests wait, it
        defers the reply if ``wait`` is set, and otherwise answers CONDITION. A request for more than the
        limit always gets CONDITION."""
        state = self.state(ctx)
        if not state.waiting:
            if permits > state.free:
                state = self._reclaim(ctx, state)
            if permits <= state.free and ctx.begin_holder_change():
                ctx.hold()
                token = self._grant(ctx, ctx.session, permits, _choose_token(ctx, ctx.revision, 0))
                self._save(ctx, state._replace(taken=state.taken + permits))
                return Code.OK, token
        if not wait or permits > state.limit:
            return CONDITION
        if state.waiting >= WAITERS_MAX:
            return _OVERLOADED
        self._wait_queue.join(ctx, U64.pack(ctx.revision), U64.pack(permits))
        self._save(ctx, state._replace(waiting=state.waiting + 1))
        return PENDING

    def release(self, ctx: Context, session: int, token: int, *, keep: int = 0) -> Result:
        """Releases a grant, except for ``keep`` of its permits. Answers CONDITION if the session has no such
        grant, or if the grant has fewer than ``keep`` permits."""
        if not 0 < token < 1 << 64:
            return CONDITION
        key = GRANT.pack(session, token)
        grants = ctx.table(self._grants_table)
        row = grants.get(key)
        if row is None or U64.unpack(row)[0] < keep:
            return CONDITION
        freed = U64.unpack(row)[0] - keep
        if keep:
            grants.put(key, U64.pack(keep))
        else:
            grants.delete(key)
            ctx.unhold(session)
        self._adjust_session_permits(ctx, session, -freed)
        state = self.state(ctx)
        self.serve(ctx, state._replace(taken=state.taken - freed))
        return OK

    def check(self, ctx: Context, token: int) -> Result:
        """Answers OK if the command's session has the grant with this token, otherwise CONDITION."""
        if not 0 < token < 1 << 64:
            return CONDITION
        return CONDITION if ctx.view(self._grants_table).get(GRANT.pack(ctx.session, token)) is None else OK

    def resize(self, ctx: Context, limit: int) -> None:
        """Sets the total number of permits. Existing grants stay, even if they exceed it."""
        self.serve(ctx, self.state(ctx)._replace(limit=limit))

    def serve(self, ctx: Context, state: PermitsState, requests_max: int = SLICE_GRANTS) -> None:
        """Grants permits to the requests at the head of the wait queue while enough are free, and saves the
        state. It handles at most ``requests_max`` requests, and arms a timer for the rest."""
        if not ctx.begin_holder_change():
            self._save(ctx, state)
            return
        for index in range(requests_max):
            entry = self._first_waiter(ctx, state)
            if entry is None:
                break
            permits, alive = int(U64.unpack(entry.load)[0]), ctx.is_alive(entry.session)
            if alive and state.free < permits <= state.limit:
                break
            self._wait_queue.remove(ctx, entry)
            state = state._replace(served=U64.unpack(entry.place)[0], waiting=state.waiting - 1)
            if not alive:
                continue
            if permits > state.limit:
                ctx.unhold(entry.session)
                ctx.answer(entry.waiter, CONDITION)
            else:
                token = self._grant(ctx, entry.session, permits, _choose_token(ctx, state.served, index))
                state = state._replace(taken=state.taken + permits)
                ctx.answer(entry.waiter, (Code.OK, token))
        else:
            if state.waiting:
                ctx.arm(0, b"")
        self._save(ctx, state)

    def on_session_ended(self, ctx: Context, session: int) -> bool:
        """Frees all permits of a session, and removes a batch of its grants and requests. Returns whether
        nothing is left."""
        state = self._free_session_permits(ctx, self.state(ctx), session)
        grants = ctx.table(self._grants_table)
        grant_rows = list(islice(grants.scan(U64.pack(session), U64.pack(session + 1)), SLICE_GRANTS))
        for key, _ in grant_rows:
            grants.delete(key)
        entries = self._wait_queue.drop_session(ctx, session)
        self.serve(ctx, state._replace(waiting=state.waiting - len(entries)), SLICE_GRANTS // 2)
        return len(grant_rows) < SLICE_GRANTS and len(entries) < SLICE_WAITERS

    def withdraw(self, ctx: Context, waiter: bytes, granted: bytes | None) -> Result:
        """Removes a waiting request, or releases the permits that it was granted. Does nothing if the request
        neither waits nor holds permits."""
        if granted is not None:
            if len(granted) == U64.size:
                self.release(ctx, U64.unpack_from(waiter)[0], U64.unpack(granted)[0])
        elif self._wait_queue.withdraw(ctx, waiter) is not None:
            state = self.state(ctx)
            # The next requests may want fewer permits, and fit now.
            self.serve(ctx, state._replace(waiting=state.waiting - 1))
        return OK

    def would_wait(self, view: View, permits: int) -> bool:
        """Returns whether a request for this many permits would have to wait."""
        return self.state(view).waiting > 0 or permits > self.count_free(view)

    def find_blocking_holder(self, view: View) -> int | None:
        """Returns the session that holds any one of the grants, or None if there is no grant. A deletion must
        wait for that session."""
        for key, _ in view.view(self._grants_table).scan():
            return int(U64.unpack_from(key)[0])
        return None

    def claims(self, view: View) -> Iterator[tuple[int, bool, int, int]]:
        """Iterates over the grants of live sessions, and then over their waiting requests. Each item is
        (session, whether it waits, number of permits, id). The id is a grant's token, or a waiting request's
        sequence number."""
        for key, row in view.view(self._grants_table).scan():
            session, token = GRANT.unpack(key)
            if view.is_alive(session):
                yield session, False, U64.unpack(row)[0], token
        for entry in self._wait_queue.scan_after(view, b""):
            if view.is_alive(entry.session):
                yield entry.session, True, U64.unpack(entry.load)[0], entry.sequence

    def list_tokens(self, view: View, session: int) -> list[int]:
        """Returns the tokens of a session's grants."""
        rows = view.view(self._grants_table).scan(U64.pack(session), U64.pack(session + 1))
        return [GRANT.unpack(key)[1] for key, _ in rows]

    def state(self, view: View) -> PermitsState:
        """Returns the current counters."""
        row = view.view(0).get(b"")
        if row is not None:
            return PermitsState(*_STATE.unpack(row))
        return PermitsState(self._initial_limit(view))

    def count_free(self, view: View) -> int:
        """Returns how many permits are free, those of ended sessions included."""
        state, sessions = self.state(view), view.view(self._sessions_table)
        rows = (
            [sessions.get(U64.pack(session)) for session in view.list_ended_sessions()] if state.taken else []
        )
        return max(0, state.free + sum(int(U64.unpack(row)[0]) for row in rows if row is not None))

    def read_page(self, view: View, args: list[Any]) -> Result:
        """Answers :data:`PAGE`: the grants of live sessions, each with its permits."""
        if not is_page_request(args):
            return BAD_ARGS
        after, rows_max, with_values = args
        if type(after) is not bytes or len(after) not in (0, GRANT.size):
            return BAD_ARGS
        rows = self._scan_live_grants(view, after, with_values)
        return Code.OK, encode_page(as_needed(view, rows), rows_max, PAGE_BYTES_MAX)

    def _scan_live_grants(self, view: View, after: bytes, with_values: bool) -> Iterator[tuple[bytes, bytes]]:
        for key, row in view.view(self._grants_table).scan(after + b"\x00" if after else b""):
            if view.is_alive(U64.unpack_from(key)[0]):
                yield key, row if with_values else b""

    def _initial_limit(self, view: View) -> int:
        config = view.config
        return int(U64.unpack(config)[0]) if len(config) == U64.size else self._limit

    def _first_waiter(self, view: View, state: PermitsState) -> WaitQueueEntry | None:
        if not state.waiting:
            return None
        entry = self._wait_queue.first(view, U64.pack(state.served))
        if entry is None:
            raise InvariantViolation(f"a line for permits lacks {state.waiting} requests that it counts")
        return entry

    def _grant(self, ctx: Context, session: int, permits: int, token: int) -> bytes:
        """Stores a grant, and returns its encoded token."""
        ctx.table(self._grants_table).put(GRANT.pack(session, token), U64.pack(permits))
        self._adjust_session_permits(ctx, session, permits)
        return U64.pack(token)

    def _adjust_session_permits(self, ctx: Context, session: int, change: int) -> None:
        """Changes the number of permits that a session has."""
        sessions, key = ctx.table(self._sessions_table), U64.pack(session)
        row = sessions.get(key)
        permits = change + (0 if row is None else int(U64.unpack(row)[0]))
        if permits:
            sessions.put(key, U64.pack(permits))
        else:
            sessions.delete(key)

    def _free_session_permits(self, ctx: Context, state: PermitsState, session: int) -> PermitsState:
        """Frees all permits of an ended session."""
        sessions, key = ctx.table(self._sessions_table), U64.pack(session)
        row = sessions.get(key)
        if row is None:
            return state
        sessions.delete(key)
        return state._replace(taken=state.taken - U64.unpack(row)[0])

    def _reclaim(self, ctx: Context, state: PermitsState) -> PermitsState:
        """Frees the permits of sessions that have ended, for at most ``SLICE_GRANTS`` sessions. Returns the
        new state."""
        initial_state, freed_sessions = state, 0
        for session in ctx.list_ended_sessions() if state.taken else []:
            new_state = self._free_session_permits(ctx, state, session)
            freed_sessions += new_state is not state
            state = new_state
            if freed_sessions == SLICE_GRANTS:
                break
        if state is not initial_state:
            self._save(ctx, state)
        return state

    def _save(self, ctx: Context, state: PermitsState) -> None:
        if state.taken or state.waiting or state.limit != self._initial_limit(ctx):
            ctx.table(0).put(b"", _STATE.pack(*state))
        else:
            ctx.table(0).delete(b"")
