"""A replica in memory that tells all that each entry does. It works with the last release's packages too."""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Iterable
from typing import Any, NamedTuple

from quorate.primitives.host.applier import Applier
from quorate.primitives.registry import machines

SLOTS = (7, 8)


class MemoryRows:
    """Sorted rows in memory."""

    def __init__(self, rows: dict[bytes, bytes] | None = None) -> None:
        self.rows = dict(rows or {})
        self.changes: dict[bytes, bytes | None] = {}
        """The rows that have changed; None for a deleted row."""
        self._keys = sorted(self.rows)

    def get(self, key: bytes) -> bytes | None:
        return self.rows.get(key)

    def scan(self, start: bytes, end: bytes | None, *, reverse: bool = False) -> Any:
        last = len(self._keys) if end is None else bisect_left(self._keys, end)
        keys = self._keys[bisect_left(self._keys, start) : last]
        return iter([(key, self.rows[key]) for key in (reversed(keys) if reverse else keys)])

    def put(self, key: bytes, value: bytes) -> None:
        if key not in self.rows:
            insort(self._keys, key)
        if self.rows.get(key) != value:
            self.rows[key] = self.changes[key] = value

    def delete(self, key: bytes) -> None:
        if self.rows.pop(key, None) is not None:
            del self._keys[bisect_left(self._keys, key)]
            self.changes[key] = None

    def write(self, prefix: bytes, rows: dict[bytes, bytes | None]) -> None:
        for key, value in rows.items():
            if value is None:
                self.delete(prefix + key)
            else:
                self.put(prefix + key, value)

    def drop(self, first: bytes, last: bytes) -> None:
        for key in [key for key, _ in self.scan(first, last)] + [last]:
            self.delete(key)


class Outcome(NamedTuple):
    """All that an entry does."""

    answers: list[bytes | None]
    deferred: list[tuple[int, int, int, bytes]]
    ended: list[int]
    revision: int
    changes: dict[bytes, bytes | None]


class Replica:
    """A replica in memory, which writes its state after each entry."""

    def __init__(self, slots: Iterable[int] = SLOTS, **options: Any) -> None:
        self.rows = MemoryRows()
        self.applier = Applier(1, self.rows, machines(), **options)
        self.applier.initialize(slots)

    def apply(self, entry: bytes) -> Outcome:
        applied = self.applier.apply(entry)
        self.applier.flush(self.rows)
        changes, self.rows.changes = self.rows.changes, {}
        return Outcome(applied.answers, applied.deferred, applied.ended, self.applier.revision, changes)
