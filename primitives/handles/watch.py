"""The parts of watches that need no event loop: events, how each type decodes them, and initial listings.

``watching.py`` has the watches that users call.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from types import TracebackType
from typing import Any, Final, Generic, NamedTuple, Protocol

from quorate.primitives.handles.values import OrNone, V
from quorate.primitives.public import publish
from quorate.primitives.wire.events import EventKind
from quorate.primitives.wire.limits import ENCODED_KEY_BYTES_MAX
from quorate.primitives.wire.position import Position

BUFFER_BYTES: Final = 4 << 20
"""The default size of a watch's buffer."""
PROGRESS: Final = 0
"""The event kind which only reports that the watch's position has advanced. Only clients create such
events."""

_NONE: Final[Any] = None

KIND_NAMES: Final[Mapping[int, str]] = {
    PROGRESS: "progress",
    EventKind.PUT: "put",
    EventKind.REMOVED: "removed",
    EventKind.EXPIRED: "expired",
    EventKind.CLEARED: "cleared",
    EventKind.DELETED: "deleted",
}


@dataclass(frozen=True, slots=True)
class Event(Generic[V]):
    """One event of a watch. ``kind`` is one of:

    - ``put``: the key has a new value.
    - ``removed``: a client removed the key.
    - ``expired``: the key's time to live ran out, or the session that the key was bound to ended.
    - ``cleared``: all keys of the partition were removed at once.
    - ``listed``: no change; an entry of the initial listing.
    - ``progress``: no change; the watch's position has moved on.

    Some types have kinds of their own.
    """

    kind: str
    key: Any = None
    """The key that changed. None if the event concerns all keys, or if the type has no keys."""
    value: OrNone[V] = _NONE
    """The new value; None if the key was removed."""
    previous: OrNone[V] = _NONE
    """The value before the change, if the watch asked for it and the history still has it."""
    revision: int = 0
    """The revision of the change. Revisions only grow within a partition. Revisions of different partitions
    cannot be compared."""
    partition: int = 0
    """The partition of the change. A ``cleared`` event removes only the keys of this partition."""


class StreamEvent(NamedTuple):
    """An event whose key and values are not decoded yet."""

    partition: int
    revision: int
    number: int
    """The event's index among the events of its revision."""
    kind: int
    """One of :class:`EventKind`, a kind specific to the primitive's type, or ``PROGRESS``."""
    key: bytes = b""
    value: bytes = b""
    previous: bytes | None = None


class WatchPort(Protocol):
    """A stream of the events of one primitive, merged from all its partitions. Each event arrives once, and
    the events of one partition arrive in order. The stream resumes automatically after lost connections and
    leader changes.

    When the watch ends, ``pop`` and ``next`` first return the remaining events and then raise the reason.
    Only one task may use it.
    """

    @property
    def existed(self) -> bool:
        """Whether the primitive existed when the watch was entered. If not, the watch starts with the first
        event after the primitive is created."""

    @property
    def is_in_client_thread(self) -> bool:
        """Whether the caller is in the client's thread. Only that thread may take events."""

    @property
    def position(self) -> Position | None:
        """The position after the last event taken. The position may advance further while no event for this
        watch occurs. None while the primitive does not exist."""

    async def __aenter__(self) -> WatchPort:
        """Waits until the watch is active: it includes every change made from then on. Returns at once if the
        primitive does not exist."""

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Ends the watch. Does not wait."""

    def pop(self) -> StreamEvent | None:
        """The next event if it has arrived, otherwise None."""

    async def next(self) -> StreamEvent:
        """Waits for the next event."""


def _decode_nothing(data: bytes) -> Any:
    return None


@dataclass(frozen=True, slots=True)
class EventShape:
    """How a type's events and its initial listing are decoded."""

    value: Callable[[bytes], Any]
    """Decodes an event's value, unless it is empty."""
    key: Callable[[bytes], Any] = _decode_nothing
    """Decodes an event's key, unless it is empty."""
    kinds: Mapping[int, str] = field(default_factory=dict)
    """The names of the event kinds that are specific to this type."""
    page: int | None = None
    """The query that reads a page of the initial listing, with the arguments ``[after, rows, True]``. None if
    the type has no listing."""
    row: Callable[[bytes, bytes], tuple[Any, int] | None] | None = None
    """Decodes a row's key and content to a value and a revision. Returns None for a row that is not an
    entry."""
    is_indexed: bool = False
    """Whether the keys are 8-byte indexes. An element's index changes when earlier elements are inserted or
    removed."""


