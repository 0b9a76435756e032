"""A TCP relay on loopback that can simulate network failures."""

from __future__ import annotations

import socket
import threading
from contextlib import suppress
from typing import Final

from quorate.bench.harness.ports import HOST

_CHUNK_BYTES: Final = 256 << 10


class _Link:
    """One connection through the relay."""

    def __init__(self, near: socket.socket, far: socket.socket) -> None:
        self.near: Final = near
        self.far: Final = far
        self.loses_answers = False
        self.ends_at_a_loss = False

    def end(self) -> None:
        for sock in (self.near, self.far):
            with suppress(OSError):  # The socket is already closed.
                sock.shutdown(socket.SHUT_RDWR)


class Relay:
    """Forwards connections to another loopback port, using its own threads."""

    def __init__(self, target: int) -> None:
        self.target = target
        """The port to which new connections are forwarded."""
        self.lost_answers = 0
        self._listener: Final = socket.create_server((HOST, 0))
        self.port: Final[int] = self._listener.getsockname()[1]
        self._links: Final[set[_Link]] = set()
        self._lock: Final = threading.Lock()
        self._refuses = False
        self._flows: Final = threading.Event()
        self._flows.set()
        self._accepting: Final = threading.Thread(target=self._accept, name="relay", daemon=True)
        self._accepting.start()

    def drop(self) -> None:
        """Closes all connections, and closes new ones immediately until :meth:`heal`."""
        with self._lock:
            self._refuses = True
            for link in self._links:
                link.end()

    def hold(self) -> None:
        """Stops forwarding anything, even the closing of a connection. After :meth:`heal`, all held data is
        delivered, even if its sender gave up long ago. Real TCP behaves the same way."""
        self._flows.clear()

    def lose_answers(self, *, then_end: bool) -> None:
        """Makes the current connections forward requests but drop all responses. With ``then_end``, each
        connection closes after its first dropped response. New connections work normally."""
        with self._lock:
            for link in self._links:
                link.ends_at_a_loss, link.loses_answers = then_end, True

    def heal(self) -> None:
        """Undoes :meth:`drop` and :meth:`hold`."""
        self._refuses = False
        self._flows.set()

    def close(self) -> None:
        """Ends all connections, and stops listening."""
        self.drop()
        self._flows.set()
        self._listener.shutdown(socket.SHUT_RDWR)
        self._accepting.join()
        self._listener.close()

    def _accept(self) -> None:
        while True:
            try:
                near, _ = self._listener.accept()
            except OSError:  # The relay is closed.
                return
            threading.Thread(target=self._serve, args=(near,), name="relay", daemon=True).start()

    def _serve(self, near: socket.socket) -> None:
        with near, socket.socket() as far:
            self._flows.wait()
            if self._refuses or far.connect_ex((HOST, self.target)):
                return
            link = _Link(near, far)
            with self._lock:
                if self._refuses:
                    return
                self._links.add(link)
            for sock in (near, far):
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            answers = threading.Thread(
                target=self._forward, args=(link, far, near), name="relay", daemon=True
            )
            answers.start()
            self._forward(link, near, far)
            answers.join()
            with self._lock:
                self._links.remove(link)

    def _forward(self, link: _Link, source: socket.socket, sink: socket.socket) -> None:
        with suppress(OSError):  # One side has reset the connection.
            while data := source.recv(_CHUNK_BYTES):
                self._flows.wait()
                if sink is link.far or not link.loses_answers:
                    sink.sendall(data)
                    continue
                self.lost_answers += 1
                if link.ends_at_a_loss:
                    break
        self._flows.wait()
        link.end()
