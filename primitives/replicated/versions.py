"""Stores the entries of ``kv`` and ``etcd`` key spaces, and their versions at earlier revisions.

An entry's row begins with the id of the event that set its value. The *head* follows. It is the entry's
metadata in a format that the type defines, and its last 8 bytes are the entry's lease. The event stores the
head too, followed by the entry's value. When the entry changes, its row moves to ``VERSIONS``, together with
the revision at which it ended. So a read at an earlier revision merges the rows of ``ENTRIES`` and
``VERSIONS`` that were current then. Table ``ENDED`` indexes the versions by their end, for compaction. All
revisions here are those of the Raft group.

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
"""The table of current entries. It maps a key to the event id (10 bytes) and the entry's metadata (the
*head*), whose format the type defines."""
VERSIONS: Final = 2
"""The table of previous versions. A row's key is the escaped key (see :func:`_encode_key_prefix`) and the
version's revision. Its value is the revision at which the version ended (8 bytes), then the row as it was in
``ENTRIES``."""
ENDED: Final = 3
"""The table that indexes versions by their end, for compaction. A row's key has three parts: the revision at
which the version ended, its escaped key, and its own revision. The row is normally empty. It has one byte if
no event names the version's value as ``previous``, because compaction must then release that value."""
MARKS: Final = 4
"""The table that maps a log time to the revision at that time, for automatic compaction."""
ATTACHED: Final = 5
"""The table that indexes keys by their lease. A row's key is the lease's id and the entry's key. Its value is
empty."""

RANGE_REMOVED: Final = 16
"""The event kind for the deletion of a whole range by a tombstone. The event's value has the type's metadata
(the head), the length of the range's start (4 bytes), the start and the end."""
SINGLE_REMOVALS_MAX: Final = 8
"""The maximum number of entries in a range that is deleted entry by entry. A larger range is deleted by a
range tombstone (a *removal*)."""
REMOVALS_MAX: Final = 16
"""The maximum number of removals (range tombstones) that may wait for their cleanup at the same time."""
SLICE_ROWS: Final = 100
"""The maximum number of entries or versions that one cleanup command removes."""
SCANNED_MAX: Final = 2000
"""The maximum number of entries that one cleanup command scans."""
SKIPPED_ROWS_PER_MARKER: Final = 500
SKIP_MARKERS_MAX: Final = 10
"""A query scans past rows that are invisible at its revision. It ends early after about ``MARKS_MAX *
MARK_ROWS`` such rows."""
VERSIONS_SCANNED_MAX: Final = 16
"""The maximum number of versions of one key that a listing scans. If a key has more, the listing seeks
directly to the version that it needs."""
EVENT_ID_BYTES: Final = 10
UNDONE_CHANGES_MAX: Final = 500
"""The maximum number of later changes that :func:`count_quickly` undoes to count at an earlier revision."""
_EVENT_BYTES: Final = 4096
"""A large event counts as one more change for each this many bytes."""

_COMPACTED: Final = b"compacted"
"""The key of the ``META`` row with the oldest revision that can be read."""
LOST: Final = b"lost"
"""The key of the ``META`` row with the revisions that were lost when the cluster was restored from a backup,
or recovered. Only a restore or a recovery writes this row; see :func:`add_lost`."""
_REMOVALS: Final = b"removals"
"""The key of the ``META`` row with the removals (range tombstones) whose rows are not cleaned up yet, oldest
first."""
_REMOVAL: Final = struct.Struct(">10sHH")
"""The header of a stored range tombstone: its event id, and the lengths of the range's start and end. The
start and the end follow."""
_RETENTION: Final = b"keep"
"""The key of the ``META`` row with the retention period of versions, in ms."""
_MARK_ARMED: Final = b"marking"
"""The key of a ``META`` row that exists while the timer for the next row of ``MARKS`` is armed."""
_MARKS_PER_PERIOD: Final = 8
"""How many times per retention period the current revision is recorded in ``MARKS``."""
_MARK_MS_MIN: Final = 1000
_NO_LEASE: Final = bytes(8)
_AFTER_VERSIONS: Final = b"\xff" * 9
"""A suffix for an escaped key. The result sorts after all versions of that key, and before the next key."""
_COMPACT_TIMER: Final = b"\x00"
_REMOVE_TIMER: Final = b"\x01"
_MARK_TIMER: Final = b"\x02"

