"""Accepts the TCP connections of clients with few steps.

Programs that run only for a moment connect again and again. A listener of trio takes a pass of the event loop
and several objects for each connection. Here the node's poller reports connections, several at once if they
come together.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final, NoReturn

import trio

from quorate.router.links.dialing import limit_silence, plain_reason
from quorate.router.links.network import Poller, host_of
from quorate.shards.logs import log
from quorate.shards.runtime.process.faults import Contained
from quorate.shards.storage.store.forks import close_in_children, keep_in_children

_WHAT: Final = "accepting a connection"
AT_ONCE: Final = 16
"""Connections that are accepted before the node does other work. A busy node starts a round only every
``INTERVAL_MAX_S`` of ``shards/runtime/process/round_pacing.py``, and must take in the clients of a node that
stops."""
PAUSE_S: Final = 0.1
"""When the system cannot accept a connection, mostly for want of descriptors, the node tries again after this
time."""
_UNSENT: Final[int | None] = getattr(socket, "TCP_NOTSENT_LOWAT", None)
_UNSENT_BYTES: Final = 16 * 1024
"""A socket takes no more while so much waits to be sent, as with streams of trio."""
Accept = Callable[[Any, str], object]
"""Takes a connected stream, and the host at its other end."""


class AcceptedStream:
    """An accepted connection, for a :class:`~quorate.router.links.link.SocketLink`."""

    __slots__ = ("_raw",)

    def __init__(self, raw: socket.socket) -> None:
        self._raw: Final = raw

    @property
    def socket(self) -> AcceptedStream:
        """This object, which is its own socket."""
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
        """Ends the directions that ``how`` names. Raises ``OSError``."""
        self._raw.shutdown(how)

    def close(self) -> None:
        """Closes the socket. Tasks that wait for it get ``trio.ClosedResourceError``."""
        if self._raw.fileno() >= 0:
            trio.lowlevel.notify_closing(self._raw)
            self._raw.close()


async def accept_all(listener: trio.abc.Listener[Any], poller: Poller | None, accept: Accept) -> NoReturn:
    """Accepts connections until cancelled, then closes the listener. With a ``poller``, connections of a TCP
    listener come as :class:`AcceptedStream`, else as the listener's own streams."""
    async with listener:
        if poller is not None and isinstance(listener, trio.SocketListener):
            with _copy(listener) as raw:
                while True:
                    await _pause(await _accept_polled(raw, poller, accept))
        while True:
            try:
                stream = await listener.accept()
            except OSError as error:
                await _pause(error)
            else:
                with Contained(_WHAT, stream.socket.close):
                    limit_silence(stream)
                    accept(stream, host_of(stream))


async def _pause(error: OSError) -> None:
    log.warning("client connections cannot be accepted now", reason=plain_reason(error))
    await trio.sleep(PAUSE_S)


@contextmanager
def _copy(listener: trio.SocketListener) -> Iterator[socket.socket]:
    """The listening socket as one of the standard library."""
    raw = socket.socket(fileno=os.dup(listener.socket.fileno()))
    close_in_children(raw.close)
    try:
        raw.setblocking(False)
        yield raw
    finally:
        keep_in_children(raw.close)
        raw.close()


async def _accept_polled(raw: socket.socket, poller: Poller, accept: Accept) -> OSError:
    """Accepts connections until the system refuses one, and returns the error."""
    failed = trio.Event()
    errors: list[OSError] = []

    def arrived() -> None:
        for _ in range(AT_ONCE):
            try:
                accepted, address = raw.accept()
            except BlockingIOError:
                return
            except OSError as error:
                errors.append(error)
                failed.set()
                poller.forget(raw.fileno())
                return
            with Contained(_WHAT, accepted.close):
                accepted.setblocking(False)
                with suppress(OSError):  # On some systems it fails if the client has gone already.
                    accepted.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    if _UNSENT is not None:
                        accepted.setsockopt(socket.IPPROTO_TCP, _UNSENT, _UNSENT_BYTES)
                limit_silence(accepted)
                accept(AcceptedStream(accepted), str(address[0]))

    poller.watch(raw.fileno(), arrived)
    try:
        await failed.wait()
    finally:
        if not errors:
            poller.forget(raw.fileno())
    return errors[0]
