"""Stores the entries of ``kv`` and ``etcd`` key spaces, and their versions at earlier revisions.

An entry's row begins with the id of the event that set its value. The *head* follows: it belongs to the type,
and its last 8 bytes are the entry's lease. The event has the head, too, and then the entry's value. When the
entry changes, its row moves to ``VERSIONS``, together with the revision at which it ended. So a read at an
earlier revision merges the rows of ``ENTRIES`` and ``VERSIONS`` that were current then. Table ``ENDED``
indexes the versions by their end, for compaction. All revisions here are those of the Raft group.

A large range is deleted in one step by storing a *removal*, a range tombstone that ends every older entry in
the range. Timers then move the rows of these entries in slices. Until they finish, each reader checks the
removals.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from functools import lru_cache
from heapq import merge
from itertools import islice
from operator import itemgetter
from typing import Final, NamedTuple

from quorate.primitives.errors import InvariantViolation
from quorate.primitives.replicated.machine import Context, View
from quorate.primitives.wire.events import EventKind
from quorate.primitives.wire.records import U32, U64

META: Final = 0
"""The table of single named rows, such as ``_COMPACTED`` and ``_REMOVALS``."""
ENTRIES: Final = 1
"""The table of current entries. It maps a key to the event id (10 bytes) and the head, whose format the type
defines."""
VERSIONS: Final = 2
"""The table of previous versions. A row's key is the escaped key (see :func:`_place`) and the version's
revision. Its value is the revision at which the version ended (8 bytes), then the row as it was in
``ENTRIES``."""
ENDED: Final = 3
"""The table that indexes versions by their end, for compaction. A row's key is the revision at which a
version ended, its escaped key and its own revision. Its value is one byte if compaction must release the
version's value, because no event names it as ``previous``; otherwise it is empty."""
MARKS: Final = 4
"""The table that maps a log time to the revision at that time, for automatic compaction."""
ATTACHED: Final = 5
"""The table that indexes keys by their lease. A row's key is the lease's id and the entry's key. Its value is
empty."""

RANGE_REMOVED: Final = 16
"""The kind of the event for a removal (a range tombstone). Its value has a head, the length of the range's
start (4 bytes), the start and the end."""
SINGLE_REMOVALS_MAX: Final = 8
"""A range with up to this many entries is deleted entry by entry, a larger one by a removal (a range
tombstone)."""
REMOVALS_MAX: Final = 16
"""The maximum number of removals (range tombstones) that may wait for their cleanup at the same time."""
SLICE_ROWS: Final = 100
"""The maximum number of entries or versions that one cleanup command removes."""
PASSED_MAX: Final = 2000
"""The maximum number of entries that one cleanup command scans."""
MARK_ROWS: Final = 500
MARKS_MAX: Final = 10
"""A query ends early after it has skipped about ``MARKS_MAX * MARK_ROWS`` rows that are invisible at its
revision."""
VERSIONS_PASSED_MAX: Final = 16
"""If a key has more versions than this, a listing seeks to the right one instead of scanning them all."""
EVENT_ID_BYTES: Final = 10

_COMPACTED: Final = b"compacted"
"""The key of the ``META`` row with the oldest revision that can be read."""
LOST: Final = b"lost"
"""The key of the ``META`` row with the revisions that were lost when the cluster was restored from a backup,
or recovered. Only a restore or a recovery writes this row; see :func:`add_lost`."""
_REMOVALS: Final = b"removals"
"""The key of the ``META`` row with the removals (range tombstones) whose rows are not cleaned up yet, oldest
first."""
_REMOVAL: Final = struct.Struct(">10sHH")
"""A removal's event id, and the lengths of its start and end, which follow."""
_KEEP: Final = b"keep"
"""The key of the ``META`` row with the retention period of versions, in ms."""
_MARKING: Final = b"marking"
"""The key of a ``META`` row that exists while the timer for the next row of ``MARKS`` is armed."""
_MARKS_PER_PERIOD: Final = 8
"""The number of marks in one retention period."""
_MARK_MS_MIN: Final = 1000
_NO_LEASE: Final = bytes(8)
_BEHIND_VERSIONS: Final = b"\xff" * 9
"""A suffix for an escaped key. The result sorts after all versions of that key, and before the next key."""
_COMPACT: Final = b"\x00"
_REMOVE: Final = b"\x01"
_MARK: Final = b"\x02"

Row = tuple[bytes, bytes]
"""A key, and an entry's row."""


