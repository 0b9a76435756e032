"""A workload that checks that each increment of a counter takes effect exactly once."""

from __future__ import annotations

from quorate.bench.verify.workloads.histories import History, check_increments, complete
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.bench.verify.workloads.workload import LIMITS_MS, Workload
from quorate.router.client.openers import Openers


class CounterWorkload(Workload):
    """Increments and reads of one counter. Each increment takes effect exactly once."""

    NAME = "counter"
    IS_RECORDED = True

    def __init__(self, name: str = "count") -> None:
        super().__init__(name)
        self.history = History()

    async def call(self, client: Openers, runtime: Runtime) -> None:
        counter = client.counter(self.name)
        if runtime.random.randrange(4):
            operation = self.history.begin(runtime, "increment", writes=True)
            limit_ms = runtime.random.choice(LIMITS_MS)
            await complete(operation, runtime, counter.increment, lambda value: value, limit_ms)
        else:
            operation = self.history.begin(runtime, "get", writes=False)
            await complete(operation, runtime, counter.get, lambda value: value)

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        final = await client.counter(self.name).get()
        check_increments(self.name, self.history.operations, final)
