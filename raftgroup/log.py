"""A replica's log: the stored entries, and recent or unwritten ones in memory."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from quorate.raftgroup.types import Entry, Index, InvariantViolation, LogReader, Term

ENTRY_OVERHEAD_BYTES: Final = 64
"""The overhead that all size limits add to the size of each entry's data."""
_OBJECT_BYTES: Final = 100
"""The approximate memory of an entry's Python objects, in addition to ``2 * ENTRY_BYTES``."""


class Log:
    """A replica's log: the entries in the node's store, together with the newest entries in memory.

    Memory holds every entry from the index ``offset`` on. Entries below the index ``unwritten`` were given to
    the driver for writing. They may leave memory once they can be read from the store, synced or not. So
    memory is freed even if a change of term makes the replica ignore a sync, and no entry is missing while
    the store delays a write.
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
        """Whether the tail must stay in memory. NOPaxos sets this while the store may still hold replaced
        entries with the same index and term."""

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
        """Removes all entries from ``index`` on, where the caller has found a conflict above the commit
        index."""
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
        """Returns the first entries of the range ``low <= index < high_exclusive``: always at least one, and
        further ones only within ``bytes_max`` bytes in total. The result may end before the range does."""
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
            # Trim to half of the limit, so that each entry is moved a limited number of times.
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
        """Drops the oldest stored entries from memory, down to ``goal`` bytes, but none after the index
        ``until``.

        It is enough to check that the store has the last dropped entry: logs with the same entry, by index
        and term, are equal up to it (thesis, section 3.5), and the store's content was this log at some time.
        Entries that the store has removed by compaction were committed.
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
