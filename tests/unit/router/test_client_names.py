"""Listings of names and namespaces, against a driver that plays groups whose slots move."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, cast

import pytest
import trio
from trio.testing import MockClock

from quorate.primitives.errors import Code, Overloaded, ProtocolError, Unavailable
from quorate.primitives.host.partitions.catalog import ListingEntry, encode_listing_page
from quorate.primitives.wire.codec import encode_value
from quorate.primitives.wire.ids import Revision, SlotId
from quorate.primitives.wire.records import Answer
from quorate.router.client.catalog import Catalog
from quorate.router.client.driver import ClientDriver
from quorate.router.client.namespaces import Namespaces

WORDS = "aabbcd"
"""The namespace in each slot. Slot N also has the name "nN"."""


class Map:
    """The owner of each slot."""

    def __init__(self, *owners: int) -> None:
        self.owners, self.groups = owners, dict.fromkeys(owners)

    def moved_slots(self, later: Map) -> frozenset[int]:
        return frozenset(slot for slot, owner in enumerate(self.owners) if later.owners[slot] != owner)


class Groups:
    """Plays the client's driver and two groups, whose pages have one row. ``events`` happen before the
    answers with these numbers: a new map, or an error in place of the answer."""

    def __init__(self, events: dict[int, Map | Exception]) -> None:
        self.events, self.answers = events, 0
        self.core = SimpleNamespace(
            shard_map=Map(1, 1, 1, 2, 2, 2),
            cancel=lambda *_: None,
            catalog=SimpleNamespace(map=lambda _: None, list_names=self.list_names),
            node_requests=SimpleNamespace(shard_map=lambda everywhere: None, admin=self.admin),
        )

    def clock(self) -> int:
        return 0

    begin = clock

    def slots(self, group: int) -> list[int]:
        return [slot for slot, owner in enumerate(self.core.shard_map.owners) if owner == group]

    def list_names(
        self, _: int, group: int, space: str, prefix: str, after: str, type: int
    ) -> Callable[[], Any]:
        assert group in self.core.shard_map.groups, "a group that is gone never answers"

        def page() -> bytes | None:
            if group not in self.core.shard_map.groups:
                return None
            names = [name for slot in self.slots(group) if (name := f"n{slot}") > after]
            rows = [ListingEntry(name, SlotId(0), Revision(1), 1, 0) for name in names[:1]]
            return encode_listing_page(rows, names[0] if names[1:] else "")

        return page

    def admin(self, operation: str, arguments: list[Any]) -> Callable[[], bytes]:
        group, start = arguments

        def page() -> bytes:
            if group not in self.core.shard_map.groups:
                raise ProtocolError(f"there is no group {group}")
            slots = [slot for slot in self.slots(group) if bytes([slot]) >= start]
            counted = {WORDS[slot]: 1 for slot in slots[:1]}
            return encode_value({"namespaces": counted, "following": bytes(slots[1:2]) or None})

        return page

    async def outcome(self, call: Callable[[], bytes | None] | None) -> Answer | None:
        await trio.lowlevel.checkpoint()
        if call is None:
            return None
        self.answers += 1
        event = self.events.get(self.answers, self.core.shard_map)
        if isinstance(event, Exception):
            raise event
        self.core.shard_map = event
        result = call()
        return None if result is None else Answer(Code.OK, Revision(0), result)


MOVES = [Map(1, 1, 1, 1, 1, 1), Map(2, 2, 2, 2, 2, 2), Map(2, 2, 3, 1, 1, 1)]


async def namespaces(groups: Groups) -> list[tuple[str, int]]:
    return [one async for one in Namespaces(cast(ClientDriver, groups)).list_namespaces()]


@pytest.mark.parametrize("moved", MOVES)
async def test_every_name_is_listed_whenever_slots_move_or_a_group_is_removed(
    moved: Map, autojump_clock: MockClock
) -> None:
    for moment in range(1, 7):
        catalog = Catalog(cast(ClientDriver, Groups({moment: moved})))
        assert [one.name async for one in catalog.list_primitives("", "", None)] == [
            f"n{slot}" for slot in range(6)
        ]


@pytest.mark.parametrize(
    "event", [*MOVES, Unavailable("no leader"), Overloaded("busy"), ProtocolError("there is no group 1")]
)
async def test_every_namespace_is_counted_whenever_slots_move_or_a_group_is_away(
    event: Any, autojump_clock: MockClock
) -> None:
    for moment in range(1, 7):
        assert await namespaces(Groups({moment: event})) == sorted(Counter(WORDS).items())


async def test_namespaces_are_listed_although_slots_never_rest(autojump_clock: MockClock) -> None:
    groups = Groups({5: Map(1, 1, 1, 2, 2, 1), 11: Map(2, 1, 1, 2, 2, 1), 17: Map(2, 2, 1, 2, 2, 1)})
    assert [name for name, _ in await namespaces(groups)] == sorted(set(WORDS))
    assert groups.answers < 17
