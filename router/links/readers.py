"""Reads the connections of many clients in one trio task."""

from __future__ import annotations

import os
import select
import selectors
from collections.abc import Callable
from contextlib import closing
from typing import Final

import trio

from quorate.router.links.poller import Epoll, SelectorEpoll

_EPOLL: Final[Callable[[], Epoll]] = getattr(select, "epoll", SelectorEpoll)


class Readers:
    """Calls back for readable sockets, in a system task that runs while there are any."""

    def __init__(self) -> None:
        self._epoll: Epoll
        self._scope: trio.CancelScope
        self._watching: Final[dict[int, Callable[[], None]]] = {}
        self._process: Final = os.getpid()

    def watch(self, fd: int, arrived: Callable[[], None], /) -> None:
        """Calls ``arrived`` whenever ``fd`` is readable. It must neither block nor raise."""
        if not self._watching:
            # A client in another system task still needs its answers while the run ends.
            self._epoll, self._scope = _EPOLL(), trio.CancelScope(shield=True)
            trio.lowlevel.spawn_system_task(self._run, self._epoll, self._scope)
        self._epoll.register(fd, selectors.EVENT_READ)
        self._watching[fd] = arrived

    def forget(self, fd: int, /) -> None:
        """Stops watching ``fd``. Call this before closing it."""
        if self._process == os.getpid():  # A forked child shares the selector with its parent.
            self._epoll.unregister(fd)
        del self._watching[fd]
        if not self._watching:
            self._scope.cancel()

    async def _run(self, epoll: Epoll, scope: trio.CancelScope) -> None:
        watching = self._watching
        with closing(epoll), scope:
            while True:
                await trio.lowlevel.wait_readable(epoll.fileno())
                for fd, _ in epoll.poll(0, len(watching) + 1):
                    arrived = watching.get(fd)
                    if arrived is not None:  # Another callback may have removed it.
                        arrived()
