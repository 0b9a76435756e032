"""Maps: counting each member once, setting a time to live, and waiting for keys."""

from __future__ import annotations

import math

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from quorate.primitives.replicated.entries import MEMBERS, SLICE_ROWS
from quorate.primitives.types.map.handle import Added, Map
from quorate.primitives.types.map.handle_waiting import KEYS_WATCHED_MAX
from quorate.primitives.types.map.machine import Flag, MapMachine, Op
from quorate.primitives.wire.codec import encode_key
from tests.helpers.local_group import Group, OnePrimitive
from tests.helpers.local_port import LocalPort


@pytest.fixture
def group() -> Group:
    return Group()


@pytest.fixture
def m(group: Group) -> Map:
    return Map(LocalPort(group), "", "m", partitions=3)


def members(group: Group) -> int:
    return sum(key[14] == MEMBERS for key in group.state())


def test_a_session_that_ends_during_a_clear_leaves_no_members_behind() -> None:
    one = OnePrimitive("m", MapMachine.TYPE)
    (owner,) = one.sessions(1)
    for key in range(4 * SLICE_ROWS):
        assert one.do(owner, Op.ADD_ONCE_FOR, encode_key(key), encode_key("x"), 0, Flag.SESSION).code == 0
    assert one.do(owner, Op.CLEAR).code == 0
    owner.expire()
    for _ in range(100):
        one.group.fire()
    assert members(one.group) == 0


async def test_each_member_counts_once_for_each_key(m: Map) -> None:
    added = [await m.add_once("job", member) for member in ("a", "b", "a", b"a", 1, 1)]
    assert [(one.is_new, one.count) for one in added] == [
        (True, 1),
        (True, 2),
        (False, 2),
        (True, 3),
        (True, 4),
        (False, 4),
    ]
    assert await m.add_once("other", "a") == Added(True, 1)
    assert {key: value async for key, value in m.items()} == {"job": 4, "other": 1}
    await m.put("text", "x")
    with pytest.raises(TypeError, match="'text' is no int"):
        await m.add_once("text", "a")


async def test_members_outlast_increments_and_new_times_to_live(m: Map, group: Group) -> None:
    await m.add_once("job", "a", ttl=10)
    group.advance(9000)
    await m.add_once("job", "b", ttl=10)
    await m.add_once("job", "c")
    await m.increment("job", 10)
    assert await m.ttl("job") == 10
    assert await m.set_ttl("job", None)
    group.forget()
    group.reload()
    assert [await m.add_once("job", member) for member in "abc"] == [Added(False, 13)] * 3
    assert await m.ttl("job") == math.inf


@pytest.mark.parametrize("end", ["remove", "put", "clear", "expire", "session"])
async def test_members_go_with_their_entry_and_leave_no_row(m: Map, group: Group, end: str) -> None:
    other = LocalPort(group)
    await Map(other, "", "m", partitions=3).put("job", 0, session=end == "session")
    for member in range(SLICE_ROWS + 1):
        await m.add_once("job", member, ttl=10 if end == "expire" else None)
    assert members(group) == SLICE_ROWS + 1
    if end == "remove":
        await m.remove("job")
    elif end == "put":
        await m.put("job", 0)
    elif end == "clear":
        await m.clear()
    elif end == "expire":
        group.advance(10_001)
    else:
        other.lose()
    assert await m.add_once("job", 0) == Added(True, 1), "even before the rows are gone"
    group.settle()
    assert members(group) == 1


async def test_a_time_to_live_is_set_by_one_command(m: Map, group: Group) -> None:
    await m.put("a", [1])
    before = group.applier.revision
    assert await m.set_ttl("a", 5)
    assert group.applier.revision == before + 1
    assert (await m.get("a"), await m.ttl("a")) == ([1], 5)
    assert not await m.set_ttl("b", 5)


async def test_an_increment_may_refuse_to_create_its_entry(m: Map) -> None:
    with pytest.raises(KeyError, match="n"):
        await m.increment("n", create=False)
    assert not await m.contains("n")
    await m.put("n", 1)
    assert await m.increment("n", 2, create=False) == 3


@pytest.mark.parametrize("count", [1, 3, KEYS_WATCHED_MAX + 2])
async def test_waiting_for_keys_ends_with_the_last_one_whatever_happens_between(m: Map, count: int) -> None:
    keys, found = [f"ké{chr(0x100 + number)}" for number in range(count)], []
    most = dict.fromkeys(keys[1:], 1)

    async def wait() -> None:
        found.append(await m.wait_for(keys))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(wait)
        for step in (lambda: m.put("ké", 0), m.clear, lambda: m.put_many(most)):
            await wait_all_tasks_blocked()
            await step()
        await wait_all_tasks_blocked()
        assert not found
        await m.put(keys[0], None)
    assert found == [{keys[0]: None, **most}]
    assert await m.wait_for([]) == {}


@pytest.mark.parametrize("others", [1, KEYS_WATCHED_MAX + 2])
@pytest.mark.parametrize("change", ["put", "remove", "clear", "expire"])
async def test_waiting_for_a_change_ends_with_the_first_one(
    m: Map, group: Group, change: str, others: int
) -> None:
    known, found = {**dict.fromkeys(range(others), 0), "a": await m.put("a", 1, ttl=10)}, []

    async def wait() -> None:
        found.append(await m.wait_for_change(known))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(wait)
        await wait_all_tasks_blocked()
        await m.put("unwanted", 1)
        await wait_all_tasks_blocked()
        assert not found
        if change == "expire":
            group.advance(10_001)
        else:
            await getattr(m, change)(*{"put": ("a", 2), "remove": ("a",)}.get(change, ()))
    assert found == [{"a": await m.entry("a")}]
    assert await m.wait_for_change(known) == found[0], "a change before the call counts, too"


async def test_waits_that_could_never_end_are_refused(m: Map) -> None:
    with pytest.raises(TypeError, match="several keys"):
        await m.wait_for("key")
    with pytest.raises(TypeError, match="a dict of keys"):
        await m.wait_for_change(["key"])
    with pytest.raises(ValueError, match="at least one"):
        await m.wait_for_change({})


async def test_wait_for_finds_an_entry_that_is_removed_at_once(group: Group, m: Map) -> None:
    port, found = LocalPort(group), []

    async def wait() -> None:
        found.append(await Map(port, "", "m", partitions=3).wait_for(["a"]))

    await m.put("other", 0)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(wait)
        await wait_all_tasks_blocked()
        port.sends = False
        await m.put("a", 1)
        await m.remove("a")
        port.open()
    assert found == [{"a": 1}]
