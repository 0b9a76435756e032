"""A caller that uses many counters, and holds some locks for the whole run."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from quorate.bench.verify.world.clients import SimClient
from quorate.bench.verify.world.tasks import SimRuntime
from quorate.primitives.errors import InvariantViolation, SessionLost
from quorate.primitives.handles.holding import Held

COUNTERS_PER_LOCK: Final = 20
CALLS_PER_BATCH: Final = 100
PAUSES_MS: Final = (0, 10, 100, 1000)
"""Possible pauses between two batches of calls. They vary so that slots move both while busy and while
idle."""


class Keeper:
    """Holds locks while it repeatedly increments its own counters. ``names`` is the number of counters.
    ``is_calm`` means that the run has no faults. In that case every call must have a known outcome, and every
    lock must be held to the end."""

    def __init__(self, client: SimClient, runtime: SimRuntime, names: int, is_calm: bool) -> None:
        self._client: Final = client
        self._runtime: Final = runtime
        self._is_calm: Final = is_calm
        self._counts: Final = [0] * names
        """The last value of each counter."""
        self._unknown: Final = [0] * names
        """For each counter, how many increments have an unknown outcome."""
        self._held: Final[list[Held]] = []

    async def run(self, is_over: Callable[[], bool]) -> None:
        """Acquires the locks, and increments every counter once. Then keeps incrementing random counters
        until ``is_over()`` is true, and releases the locks."""
        runtime, names = self._runtime, len(self._counts)
        await runtime.together(
            [partial(self._acquire_lock, index) for index in range(0, names, COUNTERS_PER_LOCK)]
        )
        await runtime.together([partial(self._increment, index) for index in range(names)])
        while not is_over():
            chosen = runtime.random.sample(range(names), min(names, CALLS_PER_BATCH))
            await runtime.together([partial(self._increment, index) for index in chosen])
            await runtime.sleep_ms(runtime.random.choice(PAUSES_MS))
        await runtime.together([partial(self._release, held) for held in self._held])

    async def _acquire_lock(self, index: int) -> None:
        client = self._client
        name = f"kept/{client.number}/{index}"
        try:
            self._held.append(await client.lock(name).acquire())
        except SessionLost:
            if self._is_calm:
                raise

    async def _increment(self, index: int) -> None:
        name = f"counted/{self._client.number}/{index}"
        try:
            count = await self._client.counter(name).increment()
        except SessionLost:
            if self._is_calm:
                raise
            self._unknown[index] += 1
            return
        if not 0 < count - self._counts[index] <= 1 + self._unknown[index]:
            raise InvariantViolation(f"{name} went from {self._counts[index]} to {count}")
        self._unknown[index] -= count - self._counts[index] - 1
        self._counts[index] = count

    async def _release(self, held: Held) -> None:
        if not await held.release() and self._is_calm:
            raise InvariantViolation(f"{held!r} was lost in a run without faults")
