"""Reads a group's log, and the rows of a group's state."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Final, NamedTuple, Protocol

from quorate.primitives.errors import InvariantViolation
from quorate.primitives.wire.ids import GroupId
from quorate.raftgroup.types import Entry, Index, Term
from quorate.shards.replica.interfaces.store import StoreDamaged
from quorate.shards.replica.messages.log_record import decode_record, record_term
from quorate.shards.storage.store.cursors import Cursor, DatabaseIterator
from quorate.shards.storage.store.layout import LOG_KEY, state_end, state_prefix


class Reader(Protocol):
    """Read access to one column family. It sees all writes so far, synced or not."""

    def get(self, key: bytes) -> bytes | None:
        """The row's value, or None."""

    def cursor(self, end: bytes) -> Cursor:
        """A new cursor for keys before ``end``. The cursor has no position yet, so the caller must seek
        first."""


class GroupRows:
    """A group's state, as written so far; see :class:`quorate.shards.replica.interfaces.store.StateView`."""

    __slots__ = ("_end", "_prefix", "_reader")

    def __init__(self, reader: Reader, group: GroupId, epoch: int) -> None:
        self._reader: Final = reader
        self._prefix: Final = state_prefix(group, epoch)
        self._end: Final = state_end(group, epoch)

    def get(self, key: bytes) -> bytes | None:
        """The row's value, or None. Raises ``StoreFailed``, ``StoreDamaged``."""
        return self._reader.get(self._prefix + key)

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """Rows with ``start <= key`` and, unless None, ``key < end``. Later writes do not show. Raises
        ``StoreFailed``, ``StoreDamaged``, here or from the iterator."""
        begin = self._prefix + start
        stop = self._end if end is None else self._prefix + end
        return scan_range(self._reader.cursor, begin, stop, len(self._prefix), reverse)


class GroupSnapshot:
    """A group's state at one moment; see :class:`quorate.shards.replica.interfaces.store.StateView`.

    Any thread may read it, but only one thread at a time. All reads share one cursor, since RocksDB cannot
    copy a cursor. So a scan has to move the cursor back if another read has moved it.
    """

    __slots__ = ("_cursor", "_end", "_prefix")

    def __init__(self, cursor: Cursor, group: GroupId, epoch: int) -> None:
        self._cursor: Final = cursor
        self._prefix: Final = state_prefix(group, epoch)
        self._end: Final = state_end(group, epoch)

    def get(self, key: bytes) -> bytes | None:
        """The row's value, or None. Raises ``StoreFailed``, ``StoreDamaged``."""
        key = self._prefix + key
        cursor = self._cursor
        cursor.last_scan = None
        try:
            cursor.iterator.seek(key)
            if cursor.iterator.valid():
                return cursor.iterator.value() if cursor.iterator.key() == key else None
            cursor.iterator.status()
        except Exception as error:
            raise cursor.failure(error) from error
        return None

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """Rows with ``start <= key`` and, unless None, ``key < end``. The iterator raises ``StoreFailed`` and
        ``StoreDamaged``."""
        begin = self._prefix + start
        stop = self._end if end is None else self._prefix + end
        return scan_range(lambda _: self._cursor, begin, stop, len(self._prefix), reverse)


def scan_range(
    cursor_before: Callable[[bytes], Cursor], begin: bytes, stop: bytes, prefix_length: int, reverse: bool
) -> Iterator[tuple[bytes, bytes]]:
    """Returns an iterator over the rows with ``begin <= key < stop``, without the first ``prefix_length``
    bytes of each key. ``cursor_before`` returns a cursor for keys before its argument."""
    if begin >= stop:
        return iter(())
    return (scan_backward if reverse else scan_forward)(cursor_before(stop), begin, stop, prefix_length)


def scan_forward(
    cursor: Cursor, begin: bytes, stop: bytes, prefix_length: int
) -> Iterator[tuple[bytes, bytes]]:
    """Yields the rows with ``begin <= key < stop`` in ascending order, without the first ``prefix_length``
    bytes of each key."""
    this_scan = object()
    try:
        cursor.iterator.seek(begin)
        cursor.last_scan = this_scan
        row = _current_row(cursor.iterator)
        while row is not None and row[0] < stop:
            key, value = row
            yield key[prefix_length:], value
            if cursor.last_scan is not this_scan:
                cursor.iterator.seek(key)
                cursor.last_scan = this_scan
            row = _next_row(cursor.iterator)
    except Exception as error:
        raise cursor.failure(error) from error


def _next_row(iterator: DatabaseIterator) -> tuple[bytes, bytes] | None:
    iterator.next()
    return _current_row(iterator)


def _current_row(iterator: DatabaseIterator) -> tuple[bytes, bytes] | None:
    key = iterator.key()
    if key is None:
        iterator.status()
        return None
    return key, iterator.value()


