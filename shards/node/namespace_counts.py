"""Counts what one namespace uses in the whole cluster, for ``quotas.py``.

Sometimes a part of the namespace cannot be counted. Examples are the names and keys in a group that is down,
and the bytes that a new leader has not read yet. Such a part keeps its last count. So an outage neither lifts
a quota nor hides the growth elsewhere. The last counts are only in the memory of the node that leads group 0.
If a part has no last count, the total is only a lower bound.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import aclosing
from functools import partial
from typing import Any, Final, NamedTuple

import trio

from quorate.primitives.errors import ProtocolError, Unavailable
from quorate.primitives.handles.handle import run_concurrently
from quorate.primitives.handles.reference import Resolved
from quorate.primitives.host.partitions.catalog import ListingEntry
from quorate.primitives.registry import machines
from quorate.primitives.types.work_queue.handle import WorkQueue
from quorate.primitives.wire.ids import GroupId, NodeId, PrimitiveId, Revision
from quorate.primitives.wire.records import U64
from quorate.router.client.client import Client
from quorate.router.shardmap import ShardMap
from quorate.router.slots import slot_of_name, slot_of_partition
from quorate.shards.engine.admin.observing import PRIMITIVE
from quorate.shards.replica.system.quotas import AGE, STALE, QuotaKind

ANSWER_TIMEOUT_S: Final = 3.0
"""A group or a node that does not answer in this time counts as down."""
RENEW_S: Final = 5.0
"""How long to wait for the nodes to recount the partitions that have changed. After this timeout, the
previous counts of those partitions are used."""
RECOUNT_POLL_S: Final = 0.25
INCOMPLETE_S_MAX: Final = 30.0
"""A namespace's count is stale once any part of the namespace has been impossible to count for this long."""
RECOUNT_LAG_S_MAX: Final = 900.0
"""A count is stale once a changed partition has waited this long for its recount."""
PARTITIONS_PER_REQUEST: Final = 4096
"""The maximum number of partitions in one request to a node. A node answers a request of this size in a few
milliseconds."""
PRIMITIVES_PER_REQUEST: Final = 4096
"""The maximum number of primitives in one request. The limit keeps a request within 64 KiB."""
EXEMPT_TYPES: Final = frozenset(type_ for type_, machine in machines().items() if machine.IDLE_MS)
"""Primitive types that do not count against storage quotas, since the cluster removes them when they are
idle."""
_SIZE_OPS: Final = {
    type_: op
    for type_, machine in machines().items()
    for op, operation in machine.OPERATIONS.queries.items()
    if operation.name == "SIZE"
}
"""Maps each primitive type to the op code of its ``SIZE`` query. For every partitioned type, the query's
answer begins with the number of entries."""


class Usage(NamedTuple):
    """The result of a count."""

    used: dict[str, int]
    """The usage, by kind of quota."""
    incomplete: set[str]
    """The kinds of quota whose usage is only a lower bound, because some part was never counted."""


