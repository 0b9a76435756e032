"""A workload that checks that a counter map applies each addition exactly once."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from itertools import pairwise
from typing import Any

from quorate.bench.verify.workloads.histories import (
    History,
    HistoryViolation,
    attempt,
    check_increments,
    complete,
)
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.bench.verify.workloads.workload import LIMITS_MS, Workload
from quorate.primitives.types.counter_map.handle import CounterMap
from quorate.router.client.openers import Openers


class CounterMapWorkload(Workload):
    """Increments some keys, and checks that each increment takes effect exactly once. Applies every kind of
    change to other keys, and leaves those results to the history checker. At the end, checks that all ways of
    listing the map agree."""

    NAME = "counter-map"
    IS_RECORDED = True

    def __init__(self, name: str = "counts", *, keys: int = 3) -> None:
        super().__init__(name)
        self._histories_by_key = {f"counted {number}": History() for number in range(keys)}
        self._changed = [f"changed {number}" for number in range(keys)]

    async def call(self, client: Openers, runtime: Runtime) -> None:
        numbers = client.counter_map(self.name, pinned=True)
        if runtime.random.randrange(2):
            await attempt(runtime, runtime.random.choice(LIMITS_MS), self._pick_call(numbers, runtime))
            return
        key = runtime.random.choice(list(self._histories_by_key))
        history = self._histories_by_key[key]
        if runtime.random.randrange(4):
            operation = history.begin(runtime, f"increment {key}", writes=True)
            limit_ms = runtime.random.choice(LIMITS_MS)
            await complete(operation, runtime, lambda: numbers.increment(key), lambda value: value, limit_ms)
        else:
            operation = history.begin(runtime, f"get {key}", writes=False)
            await complete(operation, runtime, lambda: numbers.get(key), lambda value: value)

    def _pick_call(self, numbers: CounterMap, runtime: Runtime) -> Callable[[], Awaitable[Any]]:
        key = runtime.random.choice(self._changed)
        old, new = runtime.random.randrange(3), runtime.random.randrange(3)
        return runtime.random.choice(
            (
                partial(numbers.set, key, new),
                partial(numbers.add, key, new - old),
                partial(numbers.get_and_add, key, new),
                partial(numbers.compare_and_set, key, old, new),
                partial(numbers.compare_and_set, key, old, new),
                partial(numbers.discard, key, new + 1),
                partial(numbers.remove, key),
                partial(numbers.contains, key),
                partial(numbers.get, key),
            )
        )

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        numbers = client.counter_map(self.name, pinned=True)
        for key in self._changed:
            await numbers.get(key)
        counts = dict([item async for item in numbers.items()])
        ranked = [item async for item in numbers.most_common()]
        is_ordered = all(first[1] >= second[1] for first, second in pairwise(ranked))
        if dict(ranked) != counts or len(ranked) != len(counts) or not is_ordered:
            raise HistoryViolation(f"{self.name}: {ranked} by number, but {counts} by key")
        size, total = await numbers.size(), await numbers.total()
        if (size, total) != (len(counts), sum(counts.values())):
            raise HistoryViolation(f"{self.name}: size {size} and total {total}, but it has {counts}")
        for key, history in self._histories_by_key.items():
            check_increments(f"{self.name}, {key}", history.operations, counts.get(key, 0))
