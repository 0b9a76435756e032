"""A workload in which one caller makes many concurrent calls. The calls are batched, and must take effect in
the order in which they were made."""

from __future__ import annotations

from functools import partial
from itertools import pairwise
from typing import Final

from quorate.bench.verify.workloads.counter import CounterWorkload
from quorate.bench.verify.workloads.histories import HistoryViolation, Operation, complete, require_position
from quorate.bench.verify.workloads.map import RegisterWorkload
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.bench.verify.workloads.workload import LIMITS_MS
from quorate.router.client.openers import Openers

CONCURRENCY: Final = (2, 3, 5, 12, 80)
"""The possible numbers of concurrent calls. The largest, 80, is more than one batch can hold."""


class TogetherWorkload(RegisterWorkload):
    """Makes concurrent puts into a map with one partition, and concurrent increments of a counter. Each call
    has its own timeout. One caller's puts must get increasing revisions in the order of the calls."""

    NAME = "together"
    IS_RECORDED = False

    def __init__(self, name: str = "together") -> None:
        super().__init__(name, keys=5, pinned=True)
        self._counter = CounterWorkload(name + "/count")

    async def call(self, client: Openers, runtime: Runtime) -> None:
        count = runtime.random.choice(CONCURRENCY)
        kind = runtime.random.randrange(5)
        if kind < 2:
            await runtime.together([partial(self._counter.call, client, runtime)] * count)
        elif kind < 4:
            await self._put_many(client, runtime, count)
        else:
            await runtime.together([partial(super().call, client, runtime)] * min(count, 5))

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        await super().finish(client, runtime)
        await self._counter.finish(client, runtime)

    async def _put_many(self, client: Openers, runtime: Runtime, count: int) -> None:
        registers = self._open(client)
        puts: list[Operation] = []

        async def put(key: str, limit_ms: int | None) -> None:
            value, operation = self._begin_write(runtime, key, "put")
            puts.append(operation)
            await complete(
                operation, runtime, lambda: registers.put(key, value), lambda revision: revision, limit_ms
            )

        random = runtime.random
        await runtime.together(
            [partial(put, random.choice(self._keys), random.choice(LIMITS_MS)) for _ in range(count)]
        )
        returned = [operation for operation in puts if operation.ended_ms is not None]
        for earlier, later in pairwise(returned):
            if require_position(earlier) >= require_position(later):
                raise HistoryViolation(f"{later} was called after {earlier}, but took effect before it")
