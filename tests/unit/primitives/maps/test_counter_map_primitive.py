"""The counter map, from its machine to its handle."""

from __future__ import annotations

from collections import Counter
from random import Random
from typing import Any

import pytest

from quorate.primitives.errors import Code, OverflowRefused, TooLarge
from quorate.primitives.types.counter_map.handle import CounterMap
from quorate.primitives.types.counter_map.machine import MANY_MAX, CounterMapMachine, Op, QueryOp
from quorate.primitives.wire.codec import encode_key
from quorate.primitives.wire.limits import INT_MAX, INT_MIN
from tests.helpers.local_group import Group, OnePrimitive, Session, create
from tests.helpers.local_port import LocalPort


@pytest.fixture
def port() -> LocalPort:
    return LocalPort(Group())


async def everything(of: CounterMap) -> dict[Any, int]:
    """All entries, after a check that every view of them agrees."""
    found = dict([item async for item in of.items()])
    assert await of.size() == len(found)
    assert await of.total() == sum(found.values())
    for listing, reverse in ((of.most_common(), True), (of.least_common(), False)):
        ranked = [item async for item in listing]
        assert dict(ranked) == found
        assert [number for _, number in ranked] == sorted(found.values(), reverse=reverse)
    return found


async def test_asking_a_counter_map_that_was_never_written_creates_nothing(port: LocalPort) -> None:
    of = CounterMap(port, "", "c")
    assert await of.get("x") == 0
    assert not await of.contains("x")
    assert await of.get_many(["x"]) == {}
    assert await of.remove_zeros() == 0
    assert await everything(of) == {}
    await of.add_many([])
    await of.clear()
    assert not await of.exists()


@pytest.mark.parametrize("pinned", [True, False])
async def test_every_method_works(port: LocalPort, pinned: bool) -> None:
    of = CounterMap(port, "", "c", pinned=pinned)
    assert await of.add("a", 5) == 5
    assert await of.increment("a") == 6
    assert await of.decrement("b") == -1
    assert await of.get_and_add("a", 4) == 6
    assert await of.get("a") == 10
    assert not await of.compare_and_set("a", 3, 9)
    assert await of.compare_and_set("a", 10, 9)
    assert await of.compare_and_set(1, 0, 2), "a missing entry counts as 0"
    first = await of.set("z", 0)
    assert await of.set("z", 0) > first
    assert await of.contains("z")
    assert await of.get_many(["a", "b", "zzz", "a"]) == {"a": 9, "b": -1}
    assert await everything(of) == {"a": 9, "b": -1, 1: 2, "z": 0}
    assert [item async for item in of.most_common(2)] == [("a", 9), (1, 2)]
    assert [item async for item in of.least_common(1)] == [("b", -1)]
    assert [item async for item in of.most_common(0)] == []
    assert await of.remove_zeros() == 1
    assert await of.remove("b") == -1
    assert await of.remove("b") is None
    assert await everything(of) == {"a": 9, 1: 2}
    await of.clear()
    assert await everything(of) == {}
    port.group.settle()
    assert await of.add("a", 1) == 1
    assert await everything(of) == {"a": 1}


async def test_the_first_entries_by_number_take_one_page(
    port: LocalPort, monkeypatch: pytest.MonkeyPatch
) -> None:
    of, query = CounterMap(port, "", "c", pinned=True), port.query
    asked: list[Any] = []
    await of.add_many({number: number for number in range(9)})

    def counted(*args: Any, **named: Any) -> Any:
        asked.append(args)
        return query(*args, **named)

    monkeypatch.setattr(port, "query", counted)
    assert [key async for key, _ in of.most_common(3)] == [8, 7, 6]
    assert len(asked) == 1


async def test_a_multiset_never_gives_more_than_it_has(port: LocalPort) -> None:
    of = CounterMap(port, "", "c")
    await of.add_many(list("abracadabra"))
    assert await everything(of) == Counter("abracadabra")
    assert await of.discard("a", 2) == 2
    assert await of.discard("a", 9) == 3
    assert not await of.contains("a")
    assert await of.discard("a") == 0
    await of.set("debt", -3)
    assert await of.discard("debt") == 0
    assert await of.get("debt") == -3


