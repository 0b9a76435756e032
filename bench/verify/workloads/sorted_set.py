"""Sorted sets, whose elements come and go, and are found by their order."""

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
    """Additions and removals as in a set, elements popped from both ends, and searches for neighbours."""

    NAME = "sorted-set"

    def __init__(self, name: str = "ranked", *, elements: int = 5) -> None:
        super().__init__(name, elements=elements)

    def _open(self, client: Openers) -> SortedSet:
        return client.sorted_set(self.name)

    async def call(self, client: Openers, runtime: Runtime) -> None:
        if runtime.random.randrange(3):
            await super().call(client, runtime)
            return
        of, random = self._open(client), runtime.random
        element, op = random.choice(list(self._known)), random.choice([*ENDS, *NEIGHBOURS])
        pops = op.startswith("pop")
        returned = False

        async def find() -> Any:
            nonlocal returned
            method = getattr(of, op)
            found = await (method() if op in ENDS else method(element))
            returned = True
            return found

        # Until its outcome is known, a pop may have removed any element.
        for known in self._known.values():
            known.perhaps_removed += pops
        found = await attempt(runtime, random.choice(LIMITS_MS), find)
        is_there = found is None or found in self._known
        if not is_there or (found is not None and op in NEIGHBOURS and not NEIGHBOURS[op](found, element)):
            raise HistoryViolation(f"{self.name}: {op}({element}) returned {found}")
        if pops and returned:
            for known in self._known.values():
                known.perhaps_removed -= 1
            if found is not None:
                self._known[found].removed += 1

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        await super().finish(client, runtime)
        there = [element async for element in self._open(client)]
        backwards = [element async for element in self._open(client).range(reverse=True)]
        if there != sorted(there, key=str) or there != backwards[::-1]:
            raise HistoryViolation(f"{self.name}: lists {there}, and backwards {backwards}")
