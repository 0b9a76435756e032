"""Simulated sockets: the two ends of a connection, the data between them, and the ways in which each end can
fail.

As with TCP, sent data counts as in flight until the other end has read it, and the amount in flight is
limited. One call sends or receives at most ``grain_bytes`` bytes. Data on a blocked route is delayed, not
lost. A connection can end in three ways. A FIN can follow the last byte. A reset can arrive, but never ahead
of earlier data. Or the connection can fail silently, and then an end notices only that no data arrives.
"""

from __future__ import annotations

import errno
import os
import sys
from collections import deque
from collections.abc import Callable, Container, Sequence
from dataclasses import dataclass
from enum import Enum
from functools import partial
from random import Random
from socket import IPPROTO_TCP, SO_KEEPALIVE, SOL_SOCKET, TCP_KEEPCNT, TCP_KEEPINTVL
from typing import Final, NamedTuple

import trio
from xxhash import xxh3_64_intdigest

from quorate.bench.verify.world.clock import Heap, Trace

if sys.platform == "darwin":
    from socket import TCP_KEEPALIVE as TCP_KEEPIDLE
else:
    from socket import TCP_KEEPIDLE

SPURIOUS_WAKE_ONE_IN: Final = 50
"""A wait for a socket sometimes returns although the socket is not ready. The probability is 1 divided by
this number."""
_KEEPALIVES: Final = (TCP_KEEPIDLE, TCP_KEEPINTVL, TCP_KEEPCNT)
_OPTIONS: Final = {(SOL_SOCKET, SO_KEEPALIVE), *((IPPROTO_TCP, one) for one in _KEEPALIVES)}


class Kind(Enum):
    """Kinds of segments in flight on a connection."""

    DATA = 0
    FIN = 1
    RESET = 2


class Shape(NamedTuple):
    """The limits of a connection."""

    room_bytes: int
    """The maximum number of unread bytes in each direction."""
    grain_bytes: int
    """The maximum number of bytes that one call sends or receives."""

    @classmethod
    def draw(cls, random: Random) -> Shape:
        """Draws random limits. Half of all connections get a large buffer; some transfer only a few bytes per
        call."""
        room = random.choice((1 << 18, 1 << 18, 1 << 18, 16_384, 4_096, 900))
        grain = random.choice((65_536, 65_536, 1_400, 1_400, 200, 30))
        return cls(room, grain)


@dataclass(slots=True, eq=False)
class Route:
    """The route from one host to another."""

    source: str
    target: str
    heap: Heap
    trace: Trace
    delay_ms: Callable[[], int]
    """Draws the delay of the next packet."""
    silent: Container[str]
    """The names of dead hosts."""
    cuts: int = 0
    """How many faults block the route."""


