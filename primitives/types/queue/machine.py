"""The replicated state machine of queues.

Each element gets the next index of a growing sequence. An element's value is stored in the event that
announced the offer, and the element's row holds the id of that event. POLL and TAKE remove the element and
answer with it, and the group stores the answer until the client has acknowledged it. If the client cancels
the call, the element returns to its index. TAKE on an empty queue joins a wait queue (see ``WaitQueue``). The
command that offers an element also delivers it to the first waiter. If the command has to skip many waiters
of ended sessions, it stops, and a timer continues the delivery.

A waiter's host may have died long ago, so an element that is sent to it may be lost. AWAIT is a TAKE without
that risk. If it has to wait, the queue only *sets the element aside*, and answers with a ticket. The client
exchanges the ticket for the element by FETCH. Until then the element is the queue's: it returns to its index
on DECLINE, on a cancellation, and when the session ends. It is stored in the partition's rows, so it survives
leader changes and slot moves. Only clients of release 1.3, and clusters at its feature level, use TAKE.

CLEAR increases the lowest valid index, which hides the elements at once. A timer then removes their rows in
batches.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from itertools import islice
from typing import Any, Final, NamedTuple

from quorate.primitives.errors import Code, InvariantViolation
from quorate.primitives.levels import LEVEL_OF_LASTING_NUMBERS, LEVEL_OF_RECEIPTS
from quorate.primitives.replicated import settings, transfer
from quorate.primitives.replicated.arguments import (
    BAD_ARGS,
    BAD_VALUE,
    CONDITION,
    PENDING,
    TOO_LARGE,
    split_values,
)
from quorate.primitives.replicated.lazy_pages import as_needed
from quorate.primitives.replicated.line import SLICE_WAITERS, WAITERS_MAX, WaitQueue
from quorate.primitives.replicated.machine import OK, Context, Machine, OperationTable, Result, View
from quorate.primitives.wire.claims import Release
from quorate.primitives.wire.events import EventKind
from quorate.primitives.wire.limits import PAGE_BYTES_MAX, VALUE_BYTES_MAX
from quorate.primitives.wire.operations import (
    CLEAR,
    PAGE_BY_INDEX,
    SIZE,
    Body,
    Length,
    Number,
    Operation,
    Space,
)
from quorate.primitives.wire.pages import encode_page
from quorate.primitives.wire.records import U64

OFFER_MANY_MAX: Final = 200
"""The most elements that one OFFER_MANY command appends."""
SLICE_ROWS: Final = 250
"""The most cleared elements that one cleanup step removes."""
_SLICE_RETURNS: Final = 50
"""The most elements of an ended session that one cleanup step puts back."""


class Op:
    """Commands, described in ``OPERATIONS``. Never renumber: they are in logs."""

    OFFER: Final = 1
    OFFER_MANY: Final = 2
    POLL: Final = 3
    TAKE: Final = 4
    CLEAR: Final = 5
    CONFIGURE: Final = 6
    AWAIT: Final = 7
    FETCH: Final = 8
    DECLINE: Final = 9


class QueryOp:
    """Queries, described in ``OPERATIONS``."""

    PEEK: Final = 1
    SIZE: Final = 2
    PAGE: Final = 3


_STATE_TABLE: Final = 0
_ELEMENTS_TABLE: Final = 1
"""The table of elements. It maps an 8-byte index to the id of the event that holds the element's value."""
_WAIT_QUEUE: Final = WaitQueue(2)
_ASIDE_TABLE: Final = 4
"""The table of elements that are set aside. It maps a session's number and a ticket, 8 bytes each, to the
element's index and value. Each row counts as a hold of its session."""
_WILL_FETCH: Final = b"\x01"
"""The data that the wait queue stores with an AWAIT."""

_STATE: Final = struct.Struct(">QQQQQI?")
_OVERLOADED: Final[Result] = (Code.OVERLOADED, b"too many wait for elements of this queue")
_DROP_TIMER: Final = b"\x00"
_SERVE_TIMER: Final = b"\x01"


