"""Opens connections as cheaply as possible: each sends HELLO, waits for WELCOME, and does nothing else.

A whole client, or a task for each connection, would take more CPU time than the node being measured.
"""

from __future__ import annotations

import select
import socket
import time
from collections.abc import Sequence
from typing import Final, NamedTuple

from quorate.router.wire.connection import encode_hello
from quorate.router.wire.frames import FrameKind

UNANSWERED_MAX: Final = 500
"""The most handshakes that may be unanswered at once. At this limit, new connections are delayed."""
ANSWER_SECONDS: Final = 30.0
"""A node must answer a HELLO within this time."""
_KIND_AT: Final = 4
"""The offset of the frame kind in a frame's header."""


class Served(NamedTuple):
    """Measurements of connections that were opened, and closed after the handshake."""

    connections: int
    seconds: float
    """The time until the last connection received its WELCOME."""
    cpu_seconds: float
    """CPU time of this process."""
    slowest_ms: float
    """The longest time from connecting to WELCOME."""


class Dialler:
    """Opens connections to the given nodes round-robin. As a context manager, it closes them on exit."""

    def __init__(self, addresses: Sequence[tuple[str, int]]) -> None:
        self._addresses: Final = addresses
        self._hello: Final = encode_hello("pressure")
        self._epoll: Final = select.epoll()
        self._greeting: Final[dict[int, tuple[socket.socket, float]]] = {}
        """The connections that still wait for WELCOME, with their start times, by file descriptor."""
        self._kept: Final[list[socket.socket]] = []
        self._slowest = 0.0

    def __enter__(self) -> Dialler:
        return self

    def __exit__(self, *_: object) -> None:
        for connected in (*self._kept, *(connected for connected, _ in self._greeting.values())):
            connected.close()
        self._epoll.close()

    def keep(self, count: int) -> float:
        """Opens connections as fast as the nodes take them, and leaves them open. Returns the seconds that it
        took. Raises RuntimeError."""
        return self._open(count, 0, keep=True)

    def come_and_go(self, rate: float, seconds: float) -> Served:
        """Opens connections at a steady rate, and closes each after its handshake. Raises RuntimeError."""
        self._slowest, cpu, count = 0.0, time.process_time(), int(rate * seconds)
        took = self._open(count, 1 / rate, keep=False)
        return Served(count, took, time.process_time() - cpu, self._slowest * 1000)

    def _open(self, count: int, pause: float, *, keep: bool) -> float:
        began = time.monotonic()
        opened = 0
        while opened < count or self._greeting:
            due = began + opened * pause
            while opened < count and due <= time.monotonic() and len(self._greeting) < UNANSWERED_MAX:
                self._dial(self._addresses[opened % len(self._addresses)])
                opened += 1
                due += pause
            is_waiting = opened == count or len(self._greeting) >= UNANSWERED_MAX
            limit = ANSWER_SECONDS if is_waiting else max(due - time.monotonic(), 0)
            answered = self._epoll.poll(limit)
            if is_waiting and not answered:
                raise RuntimeError(
                    f"{len(self._greeting)} connections had no answer for {ANSWER_SECONDS:g} s"
                )
            for descriptor, _ in answered:
                self._answered(descriptor, keep=keep)
        return time.monotonic() - began

    def _dial(self, address: tuple[str, int]) -> None:
        began = time.monotonic()
        connected = socket.socket()
        self._greeting[connected.fileno()] = connected, began
        connected.settimeout(ANSWER_SECONDS)
        connected.connect(address)
        self._epoll.register(connected.fileno(), select.EPOLLIN)
        connected.sendall(self._hello)

    def _answered(self, descriptor: int, *, keep: bool) -> None:
        connected, began = self._greeting.pop(descriptor)
        self._epoll.unregister(descriptor)
        answer = connected.recv(4096)
        if len(answer) <= _KIND_AT or answer[_KIND_AT] != FrameKind.WELCOME:
            connected.close()
            raise RuntimeError(f"a node refused a connection: {answer!r}")
        self._slowest = max(self._slowest, time.monotonic() - began)
        if keep:
            self._kept.append(connected)
        else:
            connected.close()
