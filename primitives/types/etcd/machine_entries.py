"""Reads the entries of etcd key spaces, both to answer requests and to evaluate the checks of
transactions."""

from __future__ import annotations

from typing import Final

from quorate.primitives.replicated.machine import View
from quorate.primitives.replicated.versions import (
    EVENT_ID_BYTES,
    BoundedScan,
    ScanBudget,
    count_quickly,
    find,
    scan_range,
    value_of,
)
from quorate.primitives.types.etcd.wire import (
    HEAD,
    KEY_BYTES_MAX,
    PAGE,
    EtcdCheck,
    EtcdEntry,
    EtcdFlag,
    EtcdRange,
    EtcdRelation,
    EtcdTarget,
    PageFlag,
)
from quorate.primitives.wire.limits import PAGE_BYTES_MAX
from quorate.primitives.wire.records import U32

SCANNED_MAX: Final = 5000
"""The maximum number of entries that one page or one count may scan."""
_OPEN_END: Final = b"\x00"
"""The range end that means no upper bound."""
_EMPTY_PAGE: Final = PAGE.pack(0, 0)
_NO_HEAD: Final = HEAD.pack(0, 0, 0, 0)
_BUDGET_RESERVE: Final = 500
"""The part of a transaction's scan budget that is reserved for later steps. A range read ends early when the
remaining budget falls below this."""


def is_valid_bound(key: bytes) -> bool:
    """Returns whether ``key`` is short enough for a range's start or end. A bound may be one byte longer than
    a key, to name the position right after it."""
    return len(key) <= KEY_BYTES_MAX + 1


def end_of(range_end: bytes) -> bytes:
    """Converts a range end to the form of ``replicated/versions.py``, where no upper bound is ``b""``."""
    return b"" if range_end == _OPEN_END else range_end


def is_empty(key: bytes, range_end: bytes) -> bool:
    """Returns whether the range from ``key`` to ``range_end`` cannot contain any key."""
    return range_end != _OPEN_END and range_end <= key


def is_within(key: bytes, start: bytes, range_end: bytes) -> bool:
    """Returns whether ``key`` is in the range. With an empty ``range_end``, the range is ``start`` alone."""
    return start <= key and (range_end == _OPEN_END or key < range_end) if range_end else key == start


def decode_head(row: bytes) -> tuple[int, int, int, int]:
    """Returns the entry's mod revision, create revision, version and lease."""
    mod, created, version, lease = HEAD.unpack_from(row, EVENT_ID_BYTES)
    return mod, created, version, lease


def encode_entry(view: View, key: bytes, row: bytes, *, values: bool = True) -> bytes:
    """Encodes an entry for an answer. If ``values`` is false, the entry's value is left empty."""
    value = value_of(view, row) if values else b""
    return b"".join((row[EVENT_ID_BYTES:], U32.pack(len(key)), key, U32.pack(len(value)), value))


# --- Checks -----------------------------------------------------------------------------------------------


def evaluate_check(view: View, check: EtcdCheck, budget: ScanBudget) -> bool:
    """Returns whether a check holds now. Raises ``Busy`` if its range has too many entries."""
    if not check.range_end:
        return row_satisfies(view, check, find(view, check.key))
    if not is_empty(check.key, check.range_end):
        has_entries = False
        for _, row in scan_range(view, check.key, end_of(check.range_end), passing=budget):
            if not row_satisfies(view, check, row):
                return False
            has_entries = True
        if has_entries:
            return True
    return row_satisfies(view, check, None)


def row_satisfies(view: View, check: EtcdCheck, row: bytes | None) -> bool:
    """Returns whether a check holds for an entry's row, or for a missing entry if ``row`` is None."""
    if check.target == EtcdTarget.VALUE:
        return row is not None and _value_satisfies(check, value_of(view, row))
    mod, created, version, lease = (0, 0, 0, 0) if row is None else decode_head(row)
    return _numbers_satisfy(check, mod, created, version, lease)


def entry_satisfies(check: EtcdCheck, entry: EtcdEntry) -> bool:
    """Returns whether a check holds for an entry that a client has read."""
    if check.target == EtcdTarget.VALUE:
        return _value_satisfies(check, entry.value)
    return _numbers_satisfy(check, entry.mod_revision, entry.create_revision, entry.version, entry.lease)


def _value_satisfies(check: EtcdCheck, value: bytes) -> bool:
    return _relation_holds(check.relation, (value > check.value) - (value < check.value))


def _numbers_satisfy(check: EtcdCheck, mod: int, created: int, version: int, lease: int) -> bool:
    target = check.target
    if target == EtcdTarget.MOD:
        actual = mod
    elif target == EtcdTarget.CREATE:
        actual = created
    else:
        actual = version if target == EtcdTarget.VERSION else lease
    return _relation_holds(check.relation, (actual > check.number) - (actual < check.number))


