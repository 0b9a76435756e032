"""Reads at every consistency level. A client must never read state older than what it has already seen."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple, TypeVar

from quorate.bench.verify.workloads.histories import HistoryViolation, attempt
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.bench.verify.workloads.workload import Workload
from quorate.primitives.handles.handle import LINEARIZABLE, SEQUENTIAL, Causal, ReadLevel, Stale
from quorate.primitives.types.map.handle import Entry, Map
from quorate.primitives.wire.position import Position
from quorate.router.client.openers import Openers

T = TypeVar("T")

LIMITS_MS: Final = (None, None, 300, 3000)
AGES_MS: Final = (50, 500, 3000)
SHARED_POSITIONS_MAX: Final = 50


class SharedPosition(NamedTuple):
    """A position that a client shared for causal reads. ``seen`` holds the latest revision of each key that
    the client had seen when it shared the position."""

    position: Position
    seen: dict[str, int]


class ReadWorkload(Workload):
    """Puts and reads a few entries, at all consistency levels. A read must reflect these changes:

    - at every level: everything that the same client's earlier calls returned;
    - causal: everything that another client had seen when it shared the position;
    - stale: all puts that ended ``max_age`` before the query began; linearizable: all puts that ended before
      the query began.
    """

    NAME = "reads"
    IS_RECORDED = True

    def __init__(self, name: str = "read", *, keys: int = 6) -> None:
        super().__init__(name)
        self.reads = 0
        """How many read results were checked."""
        self._keys = [f"k{number}" for number in range(keys)]
        self._seen: dict[Openers, dict[str, int]] = {}
        self._acknowledged_puts: dict[str, list[tuple[int, int]]] = {key: [] for key in self._keys}
        """For each key, the end time and revision of each acknowledged put, ordered by end time."""
        self._shared_positions: list[SharedPosition] = []
        self._last_value = 0

    async def call(self, client: Openers, runtime: Runtime) -> None:
        entries = client.map(self.name)
        key = runtime.random.choice(self._keys)
        kind = runtime.random.randrange(20)
        if kind < 4:
            await self._write(client, entries, runtime, key)
        elif kind < 6:
            await self._share_position(client, entries, runtime)
        elif kind < 8:
            await self._read(
                client,
                entries,
                runtime,
                key,
                level=LINEARIZABLE,
                floor=self._acknowledged_revision(key, runtime, 0),
            )
        elif kind < 11:
            age_ms = runtime.random.choice(AGES_MS)
            floor = self._acknowledged_revision(key, runtime, age_ms)
            await self._read(client, entries, runtime, key, level=Stale(age_ms / 1000), floor=floor)
        elif kind < 15 and self._shared_positions:
            shared = runtime.random.choice(self._shared_positions)
            floor = shared.seen.get(key, 0)
            await self._read(client, entries, runtime, key, level=Causal(shared.position), floor=floor)
        else:
            await self._read(client, entries, runtime, key, level=SEQUENTIAL, floor=0)

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        entries = client.map(self.name)
        for key in self._keys:
            for level in (LINEARIZABLE, SEQUENTIAL, Stale(1.0)):
                floor = self._acknowledged_revision(key, runtime, 1000 if isinstance(level, Stale) else 0)
                floor = 0 if level is SEQUENTIAL else floor
                await self._read(client, entries, runtime, key, level, floor=floor)

    def on_client_died(self, client: Openers) -> None:
        self._seen.pop(client, None)

    def _acknowledged_revision(self, key: str, runtime: Runtime, age_ms: int) -> int:
        """The highest revision of a put of ``key`` that ended more than ``age_ms`` ago."""
        until_ms = runtime.now_ms() - age_ms
        return max(
            (revision for ended_ms, revision in self._acknowledged_puts[key] if ended_ms < until_ms),
            default=0,
        )

    async def _write(self, client: Openers, entries: Map, runtime: Runtime, key: str) -> None:
        self._last_value += 1
        value = self._last_value
        revision = await _attempt_with_timeout(runtime, lambda: entries.put(key, value))
        if revision is not None:
            self._acknowledged_puts[key] = [*self._acknowledged_puts[key][-20:], (runtime.now_ms(), revision)]
            self._record_revision(client, key, revision)

    async def _share_position(self, client: Openers, entries: Map, runtime: Runtime) -> None:
        """Publishes the client's position, so that other callers can use it for causal reads."""
        seen = dict(self._seen.get(client, {}))
        position = await _attempt_with_timeout(runtime, entries.position)
        if position is not None:
            self._shared_positions = [
                *self._shared_positions[-SHARED_POSITIONS_MAX:],
                SharedPosition(position, seen),
            ]

    async def _read(
        self, client: Openers, entries: Map, runtime: Runtime, key: str, level: ReadLevel, floor: int
    ) -> None:
        seen = self._seen.setdefault(client, {}).get(key, 0)
        results: list[Entry | None] = []

        async def ask() -> bool:
            results.append(await entries.entry(key, read=level))
            return True

        if not await _attempt_with_timeout(runtime, ask):
            return
        revision = 0 if results[0] is None else results[0].revision
        self.reads += 1
        if revision < seen:
            raise HistoryViolation(
                f"{self.name}: {key} at {level} has revision {revision}; its client had seen {seen} before"
            )
        if revision < floor:
            raise HistoryViolation(
                f"{self.name}: {key} at {level} has revision {revision}, but must have at least {floor}"
            )
        self._record_revision(client, key, revision)

    def _record_revision(self, client: Openers, key: str, revision: int) -> None:
        seen = self._seen.setdefault(client, {})
        seen[key] = max(seen.get(key, 0), revision)


async def _attempt_with_timeout(runtime: Runtime, call: Callable[[], Awaitable[T]]) -> T | None:
    """Makes the call with a random timeout. Returns its result, or None if it failed in a way that faults can
    explain."""
    return await attempt(runtime, runtime.random.choice(LIMITS_MS), call)