async def test_random_changes_keep_numbers_ranks_and_total_in_step(port: LocalPort) -> None:
    of, dice, model = CounterMap(port, "", "c", partitions=3), Random(7), Counter[int]()
    for _ in range(400):
        key, n = dice.randrange(12), dice.randrange(-3, 4)
        match dice.randrange(6):
            case 0 | 1:
                model[key] += n
                assert await of.add(key, n) == model[key]
            case 2:
                model[key] = n
                await of.set(key, n)
            case 3:
                assert await of.remove(key) == model.pop(key, None)
            case 4:
                taken = max(0, min(2, model[key]))
                assert await of.discard(key, 2) == taken
                model[key] -= taken
                if (not model[key] and taken) or not await of.contains(key):
                    del model[key]
            case _:
                zeros = [key for key, number in model.items() if not number]
                assert await of.remove_zeros() == len(zeros)
                for key in zeros:
                    del model[key]
    assert await everything(of) == model
    port.group.reload()
    assert await everything(of) == model


@pytest.mark.parametrize("pinned", [True, False])
async def test_many_keys_go_in_bounded_commands_and_pages(port: LocalPort, pinned: bool) -> None:
    of = CounterMap(port, "", "c", pinned=pinned)
    count = 2500
    await of.add_many({key: key % 50 for key in range(count)})
    assert await everything(of) == {key: key % 50 for key in range(count)}
    assert await of.remove_zeros() == count // 50
    await of.add_many({f"{key:01000}": 0 for key in range(MANY_MAX * 2)})
    assert await of.remove_zeros() == MANY_MAX * 2
    assert await of.size() == count - count // 50


async def test_clearing_leaves_no_rows() -> None:
    one = OnePrimitive("c", CounterMapMachine.TYPE)
    session = one.creator
    for turn in range(3):
        for start in range(0, 600, MANY_MAX):
            args = [part for key in range(start, start + MANY_MAX) for part in (b"\x02%d" % key, turn)]
            assert one.do(session, Op.ADD_MANY, *args).code == Code.OK
        assert one.do(session, Op.CLEAR).code == Code.OK
    one.do(session, Op.SET, b"\x02x", 1)
    one.group.settle()
    one.group.forget()
    assert one.ask(QueryOp.SIZE).result == (1).to_bytes(8, "big")
    assert one.rows() <= 6, "the entry, its rank, its value, the total, the partition's own"


async def test_an_overflow_is_refused_and_changes_nothing(port: LocalPort) -> None:
    of = CounterMap(port, "", "c", pinned=True)
    await of.add_many({"most": INT_MAX, "least": INT_MIN, "some": 5})
    with pytest.raises(OverflowRefused):
        await of.increment("most")
    with pytest.raises(OverflowRefused):
        await of.decrement("least")
    with pytest.raises(OverflowRefused):
        await of.add_many({"some": 1, "most": 1})
    assert await everything(of) == {"most": INT_MAX, "least": INT_MIN, "some": 5}
    await of.set("least", INT_MAX)
    assert await of.total() == 2 * INT_MAX + 5, "the total may exceed 64 bits"


async def test_a_watch_tells_each_number(port: LocalPort) -> None:
    of = CounterMap(port, "", "c", pinned=True)
    await of.add("a", 2)
    async with of.watch(initial=True) as events:
        assert [(event.kind, event.key, event.value) for event in [await anext(events)]] == [
            ("listed", "a", 2)
        ]
        await of.increment("a")
        await of.discard("a", 3)
        received = [await anext(events) for _ in range(2)]
        assert [(event.kind, event.key, event.value) for event in received] == [
            ("put", "a", 3),
            ("removed", "a", None),
        ]


@pytest.mark.parametrize("number", [None, "1", 1.0, True, 2**63, -(2**63) - 1])
async def test_only_64_bit_ints_are_taken(port: LocalPort, number: Any) -> None:
    of = CounterMap(port, "", "c")
    for call in (of.set, of.add, of.discard):
        with pytest.raises(TypeError):
            await call("x", number)
    with pytest.raises(TypeError):
        await of.add_many({"x": number})
    with pytest.raises(TypeError):
        await of.compare_and_set("x", 0, number)
    with pytest.raises(ValueError, match="from 1"):
        await of.discard("x", 0)
    with pytest.raises(ValueError, match="negative"):
        of.most_common(-1)
    with pytest.raises(TooLarge):
        await of.increment("x" * 1025)
    assert not await of.exists()


