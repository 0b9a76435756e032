"""A list, appended to and popped from its head."""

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
        of = client.list(self.name)
        if len(elements) == 1:
            await of.append(elements[0])
        else:
            await of.extend(elements)

    async def _take(self, client: Openers, runtime: Runtime, *, wait: bool) -> None:
        await super()._take(client, runtime, wait=False)

    async def _shift(self, client: Openers, *, wait: bool) -> int | None:
        try:
            found: int = await client.list(self.name).pop(0)
        except IndexError:
            return None
        return found
