"""Runs the timers of many clients with one trio deadline.

If each client had its own deadline, it would pay for a cancel scope, an exception and a task switch at each
expiry.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from heapq import heappop, heappush
from itertools import count
from typing import Final

import trio

from quorate.router.interrupts import uninterrupted


@uninterrupted
class Timers:
    """A set of timers that run on trio's clock. Each timer calls a function when it expires. Timers fire only
    while a task is running :meth:`run`."""

    def __init__(self) -> None:
        self._heap: Final[list[tuple[float, int]]] = []
        """A heap of (deadline, timer number), which may still include cancelled timers."""
        self._pending: Final[dict[int, Callable[[], None]]] = {}
        self._numbers: Final = count(1)
        self._now: Final = trio.lowlevel.current_clock().current_time
        self._sleep_scope: trio.CancelScope | None = None

    def start(self, seconds: float, expire: Callable[[], None]) -> int:
        """Starts a timer that calls ``expire`` after ``seconds``. That function must neither block nor raise.
        Returns the timer's number."""
        heap, pending = self._heap, self._pending
        if len(heap) > 4 * len(pending) + 16:
            heap[:] = sorted(timer for timer in heap if timer[1] in pending)
        deadline, number = self._now() + seconds, next(self._numbers)
        pending[number] = expire
        heappush(heap, (deadline, number))
        while heap[0][1] not in pending:  # Drop cancelled timers now: waking up for them would cost more.
            heappop(heap)
        if self._sleep_scope is not None and heap[0][0] != self._sleep_scope.deadline:
            self._sleep_scope.deadline = heap[0][0]
        return number

    def cancel(self, number: int) -> None:
        """Stops a timer, unless it has expired."""
        self._pending.pop(number, None)

    async def run(self) -> None:
        """Serves the timers until cancelled. Another task may then take over."""
        heap, pending = self._heap, self._pending
        while True:
            with trio.move_on_at(heap[0][0] if heap else math.inf) as self._sleep_scope:
                await trio.sleep_forever()
            self._sleep_scope, now, due = None, self._now(), []
            while heap and (heap[0][0] <= now or heap[0][1] not in pending):
                due.append(heappop(heap)[1])
            for number in due:
                expire = pending.pop(number, None)
                if expire is not None:
                    expire()
