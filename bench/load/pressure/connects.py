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
"""The maximum number of unanswered handshakes. At this limit, new connections wait until a handshake is
answered."""
ANSWER_SECONDS: Final = 30.0
"""A node must answer a HELLO within this time."""
_KIND_OFFSET: Final = 4
"""The offset of the frame kind in a frame's header."""


class ChurnResult(NamedTuple):
    """Measurements of a series of short connections, each closed right after its handshake."""

    connections: int
    seconds: float
    """The time until the last connection received its WELCOME."""
    cpu_seconds: float
    """CPU time of this process."""
    slowest_ms: float
    """The longest time from connecting to WELCOME."""


class Dialler:
    """Opens connections to the given nodes round-robin. As a context manager, it closes the connections on
    exit."""

    def __init__(self, addresses: Sequence[tuple[str, int]]) -> None:
        self._addresses: Final = addresses
        self._hello: Final = encode_hello("pressure")
        self._epoll: Final = select.epoll()
        self._handshakes: Final[dict[int, tuple[socket.socket, float]]] = {}
        """Maps the file descriptor of each connection that still waits for WELCOME to its socket and its
        start time."""
        self._idle_sockets: Final[list[socket.socket]] = []
        self._slowest_seconds = 0.0

    def __enter__(self) -> Dialler:
        return self

    def __exit__(self, *_: object) -> None:
        for connection in (*self._idle_sockets, *(connection for connection, _ in self._handshakes.values())):
            connection.close()
        self._epoll.close()

    def open_idle(self, count: int) -> float:
        """Opens connections as fast as the nodes take them, and leaves them open. Returns the seconds that it
        took. Raises RuntimeError."""
        return self._open(count, 0, keep=True)

    def open_and_close(self, rate: float, seconds: float) -> ChurnResult:
        """Opens connections at a steady rate, and closes each after its handshake. Raises RuntimeError."""
        self._slowest_seconds, cpu, count = 0.0, time.process_time(), int(rate * seconds)
        elapsed = self._open(count, 1 / rate, keep=False)
        return ChurnResult(count, elapsed, time.process_time() - cpu, self._slowest_seconds * 1000)

    def _open(self, count: int, pause: float, *, keep: bool) -> float:
        began = time.monotonic()
        opened = 0
        while opened < count or self._handshakes:
            due = began + opened * pause
            while opened < count and due <= time.monotonic() and len(self._handshakes) < UNANSWERED_MAX:
                self._dial(self._addresses[opened % len(self._addresses)])
                opened += 1
                due += pause
            is_waiting = opened == count or len(self._handshakes) >= UNANSWERED_MAX
            timeout = ANSWER_SECONDS if is_waiting else max(due - time.monotonic(), 0)
            ready = self._epoll.poll(timeout)
            if is_waiting and not ready:
                raise RuntimeError(
                    f"{len(self._handshakes)} connections had no answer for {ANSWER_SECONDS:g} s"
                )
            for descriptor, _ in ready:
                self._on_answer(descriptor, keep=keep)
        return time.monotonic() - began

    def _dial(self, address: tuple[str, int]) -> None:
        began = time.monotonic()
        connection = socket.socket()
        self._handshakes[connection.fileno()] = connection, began
        connection.settimeout(ANSWER_SECONDS)
        connection.connect(address)
        self._epoll.register(connection.fileno(), select.EPOLLIN)
        connection.sendall(self._hello)

    def _on_answer(self, descriptor: int, *, keep: bool) -> None:
        connection, began = self._handshakes.pop(descriptor)
        self._epoll.unregister(descriptor)
        answer = connection.recv(4096)
        if len(answer) <= _KIND_OFFSET or answer[_KIND_OFFSET] != FrameKind.WELCOME:
            connection.close()
            raise RuntimeError(f"a node refused a connection: {answer!r}")
        self._slowest_seconds = max(self._slowest_seconds, time.monotonic() - began)
        if keep:
            self._idle_sockets.append(connection)
        else:
            connection.close()