class _State(NamedTuple):
    """The queue's state, stored as the only row of ``_STATE_TABLE``."""

    head: int = 0
    """A lower bound on the index of the first element."""
    tail: int = 0
    """The next element's index."""
    cleared: int = 0
    """The lowest valid index. All elements below it have been cleared."""
    size: int = 0
    served: int = 0
    """The ticket of the last waiter that was taken from the head of the wait queue. A ticket is the revision
    of the waiter's command."""
    waiting: int = 0
    """The number of waiting calls, including those of ended sessions."""
    dropping: bool = False
    """Whether a timer is armed to remove cleared elements."""


def _load_state(view: View) -> _State:
    row = view.view(_STATE_TABLE).get(b"")
    return _State() if row is None else tuple.__new__(_State, _STATE.unpack(row))


def count_elements(view: View) -> int:
    """Returns the queue's size."""
    return _load_state(view).size


def _save(ctx: Context, state: _State) -> None:
    ctx.table(_STATE_TABLE).put(b"", _STATE.pack(*state))


def _skip_to(ctx: Context, index: int) -> None:
    """Raises the index of the next element to ``index``."""
    state = _load_state(ctx)
    if index > state.tail:
        _save(ctx, state._replace(tail=index))


def _find_first(view: View, state: _State) -> tuple[bytes, bytes]:
    """Returns the index and event id of the first element. The queue must not be empty."""
    elements, head = view.view(_ELEMENTS_TABLE), U64.pack(state.head)
    event_id = elements.get(head)
    if event_id is not None:  # The usual case; a scan would have to read the store.
        return head, event_id
    first_row = next(elements.scan(head), None)
    if first_row is None:
        raise InvariantViolation(f"a queue lacks {state.size} elements that it counts")
    return first_row


def _load_value(view: View, event_id: bytes) -> bytes:
    value = view.get_event_value(event_id)
    if value is None:
        raise InvariantViolation("an element without the event that offered it")
    return value


def _append(ctx: Context, index: bytes, value: bytes) -> None:
    event_id = ctx.emit(EventKind.PUT, index, value, kept=True)
    ctx.table(_ELEMENTS_TABLE).put(index, event_id)


def _pop_first(ctx: Context, state: _State) -> tuple[_State, Result]:
    """Removes the first element. Returns the new state and the answer. The queue must not be empty."""
    index, event_id = _find_first(ctx, state)
    ctx.table(_ELEMENTS_TABLE).delete(index)
    ctx.emit(EventKind.REMOVED, index, previous=event_id)
    state = state._replace(head=U64.unpack(index)[0] + 1, size=state.size - 1)
    return state, (Code.OK, index + _load_value(ctx, event_id))


def _serve_waiters(ctx: Context, state: _State) -> None:
    """Delivers elements to waiters and saves the state. Handles at most ``SLICE_WAITERS`` waiters, and arms a
    timer for the rest."""
    for _ in range(SLICE_WAITERS):
        if not state.size or not state.waiting:
            break
        entry = _WAIT_QUEUE.first(ctx, U64.pack(state.served))
        if entry is None:
            raise InvariantViolation(f"a queue's line lacks {state.waiting} takers that it counts")
        _WAIT_QUEUE.remove(ctx, entry)
        state = state._replace(served=U64.unpack(entry.place)[0], waiting=state.waiting - 1)
        session = entry.session
        if ctx.is_alive(session):
            state, answer = _pop_first(ctx, state)
            if entry.load == _WILL_FETCH:
                ctx.table(_ASIDE_TABLE).put(U64.pack(session) + entry.place, answer[1])
                answer = Code.OK, entry.place
            else:
                ctx.unhold(session)
            ctx.answer(entry.waiter, answer)
    if state.size and state.waiting:
        ctx.arm(0, _SERVE_TIMER)
    _save(ctx, state)


