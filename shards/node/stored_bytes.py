"""Counts the bytes that partitions store, on the nodes that lead their groups.

The node reads a partition's rows from the store, a slice at a time. It reads only the partitions that have
changed since their last count. Only the current content counts, so a row of the history counts only if it
holds a current value.

Each namespace has its own queue of partitions, and the queues take turns slice by slice. So a large namespace
does not delay the count of a small one.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Mapping
from typing import Final, NamedTuple

import trio

from quorate.primitives.host.partitions.history import EVENT_ID, HAS_PREVIOUS, HEAD, KEPT, history_prefix
from quorate.primitives.host.partitions.instances import instance_key
from quorate.primitives.host.rows.layout import TARGET, prefix_end
from quorate.primitives.registry import machines
from quorate.primitives.types.kv.machine_leases import LEASES
from quorate.primitives.types.log.machine import CONSUMERS
from quorate.primitives.types.work_queue.machine_tasks import LANE_LIMITS, OUTCOMES
from quorate.primitives.wire.ids import GroupId, PrimitiveId, Revision, SlotId
from quorate.primitives.wire.records import U64
from quorate.router.slots import slot_of_partition
from quorate.shards.engine.admin.observing import PRIMITIVE
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.interfaces.store import StateView, StoredStates
from quorate.shards.replica.system.known_cluster import KnownCluster
from quorate.shards.replica.system.quotas import QuotaKind

PAUSE_S: Final = 0.02
"""The pause between reading two slices of rows. It limits counting to a few percent of a CPU."""
SLICE_ROWS: Final = 500
SLICE_BYTES: Final = 256 << 10
RETENTION_S: Final = 600.0
"""The node forgets a partition's count if the leader of group 0 has not requested that count for this
long."""
_EVENTLESS_TABLES: Final[Mapping[str, tuple[int, ...]]] = {
    **dict.fromkeys(
        ("map", "sorted_map", "set", "sorted_set", "counter_map", "multimap", "list", "tree"), ()
    ),
    "queue": (),
    "work_queue": (LANE_LIMITS, OUTCOMES),
    **dict.fromkeys(("kv", "etcd"), (LEASES,)),
    "log": (CONSUMERS,),
}
"""Maps each primitive type that can be large to the tables that change without a watch event. Those tables
are read at each count. The type's other rows are read again only after an event. A type that is missing here
is read in full at each count."""


class _Count(NamedTuple):
    """The size of a partition."""

    size: int
    epoch: int
    """The epoch of the state that was read."""
    applied: int
    """The index of the last entry that was applied to that state."""
    events: bytes | None
    """A fingerprint that shows whether the partition has changed. It begins with the totals of the
    partition's history, which change with each event. The sizes of the tables that can grow without an event
    follow. None if the partition has no such fingerprint."""
    is_settled: bool
    """Whether the size stays the same until the next event. After a compaction, a key space keeps removing
    rows in the background without any event. So the size of a key space is settled only when two counts
    agree."""


_CountQueue = dict[bytes, tuple[GroupId, float]]
"""The partitions to count, in order. The key is the partition's address, packed with ``layout.TARGET``. The
value is the partition's group and the time at which the count became due."""


