"""Reads the entries of etcd key spaces: for answers, and for the checks of transactions."""

from __future__ import annotations

from typing import Final

from quorate.primitives.replicated.machine import View
from quorate.primitives.replicated.versions import EVENT_ID_BYTES, Bounded, Passing, between, find, value_of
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
    More,
)
from quorate.primitives.wire.limits import PAGE_BYTES_MAX
from quorate.primitives.wire.records import U32

PASSED_MAX: Final = 5000
"""The maximum number of entries that one page or one count may scan."""
_LAST: Final = b"\x00"
"""The range end that means no upper bound."""
_NOTHING: Final = PAGE.pack(0, 0)
_NO_HEAD: Final = HEAD.pack(0, 0, 0, 0)
_RESERVED: Final = 500
"""A range in a transaction ends early when the scan budget falls below this, to leave some for later
steps."""


def is_bound(key: bytes) -> bool:
    """Returns whether ``key`` is short enough for a range's start or end. A bound may be one byte longer than
    a key, to name the position right after it."""
    return len(key) <= KEY_BYTES_MAX + 1


def end_of(range_end: bytes) -> bytes:
    """Converts a range end to the form of ``replicated/versions.py``, where no upper bound is ``b""``."""
    return b"" if range_end == _LAST else range_end


def is_empty(key: bytes, range_end: bytes) -> bool:
    """Returns whether the bounds leave no room for any key."""
    return range_end != _LAST and range_end <= key


def is_within(key: bytes, start: bytes, range_end: bytes) -> bool:
    """Returns whether ``key`` is in the range. With an empty ``range_end``, the range is ``start`` alone."""
    return start <= key and (range_end == _LAST or key < range_end) if range_end else key == start


def numbers_of(row: bytes) -> tuple[int, int, int, int]:
    """Returns the entry's mod revision, create revision, version and lease."""
    mod, created, version, lease = HEAD.unpack_from(row, EVENT_ID_BYTES)
    return mod, created, version, lease


def encoded(view: View, key: bytes, row: bytes, *, values: bool = True) -> bytes:
    """Encodes an entry for an answer. If ``values`` is false, the entry's value is left empty."""
    value = value_of(view, row) if values else b""
    return b"".join((row[EVENT_ID_BYTES:], U32.pack(len(key)), key, U32.pack(len(value)), value))


# --- Checks -----------------------------------------------------------------------------------------------


def holds(view: View, check: EtcdCheck, passing: Passing) -> bool:
    """Returns whether a check holds now. Raises ``Busy`` if its range has too many entries."""
    if not check.range_end:
        return row_relates(view, check, find(view, check.key))
    if not is_empty(check.key, check.range_end):
        is_there = False
        for _, row in between(view, check.key, end_of(check.range_end), passing=passing):
            if not row_relates(view, check, row):
                return False
            is_there = True
        if is_there:
            return True
    return row_relates(view, check, None)


def row_relates(view: View, check: EtcdCheck, row: bytes | None) -> bool:
    """Returns whether a check holds for an entry's row, or for a missing entry if ``row`` is None."""
    if check.target == EtcdTarget.VALUE:
        return row is not None and _value_relates(check, value_of(view, row))
    mod, created, version, lease = (0, 0, 0, 0) if row is None else numbers_of(row)
    return _numbers_relate(check, mod, created, version, lease)


def entry_relates(check: EtcdCheck, entry: EtcdEntry) -> bool:
    """Returns whether a check holds for an entry that a client has read."""
    if check.target == EtcdTarget.VALUE:
        return _value_relates(check, entry.value)
    return _numbers_relate(check, entry.mod_revision, entry.create_revision, entry.version, entry.lease)


def _value_relates(check: EtcdCheck, value: bytes) -> bool:
    return _is_related(check.relation, (value > check.value) - (value < check.value))


