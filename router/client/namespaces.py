"""Listing and deleting namespaces.

The cluster keeps no record of namespaces: a namespace exists while it contains a primitive. To list them, the
client asks each group for the namespaces of that group's primitives. To delete a namespace, the client
deletes each of its primitives.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing, suppress
from itertools import islice
from typing import Final, NamedTuple

import anyio

from quorate.primitives.errors import (
    ClusterMismatch,
    Code,
    Overloaded,
    ProtocolError,
    TypeMismatch,
    Unavailable,
)
from quorate.primitives.handles.many import BulkWrite
from quorate.primitives.handles.reference import Reference
from quorate.primitives.wire.codec import check_namespace, decode_value
from quorate.primitives.wire.ids import GroupId
from quorate.router.client.admin import CONCURRENT_GROUPS_MAX, OVERLOAD_PAUSE_S
from quorate.router.client.catalog import Catalog
from quorate.router.client.driver import ClientDriver
from quorate.router.interrupts import uninterrupted
from quorate.router.session.calls import Call
from quorate.router.shardmap import ShardMap

CONCURRENT_DELETIONS_MAX: Final = 256
"""The maximum number of deletions of unpartitioned primitives that are in progress at a time."""
PARTITIONED_WEIGHT: Final = 16
"""Towards ``CONCURRENT_DELETIONS_MAX``, deleting a partitioned primitive counts as this many deletions. The
reason is that a node runs only 32 such deletions at a time, and delays further ones by a second."""
_NO_GROUP_PREFIX: Final = "there is no group"
"""The prefix of a node's error message for an unknown group."""


class Namespace(NamedTuple):
    """A namespace in the list of :meth:`Client.namespaces`."""

    name: str
    """The namespace's name; empty for the default namespace."""
    primitives: int
    """The number of primitives in the namespace."""


@uninterrupted
class Namespaces:
    """Lists and deletes the namespaces of a client's cluster."""

    __slots__ = ("_driver",)

    def __init__(self, driver: ClientDriver) -> None:
        self._driver: Final = driver

    async def list_namespaces(self) -> AsyncIterator[Namespace]:
        """Yields the namespaces, sorted by name. A primitive may be missed if its slot moves to another group
        while the groups count their primitives. So the count is repeated until each slot has been counted at
        least once without moving."""
        totals: Counter[str] = Counter()
        unsettled_slots: frozenset[int] | None = None
        map_before = await self._fetch_shard_map()
        while unsettled_slots is None or unsettled_slots:
            counts = await self._count(map_before)
            map_after = await self._fetch_shard_map()
            moved_slots = map_before.moved_slots(map_after)
            totals = totals | counts if moved_slots else counts
            map_before, unsettled_slots = (
                map_after,
                moved_slots if unsettled_slots is None else unsettled_slots & moved_slots,
            )
        for name in sorted(totals):
            yield Namespace(name, totals[name])

    async def _fetch_shard_map(self) -> ShardMap:
        driver = self._driver
        driver.begin()
        await driver.outcome(driver.core.node_requests.shard_map(everywhere=True))
        if driver.core.shard_map is None:
            raise Unavailable("no node was reached yet")
        return driver.core.shard_map

    async def _count(self, shard_map: ShardMap) -> Counter[str]:
        """Counts the primitives in each namespace, by paging through all groups. If a group has no leader,
        waits until it has one."""
        driver, core = self._driver, self._driver.core
        counts: Counter[str] = Counter()
        page_starts = {GroupId(group): b"" for group in sorted(set(shard_map.owners))}
        while page_starts:
            driver.begin()
            calls = {
                group: core.node_requests.admin("namespaces", [group, start])
                for group, start in islice(page_starts.items(), CONCURRENT_GROUPS_MAX)
            }
            try:
                for group, call in calls.items():
                    next_start = await self._take_page(group, call, counts, page_starts.pop(group))
                    if next_start is not None:
                        page_starts[group] = next_start
            finally:
                for call in calls.values():
                    core.cancel(driver.clock(), call)
        return counts

    async def _take_page(
        self, group: GroupId, call: Call, counts: Counter[str], start: bytes
    ) -> bytes | None:
        """Waits for one page of a group's counts, and adds them to ``counts``. ``start`` is where that page
        begins. Returns the start of the page to request next, or None if the group has no more pages."""
        try:
            answer = await self._driver.outcome(call)
        except ClusterMismatch:
            raise
        except Unavailable, Overloaded:
            answer = None
        except ProtocolError as error:
            if not str(error).startswith(_NO_GROUP_PREFIX):
                raise
            if group not in (await self._fetch_shard_map()).groups:
                return None  # The group was removed. Its slots have moved, so the caller counts again.
            answer = None  # The node that was asked does not know this group yet.
        if answer is None:
            await anyio.sleep(OVERLOAD_PAUSE_S)
            return start
        page = decode_value(answer.result)
        counts.update(page["namespaces"])
        next_start: bytes | None = page["following"]
        return next_start

    async def delete(self, namespace: str, progress: Callable[[int], object] | None = None) -> int:
        """Deletes the primitives of a namespace in the order of their names, several at a time. Returns the
        number of deleted primitives. ``progress`` is called with the running total after each deletion."""
        with BulkWrite() as bulk:
            return await self._delete(bulk, check_namespace(namespace), progress)

    async def _delete(
        self, bulk: BulkWrite, checked_namespace: str, progress: Callable[[int], object] | None
    ) -> int:
        driver, core = self._driver, self._driver.core
        in_flight: deque[tuple[Reference, Call, int]] = deque()
        catalog, deleted_count, load = Catalog(driver), 0, 0

        async def wait_until_load(limit: int) -> None:
            nonlocal deleted_count, load
            while load > limit:
                ref, call, weight = in_flight[0]
                deleted_count += await bulk.send(self._await_deletion(ref, call))
                in_flight.popleft()
                load -= weight
                if progress is not None:
                    progress(deleted_count)

        try:
            async with aclosing(catalog.list_entries(checked_namespace, "", 0)) as entries:
                async for entry in entries:
                    ref = Reference(checked_namespace, entry.name, entry.type, None, None)
                    # This client holds the primitive, and must release it too.
                    if driver.holds.list_by_name((checked_namespace, entry.name)):
                        with suppress(TypeMismatch):  # Another client has deleted it and reused the name.
                            deleted_count += await bulk.send(catalog.delete(ref))
                        continue
                    weight = PARTITIONED_WEIGHT if entry.partitions else 1
                    in_flight.append((ref, core.catalog.delete(driver.begin(), ref), weight))
                    load += weight
                    if load >= CONCURRENT_DELETIONS_MAX:
                        await wait_until_load(CONCURRENT_DELETIONS_MAX // 2)
            await wait_until_load(0)
        finally:
            for ref, call, _ in in_flight:
                core.cancel(driver.clock(), call)
                core.catalog.forget(ref)
        return deleted_count

    async def _await_deletion(self, ref: Reference, call: Call) -> bool:
        try:
            answer = await self._driver.outcome(call)
        except TypeMismatch:
            return False  # Another client has deleted it, and created a new primitive under its name.
        finally:
            self._driver.core.catalog.forget(ref)
        return answer is not None and answer.code == Code.OK