class SimSocket:
    """One end of a connection: a :class:`~quorate.router.links.network.Socket`."""

    def __init__(
        self,
        host: str,
        port: int,
        route: Route,
        shape: Shape,
        random: Random,
        name: str,
        release: Callable[[int], None],
    ) -> None:
        """``route`` leads to the other end. ``release`` is called with the socket's descriptor once the
        socket is closed."""
        self.name: Final = name
        self.descriptor = -1
        self._peer_address: Final = (host, port)
        self.route: Final = route
        self._shape: Final = shape
        self._random: Final = random
        self._release: Final = release
        self.other: SimSocket = self
        self._in_flight: deque[tuple[int, Kind, bytes]] = deque()
        self._unread = 0
        """Bytes that this end sent and the other has not read."""
        self._arrived = bytearray()
        self._ended = False
        """Whether the other end has finished sending."""
        self._error: int | None = None
        self._shut = False
        self._lost = False
        """Whether data sent from this end is dropped. Neither end is notified of the loss."""
        self._vanished = False
        """Whether this end's host has died."""
        self._options: dict[tuple[int, int], int] = {}
        self.watcher: Callable[[], None] | None = None
        """Called when there may be something to read."""
        self._reader: trio.lowlevel.Task | None = None
        self._writer: trio.lowlevel.Task | None = None

    # --- For the link: as the operating system's ------------------------------------------------------

    def fileno(self) -> int:
        return self.descriptor

    def getpeername(self) -> tuple[str, int]:
        if self._error is not None or self.descriptor < 0:
            raise _oserror(errno.ENOTCONN)
        return self._peer_address

    def shutdown(self, how: int, /) -> None:
        """Always shuts both directions."""
        if self._error is not None or self._shut or self.descriptor < 0:
            raise _oserror(errno.ENOTCONN)
        self._shut = True
        self._send(Kind.FIN)
        self._wake()

    def close(self) -> None:
        """Closes the socket. If it has unread data, the other end gets a reset."""
        if self.descriptor < 0:
            return
        descriptor, self.descriptor = self.descriptor, -1
        if self._arrived or self._has_incoming_data:
            self._send(Kind.RESET)
        elif not self._shut:
            self._send(Kind.FIN)
        self._arrived.clear()
        self._wake()
        self._release(descriptor)

    def write(self, parts: Sequence[memoryview]) -> int:
        if self._error is not None or self._shut:
            raise _oserror(self._error if self._error is not None else errno.EPIPE)
        room = self._shape.room_bytes - self._unread
        if room <= 0:
            raise BlockingIOError(errno.EAGAIN, os.strerror(errno.EAGAIN))
        data = b"".join(parts)[: min(room, self._random.randint(1, self._shape.grain_bytes))]
        self._unread += len(data)
        self._send(Kind.DATA, data)
        return len(data)

    def read(self, size: int) -> bytes:
        if self._arrived:
            data = bytes(self._arrived[: min(size, self._shape.grain_bytes)])
            del self._arrived[: len(data)]
            self.other._unread -= len(data)
            self.other._wake_writer()
            return data
        if self._error is not None:
            raise _oserror(self._error)
        if self._ended or self._shut:
            return b""
        raise BlockingIOError(errno.EAGAIN, os.strerror(errno.EAGAIN))

    async def wait_readable(self) -> None:
        if self._reader is not None:
            raise trio.BusyResourceError("two tasks wait to read one socket")
        if self._may_read or not self._random.randrange(SPURIOUS_WAKE_ONE_IN):
            await trio.lowlevel.checkpoint()
        else:
            self._reader = trio.lowlevel.current_task()
            await trio.lowlevel.wait_task_rescheduled(self._abort_reader)
        self._check_open()

    async def wait_writable(self) -> None:
        if self._writer is not None:
            raise trio.BusyResourceError("two tasks wait to write one socket")
        if self._may_write or not self._random.randrange(SPURIOUS_WAKE_ONE_IN):
            await trio.lowlevel.checkpoint()
        else:
            self._writer = trio.lowlevel.current_task()
            await trio.lowlevel.wait_task_rescheduled(self._abort_writer)
        self._check_open()

    def _check_open(self) -> None:
        if self.descriptor < 0:
            raise trio.ClosedResourceError("another task closed this socket")

    @property
    def _may_read(self) -> bool:
        return bool(self._arrived or self._ended or self._shut or self._error is not None)

    @property
    def _may_write(self) -> bool:
        return self._unread < self._shape.room_bytes or self._shut or self._error is not None

    @property
    def _has_incoming_data(self) -> bool:
        """Whether data from the other end is still in flight to this end."""
        return any(kind is Kind.DATA for _, kind, _ in self.other._in_flight)

    def _wake(self) -> None:
        self._wake_writer()
        if self.watcher is not None:
            self.watcher()
        if self._reader is not None:
            task, self._reader = self._reader, None
            trio.lowlevel.reschedule(task)

    def _wake_writer(self) -> None:
        if self._writer is not None:
            task, self._writer = self._writer, None
            trio.lowlevel.reschedule(task)

    def _abort_reader(self, _: object) -> trio.lowlevel.Abort:
        self._reader = None
        return trio.lowlevel.Abort.SUCCEEDED

    def _abort_writer(self, _: object) -> trio.lowlevel.Abort:
        self._writer = None
        return trio.lowlevel.Abort.SUCCEEDED

    def setsockopt(self, level: int, option: int, value: int) -> None:
        """Accepts the options for keepalives."""
        if (level, option) not in _OPTIONS:
            raise _oserror(errno.ENOPROTOOPT)
        self._options[level, option] = value
        self._schedule_keepalive_reset()

    # --- For the network ------------------------------------------------------------------------------

    @property
    def is_readable(self) -> bool:
        """Whether a reader would get data or the end of the stream. False once the socket is closed."""
        return self.descriptor >= 0 and self._may_read

    @property
    def is_alive(self) -> bool:
        """Whether the socket is open, or data that it sent is still in flight."""
        return bool(self.descriptor >= 0 or self._in_flight)

    def vanish(self) -> None:
        """Marks this end as gone because its host died. If the other end sends data after the host has
        restarted, it gets a reset."""
        self._vanished = True
        self._in_flight.clear()
        self._arrived.clear()
        descriptor, self.descriptor = self.descriptor, -1
        self._wake()
        self._release(descriptor)
        self.other._schedule_keepalive_reset()

    def lose(self) -> None:
        """Silently drops all data that this end has in flight or sends from now on."""
        self._lost = True
        self._in_flight.clear()
        self.other._schedule_keepalive_reset()

    def _schedule_keepalive_reset(self) -> None:
        """Simulates TCP keepalives. If they are on and the other end is unreachable, schedules a reset for
        the time when the probes would time out."""
        if (self.other._lost or self.other._vanished) and self._options.get((SOL_SOCKET, SO_KEEPALIVE)):
            idle_s, interval_s, count = (self._options.get((IPPROTO_TCP, one), 7200) for one in _KEEPALIVES)
            self.route.heap.after((idle_s + interval_s * count) * 1000, partial(self.reset, errno.ETIMEDOUT))

    def reset(self, error: int = errno.ECONNRESET) -> None:
        """Breaks the connection at this end."""
        if self._error is None and self.descriptor >= 0:
            self._error = error
            if self._random.randrange(2):
                self._arrived.clear()
            self._wake()

    def advance(self) -> None:
        """Delivers the data that is due, unless the route is cut."""
        while self._in_flight and not self.route.cuts and self._in_flight[0][0] <= self.route.heap.now_ms:
            _, kind, data = self._in_flight.popleft()
            self.other._arrive(kind, data)

    def _send(self, kind: Kind, data: bytes = b"") -> None:
        if self._lost:
            return
        route = self.route
        due = route.heap.now_ms + route.delay_ms()
        if self._in_flight:
            due = max(due, self._in_flight[-1][0])
        self._in_flight.append((due, kind, data))
        route.heap.at(due, self.advance)

    def _arrive(self, kind: Kind, data: bytes) -> None:
        if self.descriptor < 0 or self._error is not None:
            if kind is Kind.DATA and self.route.source not in self.route.silent:
                self._send(Kind.RESET)
        elif kind is Kind.RESET:
            self.route.trace("net", f"{self.name} is reset")
            self.reset()
        elif kind is Kind.FIN:
            self._ended = True
            self._wake()
        elif self._shut:
            self._send(Kind.RESET)
        else:
            self.route.trace("net", f"{self.name} gets {len(data)} bytes, {xxh3_64_intdigest(data):016x}")
            self._arrived += data
            self._wake()


class SimStream(trio.abc.AsyncResource):
    def __init__(self, socket: SimSocket) -> None:
        self.socket: Final = socket

    def setsockopt(self, level: int, option: int, value: int, /) -> None:
        self.socket.setsockopt(level, option, value)

    async def aclose(self) -> None:
        """Closes the socket."""
        self.socket.close()
        await trio.lowlevel.checkpoint()


def _oserror(number: int) -> OSError:
    return OSError(number, os.strerror(number))
