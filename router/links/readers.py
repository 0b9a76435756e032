"""Reads the connections of many clients in one trio task."""

from __future__ import annotations

import os
import selectors
from collections.abc import Callable
from typing import Final

import trio

from quorate.router.interrupts import uninterrupted
from quorate.router.links.poller import SYSTEM_EPOLL


@uninterrupted
class Readers:
    """Calls back for readable sockets, while a task is in :meth:`run`."""

    def __init__(self) -> None:
        self._epoll: Final = SYSTEM_EPOLL()
        self._watching: Final[dict[int, Callable[[], None]]] = {}
        self._process: Final = os.getpid()

    def watch(self, fd: int, arrived: Callable[[], None], /) -> None:
        """Calls ``arrived`` whenever ``fd`` is readable. It must neither block nor raise."""
        self._epoll.register(fd, selectors.EVENT_READ)
        self._watching[fd] = arrived

    def forget(self, fd: int, /) -> None:
        """Stops watching ``fd``. Call this before closing it."""
        if self._process == os.getpid():  # A forked child shares the selector with its parent.
            self._epoll.unregister(fd)
        del self._watching[fd]

    async def run(self) -> None:
        """Serves the sockets until cancelled. Another task may then take over."""
        epoll, watching = self._epoll, self._watching
        while True:
            await trio.lowlevel.wait_readable(epoll.fileno())
            for fd, _ in epoll.poll(0, len(watching) + 1):
                arrived = watching.get(fd)
                if arrived is not None:  # Another callback may have removed it.
                    arrived()

    def close(self) -> None:
        """Releases the selector. Call this when no socket is watched and :meth:`run` has ended."""
        self._epoll.close()
