"""Watching a map, over a group in the process: the events that a program receives."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from quorate.primitives.errors import BadPosition, Deleted
from quorate.primitives.handles.watch import Event
from quorate.primitives.handles.watching import Watch
from quorate.primitives.types.map.handle import Map
from quorate.primitives.wire.limits import PAGE_ROWS_MAX
from quorate.primitives.wire.position import Position
from tests.helpers.local_group import Group
from tests.helpers.local_port import LocalPort
from tests.helpers.waiting import GUARD_S


@pytest.fixture
def port() -> LocalPort:
    return LocalPort(Group())


@pytest.fixture(params=[{}, {"pinned": True}, {"partitions": 3}], ids=["spread", "pinned", "three"])
def m(request: pytest.FixtureRequest, port: LocalPort) -> Map:
    return Map(port, "", "m", **request.param)


async def received(events: Watch, count: int) -> list[Event]:
    with trio.fail_after(GUARD_S):
        return [await events.__anext__() for _ in range(count)]


async def nothing(events: Watch) -> None:
    with trio.move_on_after(0.01) as scope:
        raise AssertionError(f"{await events.__anext__()} has arrived")
    assert scope.cancelled_caught


def brief(events: list[Event]) -> list[tuple[Any, ...]]:
    return [(event.kind, event.key, event.value, event.previous) for event in events]


def replay(state: dict[Any, Any], event: Event, partitions: dict[Any, int]) -> None:
    """What a consumer makes of an event."""
    if event.kind in ("put", "listed"):
        state[event.key] = event.value
        partitions[event.key] = event.partition
    elif event.kind == "cleared":
        for key in [key for key in state if partitions[key] == event.partition]:
            del state[key]
    elif event.kind != "progress":
        state.pop(event.key, None)


@pytest.mark.parametrize("size", [1, 1016, 1017, 1023, 1024])
async def test_the_entry_of_a_key_of_any_length_is_listed(m: Map, size: int) -> None:
    key = "k" * size
    await m.put(key, 1)
    async with m.watch(key, initial=True) as events:
        assert brief(await received(events, 1)) == [("listed", key, 1, None)]


async def test_changes_arrive_in_order_with_their_revisions(m: Map, autojump_clock: MockClock) -> None:
    await m.put("before", 0)
    async with m.watch() as events:
        revisions = [await m.put("k", {"a": 1}), await m.put("k", None)]
        await m.remove("k")
        await m.put("t", 1, ttl=1.0)
        found = await received(events, 4)
        assert brief(found) == [
            ("put", "k", {"a": 1}, None),
            ("put", "k", None, None),
            ("removed", "k", None, None),
            ("put", "t", 1, None),
        ]
        assert [event.revision for event in found[:2]] == revisions
        await nothing(events)


async def test_replaced_values_are_included_on_request(m: Map, port: LocalPort) -> None:
    await m.put("k", 0)
    async with m.watch(previous=True) as events:
        await m.put("k", 1)
        await m.remove("k")
        await m.put("k", 2, ttl=0.5)
        port.group.advance(1000)
        assert brief(await received(events, 4)) == [
            ("put", "k", 1, 0),
            ("removed", "k", None, 1),
            ("put", "k", 2, None),
            ("expired", "k", None, 2),
        ]


async def test_filters_choose_keys_of_their_type(m: Map, autojump_clock: MockClock) -> None:
    await m.put("a", 0)
    async with m.watch("a1") as one, m.watch(prefix="a") as some, m.watch(prefix=b"a") as other:
        for key in ("a", "a1", b"a1", "b", 1):
            await m.put(key, 1)
        assert [event.key for event in await received(one, 1)] == ["a1"]
        assert sorted(str(event.key) for event in await received(some, 2)) == ["a", "a1"]
        assert [event.key for event in await received(other, 1)] == [b"a1"]
        for events in (one, some, other):
            await nothing(events)
    with pytest.raises(ValueError, match="not both"):
        m.watch("a", prefix="b")


async def test_a_watch_continues_from_a_position_without_gap_or_repetition(
    m: Map, autojump_clock: MockClock
) -> None:
    await m.put("x", 0)
    start = await m.position()
    await m.put_many({f"k{n:02}": n for n in range(40)})
    seen: list[Any] = []
    position: Position | None = start
    while len(seen) < 40:
        assert position is not None
        async with m.watch(position=Position.parse(str(position))) as events:
            seen += [event.key for event in await received(events, 3 if len(seen) < 39 else 1)]
            position = events.position
    assert sorted(seen) == [f"k{n:02}" for n in range(40)]
    async with m.watch(position=position) as events:
        await nothing(events)


async def test_the_position_of_a_quiet_watch_moves_on(m: Map, port: LocalPort) -> None:
    await m.put("x", 0)
    async with m.watch("k", progress=True) as events:
        await received(events, 1)
        first = events.position
        await m.put("other", 1)
        assert [event.kind for event in await received(events, 1)] == ["progress"]
        assert first is not None
        assert events.position is not None
        assert events.position.covers(first)
        assert not first.covers(events.position)


async def test_a_watch_waits_for_a_map_to_be_created(m: Map, autojump_clock: MockClock) -> None:
    async with m.watch() as events, m.watch(initial=True) as listed:
        await nothing(events)
        assert events.position is None
        await m.put("k", 1)
        assert brief(await received(events, 1)) == brief(await received(listed, 1)) == [("put", "k", 1, None)]


async def test_a_position_of_another_map_is_refused(m: Map, port: LocalPort) -> None:
    await m.put("k", 1)
    other = Map(port, "", "other")
    position = await m.position()
    with pytest.raises(Deleted):
        async with other.watch(position=position):
            pass
    await other.put("k", 1)
    with pytest.raises(BadPosition):
        async with other.watch(position=position):
            pass


async def test_a_watch_reports_the_end_of_the_listing_though_the_map_does_not_exist(m: Map) -> None:
    async with m.watch(initial=True, progress=True) as events:
        assert [event.kind for event in await received(events, 1)] == ["progress"]
        await m.put("a", 1)
        assert brief(await received(events, 1)) == [("put", "a", 1, None)]


async def test_existing_entries_are_listed_first(m: Map, autojump_clock: MockClock) -> None:
    for key in ("a", "ab", "b"):
        await m.put(key, key)
    revision = await m.put("c", "c")
    async with m.watch(initial=True, progress=True) as events:
        found = await received(events, 4)
        assert sorted(brief(found)) == [("listed", key, key, None) for key in ("a", "ab", "b", "c")]
        assert [event.revision for event in found if event.key == "c"] == [revision]
        assert events.position is None
        assert [event.kind for event in await received(events, 1)] == ["progress"]
        assert events.position is not None
        await m.put("a", 2)
        assert brief(await received(events, 1)) == [("put", "a", 2, None)]
    async with m.watch(initial=True, prefix="a") as events:
        assert sorted(event.key for event in await received(events, 2)) == ["a", "ab"]
        await nothing(events)
    async with m.watch("ab", initial=True) as events:
        assert [event.key for event in await received(events, 1)] == ["ab"]
        await nothing(events)
    async with m.watch("nobody", initial=True, progress=True) as events:
        assert [event.kind for event in await received(events, 1)] == ["progress"]
    with pytest.raises(ValueError, match="not both"):
        m.watch(initial=True, position=await m.position())
    with pytest.raises(TypeError, match="Position"):
        m.watch(position="x")  # type: ignore[arg-type]  # what is tried
    for size in (0, -1, 1 << 40, 1.5):
        with pytest.raises(ValueError, match="buffer_bytes"):
            m.watch(buffer_bytes=size)  # type: ignore[arg-type]  # what is tried


class CountingPort(LocalPort):
    """Counts queries."""

    queries = 0

    async def query(self, *arguments: Any, **options: Any) -> Any:
        self.queries += 1
        return await super().query(*arguments, **options)


async def test_a_listing_keeps_at_most_a_page_each_of_sixteen_partitions() -> None:
    port = CountingPort(Group())
    m = Map(port, "", "m", partitions=40)
    await m.put_many(dict.fromkeys(range(1000)))
    async with m.watch(initial=True) as events:
        partitions = set()
        for _ in range(1000):
            partitions.add((await anext(events)).partition)
            assert port.queries < len(partitions) + 16
    assert port.queries == 40


async def test_a_change_follows_a_page_that_was_fetched_before_it(port: LocalPort) -> None:
    m = Map(port, "", "m")
    await m.put_many(dict.fromkeys(range(100), "old"))
    async with m.watch(initial=True) as events:
        seen = await received(events, 1)
        await m.put_many(dict.fromkeys(range(100), "new"))
        seen += await received(events, 199)
    for key in range(100):
        history = [(event.kind, event.value) for event in seen if event.key == key]
        assert history == [("listed", "old"), ("put", "new")]


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.parametrize("seed", range(8))
async def test_listing_and_changes_together_make_the_state(m: Map, seed: int) -> None:
    random = Random(seed)
    keys = [f"{n:04}" for n in range(PAGE_ROWS_MAX * 2 + 500)]
    await m.put_many(dict.fromkeys(keys, -1))
    state: dict[Any, Any] = {}
    partitions: dict[Any, int] = {}
    last: dict[int, int] = {}
    async with m.watch(initial=True, progress=True) as events:
        changes = 0
        while events.position is None or changes < 30:
            event = (await received(events, 1))[0]
            replay(state, event, partitions)
            if event.kind not in ("listed", "progress"):
                assert event.revision >= last.get(event.partition, 0)
                last[event.partition] = event.revision
            if random.random() < 0.02:
                changes += 1
                kind = random.randrange(12)
                if kind == 0:
                    await m.clear()
                elif kind < 5:
                    await m.remove(random.choice(keys))
                else:
                    await m.put(random.choice(keys), changes)
            if events.position is not None and changes < 30:
                await m.put("more", changes)
                changes += 1
        await m.put("last", seed)
        while state.get("last") != seed:
            replay(state, (await received(events, 1))[0], partitions)
    assert state == {key: value async for key, value in m.items()}