class Busy(Exception):
    """Raised when a command would scan too many rows, or when too many removals (range tombstones) wait for
    their cleanup."""


class Passing:
    """The budget of rows that a command may still scan."""

    __slots__ = ("left",)

    def __init__(self, left: int) -> None:
        self.left = left

    def one(self) -> None:
        """Counts one scanned row. Raises :class:`Busy` if the budget is exceeded."""
        self.left -= 1
        if self.left < 0:
            raise Busy


class _Removal(NamedTuple):
    """A range of entries that were removed at once."""

    event_id: bytes
    start: bytes
    end: bytes
    """Exclusive. Empty if the range has no upper bound."""


# --- Reading ----------------------------------------------------------------------------------------------


def compacted(view: View) -> int:
    """Returns the oldest revision that can be read, or 0 if nothing is compacted."""
    return int(U64.unpack(view.view(META).get(_COMPACTED) or bytes(8))[0])


def add_lost(row: bytes, last: int, first: int) -> bytes:
    """Returns the row ``LOST`` with one more gap: the revisions between ``last``, the last one that survived,
    and ``first``, with which the cluster continues."""
    # This repeats an interrupted recovery, so extend the last gap.
    if row and U64.unpack_from(row, len(row) - 8)[0] >= last:
        return row[:-8] + U64.pack(first)
    return row + U64.pack(last) + U64.pack(first)


def lost(row: bytes, revision: int) -> int | None:
    """Looks up ``revision`` in the row ``LOST``. Returns the last surviving revision before its gap, or None
    if it was not lost."""
    for at in range(0, len(row), 16):
        last = int(U64.unpack_from(row, at)[0])
        if last < revision < U64.unpack_from(row, at + 8)[0]:
            return last
    return None


def lost_text(revision: int, last: int) -> str:
    """Returns the error message for a revision that was lost."""
    return (
        f"revision {revision} was lost when the cluster was restored from a backup, or recovered: what is"
        f" left ended at {last}; read everything anew"
    )


def revision_of(row: bytes) -> int:
    """Returns the revision at which the row was written."""
    return int(U64.unpack_from(row)[0])


def lease_of(row: bytes) -> bytes:
    """Returns the id of the entry's lease, 8 bytes."""
    return row[-8:]


def content(view: View, row: bytes) -> bytes:
    """Reads the entry's head and value from the event that set it."""
    found = view.event(row[:EVENT_ID_BYTES])
    if found is None:
        raise InvariantViolation("an entry without the event that set it")
    return found


def value_of(view: View, row: bytes) -> bytes:
    """Returns the entry's value, without the head."""
    return content(view, row)[len(row) - EVENT_ID_BYTES :]


def find(view: View, key: bytes, revision: int = 0) -> bytes | None:
    """Returns the entry's row at ``revision``, or its current row if ``revision`` is 0. Returns None if the
    entry did not exist then."""
    row = view.view(ENTRIES).get(key)
    if row is not None and (not revision or revision_of(row) <= revision):
        return row if _holds(_removals(view), key, row, revision) else None
    return _version(view, _place(key), revision) if revision else None


def between(
    view: View,
    start: bytes,
    end: bytes,
    revision: int = 0,
    *,
    reverse: bool = False,
    passing: Passing | None = None,
) -> Iterator[Row]:
    """Iterates over the entries with ``start <= key < end`` at ``revision`` (0 for the current state), in
    order or reversed. An empty ``end`` means no upper bound. Without the scan budget ``passing``, it also
    yields a key with an empty row after every ``MARK_ROWS`` skipped rows, so that :class:`Bounded` can stop
    there."""
    now = _held(view, start, end, revision, reverse, passing)
    if not revision:
        return now
    former = _former(view, start, end, revision, reverse, passing)
    return merge(now, former, key=itemgetter(0), reverse=reverse)


class Bounded:
    """Wraps the iterator of :func:`between`, and ends it early if it skips too many rows."""

    __slots__ = ("_rows", "reached")

    def __init__(self, rows: Iterator[Row]) -> None:
        self._rows: Final = rows
        self.reached = b""
        """The last key that was scanned, if the iteration ended early; otherwise empty."""

    def rows(self) -> Iterator[Row]:
        """Iterates over the entries, and sets ``reached`` if it ends early."""
        left = MARKS_MAX
        last = b""
        for key, row in self._rows:
            # Stop only at the next key: both ENTRIES and VERSIONS may have a row for this one.
            if last and key != last:
                self.reached = last
                return
            if row:
                yield key, row
                continue
            left -= 1
            if left <= 0:
                last = key


