"""Values are compared whatever the order of their dicts' keys, also with what older clients stored."""

from __future__ import annotations

from typing import Any

import pytest
from cbor2 import dumps

from quorate.primitives.handles.reference import Reference
from quorate.primitives.types.list.handle import List
from quorate.primitives.types.map import machine as mapops
from quorate.primitives.types.map.handle import Map
from quorate.primitives.types.value.handle import Value
from quorate.primitives.wire.codec import encode_key
from quorate.primitives.wire.records import Answer
from tests.helpers.local_group import Group
from tests.helpers.local_port import LocalPort

ONE: Any = {"name": "x", "at": {"y": 1, "x": 2}, "age": 3}
OTHER: Any = {"age": 3, "at": {"x": 2, "y": 1}, "name": "x"}
ANOTHER: Any = {"age": 3, "at": {"x": 2, "y": 1.0}, "name": "x"}


class Racing(LocalPort):
    """A port behind whose queries another writer is quicker."""

    def __init__(self, group: Group) -> None:
        super().__init__(group)
        self.meanwhile: list[Any] = []
        """What happens after each query, the first at the end."""
        self.commands = 0

    async def query(self, *args: Any, **options: Any) -> Answer | None:
        """Answers, then lets the next thing happen."""
        answer = await super().query(*args, **options)
        if self.meanwhile:
            await self.meanwhile.pop()()
        return answer

    async def command(self, *args: Any, **options: Any) -> Answer:
        """Counts."""
        self.commands += 1
        return await super().command(*args, **options)


@pytest.fixture
def port() -> Racing:
    return Racing(Group())


@pytest.fixture
def m(port: Racing) -> Map:
    return Map(port, "", "m")


async def test_a_dict_keeps_its_order(m: Map) -> None:
    await m.put("k", ONE)
    await m.put_many({"l": [OTHER]})
    assert repr(await m.get("k")) == repr(ONE)
    assert repr(await m.get("l")) == repr([OTHER])


@pytest.mark.parametrize("stored", [ONE, OTHER])
async def test_entries_are_compared_whatever_the_order_of_keys(m: Map, stored: Any) -> None:
    await m.put("k", stored)
    assert not await m.compare_and_set("k", ANOTHER, 1)
    assert not await m.remove("k", value=ANOTHER)
    assert await m.compare_and_set("k", ONE, [OTHER])
    assert await m.remove("k", value=[ONE])
    assert not await m.remove("k", value=[ONE])
    assert not await m.compare_and_set("k", ONE, 1)


async def test_entries_that_older_clients_stored_are_compared_too(port: Racing, m: Map) -> None:
    key = encode_key("k")
    ref = Reference("", "m", Map.TYPE, None, None)
    await port.command(ref, mapops.Op.PUT, [key], dumps(ONE, canonical=True), key=key)
    assert await m.compare_and_set("k", ONE, OTHER)
    assert repr(await m.get("k")) == repr(OTHER)


async def test_comparing_with_an_unchanged_value_takes_one_command(port: Racing, m: Map) -> None:
    await m.put("k", ONE)
    read, port.commands = await m.get("k"), 0
    assert await m.compare_and_set("k", read, OTHER)
    assert port.commands == 1


async def test_an_entry_that_changes_while_it_is_compared_is_compared_again(port: Racing, m: Map) -> None:
    await m.put("k", ONE)
    port.meanwhile = [lambda: m.put("k", ONE), lambda: m.put("k", OTHER)]
    assert await m.compare_and_set("k", OTHER, 1)
    await m.put("k", ONE)
    port.meanwhile = [lambda: m.put("k", 2)]
    assert not await m.compare_and_set("k", OTHER, 1)
    assert await m.get("k") == 2


async def test_a_revision_counts_beside_the_value(port: Racing, m: Map) -> None:
    first = await m.put("k", ONE)
    second = await m.put("k", ONE)
    assert not await m.remove("k", value=OTHER, revision=first)
    assert not await m.remove("k", value=ONE, revision=first)
    port.meanwhile = [lambda: m.put("k", ONE)]
    assert not await m.remove("k", value=OTHER, revision=second)
    entry = await m.entry("k")
    assert entry is not None
    assert await m.remove("k", value=OTHER, revision=entry.revision)


async def test_a_single_value_is_compared_whatever_the_order_of_keys(port: Racing) -> None:
    value = Value(port, "", "v")
    assert not await value.compare_and_set(ONE, 1)
    await value.set(ONE)
    assert not await value.compare_and_set(ANOTHER, 1)
    port.meanwhile = [lambda: value.set(OTHER)]
    assert await value.compare_and_set(OTHER, [1])
    assert await value.get() == [1]


async def test_elements_are_found_whatever_the_order_of_keys(port: Racing) -> None:
    elements = List(port, "", "l")
    assert await elements.index(ONE) is None
    assert not await elements.remove(ONE)
    await elements.extend([*range(1200), ANOTHER, OTHER, ONE, OTHER])
    assert await elements.index(ONE) == 1201
    assert await elements.index(ONE, 1202) == 1202
    assert await elements.index(ONE, 1204) is None
    assert await elements.index(ANOTHER) == 1200
    port.meanwhile = [lambda: elements.pop(0)]
    assert await elements.remove(ONE)
    assert [repr(element) async for element in elements][1199:] == [*map(repr, (ANOTHER, ONE, OTHER))]
