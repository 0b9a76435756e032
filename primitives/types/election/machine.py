"""The replicated state machine of elections.

Leadership is a grant, like that of a lock: a session's number, and the term, which is the revision of the
command that granted it. Readers check whether the session is alive, so the log entry that ends a session ends
its leadership at once. Candidates wait in a queue (see ``line.py``), ordered by a rank that PROMOTE and
DEMOTE change. A candidate's id is the revision at which it began to campaign.

The command that ends a term makes the first candidate with a living session the leader. If it has to skip
many candidates of ended sessions, a timer continues the search.

ANOINT, DEMOTE and EVICT depose a leader, but do not end its term: the leader relies on the time that its
lease has promised. The deferred reply to ATTEND tells it, and its RESIGN or the end of its session ends the
term.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from quorate.primitives.errors import Code, InvariantViolation
from quorate.primitives.levels import LEVEL_OF_HANDOVERS
from quorate.primitives.replicated.arguments import BAD_ARGS, BAD_VALUE, CONDITION, PENDING, TOO_LARGE, bad_op
from quorate.primitives.replicated.lazy_pages import as_needed
from quorate.primitives.replicated.line import SLICE_WAITERS, WAITERS_MAX, WaitQueue, WaitQueueEntry
from quorate.primitives.replicated.machine import OK, Context, Machine, OperationTable, Result, View
from quorate.primitives.wire.claims import Claim, Release
from quorate.primitives.wire.limits import HISTORY_AGE_MS, PAGE_BYTES_MAX, PAGE_ROWS_MAX
from quorate.primitives.wire.operations import CHECK, Body, Bytes, Number, Operation, Space
from quorate.primitives.wire.pages import encode_page
from quorate.primitives.wire.records import U64, Type

DATA_BYTES_MAX: Final = 64 * 1024
"""The maximum size of a candidate's encoded data."""


class Op:
    """Commands, described in ``OPERATIONS``. Never renumber: they are in logs."""

    CAMPAIGN: Final = 1
    RESIGN: Final = 2
    ATTEND: Final = 3
    ANOINT: Final = 4
    PROMOTE: Final = 5
    DEMOTE: Final = 6
    EVICT: Final = 7
    CHECK: Final = 8


class QueryOp:
    """Queries, described in ``OPERATIONS``."""

    LEADER: Final = 1
    LEADERSHIP: Final = 2


LED_EVENT: Final = 16
"""The kind of the event that announces a new leader. The event's value has the term, the session and the
candidate's id, 8 bytes each, followed by the candidate's data."""
VACANT: Final = 17
"""The kind of the event that announces that there is no leader any more. The event has no value."""

_STATE_TABLE: Final = 0
_LEADER: Final = b"l"
"""The key of the row that describes the current leader, in the same format as the value of a ``LED_EVENT``
event."""
_IDS: Final = 1
"""The table that maps a candidate's id to its rank in the queue of candidates."""
_CANDIDATES: Final = WaitQueue(2)
"""The queue of waiting candidates, ordered by rank, with their ids and data."""

_DEPOSED: Final = b"d"
"""Replaces the waiter id of the leader's ATTEND from the leader's deposal until the end of its term."""
_RANK_MIDDLE: Final = 1 << 63
_STATE: Final = struct.Struct(">QQQQQI")
LED_HEAD: Final = struct.Struct(">QQQ")
"""The header of a ``LED_EVENT`` event's value: the term, the session and the candidate's id. The candidate's
data follow it."""
CANDIDATE: Final = struct.Struct(">QQ")
"""The header of a listed candidate: its session and its id, followed by its data. The answer to CAMPAIGN uses
the same format for the term and the id."""
LENGTH: Final = struct.Struct(">I")
_BAD_OP: Final = bad_op("election")
_TERM: Final = Number("term")
_CANDIDATE_ID: Final = Number("id")
_OVERLOADED: Final[Result] = (Code.OVERLOADED, b"too many stand in this election")


