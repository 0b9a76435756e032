"""The send queue of one connection to a peer. It is bounded, sends urgent sections (encoded messages) first,
and shares the connection fairly among all other sections.

While the connection keeps up, each round's sections leave at once, as one frame. When the connection falls
behind, sections wait here rather than in the socket. Heartbeats, votes and keepalives then go first. All
other sections wait in *lanes*, which take turns. Only the sections of one lane keep their order, see
:func:`lane_of`.

Large sections are sent in pieces, and a :class:`Window` keeps the link's
own buffers short. The queue is dropped with its connection, so a peer never gets messages that were meant for
it before it restarted.

Safety does not depend on any of this: Raft and NOPaxos tolerate any order of their messages.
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
from quorate.shards.replica.interfaces.effects import Priority
from quorate.shards.replica.messages.wire import (
    PIECE_HEADER,
    PeerFrameKind,
    SectionKind,
    encode_peer_frame,
    is_submission,
    lane_of,
)
from quorate.shards.runtime.peers.window import Window

FRAME_BYTES_TARGET: Final = 128 << 10
"""The target size of one write to the socket."""
TURN_BYTES_MIN: Final = 4 << 10
"""The minimum number of bytes that a lane (an ordered stream of sections) may send in its round-robin turn.
Smaller sections are never split."""
DROP_BYTES: Final = 16 << 20
"""When the send queue exceeds this size, it drops new consensus messages of groups that already have a
backlog. Above three times this size, it drops new consensus messages of all groups. Raft and NOPaxos send
dropped messages again."""
QUEUED_BYTES_MAX: Final = 64 << 20
"""The connection is closed when its send queue exceeds this size."""
_LANE_BACKLOG_BYTES: Final = 64 << 10
_BY_PRIORITY: Final = itemgetter(0)
_MARK: Final = encode_peer_frame(PeerFrameKind.MARK, b"")


class Sink(Protocol):
    """The connection to which a send queue writes."""

    @property
    def queued_bytes(self) -> int:
        """The number of bytes that are waiting to be written to the socket."""

    def send(self, data: bytes) -> bool:
        """Sends or queues the data. Returns False if the connection is lost."""


@dataclass(frozen=True, slots=True)
class QueueStatistics:
    """Statistics of the send queue of a connection to a peer."""

    queued_bytes: int
    dropped_sections: int


class _Lane:
    """A queue of sections (encoded messages) that must reach the peer in order."""

    __slots__ = ("key", "number", "offset", "sections", "size")

    def __init__(self, key: bytes, number: int) -> None:
        self.key: Final = key
        self.number: Final = number
        """The lane's number in PIECE frames, which tells the peer which pieces belong together."""
        self.sections: Final[deque[bytes]] = deque()
        self.size = 0
        self.offset = 0
        """The number of bytes of the first section that have already been sent as pieces."""


