"""The replicated state machine of values. A partition is stored like a map's, with one entry under the empty
key."""

from __future__ import annotations

from typing import Any, Final

from quorate.primitives.errors import Code
from quorate.primitives.levels import LEVEL_OF_KEPT_EXPIRIES
from quorate.primitives.replicated import entries, transfer
from quorate.primitives.replicated.arguments import BAD_ARGS, BAD_VALUE, CONDITION, TOO_LARGE, is_int_within
from quorate.primitives.replicated.entries import ENTRIES, encode_entry, meta_of, value_of, write
from quorate.primitives.replicated.machine import OK, Context, Machine, OperationTable, Result, View
from quorate.primitives.wire.limits import INT_MAX, PAGE_BYTES_MAX, TTL_MS_MAX, VALUE_BYTES_MAX
from quorate.primitives.wire.operations import (
    PAGE_BY_KEY,
    TTL,
    Body,
    Boolean,
    Flags,
    Length,
    Number,
    Operation,
    Space,
    describe_revision_check,
)
from quorate.primitives.wire.pages import encode_page


class Op:
    """Commands, described in ``OPERATIONS``. Never renumber: they are in logs."""

    SET: Final = 1
    COMPARE_AND_SET: Final = 2
    UNSET: Final = 3


class Flag:
    """Bit flags of SET and UNSET."""

    IF_REVISION: Final = 1
    """The command applies only if the value has the given revision. Revision 0 means that the value must be
    unset."""
    PREVIOUS: Final = 2
    """The command returns the entry as it was before the change, or nothing if there was none."""


class QueryOp:
    """Queries, described in ``OPERATIONS``."""

    GET: Final = 1
    PAGE: Final = 2
    HAS_REVISION: Final = 3


def _is_condition_unmet(row: bytes | None, flags: int, expected_revision: int) -> bool:
    """Returns whether the flags set a condition that the row does not meet."""
    return flags & Flag.IF_REVISION != 0 and not entries.has_revision(row, expected_revision)


def _update(ctx: Context, meta: bytes, row: bytes | None, value: bytes, ttl_ms: int) -> None:
    """Writes a value whose condition holds. Without a time to live, it keeps its expiry."""
    if row is not None and not ttl_ms and ctx.level >= LEVEL_OF_KEPT_EXPIRIES:
        entries.rewrite(ctx, meta[:8], row, value)
    else:
        write(ctx, meta[:8], meta, row, value, ttl_ms)


def _set(ctx: Context, args: list[Any], body: bytes) -> Result:
    if len(args) not in (0, 3):
        return BAD_ARGS
    ttl_ms, flags, expected_revision = args or (0, 0, 0)
    if not (
        is_int_within(ttl_ms, 0, TTL_MS_MAX)
        and is_int_within(flags, 0, 3)
        and is_int_within(expected_revision, 0, INT_MAX)
    ):
        return BAD_ARGS
    if not body:
        return BAD_VALUE
    if len(body) > VALUE_BYTES_MAX:
        return TOO_LARGE
    meta = meta_of(ctx)
    row_key = meta[:8]
    row = ctx.table(ENTRIES).get(row_key)
    previous_entry = b"" if row is None or not flags & Flag.PREVIOUS else encode_entry(ctx, row)
    if _is_condition_unmet(row, flags, expected_revision):
        return Code.CONDITION, previous_entry
    if flags & Flag.IF_REVISION:
        _update(ctx, meta, row, body, ttl_ms)
    else:
        write(ctx, row_key, meta, row, body, ttl_ms)
    return Code.OK, previous_entry


def _compare_and_set(ctx: Context, args: list[Any], body: bytes) -> Result:
    if len(args) != 3:
        return BAD_ARGS
    ttl_ms, length, or_unset = args
    if not is_int_within(ttl_ms, 0, TTL_MS_MAX) or type(or_unset) is not bool:
        return BAD_ARGS
    if not is_int_within(length, 1, len(body) - 1):
        return BAD_VALUE
    if len(body) > VALUE_BYTES_MAX:
        return TOO_LARGE
    meta = meta_of(ctx)
    row_key = meta[:8]
    row = ctx.table(ENTRIES).get(row_key)
    if not or_unset if row is None else value_of(ctx, row) != body[:length]:
        return CONDITION
    _update(ctx, meta, row, body[length:], ttl_ms)
    return OK