Row = tuple[bytes, bytes]
"""A key, and an entry's row."""


class Busy(Exception):
    """Raised when a command would scan too many rows, or when too many removals (range tombstones) wait for
    their cleanup."""


class ScanBudget:
    """The budget of rows that a command may still scan."""

    __slots__ = ("left",)

    def __init__(self, rows_left: int) -> None:
        self.left = rows_left

    def count_row(self) -> None:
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


def compacted_revision(view: View) -> int:
    """Returns the oldest revision that can be read, or 0 if nothing is compacted."""
    return int(U64.unpack(view.view(META).get(_COMPACTED) or bytes(8))[0])


def add_lost(row: bytes, last: int, first: int) -> bytes:
    """Adds a gap to ``row``, the stored list of revisions that were lost in a restore or recovery, and
    returns the new row. ``last`` is the last revision that survived. ``first`` is the revision at which the
    cluster continues."""
    # An interrupted recovery is being repeated, so extend the last gap.
    if row and U64.unpack_from(row, len(row) - 8)[0] >= last:
        return row[:-8] + U64.pack(first)
    return row + U64.pack(last) + U64.pack(first)


def find_lost_gap(row: bytes, revision: int) -> int | None:
    """Checks whether ``revision`` was lost in a restore or recovery. ``row`` is the stored list of lost
    revisions (see ``LOST``). Returns the last surviving revision before the gap, or None if ``revision`` was
    not lost."""
    for offset in range(0, len(row), 16):
        last_surviving = int(U64.unpack_from(row, offset)[0])
        if last_surviving < revision < U64.unpack_from(row, offset + 8)[0]:
            return last_surviving
    return None


def format_lost_error(revision: int, last_surviving: int) -> str:
    """Returns the error message for a revision that was lost."""
    return (
        f"revision {revision} was lost when the cluster was restored from a backup, or recovered: what is"
        f" left ended at {last_surviving}; read everything anew"
    )


def revision_of(row: bytes) -> int:
    """Returns the revision at which the row was written."""
    return int(U64.unpack_from(row)[0])


def lease_of(row: bytes) -> bytes:
    """Returns the id of the entry's lease, 8 bytes."""
    return row[-8:]


def read_content(view: View, row: bytes) -> bytes:
    """Reads the entry's metadata (its head) and its value from the event that set the entry."""
    event_value = view.get_event_value(row[:EVENT_ID_BYTES])
    if event_value is None:
        raise InvariantViolation("an entry without the event that set it")
    return event_value


def value_of(view: View, row: bytes) -> bytes:
    """Returns the entry's value, without the head."""
    return read_content(view, row)[len(row) - EVENT_ID_BYTES :]


def find(view: View, key: bytes, revision: int = 0) -> bytes | None:
    """Returns the entry's row at ``revision``, or its current row if ``revision`` is 0. Returns None if the
    entry did not exist then."""
    row = view.view(ENTRIES).get(key)
    if row is not None and (not revision or revision_of(row) <= revision):
        return row if _survives_removals(_load_removals(view), key, row, revision) else None
    return _find_version(view, _encode_key_prefix(key), revision) if revision else None


def scan_range(
    view: View,
    start: bytes,
    end: bytes,
    revision: int = 0,
    *,
    reverse: bool = False,
    passing: ScanBudget | None = None,
) -> Iterator[Row]:
    """Iterates over the entries with ``start <= key < end`` at ``revision`` (0 for the current state), in
    order or reversed. An empty ``end`` means no upper bound. ``passing`` is a budget of rows to scan. Without
    a budget, the scan also yields a marker after every ``SKIPPED_ROWS_PER_MARKER`` skipped rows. A marker is
    a key with an empty row, and lets :class:`BoundedScan` stop there."""
    current_rows = _scan_entries(view, start, end, revision, reverse, passing)
    if not revision:
        return current_rows
    previous_rows = _scan_versions(view, start, end, revision, reverse, passing)
    return merge(current_rows, previous_rows, key=itemgetter(0), reverse=reverse)


