"""A workload that adds and removes the elements of a sorted set, and finds them by their order."""

from __future__ import annotations

from typing import Any

from quorate.bench.verify.workloads.histories import HistoryViolation, attempt
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.bench.verify.workloads.set import SetWorkload
from quorate.bench.verify.workloads.sorted_map import ENDS, NEIGHBOURS
from quorate.bench.verify.workloads.workload import LIMITS_MS
from quorate.primitives.types.sorted_set.handle import SortedSet
from quorate.router.client.openers import Openers


class SortedSetWorkload(SetWorkload):
    """Adds and removes elements like the set workload. Also pops elements from both ends, and searches for
    neighbours."""

    NAME = "sorted-set"

    def __init__(self, name: str = "ranked", *, elements: int = 5) -> None:
        super().__init__(name, elements=elements)

    def _open(self, client: Openers) -> SortedSet:
        return client.sorted_set(self.name)

    async def call(self, client: Openers, runtime: Runtime) -> None:
        if runtime.random.randrange(3):
            await super().call(client, runtime)
            return
        handle, random = self._open(client), runtime.random
        element, op = random.choice(list(self._counts)), random.choice([*ENDS, *NEIGHBOURS])
        pops = op.startswith("pop")
        has_returned = False

        async def find() -> Any:
            nonlocal has_returned
            method = getattr(handle, op)
            result = await (method() if op in ENDS else method(element))
            has_returned = True
            return result

        # Until its outcome is known, a pop may have removed any element.
        for counts in self._counts.values():
            counts.perhaps_removed += pops
        result = await attempt(runtime, random.choice(LIMITS_MS), find)
        is_known = result is None or result in self._counts
        if not is_known or (result is not None and op in NEIGHBOURS and not NEIGHBOURS[op](result, element)):
            raise HistoryViolation(f"{self.name}: {op}({element}) returned {result}")
        if pops and has_returned:
            for counts in self._counts.values():
                counts.perhaps_removed -= 1
            if result is not None:
                self._counts[result].removed += 1

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        await super().finish(client, runtime)
        elements = [element async for element in self._open(client)]
        backwards = [element async for element in self._open(client).range(reverse=True)]
        if elements != sorted(elements, key=str) or elements != backwards[::-1]:
            raise HistoryViolation(f"{self.name}: lists {elements}, and backwards {backwards}")
