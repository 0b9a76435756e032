"""A workload that collects a map's events in logs. Each log is filled by a series of watches, one after the
other.

Each watch resumes at the position where the previous watch ended. It may run on any client and use any node.
Every log must have every change of the map, once and in order.
"""

from __future__ import annotations

from itertools import pairwise
from typing import Any, ClassVar, Final

from quorate.bench.verify.workloads.histories import (
    History,
    HistoryViolation,
    Operation,
    complete,
    raise_if_final,
)
from quorate.bench.verify.workloads.runtime import Runtime, TimeLimit
from quorate.bench.verify.workloads.workload import LIMITS_MS, Workload
from quorate.primitives.errors import QuorateError, WatchOverflow
from quorate.primitives.handles.watch import BUFFER_BYTES, Event
from quorate.primitives.handles.watching import Watch
from quorate.primitives.types.map.handle import Map
from quorate.primitives.wire.position import Position
from quorate.router.client.openers import Openers

BUFFERED_TIMEOUT_MS: Final = 1
"""A timeout just long enough to read an event that is already in the watch's buffer."""


def _has_caught_up(events: Watch) -> bool:
    """Whether the watch has caught up in all partitions. Once it has caught up, a write by the same client
    returns only after the write's event has arrived."""
    port: Any = events._stream
    return bool(port._watch.streams) and all(stream.delays_answers for stream in port._watch.streams)


class WatchLog:
    """The events that successive watches delivered."""

    __slots__ = ("events", "position", "start", "user")

    def __init__(self) -> None:
        self.events: list[Event] = []
        self.start: Position | None = None
        """The position at which the log begins, or None if it begins with the map's first event."""
        self.position: Position | None = None
        """The position after the last event, or None if no watch has started yet."""
        self.user: Openers | None = None
        """The client whose watch is currently appending to this log, if any."""

    def start_revision(self, partition: int) -> int:
        """Returns the revision at which the log starts in a partition. The log has the partition's events
        after that revision."""
        return 0 if self.start is None else self.start.revision(partition)