def _relation_holds(relation: int, order: int) -> bool:
    if relation == EtcdRelation.EQUAL:
        return order == 0
    if relation == EtcdRelation.NOT_EQUAL:
        return order != 0
    return order > 0 if relation == EtcdRelation.GREATER else order < 0


# --- Ranges -----------------------------------------------------------------------------------------------


def _row_passes_filters(request: EtcdRange, row: bytes) -> bool:
    """Returns whether an entry's row passes the revision filters of a range."""
    mod, created, _, _ = decode_head(row)
    return _revisions_pass(request, mod, created)


def entry_passes_filters(request: EtcdRange, entry: EtcdEntry) -> bool:
    """Returns whether an entry that a client has read passes the revision filters of a range."""
    return _revisions_pass(request, entry.mod_revision, entry.create_revision)


def _revisions_pass(request: EtcdRange, mod: int, created: int) -> bool:
    return (
        request.min_mod <= mod
        and request.min_create <= created
        and (not request.max_mod or mod <= request.max_mod)
        and (not request.max_create or created <= request.max_create)
    )


def read_range(
    view: View, request: EtcdRange, group_revision: int, passing: ScanBudget | None = None
) -> bytes:
    """Reads and encodes a page of a range, as it was at the Raft group's revision ``group_revision`` (0 for
    the current state). In a transaction, ``passing`` is the budget of rows to scan. Raises ``Busy`` if that
    budget is exceeded."""
    flags = request.flags
    lists_entries, with_values = not flags & EtcdFlag.COUNT_ONLY, not flags & EtcdFlag.KEYS_ONLY
    if not request.range_end:
        row = find(view, request.key, group_revision)
        if row is None:
            return _EMPTY_PAGE
        head = PAGE.pack(1, 0)
        return (
            head + encode_entry(view, request.key, row, values=with_values)
            if lists_entries and _row_passes_filters(request, row)
            else head
        )
    if is_empty(request.key, request.range_end):
        return _EMPTY_PAGE
    counts_all, is_reversed = not flags & EtcdFlag.UNCOUNTED, flags & EtcdFlag.REVERSE != 0
    limit = request.limit or SCANNED_MAX
    count = listed_count = size = more_flags = 0
    last_listed_key = last_scanned_key = b""
    parts = [b""]
    scan = BoundedScan(
        scan_range(
            view, request.key, end_of(request.range_end), group_revision, reverse=is_reversed, passing=passing
        )
    )
    may_count_quickly = passing is None
    for key, row in scan.rows():
        if count == SCANNED_MAX or (passing is not None and passing.left < _BUDGET_RESERVE):
            more_flags |= PageFlag.UNCOUNTED
            break
        if may_count_quickly and (not lists_entries or more_flags & PageFlag.FOLLOWS):
            may_count_quickly = False
            start, end = (request.key, key + b"\x00") if is_reversed else (key, end_of(request.range_end))
            rest = count_quickly(view, start, end, group_revision, SCANNED_MAX - count)
            if rest is not None:
                count += rest[0]
                more_flags |= PageFlag.UNCOUNTED if rest[1] else 0
                break
        count += 1
        last_scanned_key = key
        if not lists_entries or more_flags & PageFlag.FOLLOWS or not _row_passes_filters(request, row):
            continue
        entry = b"" if listed_count == limit else encode_entry(view, key, row, values=with_values)
        if listed_count == limit or (listed_count and size + len(entry) > PAGE_BYTES_MAX):
            more_flags |= PageFlag.FOLLOWS
            if not counts_all:
                break
            continue
        parts.append(entry)
        listed_count, size, last_listed_key = listed_count + 1, size + len(entry), key
    if scan.stopped_at_key:
        more_flags, last_scanned_key = more_flags | PageFlag.UNCOUNTED, scan.stopped_at_key
    if more_flags == PageFlag.UNCOUNTED and lists_entries:
        more_flags |= PageFlag.FOLLOWS
        if last_scanned_key != last_listed_key:
            more_flags |= PageFlag.MARKED
            parts.append(b"".join((_NO_HEAD, U32.pack(len(last_scanned_key)), last_scanned_key, bytes(4))))
    parts[0] = PAGE.pack(count, more_flags)
    return b"".join(parts)


def count_range(view: View, key: bytes, range_end: bytes, group_revision: int) -> tuple[int, bytes]:
    """Counts the entries of a range, and scans up to ``SCANNED_MAX`` of them. Returns the count, and the key
    from which to continue, or ``b""`` if the count is complete."""
    if is_empty(key, range_end):
        return 0, b""
    counted = count_quickly(view, key, end_of(range_end), group_revision, SCANNED_MAX)
    if counted is not None:
        return counted
    count = 0
    scan = BoundedScan(scan_range(view, key, end_of(range_end), group_revision))
    for entry_key, _ in scan.rows():
        if count == SCANNED_MAX:
            return count, entry_key
        count += 1
    return count, scan.stopped_at_key + b"\x00" if scan.stopped_at_key else b""