class BoundedScan:
    """Wraps the iterator of :func:`scan_range`, and ends it early if it skips too many rows."""

    __slots__ = ("_rows", "stopped_at_key")

    def __init__(self, rows: Iterator[Row]) -> None:
        self._rows: Final = rows
        self.stopped_at_key = b""
        """The last key that was scanned, if the iteration ended early; otherwise empty."""

    def rows(self) -> Iterator[Row]:
        """Iterates over the entries, and sets ``stopped_at_key`` if it ends early."""
        markers_left = SKIP_MARKERS_MAX
        stop_key = b""
        for key, row in self._rows:
            # Stop only at the next key: both ENTRIES and VERSIONS may have a row for this one.
            if stop_key and key != stop_key:
                self.stopped_at_key = stop_key
                return
            if row:
                yield key, row
                continue
            markers_left -= 1
            if markers_left <= 0:
                stop_key = key


def count_quickly(
    view: View, start: bytes, end: bytes, revision: int, scanned_max: int
) -> tuple[int, bytes] | None:
    """Counts the entries that :func:`scan_range` would yield, with ``TableView.count``, and returns what that
    returns. Returns None if the caller must scan: outside a client's query, while a removal in the range
    awaits its cleanup, and if too much has changed since ``revision``."""
    for removal in _load_removals(view):
        if (not end or removal.start < end) and (not removal.end or start < removal.end):
            return None
    entries = view.view(ENTRIES)
    # Counting an empty range shows whether the table can count here. A command must not even read the
    # changes, because scanned rows count toward its limits, and it must apply alike in every release.
    if entries.count(start, start, 0) is None:
        return None
    changes = _list_count_changes(view, revision) if 0 < revision < view.revision else []
    if changes is None:
        return None
    counted = entries.count(start, end or None, scanned_max)
    if counted is None:
        return None
    total, next_key = counted
    stop = next_key or end
    for key, change in changes:
        if start <= key and (not stop or key < stop):
            total -= change
    return total, next_key


def _list_count_changes(view: View, revision: int) -> list[tuple[bytes, int]] | None:
    """Lists how ``ENTRIES`` differs from the state at ``revision``: the key and 1 for each row that is newer,
    and the key and -1 for each version that has ended since. Returns None if there are too many changes."""
    if not view.has_history_after(revision):
        return None
    changes: list[tuple[bytes, int]] = []
    changed_keys: set[bytes] = set()
    events_left = UNDONE_CHANGES_MAX
    for key, size in view.changes_after(revision):
        events_left -= 1 + size // _EVENT_BYTES
        if events_left < 0:
            return None
        changed_keys.add(key)
    # The event of a removal names no keys, so the ended versions come from their index.
    versions_left = UNDONE_CHANGES_MAX
    for index_key, _ in view.view(ENDED).scan(U64.pack(revision + 1)):
        versions_left -= 1
        if versions_left < 0:
            return None
        if revision_of(index_key[-8:]) <= revision:
            changes.append((_decode_key_prefix(index_key[8:-8]), -1))
    for key in changed_keys:
        row = view.view(ENTRIES).get(key)
        if row is not None and revision_of(row) > revision:
            changes.append((key, 1))
    return changes


def _scan_entries(
    view: View, start: bytes, end: bytes, revision: int, reverse: bool, budget: ScanBudget | None
) -> Iterator[Row]:
    """Iterates over the rows of ``ENTRIES`` that are visible at ``revision``."""
    removals = _load_removals(view)
    skipped = 0
    for key, row in view.view(ENTRIES).scan(start, end or None, reverse=reverse):
        if budget is not None:
            budget.count_row()
        if (not revision or revision_of(row) <= revision) and _survives_removals(
            removals, key, row, revision
        ):
            yield key, row
        elif budget is None:
            skipped += 1
            if skipped % SKIPPED_ROWS_PER_MARKER == 0:
                yield key, b""


def _scan_versions(
    view: View, start: bytes, end: bytes, revision: int, reverse: bool, passing: ScanBudget | None = None
) -> Iterator[Row]:
    """Iterates over the rows of ``VERSIONS`` that are visible at ``revision``."""
    scan_start, scan_end = _escape(start), _escape(end) if end else None
    skipped = 0
    while scan_end is None or scan_start < scan_end:
        key_prefix = b""
        count = 0
        is_found = False
        for version_key, version in view.view(VERSIONS).scan(scan_start, scan_end, reverse=reverse):
            if passing is not None:
                passing.count_row()
            if version_key[:-8] != key_prefix:
                key_prefix, count, is_found = version_key[:-8], 0, False
            count += 1
            if count > VERSIONS_SCANNED_MAX:
                break
            if not is_found and revision_of(version[8:]) <= revision < revision_of(version):
                is_found = True
                yield _decode_key_prefix(key_prefix), version[8:]
                continue
            skipped += 1
            if passing is None and skipped % SKIPPED_ROWS_PER_MARKER == 0:
                yield _decode_key_prefix(key_prefix), b""
        else:
            return
        # The key has many versions, so seek to the right one and skip the others.
        visible_row = None if is_found else _find_version(view, key_prefix, revision)
        if visible_row is not None:
            yield _decode_key_prefix(key_prefix), visible_row
        if reverse:
            scan_end = key_prefix
        else:
            scan_start = key_prefix + _AFTER_VERSIONS