def _offer(ctx: Context, values: list[bytes]) -> Result:
    state = _load_state(ctx)
    capacity = settings.current_value(ctx, -1)
    if 0 <= capacity < state.size + len(values):
        return CONDITION
    tail = state.tail
    for value in values:
        _append(ctx, U64.pack(tail), value)
        tail += 1
    state = state._replace(tail=tail, size=state.size + len(values))
    if state.waiting:
        _serve_waiters(ctx, state)
    else:
        _save(ctx, state)
    return OK


def _offer_one(ctx: Context, args: list[Any], body: bytes) -> Result:
    if args:
        return BAD_ARGS
    if not body:
        return BAD_VALUE
    return TOO_LARGE if len(body) > VALUE_BYTES_MAX else _offer(ctx, [body])


def _offer_many(ctx: Context, args: list[Any], body: bytes) -> Result:
    values = split_values(body, args, OFFER_MANY_MAX)
    return _offer(ctx, values) if isinstance(values, list) else values


def _poll(ctx: Context, args: list[Any], body: bytes) -> Result:
    if args or body:
        return BAD_ARGS
    state = _load_state(ctx)
    if not state.size:
        return CONDITION
    state, answer = _pop_first(ctx, state)
    _save(ctx, state)
    return answer


def _take(ctx: Context, args: list[Any], body: bytes) -> Result:
    return _take_or_wait(ctx, args, body, b"")


def _await(ctx: Context, args: list[Any], body: bytes) -> Result:
    return _take_or_wait(ctx, args, body, _WILL_FETCH)


def _take_or_wait(ctx: Context, args: list[Any], body: bytes, load: bytes) -> Result:
    if args or body:
        return BAD_ARGS
    state = _load_state(ctx)
    if state.size and not state.waiting:
        state, answer = _pop_first(ctx, state)
        _save(ctx, state)
        return answer
    if state.waiting >= WAITERS_MAX:
        return _OVERLOADED
    _WAIT_QUEUE.join(ctx, U64.pack(ctx.revision), load)
    _save(ctx, state._replace(waiting=state.waiting + 1))
    return PENDING


def _remove_aside(ctx: Context, session: int, ticket: bytes) -> bytes | None:
    """Removes the row of an element that is set aside. Returns the element's index and value, or None."""
    aside, key = ctx.table(_ASIDE_TABLE), U64.pack(session) + ticket
    element = aside.get(key)
    if element is not None:
        aside.delete(key)
        ctx.unhold(session)
    return element


def _iter_aside(view: View, session: int) -> Iterator[tuple[bytes, bytes]]:
    return view.view(_ASIDE_TABLE).scan(U64.pack(session), U64.pack(session + 1))


def _fetch(ctx: Context, args: list[Any], body: bytes) -> Result:
    element = _remove_aside(ctx, ctx.session, U64.pack(args[0]))
    return CONDITION if element is None else (Code.OK, element)


def _decline(ctx: Context, args: list[Any], body: bytes) -> Result:
    element = _remove_aside(ctx, ctx.session, U64.pack(args[0]))
    if element is None:
        return CONDITION
    _put_back(ctx, [element])
    return OK


def _put_back(ctx: Context, elements: list[bytes]) -> None:
    """Puts elements, each an index and a value, back at their indexes, unless the queue was cleared
    meanwhile."""
    state = _load_state(ctx)
    head, size = state.head, state.size
    for element in elements:
        number: int = U64.unpack_from(element)[0]
        if state.cleared <= number < state.tail:
            _append(ctx, element[: U64.size], element[U64.size :])
            head, size = min(head, number), size + 1
    if size > state.size:
        _serve_waiters(ctx, state._replace(head=head, size=size))


def _return_aside(ctx: Context, session: int) -> bool:
    """Puts back a batch of the elements that are set aside for an ended session. Returns whether there were
    any."""
    elements: list[bytes] = []
    size = 0
    for key, element in _iter_aside(ctx, session):
        ctx.table(_ASIDE_TABLE).delete(key)
        elements.append(element)
        size += len(element)
        if len(elements) == _SLICE_RETURNS or size >= VALUE_BYTES_MAX:
            break
    _put_back(ctx, elements)
    return bool(elements)


