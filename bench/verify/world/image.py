"""The content of a simulated disk: logs, hard states, and state machine rows with their hash.

An :class:`Image` holds this content, and write batches are applied to it.
:mod:`quorate.bench.verify.world.disk` decides what is durable.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice, starmap
from typing import Final

from sortedcontainers import SortedDict
from xxhash import xxh3_64_intdigest

from quorate.primitives.errors import InvariantViolation
from quorate.primitives.wire.ids import GroupId
from quorate.raftgroup.types import Entry, HardState, Index, Membership, ReplicaId, Term
from quorate.shards.replica.interfaces.store import ReplicaIdentity, StoredReplica

_SUM_MASK: Final = (1 << 64) - 1


def hash_row(key: bytes, value: bytes) -> int:
    """Returns a row's hash. A group's state hash is the sum of its rows' hashes, modulo 2**64."""
    return xxh3_64_intdigest(b"%b\0%b" % (key, value))


def scan_rows(
    rows: SortedDict[bytes, bytes], start: bytes, end: bytes | None, *, reverse: bool
) -> Iterator[tuple[bytes, bytes]]:
    """Iterates over the rows from ``start`` up to, but not including, ``end`` (None means no upper bound).
    Most readers stop early, so keys are fetched in chunks that start small and double in size."""
    size = 16
    while True:
        keys = list(islice(rows.irange(start, end, (True, False), reverse), size))
        yield from zip(keys, map(rows.__getitem__, keys), strict=True)
        if len(keys) < size:
            return
        if reverse:
            end = keys[-1]
        else:
            start = keys[-1] + b"\x00"
        size *= 2


class Rows:
    """One group's rows in one epoch, in order, with their running hash."""

    __slots__ = ("rows", "size", "sum")

    def __init__(self, rows: Iterable[tuple[bytes, bytes]] = (), total: int = 0, size: int = 0) -> None:
        self.rows: SortedDict[bytes, bytes] = SortedDict(rows)
        self.sum = total
        self.size = size
        """The bytes of all keys and values."""

    def set(self, key: bytes, value: bytes | None) -> None:
        """Sets the row, or removes it if ``value`` is None."""
        old_value = self.rows.get(key)
        total = self.sum
        if old_value is not None:
            total -= hash_row(key, old_value)
            self.size -= len(key) + len(old_value)
        if value is None:
            self.rows.pop(key, None)
        else:
            total += hash_row(key, value)
            self.size += len(key) + len(value)
            self.rows[key] = value
        self.sum = total & _SUM_MASK

    def set_all(self, rows: dict[bytes, bytes | None]) -> None:
        """Sets each of the rows, and removes those whose value is None."""
        if self.rows or None in rows.values():
            for key, value in rows.items():
                self.set(key, value)
        else:  # A new replica has thousands of rows: sort them once.
            new = {key: value for key, value in rows.items() if value is not None}
            self.rows.update(new)
            self.sum = sum(starmap(hash_row, new.items())) & _SUM_MASK
            self.size = sum(map(len, new)) + sum(map(len, new.values()))

    def drop(self, first: bytes, last: bytes) -> None:
        """Removes the rows from ``first`` to ``last``, both included."""
        for key in list(self.rows.irange(first, last)):
            self.set(key, None)

    def get(self, key: bytes) -> bytes | None:
        """The row's value, or None."""
        return self.rows.get(key)

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """Iterates over the rows from ``start`` up to, but not including, ``end``. None means no upper
        bound."""
        return scan_rows(self.rows, start, end, reverse=reverse)

    def copy(self) -> Rows:
        """An independent copy."""
        return Rows(self.rows.items(), self.sum, self.size)