def _find_version(view: View, key_prefix: bytes, revision: int) -> bytes | None:
    """Returns the version of a key that is visible at ``revision``, from ``VERSIONS``, or None.
    ``key_prefix`` is the escaped key, from :func:`_encode_key_prefix`."""
    for _, version in view.view(VERSIONS).scan(key_prefix, key_prefix + U64.pack(revision + 1), reverse=True):
        return version[8:] if revision < revision_of(version) else None
    return None


def _decode_key_prefix(key_prefix: bytes) -> bytes:
    return key_prefix[:-2].replace(b"\x00\xff", b"\x00")


def _escape(key: bytes) -> bytes:
    return key.replace(b"\x00", b"\x00\xff")


def _encode_key_prefix(key: bytes) -> bytes:
    """Escapes and terminates a key, so that a revision can be appended without changing the order of keys."""
    return _escape(key) + b"\x00\x00"


def _load_removals(view: View) -> list[_Removal]:
    """Returns the range deletions whose rows are not cleaned up yet, oldest first."""
    row = view.view(META).get(_REMOVALS)
    return [] if row is None else _decode_removals(row)


@lru_cache(maxsize=1)
def _decode_removals(row: bytes) -> list[_Removal]:
    """Decodes the row ``_REMOVALS``. The list is cached, since each step of a transaction needs it: do not
    change it."""
    removals: list[_Removal] = []
    offset = 0
    while offset < len(row):
        event_id, start_bytes, end_bytes = _REMOVAL.unpack_from(row, offset)
        offset += _REMOVAL.size
        end_offset, next_offset = offset + start_bytes, offset + start_bytes + end_bytes
        removals.append(_Removal(event_id, row[offset:end_offset], row[end_offset:next_offset]))
        offset = next_offset
    return removals


def _set_removals(ctx: Context, removals: list[_Removal]) -> None:
    if not removals:
        ctx.table(META).delete(_REMOVALS)
        return
    parts: list[bytes] = []
    for event_id, start, end in removals:
        parts += (_REMOVAL.pack(event_id, len(start), len(end)), start, end)
    ctx.table(META).put(_REMOVALS, b"".join(parts))


def _find_removal_revision(removals: list[_Removal], key: bytes, row: bytes) -> int:
    """Returns the revision of the first range tombstone in ``removals`` that covers the entry, or 0 if none
    does."""
    for removal in removals:
        if (
            row[:EVENT_ID_BYTES] < removal.event_id
            and removal.start <= key
            and (not removal.end or key < removal.end)
        ):
            return revision_of(removal.event_id)
    return 0


def _survives_removals(removals: list[_Removal], key: bytes, row: bytes, revision: int) -> bool:
    """Returns whether the entry is unaffected by the range tombstones in ``removals``, as seen at
    ``revision`` (0 for the current state)."""
    if not removals:
        return True
    removed_revision = _find_removal_revision(removals, key, row)
    return not removed_revision or 0 < revision < removed_revision


def decode_range(data: bytes) -> tuple[bytes, bytes]:
    """Decodes the start and the end of a range from a ``RANGE_REMOVED`` event. ``data`` is the event's value
    after the head."""
    end_offset = U32.size + U32.unpack_from(data)[0]
    return data[U32.size : end_offset], data[end_offset:]


# --- Changing ---------------------------------------------------------------------------------------------


def put(
    ctx: Context, key: bytes, row: bytes | None, head: bytes, value: bytes, kind: int = EventKind.PUT
) -> None:
    """Sets an entry and emits an event of ``kind``. ``row`` is the entry's previous row, from
    :func:`load_for_update`."""
    previous = b"" if row is None else row[:EVENT_ID_BYTES]
    event_id = ctx.emit(kind, key, head + value, previous=previous, kept=True)
    if row is not None:
        _archive_row(ctx, key, row, ctx.revision, is_replaced=True)
    lease = lease_of(head)
    if lease != _NO_LEASE:
        ctx.table(ATTACHED).put(lease + key, b"")
    ctx.table(ENTRIES).put(key, event_id + head)


