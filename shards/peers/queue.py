"""The send queue of one connection to a peer, ordered by priority and bounded.

While the connection keeps up, each round's sections leave at once, as one frame. When it does not, they wait
here and not in the socket, so that heartbeats can overtake log entries and snapshots. The queue is dropped
with its connection, so a peer never gets messages that were meant for its previous boot.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass
from operator import itemgetter
from typing import Final, Protocol

from quorate.primitives.errors import InvariantViolation
from quorate.primitives.wire.limits import PEER_FRAME_BYTES_MAX
from quorate.router.wire.frames import HEADER
from quorate.shards.messages.wire import PeerFrameKind, SectionKind
from quorate.shards.ports.effects import Priority

FRAME_BYTES_TARGET: Final = 128 << 10
"""Size of a frame, unless a single section is larger. Heartbeats cannot overtake a frame that has begun."""
DROP_BYTES: Final = 16 << 20
"""Above this size, new messages with log entries are dropped. Raft sends them again."""
QUEUED_BYTES_MAX: Final = 64 << 20
"""Above this size, the connection is closed."""
_URGENCY: Final = itemgetter(0)


class Sink(Protocol):
    """The connection."""

    @property
    def queued_bytes(self) -> int:
        """Bytes that wait for the socket."""

    def send(self, data: bytes) -> bool:
        """Sends or queues the data. Returns False if the connection is lost."""


@dataclass(frozen=True, slots=True)
class QueueStatistics:
    """Statistics of a queue."""

    queued_bytes: int
    dropped_sections: int


class PeerQueue:
    """The send queue."""

    __slots__ = (
        "_bytes", "_drop_bytes", "_dropped", "_queued_bytes_max", "_sink", "_waiting", "answer_bytes",
    )

    def __init__(
        self, sink: Sink, *, drop_bytes: int = DROP_BYTES, queued_bytes_max: int = QUEUED_BYTES_MAX
    ) -> None:
        self._sink = sink
        self._drop_bytes = drop_bytes
        self._queued_bytes_max = queued_bytes_max
        self._waiting: tuple[deque[bytes], ...] = (deque(), deque(), deque())
        self._bytes = 0
        self._dropped = 0
        self.answer_bytes = 0
        """How much of the queue is answers to the peer's clients."""

    @property
    def is_empty(self) -> bool:
        """Whether the connection has taken everything."""
        return not self._bytes

    @property
    def is_overflowing(self) -> bool:
        """Whether the queue is too long. The peer does not read its input, and the connection must be
        closed."""
        return self._bytes > self._queued_bytes_max

    def put(self, sections: Sequence[tuple[int, bytes]]) -> None:
        """Adds one round's sections, with their priorities, and sends as much as the connection takes."""
        if not self._bytes and not self._sink.queued_bytes:
            size = sum([len(data) for _, data in sections])
            if size <= FRAME_BYTES_TARGET:
                ordered = sorted(sections, key=_URGENCY) if len(sections) > 1 else sections
                self._send(size, [data for _, data in ordered])
                return
        for priority, data in sections:
            if (
                self._bytes > self._drop_bytes
                and priority >= Priority.LOG
                and data[0] == SectionKind.RAFT
            ):
                # Only Raft repeats its messages. A lost operation or answer would leave a caller waiting
                # forever.
                self._dropped += 1
                continue
            self._waiting[priority].append(data)
            self._bytes += len(data)
            if data[0] == SectionKind.ANSWER:
                self.answer_bytes += len(data)
        self.pump()

    def pump(self) -> None:
        """Sends frames, urgent sections first, as long as the connection takes them."""
        while self._bytes and not self._sink.queued_bytes:
            parts: list[bytes] = []
            size = 0
            for waiting in self._waiting:
                while waiting and (not parts or size + len(waiting[0]) <= FRAME_BYTES_TARGET):
                    data = waiting.popleft()
                    parts.append(data)
                    size += len(data)
                    if data[0] == SectionKind.ANSWER:
                        self.answer_bytes -= len(data)
            self._bytes -= size
            if not self._send(size, parts):
                return

    def _send(self, size: int, parts: list[bytes]) -> bool:
        if size > PEER_FRAME_BYTES_MAX:
            raise InvariantViolation(f"a section of {size} bytes is too large for a frame")
        header = HEADER.pack(size, PeerFrameKind.SECTIONS, 0, 0)
        return self._sink.send(b"".join([header, *parts]))

    def statistics(self) -> QueueStatistics:
        """The queue's current statistics."""
        return QueueStatistics(self._bytes, self._dropped)
