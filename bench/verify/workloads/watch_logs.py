"""Logs of a map's events. Each log is filled by a series of watches, one after the other.

Each watch resumes at the position where the last one ended, from any client and any node. Every log must have
every change of the map, once and in order.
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

AT_ONCE_MS: Final = 1
"""A timeout just long enough to read an event that is already in the watch's buffer."""


def _is_current(events: Watch) -> bool:
    """Whether the watch has caught up in all partitions. From then on, a write returns only after its event
    has arrived."""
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

    def begins(self, partition: int) -> int:
        """Returns the revision after which the log has the partition's events."""
        return 0 if self.start is None else self.start.revision(partition)


class WatchLogWorkload(Workload):
    """Changes of a small map, and logs of its events."""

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
        """The key and the write operation of each value. A value starts with its number, and value 1 is at
        index 0."""

    async def call(self, client: Openers, runtime: Runtime) -> None:
        free = [log for log in self._logs if log.user is None]
        if free and (not self._written or runtime.random.randrange(3) == 0):
            await self._watch(client, runtime, runtime.random.choice(free))
        else:
            await self._change(client, runtime)

    def died(self, client: Openers) -> None:
        for log in self._logs:
            if log.user is client:
                log.user = None

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        entries = self._map(client)
        last: dict[str, str] = {}
        for key in self._keys:
            last[key], operation = self._begin(runtime, key)
            operation.position = await entries.put(key, last[key])
            operation.ended_ms = runtime.now_ms()
        for log in self._logs:
            if log.position is not None:
                await self._read_up(client, runtime, log, last)
        logs = [log for log in self._logs if log.position is not None]
        if logs:
            self._judge(logs)
        found = {key: value async for key, value in entries.items()}
        if found != last:
            raise HistoryViolation(f"{self.name} holds {found}, not {last}")

    # --- Changes --------------------------------------------------------------------------------------------

    def _map(self, client: Openers) -> Map:
        if self._pinned:
            return client.map(self.name, pinned=True)
        return client.map(self.name, partitions=self._partitions)

    def _begin(self, runtime: Runtime, key: str) -> tuple[str, Operation]:
        """Picks a new value and records the start of its write. Returns the value and the operation."""
        number = len(self._written) + 1
        operation = self._history.begin(runtime, f"put {key} {number}", writes=True)
        self._written.append((key, operation))
        return f"{number} " + "." * runtime.random.choice((0, 0, 1500)), operation

    async def _put(self, entries: Map, runtime: Runtime, key: str) -> int | None:
        """Puts a new value and returns its revision, or None if the call failed."""
        value, operation = self._begin(runtime, key)
        ttl = runtime.random.choice((None, None, 0.5))
        limit_ms = runtime.random.choice(LIMITS_MS)
        call = entries.put
        return await complete(operation, runtime, lambda: call(key, value, ttl=ttl), lambda at: at, limit_ms)

    async def _change(self, client: Openers, runtime: Runtime) -> None:
        entries = self._map(client)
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
        entries = self._map(client)
        try:
            room = runtime.random.choice((4096, BUFFER_BYTES))
            watch = entries.watch(position=log.position, previous=True, buffer_bytes=room)
            async with watch as events:
                if log.position is None:
                    log.start = log.position = events.position
                until_ms = runtime.now_ms() + runtime.random.choice((50, 500, 2000))
                while (left_ms := until_ms - runtime.now_ms()) > 0:
                    await self._take(runtime, log, events, min(left_ms, runtime.random.choice((1, 20, 300))))
                    if runtime.random.randrange(4) == 0:
                        is_current = _is_current(events)
                        revision = await self._put(entries, runtime, runtime.random.choice(self._keys))
                        if is_current:
                            await self._see(runtime, log, events, revision)
        except QuorateError as error:
            if not isinstance(error, WatchOverflow):
                raise_if_final(error, self.name)
        finally:
            if log.user is client:
                log.user = None

    async def _take(self, runtime: Runtime, log: WatchLog, events: Watch, limit_ms: int) -> Event | None:
        try:
            event = await runtime.within(limit_ms, events.__anext__)
        except TimeLimit:
            return None
        log.events.append(event)
        log.position = events.position
        return event

    async def _see(self, runtime: Runtime, log: WatchLog, events: Watch, revision: int | None) -> None:
        """Checks that the event of an acknowledged put is already in the watch's buffer."""
        while revision is not None:
            event = await self._take(runtime, log, events, AT_ONCE_MS)
            if event is None:
                raise HistoryViolation(f"{self.name}: the answer of {revision} came before its event")
            if event.revision == revision and event.kind == "put":
                return

    async def _read_up(self, client: Openers, runtime: Runtime, log: WatchLog, last: dict[str, str]) -> None:
        """Appends events to the log until it has all the final values, with as many watches as needed."""
        missing = set(last.values())
        while missing:
            try:
                async with self._map(client).watch(position=log.position, previous=True) as events:
                    while missing:
                        event = await events.__anext__()
                        log.events.append(event)
                        log.position = events.position
                        missing.discard(event.value)
            except QuorateError as error:
                raise_if_final(error, self.name)

    # --- Checks ---------------------------------------------------------------------------------------------

    def _judge(self, logs: list[WatchLog]) -> None:
        for partition in range(self._partitions):
            self._judge_partition(partition, logs)
        whole = next((log for log in logs if log.start is None), None)
        if whole is not None:
            self._judge_whole(whole)

    def _judge_partition(self, partition: int, logs: list[WatchLog]) -> None:
        """Checks that all logs have the same events for the partition, each from its own start."""
        longest = min(logs, key=lambda log: log.begins(partition))
        everything = [event for event in longest.events if event.partition == partition]
        for before, event in pairwise(everything):
            if event.revision <= before.revision:
                raise HistoryViolation(f"{self.name}: {event} came after {before}")
        for log in logs:
            received = [event for event in log.events if event.partition == partition]
            wanted = [event for event in everything if event.revision > log.begins(partition)]
            if received != wanted:
                odd = next((pair for pair in zip(received, wanted, strict=False) if pair[0] != pair[1]), None)
                raise HistoryViolation(
                    f"{self.name}: of partition {partition} one log has {len(received)} events, another"
                    f" {len(wanted)}; they first differ at {odd}"
                )

    def _judge_whole(self, log: WatchLog) -> None:
        """Checks a log that starts at the map's first event: each event names the value that it replaced, and
        every acknowledged change is there at its revision."""
        held: dict[str, tuple[str, int]] = {}
        revisions: dict[int, int] = {}
        for event in log.events:
            value, _ = held.get(event.key, (None, 0))
            if event.kind == "cleared":
                held = {key: entry for key, entry in held.items() if entry[1] != event.partition}
                continue
            if event.previous != value:
                raise HistoryViolation(f"{self.name}: {event} replaced {value}")
            if event.kind == "put":
                held[event.key] = (event.value, event.partition)
                number = int(event.value.split()[0])
                key, _ = self._written[number - 1]
                if event.key != key or number in revisions:
                    raise HistoryViolation(f"{self.name}: {event} is a duplicate, or of a change of {key}")
                revisions[number] = event.revision
            elif event.kind not in ("removed", "expired") or held.pop(event.key, None) is None:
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
