"""Stored bytes that are no value, or no key, keep nobody from reading, replacing or removing anything."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any

import pytest
import trio

from quorate.primitives.handles.handle import Handle
from quorate.primitives.types.election.handle import Election
from quorate.primitives.types.election.machine import Op as ElectionOp
from quorate.primitives.types.list.handle import List
from quorate.primitives.types.list.machine import Op as ListOp
from quorate.primitives.types.map.handle import Map
from quorate.primitives.types.map.machine import Op as MapOp
from quorate.primitives.types.queue.handle import Queue
from quorate.primitives.types.queue.machine import Op as QueueOp
from quorate.primitives.types.set.handle import Set
from quorate.primitives.types.set.machine import Op as SetOp
from quorate.primitives.types.sorted_map.handle import SortedMap
from quorate.primitives.types.value.handle import Value
from quorate.primitives.types.value.machine import Op as ValueOp
from quorate.primitives.wire.codec import encode_key
from quorate.primitives.wire.unreadable import Unreadable
from tests.helpers.local_group import Group
from tests.helpers.local_port import LocalPort
from tests.helpers.waiting import GUARD_S

BYTES = b"\xff\x00"
"""No CBOR."""
KEY = b"\x09key"
"""No key has this first byte."""


@pytest.fixture
def port() -> LocalPort:
    return LocalPort(Group())


async def store(port: LocalPort, handle: Handle, op: int, args: list[Any], body: bytes = BYTES) -> None:
    """What a client in another language may do."""
    await port.command(handle._ref, op, args, body)


def plain(item: Any) -> Any:
    """The item, with ``[bytes]`` in the place of what cannot be read."""
    if isinstance(item, tuple):
        return tuple([plain(part) for part in item])
    return [item.data] if isinstance(item, Unreadable) else item


async def listed(items: AsyncIterator[Any]) -> list[Any]:
    return [plain(item) async for item in items]


async def received(handle: Any, count: int, **options: Any) -> list[Any]:
    """Kinds, keys, values and former values of the first events of a watch."""
    with trio.fail_after(GUARD_S):
        async with handle.watch(**options) as events:
            found = [await events.__anext__() for _ in range(count)]
    return [plain((event.kind, event.key, event.value, event.previous)) for event in found]


async def test_a_map_lists_unreadable_entries(port: LocalPort) -> None:
    m = Map(port, "", "m", pinned=True)
    await m.put("a", 1)
    start = await m.position()
    await store(port, m, MapOp.PUT, [encode_key("k")])
    await store(port, m, MapOp.PUT, [KEY], b"\x02")
    await m.put("z", 3)
    everything = [("a", 1), ("k", [BYTES]), ("z", 3), ([KEY], 2)]
    assert await listed(m.items()) == everything
    assert await listed(m.keys()) == [key for key, _ in everything]
    assert await listed(m.values()) == [value for _, value in everything]
    assert plain((await m.get_many(["a", "k"]))["k"]) == [BYTES]
    assert await received(m, 4, initial=True) == [("listed", *entry, None) for entry in everything]
    changes = [("put", *entry, None) for entry in (everything[1], everything[3], everything[2])]
    assert await received(m, 3, position=start) == changes


async def test_an_end_of_a_sorted_map_keeps_its_key_beside_an_unreadable_value(port: LocalPort) -> None:
    m = SortedMap(port, "", "m")
    for key in ("a", "z"):
        await store(port, m, MapOp.PUT, [encode_key(key)])
    assert plain(await m.first()) == plain(await m.pop_first()) == ("a", [BYTES])
    assert plain(await m.last()) == plain(await m.pop_last()) == ("z", [BYTES])
    assert await m.first() is None


async def test_a_read_of_an_unreadable_value_names_it(port: LocalPort) -> None:
    m = Map(port, "", "users", pinned=True)
    await store(port, m, MapOp.PUT, [encode_key("k")])
    with pytest.raises(Unreadable, match=r"the value of 'k' in the map 'users' .*: .*; put another value"):
        await m.get("k")
    with pytest.raises(Unreadable, match="'k' in the map 'users'"):
        await m.compute("k", lambda value: [value])
    assert await m.set_ttl("k", 60)
    entry = await m.entry("k")
    assert entry is not None
    assert plain(entry.value) == [BYTES]
    assert await m.replace("k", 1, revision=entry.revision)
    assert await m.get("k") == 1
    await store(port, m, MapOp.PUT, [encode_key("k")])
    with pytest.raises(Unreadable, match=r"the previous value of 'k' .*; it is removed; its bytes, in hex: "):
        await m.pop("k")
    assert not await m.contains("k")


async def test_entries_that_cannot_be_read_are_replaced_and_removed_like_others(port: LocalPort) -> None:
    m = Map(port, "", "m", pinned=True)
    for key in (encode_key("k"), encode_key("l"), KEY):
        await store(port, m, MapOp.PUT, [key])
    assert not await m.compare_and_set("k", {"a": 1, "b": 2}, 1)
    replaced = await m.get_and_put("k", 1)
    assert replaced is not None
    assert plain(replaced.value) == [BYTES]
    assert await m.remove("l")
    async for key in m.keys():
        assert await m.contains(key)
        assert await m.remove(key)
    assert await m.size() == 0


async def test_a_program_that_follows_a_map_knows_such_a_key_again(port: LocalPort) -> None:
    m = Map(port, "", "m", pinned=True)
    await store(port, m, MapOp.PUT, [KEY])
    followed = {}
    async with m.watch(initial=True) as events:
        listed = await anext(events)
        followed[listed.key] = listed.value
        assert await m.remove(listed.key)
        del followed[(await anext(events)).key]
    assert not followed


async def test_an_unreadable_object_cannot_be_stored_as_a_value(port: LocalPort) -> None:
    m = Map(port, "", "m", pinned=True)
    await store(port, m, MapOp.PUT, [encode_key("k")])
    async for key, value in m.items():
        with pytest.raises(TypeError, match="Unreadable"):
            await m.put(key, value)


async def test_an_unreadable_value_can_be_replaced(port: LocalPort) -> None:
    value = Value(port, "", "v")
    await store(port, value, ValueOp.SET, [])
    with pytest.raises(Unreadable, match="value 'v'"):
        await value.get()
    assert await received(value, 1, initial=True) == [("listed", None, [BYTES], None)]
    with pytest.raises(Unreadable, match=f"it is removed; its bytes, in hex: {BYTES.hex()}$"):
        await value.get_and_set(1)
    assert await value.get() == 1


async def test_a_set_gives_back_elements_that_it_cannot_read(port: LocalPort) -> None:
    elements = Set(port, "", "s", pinned=True)
    await elements.add("a")
    await store(port, elements, SetOp.ADD, [KEY], b"")
    assert await listed(elements.elements()) == ["a", [KEY]]
    assert await received(elements, 2, initial=True) == [
        ("listed", "a", None, None),
        ("listed", [KEY], None, None),
    ]
    assert await elements.discard_all([element async for element in elements]) == 2


async def test_a_list_lists_unreadable_elements(port: LocalPort) -> None:
    elements = List(port, "", "l")
    await store(port, elements, ListOp.APPEND, [2, 2], BYTES * 2)
    await elements.extend([{"a": 1, "b": 2}, 3])
    assert await listed(elements.slice()) == [[BYTES], [BYTES], {"a": 1, "b": 2}, 3]
    assert await elements.index({"b": 2, "a": 1}) == 2
    for call in (elements.get(0), elements.pop(0)):
        with pytest.raises(Unreadable, match="the element 0 of the list 'l'"):
            await call
    await elements.set(0, 0)
    assert await listed(elements.slice()) == [0, {"a": 1, "b": 2}, 3]


async def test_a_queue_delivers_an_unreadable_element_once(port: LocalPort) -> None:
    elements = Queue(port, "", "q")
    await store(port, elements, QueueOp.OFFER_MANY, [2, 2], BYTES * 2)
    await elements.offer(3)
    assert await listed(elements.elements()) == [[BYTES], [BYTES], 3]
    assert [event[2] for event in await received(elements, 3, initial=True)] == [[BYTES], [BYTES], 3]
    for call in (elements.peek(), elements.poll(), elements.take()):
        with pytest.raises(Unreadable, match="the queue 'q'") as caught:
            await call
        assert caught.value.data == BYTES
    assert await elements.take() == 3


async def test_a_leader_with_unreadable_data_is_known(port: LocalPort) -> None:
    election = Election(port, "", "e")
    await port.command(election._ref, ElectionOp.CAMPAIGN, [], BYTES, deferred=True)
    other = LocalPort(port.group)
    leadership = await Election(other, "", "e").leader()
    assert leadership is not None
    assert leadership.leader is not None
    assert plain(leadership.leader.data) == [BYTES]
    assert await Election(other, "", "e").evict(leadership.leader)
