"""Listing and deleting namespaces.

The cluster keeps no record of a namespace: it exists while it has a primitive. So the client asks each group
which namespaces its names belong to, and deletes a namespace by deleting each of its primitives in the
ordinary way.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing, suppress
from itertools import islice
from typing import Final, NamedTuple

import anyio

from quorate.primitives.errors import Code, Overloaded, ProtocolError, TypeMismatch, Unavailable
from quorate.primitives.handles.reference import Reference
from quorate.primitives.wire.codec import check_namespace, decode_value
from quorate.primitives.wire.ids import GroupId
from quorate.router.client.admin import ASKED_AT_ONCE, PAUSE_S
from quorate.router.client.catalog import Catalog
from quorate.router.client.driver import ClientDriver
from quorate.router.interrupts import uninterrupted
from quorate.router.session.calls import Call
from quorate.router.shardmap import ShardMap

DELETED_AT_ONCE: Final = 256
"""The maximum number of deletions of unpartitioned primitives that are in progress at a time."""
PARTITIONED_WEIGHT: Final = 16
"""The deletion of a partitioned primitive counts as this many deletions. A node runs only 32 such deletions
at a time, and delays further ones by a second."""
_NO_GROUP: Final = "there is no group"
_NO_OPERATION: Final = "there is no operation"
"""The prefixes of a node's error messages for an unknown group and an unknown operation."""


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

    async def listed(self) -> AsyncIterator[Namespace]:
        """Yields the namespaces in order. A name that moves to another group during a count may be missed, so
        the groups count again until every slot has stayed in its place during one count."""
        found: Counter[str] = Counter()
        unsure: frozenset[int] | None = None
        before = await self._shard_map()
        while unsure is None or unsure:
            counted = await self._count(before)
            after = await self._shard_map()
            moved = before.moved_slots(after)
            found = found | counted if moved else counted
            before, unsure = after, moved if unsure is None else unsure & moved
        for name in sorted(found):
            yield Namespace(name, found[name])

    async def _shard_map(self) -> ShardMap:
        driver = self._driver
        driver.begin()
        await driver.outcome(driver.core.node_requests.shard_map(everywhere=True))
        if driver.core.shard_map is None:
            raise Unavailable("no node was reached yet")
        return driver.core.shard_map

    async def _count(self, shard_map: ShardMap) -> Counter[str]:
        """Counts the names of all groups page by page, by namespace. Waits for groups without a leader."""
        driver, core = self._driver, self._driver.core
        counted: Counter[str] = Counter()
        pages = {GroupId(group): b"" for group in sorted(set(shard_map.owners))}
        while pages:
            driver.begin()
            calls = {
                group: core.node_requests.admin("namespaces", [group, start])
                for group, start in islice(pages.items(), ASKED_AT_ONCE)
            }
            try:
                for group, call in calls.items():
                    following = await self._take_page(group, call, counted, pages.pop(group))
                    if following is not None:
                        pages[group] = following
            finally:
                for call in calls.values():
                    core.cancel(driver.clock(), call)
        return counted

    async def _take_page(
        self, group: GroupId, call: Call, counted: Counter[str], start: bytes
    ) -> bytes | None:
        """Waits for a group's page that begins at ``start``, and adds its counts to ``counted``. Returns the
        start of the page to request next, or None if the group is done."""
        try:
            answer = await self._driver.outcome(call)
        except (Unavailable, Overloaded):
            answer = None
        except ProtocolError as error:
            if str(error).startswith(_NO_OPERATION):
                text = "a node runs an older release that cannot list namespaces: upgrade every node first"
                raise ProtocolError(text) from None
            if not str(error).startswith(_NO_GROUP):
                raise
            if group not in (await self._shard_map()).groups:
                return None  # The group was removed. Its slots have moved, so the caller counts again.
            answer = None  # The node that was asked does not know this group yet.
        if answer is None:
            await anyio.sleep(PAUSE_S)
            return start
        page = decode_value(answer.result)
        counted.update(page["namespaces"])
        following: bytes | None = page["following"]
        return following

    async def delete(self, namespace: str, progress: Callable[[int], object] | None = None) -> int:
        """Deletes the primitives of a namespace in the order of their names, several at a time. Returns how
        many it has deleted; ``progress`` gets that number whenever a deletion has ended."""
        space, driver, core = check_namespace(namespace), self._driver, self._driver.core
        under_way: deque[tuple[Reference, Call, int]] = deque()
        catalog, deleted, load = Catalog(driver), 0, 0

        async def finish_down_to(limit: int) -> None:
            nonlocal deleted, load
            while load > limit:
                ref, call, weight = under_way[0]
                deleted += await self._has_deleted(ref, call)
                under_way.popleft()
                load -= weight
                if progress is not None:
                    progress(deleted)

        try:
            async with aclosing(catalog.listed(space, "", 0)) as names:
                async for one in names:
                    ref = Reference(space, one.name, one.type, None, None)
                    # This client holds the primitive, and must release it too.
                    if driver.holds.of((space, one.name)):
                        with suppress(TypeMismatch):  # Another client has deleted it and reused the name.
                            deleted += await catalog.delete(ref)
                        continue
                    weight = PARTITIONED_WEIGHT if one.partitions else 1
                    under_way.append((ref, core.catalog.delete(driver.begin(), ref), weight))
                    load += weight
                    if load >= DELETED_AT_ONCE:
                        await finish_down_to(DELETED_AT_ONCE // 2)
            await finish_down_to(0)
        finally:
            for ref, call, _ in under_way:
                core.cancel(driver.clock(), call)
                core.catalog.forget(ref)
        return deleted

    async def _has_deleted(self, ref: Reference, call: Call) -> bool:
        try:
            answer = await self._driver.outcome(call)
        except TypeMismatch:
            return False  # Another client has deleted it, and created a new primitive under its name.
        finally:
            self._driver.core.catalog.forget(ref)
        return answer is not None and answer.code == Code.OK
