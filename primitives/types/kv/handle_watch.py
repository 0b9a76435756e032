"""Implements watches on key spaces. They can start at a revision, and can report the removal of a whole range
as one event."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from types import TracebackType
from typing import Any, Final

from quorate.primitives.errors import BadPosition, Compacted
from quorate.primitives.handles.handle import ClientPort
from quorate.primitives.handles.ranges import check_missing_revision
from quorate.primitives.handles.reference import Reference
from quorate.primitives.handles.values import Codec
from quorate.primitives.handles.watch import EventShape, StreamEvent, WatchPort
from quorate.primitives.public import publish
from quorate.primitives.replicated.versions import (
    RANGE_REMOVED,
    decode_range,
    find_lost_gap,
    format_lost_error,
)
from quorate.primitives.types.kv.handle_steps import value_of
from quorate.primitives.types.kv.machine import HEAD, QueryOp
from quorate.primitives.wire.codec import Key, encode_key, read_key
from quorate.primitives.wire.position import Position
from quorate.primitives.wire.records import U64
from quorate.primitives.wire.together import format_name


@dataclass(frozen=True, slots=True)
class KeyRange:
    """A range of keys that were removed at once. Test a key with ``if key in event.value``."""

    start: Any
    """The first key of the range, or None if the range has no lower bound."""
    end: Any
    """The range ends before this key. None if the range has no upper bound."""

    def __contains__(self, key: Key) -> bool:
        """Returns whether the key is in the range."""
        encoded_key = encode_key(key)
        return (self.start is None or encode_key(self.start) <= encoded_key) and (
            self.end is None or encoded_key < encode_key(self.end)
        )


_AFTER_TEXT_KEYS: Final = bytes((encode_key("")[0] + 1,))
"""A bound that sorts after all encoded keys, since text keys are the last type in key order."""


def _decode_event_value(codec: Codec, data: bytes) -> Any:
    """Decodes the content of an event: the entry's new value, or the :class:`KeyRange` that was removed."""
    if HEAD.unpack_from(data)[1]:  # The change count is at least 1 for an entry, and 0 for a removed range.
        return codec.read(data[HEAD.size :])
    start, end = decode_range(data[HEAD.size :])
    return KeyRange(read_key(start) if start else None, read_key(end) if end < _AFTER_TEXT_KEYS else None)


def event_shape(codec: Codec) -> EventShape:
    """Returns how to decode the events of a key space."""
    return EventShape(
        value=partial(_decode_event_value, codec),
        key=read_key,
        kinds={RANGE_REMOVED: "range_removed"},
        page=QueryOp.PAGE,
        row=lambda key, row: (value_of(codec, row), U64.unpack_from(row)[0]) if row else None,
    )


class Changes:
    """A stream of a key space's events. It starts after a given revision, or at the current revision if none
    is given. It omits range removals that do not overlap the watched keys. Implements ``WatchPort``."""

    __slots__ = ("_filter", "_is_prefix", "_options", "_port", "_ref", "_revision", "_stream")

    def __init__(self, port: ClientPort, revision: int | None, ref: Reference, **options: Any) -> None:
        """``options`` are those of ``ClientPort.watch``."""
        self._port: Final = port
        self._ref: Final = ref
        self._revision: Final = revision
        self._options: Final = options
        self._is_prefix: Final = options["key"] is None
        self._filter: Final[bytes] = (options["prefix"] if self._is_prefix else options["key"]) or b""
        self._stream: WatchPort = port.watch(ref, **options)

    @property
    def existed(self) -> bool:
        return self._stream.existed

    @property
    def is_in_client_thread(self) -> bool:
        return self._stream.is_in_client_thread

    @property
    def position(self) -> Position | None:
        return self._stream.position

    async def __aenter__(self) -> Changes:
        if self._revision is not None:
            current_position = await self._port.position(self._ref)
            if current_position is None:
                check_missing_revision(self._ref, self._revision)
            else:
                if 0 < self._revision < current_position.primitive.revision:
                    raise BadPosition(
                        f"{format_name(self._ref.name)} was created after revision {self._revision}: it was"
                        " deleted meanwhile; start without a revision"
                    )
                await self._check_lost(self._revision)
                after = Position.at(current_position.cluster, current_position.primitive, [self._revision])
                self._stream = self._port.watch(self._ref, **{**self._options, "after": after})
        await self._stream.__aenter__()
        return self

    async def _check_lost(self, revision: int) -> None:
        """Raises Compacted if the revision was lost in a restore or a recovery of the cluster."""
        answer = await self._port.query(self._ref, QueryOp.OLDEST, [])
        last_surviving = None if answer is None else find_lost_gap(answer.result[2 * U64.size :], revision)
        if last_surviving is not None:
            raise Compacted(format_lost_error(revision, last_surviving))

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._stream.__aexit__(kind, error, trace)

    def pop(self) -> StreamEvent | None:
        while (event := self._stream.pop()) is not None:
            if self._is_relevant(event):
                return event
        return None

    async def next(self) -> StreamEvent:
        while not self._is_relevant(event := await self._stream.next()):
            pass
        return event

    def _is_relevant(self, event: StreamEvent) -> bool:
        """Whether the event is about a key that is watched."""
        if event.kind != RANGE_REMOVED:
            return True
        start, end = decode_range(event.value[HEAD.size :])
        return start <= self._filter < end or (self._is_prefix and start.startswith(self._filter))


publish(KeyRange)