class Listing:
    """Tracks the progress of a watch's initial listing. Each partition is listed in key order, independently
    of the others.

    Every page shows the state at one revision, and the watch is active before the first page is requested. An
    event is passed on if its key has been listed. Otherwise it is dropped, because a later page will show the
    key's newer state. So pages and events together always add up to the current state.
    """

    __slots__ = ("_filter", "_initial_after", "_is_prefix", "after")

    def __init__(self, filter: bytes, *, is_prefix: bool) -> None:
        self._filter: Final = filter
        self._is_prefix: Final = is_prefix
        self._initial_after: Final = key_before(filter)
        self.after: Final[dict[int, bytes]] = {}
        """The partitions that are not fully listed, each with the key after which its next page starts."""

    def begin(self, partitions: list[int]) -> None:
        """Sets the partitions to list."""
        self.after.update(dict.fromkeys(partitions, self._initial_after))

    def accept_page(
        self, partition: int, rows: list[tuple[bytes, bytes]], more: bool
    ) -> list[tuple[bytes, bytes]]:
        """Advances a partition's listing by a page, and returns the rows that match the filter."""
        last = rows[-1][0] if rows else self.after[partition]
        if more and not self._is_past(last):
            self.after[partition] = last
        else:
            del self.after[partition]
        return [row for row in rows if self._matches_filter(row[0])]

    def _matches_filter(self, key: bytes) -> bool:
        return key.startswith(self._filter) if self._is_prefix else key == self._filter

    def _is_past(self, key: bytes) -> bool:
        """Whether no key after this one matches the filter."""
        if self._is_prefix:
            return key > self._filter and not key.startswith(self._filter)
        return key >= self._filter

    def has_listed(self, event: StreamEvent) -> bool:
        """Whether the event's key has been listed, so that the event must be passed on. Call it once for each
        event, in order."""
        after = self.after.get(event.partition)
        if after is None:
            return True
        return event.key <= after if event.key else after != self._initial_after


class IndexListing(Listing):
    """Tracks the progress of an initial listing by index. The primitive has a single partition.

    The first :attr:`count` elements have been listed. Events that concern these elements are passed on, and
    may change the count. A page that was requested before such a change then begins too early or too late. If
    the page begins too late, elements in between are missing, and the page is requested again from an earlier
    index.
    """

    __slots__ = ("_overlap", "_start", "count")

    def __init__(self) -> None:
        super().__init__(b"", is_prefix=True)
        self.count = 0
        self._start = 0
        """The index at which the next page begins."""
        self._overlap = 0
        """How many already listed elements the next page repeats, in case some are removed meanwhile."""

    def accept_page(
        self, partition: int, rows: list[tuple[bytes, bytes]], more: bool
    ) -> list[tuple[bytes, bytes]]:
        """Advances the listing by a page, and returns the rows that were not listed before."""
        new_rows: list[tuple[bytes, bytes]] = []
        if self._start > self.count:
            self._overlap = 2 * self._overlap + 1
        else:
            new_rows = rows[self.count - self._start :]
            self.count += len(new_rows)
            if not more:
                del self.after[partition]
                return new_rows
            if not new_rows:
                self._overlap //= 2
        self._start = max(0, self.count - self._overlap)
        self.after[partition] = _INDEX.pack(self._start - 1) if self._start else b""
        return new_rows

    def has_listed(self, event: StreamEvent) -> bool:
        """Whether the event concerns the listed elements, so that it must be passed on."""
        if not self.after:
            return True
        if not event.key:
            had_any = self.count > 0
            self.count = 0
            return had_any
        if _INDEX.unpack(event.key)[0] >= self.count:
            return False
        if event.kind == EventKind.REMOVED:
            self.count -= 1
        elif event.kind != EventKind.PUT:
            self.count += 1
        return True


_INDEX: Final = struct.Struct(">Q")


def key_before(key: bytes) -> bytes:
    """Returns a key that sorts just before ``key``, or an empty key if ``key`` is empty. Other keys between
    the two are possible but unlikely."""
    if not key:
        return b""
    if key[-1] == 0:
        return key[:-1]
    return (key[:-1] + bytes((key[-1] - 1,)) + b"\xff" * 8)[:ENCODED_KEY_BYTES_MAX]


publish(Event)
