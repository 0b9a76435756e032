"""Workloads for sorted maps. One tests searches by key order. The other appends jobs and pops them."""

from __future__ import annotations

from typing import Any, Final

from quorate.bench.verify.workloads.histories import HistoryViolation, attempt
from quorate.bench.verify.workloads.queue import QueueWorkload
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.bench.verify.workloads.workload import LIMITS_MS, Workload
from quorate.primitives.types.sorted_map.handle import SortedMap
from quorate.router.client.openers import Openers

ENDS: Final = {"first": False, "last": True, "pop_first": False, "pop_last": True}
"""The methods that return an entry from one end of the map. The value is True for the last entry, and False
for the first."""
NEIGHBOURS: Final = {
    "floor": lambda neighbour, key: neighbour <= key,
    "ceiling": lambda neighbour, key: neighbour >= key,
    "lower": lambda neighbour, key: neighbour < key,
    "higher": lambda neighbour, key: neighbour > key,
}
"""Maps each neighbour search method to a predicate. The predicate checks the returned key against the key
that was searched for."""


class SortedMapWorkload(Workload):
    """Adds and removes entries, and finds them by key order. Each value is written only once. So a value must
    never be returned with another key, or after it was popped."""

    NAME = "sorted-map"
    IS_RECORDED = True

    def __init__(self, name: str = "ranks", *, keys: int = 5) -> None:
        super().__init__(name)
        self._keys: Final = [f"k{number}" for number in range(keys)]
        self._written: dict[int, str] = {}
        """The key under which each value was written."""
        self._popped: dict[int, int] = {}
        """Maps each popped value to the end time of the call that popped it."""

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
            item = await attempt(runtime, limit_ms, lambda: self._find(entries, op, key))
            if item is not None:
                self._check(op, key, item, begun_ms)
                if op.startswith("pop"):
                    self._popped[item[1]] = runtime.now_ms()

    async def _find(self, entries: SortedMap, op: str, key: str) -> Any:
        method = getattr(entries, op)
        return await (method() if op in ENDS else method(key))

    def _check(self, op: str, key: str, item: tuple[Any, Any], begun_ms: int) -> None:
        item_key, value = item
        if self._written.get(value) != item_key:
            raise HistoryViolation(f"{self.name}: {op} returned {item}, which was never written")
        if op in NEIGHBOURS and not NEIGHBOURS[op](item_key, key):
            raise HistoryViolation(f"{self.name}: {op}({key}) returned {item_key}")
        if self._popped.get(value, begun_ms) < begun_ms:
            raise HistoryViolation(f"{self.name}: {op} returned {item}, which had been popped")

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        entries = client.sorted_map(self.name)
        items = [item async for item in entries.items()]
        backwards = [item async for item in entries.range(reverse=True)]
        if items != sorted(items) or items != backwards[::-1] or len(items) != await entries.size():
            raise HistoryViolation(f"{self.name}: lists {items}, and backwards {backwards}")
        for stored_item in items:
            self._check("items", "", stored_item, runtime.now_ms())


class AppendedWorkload(QueueWorkload):
    """Uses a sorted map as a queue: appends jobs under generated keys, and pops them from the front. Each job
    must be delivered at most once, and in the order of the appends."""

    NAME = "appended"
    IS_RECORDED = False
    OFFER_SIZES = (1,)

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

    async def _pop_first(self, client: Openers, *, wait: bool) -> int | None:
        item: Any = await client.sorted_map(self.name).pop_first()
        return None if item is None else int(item[1])