class _State(NamedTuple):
    """An election's state, as stored in ``_STATE_TABLE``. If the leader has a pending ATTEND command, its
    waiter id (``attends``) follows the fixed fields. A deposed leader has ``_DEPOSED`` there."""

    session: int = 0
    """The leader's session, or 0 if there is no leader."""
    term: int = 0
    """The most recent term."""
    id: int = 0
    """The candidate id of the current or last leader."""
    low: int = _RANK_MIDDLE
    """A lower bound for ranks: every waiting candidate has a higher rank."""
    high: int = _RANK_MIDDLE
    """The highest rank that a candidate has been given."""
    waiting: int = 0
    """The number of candidates, including those of ended sessions."""
    attends: bytes = b""


def _load_state(view: View) -> _State:
    row = view.view(_STATE_TABLE).get(b"")
    if row is None:
        return _State()
    fields: list[Any] = [*_STATE.unpack_from(row), row[_STATE.size :]]
    return _State(*fields)


def _save(ctx: Context, state: _State) -> None:
    ctx.table(_STATE_TABLE).put(b"", _STATE.pack(*state[:-1]) + state.attends)


def _has_leader(view: View, state: _State) -> bool:
    return state.session != 0 and view.is_alive(state.session)


def _remove_candidate(ctx: Context, entry: WaitQueueEntry) -> None:
    """Removes a candidate from the queue and from the index of ids."""
    _CANDIDATES.remove(ctx, entry)
    ctx.table(_IDS).delete(entry.load[: U64.size])


def _install_leader(ctx: Context, state: _State, session: int, id_and_data: bytes) -> bytes:
    """Makes a candidate the leader. ``id_and_data`` has the candidate's id and data. Returns the answer to
    the candidate's CAMPAIGN command."""
    term = ctx.revision
    if term <= state.term:
        raise InvariantViolation(f"an election's term {term} after {state.term}")
    (candidate_id,) = U64.unpack_from(id_and_data)
    value = U64.pack(term) + U64.pack(session) + id_and_data
    ctx.table(_STATE_TABLE).put(_LEADER, value)
    _save(ctx, state._replace(session=session, term=term, id=candidate_id, attends=b""))
    ctx.emit(LED_EVENT, b"", value)
    return U64.pack(term) + id_and_data[: U64.size]


def _is_attending(state: _State) -> bool:
    """Whether the leader has a pending ATTEND command."""
    return state.attends not in (b"", _DEPOSED)


def _leads(view: View, state: _State, candidate_id: int) -> bool:
    """Whether the candidate is the leader, and has not been deposed."""
    return _has_leader(view, state) and state.id == candidate_id and state.attends != _DEPOSED


def _end_term(ctx: Context, state: _State) -> _State:
    """Ends the current term. Answers the leader's pending ATTEND command, which notifies the leader, and
    releases the hold of the leader's session."""
    if _is_attending(state):
        ctx.answer(state.attends, OK)
    ctx.unhold(state.session)
    return state._replace(session=0, attends=b"")


def _elect(ctx: Context, state: _State) -> None:
    """Makes the first candidate with a live session the leader. Arms a timer if the search is too long for
    one command. Emits ``VACANT`` if there is no such candidate."""
    if not ctx.begin_holder_change():
        _save(ctx, state._replace(session=0, attends=b""))
        return
    for _ in range(min(SLICE_WAITERS, state.waiting)):
        entry = _CANDIDATES.first(ctx, U64.pack(state.low))
        if entry is None:
            raise InvariantViolation(f"an election lacks {state.waiting} candidates that it counts")
        _remove_candidate(ctx, entry)
        state = state._replace(low=U64.unpack(entry.place)[0], waiting=state.waiting - 1)
        if ctx.is_alive(entry.session):
            ctx.answer(entry.waiter, (Code.OK, _install_leader(ctx, state, entry.session, entry.load)))
            return
    _save(ctx, state._replace(session=0, attends=b""))
    if state.waiting:
        ctx.arm(0, b"")
    elif ctx.table(_STATE_TABLE).get(_LEADER) is not None:
        ctx.table(_STATE_TABLE).delete(_LEADER)
        ctx.emit(VACANT, b"")


