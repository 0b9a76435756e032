"""A workload for watches. A watch must deliver every change once and in order, and all watchers must get the
same events."""

from __future__ import annotations

from typing import Final

from quorate.bench.verify.workloads.histories import HistoryViolation, attempt, raise_if_final
from quorate.bench.verify.workloads.runtime import Runtime, TimeLimit
from quorate.bench.verify.workloads.workload import Workload
from quorate.primitives.errors import QuorateError, WatchOverflow
from quorate.primitives.handles.watch import Event
from quorate.primitives.handles.watching import Watch
from quorate.primitives.types.map.handle import Map
from quorate.primitives.wire.position import Position
from quorate.router.client.openers import Openers

WATCHERS_MAX: Final = 4
LIMITS_MS: Final = (100, 1000, 4000)
BUFFER_SIZES: Final = (64 * 1024, 4 << 20)
EventId = tuple[int, int]
"""Identifies an event by partition and revision. Each command of this workload produces one event."""


class Watcher:
    """A watch that is resumed again and again, by different clients."""

    def __init__(self, number: int) -> None:
        self.number: Final = number
        self.client: Openers | None = None
        """The client that is currently running this watcher, if any."""
        self.start: Position | None = None
        """The position at which the watcher started. None if the watcher has not started yet, or if it
        started before the map's first event."""
        self.position: Position | None = None
        self.received: dict[EventId, Event] = {}
        self.last_revisions: dict[int, int] = {}

    def take(self, event: Event) -> None:
        """Records an event. Raises HistoryViolation if it is a duplicate or out of order."""
        if event.kind == "progress":
            return
        if event.revision <= self.last_revisions.get(event.partition, -1):
            raise HistoryViolation(
                f"watcher {self.number} got {event} after revision {self.last_revisions[event.partition]}"
            )
        self.last_revisions[event.partition] = event.revision
        self.received[event.partition, event.revision] = event

    def covers(self, event_id: EventId) -> bool:
        """Whether the event lies between the watcher's start and its current position."""
        partition, revision = event_id
        if self.position is None or self.position.revision(partition) < revision:
            return False
        return self.start is None or self.start.revision(partition) < revision


class WatchWorkload(Workload):
    """All callers put and remove entries. A few watchers receive the events, and move from client to
    client."""

    NAME = "watch"
    IS_RECORDED = True

    def __init__(self, name: str = "watched", *, keys: int = 8) -> None:
        super().__init__(name)
        self.events = 0
        """How many events were delivered to watchers."""
        self._keys = [f"k{number}" for number in range(keys)]
        self._watchers: list[Watcher] = []
        self._acknowledged_puts: dict[int, tuple[str, int]] = {}
        """Maps the value of each acknowledged put to its key and revision."""
        self._last_value = 0

    async def call(self, client: Openers, runtime: Runtime) -> None:
        entries = client.map(self.name)
        if runtime.random.randrange(10):
            await self._write(entries, runtime)
            return
        watcher = self._pick_idle_watcher(runtime)
        if watcher is not None:
            watcher.client = client
            limit_ms = runtime.random.choice(LIMITS_MS)
            try:
                await runtime.within(limit_ms, lambda: self._watch(watcher, entries, runtime, None))
            except TimeLimit:
                pass
            finally:
                watcher.client = None

    def _pick_idle_watcher(self, runtime: Runtime) -> Watcher | None:
        idle_watchers = [watcher for watcher in self._watchers if watcher.client is None]
        if len(self._watchers) < WATCHERS_MAX:
            self._watchers.append(Watcher(len(self._watchers)))
            return self._watchers[-1]
        return runtime.random.choice(idle_watchers) if idle_watchers else None

    def on_client_died(self, client: Openers) -> None:
        for watcher in self._watchers:
            if watcher.client is client:
                watcher.client = None

    async def _write(self, entries: Map, runtime: Runtime) -> None:
        key = runtime.random.choice(self._keys)
        self._last_value += 1
        value = self._last_value
        if not runtime.random.randrange(4):
            await attempt(runtime, 5000, lambda: entries.remove(key), self.name)
            return
        limit_ms = runtime.random.choice((200, 5000, 60_000))
        revision = await attempt(runtime, limit_ms, lambda: entries.put(key, value), self.name)
        if revision is not None:
            self._acknowledged_puts[value] = key, revision

    async def _watch(self, watcher: Watcher, entries: Map, runtime: Runtime, until: Position | None) -> None:
        """Runs the watcher until its position covers ``until``, or forever if ``until`` is None."""
        while True:
            buffer_bytes = runtime.random.choice(BUFFER_SIZES)
            watch = entries.watch(position=watcher.position, progress=True, buffer_bytes=buffer_bytes)
            try:
                async with watch as events:
                    if watcher.position is None:
                        # The position stays None while the map does not exist.
                        watcher.start = watcher.position = events.position
                    await self._receive_events(watcher, events, until)
            except QuorateError as error:
                # A watch fails when its buffer overflows or no node is reachable. The loop then resumes it.
                if not isinstance(error, WatchOverflow):
                    raise_if_final(error, self.name)
                continue
            return

    async def _receive_events(self, watcher: Watcher, events: Watch, until: Position | None) -> None:
        while until is None or watcher.position is None or not watcher.position.covers(until):
            event = await events.__anext__()
            watcher.take(event)
            self.events += 1
            watcher.position = events.position

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        entries = client.map(self.name)
        await entries.put("end", 0)
        stored = {key: value async for key, value in entries.items()}
        until = await entries.position()
        for watcher in self._watchers:
            await self._watch(watcher, entries, runtime, until)
        self._check_watchers()
        mirror: dict[object, object] = {}
        async with entries.watch(initial=True, progress=True) as events:
            async for event in events:
                if event.kind == "progress":
                    break
                mirror[event.key] = event.value
        if mirror != stored:
            raise HistoryViolation(f"{self.name}: the watch listed {mirror}, the map holds {stored}")

    def _check_watchers(self) -> None:
        all_events: dict[EventId, Event] = {}
        for watcher in self._watchers:
            for event_id, event in watcher.received.items():
                if all_events.setdefault(event_id, event) != event:
                    raise HistoryViolation(
                        f"{self.name}: watchers got both {event} and {all_events[event_id]}"
                    )
        for watcher in self._watchers:
            for event_id, event in all_events.items():
                if watcher.covers(event_id) and event_id not in watcher.received:
                    raise HistoryViolation(f"{self.name}: watcher {watcher.number} missed {event}")
        values = {event.value: event for event in all_events.values() if event.kind == "put"}
        for value, (key, revision) in self._acknowledged_puts.items():
            seen = values.get(value)
            if seen is not None and (seen.key, seen.revision) != (key, revision):
                raise HistoryViolation(f"{self.name}: {key} was put at {revision}, but watchers got {seen}")
        self._check_acknowledged(all_events)

    def _check_acknowledged(self, all_events: dict[EventId, Event]) -> None:
        """Checks that each acknowledged put was delivered to every watcher that covered its revision."""
        partitions = {event.key: event.partition for event in all_events.values()}
        delivered = {(event.key, event.revision) for event in all_events.values()}
        for key, revision in self._acknowledged_puts.values():
            partition = partitions.get(key)
            if partition is None or (key, revision) in delivered:
                continue
            for watcher in self._watchers:
                if watcher.covers((partition, revision)):
                    raise HistoryViolation(
                        f"{self.name}: watcher {watcher.number} missed the put of {key} at {revision}"
                    )
