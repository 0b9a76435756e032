"""Waits for all sockets of a simulated node together; see
:class:`quorate.router.links.poller.SystemPoller`."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping
from random import Random
from typing import Any, Final

import trio

from quorate.bench.verify.streams.sockets import SimSocket
from quorate.primitives.errors import InvariantViolation


class SimPoller:
    """The :class:`~quorate.router.links.network.Poller` of a simulated node. It calls the callbacks of ready
    sockets in random order."""

    def __init__(self, sockets: Mapping[int, SimSocket], random: Random) -> None:
        self._sockets: Final = sockets
        self._random: Final = random
        self._watched: Final[dict[int, tuple[SimSocket, Callable[[], None]]]] = {}
        self._calls: Final[deque[tuple[Callable[..., object], tuple[Any, ...]]]] = deque()
        self._woken = False
        self._waiter: trio.lowlevel.Task | None = None
        self._waits_for_wake = False
        """Whether the waiting task waits only for :meth:`wake`."""

    def watch(self, fd: int, arrived: Callable[[], None], /) -> None:
        if fd in self._watched:
            raise InvariantViolation(
                f"descriptor {fd} is watched twice: its previous socket was not forgotten"
            )
        socket = self._sockets[fd]
        self._watched[fd] = socket, arrived
        socket.watcher = self._on_readable
        if socket.is_readable:
            self._on_readable()

    def forget(self, fd: int, /) -> None:
        self._watched.pop(fd)[0].watcher = None

    async def wait(self) -> None:
        if self._woken or any(socket.is_readable for socket, _ in self._watched.values()):
            await trio.lowlevel.checkpoint()
        else:
            await self._park(at_door=False)

    async def wait_for_wake(self) -> None:
        if self._woken:
            await trio.lowlevel.checkpoint()
        else:
            await self._park(at_door=True)

    def run_callbacks(self) -> None:
        ready = [arrived for socket, arrived in self._watched.values() if socket.is_readable]
        if self._woken:
            self._woken = False
            ready.append(self._run_queued_calls)
        self._random.shuffle(ready)
        for arrived in ready:
            arrived()

    def wake(self) -> None:
        self._woken = True
        self._resume_waiter()

    def run_sync_soon(self, call: Callable[..., object], *args: Any) -> None:
        self._calls.append((call, args))
        self.wake()

    def close(self) -> None:
        still_watched = [socket.name for socket, _ in self._watched.values() if socket.descriptor >= 0]
        if still_watched:
            raise InvariantViolation(f"still watched at the end: {', '.join(still_watched)}")

    def _run_queued_calls(self) -> None:
        while self._calls:
            call, args = self._calls.popleft()
            call(*args)

    def _on_readable(self) -> None:
        if not self._waits_for_wake:
            self._resume_waiter()

    def _resume_waiter(self) -> None:
        if self._waiter is not None:
            task, self._waiter = self._waiter, None
            trio.lowlevel.reschedule(task)

    async def _park(self, *, at_door: bool) -> None:
        def abort(_: object) -> trio.lowlevel.Abort:
            self._waiter = None
            return trio.lowlevel.Abort.SUCCEEDED

        self._waiter, self._waits_for_wake = trio.lowlevel.current_task(), at_door
        try:
            await trio.lowlevel.wait_task_rescheduled(abort)
        finally:
            self._waits_for_wake = False