class NamespaceCount:
    """Counts the usage of one namespace, and remembers the last count of each part in case that part becomes
    unreachable."""

    def __init__(self, namespace: str) -> None:
        self._namespace: Final = namespace
        self.primitives: dict[PrimitiveId, ListingEntry] = {}
        self._listed_groups: set[GroupId] = set()
        """The groups whose primitives have been listed in ``primitives``."""
        self._keys: dict[PrimitiveId, dict[int, int]] = {}
        """The number of keys, by primitive and partition."""
        self._bytes: dict[GroupId, int] = {}
        self._counted_groups: set[GroupId] = set()
        """The groups whose partitions have all been counted in ``_bytes`` at least once."""
        self._complete_at_s = trio.current_time()
        """The time of the last count that missed no part."""
        self._recount_lag_s = 0

    def describe_age(self) -> dict[str, int]:
        """Returns a dict with two keys. ``AGE`` is the age of the count in seconds. ``STALE`` is 1 if the
        count is too old, and 0 otherwise."""
        incomplete_s = trio.current_time() - self._complete_at_s
        is_stale = incomplete_s > INCOMPLETE_S_MAX or self._recount_lag_s > RECOUNT_LAG_S_MAX
        return {AGE: int(incomplete_s) + self._recount_lag_s, STALE: int(is_stale)}

    async def count(self, client: Client, nodes: Collection[NodeId], kinds: Collection[str]) -> Usage:
        """Counts the namespace's usage for the given kinds of quota. Raises Unavailable if a group goes down
        meanwhile."""
        shard_map = await client.shard_map()
        down = await _find_down_groups(client, shard_map)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_cancel_on_outage, client, shard_map, down, nursery.cancel_scope)
            usage = await self._count(client, shard_map, down, nodes, kinds)
            nursery.cancel_scope.cancel()
            return usage
        raise Unavailable("a group has stopped answering")

    async def _count(
        self,
        client: Client,
        shard_map: ShardMap,
        down: set[GroupId],
        nodes: Collection[NodeId],
        kinds: Collection[str],
    ) -> Usage:
        await self._list_primitives(client, shard_map, down)
        stored = {id: one for id, one in self.primitives.items() if one.type not in EXEMPT_TYPES}
        groups = {group for id, one in stored.items() for group in _list_groups(shard_map, id, one)}
        is_listed = down <= self._listed_groups
        is_complete, usage = is_listed and not groups & down, Usage({}, set())
        if QuotaKind.KEYS in kinds:
            self._keys = {id: self._keys.get(id, {}) for id in stored}
            for id, primitive in stored.items():
                await self._count_keys(
                    client, id, primitive, [group in down for group in _list_groups(shard_map, id, primitive)]
                )
            usage.used[QuotaKind.KEYS] = sum(max(1, sum(sizes.values())) for sizes in self._keys.values())
            if not is_listed or any(
                len(self._keys[id]) < max(1, primitive.partitions) for id, primitive in stored.items()
            ):
                usage.incomplete.add(QuotaKind.KEYS)
        self._recount_lag_s = 0
        if QuotaKind.BYTES in kinds:
            totals = await _recount_stored_bytes(client, nodes, stored)
            has_all = totals["partitions"] == sum(max(1, one.partitions) for one in stored.values())
            self._update_group_bytes(totals, groups)
            is_exact = has_all and not totals["uncounted"]
            usage.used[QuotaKind.BYTES] = totals[QuotaKind.BYTES] if is_exact else sum(self._bytes.values())
            if not is_listed or not (is_exact or groups <= self._counted_groups):
                usage.incomplete.add(QuotaKind.BYTES)
            is_complete, self._recount_lag_s = is_complete and has_all, totals["waited_s"]
        if live_kinds := [kind for kind in (QuotaKind.WAITING, QuotaKind.WATCHES) if kind in kinds]:
            totals = await _ask_nodes(client, nodes, self.primitives, renew=False)
            usage.used.update({kind: totals[kind] for kind in live_kinds})
        if is_complete:
            self._complete_at_s = trio.current_time()
        return usage

    async def _list_primitives(self, client: Client, shard_map: ShardMap, down: set[GroupId]) -> None:
        primitives = {id: one for id, one in self.primitives.items() if shard_map.group(id.slot) in down}
        async with aclosing(client._catalog.list_entries(self._namespace, "", 0, down)) as listing:
            async for primitive in listing:
                slot = slot_of_name(shard_map.salt, self._namespace, primitive.name)
                primitives[PrimitiveId(slot, Revision(primitive.revision))] = primitive
        self.primitives = primitives
        self._listed_groups |= shard_map.groups.keys() - down

    async def _count_keys(
        self, client: Client, id: PrimitiveId, primitive: ListingEntry, is_down: list[bool]
    ) -> None:
        """Updates the number of keys in each reachable partition of a primitive. ``is_down`` says for each
        partition whether its group is down."""
        sizes = self._keys[id]
        handle: Any = client.open(machines()[primitive.type].NAME, primitive.name)
        if not primitive.partitions:
            if not is_down[0]:
                sizes[0] = await _read_size(handle)
            return
        ref = handle._ref.bind_to(Resolved(id, primitive.partitions, b""))

        async def read_partition_size(partition: int) -> None:
            answer = await client.query(ref, _SIZE_OPS[primitive.type], [], partition=partition)
            sizes[partition] = 0 if answer is None else U64.unpack_from(answer.result)[0]

        # A query of an unused partition also needs the group that stores the primitive's name, and that group
        # may be down.
        with trio.move_on_after(ANSWER_TIMEOUT_S):
            await run_concurrently(
                [partial(read_partition_size, at) for at in range(primitive.partitions) if not is_down[at]]
            )

    def _update_group_bytes(self, totals: Mapping[str, int], groups: set[GroupId]) -> None:
        self._bytes = {group: self._bytes.get(group, 0) for group in groups}
        for group in groups:
            if (size := totals.get(f"bytes {group}")) is None:
                continue
            if totals[f"uncounted {group}"]:
                self._bytes[group] = max(self._bytes[group], size)
            else:
                self._bytes[group] = size
                self._counted_groups.add(group)