def delete(ctx: Context, key: bytes, row: bytes, kind: int = EventKind.REMOVED, head: bytes = b"") -> None:
    """Removes an existing entry and emits an event of ``kind``, with ``head`` as its value."""
    ctx.emit(kind, key, head, previous=row[:EVENT_ID_BYTES])
    _archive_row(ctx, key, row, ctx.revision, is_replaced=True)
    ctx.table(ENTRIES).delete(key)


def delete_between(ctx: Context, start: bytes, end: bytes, budget: ScanBudget, head: bytes) -> bool:
    """Deletes the entries with ``start <= key < end``, and returns whether there were any. If there are more
    than ``SINGLE_REMOVALS_MAX``, stores a range tombstone instead of deleting each entry. ``head`` is the
    metadata for the tombstone's event. Raises :class:`Busy` if the scan exceeds ``budget``, or if too many
    tombstones await their cleanup."""
    first_rows = list(islice(scan_range(ctx, start, end, passing=budget), SINGLE_REMOVALS_MAX + 1))
    if len(first_rows) <= SINGLE_REMOVALS_MAX:
        for key, row in first_rows:
            delete(ctx, key, row)
        return bool(first_rows)
    delete_at_once(ctx, start, end, head)
    return True


def delete_at_once(
    ctx: Context, start: bytes, end: bytes, head: bytes, removals_max: int = REMOVALS_MAX
) -> None:
    """Removes all entries with ``start <= key < end`` in one step, by storing a removal (a range tombstone).
    An empty ``end`` means no upper bound. Raises :class:`Busy` if ``removals_max`` removals are still being
    cleaned up."""
    removals = _load_removals(ctx)
    if len(removals) >= removals_max:
        raise Busy
    event_id = ctx.emit(RANGE_REMOVED, b"", head + U32.pack(len(start)) + start + end)
    _set_removals(ctx, [*removals, _Removal(event_id, start, end)])
    ctx.arm(0, _REMOVE_TIMER + event_id)


def count_pending_removals(view: View) -> int:
    """Returns the number of removals (range tombstones) whose rows are not cleaned up yet."""
    return len(_load_removals(view))


def load_for_update(ctx: Context, key: bytes) -> bytes | None:
    """Returns the row of an entry that a command will change, or None. If a removal (a range tombstone)
    covers the row, this cleans the row up and returns None."""
    row = ctx.table(ENTRIES).get(key)
    if row is not None:
        removed_revision = _find_removal_revision(_load_removals(ctx), key, row)
        if removed_revision:
            _archive_row(ctx, key, row, removed_revision, is_replaced=False)
            ctx.table(ENTRIES).delete(key)
            return None
    return row


def _archive_row(ctx: Context, key: bytes, row: bytes, revision: int, *, is_replaced: bool) -> None:
    """Saves the row of an entry that ended at ``revision`` in ``VERSIONS``. Skips this if no client can read
    that version any more. The caller deletes or overwrites the row in ``ENTRIES``. ``is_replaced`` means that
    an event names the value as ``previous``, so the history will release the value."""
    lease = lease_of(row)
    if lease != _NO_LEASE:
        ctx.table(ATTACHED).delete(lease + key)
    if revision <= compacted_revision(ctx) or revision_of(row) == revision:
        if not is_replaced:
            ctx.release(row[:EVENT_ID_BYTES])
        return
    version_key = _encode_key_prefix(key) + row[:8]
    ctx.table(VERSIONS).put(version_key, U64.pack(revision) + row)
    ctx.table(ENDED).put(U64.pack(revision) + version_key, b"" if is_replaced else b"\x01")
    if ctx.table(META).get(_RETENTION) is not None and ctx.table(META).get(_MARK_ARMED) is None:
        _arm_mark(ctx)


# --- Compaction -------------------------------------------------------------------------------------------


def compact(ctx: Context, revision: int, *, keeps_events: bool = False) -> None:
    """Removes, in batches, the versions that ended at or before ``revision``, and the events up to that
    revision. With ``keeps_events``, the events of that revision itself stay, without the values that they
    replaced."""
    if revision > compacted_revision(ctx):
        ctx.table(META).put(_COMPACTED, U64.pack(revision))
        ctx.trim_history(revision, keeps_last=keeps_events)
        ctx.arm(0, _COMPACT_TIMER)


