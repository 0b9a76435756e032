"""What each revision of a key space changed, and its events as clients of etcd get them.

Many watches want the same events, so an event is encoded once for all.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from quorate.primitives.etcd_steps import EtcdEntry
from quorate.shards.etcd.translation import encode_entry
from quorate.shards.etcd.varints import varint

_EVENTS: Final = b"\x5a"
"""The field of a ``WatchResponse`` that has an event."""


class Change(NamedTuple):
    """What a revision did to one key."""

    entry: EtcdEntry
    """The entry. If it was removed, only its key and the revision that removed it."""
    is_removed: bool
    previous: EtcdEntry | None
    """What it was before, if the history still has that."""


class Revision:
    """All that one revision changed."""

    __slots__ = ("_events", "changes", "number")

    def __init__(self, number: int, changes: tuple[Change, ...]) -> None:
        self.number: Final = number
        self.changes: Final = changes
        self._events: dict[int, bytes] = {}

    def event(self, at: int, *, previous: bool) -> bytes:
        """The event of a change, as a field of a ``WatchResponse``. ``previous``: with the entry before."""
        number = at << 1 | previous
        event = self._events.get(number)
        if event is None:
            event = self._events[number] = _encode(self.changes[at], previous)
        return event

    def forget_events(self) -> None:
        """Frees memory: few watches will still want the events."""
        self._events = {}


def _encode(change: Change, with_previous: bool) -> bytes:
    entry = encode_entry(change.entry)
    parts = [b"\x08\x01" if change.is_removed else b"", b"\x12", varint(len(entry)), entry]
    if with_previous and change.previous is not None:
        previous = encode_entry(change.previous)
        parts += (b"\x1a", varint(len(previous)), previous)
    event = b"".join(parts)
    return b"".join((_EVENTS, varint(len(event)), event))


class Wanted:
    """The changes that a watch wants."""

    __slots__ = ("_end", "_key", "_oldest", "_previous", "_puts", "_removals")

    def __init__(
        self, key: bytes, end: bytes, *, puts: bool, removals: bool, previous: bool, oldest: int
    ) -> None:
        """``end`` is that of a range in etcd. ``previous``: events have the entries before, too. Those of
        ``oldest``, the revision to which the history was compacted, do not, as in etcd."""
        self._key: Final = key
        self._end: Final = end
        self._puts: Final = puts
        self._removals: Final = removals
        self._previous: Final = previous
        self._oldest: Final = oldest

    def events(self, revision: Revision) -> list[bytes]:
        """The events of the changes that are wanted, see :meth:`Revision.event`."""
        events: list[bytes] = []
        previous = self._previous and revision.number > self._oldest
        for at, change in enumerate(revision.changes):
            if self._has(change.entry.key) and (self._removals if change.is_removed else self._puts):
                events.append(revision.event(at, previous=previous))
        return events

    def _has(self, key: bytes) -> bool:
        if not self._end:
            return key == self._key
        return key >= self._key and (self._end == b"\x00" or key < self._end)


def encode_events(header: bytes, watch: int, events: Sequence[bytes]) -> bytes:
    """A ``WatchResponse`` with events for one watch."""
    number = b"\x10" + varint(watch) if watch else b""
    return b"".join((b"\x0a", varint(len(header)), header, number, *events))
