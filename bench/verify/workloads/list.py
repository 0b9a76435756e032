"""A workload that appends to a list and pops from its head."""

from __future__ import annotations

from quorate.bench.verify.workloads.queue import QueueWorkload
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.router.client.openers import Openers


class ListWorkload(QueueWorkload):
    """Appends elements to a list and pops them from its head. The checks are the same as for a queue."""

    NAME = "list"

    def __init__(self, name: str = "steps") -> None:
        super().__init__(name)

    async def _append(self, client: Openers, elements: list[int]) -> None:
        handle = client.list(self.name)
        if len(elements) == 1:
            await handle.append(elements[0])
        else:
            await handle.extend(elements)

    async def _take(self, client: Openers, runtime: Runtime, *, wait: bool) -> None:
        await super()._take(client, runtime, wait=False)

    async def _pop_first(self, client: Openers, *, wait: bool) -> int | None:
        try:
            element: int = await client.list(self.name).pop(0)
        except IndexError:
            return None
        return element