def _unset(ctx: Context, args: list[Any], body: bytes) -> Result:
    if len(args) != 2:
        return BAD_ARGS
    flags, expected_revision = args
    if body or not is_int_within(flags, 0, 3) or not is_int_within(expected_revision, 0, INT_MAX):
        return BAD_ARGS
    meta = meta_of(ctx)
    row_key = meta[:8]
    row = ctx.table(ENTRIES).get(row_key)
    if row is None:
        return CONDITION
    previous_entry = encode_entry(ctx, row) if flags & Flag.PREVIOUS else b""
    if _is_condition_unmet(row, flags, expected_revision):
        return Code.CONDITION, previous_entry
    entries.delete(ctx, row_key, meta, row)
    return Code.OK, previous_entry


def _find_row(view: View) -> bytes | None:
    return view.view(ENTRIES).get(meta_of(view)[:8])


def _get(view: View, args: list[Any], body: bytes) -> Result:
    row = _find_row(view)
    return CONDITION if row is None else (Code.OK, encode_entry(view, row))


def _query_page(view: View, args: list[Any], body: bytes) -> Result:
    if body or len(args) != 3:
        return BAD_ARGS
    row = _find_row(view)
    return Code.OK, encode_page([] if row is None else [(b"", encode_entry(view, row))], 1, PAGE_BYTES_MAX)


def _has_revision(view: View, args: list[Any], body: bytes) -> Result:
    return OK if entries.has_revision(_find_row(view), args[0]) else CONDITION


class ValueMachine(Machine):
    """The replicated state machine behind :class:`Value`."""

    TYPE = 19
    NAME = "value"
    OPERATIONS = OperationTable(
        {
            Op.SET: Operation(
                "SET",
                TTL,
                Flags(Flag.IF_REVISION, Flag.PREVIOUS),
                Number("revision", only_with=Flag.IF_REVISION),
                optional=3,
                body=Body.VALUE,
                space=Space.TAKES,
                replaces=QueryOp.GET,
                doc="Body: the value",
                answer="with flag 2 the previous entry, or nothing. CONDITION",
            ).runs(_set, checks_itself=True),
            Op.COMPARE_AND_SET: Operation(
                "COMPARE_AND_SET",
                TTL,
                Length(),
                Boolean("or if unset"),
                body=Body.OLD_AND_NEW,
                space=Space.TAKES,
                doc="Body: old value, of that length, and new value. `or if unset`: also if there is no"
                " value",
                answer="CONDITION: the value is another",
            ).runs(_compare_and_set, checks_itself=True),
            Op.UNSET: Operation(
                "UNSET",
                Flags(Flag.IF_REVISION, Flag.PREVIOUS),
                Number("revision", only_with=Flag.IF_REVISION),
                space=Space.FREES,
                answer="as SET. CONDITION: it is not set, or another",
            ).runs(_unset, checks_itself=True),
        },
        {
            QueryOp.GET: Operation("GET", answer="the entry. CONDITION: not set").runs(_get),
            QueryOp.PAGE: Operation(
                "PAGE",
                *PAGE_BY_KEY.arguments,
                answer="a page with the entry under the empty key, or with no row",
            ).runs(_query_page, checks_itself=True),
            QueryOp.HAS_REVISION: describe_revision_check().runs(_has_revision),
            transfer.ROWS_OP: transfer.ROWS.runs(transfer.rows),
        },
        once=(),
        doc="""
        Flags: 1 only if the value has the given `revision` (0: only if it is not set), 2 answer the previous
        entry.

        From feature level 17, COMPARE_AND_SET and SET with flag 1 keep the value's expiry if `ttl` is 0.

        **Events** have no key.
        """,
    )

    def on_timer(self, ctx: Context, payload: bytes) -> None:
        """Expires the value."""
        entries.on_timer(ctx, payload)
