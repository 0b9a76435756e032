"""Sorted maps: their order, and jobs that are appended and popped."""

from __future__ import annotations

from typing import Any, Final

from quorate.bench.verify.workloads.histories import HistoryViolation, attempt
from quorate.bench.verify.workloads.queue import QueueWorkload
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.bench.verify.workloads.workload import LIMITS_MS, Workload
from quorate.primitives.types.sorted_map.handle import SortedMap
from quorate.router.client.openers import Openers

ENDS: Final = {"first": False, "last": True, "pop_first": False, "pop_last": True}
"""Maps each method that returns the first or last entry to whether it returns the last."""
NEIGHBOURS: Final = {
    "floor": lambda found, key: found <= key,
    "ceiling": lambda found, key: found >= key,
    "lower": lambda found, key: found < key,
    "higher": lambda found, key: found > key,
}
"""For each neighbour search: the condition that the returned key must meet, relative to the key searched
for."""


class SortedMapWorkload(Workload):
    """Entries that come and go, and are found by their order. Each value is written once, so none may be
    returned for another key, or after it was popped."""

    NAME = "sorted-map"
    IS_RECORDED = True

    def __init__(self, name: str = "ranks", *, keys: int = 5) -> None:
        super().__init__(name)
        self._keys: Final = [f"k{number}" for number in range(keys)]
        self._written: dict[int, str] = {}
        """The key under which each value was written."""
        self._popped: dict[int, int] = {}
        """By value: the time at which the call that popped it ended."""

    async def call(self, client: Openers, runtime: Runtime) -> None:
        entries = client.sorted_map(self.name)
        random = runtime.random
        key, limit_ms = random.choice(self._keys), random.choice(LIMITS_MS)
        kind = random.randrange(10)
        if kind < 4:
            value = len(self._written) + 1
            self._written[value] = key
            await attempt(runtime, limit_ms, lambda: entries.put(key, value))
        elif kind == 4:
            await attempt(runtime, limit_ms, lambda: entries.remove(key))
        else:
            op = random.choice([*ENDS, *NEIGHBOURS])
            begun_ms = runtime.now_ms()
            found = await attempt(runtime, limit_ms, lambda: self._find(entries, op, key))
            if found is not None:
                self._check(op, key, found, begun_ms)
                if op.startswith("pop"):
                    self._popped[found[1]] = runtime.now_ms()

    async def _find(self, entries: SortedMap, op: str, key: str) -> Any:
        method = getattr(entries, op)
        return await (method() if op in ENDS else method(key))

    def _check(self, op: str, key: str, found: tuple[Any, Any], begun_ms: int) -> None:
        at, value = found
        if self._written.get(value) != at:
            raise HistoryViolation(f"{self.name}: {op} returned {found}, which was never written")
        if op in NEIGHBOURS and not NEIGHBOURS[op](at, key):
            raise HistoryViolation(f"{self.name}: {op}({key}) returned {at}")
        if self._popped.get(value, begun_ms) < begun_ms:
            raise HistoryViolation(f"{self.name}: {op} returned {found}, which had been popped")

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        entries = client.sorted_map(self.name)
        there = [item async for item in entries.items()]
        backwards = [item async for item in entries.range(reverse=True)]
        if there != sorted(there) or there != backwards[::-1] or len(there) != await entries.size():
            raise HistoryViolation(f"{self.name}: lists {there}, and backwards {backwards}")
        for found in there:
            self._check("items", "", found, runtime.now_ms())


class AppendedWorkload(QueueWorkload):
    """Jobs under generated keys: appended, and popped from the front. Each is delivered at most once, and in
    the order of the calls."""

    NAME = "appended"
    IS_RECORDED = False
    OFFERED = (1,)

    def __init__(self, name: str = "appended") -> None:
        super().__init__(name)

    async def call(self, client: Openers, runtime: Runtime) -> None:
        if runtime.random.randrange(9) < 5:
            await self._offer(client, runtime)
        else:
            await self._take(client, runtime, wait=False)

    async def _append(self, client: Openers, elements: list[int]) -> None:
        jobs = client.sorted_map(self.name)
        for element in elements:
            await jobs.append("job-", element)

    async def _shift(self, client: Openers, *, wait: bool) -> int | None:
        found: Any = await client.sorted_map(self.name).pop_first()
        return None if found is None else int(found[1])
