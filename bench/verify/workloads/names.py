"""Names that are created, deleted and created again by several clients at once."""

from __future__ import annotations

from typing import Final

from quorate.bench.verify.workloads.histories import HistoryViolation, Operation, complete
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.bench.verify.workloads.workload import LIMITS_MS, Workload
from quorate.primitives.types.map.handle import Map
from quorate.router.client.openers import Openers

SPREAD: Final = "wide"
NAMES: Final = (SPREAD, "narrow")
KEYS: Final = ("a", "b", "c")


class _Named:
    """The puts into one map, and its deletions."""

    __slots__ = ("deletions", "puts")

    def __init__(self) -> None:
        self.puts: dict[str, dict[int, Operation]] = {key: {} for key in KEYS}
        """The put operations, by key and then by value. No value is used twice."""
        self.deletions: list[Operation] = []

    def gone(self, put: Operation, before_ms: int) -> bool:
        """Whether a deletion certainly came after the put and ended before ``before_ms``."""
        return put.ended_ms is not None and any(
            one.ended_ms is not None and put.ended_ms < one.begun_ms and one.ended_ms < before_ms
            for one in self.deletions
        )

    def may_be_gone(self, put: Operation, until_ms: int, but: Operation | None = None) -> bool:
        """Whether a deletion other than ``but`` may have come after the put and before ``until_ms``."""
        return any(
            one.begun_ms <= until_ms and (one.ended_ms is None or one.ended_ms >= put.begun_ms)
            for one in self.deletions
            if one is not but and not one.is_void
        )


class NamesWorkload(Workload):
    """Puts into and reads of maps that any caller may delete at any time. No read after a deletion returns an
    entry from before it. An entry put after a deletion is there until the next deletion."""

    NAME = "names"

    def __init__(self) -> None:
        super().__init__()
        self.deleted = 0
        """Deletions of a map that existed."""
        self._known = {name: _Named() for name in NAMES}
        self._values = 0

    async def call(self, client: Openers, runtime: Runtime) -> None:
        name = runtime.random.choice(NAMES)
        kind = runtime.random.randrange(12)
        entries = _open(client, name)
        if kind < 2:
            await self._delete(entries, runtime, name)
        elif kind < 7:
            await self._put(entries, runtime, name, runtime.random.choice(KEYS))
        else:
            await self._read(entries, runtime, name, runtime.random.choice(KEYS))

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        for name in NAMES:
            entries = _open(client, name)
            for key in KEYS:
                await self._read(entries, runtime, name, key)
            await self._delete(entries, runtime, name)
            for key in KEYS:
                await self._read(entries, runtime, name, key)
                await self._put(entries, runtime, name, key)
                await self._read(entries, runtime, name, key)

    async def _delete(self, entries: Map, runtime: Runtime, name: str) -> None:
        known = self._known[name]
        operation = Operation(runtime.now_ms(), f"delete {name}", True)
        known.deletions.append(operation)
        found = await complete(
            operation, runtime, entries.delete, lambda _: None, runtime.random.choice(LIMITS_MS)
        )
        if found:
            self.deleted += 1
        elif found is False:
            for puts in known.puts.values():
                for put in puts.values():
                    there = put.ended_ms is not None and put.ended_ms < operation.begun_ms
                    if there and not known.may_be_gone(put, runtime.now_ms(), operation):
                        raise HistoryViolation(f"{operation} found nothing, but {put} was there")

    async def _put(self, entries: Map, runtime: Runtime, name: str, key: str) -> None:
        self._values += 1
        value = self._values
        operation = Operation(runtime.now_ms(), f"put {name} {key} {value}", True)
        self._known[name].puts[key][value] = operation
        limit_ms = runtime.random.choice(LIMITS_MS)
        await complete(operation, runtime, lambda: entries.put(key, value), lambda found: found, limit_ms)

    async def _read(self, entries: Map, runtime: Runtime, name: str, key: str) -> None:
        known = self._known[name]
        operation = Operation(runtime.now_ms(), f"read {name} {key}", False)
        returned: list[int | None] = []

        async def read() -> bool:
            value = await entries.get(key)
            returned.append(value if isinstance(value, int) else None)
            return True

        if not await complete(operation, runtime, read, lambda _: None):
            return
        puts, value = known.puts[key], returned[0]
        if value is None:
            for put in puts.values():
                there = put.ended_ms is not None and put.ended_ms < operation.begun_ms
                if there and not known.may_be_gone(put, runtime.now_ms()):
                    raise HistoryViolation(f"{operation} found nothing, but {put} was there")
            return
        if value not in puts or puts[value].is_void:
            raise HistoryViolation(f"{operation} found {value}, which was never put there")
        if known.gone(puts[value], operation.begun_ms):
            raise HistoryViolation(f"{operation} found {value}, which had been deleted: {puts[value]}")


def _open(client: Openers, name: str) -> Map:
    return client.map(name, partitions=4) if name == SPREAD else client.map(name, pinned=True)
