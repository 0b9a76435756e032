"""Accepts clients' TCP connections with little overhead.

Short-lived programs connect very often. A trio listener takes a pass of the event loop
and several objects for each connection. Here the node's poller reports connections, several at once if they
come together.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final, NoReturn, Protocol, runtime_checkable

import trio

from quorate.router.links.dialing import format_os_error, set_dead_peer_timeout
from quorate.router.links.network import Poller, host_of
from quorate.shards.logs import log
from quorate.shards.runtime.process.faults import ErrorBoundary
from quorate.shards.storage.store.forks import cancel_close_in_children, close_in_children

_ACTIVITY: Final = "accepting a connection"
ACCEPT_BATCH_MAX: Final = 128
"""The maximum number of connections that are accepted before the node does other work. It must not be too
low. A busy node starts a round only every ``INTERVAL_MAX_S`` (see
``shards/runtime/process/round_pacing.py``), and must quickly accept all clients of another node that
stops."""
PAUSE_S: Final = 0.1
"""The seconds to wait before retrying when ``accept`` fails, usually because the process is out of file
descriptors."""
_TCP_NOTSENT_LOWAT: Final[int | None] = getattr(socket, "TCP_NOTSENT_LOWAT", None)
_UNSENT_BYTES: Final = 16 * 1024
"""A socket accepts no more data while this many bytes are waiting to be sent. trio's streams use the same
limit."""
Accept = Callable[[Any, str], object]
"""A callback for a new connection. It gets the connected stream and the peer's host."""


@runtime_checkable
class _HasSocket(Protocol):
    """A listener on a socket of the operating system."""

    socket: trio.socket.SocketType


class AcceptedStream:
    """An accepted connection, for a :class:`~quorate.router.links.link.SocketLink`."""

    __slots__ = ("_raw",)

    def __init__(self, raw: socket.socket) -> None:
        self._raw: Final = raw

    @property
    def socket(self) -> AcceptedStream:
        """Returns ``self``, because this object also implements the socket methods."""
        return self

    def fileno(self) -> int:
        """The socket's descriptor; -1 once it is closed."""
        return self._raw.fileno()

    def getpeername(self) -> Any:
        """The address of the other end. Raises ``OSError``."""
        return self._raw.getpeername()

    def setsockopt(self, level: int, option: int, value: int, /) -> None:
        """Sets an option of the socket. Raises ``OSError``."""
        self._raw.setsockopt(level, option, value)

    def shutdown(self, how: int, /) -> None:
        """Shuts down one or both directions of the connection, like ``socket.shutdown``. Raises
        ``OSError``."""
        self._raw.shutdown(how)

    def close(self) -> None:
        """Closes the socket. Tasks that wait for it get ``trio.ClosedResourceError``."""
        if self._raw.fileno() >= 0:
            trio.lowlevel.notify_closing(self._raw)
            self._raw.close()


async def accept_all(listener: trio.abc.Listener[Any], poller: Poller | None, accept: Accept) -> NoReturn:
    """Accepts connections until cancelled, then closes the listener. If there is a ``poller`` and the
    listener uses TCP, ``accept`` gets each connection as an :class:`AcceptedStream`. Otherwise it gets the
    listener's own stream type."""
    async with listener:
        if poller is not None and isinstance(listener, _HasSocket):
            with _duplicate_socket(listener) as raw:
                while True:
                    await _warn_and_pause(await _accept_polled(raw, poller, accept))
        while True:
            try:
                stream = await listener.accept()
            except OSError as error:
                await _warn_and_pause(error)
            else:
                with ErrorBoundary(_ACTIVITY, stream.socket.close):
                    set_dead_peer_timeout(stream)
                    accept(stream, host_of(stream))


async def _warn_and_pause(error: OSError) -> None:
    log.warning("client connections cannot be accepted now", reason=format_os_error(error))
    await trio.sleep(PAUSE_S)


@contextmanager
def _duplicate_socket(listener: _HasSocket) -> Iterator[socket.socket]:
    """Yields a duplicate of the listening socket, as a non-blocking standard library socket."""
    raw = socket.socket(fileno=os.dup(listener.socket.fileno()))
    close_in_children(raw.close)
    try:
        raw.setblocking(False)
        yield raw
    finally:
        cancel_close_in_children(raw.close)
        raw.close()


async def _accept_polled(raw: socket.socket, poller: Poller, accept: Accept) -> OSError:
    """Accepts connections as the poller reports them, and passes each to the callback ``accept``. Runs until
    the listening socket fails, and returns that error."""
    failed = trio.Event()
    errors: list[OSError] = []

    def on_readable() -> None:
        for _ in range(ACCEPT_BATCH_MAX):
            try:
                accepted, address = raw.accept()
            except BlockingIOError:
                return
            except OSError as error:
                errors.append(error)
                failed.set()
                poller.forget(raw.fileno())
                return
            with ErrorBoundary(_ACTIVITY, accepted.close):
                accepted.setblocking(False)
                with suppress(OSError):  # May fail if the client has already disconnected.
                    accepted.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    if _TCP_NOTSENT_LOWAT is not None:
                        accepted.setsockopt(socket.IPPROTO_TCP, _TCP_NOTSENT_LOWAT, _UNSENT_BYTES)
                set_dead_peer_timeout(accepted)
                accept(AcceptedStream(accepted), str(address[0]))

    poller.watch(raw.fileno(), on_readable)
    try:
        await failed.wait()
    finally:
        if not errors:
            poller.forget(raw.fileno())
    return errors[0]
