"""Measures the usage of namespaces with quotas, on the node that leads group 0.

The node counts through an ordinary client, every ten seconds, so a namespace may exceed its quota by the
writes between two counts. When a namespace reaches a quota, or drops below it again, the node records that in
group 0. Every leader refuses requests based on that record, without counting anything itself.

What counts, and what is refused:

- Bytes are the current keys and values, and the leases of key spaces. Previous values in the history of
  watches do not count. A limit of bytes has no effect until their first count is complete.
- A full namespace accepts a ``put`` or ``set`` that does not enlarge a value of a map, a sorted map or a
  ``value``, and a new time to live there and in sets. It refuses new primitives, and all other changes of
  existing entries whatever their size, such as ``put_many``.
- Consumers may have to write before they can remove anything. So a full namespace has a *reserve* for the
  sessions that ask for it. Using the reserve needs no permission: it is bounded, and any writer can overshoot
  between two counts.
- At the limit of waiting calls, a free lock can still be taken.
- At the limit of watches, a watch that begins at a position is permitted, because clients resume their
  watches that way.

Sessions have no quota, since a client has one session for all namespaces.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Final, NamedTuple

import trio

from quorate.primitives.errors import ProtocolError, QuorateError
from quorate.primitives.levels import LEVEL_OF_RESERVES
from quorate.primitives.registry import machines
from quorate.primitives.types.work_queue.handle import WorkQueue
from quorate.primitives.wire.ids import PrimitiveId, Revision
from quorate.router.client.client import Client, attach
from quorate.router.slots import slot_of_name
from quorate.shards.engine.admin.observing import PRIMITIVE
from quorate.shards.logs import log
from quorate.shards.replica.system.quotas import (
    KINDS,
    STORING,
    Kind,
    quotas,
    reached,
    reached_records,
    reserve_records,
)
from quorate.shards.runtime.process.cluster_access import ClusterAccess

COUNT_S: Final = 10.0
"""Pause between two counts."""
COUNT_LIMIT_S: Final = 300.0
RENEW_S: Final = 5.0
"""How long to wait for the nodes to recount the partitions that have changed. After that, their previous
counts are used."""
ASK_S: Final = 0.25
COUNTED_AT_ONCE: Final = 16
"""The number of namespaces that are counted concurrently. A count mostly waits for the nodes."""
PARTITIONS_ASKED: Final = 4096
"""The number of partitions in one request to a node, which then answers in a few milliseconds."""
PRIMITIVES_ASKED: Final = 4096
"""The number of primitives in one request, which must fit into 64 KiB."""
CHANGE: Final = 0.05
"""The recorded usage is updated when it has changed by this fraction of the quota."""
FREE: Final = frozenset(machine.NAME for machine in machines().values() if machine.IDLE_MS)
"""Types that the cluster removes when they are idle."""


class _Primitive(NamedTuple):
    id: PrimitiveId
    partitions: int
    """0 if it is not partitioned."""


async def _keys(handle: Any) -> int:
    """Returns the number of entries or elements that a primitive stores."""
    if isinstance(handle, WorkQueue):  # Its size leaves out the dead letters.
        stats = await handle.stats()
        return stats.ready + stats.delayed + stats.assigned + stats.dead
    return int(await handle.size()) if hasattr(handle, "size") else 0


class QuotaMeter:
    """Measures namespaces periodically, and records in group 0 which have reached a quota."""

    def __init__(
        self,
        address: str,
        dial: Callable[[str], Any],
        cluster: ClusterAccess,
        used: dict[str, dict[str, int]],
    ) -> None:
        """``dial`` connects to a node. The meter stores each namespace's usage, by kind, in ``used``."""
        self._address: Final = address
        self._dial: Final = dial
        self._cluster: Final = cluster
        self._used: Final = used

    async def run(self) -> None:
        """Counts until cancelled."""
        while True:
            await trio.sleep(COUNT_S)
            with trio.move_on_after(COUNT_LIMIT_S) as limit:
                await self.count_all()
            if limit.cancelled_caught:
                log.warning("namespaces with quotas could not be counted in time")

    async def count_all(self) -> None:
        """Counts each namespace with quotas once, if this node leads group 0."""
        if not self._cluster.leads_cluster:
            self._used.clear()
            return
        limits = quotas(self._cluster.settings)
        for namespace in self._used.keys() - limits.keys():
            del self._used[namespace]
        due = iter(limits.items())
        async with trio.open_nursery() as nursery:
            for _ in range(min(COUNTED_AT_ONCE, len(limits))):
                nursery.start_soon(self._count_each, due)
        for namespace in reached(self._cluster.settings).keys() - limits.keys():
            await self._record(namespace, {}, ())

    async def _count_each(self, due: Iterator[tuple[str, Mapping[str, int]]]) -> None:
        """Counts namespaces from ``due``, an iterator that several tasks share. A failed count does not hold
        up the others."""
        for namespace, quota in due:
            if not self._cluster.leads_cluster:
                return
            try:
                async with attach([self._address], self._dial, namespace=namespace, name="quotas") as client:
                    await self._count(client, namespace, quota)
            except QuorateError as error:
                log.warning("a namespace could not be counted", namespace=namespace, reason=str(error))

    async def _count(self, client: Client, namespace: str, quota: Mapping[str, int]) -> None:
        """Counts a namespace, and records which of its quotas it has reached."""
        salt = (await client.shard_map()).salt
        primitives, keys = [], 0
        # Finish the listing first: its generator would stay open if a request below were cancelled.
        for found in [found async for found in client.primitives()]:
            id = PrimitiveId(slot_of_name(salt, namespace, found.name), Revision(found.created))
            primitives.append(_Primitive(id, found.partitions))
            if Kind.KEYS in quota and found.type not in FREE:
                keys += max(1, await _keys(getattr(client, found.type)(found.name)))
        used = {Kind.KEYS: keys} if Kind.KEYS in quota else {}
        if quota.keys() - used.keys():
            used |= await self._ask(client, primitives, stored=Kind.BYTES in quota)
        used = self._used[namespace] = {kind: used[kind] for kind in quota if kind in used}
        known = reached(self._cluster.settings).get(namespace, {})
        over = {}
        for kind, limit in quota.items():
            # A kind that could not be counted keeps its recorded value.
            has = used.get(kind, known.get(kind))
            if has is None or (kind in used and has < limit):
                continue
            # Leaders ignore a record below the quota, which is left from before the quota was raised.
            recorded = known.get(kind, 0)
            over[kind] = recorded if recorded >= limit and abs(recorded - has) < CHANGE * limit else has
        for kind in quota:
            if (kind in over) is not (kind in known):
                event = "quota reached" if kind in over else "a namespace is below its quota again"
                log.warning(event, namespace=namespace, **{kind: used.get(kind)}, quota=quota[kind])
        await self._record(namespace, over, [primitive.id for primitive in primitives])

    async def _record(self, namespace: str, used: Mapping[str, int], ids: Iterable[PrimitiveId]) -> None:
        settings, level = self._cluster.settings, self._cluster.level
        reserve = reserve_records(settings, namespace, used) if level >= LEVEL_OF_RESERVES else []
        refusing = reached_records(settings, namespace, used, frozenset(ids))
        # The reserve begins before the refusals and ends after them.
        for record in reserve + refusing if used.keys() & STORING else refusing + reserve:
            await self._cluster.log(record)

    async def _ask(self, client: Client, primitives: list[_Primitive], *, stored: bool) -> dict[str, int]:
        """Asks all nodes for the usage of the primitives in the groups that they lead. Returns only the sums
        that are complete. With ``stored``, it also counts the stored bytes, which takes a while."""
        questions = list(_questions(primitives))
        found = await self._sum(client, questions, renew=stored)
        latest = trio.current_time() + RENEW_S
        while stored and found["due"] and trio.current_time() < latest:
            await trio.sleep(ASK_S)
            found = await self._sum(client, questions, renew=False)
        missing = sum(max(1, one.partitions) for one in primitives) - found["partitions"]
        if missing:
            log.info("not all nodes say what namespaces with quotas use", partitions=missing)
            return {}
        return {
            kind: found[kind]
            for kind in KINDS
            if kind in found and (kind != Kind.BYTES or (stored and not found["uncounted"]))
        }

    async def _sum(self, client: Client, questions: list[bytes], *, renew: bool) -> dict[str, int]:
        """Adds up the answers of all nodes that are up."""
        found = dict.fromkeys(("partitions", "uncounted", "due"), 0)
        for node in self._cluster.connected_ids:
            for question in questions:
                try:
                    use = await client.admin("use", node, renew, question)
                except ProtocolError:  # It runs an older release. So its partitions are missing.
                    break
                for what, count in use.items():
                    found[what] = found.get(what, 0) + count
        return found


def _questions(primitives: list[_Primitive]) -> Iterable[bytes]:
    """Encodes the primitives into requests of limited size."""
    rows: list[bytes] = []
    partitions = 0
    for one in primitives:
        rows.append(PRIMITIVE.pack(*one.id, one.partitions))
        partitions += max(1, one.partitions)
        if partitions >= PARTITIONS_ASKED or len(rows) >= PRIMITIVES_ASKED:
            yield b"".join(rows)
            rows, partitions = [], 0
    yield b"".join(rows)  # Even if it is empty, since nodes then answer with zeros.