def _campaign(ctx: Context, args: list[Any], body: bytes) -> Result:
    if args:
        return BAD_ARGS
    if not body:
        return BAD_VALUE
    if len(body) > DATA_BYTES_MAX:
        return TOO_LARGE
    state = _load_state(ctx)
    id_and_data = U64.pack(ctx.revision) + body
    # While candidates wait, a newcomer must not overtake them, even if there is no leader for a moment.
    if not state.waiting and not _has_leader(ctx, state) and ctx.begin_holder_change():
        ctx.hold()
        return Code.OK, _install_leader(ctx, state, ctx.session, id_and_data)
    if state.waiting >= WAITERS_MAX:
        return _OVERLOADED
    rank = U64.pack(state.high + 1)
    _CANDIDATES.join(ctx, rank, id_and_data)
    ctx.table(_IDS).put(id_and_data[: U64.size], rank)
    _save(ctx, state._replace(high=state.high + 1, waiting=state.waiting + 1))
    return PENDING


def _resign(ctx: Context, state: _State, session: int, term: int) -> Result:
    if state.session != session or state.term != term:
        return CONDITION
    _elect(ctx, _end_term(ctx, state))
    return OK


def _depose(ctx: Context, state: _State) -> Result:
    """Tells the leader to resign."""
    if ctx.level < LEVEL_OF_HANDOVERS:
        return _resign(ctx, state, state.session, state.term)
    if _is_attending(state):
        ctx.answer(state.attends, OK)
    _save(ctx, state._replace(attends=_DEPOSED))
    return OK


def _check(ctx: Context, args: list[Any], body: bytes) -> Result:
    state = _load_state(ctx)
    is_held = state.session == ctx.session and state.term == args[0] and state.attends != _DEPOSED
    return OK if is_held else CONDITION


def _attend(ctx: Context, args: list[Any], body: bytes) -> Result:
    state = _load_state(ctx)
    if state.session != ctx.session or state.term != args[0] or not ctx.begin_holder_change():
        return OK
    if state.attends:
        return OK if state.attends == _DEPOSED else BAD_ARGS
    _save(ctx, state._replace(attends=ctx.defer()))
    return PENDING


def _find_candidate(ctx: Context, candidate_id: int) -> WaitQueueEntry | None:
    """Returns the candidate with that id, if its session is alive."""
    rank = ctx.table(_IDS).get(U64.pack(candidate_id))
    entry = None if rank is None else _CANDIDATES.get_at(ctx, rank)
    return entry if entry is not None and ctx.is_alive(entry.session) else None


def _anoint(ctx: Context, args: list[Any], body: bytes) -> Result:
    state, candidate_id = _load_state(ctx), args[0]
    if _leads(ctx, state, candidate_id):
        return OK
    entry = _find_candidate(ctx, candidate_id)
    if entry is None or not ctx.begin_holder_change():
        return CONDITION
    if ctx.level >= LEVEL_OF_HANDOVERS and _has_leader(ctx, state):
        _promote(ctx, args, body)
        return _depose(ctx, _load_state(ctx))
    if state.session:
        state = _end_term(ctx, state)
    _remove_candidate(ctx, entry)
    state = state._replace(waiting=state.waiting - 1)
    ctx.answer(entry.waiter, (Code.OK, _install_leader(ctx, state, entry.session, entry.load)))
    return OK


def _promote(ctx: Context, args: list[Any], body: bytes) -> Result:
    state, candidate_id = _load_state(ctx), args[0]
    if _leads(ctx, state, candidate_id):
        return OK
    entry = _find_candidate(ctx, candidate_id)
    if entry is None:
        return CONDITION
    _CANDIDATES.move(ctx, entry, U64.pack(state.low))
    ctx.table(_IDS).put(U64.pack(candidate_id), U64.pack(state.low))
    _save(ctx, state._replace(low=state.low - 1))
    return OK


def _demote(ctx: Context, args: list[Any], body: bytes) -> Result:
    state, candidate_id = _load_state(ctx), args[0]
    if _leads(ctx, state, candidate_id):
        return _depose(ctx, state)
    entry = _find_candidate(ctx, candidate_id)
    if entry is None:
        return CONDITION
    rank = U64.pack(state.high + 1)
    _CANDIDATES.move(ctx, entry, rank)
    ctx.table(_IDS).put(U64.pack(candidate_id), rank)
    _save(ctx, state._replace(high=state.high + 1))
    return OK


