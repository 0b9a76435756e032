"""Listing and deleting primitives."""

from __future__ import annotations

import unicodedata
from collections.abc import AsyncGenerator, AsyncIterator, Container
from contextlib import aclosing, suppress
from typing import Final, NamedTuple

from quorate.primitives.errors import Code, QuorateError, Unavailable
from quorate.primitives.handles.callers import current_callers
from quorate.primitives.handles.reference import Reference
from quorate.primitives.host.partitions.catalog import Listed, decode_listed
from quorate.primitives.registry import names
from quorate.primitives.wire.codec import check_namespace
from quorate.primitives.wire.ids import GroupId
from quorate.primitives.wire.records import SessionOp
from quorate.primitives.wire.together import check_full_name, split_name
from quorate.router.client.driver import ClientDriver
from quorate.router.interrupts import uninterrupted
from quorate.router.session.calls import Call
from quorate.router.shardmap import ShardMap


class Listing(NamedTuple):
    """A primitive in the list of :meth:`Client.primitives`."""

    name: str
    type: str
    """The primitive's type, as the name of the client's method that opens it, such as ``map``."""
    created: int
    """The revision at which the primitive was created."""
    partitions: int
    """The number of partitions; 0 for a primitive that is not partitioned."""

    @property
    def together(self) -> str | None:
        """The key that co-locates the primitive with others, or None."""
        return split_name(self.name)[0]

    @property
    def own_name(self) -> str:
        """The primitive's name without the co-location key."""
        return split_name(self.name)[1]


class _Pages:
    """The fetched names of one group, and where its next page starts."""

    __slots__ = ("after", "found", "group")

    def __init__(self, group: GroupId, after: str) -> None:
        self.group: Final = group
        self.found: list[Listed] = []
        """The fetched entries in reverse order, so that ``pop()`` returns the next one."""
        self.after = after


@uninterrupted
class Catalog:
    """Lists, looks up and deletes the primitives that a client can see."""

    __slots__ = ("_driver",)

    def __init__(self, driver: ClientDriver) -> None:
        self._driver: Final = driver

    async def delete(self, ref: Reference) -> bool:
        driver = self._driver
        call = driver.core.catalog.delete(driver.begin(), ref)
        places, caller = driver.holds.of((ref.namespace, ref.name)), current_callers()[-1]
        own = [holder for place in places for holder in place.holders if holder.caller() is caller]
        for place in places:
            place.is_doomed = True
        for holder in own:
            holder.is_deleting = True
        try:
            answer = await driver.outcome(call)
            for place in places:
                driver.holds.deleted(place)
        finally:
            for holder in own:
                holder.is_deleting = False
        driver.core.catalog.forget(ref)
        # The deletion has succeeded; the client keeps releasing its holds anyway.
        with suppress(QuorateError):
            for place in places:
                while place.call is not None:  # A further LET_GO is answered after the one in progress.
                    await driver.outcome(driver.holds.request(driver.begin(), place, SessionOp.LET_GO))
        return answer is not None and answer.code == Code.OK

    async def exists(self, namespace: str, name: str) -> bool:
        space, called = check_namespace(namespace), check_full_name(name)
        driver = self._driver
        answer = await driver.outcome(driver.core.catalog.lookup(driver.begin(), space, called))
        return answer is not None and answer.code == Code.OK

    async def names(self, namespace: str, prefix: str, type: str | None) -> AsyncIterator[Listing]:
        """Yields the primitives with a prefix and of a type, ordered by name."""
        kinds = names()
        numbers = {name: number for number, name in kinds.items()}
        if type is not None and type not in numbers:
            raise ValueError(f"there is no primitive of type {type!r}")
        space, wanted = check_namespace(namespace), unicodedata.normalize("NFC", prefix)
        async with aclosing(self.listed(space, wanted, 0 if type is None else numbers[type])) as listed:
            async for one in listed:
                yield Listing(one.name, kinds.get(one.type, f"type {one.type}"), one.revision, one.partitions)

    async def listed(
        self, space: str, wanted: str, number: int, skipped: Container[int] = ()
    ) -> AsyncGenerator[Listed, None]:
        """Yields the names that begin with ``wanted`` in order, fetching a page of each group at a time.
        ``number`` is their type, or 0 for all types. It leaves out the names in the ``skipped`` groups."""
        driver = self._driver
        await driver.outcome(driver.core.catalog.map(driver.begin()))
        listed_by: ShardMap | None = None
        every: list[_Pages] = []
        last = ""
        while True:
            shard_map = driver.core.shard_map
            if shard_map is None:
                raise Unavailable("no node was reached yet")
            previous, listed_by = listed_by, shard_map
            if previous is not shard_map and (previous is None or previous.moved_slots(shard_map)):
                # Names have moved to other groups: fetch new pages from all groups, starting after the last
                # name that was yielded.
                every = [
                    _Pages(GroupId(group), last)
                    for group in sorted(set(shard_map.owners))
                    if group not in skipped
                ]
                await self._fetch(every, space, wanted, number)
                continue
            waiting = [pages for pages in every if pages.found]
            if not waiting:
                return
            first = min(waiting, key=_next_name)
            one = first.found.pop()
            if not first.found and first.after:
                await self._fetch([first], space, wanted, number)
            if one.name != last:  # While its slot moves, a name may be listed by two groups.
                last = one.name
                yield one

    async def _fetch(self, every: list[_Pages], space: str, prefix: str, type: int) -> None:
        """Fetches the next pages of several groups at once. Skips pages without a name of the wanted type."""
        driver, core = self._driver, self._driver.core
        while every:
            calls: list[tuple[_Pages, Call]] = []
            try:
                for pages in every:
                    call = core.catalog.names(
                        driver.clock(), pages.group, space, prefix, after=pages.after, type=type
                    )
                    calls.append((pages, call))
                for pages, call in calls:
                    answer = await driver.outcome(call)
                    if answer is not None:
                        found, pages.after = decode_listed(answer.result)
                        pages.found = found[::-1]
            finally:
                for _, call in calls:
                    core.cancel(driver.clock(), call)
            # A group that was removed meanwhile would never answer. Its names are in other groups now.
            groups = {} if core.shard_map is None else core.shard_map.groups
            every = [pages for pages in every if not pages.found and pages.after and pages.group in groups]
        # A name that moved meanwhile may be missing from both groups' pages. Refresh the shard map, so that
        # the caller notices the move.
        driver.begin()
        await driver.outcome(core.node_requests.shard_map(everywhere=True))


def _next_name(pages: _Pages) -> bytes:
    return pages.found[-1].name.encode()