class PeerQueue:
    """The send queue of one connection to a peer. Urgent messages go first, and all others share the
    connection fairly."""

    __slots__ = (
        "_drop_bytes",
        "_dropped",
        "_lane_order",
        "_lanes",
        "_last_lane_number",
        "_queued_bytes",
        "_queued_bytes_max",
        "_sink",
        "_urgent",
        "answer_bytes",
        "window",
    )

    def __init__(
        self,
        sink: Sink,
        window: Window,
        *,
        drop_bytes: int = DROP_BYTES,
        queued_bytes_max: int = QUEUED_BYTES_MAX,
    ) -> None:
        self._sink = sink
        self.window: Final = window
        self._drop_bytes = drop_bytes
        self._queued_bytes_max = queued_bytes_max
        self._urgent: deque[bytes] = deque()
        self._lanes: dict[bytes, _Lane] = {}
        self._lane_order: deque[_Lane] = deque()
        """The lanes of ``_lanes`` in round-robin order. The first lane sends next. None of these lanes is
        empty."""
        self._last_lane_number = 0
        self._queued_bytes = 0
        """The total size of the queued sections. A section counts until its last piece is sent, so this also
        bounds the partial sections that the peer buffers."""
        self._dropped = 0
        self.answer_bytes = 0
        """The number of queued bytes that are answers to the peer's clients."""

    @property
    def is_empty(self) -> bool:
        """Whether all queued data has been handed to the connection."""
        return not self._queued_bytes

    @property
    def is_overflowing(self) -> bool:
        """Whether the queue exceeds its size limit. If so, the peer is not reading its input, and the
        connection must be closed."""
        return self._queued_bytes > self._queued_bytes_max

    def put(self, sections: Sequence[tuple[int, bytes]]) -> None:
        """Adds the sections (encoded messages) of one engine round, given as (priority, data), and sends as
        much as the connection accepts."""
        sorted_sections = sorted(sections, key=_BY_PRIORITY) if len(sections) > 1 else sections
        window = self.window
        if not self._queued_bytes and not self._sink.queued_bytes:
            size = sum([len(data) for _, data in sections])
            if size <= FRAME_BYTES_TARGET and size <= window.room:
                header = HEADER.pack(size, PeerFrameKind.SECTIONS, 0, 0)
                self._send(size, [header, *[data for _, data in sorted_sections]])
                return
        for priority, data in sorted_sections:
            if len(data) > PEER_FRAME_BYTES_MAX:
                raise InvariantViolation(f"a section of {len(data)} bytes is too large for a frame")
            if priority == Priority.CONTROL:
                self._urgent.append(data)
                self._queued_bytes += len(data)
            else:
                self._enqueue(data)
        self.pump()

    def _enqueue(self, data: bytes) -> None:
        key = lane_of(data)
        lane = self._lanes.get(key)
        if self._queued_bytes > self._drop_bytes and self._should_drop(
            data, 0 if lane is None else lane.size
        ):
            self._dropped += 1
            return
        if lane is None:
            self._last_lane_number += 1
            lane = self._lanes[key] = _Lane(key, self._last_lane_number)
            self._lane_order.append(lane)
        lane.sections.append(data)
        lane.size += len(data)
        self._queued_bytes += len(data)
        if data[0] == SectionKind.ANSWER:
            self.answer_bytes += len(data)

    def _should_drop(self, data: bytes, lane_bytes: int) -> bool:
        """Whether to drop the encoded section ``data`` because the queue is too long. ``lane_bytes`` is the
        amount already queued for the same group."""
        if data[0] != SectionKind.RAFT:
            return False  # A lost operation or answer would leave a caller waiting forever.
        if self._queued_bytes > 3 * self._drop_bytes:
            return True
        # Keep NOPaxos submissions. If they were lost, the leader would conclude that the sequencer has
        # failed, and replace it.
        return lane_bytes + len(data) > _LANE_BACKLOG_BYTES and not is_submission(data)

    def on_receipt(self, round_trip_us: int) -> None:
        """Handles a RECEIPT frame, which frees space in the flow control window. Raises
        :class:`ProtocolError` if no MARK was sent for it."""
        self.window.on_receipt(round_trip_us)

    def measure_round_trip(self) -> None:
        """Sends a MARK frame to measure the round-trip time of an idle connection."""
        if self.window.start_measurement():
            self._sink.send(_MARK)

    def pump(self) -> None:
        """Sends frames, urgent sections first, as long as the connection and the flow control window have
        room."""
        window = self.window
        window.shrink_to_recent_rate()
        while self._queued_bytes and not self._sink.queued_bytes:
            whole_sections: list[bytes] = []
            pieces: list[bytes] = []
            size = 0
            while self._urgent and (not whole_sections or size + len(self._urgent[0]) <= FRAME_BYTES_TARGET):
                whole_sections.append(self._urgent.popleft())
                size += len(whole_sections[-1])
            self._queued_bytes -= size
            room = min(FRAME_BYTES_TARGET, window.step)
            if not self._urgent and size < room:
                size += self._fill_from_lanes(room - size, whole_sections, pieces)
            if not size:
                if window.unmarked_bytes:  # Only a RECEIPT opens the window again.
                    window.record_mark()
                    self._sink.send(_MARK)
                return
            if whole_sections:
                whole_sections.insert(
                    0, HEADER.pack(sum([len(data) for data in whole_sections]), PeerFrameKind.SECTIONS, 0, 0)
                )
            if not self._send(size, whole_sections + pieces):
                return

    def _fill_from_lanes(self, room: int, whole_sections: list[bytes], pieces: list[bytes]) -> int:
        """Shares ``room`` bytes among the lanes in round-robin order, one turn each. Adds complete sections
        to ``whole_sections`` and PIECE frames to ``pieces``, and returns the number of bytes added. A piece
        ends its lane's turn, because pieces are sent after the complete sections."""
        lanes = self._lane_order
        size = 0
        for lanes_left in range(len(lanes), 0, -1):
            lane = lanes[0]
            share = max(TURN_BYTES_MIN, (room - size) // lanes_left)
            taken_bytes = 0
            while lane.sections and not lane.offset and taken_bytes + len(lane.sections[0]) <= share:
                whole_sections.append(self._pop_section(lane))
                taken_bytes += len(whole_sections[-1])
            if not taken_bytes:
                taken_bytes = self._add_next_piece(lane, share, pieces)
            lanes.popleft()
            if lane.sections:
                lanes.append(lane)
            else:
                del self._lanes[lane.key]
            size += taken_bytes
            if size >= room:
                break
        return size

    def _add_next_piece(self, lane: _Lane, share: int, pieces: list[bytes]) -> int:
        """Adds the next piece of a lane's first section to ``pieces``, and returns its size."""
        data = lane.sections[0]
        piece = data[lane.offset : lane.offset + share]
        lane.offset += len(piece)
        is_last = lane.offset == len(data)
        pieces.append(HEADER.pack(PIECE_HEADER.size + len(piece), PeerFrameKind.PIECE, 0, 0))
        pieces.append(PIECE_HEADER.pack(lane.number, is_last))
        pieces.append(piece)
        if is_last:
            self._pop_section(lane)
        return len(piece)

    def _pop_section(self, lane: _Lane) -> bytes:
        data = lane.sections.popleft()
        lane.offset = 0
        lane.size -= len(data)
        self._queued_bytes -= len(data)
        if data[0] == SectionKind.ANSWER:
            self.answer_bytes -= len(data)
        return data

    def _send(self, size: int, parts: list[bytes]) -> bool:
        window = self.window
        if window.sent(size):
            window.record_mark()
            parts.append(_MARK)
        return self._sink.send(b"".join(parts))

    def statistics(self) -> QueueStatistics:
        """The queue's current statistics."""
        return QueueStatistics(self._queued_bytes, self._dropped)