def _numbers_relate(check: EtcdCheck, mod: int, created: int, version: int, lease: int) -> bool:
    target = check.target
    if target == EtcdTarget.MOD:
        found = mod
    elif target == EtcdTarget.CREATE:
        found = created
    else:
        found = version if target == EtcdTarget.VERSION else lease
    return _is_related(check.relation, (found > check.number) - (found < check.number))


def _is_related(relation: int, order: int) -> bool:
    if relation == EtcdRelation.EQUAL:
        return order == 0
    if relation == EtcdRelation.NOT_EQUAL:
        return order != 0
    return order > 0 if relation == EtcdRelation.GREATER else order < 0


# --- Ranges -----------------------------------------------------------------------------------------------


def _passes(asked: EtcdRange, row: bytes) -> bool:
    """Returns whether an entry's row passes the revision filters of a range."""
    mod, created, _, _ = numbers_of(row)
    return _revisions_pass(asked, mod, created)


def entry_passes(asked: EtcdRange, entry: EtcdEntry) -> bool:
    """Returns whether an entry that a client has read passes the revision filters of a range."""
    return _revisions_pass(asked, entry.mod_revision, entry.create_revision)


def _revisions_pass(asked: EtcdRange, mod: int, created: int) -> bool:
    return (
        asked.min_mod <= mod
        and asked.min_create <= created
        and (not asked.max_mod or mod <= asked.max_mod)
        and (not asked.max_create or created <= asked.max_create)
    )


def read_range(view: View, asked: EtcdRange, at: int, passing: Passing | None = None) -> bytes:
    """Reads and encodes a page of a range, as it was at the Raft group's revision ``at`` (0 for the current
    state). A transaction gives its scan budget as ``passing``, which raises ``Busy`` when it is exceeded."""
    flags = asked.flags
    lists, values = not flags & EtcdFlag.COUNT_ONLY, not flags & EtcdFlag.KEYS_ONLY
    if not asked.range_end:
        row = find(view, asked.key, at)
        if row is None:
            return _NOTHING
        head = PAGE.pack(1, 0)
        return head + encoded(view, asked.key, row, values=values) if lists and _passes(asked, row) else head
    if is_empty(asked.key, asked.range_end):
        return _NOTHING
    counts, is_reversed = not flags & EtcdFlag.UNCOUNTED, flags & EtcdFlag.REVERSE != 0
    limit = asked.limit or PASSED_MAX
    count = listed = size = more = 0
    last = seen = b""
    parts = [b""]
    bounded = Bounded(
        between(view, asked.key, end_of(asked.range_end), at, reverse=is_reversed, passing=passing)
    )
    for key, row in bounded.rows():
        if count == PASSED_MAX or (passing is not None and passing.left < _RESERVED):
            more |= More.UNCOUNTED
            break
        count += 1
        seen = key
        if not lists or more & More.FOLLOWS or not _passes(asked, row):
            continue
        entry = b"" if listed == limit else encoded(view, key, row, values=values)
        if listed == limit or (listed and size + len(entry) > PAGE_BYTES_MAX):
            more |= More.FOLLOWS
            if not counts:
                break
            continue
        parts.append(entry)
        listed, size, last = listed + 1, size + len(entry), key
    if bounded.reached:
        more, seen = more | More.UNCOUNTED, bounded.reached
    if more == More.UNCOUNTED and lists:
        more |= More.FOLLOWS
        if seen != last:
            more |= More.MARKED
            parts.append(b"".join((_NO_HEAD, U32.pack(len(seen)), seen, bytes(4))))
    parts[0] = PAGE.pack(count, more)
    return b"".join(parts)


def count_range(view: View, key: bytes, range_end: bytes, at: int) -> tuple[int, bytes]:
    """Counts up to ``PASSED_MAX`` entries of a range. Returns the count, and the key from which to continue,
    or ``b""`` if the count is complete."""
    if is_empty(key, range_end):
        return 0, b""
    count = 0
    bounded = Bounded(between(view, key, end_of(range_end), at))
    for found, _ in bounded.rows():
        if count == PASSED_MAX:
            return count, found
        count += 1
    return count, bounded.reached + b"\x00" if bounded.reached else b""
