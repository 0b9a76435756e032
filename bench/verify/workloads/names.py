"""A workload in which several clients concurrently create, delete and recreate maps with the same names."""

from __future__ import annotations

from typing import Final

from quorate.bench.verify.workloads.histories import HistoryViolation, Operation, complete
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.bench.verify.workloads.workload import LIMITS_MS, Workload
from quorate.primitives.types.map.handle import Map
from quorate.router.client.openers import Openers

PARTITIONED_NAME: Final = "wide"
NAMES: Final = (PARTITIONED_NAME, "narrow")
KEYS: Final = ("a", "b", "c")


class _MapHistory:
    """The puts into one map, and its deletions."""

    __slots__ = ("deletions", "puts")

    def __init__(self) -> None:
        self.puts: dict[str, dict[int, Operation]] = {key: {} for key in KEYS}
        """The put operations, by key and then by value. No value is used twice."""
        self.deletions: list[Operation] = []

    def is_surely_deleted(self, put: Operation, before_ms: int) -> bool:
        """Whether a deletion certainly came after the put and ended before ``before_ms``."""
        return put.ended_ms is not None and any(
            deletion.ended_ms is not None
            and put.ended_ms < deletion.begun_ms
            and deletion.ended_ms < before_ms
            for deletion in self.deletions
        )

    def may_be_deleted(self, put: Operation, until_ms: int, excluded: Operation | None = None) -> bool:
        """Whether a deletion other than ``excluded`` may have come after the put and before ``until_ms``."""
        return any(
            deletion.begun_ms <= until_ms and (deletion.ended_ms is None or deletion.ended_ms >= put.begun_ms)
            for deletion in self.deletions
            if deletion is not excluded and not deletion.is_void
        )


class NamesWorkload(Workload):
    """Writes to and reads from maps that any caller may delete at any time. A read after a deletion must not
    return an entry that was put before the deletion. An entry that is put after a deletion must remain until
    the next deletion."""

    NAME = "names"

    def __init__(self) -> None:
        super().__init__()
        self.deleted = 0
        """The number of deletions that found an existing map."""
        self._histories = {name: _MapHistory() for name in NAMES}
        self._last_value = 0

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
        history = self._histories[name]
        operation = Operation(runtime.now_ms(), f"delete {name}", True)
        history.deletions.append(operation)
        existed = await complete(
            operation, runtime, entries.delete, lambda _: None, runtime.random.choice(LIMITS_MS)
        )
        if existed:
            self.deleted += 1
        elif existed is False:
            for puts in history.puts.values():
                for put in puts.values():
                    was_stored = put.ended_ms is not None and put.ended_ms < operation.begun_ms
                    if was_stored and not history.may_be_deleted(put, runtime.now_ms(), operation):
                        raise HistoryViolation(f"{operation} found nothing, but {put} was there")

    async def _put(self, entries: Map, runtime: Runtime, name: str, key: str) -> None:
        self._last_value += 1
        value = self._last_value
        operation = Operation(runtime.now_ms(), f"put {name} {key} {value}", True)
        self._histories[name].puts[key][value] = operation
        limit_ms = runtime.random.choice(LIMITS_MS)
        await complete(
            operation, runtime, lambda: entries.put(key, value), lambda revision: revision, limit_ms
        )

    async def _read(self, entries: Map, runtime: Runtime, name: str, key: str) -> None:
        history = self._histories[name]
        operation = Operation(runtime.now_ms(), f"read {name} {key}", False)
        returned: list[int | None] = []

        async def read() -> bool:
            value = await entries.get(key)
            returned.append(value if isinstance(value, int) else None)
            return True

        if not await complete(operation, runtime, read, lambda _: None):
            return
        puts, value = history.puts[key], returned[0]
        if value is None:
            for put in puts.values():
                was_stored = put.ended_ms is not None and put.ended_ms < operation.begun_ms
                if was_stored and not history.may_be_deleted(put, runtime.now_ms()):
                    raise HistoryViolation(f"{operation} found nothing, but {put} was there")
            return
        if value not in puts or puts[value].is_void:
            raise HistoryViolation(f"{operation} found {value}, which was never put there")
        if history.is_surely_deleted(puts[value], operation.begun_ms):
            raise HistoryViolation(f"{operation} found {value}, which had been deleted: {puts[value]}")


def _open(client: Openers, name: str) -> Map:
    return client.map(name, partitions=4) if name == PARTITIONED_NAME else client.map(name, pinned=True)
