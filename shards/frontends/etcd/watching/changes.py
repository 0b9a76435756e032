"""Collects the changes of each revision of a key space, and encodes them as etcd watch events.

Watches of the same keys want the same events, so the events are encoded once and shared.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from quorate.primitives.handles.watch import PROGRESS, StreamEvent
from quorate.primitives.replicated.versions import RANGE_REMOVED
from quorate.primitives.types.etcd.handle_reading import request_for_removed
from quorate.primitives.types.etcd.wire import END, HEAD, PUT_PART, REMOVED_PART, EtcdEntry, EtcdRange
from quorate.primitives.wire.events import EventKind
from quorate.shards.frontends.etcd.wire.translation import encode_entry
from quorate.shards.frontends.etcd.wire.varints import varint

CHANGE_BYTES: Final = 256
"""The estimated memory overhead of one change, on top of its keys and values."""
PIECE_BYTES: Final = 64 << 10
"""The maximum size of the changes that are encoded at a time. A single larger change is encoded by itself."""
PUTS: Final = 1
REMOVALS: Final = 2
PREVIOUS: Final = 4
"""Flags that select what a watch receives: put events, delete events, and each key's previous entry."""
_EVENTS_TAG: Final = b"\x5a"
"""The protobuf tag of the ``events`` field of a ``WatchResponse``."""
_FRAGMENT_FIELD: Final = b"\x38\x01"


class Change(NamedTuple):
    """The change that one revision made to one key."""

    entry: EtcdEntry
    """The entry after the change. For a removal, it has only the key and the revision that removed it."""
    is_removed: bool
    previous: EtcdEntry | None
    """The entry before the change, if the history still has it."""


def size_of(change: Change) -> int:
    """Returns the approximate memory that a change occupies, in bytes."""
    previous = change.previous
    size = CHANGE_BYTES + len(change.entry.key) + len(change.entry.value)
    return size if previous is None else size + len(previous.key) + len(previous.value)


class Revision:
    """All changes that one revision of the key space made."""

    __slots__ = ("_replaced", "number", "parts", "size")

    def __init__(self) -> None:
        self.number = 0
        self.parts: Final[list[Change | EtcdRange]] = []
        """The changes, in order. An ``EtcdRange`` item means that a whole range was removed. It is the range
        query that returns the removed entries."""
        self.size = 0
        self._replaced: Final[dict[bytes, EtcdEntry | None]] = {}
        """For each key that this revision put, the entry that it replaced. Filled only if the revision has
        several steps."""

    def previous_version_of(self, entry: EtcdEntry) -> EtcdEntry | None:
        """Returns ``entry`` as it was in the previous revision, or None if the key did not exist then. etcd's
        events report that version as the previous value, even if an earlier step of this revision has also
        put the key."""
        return self._replaced.get(entry.key) if entry.mod_revision == self.number else entry

    def add(self, event: StreamEvent) -> bool:
        """Adds the next event of the key space's stream to this revision. Returns whether the revision is now
        complete."""
        kind = event.kind
        if kind == PROGRESS:
            return False
        self.number = HEAD.unpack_from(event.value)[0]
        if kind == END:
            return True
        if kind == RANGE_REMOVED:
            self.parts.append(request_for_removed(event.value))
            self.size += CHANGE_BYTES + len(event.value)
            return False
        previous = (
            self.previous_version_of(_decode_entry(event.key, event.previous)) if event.previous else None
        )
        if kind == PUT_PART:
            self._replaced[event.key] = previous
        change = Change(
            _decode_entry(event.key, event.value), kind != EventKind.PUT and kind != PUT_PART, previous
        )
        self.parts.append(change)
        self.size += size_of(change)
        return kind != PUT_PART and kind != REMOVED_PART


def _decode_entry(key: bytes, row: bytes) -> EtcdEntry:
    mod, created, version, lease = HEAD.unpack_from(row)
    return EtcdEntry(key, row[HEAD.size :], mod, created, version, lease)


class SharedMemory:
    """Tracks the memory that all batches of one revision share, so that it is counted only once."""

    __slots__ = ("holders", "size")

    def __init__(self) -> None:
        self.size = 0
        self.holders = 0
        """The number of streams whose backlogs hold a batch of this revision."""


class Batch:
    """One revision's changes of a key, or of a range of keys."""

    __slots__ = ("_pieces", "changes", "load", "revision", "size")

    def __init__(self, revision: int, memory: SharedMemory) -> None:
        self.revision: Final = revision
        self.load: Final = memory
        self.changes: Final[list[Change]] = []
        self.size = 0
        self._pieces: Final[dict[int, tuple[bytes, int]]] = {}

    def encode_piece(self, index: int, wanted: int) -> tuple[bytes, int]:
        """Encodes up to ``PIECE_BYTES`` of changes, starting at ``index``, as the event fields of a
        ``WatchResponse``. The flags ``wanted`` select the events. Returns the bytes and the index of the next
        change."""
        cache_key = index << 3 | wanted
        piece = self._pieces.get(cache_key)
        if piece is not None:
            return piece
        parts: list[bytes] = []
        size = 0
        while index < len(self.changes):
            change = self.changes[index]
            change_size = size_of(change)
            if size and size + change_size > PIECE_BYTES:
                break
            size += change_size
            index += 1
            if wanted & (REMOVALS if change.is_removed else PUTS):
                parts.append(_encode(change, wanted & PREVIOUS != 0))
        result = (b"".join(parts), index)
        self._pieces[cache_key] = result
        return result


def _encode(change: Change, with_previous: bool) -> bytes:
    entry = encode_entry(change.entry)
    parts = [b"\x08\x01" if change.is_removed else b"", b"\x12", varint(len(entry)), entry]
    if with_previous and change.previous is not None:
        previous = encode_entry(change.previous)
        parts += (b"\x1a", varint(len(previous)), previous)
    event = b"".join(parts)
    return b"".join((_EVENTS_TAG, varint(len(event)), event))


def encode_events(header: bytes, watch: int, pieces: Sequence[bytes], *, is_fragment: bool = False) -> bytes:
    """Encodes a ``WatchResponse`` with events for one watch."""
    watch_id_field = b"\x10" + varint(watch) if watch else b""
    return b"".join(
        (
            b"\x0a",
            varint(len(header)),
            header,
            watch_id_field,
            _FRAGMENT_FIELD if is_fragment else b"",
            *pieces,
        )
    )
