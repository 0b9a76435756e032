"""A network from which a test can disconnect a node while the node's process keeps running."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable, Sequence
from selectors import EVENT_READ
from typing import Any, Final

import trio

from quorate.router.links.dialing import NO_ANSWER
from quorate.router.links.network import CONNECT_S, SYSTEM, NetworkStream, Poller
from quorate.router.links.poller import SystemPoller


class SeverableNetwork:
    """The operating system's network, which :meth:`cut` can disconnect.

    During a cut, no byte arrives or leaves. Connections stay open and silent, as if every packet were lost,
    and dialling gets no answer. After :meth:`reconnect`, the bytes that were sent during the cut arrive, as
    if TCP had retransmitted them.
    """

    def __init__(self) -> None:
        self._reconnected: trio.Event | None = None
        """The event that is set when the current cut ends; None while the network is not cut."""
        self._pollers: Final[list[_PausablePoller]] = []

    def cut(self) -> None:
        if self._reconnected is None:
            self._reconnected = trio.Event()
            for poller in self._pollers:
                poller.pause()

    def reconnect(self) -> None:
        if self._reconnected is not None:
            self._reconnected.set()
            self._reconnected = None
            for poller in self._pollers:
                poller.resume()

    async def connected(self) -> None:
        """Waits until the node is not cut off."""
        while self._reconnected is not None:
            await self._reconnected.wait()

    # --- See quorate.router.links.network.Network -----------------------------------------------------------

    def writev(self, descriptor: int, parts: Sequence[memoryview], /) -> int:
        if self._reconnected is not None:
            raise BlockingIOError
        return os.writev(descriptor, parts)

    def read(self, descriptor: int, size: int, /) -> bytes:
        if self._reconnected is not None:
            raise BlockingIOError
        return os.read(descriptor, size)

    async def wait_readable(self, descriptor: int, /) -> None:
        await self.connected()
        await SYSTEM.wait_readable(descriptor)

    async def wait_writable(self, descriptor: int, /) -> None:
        await self.connected()
        await SYSTEM.wait_writable(descriptor)

    def new_poller(self) -> Poller:
        poller = _PausablePoller()
        self._pollers.append(poller)
        return poller

    async def dial(self, host: str, port: int) -> NetworkStream:
        if self._reconnected is not None:
            await trio.sleep(CONNECT_S)
            raise TimeoutError(errno.ETIMEDOUT, NO_ANSWER)
        return await SYSTEM.dial(host, port)

    async def listen(self, host: str, port: int) -> Sequence[trio.abc.Listener[Any]]:
        return [_Listener(one, self) for one in await SYSTEM.listen(host, port)]


class _Listener(trio.abc.Listener[Any]):
    """A listener that holds back accepted connections while the network is cut. A port that polls its
    ``socket`` instead gets the same from the paused poller."""

    def __init__(self, listener: Any, network: SeverableNetwork) -> None:
        self._listener: Final = listener
        self._network: Final = network
        self.socket: Final = listener.socket

    async def accept(self) -> Any:
        stream = await self._listener.accept()
        await self._network.connected()
        return stream

    async def aclose(self) -> None:
        await self._listener.aclose()


class _PausablePoller(SystemPoller):
    """A poller that reports no sockets while it is paused, since sockets with unread data would otherwise
    wake the node endlessly. It still handles wake-ups from other threads."""

    __slots__ = ("_paused",)

    def __init__(self) -> None:
        self._paused: dict[int, Callable[[], None]] | None = None
        """While paused: the callback of each socket, by file descriptor. None when not paused."""
        super().__init__()

    def watch(self, fd: int, arrived: Callable[[], None], /, events: int = EVENT_READ) -> None:
        if self._paused is None:
            super().watch(fd, arrived, events)
        else:
            self._paused[fd] = arrived

    def forget(self, fd: int) -> None:
        if self._paused is None:
            super().forget(fd)
        else:
            del self._paused[fd]

    def pause(self) -> None:
        """Stops reporting sockets."""
        paused = {fd: on_readable for fd, on_readable in self._callbacks.items() if fd != self.wakeup_read_fd}
        for fd in paused:
            super().forget(fd)
        self._paused = paused

    def resume(self) -> None:
        """Resumes reporting sockets, including those that became readable during the pause."""
        paused, self._paused = self._paused or {}, None
        for fd, on_readable in paused.items():
            super().watch(fd, on_readable)