def _held(
    view: View, start: bytes, end: bytes, revision: int, reverse: bool, passing: Passing | None
) -> Iterator[Row]:
    """Iterates over the rows of ``ENTRIES`` that are visible at ``revision``."""
    removals = _removals(view)
    passed = 0
    for key, row in view.view(ENTRIES).scan(start, end or None, reverse=reverse):
        if passing is not None:
            passing.one()
        if (not revision or revision_of(row) <= revision) and _holds(removals, key, row, revision):
            yield key, row
        elif passing is None:
            passed += 1
            if passed % MARK_ROWS == 0:
                yield key, b""


def _former(
    view: View, start: bytes, end: bytes, revision: int, reverse: bool, passing: Passing | None = None
) -> Iterator[Row]:
    """Iterates over the rows of ``VERSIONS`` that are visible at ``revision``."""
    first, last = _escaped(start), _escaped(end) if end else None
    passed = 0
    while last is None or first < last:
        place = b""
        count = 0
        is_found = False
        for at, version in view.view(VERSIONS).scan(first, last, reverse=reverse):
            if passing is not None:
                passing.one()
            if at[:-8] != place:
                place, count, is_found = at[:-8], 0, False
            count += 1
            if count > VERSIONS_PASSED_MAX:
                break
            if not is_found and revision_of(version[8:]) <= revision < revision_of(version):
                is_found = True
                yield _key_at(place), version[8:]
                continue
            passed += 1
            if passing is None and passed % MARK_ROWS == 0:
                yield _key_at(place), b""
        else:
            return
        # The key has many versions, so seek to the right one and skip the others.
        held = None if is_found else _version(view, place, revision)
        if held is not None:
            yield _key_at(place), held
        if reverse:
            last = place
        else:
            first = place + _BEHIND_VERSIONS


def _version(view: View, place: bytes, revision: int) -> bytes | None:
    """Returns the version of a key that is visible at ``revision``, from ``VERSIONS``, or None. ``place`` is
    the escaped key, from :func:`_place`."""
    for _, version in view.view(VERSIONS).scan(place, place + U64.pack(revision + 1), reverse=True):
        return version[8:] if revision < revision_of(version) else None
    return None


def _key_at(place: bytes) -> bytes:
    return place[:-2].replace(b"\x00\xff", b"\x00")


def _escaped(key: bytes) -> bytes:
    return key.replace(b"\x00", b"\x00\xff")


def _place(key: bytes) -> bytes:
    """Escapes and terminates a key, so that a revision can be appended without changing the order of keys."""
    return _escaped(key) + b"\x00\x00"


def _removals(view: View) -> list[_Removal]:
    """Returns the range deletions whose rows are not cleaned up yet, oldest first."""
    row = view.view(META).get(_REMOVALS)
    return [] if row is None else _decode_removals(row)


@lru_cache(maxsize=1)
def _decode_removals(row: bytes) -> list[_Removal]:
    """Decodes the row ``_REMOVALS``. The list is cached, since each step of a transaction needs it: do not
    change it."""
    removals: list[_Removal] = []
    at = 0
    while at < len(row):
        event_id, start_bytes, end_bytes = _REMOVAL.unpack_from(row, at)
        at += _REMOVAL.size
        middle, after = at + start_bytes, at + start_bytes + end_bytes
        removals.append(_Removal(event_id, row[at:middle], row[middle:after]))
        at = after
    return removals


def _set_removals(ctx: Context, removals: list[_Removal]) -> None:
    if not removals:
        ctx.table(META).delete(_REMOVALS)
        return
    parts: list[bytes] = []
    for event_id, start, end in removals:
        parts += (_REMOVAL.pack(event_id, len(start), len(end)), start, end)
    ctx.table(META).put(_REMOVALS, b"".join(parts))


def _ended(removals: list[_Removal], key: bytes, row: bytes) -> int:
    """Returns the revision of the first removal that covers the entry, or 0 if none does."""
    for removal in removals:
        if (
            row[:EVENT_ID_BYTES] < removal.event_id
            and removal.start <= key
            and (not removal.end or key < removal.end)
        ):
            return revision_of(removal.event_id)
    return 0


def _holds(removals: list[_Removal], key: bytes, row: bytes, revision: int) -> bool:
    """Returns whether the entry still exists at ``revision`` (0 for the current state) despite ``removals``,
    the range tombstones."""
    if not removals:
        return True
    ended = _ended(removals, key, row)
    return not ended or 0 < revision < ended