class WatchLogWorkload(Workload):
    """Changes a small map, collects its events in several logs, and checks the logs."""

    NAME = "watch-log"
    KEYS: ClassVar[int] = 6

    def __init__(self, name: str = "logged", *, logs: int = 4, pinned: bool = False) -> None:
        super().__init__(name)
        self._pinned = pinned
        self._partitions = 1 if pinned else 3
        self._logs = [WatchLog() for _ in range(logs)]
        self._history = History()
        self._keys = [f"k{number}" for number in range(self.KEYS)]
        self._written: list[tuple[str, Operation]] = []
        """The key and the write operation of each value. Each value starts with its sequence number, and
        value number n is at index n - 1."""

    async def call(self, client: Openers, runtime: Runtime) -> None:
        idle_logs = [log for log in self._logs if log.user is None]
        if idle_logs and (not self._written or runtime.random.randrange(3) == 0):
            await self._watch(client, runtime, runtime.random.choice(idle_logs))
        else:
            await self._change(client, runtime)

    def on_client_died(self, client: Openers) -> None:
        for log in self._logs:
            if log.user is client:
                log.user = None

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        entries = self._open_map(client)
        final_values: dict[str, str] = {}
        for key in self._keys:
            final_values[key], operation = self._begin_write(runtime, key)
            operation.position = await entries.put(key, final_values[key])
            operation.ended_ms = runtime.now_ms()
        for log in self._logs:
            if log.position is not None:
                await self._read_to_end(client, runtime, log, final_values)
        logs = [log for log in self._logs if log.position is not None]
        if logs:
            self._check_logs(logs)
        stored = {key: value async for key, value in entries.items()}
        if stored != final_values:
            raise HistoryViolation(f"{self.name} holds {stored}, not {final_values}")

    # --- Changes --------------------------------------------------------------------------------------------

    def _open_map(self, client: Openers) -> Map:
        if self._pinned:
            return client.map(self.name, pinned=True)
        return client.map(self.name, partitions=self._partitions)

    def _begin_write(self, runtime: Runtime, key: str) -> tuple[str, Operation]:
        """Picks a new value and records the start of its write. Returns the value and the operation."""
        number = len(self._written) + 1
        operation = self._history.begin(runtime, f"put {key} {number}", writes=True)
        self._written.append((key, operation))
        return f"{number} " + "." * runtime.random.choice((0, 0, 1500)), operation

    async def _put(self, entries: Map, runtime: Runtime, key: str) -> int | None:
        """Puts a new value and returns its revision, or None if the call failed."""
        value, operation = self._begin_write(runtime, key)
        ttl = runtime.random.choice((None, None, 0.5))
        limit_ms = runtime.random.choice(LIMITS_MS)
        call = entries.put
        return await complete(
            operation, runtime, lambda: call(key, value, ttl=ttl), lambda revision: revision, limit_ms
        )

    async def _change(self, client: Openers, runtime: Runtime) -> None:
        entries = self._open_map(client)
        key = runtime.random.choice(self._keys)
        kind = runtime.random.randrange(12)
        if kind < 9:
            await self._put(entries, runtime, key)
            return
        operation = self._history.begin(runtime, "remove or clear", writes=True)
        if kind < 11 or not self._pinned:  # Clearing several partitions needs trio tasks.
            await complete(operation, runtime, lambda: entries.remove(key), lambda _: None)
        else:
            await complete(operation, runtime, entries.clear, lambda _: None)

    # --- Watchers -------------------------------------------------------------------------------------------

    async def _watch(self, client: Openers, runtime: Runtime, log: WatchLog) -> None:
        """Watches the map for a while from the log's position, and appends the events to the log."""
        log.user = client
        entries = self._open_map(client)
        try:
            buffer_bytes = runtime.random.choice((4096, BUFFER_BYTES))
            watch = entries.watch(position=log.position, previous=True, buffer_bytes=buffer_bytes)
            async with watch as events:
                if log.position is None:
                    log.start = log.position = events.position
                until_ms = runtime.now_ms() + runtime.random.choice((50, 500, 2000))
                while (left_ms := until_ms - runtime.now_ms()) > 0:
                    await self._receive_event(
                        runtime, log, events, min(left_ms, runtime.random.choice((1, 20, 300)))
                    )
                    if runtime.random.randrange(4) == 0:
                        is_current = _has_caught_up(events)
                        revision = await self._put(entries, runtime, runtime.random.choice(self._keys))
                        if is_current:
                            await self._check_event_buffered(runtime, log, events, revision)
        except QuorateError as error:
            if not isinstance(error, WatchOverflow):
                raise_if_final(error, self.name)
        finally:
            if log.user is client:
                log.user = None

    async def _receive_event(
        self, runtime: Runtime, log: WatchLog, events: Watch, limit_ms: int
    ) -> Event | None:
        try:
            event = await runtime.within(limit_ms, events.__anext__)
        except TimeLimit:
            return None
        log.events.append(event)
        log.position = events.position
        return event

    async def _check_event_buffered(
        self, runtime: Runtime, log: WatchLog, events: Watch, revision: int | None
    ) -> None:
        """Checks that the event of an acknowledged put is already in the watch's buffer."""
        while revision is not None:
            event = await self._receive_event(runtime, log, events, BUFFERED_TIMEOUT_MS)
            if event is None:
                raise HistoryViolation(f"{self.name}: the answer of {revision} came before its event")
            if event.revision == revision and event.kind == "put":
                return

    async def _read_to_end(
        self, client: Openers, runtime: Runtime, log: WatchLog, final_values: dict[str, str]
    ) -> None:
        """Appends events to the log until it has all the final values, with as many watches as needed."""
        missing = set(final_values.values())
        while missing:
            try:
                async with self._open_map(client).watch(position=log.position, previous=True) as events:
                    while missing:
                        event = await events.__anext__()
                        log.events.append(event)
                        log.position = events.position
                        missing.discard(event.value)
            except QuorateError as error:
                raise_if_final(error, self.name)

    # --- Checks ---------------------------------------------------------------------------------------------

    def _check_logs(self, logs: list[WatchLog]) -> None:
        for partition in range(self._partitions):
            self._check_partition(partition, logs)
        complete_log = next((log for log in logs if log.start is None), None)
        if complete_log is not None:
            self._check_complete_log(complete_log)

    def _check_partition(self, partition: int, logs: list[WatchLog]) -> None:
        """Checks that all logs have the same events for the partition. Each log is compared only from the
        revision at which it starts."""
        longest = min(logs, key=lambda log: log.start_revision(partition))
        all_events = [event for event in longest.events if event.partition == partition]
        for before, event in pairwise(all_events):
            if event.revision <= before.revision:
                raise HistoryViolation(f"{self.name}: {event} came after {before}")
        for log in logs:
            received = [event for event in log.events if event.partition == partition]
            expected = [event for event in all_events if event.revision > log.start_revision(partition)]
            if received != expected:
                first_mismatch = next(
                    (pair for pair in zip(received, expected, strict=False) if pair[0] != pair[1]), None
                )
                raise HistoryViolation(
                    f"{self.name}: of partition {partition} one log has {len(received)} events, another"
                    f" {len(expected)}; they first differ at {first_mismatch}"
                )

    def _check_complete_log(self, log: WatchLog) -> None:
        """Checks a log that starts at the map's first event. Each event must name the value that it replaced.
        Every acknowledged change must appear in the log with its revision."""
        current_entries: dict[str, tuple[str, int]] = {}
        revisions: dict[int, int] = {}
        for event in log.events:
            value, _ = current_entries.get(event.key, (None, 0))
            if event.kind == "cleared":
                current_entries = {
                    key: entry for key, entry in current_entries.items() if entry[1] != event.partition
                }
                continue
            if event.previous != value:
                raise HistoryViolation(f"{self.name}: {event} replaced {value}")
            if event.kind == "put":
                current_entries[event.key] = (event.value, event.partition)
                number = int(event.value.split()[0])
                key, _ = self._written[number - 1]
                if event.key != key or number in revisions:
                    raise HistoryViolation(f"{self.name}: {event} is a duplicate, or of a change of {key}")
                revisions[number] = event.revision
            elif event.kind not in ("removed", "expired") or current_entries.pop(event.key, None) is None:
                raise HistoryViolation(f"{self.name}: {event}, but the key was not there")
        for number, (_, operation) in enumerate(self._written, start=1):
            received = revisions.get(number)
            acknowledged = operation.position is not None
            if (acknowledged and received != operation.position) or (
                operation.is_void and received is not None
            ):
                raise HistoryViolation(f"{self.name}: the event of {operation} has revision {received}")


class PinnedWatchLogWorkload(WatchLogWorkload):
    """A watch-log workload on a map with a single partition, which is sometimes cleared."""

    NAME = "watch-log-pinned"

    def __init__(self, name: str = "logged-pinned") -> None:
        super().__init__(name, pinned=True)
