"""Sorted maps and sets, from their machines to their handles."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from random import Random
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from quorate.primitives.errors import Code, ConfigMismatch, Deleted, TooLarge
from quorate.primitives.host.rows.tables import Tables
from quorate.primitives.replicated import sorted_entries
from quorate.primitives.replicated.sorted_entries import NUMBER_MAX, build_numbered_key
from quorate.primitives.types.map.machine import Flag, Op
from quorate.primitives.types.sorted_map.handle import SortedMap
from quorate.primitives.types.sorted_set.handle import SortedSet
from quorate.primitives.wire.codec import encode_key, encode_value
from tests.helpers.local_group import Group, OnePrimitive
from tests.helpers.local_port import LocalPort

pytestmark = pytest.mark.slow

SHAPES = pytest.mark.parametrize("partitions", [None, 5])


@pytest.fixture
def port() -> LocalPort:
    return LocalPort(Group())


def rank(key: Any) -> bytes:
    return encode_key(key)


@SHAPES
async def test_a_sorted_map_answers_like_a_sorted_list(port: LocalPort, partitions: int | None) -> None:
    random = Random(5)
    jobs = SortedMap(port, "", "jobs", partitions=partitions)
    tags = SortedSet(port, "", "tags", partitions=partitions)
    held: dict[Any, int] = {}
    keys = [*range(-20, 20), *(f"k{n}" for n in range(30)), *(b"\xff" * n for n in range(1, 5)), "", "k1\x00"]
    for step in range(70):
        key = random.choice(keys)
        kind = random.randrange(10)
        if kind < 5 or step < 20:
            held[key] = step
            await jobs.put(key, step)
            await tags.add(key)
        elif kind < 7:
            assert await jobs.remove(key) is (held.pop(key, None) is not None)
            await tags.remove(key)
        elif kind == 7 and held:
            last = random.random() < 0.5
            wanted = (max if last else min)(held, key=rank)
            assert await (jobs.pop_last() if last else jobs.pop_first()) == (wanted, held.pop(wanted))
            assert await (tags.pop_last() if last else tags.pop_first()) == wanted
        order = sorted(held, key=rank)
        places = [rank(one) for one in order]
        low, high = bisect_left(places, rank(key)), bisect_right(places, rank(key))

        def at(place: int, order: list[Any] = order) -> Any:
            return order[place] if 0 <= place < len(order) else None

        neighbours = {
            "first": at(0),
            "last": at(len(order) - 1),
            "floor": at(high - 1),
            "ceiling": at(low),
            "lower": at(low - 1),
            "higher": at(high),
        }
        for name, found in neighbours.items():
            args = () if name in ("first", "last") else (key,)
            assert await getattr(tags, name)(*args) == found
            assert await getattr(jobs, name)(*args) == (None if found is None else (found, held[found]))
        start, end = sorted(random.sample(keys, 2), key=rank)
        within = order[bisect_left(places, rank(start)) : bisect_left(places, rank(end))]
        limit = random.choice([None, 0, 1, 3])
        reverse = random.random() < 0.5
        wanted = within[::-1] if reverse else within
        wanted = wanted if limit is None else wanted[:limit]
        assert [one async for one in tags.range(start, end, limit=limit, reverse=reverse)] == wanted
        found = [one async for one in jobs.range(start, end, limit=limit, reverse=reverse)]
        assert found == [(one, held[one]) for one in wanted]
        assert await tags.count(start, end) == await jobs.count(start, end) == len(within)
        if step % 10 == 9:
            assert await tags.remove_range(start, end) == await jobs.remove_range(start, end) == len(within)
            held = {one: value for one, value in held.items() if one not in within}
    order = sorted(held, key=rank)
    keys_found = jobs.keys()
    assert [key async for key in keys_found] == order == [one async for one in tags]
    assert [item async for item in jobs.items()] == [(key, held[key]) for key in order]
    assert [value async for value in jobs.values()] == [held[key] for key in order]
    await jobs.clear()


@SHAPES
async def test_a_removed_range_loses_what_it_had_and_nothing_beside_it(
    port: LocalPort, partitions: int | None
) -> None:
    entries = SortedMap(port, "", "m", partitions=partitions)
    elements = SortedSet(port, "", "s", partitions=partitions)
    keys = [f"{letter}{number:04}" for letter in "abc" for number in range(1200)]
    await entries.put_many(dict.fromkeys(keys, 0))
    await elements.add_all(keys)
    for handle in (entries, elements):
        assert await handle.count(prefix="b") == 1200
        assert await handle.count() == await handle.size() == 3600
        removed: list[int] = []

        async def remove(handle: SortedMap | SortedSet = handle, removed: list[int] = removed) -> None:
            removed.append(await handle.remove_range(prefix="b"))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(remove)
            nursery.start_soon(remove)
        assert sum(removed) == 1200, "each is counted by the call that removed it"
        assert await handle.remove_range("a1000", "c") == 200
        assert (await handle.count(prefix="a"), await handle.count(prefix="c")) == (1000, 1200)
        with pytest.raises(ValueError, match=r"name a range or a prefix; clear\(\) removes everything"):
            await handle.remove_range()
        with pytest.raises(ValueError, match="not both"):
            await handle.remove_range("a", prefix="a")


@SHAPES
async def test_a_prefix_finds_keys_of_its_own_type_only(port: LocalPort, partitions: int | None) -> None:
    of = SortedSet(port, "", "s", partitions=partitions)
    texts = ["a", "a/", "a/b", "a/\U0010ffff", "a0", "b"]
    await of.add_all([*texts, b"a/b", b"\xff", b"\xff\xff", b"\xfe", 5])
    assert [one async for one in of.prefix("a/")] == ["a/", "a/b", "a/\U0010ffff"]
    assert [one async for one in of.prefix("a/", reverse=True, limit=1)] == ["a/\U0010ffff"]
    assert [one async for one in of.prefix("")] == texts
    assert [one async for one in of.prefix(b"\xff")] == [b"\xff", b"\xff\xff"]
    assert [one async for one in of.prefix(b"")] == [b"a/b", b"\xfe", b"\xff", b"\xff\xff"]
    with pytest.raises(TypeError, match="a prefix is str or bytes, not int"):
        of.prefix(5)  # type: ignore[arg-type]  # the mistake to report


@SHAPES
@pytest.mark.parametrize("reverse", [False, True])
async def test_each_page_shows_the_map_at_its_position(
    port: LocalPort, partitions: int | None, reverse: bool
) -> None:
    """Follows the changes behind the first page's position: with them, each later page is as it was read."""
    of = SortedMap(port, "", "m", partitions=partitions)
    await of.put_many(dict.fromkeys(range(2500), 0))
    pages = of.pages(reverse=reverse)
    first = await pages.__anext__()
    state = dict.fromkeys(range(2500), 0)
    assert first.items == tuple([(key, 0) for key in sorted(state, reverse=reverse)][: len(first.items)])
    read = len(first.items)
    assert 500 < read <= 1000, "one page is worth its request"
    async with of.watch(position=first.position) as events:
        for round_ in range(1, 100):
            for key in (7, 1250, 2495):
                await of.put(key + round_ % 3, round_)
            try:
                page = await pages.__anext__()
            except StopAsyncIteration:
                break
            assert events.position is not None
            while not events.position.covers(page.position):
                event = await events.__anext__()
                state[event.key] = event.value
            order = sorted(state, reverse=reverse)
            assert page.items == tuple([(key, state[key]) for key in order][read : read + len(page.items)])
            read += len(page.items)
    assert read == 2500