def set_retention(ctx: Context, keep_ms: int) -> None:
    """Sets the retention period: versions older than ``keep_ms`` are compacted automatically. 0 turns that
    off."""
    meta = ctx.table(META)
    if not keep_ms:
        meta.delete(_RETENTION)
        return
    meta.put(_RETENTION, U64.pack(keep_ms))
    if meta.get(_MARK_ARMED) is None:
        _arm_mark(ctx)


def retention_ms(view: View) -> int:
    """Returns the retention period in ms, or 0 if versions stay until a client compacts them."""
    return int(U64.unpack(view.view(META).get(_RETENTION) or bytes(8))[0])


def _arm_mark(ctx: Context) -> None:
    ctx.table(META).put(_MARK_ARMED, b"")
    ctx.arm(ctx.effect_ms + max(_MARK_MS_MIN, retention_ms(ctx) // _MARKS_PER_PERIOD), _MARK_TIMER)


def _on_mark_timer(ctx: Context) -> None:
    """Records the current log time and revision in ``MARKS``, and compacts up to the newest mark that is
    older than the retention period. Arms its timer again while uncompacted versions remain."""
    ctx.table(META).delete(_MARK_ARMED)
    keep_ms, marks = retention_ms(ctx), ctx.table(MARKS)
    marks.put(U64.pack(ctx.log_time_ms), U64.pack(ctx.revision))
    cutoff_ms = ctx.log_time_ms - keep_ms if keep_ms else ctx.log_time_ms
    for mark_key, revision in list(marks.scan(b"", U64.pack(max(0, cutoff_ms) + 1))):
        marks.delete(mark_key)
        if keep_ms:
            compact(ctx, U64.unpack(revision)[0])
    if keep_ms and next(ctx.table(ENDED).scan(U64.pack(compacted_revision(ctx) + 1)), None) is not None:
        _arm_mark(ctx)


def on_timer(ctx: Context, payload: bytes) -> bool:
    """Handles a timer that this module armed. Returns False for any other timer."""
    kind = payload[:1]
    if kind == _COMPACT_TIMER:
        _remove_versions(ctx)
    elif kind == _REMOVE_TIMER:
        _remove_range(ctx, payload[1:])
    elif kind == _MARK_TIMER:
        _on_mark_timer(ctx)
    else:
        return False
    return True


def _remove_versions(ctx: Context) -> None:
    ended_index, versions = ctx.table(ENDED), ctx.table(VERSIONS)
    rows = list(islice(ended_index.scan(b"", U64.pack(compacted_revision(ctx) + 1)), SLICE_ROWS))
    for index_key, must_release in rows:
        if must_release:
            version = versions.get(index_key[8:])
            if version is None:
                raise InvariantViolation("a version that ended is not there")
            ctx.release(version[8 : 8 + EVENT_ID_BYTES])
        versions.delete(index_key[8:])
        ended_index.delete(index_key)
    if len(rows) == SLICE_ROWS:
        ctx.arm(0, _COMPACT_TIMER)


def _remove_range(ctx: Context, event_id: bytes) -> None:
    """Cleans up a batch of the rows that a range tombstone covers. ``event_id`` identifies the tombstone.
    Drops the tombstone once no row is left."""
    removals = _load_removals(ctx)
    covered_rows: list[tuple[bytes, bytes, int]] = []
    remaining_removals: list[_Removal] = []
    for removal in removals:
        if removal.event_id != event_id:
            remaining_removals.append(removal)
            continue
        rows = ctx.table(ENTRIES).scan(removal.start, removal.end or None)
        for scanned, (key, row) in enumerate(rows, 1):
            removed_revision = _find_removal_revision(removals, key, row)
            if removed_revision:
                covered_rows.append((key, row, removed_revision))
            if len(covered_rows) == SLICE_ROWS or scanned == SCANNED_MAX:
                remaining_removals.append(removal._replace(start=key + b"\x00"))
                ctx.arm(0, _REMOVE_TIMER + event_id)
                break
    for key, row, removed_revision in covered_rows:
        _archive_row(ctx, key, row, removed_revision, is_replaced=False)
        ctx.table(ENTRIES).delete(key)
    _set_removals(ctx, remaining_removals)
