"""One connection to a peer, once it is up, and the frames that arrive on a connection."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, NoReturn

import trio

from quorate.router.links.link import SocketLink
from quorate.router.wire.frames import Splitter
from quorate.shards.messages.congestion import CONGESTED_BYTES
from quorate.shards.messages.wire import PeerFrameKind, frame
from quorate.shards.peers.handshake import HELLO_BYTES_MAX
from quorate.shards.peers.queue import PeerQueue

_PING: Final = frame(PeerFrameKind.PING, b"")


class PeerLink:
    """A connection that is up."""

    __slots__ = (
        "_congested", "_is_congested", "backlog", "ended", "link", "name", "queue", "received_bytes", "sends",
        "silent_beats",
    )

    def __init__(self, name: str, link: SocketLink, congested: Callable[[str, bool], object]) -> None:
        """``congested`` is called with the name when too many answers wait, and when few are left."""
        self._congested: Final = congested
        self._is_congested = False
        self.name: Final = name
        self.link: Final = link
        self.queue: Final = PeerQueue(link)
        self.backlog = trio.Event()
        """Set while the queue is not empty."""
        self.ended = ""
        """Why this node closes the connection; empty while it does not."""
        self.received_bytes = 0
        self.sends = 0
        self.silent_beats = 0

    def put(self, sections: Sequence[tuple[int, bytes]]) -> None:
        """Sends one round's sections. Queues those that the connection cannot take yet."""
        self.queue.put(sections)
        if not self.queue.is_empty:
            self.backlog.set()
            if self.queue.is_overflowing:
                self.end("it does not read its input")
        if self._is_congested or self.queue.answer_bytes:
            self._tell_congestion()

    def _tell_congestion(self) -> None:
        limit = CONGESTED_BYTES // 4 if self._is_congested else CONGESTED_BYTES
        if (self.queue.answer_bytes > limit) is not self._is_congested and not self.link.is_lost:
            self._is_congested = not self._is_congested
            self._congested(self.name, self._is_congested)

    def end(self, reason: str) -> None:
        """Closes the connection, which ends its task."""
        self.ended = self.ended or reason
        self.link.close()

    @trio.lowlevel.enable_ki_protection
    async def send_backlog(self) -> None:
        """Sends the queue, whenever the connection can take more."""
        while not self.link.is_lost:
            await self.backlog.wait()
            while not self.queue.is_empty and not self.link.is_lost:
                await self.link.drained()
                self.queue.pump()
                self._tell_congestion()
            self.backlog = trio.Event()

    def beat(self, silent_beats_max: int) -> None:
        """Called at every beat: sends PING if nothing was sent since the last one, and closes the connection
        if nothing has arrived for ``silent_beats_max`` beats."""
        counts = self.link.statistics()
        if counts.received_bytes != self.received_bytes:
            self.received_bytes = counts.received_bytes
            self.silent_beats = 0
        else:
            self.silent_beats += 1
            if self.silent_beats >= silent_beats_max:
                self.end("it is silent")
                return
        if counts.sends == self.sends and not self.link.queued_bytes:
            self.link.send(_PING)
            counts = self.link.statistics()
        self.sends = counts.sends


class Frames:
    """The frames that arrive on a connection."""

    __slots__ = ("_link", "_splitter")

    def __init__(self, link: SocketLink) -> None:
        self._link = link
        self._splitter = Splitter(HELLO_BYTES_MAX)

    def allow(self, frame_bytes_max: int) -> None:
        """Changes the largest size of a frame."""
        self._splitter.frame_bytes_max = frame_bytes_max

    async def next(self) -> tuple[int, bytes]:
        """The next frame. Raises ``LinkLost`` and ``ProtocolError``."""
        while (found := self._splitter.pop()) is None:
            self._splitter.push(await self._link.receive())
        return found

    async def receive_into(self, take: Callable[[int, bytes], None]) -> NoReturn:
        """Calls ``take`` with each frame from now on. Raises ``LinkLost``, ``ProtocolError`` and the errors
        of ``take``."""
        splitter = self._splitter

        def take_all() -> None:
            while (found := splitter.pop()) is not None:
                take(*found)

        def arrived(data: bytes) -> bool:
            splitter.push(data)
            take_all()
            return True

        take_all()
        while True:
            await self._link.receive_into(arrived)
