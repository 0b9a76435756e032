"""A workload for a semaphore. The number of held permits must never exceed the semaphore's largest size."""

from __future__ import annotations

from typing import Final, cast

from quorate.bench.verify.workloads.histories import HistoryViolation, attempt
from quorate.bench.verify.workloads.lock import LockWorkload
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.primitives.handles.holding import Held
from quorate.primitives.types.semaphore.handle import Permit, Semaphore
from quorate.router.client.openers import Openers

SIZES: Final = (3, 4, 5)
"""The sizes to which callers resize the semaphore. The semaphore is created with the first size."""


class SemaphoreWorkload(LockWorkload):
    """Callers hold one to three permits for a while. Some resize the semaphore, or ask how many permits are
    free."""

    NAME = "semaphore"

    def __init__(self, name: str = "pool") -> None:
        super().__init__(name)
        self._request_count = 0
        self._tokens: Final[set[int]] = set()

    async def call(self, client: Openers, runtime: Runtime) -> None:
        kind = runtime.random.randrange(10)
        if kind < 7:
            await super().call(client, runtime)
            return
        semaphore = self._open_semaphore(client)
        if kind < 9:
            free = await attempt(runtime, 2000, semaphore.available)
            if free is not None and not 0 <= free <= max(SIZES):
                raise HistoryViolation(f"{self.name}: {free} permits are free, of at most {max(SIZES)}")
        else:
            permits = runtime.random.choice(SIZES)
            await attempt(runtime, None, lambda: semaphore.configure(permits=permits))

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        semaphore = self._open_semaphore(client)
        await semaphore.configure(permits=SIZES[0])
        permit = await semaphore.acquire(SIZES[0])
        if await semaphore.available():
            raise HistoryViolation(f"{self.name}: permits are free that one grant holds")
        await permit.release()
        if await semaphore.available() != SIZES[0]:
            raise HistoryViolation(f"{self.name}: permits are held after all were released")

    def _open_semaphore(self, client: Openers) -> Semaphore:
        return client.semaphore(self.name, permits=SIZES[0])

    async def _acquire(self, client: Openers, wait: bool) -> Held | None:
        self._request_count += 1
        permits = 1 + self._request_count % 3
        semaphore = self._open_semaphore(client)
        return await (semaphore.acquire(permits) if wait else semaphore.try_acquire(permits))

    def _check_grant(self, grant: Held, others: list[Held]) -> None:
        if grant.token in self._tokens:
            raise HistoryViolation(f"{self.name}: the token {grant.token} is granted twice")
        self._tokens.add(grant.token)
        taken = sum(cast(Permit, one).count for one in (grant, *others))
        if taken > max(SIZES):
            raise HistoryViolation(f"{self.name}: {taken} permits are held, of at most {max(SIZES)}")

    async def _work(self, grant: Held, runtime: Runtime) -> None:
        await runtime.sleep_ms(runtime.random.choice((0, 5, 50, 400, 3000)))
