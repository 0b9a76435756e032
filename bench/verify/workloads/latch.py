"""A workload for a latch. A latch lets waiting callers pass when its count is 0."""

from __future__ import annotations

from typing import Final

from quorate.bench.verify.workloads.histories import HistoryViolation, attempt
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.bench.verify.workloads.workload import LIMITS_MS, Workload
from quorate.router.client.openers import Openers

COUNT_MAX: Final = 4
"""The highest count that a caller sets."""


class LatchWorkload(Workload):
    """Callers count the latch down, wait for it, read its count, and reset it. The history checker compares
    the calls with a model. At the end, all waiters must pass together, and no waiter may pass early."""

    NAME = "latch"
    IS_RECORDED = True

    def __init__(self, name: str = "start") -> None:
        super().__init__(name)

    async def call(self, client: Openers, runtime: Runtime) -> None:
        latch, random = client.latch(self.name), runtime.random
        kind, limit_ms = random.randrange(10), random.choice(LIMITS_MS)
        if kind < 4:
            n = random.randint(1, 2)
            remaining = await attempt(runtime, limit_ms, lambda: latch.count_down(n))
            if remaining is not None and not 0 <= remaining < COUNT_MAX:
                raise HistoryViolation(f"{self.name}: {remaining} is left of at most {COUNT_MAX}")
        elif kind < 7:
            await attempt(runtime, random.choice((20, 300, 2000)), latch.wait)
        elif kind < 9:
            await attempt(runtime, limit_ms, latch.count)
        else:
            count = random.randint(1, COUNT_MAX)
            await attempt(runtime, limit_ms, lambda: latch.reset(count))

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        latch = client.latch(self.name)
        await latch.reset(COUNT_MAX)
        passed: list[bool] = []

        async def wait() -> None:
            await latch.wait()
            passed.append(True)

        async def count_down() -> None:
            while len(passed) < 2:  # Repeat, because a delayed reset from earlier may set the count again.
                await latch.count_down(COUNT_MAX)
                await runtime.sleep_ms(50)

        await runtime.together([wait, wait, count_down])
