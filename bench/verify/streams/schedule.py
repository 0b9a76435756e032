"""Makes trio deterministic: the same seed gives the same run, in any process.

Trio has three sources of nondeterminism. It runs tasks in random order. It breaks ties between deadlines by
object address. It cancels the tasks of a scope in set iteration order. Trio has a switch that makes the task
order deterministic. During a run, this module patches trio to order deadlines and cancellations too.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from heapq import heappush
from itertools import count
from random import Random
from typing import Any, Final

import trio
from trio._core import _run
from trio.testing import MockClock

from quorate.bench.verify.world.clock import Heap

_ROUNDING: Final = 1e-6
"""A tolerance, in milliseconds, for floating-point error. When the clock jumps to a deadline, it may land up
to this much too early."""


class _OrderedSet(dict[Any, None]):
    """A set that preserves insertion order."""

    def add(self, member: Any) -> None:
        """Appends the element unless it is present."""
        self.setdefault(member)

    def remove(self, member: Any) -> None:
        """Removes the element. Raises KeyError if it is missing."""
        del self[member]

    def discard(self, member: Any) -> None:
        """Removes the element if it is present."""
        self.pop(member, None)


@contextmanager
def _deterministic_trio(random: Random) -> Iterator[None]:
    run: Any = _run  # Trio's internals are not typed.
    numbers = count()
    original_post_init = run.CancelStatus.__attrs_post_init__
    originals = run._ALLOW_DETERMINISTIC_SCHEDULING, run._r, run.Deadlines.add

    def add(deadlines: Any, deadline: float, scope: trio.CancelScope) -> None:
        heappush(deadlines._heap, (deadline, next(numbers), scope))
        deadlines._active += 1

    def ordered_post_init(status: Any) -> None:
        status._children, status._tasks = _OrderedSet(), _OrderedSet()
        original_post_init(status)

    run._ALLOW_DETERMINISTIC_SCHEDULING, run._r, run.Deadlines.add = True, random, add
    run.CancelStatus.__attrs_post_init__ = ordered_post_init
    try:
        yield
    finally:
        run._ALLOW_DETERMINISTIC_SCHEDULING, run._r, run.Deadlines.add = originals
        run.CancelStatus.__attrs_post_init__ = original_post_init


def run_deterministically(random: Random, heap: TrioHeap, main: Callable[[], Awaitable[None]]) -> None:
    """Runs ``main`` on trio, using the simulated clock of ``heap``. ``random`` decides the order in which
    tasks run."""
    with _deterministic_trio(random):
        trio.run(main, clock=heap.clock)


class TrioHeap(Heap):
    """An event heap like the one in ``quorate.bench.verify.world``, but driven by trio's mock clock. That
    clock jumps forward whenever all tasks are waiting. :meth:`run` runs the events."""

    __slots__ = ("_sleep_scope", "clock")

    def __init__(self) -> None:
        self.clock: Final = MockClock(autojump_threshold=0)
        self._sleep_scope: trio.CancelScope | None = None
        super().__init__()

    @property
    def now_ms(self) -> int:
        """Whole milliseconds since the run began."""
        return int(self.clock.current_time() * 1000 + _ROUNDING)

    @now_ms.setter
    def now_ms(self, now_ms: int) -> None:
        """Ignores the assignment, because the time comes from trio's clock."""

    def at(self, when_ms: int, action: Callable[[], None]) -> None:
        super().at(when_ms, action)
        if self._sleep_scope is not None:
            self._sleep_scope.deadline = min(self._sleep_scope.deadline, max(when_ms, self.now_ms) / 1000)

    async def run(self) -> None:
        """Runs each event when it is due, until cancelled."""
        while True:
            self.run_until(self.now_ms)
            due = self._events[0][0] / 1000 if self._events else float("inf")
            with trio.CancelScope(deadline=due) as self._sleep_scope:
                await trio.sleep_forever()
            self._sleep_scope = None