def _clear(ctx: Context, args: list[Any], body: bytes) -> Result:
    state = _load_state(ctx)
    if state.tail > state.cleared:
        if state.size and not state.dropping:
            ctx.arm(0, _DROP_TIMER)
        if state.size:
            ctx.emit(EventKind.CLEARED, b"")
        dropping = state.dropping or state.size > 0
        _save(ctx, state._replace(head=state.tail, cleared=state.tail, size=0, dropping=dropping))
    return OK


def _advance(ctx: Context, args: list[Any], body: bytes) -> Result:
    _skip_to(ctx, args[0])
    return OK


def _peek(view: View, args: list[Any], body: bytes) -> Result:
    state = _load_state(view)
    if not state.size:
        return CONDITION
    index, event_id = _find_first(view, state)
    return Code.OK, index + _load_value(view, event_id)


def _query_size(view: View, args: list[Any], body: bytes) -> Result:
    return Code.OK, U64.pack(count_elements(view))


def _query_page(view: View, args: list[Any], body: bytes) -> Result:
    after, rows_max, values = args
    start = max(U64.pack(_load_state(view).head), after + b"\x00" if after else b"")

    def rows() -> Iterator[tuple[bytes, bytes]]:
        for index, id in view.view(_ELEMENTS_TABLE).scan(start):
            yield index, id[:8] + _load_value(view, id) if values else b""

    return Code.OK, encode_page(as_needed(view, rows()), rows_max, PAGE_BYTES_MAX)


