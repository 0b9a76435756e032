"""Hands messages from the client's thread to the thread that runs a connection's callbacks."""

from __future__ import annotations

import socket
import threading
from collections.abc import Callable
from typing import Any, Final, Protocol


class Source(Protocol):
    """The part of a consumer's interface that the inbox uses."""

    is_urgent: bool
    """Whether this source's messages are delivered first. Remote control commands must not wait behind
    tasks."""

    def backlog(self) -> int:
        """Returns how many messages this source can deliver now."""

    def pop(self) -> Callable[[], bool]:
        """Takes the next message, and returns a function that delivers it. That function calls the consumer's
        callback, and returns False if there was nothing to deliver."""


class Inbox:
    """Delivers the messages of a connection's consumers, round-robin, one message per turn."""

    def __init__(self) -> None:
        self.changed: Final = threading.Condition(threading.RLock())
        """This condition's lock guards all consumers, local queues and unacknowledged messages of the
        connection. Never wait for the cluster while holding the lock, because the Quorate client's thread
        needs the lock too."""
        self.sources: Final[list[Source]] = []
        self.failure: BaseException | None = None
        self._hub: Any = None
        self._sockets: tuple[socket.socket, socket.socket] | None = None
        """A socket pair that wakes an event loop: the first socket is readable while there may be something
        to deliver."""
        self._is_readable = False

    def wake(self) -> None:
        """Tells the waiting thread or the event loop that a source may have a message."""
        with self.changed:
            self.changed.notify_all()
            if self._sockets is not None and not self._is_readable:
                self._is_readable = True
                self._sockets[1].send(b"!")

    def fail(self, error: BaseException) -> None:
        """Makes all further attempts to receive raise ``error``."""
        with self.changed:
            self.failure = self.failure or error
            self.wake()

    def _backlog(self) -> int:
        if self.failure is not None:
            raise self.failure
        return sum(source.backlog() for source in self.sources)

    def _deliver_one(self) -> bool:
        with self.changed:
            if not self._backlog():
                return False
            source = max(
                (candidate for candidate in self.sources if candidate.backlog()),
                key=lambda candidate: candidate.is_urgent,
            )
            self.sources.remove(source)
            self.sources.append(source)
            deliver = source.pop()
        return deliver()

    def drain(self, timeout: float | None) -> bool:
        """Waits for messages, and delivers those that have arrived. Returns whether a callback ran."""
        with self.changed:
            count = self.changed.wait_for(self._backlog, timeout and min(timeout, threading.TIMEOUT_MAX))
        return sum(self._deliver_one() for _ in range(count)) > 0

    @property
    def is_attached(self) -> bool:
        """Whether an event loop delivers the messages."""
        return self._sockets is not None

    def attach(self, hub: Any) -> None:
        """Lets kombu's event loop deliver the messages."""
        with self.changed:
            if self._sockets is None:
                self._sockets = socket.socketpair()
            self._hub = hub
            hub.add_reader(self._sockets[0].fileno(), self._on_readable)
            self.wake()

    def _on_readable(self) -> None:
        # Deliver one message per loop iteration: Celery acknowledges between iterations, and its solo pool
        # runs the whole task in the callback.
        self._deliver_one()
        with self.changed:
            if self._sockets is not None and self._is_readable and not self._backlog():
                self._is_readable = False
                self._sockets[0].recv(1)

    def detach(self, *, is_forked: bool = False) -> None:
        """Undoes :meth:`attach`. A forked process only closes its copies of the sockets. It must not
        unregister them, because it shares the event loop's poller with its parent."""
        sockets, self._sockets, self._is_readable = self._sockets, None, False
        if sockets is not None:
            if not is_forked and sockets[0].fileno() in self._hub.readers:
                self._hub.remove_reader(sockets[0].fileno())
            for sock in sockets:
                sock.close()
