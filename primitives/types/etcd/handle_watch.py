"""Implements watches on etcd key spaces. They report one event for each changed key, with revisions that are
numbered as in etcd."""

from __future__ import annotations

from collections import deque
from heapq import merge
from types import TracebackType
from typing import Any, Final

from quorate.primitives.handles.handle import ClientPort
from quorate.primitives.handles.reference import Reference
from quorate.primitives.handles.watch import PROGRESS, EventShape, StreamEvent, WatchPort
from quorate.primitives.replicated.versions import RANGE_REMOVED
from quorate.primitives.types.etcd.handle_reading import EtcdEntries, request_for_removed, send_query
from quorate.primitives.types.etcd.handle_removals import EarlierSteps
from quorate.primitives.types.etcd.machine import QueryOp
from quorate.primitives.types.etcd.wire import (
    END,
    HEAD,
    PUT_PART,
    REMOVED_PART,
    EtcdEntry,
    EtcdFlag,
    EtcdRange,
    decode_entries,
)
from quorate.primitives.types.etcd.wire import KEY_BYTES_MAX as ETCD_KEY_BYTES_MAX
from quorate.primitives.wire.events import EventKind
from quorate.primitives.wire.limits import KEY_BYTES_MAX
from quorate.primitives.wire.position import Position
from quorate.primitives.wire.records import U32, U64

_KINDS: Final = {
    PUT_PART: EventKind.PUT,
    REMOVED_PART: EventKind.REMOVED,
    EventKind.EXPIRED: EventKind.REMOVED,
}


def _decode_event_entry(data: bytes) -> EtcdEntry | None:
    """Decodes the entry in an event. Returns None for a removal."""
    entry = decode_entries(data)[0]
    return entry if entry.version else None


EVENTS: Final = EventShape(value=_decode_event_entry, key=bytes)


def _encode_entry(key: bytes, content: bytes) -> bytes:
    """Encodes an entry from its key and an event's content, which is ``HEAD`` and the value."""
    value = content[HEAD.size :]
    return b"".join((content[: HEAD.size], U32.pack(len(key)), key, U32.pack(len(value)), value))


