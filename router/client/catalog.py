"""Listing and deleting primitives."""

from __future__ import annotations

import unicodedata
from collections.abc import AsyncGenerator, AsyncIterator, Container
from contextlib import aclosing, suppress
from typing import Final, NamedTuple

from quorate.primitives.errors import Code, QuorateError, Unavailable
from quorate.primitives.handles.callers import current_caller
from quorate.primitives.handles.reference import Reference
from quorate.primitives.host.partitions.catalog import ListingEntry, decode_listing_page
from quorate.primitives.registry import names_by_number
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


class _GroupCursor:
    """The paging state of a listing in one group: the names fetched so far, and the name after which the next
    page starts."""

    __slots__ = ("after", "entries", "group")

    def __init__(self, group: GroupId, after: str) -> None:
        self.group: Final = group
        self.entries: list[ListingEntry] = []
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
        places, caller = driver.holds.list_by_name((ref.namespace, ref.name)), current_caller()
        own_holders = [holder for place in places for holder in place.holders if holder.caller() is caller]
        for place in places:
            place.is_delete_requested = True
        for holder in own_holders:
            holder.is_deleting = True
        try:
            answer = await driver.outcome(call)
            for place in places:
                driver.holds.on_deleted(place)
        finally:
            for holder in own_holders:
                holder.is_deleting = False
        driver.core.catalog.forget(ref)
        # The deletion has succeeded, so ignore errors here. The client continues to release its holds in the
        # background.
        with suppress(QuorateError):
            for place in places:
                # Send another LET_GO as a barrier: its answer comes only after the LET_GO that is in
                # progress.
                while place.call is not None:
                    await driver.outcome(driver.holds.request(driver.begin(), place, SessionOp.LET_GO))
        return answer is not None and answer.code == Code.OK

    async def exists(self, namespace: str, name: str) -> bool:
        checked_namespace, checked_name = check_namespace(namespace), check_full_name(name)
        driver = self._driver
        answer = await driver.outcome(
            driver.core.catalog.lookup(driver.begin(), checked_namespace, checked_name)
        )
        return answer is not None and answer.code == Code.OK

    async def list_primitives(self, namespace: str, prefix: str, type: str | None) -> AsyncIterator[Listing]:
        """Yields the primitives with a prefix and of a type, ordered by name."""
        type_names = names_by_number()
        type_ids = {name: number for number, name in type_names.items()}
        if type is not None and type not in type_ids:
            raise ValueError(f"there is no primitive of type {type!r}")
        checked_namespace, normalized_prefix = (
            check_namespace(namespace),
            unicodedata.normalize("NFC", prefix),
        )
        async with aclosing(
            self.list_entries(checked_namespace, normalized_prefix, 0 if type is None else type_ids[type])
        ) as entries:
            async for entry in entries:
                yield Listing(
                    entry.name,
                    type_names.get(entry.type, f"type {entry.type}"),
                    entry.revision,
                    entry.partitions,
                )

    async def list_entries(
        self, namespace: str, prefix: str, type_id: int, skipped_groups: Container[int] = ()
    ) -> AsyncGenerator[ListingEntry]:
        """Yields the catalog entries whose names begin with ``prefix``, in order. Fetches one page at a time
        from each group. ``type_id`` selects one type, or all types if it is 0. The groups in
        ``skipped_groups`` are not listed."""
        driver = self._driver
        await driver.outcome(driver.core.catalog.map(driver.begin()))
        current_map: ShardMap | None = None
        group_pages: list[_GroupCursor] = []
        last_name = ""
        while True:
            shard_map = driver.core.shard_map
            if shard_map is None:
                raise Unavailable("no node was reached yet")
            previous_map, current_map = current_map, shard_map
            if previous_map is not shard_map and (
                previous_map is None or previous_map.moved_slots(shard_map)
            ):
                # Names have moved to other groups: fetch new pages from all groups, starting after the last
                # name that was yielded.
                group_pages = [
                    _GroupCursor(GroupId(group), last_name)
                    for group in sorted(set(shard_map.owners))
                    if group not in skipped_groups
                ]
                await self._fetch(group_pages, namespace, prefix, type_id)
                continue
            nonempty_pages = [pages for pages in group_pages if pages.entries]
            if not nonempty_pages:
                return
            next_pages = min(nonempty_pages, key=_next_name)
            entry = next_pages.entries.pop()
            if not next_pages.entries and next_pages.after:
                await self._fetch([next_pages], namespace, prefix, type_id)
            if entry.name != last_name:  # While its slot moves, a name may be listed by two groups.
                last_name = entry.name
                yield entry

    async def _fetch(self, group_pages: list[_GroupCursor], namespace: str, prefix: str, type: int) -> None:
        """Fetches the next page from each of several groups, concurrently. If a page has no name of the
        wanted type, continues with that group's next page."""
        driver, core = self._driver, self._driver.core
        while group_pages:
            calls: list[tuple[_GroupCursor, Call]] = []
            try:
                for pages in group_pages:
                    call = core.catalog.list_names(
                        driver.clock(), pages.group, namespace, prefix, after=pages.after, type=type
                    )
                    calls.append((pages, call))
                for pages, call in calls:
                    answer = await driver.outcome(call)
                    if answer is not None:
                        entries, pages.after = decode_listing_page(answer.result)
                        pages.entries = entries[::-1]
            finally:
                for _, call in calls:
                    core.cancel(driver.clock(), call)
            # A group that was removed meanwhile would never answer. Its names are in other groups now.
            groups = {} if core.shard_map is None else core.shard_map.groups
            group_pages = [
                pages for pages in group_pages if not pages.entries and pages.after and pages.group in groups
            ]
        # A name that moved meanwhile may be missing from both groups' pages. Refresh the shard map, so that
        # the caller notices the move.
        driver.begin()
        await driver.outcome(core.node_requests.shard_map(everywhere=True))


def _next_name(pages: _GroupCursor) -> bytes:
    return pages.entries[-1].name.encode()
