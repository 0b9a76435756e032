"""A set, whose elements come and go."""

from __future__ import annotations

from dataclasses import dataclass

from quorate.bench.verify.workloads.histories import HistoryViolation, raise_if_final
from quorate.bench.verify.workloads.runtime import Runtime, TimeLimit, within
from quorate.bench.verify.workloads.workload import LIMITS_MS, Workload
from quorate.primitives.errors import QuorateError, Retry
from quorate.primitives.types.set.handle import Set
from quorate.router.client.openers import Openers


@dataclass(slots=True)
class _Known:
    """Counts the outcomes of the calls on one element."""

    added: int = 0
    """How many calls reported that they added the element."""
    removed: int = 0
    perhaps_added: int = 0
    """How many calls may have added the element: those in progress and those of unknown outcome."""
    perhaps_removed: int = 0


class SetWorkload(Workload):
    """Adds and removes a few elements. For each element, successful additions and removals must alternate."""

    NAME = "set"
    IS_RECORDED = True

    def __init__(self, name: str = "tags", *, elements: int = 5) -> None:
        super().__init__(name)
        self._known = {f"e{number}": _Known() for number in range(elements)}

    async def call(self, client: Openers, runtime: Runtime) -> None:
        element = runtime.random.choice(list(self._known))
        known = self._known[element]
        of = self._open(client)
        adds = runtime.random.random() < 0.5
        limit_ms = runtime.random.choice(LIMITS_MS)
        many = runtime.random.randrange(4) == 0

        async def change() -> bool:
            if many:
                return bool(await (of.add_all if adds else of.discard_all)([element]))
            return await (of.add if adds else of.remove)(element)

        # Count the call before making it, because a client that dies during the call cannot count it
        # afterwards.
        known.perhaps_added += adds
        known.perhaps_removed += not adds
        done = False
        try:
            done = await within(runtime, limit_ms, change)
        except TimeLimit:
            return
        except QuorateError as error:
            raise_if_final(error, self.name)
            if error.retry is Retry.AMBIGUOUS:
                return
        known.perhaps_added -= adds
        known.perhaps_removed -= not adds
        known.added += done and adds
        known.removed += done and not adds

    def _open(self, client: Openers) -> Set:
        return client.set(self.name, pinned=True)

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        of = self._open(client)
        there = [element async for element in of]
        if len(there) != await of.size() or len(there) != len(set(there)):
            raise HistoryViolation(f"{self.name}: lists {there}, but has {await of.size()} elements")
        for element, known in self._known.items():
            is_there = await of.contains(element)
            if is_there is not (element in there):
                raise HistoryViolation(f"{self.name}: contains({element}) is {is_there}, unlike the listing")
            balance = known.added - known.removed
            if not balance - known.perhaps_removed <= is_there <= balance + known.perhaps_added:
                raise HistoryViolation(f"{self.name}: contains({element}) is {is_there} after {known}")
