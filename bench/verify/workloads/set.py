"""A workload that adds elements to a set and removes them."""

from __future__ import annotations

from dataclasses import dataclass

from quorate.bench.verify.workloads.histories import HistoryViolation, raise_if_final
from quorate.bench.verify.workloads.runtime import Runtime, TimeLimit, within
from quorate.bench.verify.workloads.workload import LIMITS_MS, Workload
from quorate.primitives.errors import QuorateError, Retry
from quorate.primitives.types.set.handle import Set
from quorate.router.client.openers import Openers


@dataclass(slots=True)
class _ElementCounts:
    """Counts the outcomes of the calls on one element."""

    added: int = 0
    """How many calls reported that they added the element."""
    removed: int = 0
    perhaps_added: int = 0
    """The number of calls that may have added the element, because they are in progress or their outcome is
    unknown."""
    perhaps_removed: int = 0


class SetWorkload(Workload):
    """Adds and removes a few elements. For each element, successful additions and removals must alternate."""

    NAME = "set"
    IS_RECORDED = True

    def __init__(self, name: str = "tags", *, elements: int = 5) -> None:
        super().__init__(name)
        self._counts = {f"e{number}": _ElementCounts() for number in range(elements)}

    async def call(self, client: Openers, runtime: Runtime) -> None:
        element = runtime.random.choice(list(self._counts))
        counts = self._counts[element]
        handle = self._open(client)
        adds = runtime.random.random() < 0.5
        limit_ms = runtime.random.choice(LIMITS_MS)
        uses_bulk_call = runtime.random.randrange(4) == 0

        async def change() -> bool:
            if uses_bulk_call:
                return bool(await (handle.add_all if adds else handle.discard_all)([element]))
            return await (handle.add if adds else handle.remove)(element)

        # Count the call before making it, because a client that dies during the call cannot count it
        # afterwards.
        counts.perhaps_added += adds
        counts.perhaps_removed += not adds
        has_changed = False
        try:
            has_changed = await within(runtime, limit_ms, change)
        except TimeLimit:
            return
        except QuorateError as error:
            raise_if_final(error, self.name)
            if error.retry is Retry.AMBIGUOUS:
                return
        counts.perhaps_added -= adds
        counts.perhaps_removed -= not adds
        counts.added += has_changed and adds
        counts.removed += has_changed and not adds

    def _open(self, client: Openers) -> Set:
        return client.set(self.name, pinned=True)

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        handle = self._open(client)
        elements = [element async for element in handle]
        if len(elements) != await handle.size() or len(elements) != len(set(elements)):
            raise HistoryViolation(f"{self.name}: lists {elements}, but has {await handle.size()} elements")
        for element, counts in self._counts.items():
            is_member = await handle.contains(element)
            if is_member is not (element in elements):
                raise HistoryViolation(f"{self.name}: contains({element}) is {is_member}, unlike the listing")
            balance = counts.added - counts.removed
            if not balance - counts.perhaps_removed <= is_member <= balance + counts.perhaps_added:
                raise HistoryViolation(f"{self.name}: contains({element}) is {is_member} after {counts}")