async def test_an_empty_range_has_one_page_and_a_missing_map_none(port: LocalPort) -> None:
    of = SortedMap(port, "", "m")
    assert [page async for page in of.pages()] == []
    assert not await of.exists()
    assert await of.pop_first() is await of.first() is None
    await of.put("a", 1)
    assert [page.items async for page in of.pages("b")] == [()]
    with pytest.raises(ValueError, match="a prefix or bounds, not both"):
        of.pages("a", prefix="b")
    with pytest.raises(ValueError, match="limit is a number from 0, not -1"):
        of.range(limit=-1)


async def test_a_range_ends_when_its_map_is_deleted(port: LocalPort) -> None:
    of = SortedMap(port, "", "m", partitions=2)
    for again in (False, True):
        await of.put_many(dict.fromkeys(range(2500), 0))
        pages = of.pages()
        await pages.__anext__()
        await of.delete()
        if again:
            await of.put("new", 1)
        with pytest.raises(Deleted, match="'m' was deleted while"):
            await pages.__anext__()


@SHAPES
async def test_appended_keys_are_new_and_in_order(port: LocalPort, partitions: int | None) -> None:
    jobs = SortedMap(port, "", "jobs", partitions=partitions)
    tags = SortedSet(port, "", "tags", partitions=partitions)
    made = [await jobs.append("job-", number) for number in range(5)]
    assert made[0] == "job-0000000000000001"
    await jobs.clear()
    made += [await jobs.append("job-", number) for number in range(3)]
    assert made == sorted(set(made)), "no number comes again, even after the map was cleared"
    assert await jobs.append(b"\xff", 0) > b"\xff0"  # type: ignore[operator]  # a prefix of bytes makes bytes
    first = await tags.append("t")
    taken = [build_numbered_key(b"t", number).decode() for number in range(2, 40)]
    await tags.add_all(taken)
    then = await tags.append("t")
    assert str(first) < taken[0]
    assert str(then) > taken[-1], "entries with such keys are not overwritten"
    assert await tags.size() == len(taken) + 2
    with pytest.raises(TooLarge, match="a prefix of 1009 bytes"):
        await jobs.append("x" * 1009, 0)
    assert len(str(await jobs.append("x" * 1008, 0))) == 1024