BAD: list[tuple[int, list[Any], bytes]] = [
    (0, [], b""),
    (99, [b"x"], b""),
    (Op.SET, [], b""),
    (Op.SET, [b"x"], b""),
    (Op.SET, [b"x", 1], b"x"),
    (Op.SET, [b"", 1], b""),
    (Op.SET, ["x", 1], b""),
    (Op.ADD, [b"x", True], b""),
    (Op.ADD, [b"x", 2**63], b""),
    (Op.COMPARE_AND_SET, [b"x", 1], b""),
    (Op.REMOVE, [], b""),
    (Op.REMOVE, [bytes(1026)], b""),
    (Op.DISCARD, [b"x", 0], b""),
    (Op.ADD_MANY, [b"x"], b""),
    (Op.ADD_MANY, [b"x", 1, b"", 1], b""),
    (Op.ADD_MANY, [b"x", 1, b"y", None], b""),
    (Op.REMOVE_ZEROS, [1], b""),
    (Op.CLEAR, [1], b""),
]


@pytest.mark.parametrize(("op", "args", "body"), BAD)
def test_a_malformed_command_is_refused_with_a_text(op: int, args: list[Any], body: bytes) -> None:
    one = OnePrimitive("c", CounterMapMachine.TYPE)
    one.do(one.creator, Op.SET, b"\x03x", 7)
    answer = one.do(one.creator, op, *args, body=body)
    assert (answer.code, bool(answer.result.decode())) == (Code.BAD_REQUEST, True)
    assert one.ask(QueryOp.TOTAL).result == (7).to_bytes(16, "big")


@pytest.mark.parametrize(
    ("op", "args"),
    [
        (0, []),
        (99, []),
        (QueryOp.GET, []),
        (QueryOp.GET, ["x"]),
        (QueryOp.GET_MANY, []),
        (QueryOp.SIZE, [1]),
        (QueryOp.TOTAL, [1]),
        (QueryOp.PAGE, [b"", 0, True]),
        (QueryOp.PAGE, ["", 1, True]),
        (QueryOp.PAGE, [bytes(1026), 1, True]),
        (QueryOp.RANKS, [b"", 1, 1]),
        (QueryOp.RANKS, [None, 1, True]),
    ],
)
def test_a_malformed_query_is_refused(op: int, args: list[Any]) -> None:
    group = Group()
    slot, primitive = create(Session(group), "c", CounterMapMachine.TYPE)
    assert group.query(slot, primitive, 0, CounterMapMachine.TYPE, op, args).code == Code.BAD_REQUEST


async def test_ranks_that_pass_between_two_flushes_never_reach_the_store() -> None:
    group = Group(flush_every=0)
    of = CounterMap(LocalPort(group), "", "c", pinned=True)
    await of.add("a", 1)
    group.flush()
    for _ in range(100):
        await of.increment("a")
    deletions: list[bytes] = []
    write = group.rows.write

    def note_deletions(prefix, rows) -> None:
        deletions.extend(key for key, row in rows.items() if row is None and key.endswith(encode_key("a")))
        write(prefix, rows)

    group.rows.write = note_deletions
    group.flush()
    assert len(deletions) == 1


@pytest.mark.parametrize("seed", range(3))
async def test_ranks_that_come_back_are_right_after_flushes_and_restarts(seed: int) -> None:
    random, group, model = Random(seed), Group(flush_every=0), Counter[int]()
    of = CounterMap(LocalPort(group), "", "c", pinned=True)
    for _ in range(400):
        key, change = random.randrange(3), random.choice((-1, 1))
        model[key] += change
        await of.add(key, change)
        if random.random() < 0.1:
            del model[key]
            await of.remove(key)
        if random.random() < 0.15:
            random.choice((group.flush, group.reload))()
            assert await everything(of) == dict(model)
