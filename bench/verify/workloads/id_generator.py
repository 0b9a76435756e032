"""A workload that checks that an id generator's ids are unique among all callers."""

from __future__ import annotations

from typing import Final

from quorate.bench.verify.workloads.histories import HistoryViolation, attempt
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.bench.verify.workloads.workload import LIMITS_MS, Workload
from quorate.primitives.types.id_generator.handle import IdGenerator
from quorate.router.client.openers import Openers

BLOCK_SIZE: Final = 4


class IdGeneratorWorkload(Workload):
    """Callers take either one id or several ids at once. Single ids come from a block that the client has
    fetched. No id may be issued twice."""

    NAME = "id_generator"
    IS_RECORDED = True

    def __init__(self, name: str = "ids") -> None:
        super().__init__(name)
        self.seen: Final[set[int]] = set()
        self._handles: Final[dict[int, tuple[Openers, IdGenerator]]] = {}

    async def call(self, client: Openers, runtime: Runtime) -> None:
        _, ids = self._handles.setdefault(
            id(client), (client, client.id_generator(self.name, block=BLOCK_SIZE))
        )
        limit_ms = runtime.random.choice(LIMITS_MS)
        if runtime.random.randrange(4):
            new_id = await attempt(runtime, limit_ms, ids.next)
            self._record_ids([] if new_id is None else [new_id])
        else:
            count = runtime.random.randint(1, 2 * BLOCK_SIZE)
            self._record_ids(await attempt(runtime, limit_ms, lambda: ids.take(count)) or [])

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        ids = client.id_generator(self.name)
        last = await ids.last()
        if self.seen and max(self.seen) > last:
            raise HistoryViolation(f"{self.name}: the last id is {last}, but {max(self.seen)} was given")
        self._record_ids(await ids.take(1))

    def _record_ids(self, ids: range | list[int]) -> None:
        for new_id in ids:
            if new_id in self.seen:
                raise HistoryViolation(f"{self.name}: {new_id} is given twice")
            self.seen.add(new_id)
