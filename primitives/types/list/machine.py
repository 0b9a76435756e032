"""The replicated state machine of lists.

The list stores each element as the id of the event that set it. The value itself stays in that event. The ids
are in a tree of blocks (see ``machine_sequence.py``), so that a command touches few rows, however long the
list is. The keys of the blocks begin with a counter, the *incarnation*. Clearing the list raises that
counter, and then removes the old blocks in batches.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from itertools import islice
from typing import Any, Final, NamedTuple

from quorate.primitives.errors import Code, InvariantViolation
from quorate.primitives.replicated.arguments import (
    BAD_ARGS,
    BAD_VALUE,
    CONDITION,
    TOO_LARGE,
    is_int_within,
    split_values,
)
from quorate.primitives.replicated.machine import OK, Context, Machine, OperationTable, Result, View
from quorate.primitives.types.list.machine_sequence import ITEM_BYTES, Sequence, Shape, decode_leaf_items
from quorate.primitives.wire.codec import equals
from quorate.primitives.wire.events import EventKind
from quorate.primitives.wire.limits import INT_MAX, INT_MIN, PAGE_BYTES_MAX, VALUE_BYTES_MAX
from quorate.primitives.wire.operations import (
    CLEAR,
    INDEX,
    PAGE_BY_INDEX,
    SIZE,
    Body,
    Bytes,
    Length,
    Number,
    Operation,
    Space,
)
from quorate.primitives.wire.pages import encode_page
from quorate.primitives.wire.records import U64

INSERT_MANY_MAX: Final = 200
"""The maximum number of elements that one command inserts."""
FIND_MAX: Final = 2000
"""The maximum number of elements that one FIND query compares."""
SLICE_BLOCKS: Final = 10
"""The maximum number of cleared blocks that one cleanup command removes. Each block has up to 64 elements."""


class Op:
    """Commands, described in ``OPERATIONS``. Never renumber: they are in logs."""

    INSERT: Final = 1
    APPEND: Final = 2
    SET: Final = 3
    REMOVE: Final = 4
    CLEAR: Final = 5


class QueryOp:
    """Queries, described in ``OPERATIONS``."""

    GET: Final = 1
    SIZE: Final = 2
    PAGE: Final = 3
    FIND: Final = 4


INSERTED: Final = 16
"""The event kind for the insertion of an element. The indexes of all later elements rise by one."""

_STATE_TABLE: Final = 0
_BLOCKS: Final = 1
"""The table of the blocks of elements. A row's key is the list's incarnation and the block's number, 8 bytes
each."""

_STATE: Final = struct.Struct(">Q?QQQ")


class _State(NamedTuple):
    """A list's state, stored as the only row of ``_STATE_TABLE``."""

    incarnation: int = 0
    dropping: bool = False
    """Whether a timer is armed to remove cleared blocks."""
    shape: Shape = Shape()


def _load_state(view: View) -> _State:
    row = view.view(_STATE_TABLE).get(b"")
    if row is None:
        return _State()
    incarnation, dropping, *shape = _STATE.unpack(row)
    return _State(incarnation, dropping, Shape(*shape))


def _save(ctx: Context, state: _State) -> None:
    ctx.table(_STATE_TABLE).put(b"", _STATE.pack(state.incarnation, state.dropping, *state.shape))


def _open_sequence(view: View, state: _State) -> Sequence:
    return Sequence(view.view(_BLOCKS), U64.pack(state.incarnation), state.shape)


def _save_sequence(ctx: Context, state: _State, sequence: Sequence) -> None:
    sequence.save(ctx.table(_BLOCKS))
    if sequence.shape != state.shape:
        _save(ctx, state._replace(shape=sequence.shape))


def _read_value(view: View, event_id: bytes) -> bytes:
    value = view.get_event_value(event_id)
    if value is None:
        raise InvariantViolation("an element without the event that set it")
    return value