def _evict(ctx: Context, args: list[Any], body: bytes) -> Result:
    state, candidate_id = _load_state(ctx), args[0]
    if _leads(ctx, state, candidate_id):
        return _depose(ctx, state)
    entry = _find_candidate(ctx, candidate_id)
    if entry is None:
        return CONDITION
    _remove_candidate(ctx, entry)
    ctx.unhold(entry.session)
    ctx.answer(entry.waiter, CONDITION)
    _save(ctx, state._replace(waiting=state.waiting - 1))
    return OK


def _resign_own_term(ctx: Context, args: list[Any], body: bytes) -> Result:
    return _resign(ctx, _load_state(ctx), ctx.session, args[0])


def _query_leader(view: View, args: list[Any], body: bytes) -> Result:
    leader = view.view(_STATE_TABLE).get(_LEADER) if _has_leader(view, _load_state(view)) else None
    return CONDITION if leader is None else (Code.OK, leader)


def _scan_candidates(view: View, after: bytes) -> Iterator[tuple[bytes, bytes]]:
    for entry in _CANDIDATES.scan_after(view, after):
        if view.is_alive(entry.session):
            yield entry.place, entry.waiter[: U64.size] + entry.load


def _query_leadership(view: View, args: list[Any], body: bytes) -> Result:
    _, leader_row = _query_leader(view, [], body)
    page = encode_page(as_needed(view, _scan_candidates(view, args[0])), PAGE_ROWS_MAX, PAGE_BYTES_MAX)
    return Code.OK, LENGTH.pack(len(leader_row)) + leader_row + page