class Log:
    """The stored part of a group's log. It holds the entries after the last compacted entry."""

    __slots__ = ("base", "base_term", "stored")

    def __init__(self, stored: Iterable[Entry] = (), base: int = 0, base_term: int = 0) -> None:
        self.stored: list[Entry] = list(stored)
        self.base = Index(base)
        """The index of the last compacted entry, or 0 if there is none."""
        self.base_term = Term(base_term)

    def first_index(self) -> Index:
        """Index of the first entry kept."""
        return Index(self.base + 1)

    def last_index(self) -> Index:
        """The index of the last entry, whether stored or compacted."""
        return Index(self.base + len(self.stored))

    def term(self, index: Index) -> Term:
        """Returns the term of the entry at ``index``. That entry must be stored, or be the last compacted
        entry. Returns 0 for index 0."""
        return self.base_term if index == self.base else self.entry(index).term

    def entry(self, index: Index) -> Entry:
        """A stored entry."""
        return self.stored[self._offset_of(index)]

    def entries(self, low: Index, high_exclusive: Index, bytes_max: int) -> Sequence[Entry]:
        """Returns the entries from ``low`` up to, but not including, ``high_exclusive``. Stops before their
        total size exceeds ``bytes_max``, but always returns at least one entry."""
        batch: list[Entry] = []
        size = 0
        for entry in self.stored[self._offset_of(low) : high_exclusive - self.base - 1]:
            size += len(entry.data)
            if batch and size > bytes_max:
                break
            batch.append(entry)
        return batch

    def append(self, entries: Sequence[Entry], last_stored: Index) -> None:
        """Stores ``entries``. Any existing entries at or after the first new entry's index are discarded."""
        last = self.last_index()
        if last_stored != last:
            raise InvariantViolation(f"the batch takes {last_stored} for the last stored index, it is {last}")
        low = entries[0].index
        if not self.base < low <= last + 1:
            raise InvariantViolation(f"a gap in the log: {low} after {self.base} to {last}")
        del self.stored[low - self.base - 1 :]
        for entry in entries:
            if entry.index != self.last_index() + 1:
                raise InvariantViolation(f"entries of a batch are not contiguous: {list(entries)}")
            self.stored.append(entry)

    def cut(self, index: Index, term: Term, *, keep: bool) -> None:
        """Discards the entries up to and including ``index``. Without ``keep``, discards all entries."""
        if index < self.base or (keep and (index > self.last_index() or self.term(index) != term)):
            raise InvariantViolation(
                f"a log of {self.base} to {self.last_index()} is cut behind {term}/{index}, keep {keep}"
            )
        self.stored = self.stored[index - self.base :] if keep else []
        self.base, self.base_term = index, term

    def holds(self, index: Index, term: Term) -> bool:
        """Whether the log has this committed entry, or has compacted it."""
        return index <= self.base or (index <= self.last_index() and self.term(index) == term)

    def copy(self) -> Log:
        """An independent copy."""
        return Log(self.stored, self.base, self.base_term)

    def _offset_of(self, index: Index) -> int:
        if not self.base < index <= self.last_index():
            raise InvariantViolation(
                f"reads entry {index} of a log that holds {self.base + 1} to {self.last_index()}"
            )
        return index - self.base - 1


class Image:
    """The content of a store."""

    __slots__ = (
        "applied",
        "epochs_used",
        "hard_states",
        "last_round",
        "logs",
        "replicas",
        "rows",
        "tombstones",
    )

    def __init__(self) -> None:
        self.last_round = 0
        self.logs: dict[GroupId, Log] = {}
        self.hard_states: dict[GroupId, HardState] = {}
        self.applied: dict[GroupId, tuple[Index, Membership]] = {}
        self.replicas: dict[GroupId, StoredReplica] = {}
        self.epochs_used: dict[GroupId, int] = {}
        self.rows: dict[tuple[GroupId, int], Rows] = {}
        self.tombstones: dict[GroupId, ReplicaId] = {}

    def log(self, group: GroupId) -> Log:
        """The group's log."""
        log = self.logs.get(group)
        if log is None:
            log = self.logs[group] = Log()
        return log

    def state(self, group: GroupId, epoch: int) -> Rows:
        """The group's rows in ``epoch``."""
        rows = self.rows.get((group, epoch))
        if rows is None:
            rows = self.rows[group, epoch] = Rows()
        return rows

    def size(self) -> int:
        """The bytes of all rows and log entries."""
        logged = sum(len(entry.data) for log in self.logs.values() for entry in log.stored)
        return logged + sum(rows.size for rows in self.rows.values())

    def destroy(self, replica: ReplicaIdentity) -> None:
        """Removes all of a replica's data except its state machine rows, and leaves a tombstone."""
        group, number = replica
        if self.replicas[group].identity != replica:
            raise InvariantViolation(f"replica {number} of group {group} is destroyed, but not there")
        del self.replicas[group], self.hard_states[group], self.applied[group]
        self.logs.pop(group, None)
        self.epochs_used.pop(group, None)
        self.tombstones[group] = number

    def copy(self) -> Image:
        """An independent copy, which shares only immutable parts."""
        image = Image()
        image.last_round = self.last_round
        image.logs = {group: log.copy() for group, log in self.logs.items()}
        image.hard_states = dict(self.hard_states)
        image.applied = dict(self.applied)
        image.replicas = dict(self.replicas)
        image.epochs_used = dict(self.epochs_used)
        image.rows = {key: rows.copy() for key, rows in self.rows.items()}
        image.tombstones = dict(self.tombstones)
        return image
