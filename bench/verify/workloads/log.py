"""Workloads for logs. All readers must see the same entries. A consumer that misses entries must get an
error."""

from __future__ import annotations

from typing import Final

from quorate.bench.verify.workloads.histories import (
    History,
    HistoryViolation,
    attempt,
    check_real_time,
    complete,
)
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.bench.verify.workloads.workload import LIMITS_MS, Workload
from quorate.primitives.types.log.handle import EntriesMissed, Log, LogEntry
from quorate.router.client.openers import Openers

CONSUMERS: Final = 3


class LogWorkload(Workload):
    """Appends to a log, reads it, and runs consumers that stop and resume.

    The order of indexes must agree with real time. All calls must see the same value at an index. A consumer
    must get every entry in order, even after it resumes.
    """

    NAME = "log"
    IS_RECORDED = True

    def __init__(self, name: str = "events") -> None:
        super().__init__(name)
        self.history = History()
        self._appended = 0
        self._values: dict[int, int] = {}
        """The entry that was seen at each index."""
        self._next_indexes = dict.fromkeys([f"consumer {number}" for number in range(CONSUMERS)], 0)
        """For each consumer, the index after the last entry that it received."""

    async def call(self, client: Openers, runtime: Runtime) -> None:
        log = client.log(self.name)
        dice = runtime.random.randrange(10)
        if dice < 6:
            await self._append(log, runtime)
        elif dice < 8 and self._values:
            index = runtime.random.choice(list(self._values))
            entry = await attempt(runtime, None, lambda: log.get(index))
            if entry is not None:
                self._record_entry(entry)
        else:
            await self._consume(log, runtime)

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        entries = [entry async for entry in client.log(self.name).read()]
        self._check_beginning(entries)
        for entry in entries:
            self._record_entry(entry)
        if lost := self._values.keys() - {entry.index for entry in entries} - self._trimmed_indexes(entries):
            raise HistoryViolation(f"{self.name}: the entries {sorted(lost)} are lost")
        if len({entry.value for entry in entries}) < len(entries):
            raise HistoryViolation(f"{self.name}: a value is appended twice")
        check_real_time(self.history.operations)

    def _check_beginning(self, entries: list[LogEntry]) -> None:
        if entries and entries[0].index != 0:
            raise HistoryViolation(f"{self.name}: begins at {entries[0].index}, though nothing was removed")

    def _trimmed_indexes(self, entries: list[LogEntry]) -> set[int]:
        """Returns the indexes of the entries that retention may have removed."""
        return set()

    def _record_entry(self, entry: LogEntry) -> None:
        value = entry.value
        if type(value) is not int or self._values.setdefault(entry.index, value) != value:
            raise HistoryViolation(
                f"{self.name}: index {entry.index} has {value!r} after {self._values.get(entry.index)}"
            )

    async def _append(self, log: Log, runtime: Runtime) -> None:
        self._appended += 1
        value = self._appended
        operation = self.history.begin(runtime, f"append {value}", writes=True)
        limit_ms = runtime.random.choice(LIMITS_MS)
        index = await complete(operation, runtime, lambda: log.append(value), lambda index: index, limit_ms)
        if index is not None:
            self._record_entry(LogEntry(index, value, 0))

    async def _consume(self, log: Log, runtime: Runtime) -> None:
        """Reads as a consumer for a while. Other callers may read under the same consumer name."""
        name = runtime.random.choice(list(self._next_indexes))
        stop_every = runtime.random.choice((1, 5, 150))

        async def read() -> None:
            next_index: int | None = None
            async for entry in log.consume(name):
                self._record_entry(entry)
                self._check_order(name, entry.index, next_index)
                next_index = entry.index + 1
                self._next_indexes[name] = max(self._next_indexes[name], next_index)
                if entry.index % stop_every == 0:
                    break

        await attempt(runtime, runtime.random.choice((50, 500, 3000)), read)

    def _check_order(self, name: str, index: int, next_index: int | None) -> None:
        if (index > self._next_indexes[name]) if next_index is None else (index != next_index):
            raise HistoryViolation(
                f"{self.name}: {name} gets {index} instead of {next_index or self._next_indexes[name]}"
            )


class RetentionWorkload(LogWorkload):
    """Tests a log that retains only a few entries. A consumer that falls behind must be told exactly which
    entries it missed."""

    NAME = "retention"
    IS_RECORDED = False
    KEPT = 20

    def __init__(self, name: str = "recent") -> None:
        super().__init__(name)

    async def _append(self, log: Log, runtime: Runtime) -> None:
        if self._appended % 10 == 0:
            await attempt(runtime, None, lambda: log.retain(entries=self.KEPT))
        await super()._append(log, runtime)

    async def _consume(self, log: Log, runtime: Runtime) -> None:
        name = runtime.random.choice(list(self._next_indexes))

        async def read() -> None:
            expected = await log.saved(name)
            try:
                async for entry in log.consume(name):
                    self._record_entry(entry)
                    # Another reader with the same consumer name may just have got EntriesMissed, and saved
                    # the log's first index as its position.
                    if (
                        expected is not None
                        and entry.index > max(expected, self._next_indexes[name])
                        and entry.index > (await log.saved(name) or 0)
                    ):
                        raise HistoryViolation(f"{self.name}: {name} misses entries without EntriesMissed")
                    expected = entry.index + 1
                    self._next_indexes[name] = max(self._next_indexes[name], expected)
                    if runtime.random.random() < 0.2:
                        break
            except EntriesMissed as missed:
                self._next_indexes[name] = max(self._next_indexes[name], missed.first)

        await attempt(runtime, runtime.random.choice((50, 500, 3000)), read)

    def _check_beginning(self, entries: list[LogEntry]) -> None:
        if len(entries) > self.KEPT:
            raise HistoryViolation(f"{self.name}: keeps {len(entries)} entries instead of {self.KEPT}")

    def _trimmed_indexes(self, entries: list[LogEntry]) -> set[int]:
        first = entries[0].index if entries else 0
        return {index for index in self._values if index < first}
