"""An established connection to a peer, and a reader for the frames that arrive on a connection."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, NoReturn

import trio

from quorate.primitives.errors import ProtocolError
from quorate.primitives.wire.limits import PEER_FRAME_BYTES_MAX
from quorate.router.links.link import SocketLink
from quorate.router.wire.frames import Splitter
from quorate.shards.replica.messages.congestion import CONGESTED_BYTES
from quorate.shards.replica.messages.wire import PIECE_HEADER, PeerFrameKind, encode_peer_frame
from quorate.shards.runtime.peers.handshake import HELLO_BYTES_MAX
from quorate.shards.runtime.peers.queue import QUEUED_BYTES_MAX, TURN_BYTES_MIN, PeerQueue
from quorate.shards.runtime.peers.window import Window

_PING: Final = encode_peer_frame(PeerFrameKind.PING, b"")
_RECEIPT_BYTES: Final = 8
_QUIET_BYTES: Final = 16 << 10
"""A connection that carries fewer bytes than this between two keepalive ticks counts as idle: no data is
queued in its network buffers."""
_RTT_INTERVAL_TICKS: Final = 10


class SectionAssembler:
    """Reassembles the large sections (messages between nodes) that a peer sends in several PIECE frames."""

    __slots__ = ("_bytes", "_sections")

    def __init__(self) -> None:
        self._sections: Final[dict[int, bytearray]] = {}
        self._bytes = 0

    def add(self, payload: bytes) -> bytes | None:
        """Adds the payload of a PIECE frame. Returns the whole section if this was its last piece, otherwise
        None. Raises :class:`ProtocolError` if the piece is malformed or a size limit is exceeded."""
        size = len(payload) - PIECE_HEADER.size
        if size <= 0:
            raise ProtocolError("a PIECE is cut off")
        lane, is_last = PIECE_HEADER.unpack_from(payload)
        # The minimum size bounds the number of unfinished sections.
        if not is_last and size < TURN_BYTES_MIN:
            raise ProtocolError(f"a PIECE of only {size} bytes does not end its section")
        section = self._sections.setdefault(lane, bytearray())
        section.extend(memoryview(payload)[PIECE_HEADER.size :])
        self._bytes += size
        if len(section) > PEER_FRAME_BYTES_MAX or self._bytes > QUEUED_BYTES_MAX:
            raise ProtocolError("the pieces of unfinished sections are too large")
        if not is_last:
            return None
        del self._sections[lane]
        self._bytes -= len(section)
        return bytes(section)


class PeerLink:
    """An established connection to a peer, with its send queue and its keepalive state."""

    __slots__ = (
        "_carried_bytes",
        "_is_congested",
        "_on_congestion",
        "_ticks_until_measure",
        "backlog",
        "close_reason",
        "link",
        "name",
        "pieces",
        "queue",
        "received_bytes",
        "sends",
        "silent_ticks",
    )

    def __init__(self, name: str, link: SocketLink, on_congestion: Callable[[str, bool], object]) -> None:
        """``on_congestion`` is called with the peer's name and a flag. The flag is True when too many answers
        are queued for the peer, and False when the queue has drained."""
        self._on_congestion: Final = on_congestion
        self._is_congested = False
        self.name: Final = name
        self.link: Final = link
        self.queue: Final = PeerQueue(link, Window(trio.current_time))
        self.pieces: Final = SectionAssembler()
        self.backlog = trio.Event()
        """An event that is set when the send queue is waiting for the socket to accept more data."""
        self.close_reason = ""
        """The reason why the connection is being closed; empty while it is open."""
        self.received_bytes = 0
        self._carried_bytes = 0
        self._ticks_until_measure = 0
        """The number of keepalive ticks until the round-trip time is measured again."""
        self.sends = 0
        self.silent_ticks = 0

    def put(self, sections: Sequence[tuple[int, bytes]]) -> None:
        """Sends the sections (encoded messages) of one engine round, given as (priority, data). Queues the
        sections that the connection cannot take yet."""
        self.queue.put(sections)
        self._check_queue()

    def on_mark(self) -> None:
        """Answers the peer's MARK frame with a RECEIPT, which acknowledges all earlier frames."""
        round_trip_us = self.queue.window.round_trip_us
        self.link.send(
            encode_peer_frame(PeerFrameKind.RECEIPT, round_trip_us.to_bytes(_RECEIPT_BYTES, "big"))
        )

    def on_receipt(self, payload: bytes) -> None:
        """Handles a RECEIPT frame, which frees space in the flow control window, and sends queued data.
        Raises :class:`ProtocolError` if the frame is malformed or unexpected."""
        if len(payload) != _RECEIPT_BYTES:
            raise ProtocolError(f"a RECEIPT of {len(payload)} bytes")
        self.queue.on_receipt(int.from_bytes(payload, "big"))
        if not self.queue.is_empty:
            self.queue.pump()
            self._check_queue()

    def _check_queue(self) -> None:
        if not self.queue.is_empty:
            if self.link.queued_bytes:  # Otherwise the queue waits for a RECEIPT.
                self.backlog.set()
            if self.queue.is_overflowing:
                self.end("it does not read its input")
        if self._is_congested or self.queue.answer_bytes:
            self._report_congestion()

    def _report_congestion(self) -> None:
        limit = CONGESTED_BYTES // 4 if self._is_congested else CONGESTED_BYTES
        if (self.queue.answer_bytes > limit) is not self._is_congested and not self.link.is_lost:
            self._is_congested = not self._is_congested
            self._on_congestion(self.name, self._is_congested)

    def end(self, reason: str) -> None:
        """Closes the connection, which ends its task."""
        self.close_reason = self.close_reason or reason
        self.link.close()

    @trio.lowlevel.enable_ki_protection
    async def send_backlog(self) -> None:
        """Sends queued data whenever the socket can take more, until the connection is lost."""
        while not self.link.is_lost:
            await self.backlog.wait()
            await self.link.wait_drained()
            self.backlog = trio.Event()
            self.queue.pump()
            self._check_queue()

    def set_timeout_scale(self, timeout_scale: float) -> None:
        """Adapts flow control to the cluster's election timeout. ``timeout_scale`` is the ratio of that
        timeout to the default."""
        self.queue.window.timeout_scale = timeout_scale

    def on_tick(self, silent_ticks_max: int) -> None:
        """Runs at every keepalive tick. Sends PING if nothing was sent since the previous tick, and closes
        the connection if nothing has arrived for ``silent_ticks_max`` ticks."""
        counts = self.link.statistics()
        carried_bytes = counts.sent_bytes + counts.received_bytes
        self.queue.window.shrink_to_recent_rate()
        self._ticks_until_measure -= 1
        if self._ticks_until_measure <= 0 and carried_bytes - self._carried_bytes < _QUIET_BYTES:
            self._ticks_until_measure = _RTT_INTERVAL_TICKS
            self.queue.measure_round_trip()
        self._carried_bytes = carried_bytes
        if counts.received_bytes != self.received_bytes:
            self.received_bytes = counts.received_bytes
            self.silent_ticks = 0
        else:
            self.silent_ticks += 1
            if self.silent_ticks >= silent_ticks_max:
                self.end("it is silent")
                return
        if counts.sends == self.sends and not self.link.queued_bytes:
            self.link.send(_PING)
            counts = self.link.statistics()
        self.sends = counts.sends


