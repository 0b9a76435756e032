"""A workload for a read-write lock. The lock guards a number that writers change and readers read."""

from __future__ import annotations

from typing import Final, cast

from quorate.bench.verify.workloads.histories import HistoryViolation, attempt
from quorate.bench.verify.workloads.lock import HELD, LockWorkload
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.primitives.handles.holding import Held
from quorate.primitives.types.read_write_lock.handle import WriteGrant
from quorate.router.client.openers import Openers


class ReadWriteLockWorkload(LockWorkload):
    """Two in three callers hold the lock for reading, and the guarded number must not change meanwhile. The
    others hold it for writing and increment the number. Some writers then downgrade to a read lock."""

    NAME = "read_write_lock"

    def __init__(self, name: str = "prices") -> None:
        super().__init__(name)
        self._request_count = 0
        self._writers: Final[dict[int, Held]] = {}
        """The write grants that have not been downgraded, keyed by token."""

    async def _acquire(self, client: Openers, wait: bool) -> Held | None:
        lock = client.read_write_lock(self.name)
        self._request_count += 1
        if self._request_count % 3:
            return await (lock.read().acquire() if wait else lock.read().try_acquire())
        grant = await (lock.write().acquire() if wait else lock.write().try_acquire())
        if grant is not None:
            self._writers[grant.token] = grant
        return grant

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        self._request_count = 2  # Makes the next request ask for the write lock.
        await super().finish(client, runtime)
        holders = [holder async for holder in client.read_write_lock(self.name).holders()]
        if holders:
            raise HistoryViolation(f"{self.name}: {holders} hold the lock after all have released it")

    def _check_grant(self, grant: Held, others: list[Held]) -> None:
        for other in others:
            if grant.token in self._writers or other.token in self._writers:
                raise HistoryViolation(
                    f"{self.name}: {grant.token} is granted while {other.token} is {other.state}, and one of"
                    " them writes"
                )

    async def _work(self, grant: Held, runtime: Runtime) -> None:
        if grant.token in self._writers:
            await super()._work(grant, runtime)
            if runtime.random.randrange(2):
                return
            # Readers may get the lock as soon as the downgrade starts.
            del self._writers[grant.token]
            if not await attempt(runtime, None, cast(WriteGrant, grant).downgrade):
                return
        # An earlier writer may not have noticed that it lost the lock. This read makes the fenced number
        # reject that writer's token.
        self.guarded.read(grant.token)
        before = self.guarded.number
        await runtime.sleep_ms(runtime.random.choice((0, 5, 50, 400, 3000)))
        if grant.state in HELD and self.guarded.number != before:
            raise HistoryViolation(f"{self.name}: the number changes while {grant.token} reads it")
