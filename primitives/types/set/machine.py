"""The replicated state machine of sets. A set's partition is stored like a map's partition, except that the
entries have no values; see ``entries``."""

from __future__ import annotations

from itertools import islice
from typing import Any, Final

from quorate.primitives.errors import Code
from quorate.primitives.replicated import entries, transfer
from quorate.primitives.replicated.arguments import (
    BAD_ARGS,
    BAD_KEY,
    CONDITION,
    TOO_LARGE,
    is_int_within,
    is_key,
)
from quorate.primitives.replicated.entries import ENTRIES, meta_of, write
from quorate.primitives.replicated.machine import OK, Context, Machine, OperationTable, Result, View
from quorate.primitives.wire.limits import ENCODED_KEY_BYTES_MAX, TTL_MS_MAX
from quorate.primitives.wire.operations import (
    AFTER_KEY,
    CLEAR,
    LOOKUP_KEY,
    PAGE_BY_KEY,
    SIZE,
    TTL,
    Bytes,
    Key,
    Operation,
    Space,
)
from quorate.primitives.wire.records import U32

BATCH_ELEMENTS_MAX: Final = 200
"""The most elements in one command. Each element touches up to five rows, including its timer."""


class Op:
    """Commands, described in ``OPERATIONS``. Never renumber: they are in logs."""

    ADD: Final = 1
    REMOVE: Final = 2
    ADD_ALL: Final = 3
    DISCARD_ALL: Final = 4
    RETAIN: Final = 5
    CLEAR: Final = 6


class QueryOp:
    """Queries, described in ``OPERATIONS``."""

    CONTAINS: Final = 1
    SIZE: Final = 2
    PAGE: Final = 3


_ELEMENT: Final = Key("element")


def _add(ctx: Context, args: list[Any], body: bytes) -> Result:
    if body or not 1 <= len(args) <= 2:
        return BAD_ARGS
    element, ttl_ms = args[0], args[1] if len(args) == 2 else 0
    if not is_int_within(ttl_ms, 0, TTL_MS_MAX):
        return BAD_ARGS
    if not is_key(element):
        return BAD_KEY
    return OK if _put(ctx, element, ttl_ms) else CONDITION


def _put(ctx: Context, element: bytes, ttl_ms: int) -> bool:
    """Adds an element, or renews its time to live. Returns True if the element is new."""
    meta = meta_of(ctx)
    row_key = meta[:8] + element
    row = ctx.table(ENTRIES).get(row_key)
    write(ctx, row_key, meta, row, b"", ttl_ms)
    return row is None


def _discard(ctx: Context, element: bytes) -> bool:
    meta = meta_of(ctx)
    row_key = meta[:8] + element
    row = ctx.table(ENTRIES).get(row_key)
    if row is None:
        return False
    entries.delete(ctx, row_key, meta, row)
    return True


def _remove(ctx: Context, args: list[Any], body: bytes) -> Result:
    if body:
        return BAD_ARGS
    if len(args) != 1 or not is_key(args[0]):
        return BAD_KEY
    return OK if _discard(ctx, args[0]) else CONDITION


def _add_all(ctx: Context, args: list[Any], body: bytes) -> Result:
    if body or not args or not is_int_within(args[0], 0, TTL_MS_MAX):
        return BAD_ARGS
    ttl_ms, *elements = args
    if len(elements) > BATCH_ELEMENTS_MAX:
        return TOO_LARGE
    if not all(map(is_key, elements)):
        return BAD_KEY
    return Code.OK, U32.pack(sum([_put(ctx, element, ttl_ms) for element in elements]))


def _discard_all(ctx: Context, args: list[Any], body: bytes) -> Result:
    if body:
        return BAD_ARGS
    if len(args) > BATCH_ELEMENTS_MAX:
        return TOO_LARGE
    if not all(map(is_key, args)):
        return BAD_KEY
    return Code.OK, U32.pack(sum([_discard(ctx, element) for element in args]))


