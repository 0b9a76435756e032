"""The multimap, from its machine to its handle."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from quorate.primitives.errors import Code, TooLarge
from quorate.primitives.handles.watch import Event
from quorate.primitives.types.counter_map.handle import CounterMap
from quorate.primitives.types.log.handle import Log
from quorate.primitives.types.multimap.handle import Multimap
from quorate.primitives.types.multimap.machine import (
    CLEANUP_VALUES_MAX,
    MultimapMachine,
    Op,
    QueryOp,
    encode_place,
    encode_place_prefix,
    key_of,
)
from quorate.primitives.types.work_queue.handle import WorkQueue
from quorate.primitives.wire.codec import encode_key
from quorate.primitives.wire.limits import PUT_MANY_MAX
from tests.helpers.local_group import Group, OnePrimitive, Session, create
from tests.helpers.local_port import LocalPort


@pytest.fixture
def port() -> LocalPort:
    return LocalPort(Group())


async def everything(of: Multimap) -> dict[Any, list[Any]]:
    """All values by key, after a check that every view of them agrees."""
    found: dict[Any, list[Any]] = {}
    async for key, value in of.items():
        found.setdefault(key, []).append(value)
    assert await of.size() == sum(map(len, found.values()))
    assert await of.key_count() == len(found)
    listed = of.keys()
    assert {key async for key in listed} == found.keys()
    for key, values in found.items():
        assert await of.get(key) == values
        assert await of.count(key) == len(values)
        assert all([await of.contains(key, value) for value in values])
    return found


async def test_asking_a_multimap_that_was_never_written_creates_nothing(port: LocalPort) -> None:
    of = Multimap(port, "", "m")
    assert await of.get("x") == []
    assert not await of.contains("x", 1)
    assert not await of.contains_key("x")
    assert await everything(of) == {}
    assert await of.put_many([]) == 0
    await of.clear()
    assert not await of.exists()


async def test_a_single_value_is_not_taken_apart_where_many_are_expected(port: LocalPort) -> None:
    of: Any = Multimap(port, "", "m")
    for wrong in ({"ab": 1}, ["ab"], "ab"):
        with pytest.raises(TypeError, match="put_many takes pairs of a key and a value, not"):
            await of.put_many(wrong)
    calls: list[Any] = [
        Log(port, "", "l").append_many,
        WorkQueue(port, "", "w").submit_many,
        lambda value: of.replace_values("k", value),
    ]
    for call in calls:
        for wrong in ("ab", b"ab", {"ab": 1}):
            with pytest.raises(TypeError, match="takes several values, such as a list, not a single"):
                await call(wrong)
    numbers: Any = CounterMap(port, "", "c")
    with pytest.raises(TypeError, match="get_many takes several keys"):
        await numbers.get_many("ab")
    assert await numbers.get_many({"ab": 1}) == {}
    assert not await of.exists()


@pytest.mark.parametrize("pinned", [True, False])
async def test_every_method_works(port: LocalPort, pinned: bool) -> None:
    of = Multimap(port, "", "m", pinned=pinned)
    assert await of.put("k", 3)
    assert await of.put("k", None)
    assert not await of.put("k", 3)
    assert await of.put("k", 1.0)
    assert await of.put("k", 1), "1 and 1.0 differ"
    assert await of.put_many([(7, "b"), (7, "a"), (7, "b"), (b"\x00", "z")]) == 3
    assert await everything(of) == {"k": [3, None, 1.0, 1], 7: ["b", "a"], b"\x00": ["z"]}
    assert await of.remove("k", 3)
    assert not await of.remove("k", 3)
    assert await of.put("k", 3), "a value that comes back is the last"
    assert await of.get("k") == [None, 1.0, 1, 3]
    assert await of.replace_values("k", ["x", 3, "x"]) == 4
    assert await of.get("k") == ["x", 3]
    assert await of.remove_all(7) == 2
    assert await of.remove_all(7) == 0
    assert not await of.contains_key(7)
    assert await of.put(7, "a")
    assert await everything(of) == {"k": ["x", 3], b"\x00": ["z"], 7: ["a"]}
    await of.clear()
    assert await everything(of) == {}
    assert await of.put("k", 3)
    port.group.settle()
    assert await everything(of) == {"k": [3]}


async def test_the_order_of_a_dicts_keys_does_not_matter(port: LocalPort) -> None:
    of = Multimap(port, "", "m")
    assert await of.put("k", [{"a": 1, "b": 2}])
    assert not await of.put("k", [{"b": 2, "a": 1}])
    assert await of.contains("k", [{"b": 2, "a": 1}])
    assert await of.remove("k", [{"b": 2, "a": 1}])


async def test_a_key_with_very_many_values_is_emptied_at_once_and_used_again(port: LocalPort) -> None:
    of = Multimap(port, "", "m", pinned=True)
    count = CLEANUP_VALUES_MAX * 15
    assert await of.put_many(("big", number) for number in range(count)) == count
    assert await of.put("bigger", 0)
    assert await of.get("big") == list(range(count))
    assert await of.remove_all("big") == count
    assert await of.put("big", 5), "while the rows of the former values are still there"
    assert await everything(of) == {"big": [5], "bigger": [0]}
    for too_many in (range(PUT_MANY_MAX + 1), [bytes(600_000), bytes(600_001)]):
        with pytest.raises(TooLarge, match="add the others with put_many"):
            await of.replace_values("big", too_many)
    assert await of.replace_values("big", range(PUT_MANY_MAX)) == 1
    assert await of.remove_all("big") == PUT_MANY_MAX
    port.group.settle()
    assert await everything(of) == {"bigger": [0]}


async def test_random_changes_agree_with_a_dict_of_lists(port: LocalPort) -> None:
    of, dice = Multimap(port, "", "m", partitions=2), Random(5)
    model: dict[Any, list[int]] = {}
    keys = ["a", "ab", "a\x00", b"", 0, 256]
    for step in range(500):
        key, value = dice.choice(keys), dice.randrange(6)
        held = model.setdefault(key, [])
        match dice.randrange(8):
            case 0 | 1 | 2 | 3:
                assert await of.put(key, value) == (value not in held)
                held += [value] if value not in held else []
            case 4 | 5:
                assert await of.remove(key, value) == (value in held)
                held[:] = [one for one in held if one != value]
            case 6:
                assert await of.replace_values(key, [value, 9]) == len(held)
                held[:] = [value, 9]
            case _:
                assert await of.remove_all(key) == len(held)
                held.clear()
        if step % 100 == 0:
            port.group.reload()
            assert await everything(of) == {key: held for key, held in model.items() if held}


@pytest.mark.parametrize("settled", [True, False])
def test_what_is_removed_leaves_no_rows(settled: bool) -> None:
    one = OnePrimitive("m", MultimapMachine.TYPE)
    values = [b"\x19%c%c" % (number >> 8, number & 255) for number in range(256, 256 + 150)]
    lengths, body = [3] * len(values), b"".join(values)
    for key in (b"\x02a", b"\x02b", b"\x02c"):
        assert one.do(one.creator, Op.REPLACE, key, *lengths, body=body).code == Code.OK
        assert one.do(one.creator, Op.REPLACE, key, *lengths, body=body).result == (150).to_bytes(8, "big")
        if settled:
            one.group.settle()
    one.do(one.creator, Op.REPLACE, b"\x02a")
    one.do(one.creator, Op.CLEAR)
    one.group.settle()
    one.group.forget()
    assert one.rows() <= 2, "the state and the history's own"


async def test_a_watch_lists_and_then_tells_each_value(port: LocalPort) -> None:
    of = Multimap(port, "", "m")
    await of.put_many([("a", 1), ("a", 2), ("ab", 3), ("b", 4)])

    def brief(event: Event) -> tuple[Any, ...]:
        return event.kind, event.key, event.value, event.previous

    async with of.watch("a", initial=True) as one, of.watch(prefix="a", initial=True) as several:
        assert [brief(await anext(one)) for _ in range(2)] == [
            ("listed", "a", 1, None),
            ("listed", "a", 2, None),
        ]
        assert {brief(await anext(several)) for _ in range(3)} == {
            ("listed", "a", 1, None),
            ("listed", "a", 2, None),
            ("listed", "ab", 3, None),
        }
        await of.put("ab", 5)
        await of.remove("a", 1)
        await of.put("b", 6)
        await of.remove_all("a")
        changes = [("removed", "a", None, 1), ("emptied", "a", None, None)]
        assert [brief(await anext(one)) for _ in range(2)] == changes
        found = [brief(await anext(several)) for _ in range(3)]
        assert ("put", "ab", 5, None) in found
        assert [event for event in found if event[1] == "a"] == changes
    with pytest.raises(ValueError, match="not both"):
        of.watch("a", prefix="a")


def test_places_keep_the_order_of_keys_and_none_begins_another() -> None:
    keys: list[Any] = [
        0,
        1,
        255,
        256,
        -1,
        b"",
        b"\x00",
        b"\x00\x00",
        b"\x00\x01",
        b"\x01",
        b"a",
        "",
        "a",
        "a\x00",
        "a\x00b",
        "a\x01",
        "ab",
    ]
    encoded = sorted(map(encode_key, keys))
    places = [encode_place(key) for key in encoded]
    assert places == sorted(places)
    assert [key_of(one + bytes(8)) for one in places] == encoded
    for one in encoded:
        for other in encoded:
            assert (one == other) == encode_place(one).startswith(encode_place(other))
            assert other.startswith(one) == encode_place(other).startswith(encode_place_prefix(one))


async def test_only_keys_and_values_are_taken(port: LocalPort) -> None:
    of = Multimap(port, "", "m")
    wrong: Any = object()
    for call in (of.put, of.remove, of.contains):
        with pytest.raises(TypeError):
            await call("k", wrong)
        with pytest.raises(TypeError):
            await call(wrong, 1)
    with pytest.raises(TypeError):
        await of.replace_values("k", [1, wrong])
    with pytest.raises(TooLarge):
        await of.put("k" * 1025, 1)
    assert not await of.exists()


BAD: list[tuple[int, list[Any], bytes]] = [
    (0, [], b""),
    (99, [b"x"], b""),
    (Op.PUT, [], b""),
    (Op.PUT, [b"x"], b"x"),
    (Op.PUT, [b"", 1], b"x"),
    (Op.PUT, [b"x", 2], b"x"),
    (Op.PUT, ["x", 1], b"x"),
    (Op.REMOVE, [b"x"], b""),
    (Op.REMOVE, [], b"x"),
    (Op.REPLACE, [], b""),
    (Op.REPLACE, [b"x", 1], b""),
    (Op.REPLACE, [b"x"], b"x"),
    (Op.CLEAR, [1], b""),
]


@pytest.mark.parametrize(("op", "args", "body"), BAD)
def test_a_malformed_command_is_refused_with_a_text(op: int, args: list[Any], body: bytes) -> None:
    one = OnePrimitive("m", MultimapMachine.TYPE)
    one.do(one.creator, Op.PUT, b"\x03x", 1, body=b"\x01")
    answer = one.do(one.creator, op, *args, body=body)
    assert (answer.code, bool(answer.result.decode())) == (Code.BAD_REQUEST, True)
    assert one.ask(QueryOp.SIZE).result == (1).to_bytes(8, "big") * 2


@pytest.mark.parametrize(
    ("op", "args"),
    [
        (0, []),
        (99, []),
        (QueryOp.VALUES, []),
        (QueryOp.VALUES, [b"x", b"", 0]),
        (QueryOp.VALUES, [b"x", b"1", 1]),
        (QueryOp.VALUES, [b"x", b""]),
        (QueryOp.COUNT, ["x"]),
        (QueryOp.COUNT, [b"x", 1]),
        (QueryOp.CONTAINS, [b"x"]),
        (QueryOp.SIZE, [1]),
        (QueryOp.PAGE, [None, 1, True]),
        (QueryOp.KEYS, [b"", 1001, True]),
    ],
)
def test_a_malformed_query_is_refused(op: int, args: list[Any]) -> None:
    group = Group()
    slot, primitive = create(Session(group), "m", MultimapMachine.TYPE)
    assert group.query(slot, primitive, 0, MultimapMachine.TYPE, op, args).code == Code.BAD_REQUEST