def _normalize_index(index: int, size: int) -> int | None:
    """Returns the index counted from the start, or None if there is no such element."""
    index = index + size if index < 0 else index
    return index if 0 <= index < size else None


def _insert(ctx: Context, args: list[Any], body: bytes) -> Result:
    if not args or not is_int_within(args[0], INT_MIN, INT_MAX):
        return BAD_ARGS
    values = split_values(body, args[1:], INSERT_MANY_MAX)
    if not isinstance(values, list):
        return values
    state = _load_state(ctx)
    size = state.shape.size
    index = args[0] + size if args[0] < 0 else args[0]
    return _insert_values(ctx, state, min(max(index, 0), size), values)


def _append(ctx: Context, args: list[Any], body: bytes) -> Result:
    values = split_values(body, args, INSERT_MANY_MAX)
    if not isinstance(values, list):
        return values
    state = _load_state(ctx)
    return _insert_values(ctx, state, state.shape.size, values)


def _insert_values(ctx: Context, state: _State, index: int, values: list[bytes]) -> Result:
    if values:
        sequence = _open_sequence(ctx, state)
        for position, value in enumerate(values, index):
            sequence.insert(position, ctx.emit(INSERTED, U64.pack(position), value, kept=True))
        _save_sequence(ctx, state, sequence)
    return OK


def _set(ctx: Context, args: list[Any], body: bytes) -> Result:
    if len(args) != 1 or not is_int_within(args[0], INT_MIN, INT_MAX):
        return BAD_ARGS
    if not body:
        return BAD_VALUE
    if len(body) > VALUE_BYTES_MAX:
        return TOO_LARGE
    state = _load_state(ctx)
    index = _normalize_index(args[0], state.shape.size)
    if index is None:
        return CONDITION
    sequence = _open_sequence(ctx, state)
    previous_event_id = sequence.get(index)
    event_id = ctx.emit(EventKind.PUT, U64.pack(index), body, previous=previous_event_id, kept=True)
    sequence.replace(index, event_id)
    _save_sequence(ctx, state, sequence)
    return OK


def _remove(ctx: Context, args: list[Any], body: bytes) -> Result:
    if body or len(args) not in (1, 2) or not is_int_within(args[0], INT_MIN, INT_MAX):
        return BAD_ARGS
    if len(args) == 2 and type(args[1]) is not bytes:
        return BAD_ARGS
    state = _load_state(ctx)
    index = _normalize_index(args[0], state.shape.size)
    if index is None:
        return CONDITION
    sequence = _open_sequence(ctx, state)
    if len(args) == 2 and sequence.get(index) != args[1]:
        return CONDITION
    event_id = sequence.remove(index)
    value = _read_value(ctx, event_id)
    ctx.emit(EventKind.REMOVED, U64.pack(index), previous=event_id)
    _save_sequence(ctx, state, sequence)
    return Code.OK, value


def _clear(ctx: Context, args: list[Any], body: bytes) -> Result:
    state = _load_state(ctx)
    if state.shape.size:
        if not state.dropping:
            ctx.arm(0, b"")
        ctx.emit(EventKind.CLEARED, b"")
        _save(ctx, _State(state.incarnation + 1, True))
    return OK


def _get(view: View, args: list[Any], body: bytes) -> Result:
    state = _load_state(view)
    index = _normalize_index(args[0], state.shape.size)
    if index is None:
        return CONDITION
    event_id = _open_sequence(view, state).get(index)
    return Code.OK, event_id + _read_value(view, event_id)


def _query_size(view: View, args: list[Any], body: bytes) -> Result:
    return Code.OK, U64.pack(_load_state(view).shape.size)


def _find(view: View, args: list[Any], body: bytes) -> Result:
    if len(args) != 1 or not is_int_within(args[0], 0, INT_MAX) or not body:
        return BAD_ARGS
    state = _load_state(view)
    index = args[0]
    for event_id in islice(_open_sequence(view, state).walk(args[0]), FIND_MAX):
        if equals(_read_value(view, event_id), body):
            return Code.OK, U64.pack(index) + event_id
        index += 1
    return CONDITION if index >= state.shape.size else (Code.OK, U64.pack(index))