class QueueMachine(Machine):
    """The replicated state machine behind :class:`Queue`."""

    TYPE = 21
    NAME = "queue"
    NUMBERS_LEVEL = LEVEL_OF_LASTING_NUMBERS
    OPERATIONS = OperationTable(
        {
            Op.OFFER: Operation(
                "OFFER",
                body=Body.VALUE,
                space=Space.TAKES,
                doc="Body: the value",
                answer="CONDITION: the queue is full",
            ).runs(_offer_one, checks_itself=True),
            Op.OFFER_MANY: Operation(
                "OFFER_MANY",
                each=(Length(),),
                most=OFFER_MANY_MAX,
                body=Body.VALUES,
                space=Space.TAKES,
                doc="Body: the values",
                answer="CONDITION: not all of them fit, and none was added",
            ).runs(_offer_many, checks_itself=True),
            Op.POLL: Operation(
                "POLL",
                space=Space.FREES,
                doc="Removes the first element",
                answer="index u64 and value. CONDITION: empty",
            ).runs(_poll, checks_itself=True),
            Op.TAKE: Operation(
                "TAKE",
                deferred=True,
                space=Space.NEEDED,
                doc="Like POLL, but waits while the queue is empty. Prefer AWAIT",
                answer="index u64 and value",
            ).runs(_take, checks_itself=True),
            Op.CLEAR: CLEAR.runs(_clear),
            Op.CONFIGURE: settings.describe(Number("capacity"), "Changes the capacity; 0: no limit").runs(
                settings.configure
            ),
            Op.AWAIT: Operation(
                "AWAIT",
                deferred=True,
                space=Space.NEEDED,
                level=LEVEL_OF_RECEIPTS,
                doc="Like TAKE, but after a wait it only sets the element aside, until FETCH, DECLINE or the"
                " session's end",
                answer="index u64 and value; after a wait, only a ticket u64",
            ).runs(_await, checks_itself=True),
            Op.FETCH: Operation(
                "FETCH",
                Number("ticket"),
                space=Space.FREES,
                level=LEVEL_OF_RECEIPTS,
                doc="Removes the element that AWAIT has set aside for this session",
                answer="index u64 and value. CONDITION: the session has no such ticket",
            ).runs(_fetch),
            Op.DECLINE: Operation(
                "DECLINE",
                Number("ticket"),
                space=Space.NEEDED,
                level=LEVEL_OF_RECEIPTS,
                doc="Puts back the element that AWAIT has set aside for this session",
                answer="CONDITION: the session has no such ticket",
            ).runs(_decline),
            transfer.ADVANCE_OP: transfer.describe_advance(
                transfer.INDEX_MAX,
                "The next element's index is at least `to`",
                level=LEVEL_OF_LASTING_NUMBERS,
            ).runs(_advance),
        },
        {
            QueryOp.PEEK: Operation(
                "PEEK", doc="Reads the first element", answer="index u64 and value. CONDITION: empty"
            ).runs(_peek),
            QueryOp.SIZE: SIZE.runs(_query_size),
            QueryOp.PAGE: Operation(
                "PAGE",
                *PAGE_BY_INDEX.arguments,
                doc="`after` is an index u64",
                answer="a page by index: revision u64 and value",
            ).runs(_query_page),
        },
        has_capacity=True,
        once=(),
        doc="""
        The **configuration** is the capacity, u64. If it is empty, there is no limit.

        **Events** have the element's index, u64, as their key.
        """,
    )

    def state_to_inherit(self, view: View) -> bytes:
        """Returns the index of the next element."""
        tail = _load_state(view).tail
        return U64.pack(tail) if tail else b""

    def inherit(self, ctx: Context, remains: bytes) -> None:
        """Makes the indexes continue at ``remains``."""
        _skip_to(ctx, U64.unpack(remains)[0])

    def would_wait(self, view: View, op: int, args: list[Any]) -> bool:
        """Whether a TAKE would have to wait, because the queue is empty or other calls are already
        waiting."""
        state = _load_state(view)
        return not state.size or state.waiting > 0

    def query(self, view: View, op: int, args: list[Any], body: bytes) -> Result:
        """Answers a query. An unknown one keeps the answers that it was released with."""
        if (args or body) and op not in self.OPERATIONS.queries:
            return BAD_ARGS
        return super().query(view, op, args, body)

    def on_timer(self, ctx: Context, payload: bytes) -> None:
        """Handles a timer: resumes serving waiters, or removes a batch of cleared elements."""
        state = _load_state(ctx)
        if payload == _SERVE_TIMER:
            _serve_waiters(ctx, state)
            return
        elements = ctx.table(_ELEMENTS_TABLE)
        cleared_rows = list(islice(elements.scan(b"", U64.pack(state.cleared)), SLICE_ROWS))
        for index, event_id in cleared_rows:
            elements.delete(index)
            ctx.release(event_id)
        if len(cleared_rows) == SLICE_ROWS:
            ctx.arm(0, _DROP_TIMER)
        else:
            _save(ctx, state._replace(dropping=False))

    def session_ended(self, ctx: Context, session: int) -> bool:
        """Removes a batch of the ended session's waiters, or puts back a batch of the elements that are set
        aside for it. Returns True when none is left."""
        entries = _WAIT_QUEUE.drop_session(ctx, session)
        if entries:
            state = _load_state(ctx)
            _save(ctx, state._replace(waiting=state.waiting - len(entries)))
        if len(entries) == SLICE_WAITERS:
            return False
        return ctx.level < LEVEL_OF_RECEIPTS or not _return_aside(ctx, session)

    def list_grants(self, view: View, session: int) -> list[Release]:
        """Lists the elements that are set aside for a session. No program claims them, so the node that takes
        the session over declines them."""
        return [
            Release(Op.DECLINE, [U64.unpack(key[U64.size :])[0]]) for key, _ in _iter_aside(view, session)
        ]

    def withdraw(self, ctx: Context, waiter: bytes, granted: bytes | None) -> Result:
        """Cancels a call. If the call is still waiting, removes it from the wait queue. If it has already
        received an element or a ticket, puts that element back at its index."""
        if granted is None:
            if _WAIT_QUEUE.withdraw(ctx, waiter) is not None:
                state = _load_state(ctx)
                _save(ctx, state._replace(waiting=state.waiting - 1))
        elif len(granted) > U64.size:
            _put_back(ctx, [granted])
        elif len(granted) == U64.size:
            element = _remove_aside(ctx, U64.unpack_from(waiter)[0], granted)
            if element is not None:
                _put_back(ctx, [element])
        return OK