def _list_groups(shard_map: ShardMap, id: PrimitiveId, primitive: ListingEntry) -> list[GroupId]:
    """Returns the group of each partition."""
    slots = [slot_of_partition(shard_map.salt, id, at) for at in range(primitive.partitions)]
    return [shard_map.group(slot) for slot in slots or [id.slot]]


async def _find_down_groups(client: Client, shard_map: ShardMap) -> set[GroupId]:
    slots = {group: slot for slot, group in enumerate(shard_map.owners)}
    return {
        shard_map.group(slot)
        for slot in await client._find_unreachable(list(slots.values()), ANSWER_TIMEOUT_S)
    }


async def _cancel_on_outage(
    client: Client, shard_map: ShardMap, down: set[GroupId], count_scope: trio.CancelScope
) -> None:
    """Cancels ``count_scope`` when a group that is not in ``down`` stops answering. The count would otherwise
    wait forever for that group."""
    while True:
        await trio.sleep(2 * RENEW_S)
        if not await _find_down_groups(client, shard_map) <= down:
            count_scope.cancel()


async def _read_size(handle: Any) -> int:
    """Returns the number of entries or elements that a primitive stores."""
    if isinstance(handle, WorkQueue):  # A work queue's size() leaves out the dead letters.
        stats = await handle.stats()
        return stats.ready + stats.delayed + stats.blocked + stats.assigned + stats.dead
    return int(await handle.size()) if hasattr(handle, "size") else 0


async def _recount_stored_bytes(
    client: Client, nodes: Collection[NodeId], primitives: Mapping[PrimitiveId, ListingEntry]
) -> Counter[str]:
    """Asks the nodes to recount the stored bytes, waits up to ``RENEW_S`` for them, and returns their
    totals."""
    totals = await _ask_nodes(client, nodes, primitives, renew=True)
    deadline_s = trio.current_time() + RENEW_S
    while totals["due"] and trio.current_time() < deadline_s:
        await trio.sleep(RECOUNT_POLL_S)
        totals = await _ask_nodes(client, nodes, primitives, renew=False)
    return totals


async def _ask_nodes(
    client: Client, nodes: Collection[NodeId], primitives: Mapping[PrimitiveId, ListingEntry], *, renew: bool
) -> Counter[str]:
    """Asks each node for the usage of ``primitives`` in the groups that the node leads, and returns the
    totals. See ``StoredBytes.use``."""
    totals, requests = Counter[str](), list(_encode_requests(primitives.items()))
    for node in nodes:
        node_totals = Counter[str]()
        try:
            for request in requests:
                with trio.fail_after(ANSWER_TIMEOUT_S):
                    use = dict(await client.admin("use", node, renew, request))
                totals["waited_s"] = max(totals["waited_s"], use.pop("waited_s", 0))
                node_totals.update(use)
        # Skip this node. The caller notices that its partitions are missing.
        except ProtocolError, Unavailable, trio.TooSlowError:
            continue
        for key, count in node_totals.items():
            # While a leadership moves, two nodes may answer for one group.
            totals[key] = max(totals[key], count) if " " in key else totals[key] + count
    return totals


def _encode_requests(primitives: Iterable[tuple[PrimitiveId, ListingEntry]]) -> Iterator[bytes]:
    """Encodes the primitives into requests of limited size."""
    rows: list[bytes] = []
    partitions = 0
    for id, primitive in primitives:
        rows.append(PRIMITIVE.pack(*id, primitive.partitions))
        partitions += max(1, primitive.partitions)
        if partitions >= PARTITIONS_PER_REQUEST or len(rows) >= PRIMITIVES_PER_REQUEST:
            yield b"".join(rows)
            rows, partitions = [], 0
    if rows:
        yield b"".join(rows)