class ElectionMachine(Machine):
    """The replicated state machine behind :class:`Election`."""

    TYPE = Type.ELECTION
    NAME = "election"
    HOLDS_ONLY = True
    IDLE_MS = HISTORY_AGE_MS  # Watches may resume from a position for this long.
    HAS_IDLE_ROWS = True
    OPERATIONS = OperationTable(
        {
            Op.CAMPAIGN: Operation(
                "CAMPAIGN",
                body=Body.VALUE,
                body_bytes_max=DATA_BYTES_MAX,
                deferred=True,
                space=Space.NEEDED,
                doc="Body: data, a value of up to 64 KiB",
                answer="the term u64 and the candidate's id u64, when it leads. CONDITION: it was evicted",
            ).runs(_campaign, checks_itself=True),
            Op.RESIGN: Operation(
                "RESIGN", _TERM, space=Space.FREES, answer="CONDITION: this term of this session is over"
            ).runs(_resign_own_term),
            Op.ATTEND: Operation(
                "ATTEND",
                _TERM,
                deferred=True,
                by_holder=True,
                space=Space.NEEDED,
                answer="OK when this term of this session is over, or its leader is deposed",
            ).runs(_attend),
            Op.ANOINT: Operation(
                "ANOINT",
                _CANDIDATE_ID,
                space=Space.NEEDED,
                doc="This candidate is the next to lead, and the leader is deposed",
                answer="CONDITION: no such candidate",
            ).runs(_anoint),
            Op.PROMOTE: Operation(
                "PROMOTE",
                _CANDIDATE_ID,
                space=Space.NEEDED,
                doc="This candidate is the next to lead",
                answer="CONDITION: no such candidate",
            ).runs(_promote),
            Op.DEMOTE: Operation(
                "DEMOTE",
                _CANDIDATE_ID,
                space=Space.NEEDED,
                doc="This candidate is the last to lead; if it leads, it is deposed",
                answer="CONDITION: no such candidate",
            ).runs(_demote),
            Op.EVICT: Operation(
                "EVICT",
                _CANDIDATE_ID,
                space=Space.FREES,
                doc="Removes the candidate; if it leads, it is deposed",
                answer="CONDITION: no such candidate",
            ).runs(_evict),
            Op.CHECK: CHECK.runs(_check),
        },
        {
            QueryOp.LEADER: Operation(
                "LEADER",
                answer="term u64, session number u64, id u64 and data. CONDITION: there is no leader",
            ).runs(_query_leader, refusal=_BAD_OP),
            QueryOp.LEADERSHIP: Operation(
                "LEADERSHIP",
                Bytes("after", 8, 8, or_none=True),
                doc="A rank u64 or empty",
                answer="length u32 of what LEADER answers, or 0; that; a page by rank: session number u64,"
                " id u64 and data",
            ).runs(_query_leadership),
        },
        once=(Op.CAMPAIGN, Op.RESIGN, Op.ATTEND, Op.ANOINT, Op.PROMOTE, Op.DEMOTE, Op.EVICT),
        doc="""
        Terms are fencing tokens, like a lock's. A deposed leader fails CHECK, but its term lasts until it
        sends RESIGN or its session ends. Below feature level 17, its term ends at once.

        **Events** have no key.

        | kind | name | meaning | value |
        |---|---|---|---|
        | 16 | LED | there is a new leader | as the result of LEADER |
        | 17 | VACANT | there is no leader | none |
        """,
    )

    def would_wait(self, view: View, op: int, args: list[Any]) -> bool:
        """Returns whether a command would have to wait. ATTEND always does, and CAMPAIGN does if there is a
        leader or a candidate."""
        return op != Op.CAMPAIGN or next(self.claims(view), None) is not None

    def find_blocking_holder(self, view: View) -> int | None:
        """Returns the leader's session, for which a deletion must wait, or None if there is no leader."""
        return _load_state(view).session or None

    def has_waiters(self, view: View) -> bool:
        """Returns whether any candidate is waiting."""
        return _load_state(view).waiting > 0

    def on_drain_started(self, ctx: Context) -> None:
        """Notifies the leader that its term is over, because the election is being deleted. The next term
        begins only after that leader has resigned."""
        state = _load_state(ctx)
        if _is_attending(state):
            ctx.answer(state.attends, OK)
            _save(ctx, state._replace(attends=b""))

    def claims(self, view: View) -> Iterator[Claim]:
        """Yields the leader's claim, and then the claims of the waiting candidates, in rank order."""
        state = _load_state(view)
        if _has_leader(view, state):
            yield Claim(state.session, False, "", b"", state.term)
        for entry in _CANDIDATES.scan_after(view, b""):
            if view.is_alive(entry.session):
                yield Claim(entry.session, True, "", b"", entry.sequence)

    def on_timer(self, ctx: Context, payload: bytes) -> None:
        """Handles the timer that continues the search for the next leader, a candidate with a live
        session."""
        state = _load_state(ctx)
        if not _has_leader(ctx, state):
            _elect(ctx, state)

    def list_grants(self, view: View, session: int) -> list[Release]:
        """Returns the session's term as a grant if the session leads, and otherwise an empty list."""
        state = _load_state(view)
        return [Release(Op.RESIGN, [state.term])] if state.session == session else []

    def session_ended(self, ctx: Context, session: int) -> bool:
        """Cleans up after an ended session. Ends its term if it was the leader, and then removes a batch of
        its candidates. Returns True if no candidate of the session is left."""
        state = _load_state(ctx)
        if state.session == session:
            _elect(ctx, state)
            state = _load_state(ctx)
        entries = _CANDIDATES.drop_session(ctx, session)
        for entry in entries:
            ctx.table(_IDS).delete(entry.load[: U64.size])
        if entries:
            _save(ctx, state._replace(waiting=state.waiting - len(entries)))
        return len(entries) < SLICE_WAITERS

    def withdraw(self, ctx: Context, waiter: bytes, granted: bytes | None) -> Result:
        """Removes the waiter of a cancelled CAMPAIGN or ATTEND. If the CAMPAIGN has already won, ends its
        term."""
        state = _load_state(ctx)
        if granted is not None:
            if len(granted) == CANDIDATE.size:
                _resign(ctx, state, U64.unpack_from(waiter)[0], U64.unpack_from(granted)[0])
            return OK
        if waiter == state.attends:
            _save(ctx, state._replace(attends=b""))
            return OK
        entry = _CANDIDATES.withdraw(ctx, waiter)
        if entry is not None:
            ctx.table(_IDS).delete(entry.load[: U64.size])
            _save(ctx, state._replace(waiting=state.waiting - 1))
        return OK