async def test_entries_of_an_ended_session_are_neither_found_nor_popped(port: LocalPort) -> None:
    group = port.group
    of, other = SortedMap(port, "", "m"), SortedMap(LocalPort(group), "", "m")
    member = await of.append("a-member-", "me", session=True)
    await of.put("b", 1)
    assert await other.first() == (member, "me")
    port.session.expire()
    assert await other.first() == ("b", 1) == await other.pop_first()
    assert await other.pop_first() is None
    group.settle()
    assert await other.size() == 0


async def test_a_cancelled_append_leaves_no_entry_of_its_session(
    port: LocalPort, autojump_clock: MockClock
) -> None:
    of, other = SortedMap(port, "", "m"), SortedMap(LocalPort(port.group), "", "m")
    await of.put("w-", "kept", session=True)
    port.delivers = False
    with trio.move_on_after(0.01) as scope:
        await of.append("w-", "lost", session=True)
    assert scope.cancelled_caught
    with trio.move_on_after(0.01) as scope:
        await of.put("w-", "stays", session=True)
    assert [item async for item in other.items()] == [("w-", "stays")]


async def test_a_map_says_when_it_exists_in_another_shape(port: LocalPort) -> None:
    await SortedMap(port, "", "m", partitions=4).put("a", 1)
    assert await SortedMap(port, "", "m").first() == ("a", 1), "unless it asks for one, any will do"
    with pytest.raises(ConfigMismatch):
        await SortedMap(port, "", "m", pinned=True).put("a", 1)
    await SortedMap(port, "", "new").put("a", 1)
    await SortedMap(port, "", "new", pinned=True).put("a", 1)


def test_a_command_does_the_same_for_a_few_entries_and_for_many(monkeypatch: pytest.MonkeyPatch) -> None:
    """Counts the rows that scans take from the store, while entries at both ends come and go."""
    passed = 0
    stored = Tables.scan_store

    def counted(self: Tables, start: bytes, end: bytes | None, reverse: bool) -> Any:
        nonlocal passed
        for row in stored(self, start, end, reverse):
            passed += 1
            yield row

    monkeypatch.setattr(Tables, "scan_store", counted)
    one = OnePrimitive("large", SortedMap.TYPE)
    (who,) = one.sessions(1)
    value = encode_value(0)
    for low in range(0, 20_000, 100):
        args: list[Any] = [0]
        for number in range(low, low + 100):
            args += [encode_key(number), len(value)]
        assert one.do(who, Op.PUT_MANY, *args, body=value * 100).code == Code.OK
    passed = 0
    for last in (False, True) * 100:
        assert one.do(who, sorted_entries.Op.POP, b"", b"", last).code == Code.OK
        assert one.ask(sorted_entries.QueryOp.RANGE, b"", b"", 1, True, last).code == Code.OK
    assert passed < 200 * 2 * 10


@pytest.mark.parametrize(
    ("op", "args", "body"),
    [
        (sorted_entries.Op.POP, [b"", b""], b""),
        (sorted_entries.Op.POP, [b"", b"", 1], b""),
        (sorted_entries.Op.POP, [b"", "x", True], b""),
        (sorted_entries.Op.POP, [b"", b"", True], b"x"),
        (sorted_entries.Op.APPEND, [b"\x03a", 0, 0], b"x"),
        (sorted_entries.Op.APPEND, [b"\x03a", 0, 0, 1], b"x"),
        (sorted_entries.Op.APPEND, [b"\x03a", 0, 5, Flag.SESSION], b"x"),
        (sorted_entries.Op.APPEND, [b"\x03a", NUMBER_MAX + 1, 0, 0], b"x"),
        (sorted_entries.Op.APPEND, [b"\x01a", 0, 0, 0], b"x"),
        (sorted_entries.Op.APPEND, [b"\x03a", 0, 0, 0], b""),
        (sorted_entries.Op.NUMBER, [1], b""),
    ],
)
def test_a_machine_refuses_what_an_older_leader_let_through(op: int, args: list[Any], body: bytes) -> None:
    one = OnePrimitive("m", SortedMap.TYPE)
    (who,) = one.sessions(1)
    rows = one.rows()
    assert one.do(who, op, *args, body=body).code == Code.BAD_REQUEST
    assert one.rows() == rows


def test_no_number_comes_after_the_last_one() -> None:
    one = OnePrimitive("m", SortedMap.TYPE)
    (who,) = one.sessions(1)
    value = encode_value(0)
    append = sorted_entries.Op.APPEND
    for number in (NUMBER_MAX, NUMBER_MAX):
        answer = one.do(who, append, b"\x03a", number, 0, 0, body=value)
    assert answer.code == Code.CONDITION, "that key is taken"
    assert one.do(who, append, b"\x03a", 0, 0, 0, body=value).result == build_numbered_key(b"\x03a", 1)