class StoredBytes:
    """Counts the stored bytes of partitions, on request from the leader of group 0."""

    def __init__(
        self, cluster: KnownCluster, groups: Mapping[GroupId, GroupDriver], store: StoredStates
    ) -> None:
        self._cluster: Final = cluster
        self._groups: Final = groups
        self._store: Final = store
        self._counts: Final[dict[bytes, _Count]] = {}
        """The last count of each partition, by its ``layout.TARGET``."""
        self._last_asked_s: Final[dict[bytes, float]] = {}
        """When the leader of group 0 last asked for each partition."""
        self._due: Final[dict[bytes, _CountQueue]] = {}
        """Maps each partition that waits for a count to the queue in which it waits. The key is the
        partition's ``layout.TARGET``."""
        self._new_queues: list[_CountQueue] = []
        self._pause_lock: Final = trio.StrictFIFOLock()
        self._is_due = trio.Event()
        self._keeps_history: Final = {type_ for type_, machine in machines().items() if machine.KEEPS_HISTORY}
        self._eventless_tables: Final = {
            type_: _EVENTLESS_TABLES.get(machine.NAME) for type_, machine in machines().items()
        }
        self._exempt_types: Final = {type_ for type_, machine in machines().items() if machine.IDLE_MS}
        """The primitive types that do not count against any quota, since the cluster removes them when they
        are idle."""

    def use(self, primitives: bytes, renew: bool) -> dict[str, int]:
        """Returns the total of the last byte counts of the given primitives. ``primitives`` contains one
        packed :data:`PRIMITIVE` struct per primitive. With ``renew``, the method also schedules a new count
        of the partitions that may have changed.

        The result has further keys. ``partitions`` is the number of the primitives' partitions in groups that
        this node leads. ``uncounted`` is how many of those partitions have no count yet. ``due`` is how many
        are waiting for a new count, and ``waited_s`` is the longest such wait. ``bytes G`` and ``uncounted
        G`` are the shares of the group G. All values must be numbers, since the leader of group 0 may run a
        release that adds them up.
        """
        now, led_partitions = trio.current_time(), list(self._iter_led_partitions(primitives))
        if renew:
            self._schedule(led_partitions, now)
        sizes, uncounted = Counter[GroupId](), Counter[GroupId]()
        for target, group in led_partitions:
            count = self._counts.get(target)
            sizes[group] += 0 if count is None else count.size
            uncounted[group] += count is None
        waits = [now - self._due[target][target][1] for target, _ in led_partitions if target in self._due]
        return {
            "partitions": len(led_partitions),
            "uncounted": uncounted.total(),
            "due": len(waits),
            "waited_s": int(max(waits, default=0)),
            QuotaKind.BYTES: sizes.total(),
            **{f"bytes {group}": size for group, size in sizes.items()},
            **{f"uncounted {group}": count for group, count in uncounted.items()},
        }

    def _schedule(self, led_partitions: list[tuple[bytes, GroupId]], now: float) -> None:
        """Adds the partitions that may have changed to their namespace's queue. A request does not name its
        namespace. So if any of the partitions is already waiting in a queue, the method uses that queue.
        Otherwise it starts a new queue."""
        existing_queue = next(
            (self._due[target] for target, _ in led_partitions if target in self._due), None
        )
        queue: _CountQueue = {} if existing_queue is None else existing_queue
        for target, group in led_partitions:
            driver, count = self._groups[group], self._counts.get(target)
            self._last_asked_s[target] = now
            is_current = count is not None and count[1:3] == (driver.epoch, driver.applying.flushed_index)
            if not is_current and target not in self._due:
                queue[target], self._due[target] = (group, now), queue
        if queue and existing_queue is None:
            self._new_queues.append(queue)
            self._is_due.set()

    def _iter_led_partitions(self, primitives: bytes) -> Iterator[tuple[bytes, GroupId]]:
        """Yields the partitions of ``primitives`` that are in groups that this node leads. Each item is a
        pair of the partition's packed ``TARGET`` and its group."""
        shard_map, groups = self._cluster.shard_map, self._groups
        if shard_map is None:
            return
        for slot, revision, partitions in PRIMITIVE.iter_unpack(primitives):
            primitive = PrimitiveId(SlotId(slot), Revision(revision))
            for partition in range(max(1, partitions)):
                partition_slot = (
                    slot_of_partition(shard_map.salt, primitive, partition) if partitions else slot
                )
                group = shard_map.group(partition_slot)
                driver = groups.get(group)
                if driver is not None and driver.leads:
                    yield TARGET.pack(partition_slot, slot, revision, partition), group

    async def run(self) -> None:
        """Counts the partitions in ``_due``, until cancelled."""
        async with trio.open_nursery() as nursery:
            while True:
                await self._is_due.wait()
                queues, self._new_queues, self._is_due = self._new_queues, [], trio.Event()
                for queue in queues:
                    nursery.start_soon(self._count_queue, queue)
                self._forget_old_counts()

    async def _count_queue(self, queue: _CountQueue) -> None:
        while queue:
            target, (group, _) = next(iter(queue.items()))
            driver = self._groups.get(group)
            if driver is not None:
                rows = self._store.state_snapshot(group, driver.epoch)
                index = driver.applying.flushed_index
                self._counts[target] = await self._count_partition(target, rows, driver.epoch, index)
            del queue[target], self._due[target]
            await trio.lowlevel.checkpoint()

    async def _pause(self) -> None:
        """Pauses between two slices, and lets each other queue read a slice. The pauses run one at a time, so
        all queues together read no faster than a single queue would."""
        async with self._pause_lock:
            await trio.sleep(PAUSE_S)

    def _forget_old_counts(self) -> None:
        """Forgets the counts that are not needed any more."""
        cutoff_s = trio.current_time() - RETENTION_S
        for target in [target for target, asked_s in self._last_asked_s.items() if asked_s < cutoff_s]:
            del self._last_asked_s[target]
            self._counts.pop(target, None)

    async def _count_partition(self, target: bytes, rows: StateView, epoch: int, index: int) -> _Count:
        slot, primitive_slot, revision, partition = TARGET.unpack(target)
        location = slot, PrimitiveId(SlotId(primitive_slot), Revision(revision)), partition
        instance = rows.get(instance_key(*location))
        if instance is None or instance[0] in self._exempt_types:
            return _Count(0, epoch, index, None, True)
        history = history_prefix(*location)
        tables, previous_count = self._eventless_tables.get(instance[0]), self._counts.get(target)
        events = None if tables is None else rows.get(history)
        keeps_history = instance[0] in self._keeps_history
        if events is not None:
            for table in tables or ():
                events += U64.pack(await _sum_row_bytes(rows, target + bytes((table,)), self._pause))
        if previous_count is not None and (
            events is None or (previous_count.epoch, previous_count.events) != (epoch, events)
        ):
            previous_count = None
        if previous_count is not None and previous_count.is_settled:
            return previous_count._replace(applied=index)
        size = await _sum_row_bytes(rows, target, self._pause)
        size += await _sum_row_bytes(rows, history, self._pause, live_only=not keeps_history)
        is_settled = not keeps_history or (previous_count is not None and previous_count.size == size)
        return _Count(size, epoch, index, events, is_settled)


async def _sum_row_bytes(
    rows: StateView, prefix: bytes, pause: Callable[[], Awaitable[None]], *, live_only: bool = False
) -> int:
    """Returns the total size of the rows under ``prefix``, not counting the prefix. Pass ``live_only`` if the
    rows are history events, to count only the events that hold a current value. The function then reads the
    newest event first, since each event names the older event that it replaced."""
    size = slice_rows = slice_bytes = 0
    replaced: set[bytes] = set()
    for key, row in rows.scan(prefix + b"\0", prefix_end(prefix), reverse=live_only):
        is_live = True
        if live_only:
            event = key[len(prefix) :]
            is_live = bool(row[1] & KEPT) and event not in replaced
            replaced.discard(event)
            if row[1] & HAS_PREVIOUS:
                replaced.add(row[HEAD.size : HEAD.size + EVENT_ID.size])
        if is_live:
            size += len(key) - len(prefix) + len(row)
        slice_rows += 1
        slice_bytes += len(row)
        if slice_rows >= SLICE_ROWS or slice_bytes >= SLICE_BYTES:
            slice_rows = slice_bytes = 0
            await pause()
    return size