class EtcdChanges:
    """A stream of an etcd key space's events. It starts after a given revision, or at the current revision if
    none is given. Implements ``WatchPort``.

    A large range deletion has only a single event. The stream then reads the range at the previous revision,
    so that it can report an event for each key."""

    __slots__ = (
        "_earlier_steps",
        "_filter",
        "_is_prefix",
        "_oldest_revision",
        "_options",
        "_pending_removal",
        "_port",
        "_previous",
        "_ready",
        "_ref",
        "_revision",
        "_stream",
    )

    def __init__(self, port: ClientPort, revision: int | None, ref: Reference, **options: Any) -> None:
        """``options`` are those of ``ClientPort.watch``."""
        self._port: Final = port
        self._ref: Final = ref
        self._revision: Final = revision
        self._previous: Final[bool] = options["previous"]
        self._oldest_revision = 0
        """The oldest readable revision, if the watch begins at exactly that revision; otherwise 0. As in
        etcd, the events of that revision have no previous entries."""
        self._is_prefix: Final = options["key"] is None
        self._filter: Final[bytes] = (options["prefix"] if self._is_prefix else options["key"]) or b""
        self._ready: Final[deque[StreamEvent]] = deque()
        self._earlier_steps = EarlierSteps()
        self._pending_removal: StreamEvent | None = None
        """The event of a range deletion whose keys are still to be read."""
        # Nodes refuse longer filters, so send a prefix, and match the full filter here.
        if len(self._filter) > KEY_BYTES_MAX:
            options = {**options, "key": None, "prefix": self._filter[:KEY_BYTES_MAX]}
        self._options: Final = options
        self._stream: WatchPort = port.watch(ref, **options)

    @property
    def existed(self) -> bool:
        return self._stream.existed

    @property
    def is_in_client_thread(self) -> bool:
        return self._stream.is_in_client_thread

    @property
    def position(self) -> Position | None:
        return None if self._ready or self._pending_removal is not None else self._stream.position

    async def __aenter__(self) -> EtcdChanges:
        if self._revision is not None:
            answer = await send_query(self._port, self._ref, QueryOp.AT, [self._revision])
            current_position = None if answer is None else await self._port.position(self._ref)
            if answer is not None and current_position is not None:
                after = Position.at(
                    current_position.cluster, current_position.primitive, [U64.unpack(answer.result)[0]]
                )
                self._stream = self._port.watch(self._ref, **{**self._options, "after": after})
            state = await send_query(self._port, self._ref, QueryOp.STATE, []) if self._previous else None
            if state is not None and U64.unpack_from(state.result, U64.size)[0] == self._revision + 1:
                self._oldest_revision = self._revision + 1
        await self._stream.__aenter__()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._stream.__aexit__(kind, error, trace)

    def pop(self) -> StreamEvent | None:
        while not self._ready and self._pending_removal is None and (event := self._stream.pop()) is not None:
            self._process_event(event)
        return self._ready.popleft() if self._ready else None

    async def next(self) -> StreamEvent:
        while not self._ready:
            if self._pending_removal is not None:
                await self._read_removed(self._pending_removal)
                self._pending_removal = None
            else:
                self._process_event(await self._stream.next())
        return self._ready.popleft()

    def _process_event(self, event: StreamEvent) -> None:
        if event.kind == RANGE_REMOVED:
            self._pending_removal = event
        elif event.kind == PROGRESS:
            self._ready.append(event)
        elif event.kind == END:
            self._earlier_steps = EarlierSteps()
        elif self._is_watched(event.key):
            if event.kind in (PUT_PART, REMOVED_PART):
                self._earlier_steps.record_change(
                    event.key, _decode_event_entry(_encode_entry(event.key, event.value))
                )
            is_oldest = HEAD.unpack_from(event.value)[0] == self._oldest_revision
            previous_entry = (
                None if event.previous is None or is_oldest else _encode_entry(event.key, event.previous)
            )
            self._ready.append(
                event._replace(
                    revision=HEAD.unpack_from(event.value)[0],
                    kind=_KINDS.get(event.kind, event.kind),
                    value=_encode_entry(event.key, event.value),
                    previous=previous_entry,
                )
            )

    def _is_watched(self, key: bytes) -> bool:
        return key.startswith(self._filter) if self._is_prefix else key == self._filter

    def _clip_to_filter(self, removed: EtcdRange) -> EtcdRange | None:
        """Returns the watched part of a removed range, or None if there is none."""
        start, end = max(removed.key, self._filter), removed.range_end
        if not self._is_watched(start) or len(start) > ETCD_KEY_BYTES_MAX or b"\x00" != end <= start:
            return None
        if not self._is_prefix:
            return removed._replace(key=start, range_end=b"")
        stem = self._filter.rstrip(b"\xff")
        if stem:
            prefix_end = stem[:-1] + bytes((stem[-1] + 1,))
            end = prefix_end if end == b"\x00" else min(end, prefix_end)
        return removed._replace(key=start, range_end=end)

    async def _read_removed(self, event: StreamEvent) -> None:
        """Reads the entries of a removed range that are watched, and adds an event for each."""
        revision: int = HEAD.unpack_from(event.value)[0]
        flags = EtcdFlag.UNCOUNTED | (0 if self._previous else EtcdFlag.KEYS_ONLY)
        request = request_for_removed(event.value, flags)
        removal_head = event.value[: HEAD.size]
        removal_events: list[StreamEvent] = []
        entries = EtcdEntries(self._port, self._ref, self._clip_to_filter(request), is_kept=True)
        previous_entries = [entry async for entry in entries]
        # This call changes state, so it must come after the last await. If this method is cancelled, it is
        # run again.
        put_entries = self._earlier_steps.remove(request)
        for entry in merge(
            (entry for entry in previous_entries if self._earlier_steps.is_untouched(entry.key)), put_entries
        ):
            key = entry.key
            previous_entry = None
            if self._previous and revision != self._oldest_revision:
                head = HEAD.pack(entry.mod_revision, entry.create_revision, entry.version, entry.lease)
                previous_entry = _encode_entry(key, head + entry.value)
            removal_events.append(
                event._replace(
                    revision=revision,
                    kind=EventKind.REMOVED,
                    key=key,
                    value=_encode_entry(key, removal_head),
                    previous=previous_entry,
                )
            )
        self._ready.extend(removal_events)