def read_range(data: bytes) -> tuple[bytes, bytes]:
    """Decodes the start and the end of a range from a ``RANGE_REMOVED`` event. ``data`` is the event's value
    after the head."""
    middle = U32.size + U32.unpack_from(data)[0]
    return data[U32.size : middle], data[middle:]


# --- Changing ---------------------------------------------------------------------------------------------


def put(
    ctx: Context, key: bytes, row: bytes | None, head: bytes, value: bytes, kind: int = EventKind.PUT
) -> None:
    """Sets an entry and emits an event of ``kind``. ``row`` is the entry's previous row, from
    :func:`claim`."""
    previous = b"" if row is None else row[:EVENT_ID_BYTES]
    event_id = ctx.emit(kind, key, head + value, previous=previous, kept=True)
    if row is not None:
        _end(ctx, key, row, ctx.revision, is_replaced=True)
    lease = lease_of(head)
    if lease != _NO_LEASE:
        ctx.table(ATTACHED).put(lease + key, b"")
    ctx.table(ENTRIES).put(key, event_id + head)


def delete(ctx: Context, key: bytes, row: bytes, kind: int = EventKind.REMOVED, head: bytes = b"") -> None:
    """Removes an existing entry and emits an event of ``kind``, with ``head`` as its value."""
    ctx.emit(kind, key, head, previous=row[:EVENT_ID_BYTES])
    _end(ctx, key, row, ctx.revision, is_replaced=True)
    ctx.table(ENTRIES).delete(key)


def delete_between(ctx: Context, start: bytes, end: bytes, passing: Passing, head: bytes) -> bool:
    """Deletes the entries with ``start <= key < end``, and returns whether there were any. If there are more
    than ``SINGLE_REMOVALS_MAX``, it stores a removal (a range tombstone), whose event gets ``head``. Raises
    :class:`Busy`."""
    few = list(islice(between(ctx, start, end, passing=passing), SINGLE_REMOVALS_MAX + 1))
    if len(few) <= SINGLE_REMOVALS_MAX:
        for key, row in few:
            delete(ctx, key, row)
        return bool(few)
    delete_at_once(ctx, start, end, head)
    return True


def delete_at_once(ctx: Context, start: bytes, end: bytes, head: bytes, most: int = REMOVALS_MAX) -> None:
    """Removes all entries with ``start <= key < end`` in one step, by storing a removal (a range tombstone).
    An empty ``end`` means no upper bound. Raises :class:`Busy` if ``most`` removals are still being cleaned
    up."""
    removals = _removals(ctx)
    if len(removals) >= most:
        raise Busy
    event_id = ctx.emit(RANGE_REMOVED, b"", head + U32.pack(len(start)) + start + end)
    _set_removals(ctx, [*removals, _Removal(event_id, start, end)])
    ctx.arm(0, _REMOVE + event_id)


def cleaning(view: View) -> int:
    """Returns the number of removals (range tombstones) whose rows are not cleaned up yet."""
    return len(_removals(view))


def claim(ctx: Context, key: bytes) -> bytes | None:
    """Returns the row of an entry that a command will change, or None. If a removal (a range tombstone)
    covers the row, this cleans the row up and returns None."""
    row = ctx.table(ENTRIES).get(key)
    if row is not None:
        ended = _ended(_removals(ctx), key, row)
        if ended:
            _end(ctx, key, row, ended, is_replaced=False)
            ctx.table(ENTRIES).delete(key)
            return None
    return row


def _end(ctx: Context, key: bytes, row: bytes, revision: int, *, is_replaced: bool) -> None:
    """Moves the row of an entry that ended at ``revision`` to ``VERSIONS``, unless no client can read it any
    more. The caller deletes or overwrites it in ``ENTRIES``. ``is_replaced`` means that an event names the
    value as ``previous``, so that the history releases the value."""
    lease = lease_of(row)
    if lease != _NO_LEASE:
        ctx.table(ATTACHED).delete(lease + key)
    if revision <= compacted(ctx) or revision_of(row) == revision:
        if not is_replaced:
            ctx.release(row[:EVENT_ID_BYTES])
        return
    at = _place(key) + row[:8]
    ctx.table(VERSIONS).put(at, U64.pack(revision) + row)
    ctx.table(ENDED).put(U64.pack(revision) + at, b"" if is_replaced else b"\x01")
    if ctx.table(META).get(_KEEP) is not None and ctx.table(META).get(_MARKING) is None:
        _arm_mark(ctx)


