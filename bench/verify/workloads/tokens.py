"""A workload that locks and writes the keys of a map, and repeatedly deletes and recreates the map. Each new
map has its partitions in different Raft groups."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from quorate.bench.verify.workloads.histories import History, attempt, check_real_time, complete
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.bench.verify.workloads.workload import LIMITS_MS, Workload
from quorate.primitives.errors import QuorateError
from quorate.primitives.types.map.handle import Map
from quorate.router.client.openers import Openers

KEYS: Final = ("a", "b", "c")


class TokensWorkload(Workload):
    """Puts entries, locks keys and deletes the map. For each key, the lock's fencing tokens and the entry's
    revisions must keep increasing, even across deletions of the map."""

    NAME = "tokens"

    def __init__(self, name: str = "fenced") -> None:
        super().__init__(name)
        self.deleted = 0
        """The number of deletions that found an existing map."""
        self._histories: Final = {key: History() for key in KEYS}

    async def call(self, client: Openers, runtime: Runtime) -> None:
        entries, kind = client.map(self.name, partitions=4), runtime.random.randrange(8)
        limit_ms = runtime.random.choice(LIMITS_MS)
        if kind < 2:
            self.deleted += await attempt(runtime, limit_ms, entries.delete) or False
        elif kind < 5:
            await self._put(entries, runtime, runtime.random.choice(KEYS), limit_ms)
        else:
            await self._lock(entries, runtime, runtime.random.choice(KEYS), limit_ms)

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        entries = client.map(self.name, partitions=4)
        for _ in range(2):
            for key, history in self._histories.items():
                await self._put(entries, runtime, key)
                await self._lock(entries, runtime, key)
                check_real_time(history.operations)
            await entries.delete()

    async def _put(self, entries: Map, runtime: Runtime, key: str, limit_ms: int | None = None) -> None:
        operation = self._histories[key].begin(runtime, f"put {key}", writes=True)
        await complete(operation, runtime, lambda: entries.put(key, 0), lambda revision: revision, limit_ms)

    async def _lock(self, entries: Map, runtime: Runtime, key: str, limit_ms: int | None = None) -> None:
        operation = self._histories[key].begin(runtime, f"lock {key}", writes=True)
        grant = await complete(
            operation, runtime, entries.lock(key).acquire, lambda grant: grant.token, limit_ms
        )
        if grant is not None:
            with suppress(QuorateError):  # The map may have been deleted meanwhile, and the lock with it.
                await grant.release()