def _read_page(view: View, args: list[Any], body: bytes) -> Result:
    state = _load_state(view)
    after, rows_max, with_values = args
    start = int(U64.unpack(after)[0]) + 1 if after else 0

    def rows() -> Iterator[tuple[bytes, bytes]]:
        for index, event_id in enumerate(_open_sequence(view, state).walk(start), start):
            yield U64.pack(index), event_id + _read_value(view, event_id) if with_values else b""

    return Code.OK, encode_page(rows(), rows_max, PAGE_BYTES_MAX)


class ListMachine(Machine):
    """The replicated state machine behind :class:`List`."""

    TYPE = 23
    NAME = "list"
    REFUSES_QUERY_BODIES = True
    OPERATIONS = OperationTable(
        {
            Op.INSERT: Operation(
                "INSERT",
                INDEX,
                each=(Length(),),
                most=INSERT_MANY_MAX,
                body=Body.VALUES,
                space=Space.TAKES,
                doc="Body: the values, put before that element. An index out of range means the nearest end",
            ).runs(_insert, checks_itself=True),
            Op.APPEND: Operation(
                "APPEND",
                each=(Length(),),
                most=INSERT_MANY_MAX,
                body=Body.VALUES,
                space=Space.TAKES,
                doc="Body: the values",
            ).runs(_append, checks_itself=True),
            Op.SET: Operation(
                "SET",
                INDEX,
                body=Body.VALUE,
                space=Space.TAKES,
                doc="Body: the value",
                answer="CONDITION: no such element",
            ).runs(_set, checks_itself=True),
            Op.REMOVE: Operation(
                "REMOVE",
                INDEX,
                Bytes("mark", ITEM_BYTES, ITEM_BYTES),
                optional=1,
                space=Space.FREES,
                doc="With an event id, removes only that element",
                answer="the value. CONDITION: no such element",
            ).runs(_remove, checks_itself=True),
            Op.CLEAR: CLEAR.runs(_clear),
        },
        {
            QueryOp.GET: Operation(
                "GET", INDEX, answer="event id and value. CONDITION: no such element"
            ).runs(_get),
            QueryOp.SIZE: SIZE.runs(_query_size),
            QueryOp.PAGE: Operation(
                "PAGE",
                *PAGE_BY_INDEX.arguments,
                doc="`after` is an index u64",
                answer="a page by index: event id and value",
            ).runs(_read_page),
            QueryOp.FIND: Operation(
                "FIND",
                Number("start"),
                body=Body.VALUE,
                doc="Searches a limited number of elements from `start` on for the value in the body",
                answer="index u64 and event id; or an index alone, to go on from. CONDITION: none",
            ).runs(_find, checks_itself=True),
        },
        once=(),
        doc="""
        An index below 0 counts from the end. An element's *event id*, 10 bytes, identifies it wherever it
        moves. It begins with the revision.

        **Events** have an index, u64, as their key. Kind 16, INSERTED, means that the event's value was
        inserted before that index.
        """,
    )

    def on_timer(self, ctx: Context, payload: bytes) -> None:
        """Handles the cleanup timer: removes a batch of the blocks of a cleared list."""
        state = _load_state(ctx)
        blocks = ctx.table(_BLOCKS)
        cleared_blocks = list(islice(blocks.scan(b"", U64.pack(state.incarnation)), SLICE_BLOCKS))
        for key, row in cleared_blocks:
            blocks.delete(key)
            for event_id in decode_leaf_items(row):
                ctx.release(event_id)
        if len(cleared_blocks) == SLICE_BLOCKS:
            ctx.arm(0, b"")
        else:
            _save(ctx, state._replace(dropping=False))