# --- Compaction -------------------------------------------------------------------------------------------


def compact(ctx: Context, revision: int, *, keeps_events: bool = False) -> None:
    """Removes, in batches, the versions that ended by ``revision`` and the events up to it. With
    ``keeps_events``, the events of that revision itself stay, without the values that they replaced."""
    if revision > compacted(ctx):
        ctx.table(META).put(_COMPACTED, U64.pack(revision))
        ctx.forget(revision, keeps_last=keeps_events)
        ctx.arm(0, _COMPACT)


def keep(ctx: Context, keep_ms: int) -> None:
    """Sets the retention period: versions older than ``keep_ms`` are compacted automatically. 0 turns that
    off."""
    meta = ctx.table(META)
    if not keep_ms:
        meta.delete(_KEEP)
        return
    meta.put(_KEEP, U64.pack(keep_ms))
    if meta.get(_MARKING) is None:
        _arm_mark(ctx)


def kept_ms(view: View) -> int:
    """Returns the retention period in ms, or 0 if versions stay until a client compacts them."""
    return int(U64.unpack(view.view(META).get(_KEEP) or bytes(8))[0])


def _arm_mark(ctx: Context) -> None:
    ctx.table(META).put(_MARKING, b"")
    ctx.arm(ctx.effect_ms + max(_MARK_MS_MIN, kept_ms(ctx) // _MARKS_PER_PERIOD), _MARK)


def _mark(ctx: Context) -> None:
    """Records the current log time and revision in ``MARKS``, and compacts up to the newest mark that is
    older than the retention period. Arms its timer again while uncompacted versions remain."""
    ctx.table(META).delete(_MARKING)
    keep_ms, marks = kept_ms(ctx), ctx.table(MARKS)
    marks.put(U64.pack(ctx.log_time_ms), U64.pack(ctx.revision))
    last = ctx.log_time_ms - keep_ms if keep_ms else ctx.log_time_ms
    for at, revision in list(marks.scan(b"", U64.pack(max(0, last) + 1))):
        marks.delete(at)
        if keep_ms:
            compact(ctx, U64.unpack(revision)[0])
    if keep_ms and next(ctx.table(ENDED).scan(U64.pack(compacted(ctx) + 1)), None) is not None:
        _arm_mark(ctx)


def timer(ctx: Context, payload: bytes) -> bool:
    """Handles a timer that this module armed. Returns False for any other timer."""
    kind = payload[:1]
    if kind == _COMPACT:
        _remove_versions(ctx)
    elif kind == _REMOVE:
        _remove_range(ctx, payload[1:])
    elif kind == _MARK:
        _mark(ctx)
    else:
        return False
    return True


def _remove_versions(ctx: Context) -> None:
    ended, versions = ctx.table(ENDED), ctx.table(VERSIONS)
    rows = list(islice(ended.scan(b"", U64.pack(compacted(ctx) + 1)), SLICE_ROWS))
    for at, is_left in rows:
        if is_left:
            version = versions.get(at[8:])
            if version is None:
                raise InvariantViolation("a version that ended is not there")
            ctx.release(version[8 : 8 + EVENT_ID_BYTES])
        versions.delete(at[8:])
        ended.delete(at)
    if len(rows) == SLICE_ROWS:
        ctx.arm(0, _COMPACT)


def _remove_range(ctx: Context, event_id: bytes) -> None:
    """Cleans up a batch of the rows that a removal (a range tombstone) covers, and drops the removal once no
    row is left."""
    removals = _removals(ctx)
    found: list[tuple[bytes, bytes, int]] = []
    left: list[_Removal] = []
    for removal in removals:
        if removal.event_id != event_id:
            left.append(removal)
            continue
        rows = ctx.table(ENTRIES).scan(removal.start, removal.end or None)
        for passed, (key, row) in enumerate(rows, 1):
            ended = _ended(removals, key, row)
            if ended:
                found.append((key, row, ended))
            if len(found) == SLICE_ROWS or passed == PASSED_MAX:
                left.append(removal._replace(start=key + b"\x00"))
                ctx.arm(0, _REMOVE + event_id)
                break
    for key, row, ended in found:
        _end(ctx, key, row, ended, is_replaced=False)
        ctx.table(ENTRIES).delete(key)
    _set_removals(ctx, left)
