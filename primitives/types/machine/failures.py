"""Stores the failed timer and hook calls of a user's state machine, until they are retried or dropped.

The rows are in the part of table 0 that exports leave out. They contain no error text, which only the
leader's log has. Writing them does not count against a call's limit of rows.
"""

from __future__ import annotations

import struct
from typing import Final, NamedTuple

from quorate.primitives.replicated.interruption import uninterruptible
from quorate.primitives.replicated.machine import Context, TableView, View
from quorate.primitives.types.machine.tables import NAMES, NAMES_END
from quorate.primitives.wire.limits import PAGE_BYTES_MAX
from quorate.primitives.wire.pages import encode_page
from quorate.primitives.wire.records import U64

KEPT_MAX: Final = 10_000
KEPT_BYTES_MAX: Final = 16 << 20
"""Limits on the number and total size of stored failed calls, for each state machine. Beyond either limit, a
failed call is only counted."""

_BY_ID: Final = NAMES_END + b"\0\1"
_BY_TIMER: Final = NAMES_END + b"\0\2"
_TOTALS_KEY: Final = NAMES_END + b"\0\3"
_ROWS_PER_CALL: Final = 3
_TOTALS: Final = struct.Struct(">QQQQ")


class Totals(NamedTuple):
    """The counts of a state machine's failed calls."""

    last_id: int = 0
    kept: int = 0
    size: int = 0
    lost: int = 0
    """The number of failed calls that were not stored because of the limits. It is reset when ``kept`` drops
    to 0."""


def read_totals(names: TableView) -> Totals:
    """Reads the counts of failed calls from a state machine's table 0."""
    row = names.get(_TOTALS_KEY)
    return Totals() if row is None else Totals(*_TOTALS.unpack(row))


def _split_row(row: bytes) -> tuple[bytes, bytes]:
    """Splits a failed call's row into the timer's handle and the rest: the Unix time, followed by the encoded
    call."""
    return row[1 : 1 + row[0]], row[1 + row[0] :]


def store_failed_call(ctx: Context, timer: bytes, call: bytes) -> None:
    """Stores ``call``, an encoded list of a method's name and arguments. ``timer`` is empty for a hook."""
    ctx.allow_more_rows(_ROWS_PER_CALL, 0)
    names = ctx.table(NAMES)
    last_id, kept, size, lost = read_totals(names)
    if kept >= KEPT_MAX or size + len(call) > KEPT_BYTES_MAX:
        names.put(_TOTALS_KEY, _TOTALS.pack(last_id, kept, size, lost + 1))
        return
    key = U64.pack(last_id + 1)
    names.put(_BY_ID + key, bytes((len(timer),)) + timer + U64.pack(ctx.unix_ms) + call)
    if timer:
        names.put(_BY_TIMER + timer, key)
    names.put(_TOTALS_KEY, _TOTALS.pack(last_id + 1, kept + 1, size + len(call), lost))


@uninterruptible
def take(ctx: Context, id: int) -> bytes | None:
    """Removes the failed call with this id and returns its encoded method name and arguments, or None if
    there is no such call."""
    names, key = ctx.table(NAMES), _BY_ID + U64.pack(id)
    row = names.get(key)
    if row is None:
        return None
    timer, time_and_call = _split_row(row)
    call = time_and_call[U64.size :]
    last_id, kept, size, lost = read_totals(names)
    ctx.allow_more_rows(_ROWS_PER_CALL, 0)
    names.delete(key)
    names.delete(_BY_TIMER + timer)
    names.put(_TOTALS_KEY, _TOTALS.pack(last_id, kept - 1, size - len(call), lost if kept > 1 else 0))
    return call


def cancel(ctx: Context, timer: bytes) -> None:
    """Removes the failed call of a timer, if there is one."""
    key = ctx.view(NAMES).get(_BY_TIMER + timer)
    if key is not None:
        take(ctx, U64.unpack(key)[0])


@uninterruptible
def page(view: View, after: bytes, rows_max: int, values: bool) -> bytes:
    """Encodes a page of the failed calls whose ids come after the encoded id ``after``."""
    rows = view.view(NAMES).scan(_BY_ID + after + b"\0", _BY_TIMER)
    calls = ((key[len(_BY_ID) :], _split_row(row)[1] if values else b"") for key, row in rows)
    return encode_page(calls, rows_max, PAGE_BYTES_MAX)
