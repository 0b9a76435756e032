"""A replica's log: the stored entries, and recent or unwritten ones in memory."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from quorate.raftgroup.types import Entry, Index, InvariantViolation, LogReader, Term

ENTRY_OVERHEAD_BYTES: Final = 64
"""The overhead that all size limits add to the size of each entry's data."""
_OBJECT_BYTES: Final = 100
"""The approximate memory size of an entry's Python objects, beyond the ``2 * ENTRY_OVERHEAD_BYTES`` that are
already counted."""


class Log:
    """A replica's log: the entries in the node's store, together with the newest entries in memory.

    Memory holds every entry from the index ``offset`` on. Entries below the index ``unwritten`` were given to
    the driver for writing. Those entries may be dropped from memory once the store can return them, whether
    or not they are synced. This rule frees memory even if a change of term makes the replica ignore a sync.
    It also keeps every entry readable while the store delays a write.
    """

    __slots__ = (
        "_reader",
        "_tail",
        "_tail_bytes",
        "_tail_bytes_max",
        "keeps_tail",
        "last",
        "last_term",
        "offset",
        "unwritten",
    )

    def __init__(self, reader: LogReader, tail_bytes_max: int) -> None:
        self._reader: Final = reader
        self._tail: list[Entry] = []
        self._tail_bytes = 0
        self._tail_bytes_max: Final = tail_bytes_max
        self.last = reader.last_index()
        self.last_term = reader.term(self.last)
        self.offset = Index(self.last + 1)
        """The index of the first entry in memory. Invariants: ``_tail[i].index == offset + i`` and
        ``offset + len(_tail) == last + 1``."""
        self.unwritten = self.offset
        """The index of the first entry that was not yet given to the driver for writing. Invariant: ``offset
        <= unwritten <= last + 1``."""
        self.keeps_tail = False
        """Whether the newest entries must stay in memory. NOPaxos can replace an entry with another of the
        same index and term. It sets this flag while the store may still hold the old version of such an
        entry."""

    def first(self) -> Index:
        """Returns the index of the oldest entry that log compaction has not removed."""
        return self._reader.first_index()

    def term(self, index: int) -> Term | None:
        """The term of the entry at ``index``, or None if the log has none there."""
        if index >= self.offset:
            return self._tail[index - self.offset].term if index <= self.last else None
        if index == self.last:
            return self.last_term
        if index < self._reader.first_index() - 1:
            return None
        return self._reader.term(Index(index))

    def append(self, entry: Entry) -> None:
        """Appends an entry that is known to follow the last one."""
        self._tail.append(entry)
        self._tail_bytes += len(entry.data) + ENTRY_OVERHEAD_BYTES
        self.last = entry.index
        self.last_term = entry.term

    def extend(self, entries: Sequence[Entry]) -> None:
        """Appends ``entries`` to the end of the log. They must be contiguous, and there must be at least
        one."""
        expected, term = self.last + 1, self.last_term
        size = 0
        for entry in entries:
            if entry.index != expected or entry.term < term:
                raise InvariantViolation(f"entry {entry} after {self.last_term}/{self.last}")
            expected += 1
            term = entry.term
            size += len(entry.data) + ENTRY_OVERHEAD_BYTES
        self._tail.extend(entries)
        self._tail_bytes += size
        self.last = entries[-1].index
        self.last_term = term

    def truncate(self, index: Index) -> None:
        """Removes all entries from ``index`` on. The caller has found a conflict at ``index``, which must be
        above the commit index."""
        keep_count = index - self.offset
        if keep_count >= 0:
            for entry in self._tail[keep_count:]:
                self._tail_bytes -= len(entry.data) + ENTRY_OVERHEAD_BYTES
            del self._tail[keep_count:]
        else:
            self._tail.clear()
            self._tail_bytes = 0
            self.offset = index
        self.last = Index(index - 1)
        if index > self.offset:
            self.last_term = self._tail[-1].term
        else:
            self.last_term = self._reader.term(self.last)
        self.unwritten = min(self.unwritten, index)

    def slice(self, low: Index, high_exclusive: Index, bytes_max: int) -> Sequence[Entry]:
        """Returns entries from the start of the range ``low <= index < high_exclusive``. The result always
        has at least one entry. Further entries are included only while the total size stays within
        ``bytes_max``. The result may end before the range does."""
        offset = self.offset
        if low < offset:
            entries = self._reader.entries(low, min(high_exclusive, offset), bytes_max)
            if not entries or entries[0].index != low:
                raise InvariantViolation(f"the store has no entry {low} below the tail from {offset} on")
            return entries
        tail = self._tail
        start = end = low - offset
        limit = high_exclusive - offset
        if limit - start == 1:
            return (tail[start],)
        size = 0
        while end < limit:
            size += len(tail[end].data) + ENTRY_OVERHEAD_BYTES
            if size > bytes_max and end > start:
                break
            end += 1
        return tail[start:end]

    def take_unwritten(self) -> Sequence[Entry]:
        """Returns the new entries that the driver must write to the store. Each entry is returned only
        once."""
        if self._tail_bytes > self._tail_bytes_max:
            # Trim to half of the limit. That makes trims rare, so each entry is moved within the list only a
            # few times.
            self.trim(self._tail_bytes_max >> 1, self.last)
        if self.unwritten > self.last:
            return ()
        entries = self._tail[self.unwritten - self.offset :]
        self.unwritten = Index(self.last + 1)
        return entries

    @property
    def memory_bytes(self) -> int:
        """The approximate size in bytes of the newest entries, which the log keeps in memory. Each entry's
        data counts twice, because the entry also keeps its encoded form."""
        return 2 * self._tail_bytes + _OBJECT_BYTES * len(self._tail)

    def trim(self, goal: int, until: Index) -> None:
        """Drops the oldest entries from memory until at most ``goal`` bytes remain. Drops only entries that
        the store has, and no entry after the index ``until``.

        It is enough to check that the store has the last entry to be dropped. The store holds an earlier or
        current version of this log. Two logs that have an entry with the same index and term are equal up to
        that entry (thesis, section 3.5). Entries that compaction has removed from the store need no check,
        because they were committed.
        """
        tail = self._tail
        drop_count, size = 0, self._tail_bytes
        droppable_count = min(self.unwritten, until + 1) - self.offset
        while drop_count < droppable_count and size > goal:
            size -= len(tail[drop_count].data) + ENTRY_OVERHEAD_BYTES
            drop_count += 1
        if not drop_count or self.keeps_tail:
            return
        last, reader = tail[drop_count - 1], self._reader
        if reader.last_index() < last.index:
            return
        if last.index >= reader.first_index() - 1 and reader.term(last.index) != last.term:
            return
        del tail[:drop_count]
        self._tail_bytes = size
        self.offset = Index(self.offset + drop_count)

    def find_last_with_term_at_most(self, term: Term, index: Index, floor: Index) -> Index:
        """Returns the last index between ``floor`` and ``index`` whose entry's term is at most ``term``, or
        ``floor`` if there is none.

        Terms never decrease along a log, so this is a binary search.
        """
        low, high = floor, min(index, self.last)
        while low < high:
            middle = Index((low + high + 1) >> 1)
            middle_term = self.term(middle)
            if middle_term is None or middle_term <= term:
                # A missing entry was removed by compaction. So it was committed, and cannot conflict.
                low = middle
            else:
                high = Index(middle - 1)
        return low