def scan_backward(
    cursor: Cursor, begin: bytes, stop: bytes, prefix_length: int
) -> Iterator[tuple[bytes, bytes]]:
    """Yields the rows with ``begin <= key < stop`` in descending order, without the first ``prefix_length``
    bytes of each key.

    Each key is compared with ``begin`` here, because rocksdict's setter for an iterator's lower bound wrongly
    sets the upper bound.
    """
    this_scan = object()
    try:
        cursor.iterator.seek_for_prev(stop)
        cursor.last_scan = this_scan
        while cursor.iterator.valid():
            key = cursor.iterator.key()
            if key is None or key < begin:
                return
            if key < stop:
                yield key[prefix_length:], cursor.iterator.value()
                if cursor.last_scan is not this_scan:
                    cursor.iterator.seek(key)
                    cursor.last_scan = this_scan
            cursor.iterator.prev()
        cursor.iterator.status()
    except Exception as error:
        raise cursor.failure(error) from error


class LogEnds(NamedTuple):
    """The bounds of a stored log. ``base`` and ``base_term`` identify the entry just before the first stored
    entry. ``last`` and ``last_term`` identify the last entry."""

    base: Index
    """The index of the last entry that compaction deleted from the log; 0 if there is none. The log has
    exactly the entries with ``base < index <= last``, and ``base <= applied index <= last``."""
    base_term: Term
    last: Index
    """The index of the last entry; equal to ``base`` if the log is empty."""
    last_term: Term


class GroupLog:
    """A group's log; see :class:`quorate.raftgroup.types.LogReader`. The indexes and terms at both ends of
    the log are kept in memory."""

    __slots__ = ("_base_term", "_first", "_group", "_last", "_last_term", "_mark_damaged", "_reader")

    def __init__(
        self, reader: Reader, group: GroupId, mark_damaged: Callable[[str], StoreDamaged], ends: LogEnds
    ) -> None:
        self._reader: Final = reader
        self._group: Final = group
        self._mark_damaged: Final = mark_damaged
        self._first = Index(ends.base + 1)
        self._base_term = ends.base_term
        self._last = ends.last
        self._last_term = ends.last_term

    def first_index(self) -> Index:
        """Returns the index at which the stored log begins; 1 if the log was never compacted."""
        return self._first

    def last_index(self) -> Index:
        """Index of the last entry; one below the first if the log is empty."""
        return self._last

    def term(self, index: Index) -> Term:
        """Returns the term of the entry at ``index``, which must be stored or directly precede the first
        stored entry. The term of index 0 is 0. Raises ``StoreFailed``, ``StoreDamaged``."""
        if index == self._last:
            return self._last_term
        if index == self._first - 1:
            return self._base_term
        self._check_in_range(index)
        record = self._reader.get(LOG_KEY.pack(self._group, index))
        if record is None:
            raise self._mark_damaged(f"entry {index} of group {self._group} is missing")
        self._decode(index, record)
        return record_term(record)

    def entries(self, low: Index, high_exclusive: Index, bytes_max: int) -> Sequence[Entry]:
        """Returns the entries with ``low <= index < high_exclusive``, or fewer if the log ends earlier. The
        total size of their records is at most ``bytes_max``, but the first entry is returned even if it is
        larger. Raises ``StoreFailed``, ``StoreDamaged``."""
        self._check_in_range(low)
        high = min(high_exclusive, self._last + 1)
        if low >= high:
            return ()
        entries: list[Entry] = []
        size = 0
        expected_index = low
        begin, stop = LOG_KEY.pack(self._group, low), LOG_KEY.pack(self._group, high)
        for key, record in scan_forward(self._reader.cursor(stop), begin, stop, 0):
            if key != LOG_KEY.pack(self._group, expected_index):
                break
            size += len(record)
            if entries and size > bytes_max:
                return entries
            entries.append(self._decode(expected_index, record))
            expected_index = Index(expected_index + 1)
        if expected_index != high:
            raise self._mark_damaged(f"entry {expected_index} of group {self._group} is missing")
        return entries

    def on_append(self, last: Entry) -> None:
        """Updates the log's cached end after a batch was written. ``last`` is now the log's last entry."""
        self._last = last.index
        self._last_term = last.term

    def on_cut(self, index: Index, term: Term, *, keep: bool) -> None:
        """Updates the log's cached bounds after a write batch has deleted the entries up to ``index``, whose
        term is ``term``. If ``keep`` is false, the later entries were deleted too, and the log is now
        empty."""
        self._first = Index(index + 1)
        self._base_term = term
        if not keep or index == self._last:
            self._last, self._last_term = index, term

    def _check_in_range(self, index: Index) -> None:
        if not self._first <= index <= self._last:
            raise InvariantViolation(
                f"read of entry {index} of group {self._group}, whose log has {self._first} to {self._last}"
            )

    def _decode(self, index: Index, record: bytes) -> Entry:
        try:
            entry = decode_record(record)
        except StoreDamaged as error:
            raise self._mark_damaged(f"group {self._group}, entry {index}: {error}") from error
        if entry.index != index:
            raise self._mark_damaged(
                f"group {self._group}: the record of entry {index} has entry {entry.index}"
            )
        return entry
