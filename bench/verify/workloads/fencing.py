"""A workload in which holders of locks, permits and leaderships write to a map in fenced transactions."""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple

from quorate.bench.verify.workloads.histories import HistoryViolation, attempt
from quorate.bench.verify.workloads.recording import RecordingClient
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.bench.verify.workloads.workload import Workload
from quorate.primitives.errors import QuorateError
from quorate.primitives.handles.holding import Fence
from quorate.primitives.handles.steps import NotApplied, Step
from quorate.primitives.types.map.handle import Map
from quorate.router.client.openers import Openers
from quorate.router.client.together import Together

WAIT_MS: Final = 1000
WORK_MS: Final = (0, 50, 400, 400)
"""Possible pauses between a holder's read and its write. Most client faults begin during this pause."""


class _Guard(NamedTuple):
    """A lock, permit or leadership that one client holds at a time, and the map entry that it protects."""

    kind: str
    op: str
    acquire: Callable[[], Awaitable[Fence]]
    data: Map[Any]
    key: str


class FencingWorkload(Workload):
    """Each holder of a grant reads an entry, pauses, and then replaces the entry. The write is in a
    transaction that also checks that the grant is still held.

    The history records each transaction as a ``check`` of the grant, so the checker finds any transaction
    that took effect without the grant. The workload itself detects lost updates, and writes that were refused
    but took effect anyway.
    """

    NAME = "fencing"
    IS_RECORDED = True
    IS_DRAWN = False

    def __init__(self, name: str = "fencing") -> None:
        super().__init__(name)
        self.counts: Final[Counter[str]] = Counter()
        """The number of transactions with each outcome: ``written`` or ``refused``."""
        self._refused_values: Final[set[str]] = set()
        self._read_values: Final[set[str | None]] = set()
        self._lost_updates: Final[list[str]] = []

    async def call(self, client: Openers, runtime: Runtime) -> None:
        guard = runtime.random.choice(self._open_guards(client))
        acquire = partial(self._record, client, guard, guard.op, [], guard.acquire)
        grant = await attempt(runtime, WAIT_MS, acquire)
        if grant is not None:
            await attempt(runtime, None, partial(self._update, client, runtime, guard, grant))
            with suppress(QuorateError):
                await grant.release()

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        for guard in self._open_guards(client):
            self._read_values.add(await guard.data.get(guard.key))
        if self._lost_updates:
            raise HistoryViolation(f"{self.name}: holders replaced values unread: {self._lost_updates}")
        if stored := self._refused_values & self._read_values:
            raise HistoryViolation(f"{self.name}: refused writes took effect: {sorted(stored)}")

    def _open_guards(self, client: Openers) -> list[_Guard]:
        colocated = Together(client, self.name)
        data = colocated.map("data")
        # Open unrecorded handles: the methods of a recording handle cannot be used as transaction steps.
        plain_map: Any = Openers.open(client, "map", f"{self.name} map")
        sorted_map: Any = Openers.open(client, "sorted_map", f"{self.name} sorted map", partitions=3)
        return [
            _Guard("lock", "acquire", colocated.lock("lock").acquire, data, "lock"),
            _Guard("semaphore", "acquire", colocated.semaphore("permit").acquire, data, "permit"),
            _Guard(
                "read_write_lock",
                "write",
                colocated.read_write_lock("writer").write().acquire,
                data,
                "writer",
            ),
            _Guard("election", "campaign", partial(colocated.election("leader").stand, "me"), data, "leader"),
            _Guard("lock", "acquire", plain_map.lock("key").acquire, plain_map, "key"),
            _Guard("lock", "acquire", sorted_map.lock("sorted key").acquire, sorted_map, "sorted key"),
        ]

    async def _update(self, client: Openers, runtime: Runtime, guard: _Guard, grant: Fence) -> None:
        old, new = await guard.data.get(guard.key), f"{guard.key} {grant.token}"
        self._read_values.add(old)
        await runtime.sleep_ms(runtime.random.choice(WORK_MS))

        async def write() -> bool:
            # The worst time for a pause is just after the client has checked its lease. So this step skips
            # the client's check, and only the cluster can refuse the transaction.
            check: Step[Any] = Step(grant, grant._send_check, (), {})
            try:
                _, overwritten, _ = await client.transact(
                    check, (guard.data.get, guard.key), (guard.data.put, guard.key, new)
                )
            except NotApplied:
                self._refused_values.add(new)
                return False
            if overwritten != old:
                self._lost_updates.append(overwritten)
            return True

        is_written = await self._record(client, guard, "check", [grant.token], write)
        self.counts["written" if is_written else "refused"] += 1

    async def _record(
        self, client: Openers, guard: _Guard, op: str, args: list[Any], call: Callable[[], Awaitable[Any]]
    ) -> Any:
        if isinstance(client, RecordingClient):
            return await client.record(guard.kind, f"{self.name}/{guard.key}", op, args, call)
        return await call()