def _retain(ctx: Context, args: list[Any], body: bytes) -> Result:
    if body or len(args) < 2:
        return BAD_ARGS
    after, upto, *elements = args
    if len(elements) > BATCH_ELEMENTS_MAX:
        return TOO_LARGE
    if not all(is_key(bound) or bound == b"" for bound in (after, upto)) or not all(map(is_key, elements)):
        return BAD_KEY
    kept = set(elements)
    incarnation = meta_of(ctx)[:8]
    last_examined = after
    removed = 0
    rows = entries.scan_after(ctx, incarnation, after, values=False)
    batch = [element for element, _ in islice(rows, BATCH_ELEMENTS_MAX)]
    for element in batch:
        if upto and element > upto:
            return Code.OK, U32.pack(removed)
        last_examined = element
        if element not in kept:
            removed += _discard(ctx, element)
    resume_after = last_examined if len(batch) == BATCH_ELEMENTS_MAX and last_examined != upto else b""
    return Code.OK, U32.pack(removed) + resume_after


def _contains(view: View, args: list[Any], body: bytes) -> Result:
    return CONDITION if view.view(ENTRIES).get(meta_of(view)[:8] + args[0]) is None else OK


def _query_size(view: View, args: list[Any], body: bytes) -> Result:
    return Code.OK, meta_of(view)[8:16]


class SetMachine(Machine):
    """The replicated state machine behind :class:`Set`."""

    TYPE = 20
    NAME = "set"
    REFUSES_QUERY_BODIES = True
    OPERATIONS = OperationTable(
        {
            Op.ADD: Operation(
                "ADD",
                _ELEMENT,
                TTL,
                optional=1,
                space=Space.TAKES,
                replaces=QueryOp.CONTAINS,
                answer="CONDITION: it was there; it has the new time to live",
            ).runs(_add, checks_itself=True),
            Op.REMOVE: Operation(
                "REMOVE", LOOKUP_KEY, space=Space.FREES, answer="CONDITION: it was not there"
            ).runs(_remove, checks_itself=True),
            Op.ADD_ALL: Operation(
                "ADD_ALL",
                TTL,
                each=(_ELEMENT,),
                most=BATCH_ELEMENTS_MAX,
                space=Space.TAKES,
                answer="u32: how many are new",
            ).runs(_add_all, checks_itself=True),
            Op.DISCARD_ALL: Operation(
                "DISCARD_ALL",
                each=(LOOKUP_KEY,),
                most=BATCH_ELEMENTS_MAX,
                space=Space.FREES,
                answer="u32: how many were there",
            ).runs(_discard_all, checks_itself=True),
            Op.RETAIN: Operation(
                "RETAIN",
                AFTER_KEY,
                Bytes("up to", 0, ENCODED_KEY_BYTES_MAX),
                each=(LOOKUP_KEY,),
                most=BATCH_ELEMENTS_MAX,
                space=Space.FREES,
                doc="The elements are in order",
                answer="u32: how many were removed; then the element to go on after, if any",
            ).runs(_retain, checks_itself=True),
            Op.CLEAR: CLEAR.runs(entries.execute_clear),
        },
        {
            QueryOp.CONTAINS: Operation("CONTAINS", LOOKUP_KEY, answer="CONDITION: it is not there").runs(
                _contains, refusal=BAD_KEY
            ),
            QueryOp.SIZE: SIZE.runs(_query_size),
            QueryOp.PAGE: Operation(
                "PAGE",
                *PAGE_BY_KEY.arguments,
                answer="a page of elements; a content is an entry without value",
            ).runs(entries.query_page, checks_itself=True),
            transfer.ROWS_OP: transfer.ROWS.runs(transfer.rows),
        },
        partitioned=True,
        once=(),
        doc="""
        RETAIN removes the elements that it does not name, from after `after` up to and including `up to`. An
        empty bound leaves that side open.

        **Events** have the encoded element as their key.
        """,
    )

    def code_in_transaction(self, op: int, result: bytes) -> int:
        """Returns TOO_LARGE if a RETAIN stopped before the end of its range, and OK otherwise."""
        return Code.TOO_LARGE if op == Op.RETAIN and len(result) > U32.size else Code.OK

    def on_timer(self, ctx: Context, payload: bytes) -> None:
        """Handles a timer: expires an element, or removes a batch of cleared elements."""
        entries.on_timer(ctx, payload)
