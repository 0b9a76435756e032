"""The replicated state machine of values. A partition is stored like a map's, with one entry under the empty
key."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from quorate.primitives.errors import Code
from quorate.primitives.levels import LEVEL_OF_KEPT_EXPIRIES
from quorate.primitives.replicated import entries, transfer
from quorate.primitives.replicated.arguments import (
    BAD_ARGS,
    BAD_VALUE,
    CONDITION,
    TOO_LARGE,
    bad_op,
    is_int_within,
)
from quorate.primitives.replicated.entries import ENTRIES, encode_entry, meta_of, value_of, write
from quorate.primitives.replicated.machine import OK, Context, Machine, Result, View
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
    Operations,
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


_HAS_REVISION: Final = describe_revision_check()
_BAD_OP: Final = bad_op("value")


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


_COMMANDS: Final[dict[int, tuple[Callable[[Context, list[Any], bytes], Result], tuple[int, ...]]]] = {
    Op.SET: (_set, (0, 3)),
    Op.COMPARE_AND_SET: (_compare_and_set, (3,)),
    Op.UNSET: (_unset, (2,)),
}
"""Maps each command to its function and its allowed argument counts."""


class ValueMachine(Machine):
    """The replicated state machine behind :class:`Value`."""

    TYPE = 19
    NAME = "value"
    OPERATIONS = Operations(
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
            ),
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
            ),
            Op.UNSET: Operation(
                "UNSET",
                Flags(Flag.IF_REVISION, Flag.PREVIOUS),
                Number("revision", only_with=Flag.IF_REVISION),
                space=Space.FREES,
                answer="as SET. CONDITION: it is not set, or another",
            ),
        },
        {
            QueryOp.GET: Operation("GET", answer="the entry. CONDITION: not set"),
            QueryOp.PAGE: Operation(
                "PAGE",
                *PAGE_BY_KEY.arguments,
                answer="a page with the entry under the empty key, or with no row",
            ),
            QueryOp.HAS_REVISION: _HAS_REVISION,
            transfer.ROWS_OP: transfer.ROWS,
        },
        once=(),
        doc="""
        Flags: 1 only if the value has the given `revision` (0: only if it is not set), 2 answer the previous
        entry.

        From feature level 17, COMPARE_AND_SET and SET with flag 1 keep the value's expiry if `ttl` is 0.

        **Events** have no key.
        """,
    )

    def apply(self, ctx: Context, op: int, args: list[Any], body: bytes) -> Result:
        """Executes a command; ``op`` is an :class:`Op` constant."""
        command, arity = _COMMANDS.get(op, (None, ()))
        if command is None:
            return _BAD_OP
        return command(ctx, args, body) if len(args) in arity else BAD_ARGS

    def query(self, view: View, op: int, args: list[Any], body: bytes) -> Result:
        """Answers a query; ``op`` is a :class:`QueryOp` constant."""
        if op == transfer.ROWS_OP:
            return transfer.rows(view, args, body)
        row = view.view(ENTRIES).get(meta_of(view)[:8])
        if op == QueryOp.HAS_REVISION:
            if not _HAS_REVISION.permits(args, body):
                return BAD_ARGS
            return OK if entries.has_revision(row, args[0]) else CONDITION
        if op != QueryOp.GET and op != QueryOp.PAGE:
            return _BAD_OP
        if body or len(args) != (3 if op == QueryOp.PAGE else 0):
            return BAD_ARGS
        if op == QueryOp.PAGE:
            page_rows = [] if row is None else [(b"", encode_entry(view, row))]
            return Code.OK, encode_page(page_rows, 1, PAGE_BYTES_MAX)
        return CONDITION if row is None else (Code.OK, encode_entry(view, row))

    def on_timer(self, ctx: Context, payload: bytes) -> None:
        """Expires the value."""
        entries.on_timer(ctx, payload)
