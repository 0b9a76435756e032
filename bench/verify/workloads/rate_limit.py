"""A workload that keeps the keys of a rate limit used up, so that any fault that refills one shows."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final

from quorate.bench.verify.workloads.histories import HistoryViolation, attempt
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.bench.verify.workloads.workload import Workload
from quorate.router.client.openers import Openers

RATES: Final = (4, 8)
"""The rates per second of the handles that share the keys."""
BURST_S: Final = 4
"""The time in which a key regains its burst. It is longer than a failover, so that a limit that starts anew
gives more than the failover has held back."""
LIMITS_MS: Final = (20, 200, 200, 2000)
"""The timeouts of calls. Most waits are cancelled, since the keys are overloaded."""
IDLE_S_MAX: Final = 30


class RateLimitWorkload(Workload):
    """Asks for more than a rate limit gives, and leaves the bound to the history checker. At the end, checks
    that no row or waiter remains."""

    NAME = "rate_limit"
    IS_RECORDED = True
    IS_DRAWN = False

    def __init__(self, name: str = "rates") -> None:
        super().__init__(name)

    async def call(self, client: Openers, runtime: Runtime) -> None:
        random = runtime.random
        rate, key, cost = random.choice(RATES), random.choice(("a", "b", "reset")), random.randint(1, 3)
        limit = client.rate_limit(self.name, rate=rate, burst=rate * BURST_S, partitions=4)
        calls: list[Callable[[], Awaitable[Any]]] = [
            *3 * [partial(limit.acquire, key, cost=cost)],
            *6 * [partial(limit.try_acquire, key, cost=cost)],
            partial(limit.try_acquire, random.randrange(50), cost=cost),
            partial(limit.reset, "reset") if random.randrange(2) else limit.size,
        ]
        await attempt(runtime, random.choice(LIMITS_MS), random.choice(calls))

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        limit = client.rate_limit(self.name, partitions=4)
        for _ in range(IDLE_S_MAX):
            if not await limit.size():
                return
            await runtime.sleep_ms(1000)
        raise HistoryViolation(f"{self.name}: keys are still in use {IDLE_S_MAX} s after the last call")