class FrameReader:
    """Splits the bytes that arrive on a connection into frames."""

    __slots__ = ("_link", "_splitter")

    def __init__(self, link: SocketLink) -> None:
        self._link = link
        self._splitter = Splitter(HELLO_BYTES_MAX)

    def set_size_limit(self, frame_bytes_max: int) -> None:
        """Sets the maximum size of an incoming frame."""
        self._splitter.frame_bytes_max = frame_bytes_max

    async def next(self) -> tuple[int, bytes]:
        """Waits for the next frame, and returns (kind, payload). Raises ``LinkLost`` and
        ``ProtocolError``."""
        while (next_frame := self._splitter.pop()) is None:
            self._splitter.push(await self._link.receive())
        return next_frame

    async def receive_into(self, on_frame: Callable[[int, bytes], None]) -> NoReturn:
        """Calls ``on_frame`` with each frame from now on. Raises ``LinkLost``, ``ProtocolError`` and the
        errors of ``on_frame``."""
        splitter = self._splitter

        def deliver_frames() -> None:
            while (next_frame := splitter.pop()) is not None:
                on_frame(*next_frame)

        def on_data(data: bytes) -> bool:
            splitter.push(data)
            deliver_frames()
            return True

        deliver_frames()
        while True:
            await self._link.receive_into(on_data)
