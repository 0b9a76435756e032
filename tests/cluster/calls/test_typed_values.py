"""Every type that holds values takes ``type=``, in each style. Each scenario is written once, with
``await``."""

from __future__ import annotations

import enum
import inspect
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from decimal import Decimal
from typing import Any

import anyio
import pytest

import quorate
import quorate.blocking
from quorate import Check, Get, Put, Unreadable, step
from quorate.primitives.registry import TYPES
from quorate.primitives.wire.codec import decode_value
from quorate.testing import Node
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster


@dataclass(frozen=True)
class Item:
    price: Decimal
    tags: frozenset[str] = frozenset()


ITEM = Item(Decimal("1.50"), frozenset("ab"))
STORED = {"price": "1.50", "tags": ["a", "b"]}
FOREIGN = {"tags": ["b", "a", "a"], "price": 1.5}
"""The same value, as another program may store it."""
OTHER = Item(Decimal(2))
UNFIT = {"price": []}
WITHOUT_VALUES = {
    "barrier",
    "counter",
    "counter_map",
    "etcd",
    "id_generator",
    "latch",
    "lock",
    "machine",
    "rate_limit",
    "read_write_lock",
    "semaphore",
    "set",
    "sorted_set",
}


async def done(result: Any) -> Any:
    """The result of a call in any style."""
    return await result if inspect.isawaitable(result) else result


async def first(items: Any) -> Any:
    return await anext(aiter(items)) if hasattr(items, "__aiter__") else next(iter(items))


@asynccontextmanager
async def entered(block: Any) -> AsyncIterator[Any]:
    if hasattr(block, "__enter__"):
        with block as value:
            yield value
    else:
        async with block as value:
            yield value


Run = Callable[[Callable[[Any], Awaitable[None]]], None]


@pytest.fixture(scope="module")
def blocking(node: Node) -> Iterator[quorate.blocking.Client]:
    with quorate.blocking.connect(node.url) as client:
        yield client


@pytest.fixture(params=["trio", "asyncio", "threads"])
def run(request: pytest.FixtureRequest, node: Node, blocking: quorate.blocking.Client) -> Run:
    """Runs a scenario with the names of a new key."""

    async def main(scenario: Callable[[Any], Awaitable[None]]) -> None:
        if request.param == "threads":
            await scenario(blocking.together(request.node.name))
            return
        with anyio.fail_after(GUARD_S):
            async with quorate.connect(node.url) as client:
                await scenario(client.together(request.node.name))

    return lambda scenario: anyio.run(main, scenario, backend=request.param.replace("threads", "trio"))


async def listed_value(handle: Any) -> Any:
    async with entered(handle.watch(initial=True)) as events:
        return (await first(events)).value


Call = Callable[[Any], Any]
Part = Callable[[Any], Any]


def itself(found: Any) -> Any:
    return found


def value(found: Any) -> Any:
    return found.value


def second(found: Any) -> Any:
    return found[1]


MAP_READS: list[tuple[Call, Part]] = [
    (lambda h: h.get("k"), itself),
    (lambda h: h.entry("k"), value),
    (lambda h: first(h.items()), second),
    (lambda h: first(h.values()), itself),
    (lambda h: h.get_many(["k"]), lambda found: found["k"]),
    (lambda h: h.wait_for(["k"]), lambda found: found["k"]),
    (listed_value, itself),
    (lambda h: h.wait_for_change({"k": 0}), lambda found: found["k"].value),
]
TABLE: dict[str, tuple[Callable[[Any, Any], Any], Part, list[tuple[Call, Part]]]] = {
    "map": (lambda h, v: h.put("k", v), itself, [*MAP_READS, (lambda h: h.pop("k"), itself)]),
    "sorted_map": (
        lambda h, v: h.put_many({"k": v}),
        itself,
        [
            *MAP_READS,
            (lambda h: h.first(), second),
            (lambda h: first(h.prefix("k")), second),
            (lambda h: first(h.pages()), lambda page: page.items[0][1]),
            (lambda h: h.pop_last(), second),
        ],
    ),
    "value": (
        lambda h, v: h.set(v),
        itself,
        [
            (lambda h: h.get(), itself),
            (lambda h: h.entry(), value),
            (listed_value, itself),
            (lambda h: h.get_and_set(OTHER), itself),
        ],
    ),
    "queue": (
        lambda h, v: h.offer(v),
        itself,
        [(lambda h: h.peek(), itself), (first, itself), (listed_value, itself), (lambda h: h.take(), itself)],
    ),
    "list": (
        lambda h, v: h.extend([v]),
        itself,
        [(lambda h: h.get(0), itself), (first, itself), (listed_value, itself), (lambda h: h.pop(), itself)],
    ),
    "log": (
        lambda h, v: h.append(v),
        itself,
        [
            (lambda h: h.get(0), value),
            (lambda h: first(h.read()), value),
            (listed_value, itself),
            (lambda h: first(h.tail(0)), value),
            (lambda h: first(h.consume("reader")), value),
        ],
    ),
    "work_queue": (
        lambda h, v: h.submit(v),
        itself,
        [(lambda h: first(h.tasks()), value), (listed_value, itself), (lambda h: first(h.work()), value)],
    ),
    "multimap": (
        lambda h, v: h.put("k", v),
        itself,
        [
            (lambda h: h.get("k"), lambda found: found[0]),
            (lambda h: first(h.items()), second),
            (listed_value, itself),
        ],
    ),
    "tree": (
        lambda h, v: h.create("/k", v),
        itself,
        [
            (lambda h: h.get("/k"), itself),
            (lambda h: h.entry("/k"), value),
            (listed_value, itself),
            (lambda h: first(h.nodes()), second),
        ],
    ),
    "kv": (
        lambda h, v: h.put("k", v),
        itself,
        [
            (lambda h: h.get("k"), itself),
            (lambda h: first(h.items()), second),
            (listed_value, itself),
            (lambda h: first(h.pages()), lambda page: page.items[0][1].value),
            (lambda h: h.transact([], [Get("k")]), lambda result: result.results[0].value),
        ],
    ),
    "election": (
        lambda h, v: h.stand(v),
        lambda found: found.leader.data,
        [
            (lambda h: h.leader(), lambda found: found.leader.data),
            (lambda h: h.leadership(), lambda found: found.leader.data),
        ],
    ),
    "group": (
        lambda h, v: h.join("k", v),
        lambda found: found.metadata,
        [
            (lambda h: h.member("k"), lambda found: found.metadata),
            (first, lambda found: found.metadata),
            (listed_value, lambda found: found.metadata),
        ],
    ),
}
"""By type: how to write a value, where an event's value has it, and the calls that read it."""


def test_every_type_has_a_row_or_holds_no_values() -> None:
    assert {found.name for found in TYPES} == TABLE.keys() | WITHOUT_VALUES


@pytest.mark.parametrize("name", TABLE)
def test_a_handle_and_its_blocking_twin_take_a_type_parameter(name: str) -> None:
    (found,) = (one for one in TYPES if one.name == name)
    for module in (quorate, quorate.blocking):
        assert getattr(module, found.handle)[Item].__args__[0] is Item


def test_results_take_a_type_parameter() -> None:
    names = "CachedMap Candidate Entry Event KvEntry Leadership LogEntry Member Message Reply TaskInfo"
    twins = "Membership Registration Task Watch Work"
    for module, listed in ((quorate, f"{names} {twins}"), (quorate.blocking, twins)):
        for name in listed.split():
            assert getattr(module, name)[Item].__args__[0] is Item


async def outcome(call: Call, part: Part, handle: Any) -> Any:
    try:
        return part(await done(call(handle)))
    except Unreadable as error:
        return error


def test_every_read_gives_the_type_or_an_unreadable_with_the_stored_bytes(run: Run) -> None:
    async def scenario(names: Any) -> None:
        for name, (write, in_event, reads) in TABLE.items():
            opener = getattr(names, name)
            fit, unfit = opener(f"fit {name}", type=Item), opener(f"unfit {name}", type=Item)
            with pytest.raises(TypeError, match="type=Item"):
                await done(write(fit, UNFIT))
            assert not await done(fit.exists()), "nothing was sent"
            async with entered(fit.watch()) as events, entered(unfit.watch()) as others:
                await done(write(fit, ITEM))
                await done(write(opener(f"unfit {name}"), UNFIT))
                assert in_event((await first(events)).value) == ITEM
                assert isinstance(in_event((await first(others)).value), Unreadable)
            if name != "multimap":
                assert await outcome(*reads[0], opener(f"fit {name}")) == STORED
            for call, part in reads:
                assert await outcome(call, part, fit) == ITEM
                found = await outcome(call, part, unfit)
                assert "$.price" in str(found)
                assert decode_value(found.data) == UNFIT

    run(scenario)


COMPARISONS: list[tuple[str, Callable[[Any, Any], Any]]] = [
    ("map", lambda h, v: h.compare_and_set("k", v, OTHER)),
    ("map", lambda h, v: h.remove("k", value=v)),
    ("value", lambda h, v: h.compare_and_set(v, OTHER)),
    ("list", lambda h, v: h.remove(v)),
    ("multimap", lambda h, v: h.remove("k", v)),
    ("kv", lambda h, v: h.transact([Check("k", value=v)], [Put("k", OTHER)])),
]


def test_a_comparison_finds_an_equal_value_in_any_stored_form(run: Run) -> None:
    async def scenario(names: Any) -> None:
        for at, (name, compare) in enumerate(COMPARISONS):
            for form, stored in enumerate((STORED, FOREIGN)):
                opener = getattr(names, name)
                await done(TABLE[name][0](opener(f"{at} {form}"), stored))
                typed = opener(f"{at} {form}", type=Item)
                assert not await done(compare(typed, OTHER))
                assert await done(compare(typed, ITEM))
        values = names.multimap("values", type=Item)
        assert await done(values.put("k", ITEM))
        assert await done(values.contains("k", Item(Decimal("1.500"), ITEM.tags)))
        assert not await done(values.put("k", Item(Decimal("1.5"), ITEM.tags)))

    run(scenario)


def test_functions_steps_caches_and_messages_have_the_type(run: Run) -> None:
    async def scenario(names: Any) -> None:
        items, jobs = names.map("items", type=Item), names.work_queue("jobs", type=Item)
        assert await done(items.compute("k", lambda item: Item(item.price - 1), OTHER)) == Item(Decimal(1))
        steps = step(items.put, "k", ITEM), step(items.get, "k"), step(jobs.submit, ITEM), step(jobs.try_take)
        _, found, _, task = await done(names.transact(*steps))
        assert found == task.value == ITEM
        with pytest.raises(TypeError, match="type=Item"):
            await done(names.transact(step(items.remove, "k"), step(jobs.submit, UNFIT)))
        with pytest.raises(TypeError, match="type=Item"):
            await done(items.increment("n"))
        async with entered(items.cached()) as cached:
            assert dict(cached) == {"k": ITEM}

        assert await done(names.value("unset", type=Item).compare_and_set(None, ITEM))
        tree = names.tree("parents", type=Item)
        await done(tree.create("/a/b", ITEM, recursive=True))
        assert await first(tree.nodes()) == ("/a", None)

        group = names.group("peers", message_type=Item, reply_type=Decimal)
        member = await done(group.join("k"))

        async def answer() -> None:
            message = await done(member.receive())
            await done(member.acknowledge(message, message.value.price))

        async def ask() -> None:
            assert (await done(group.send("k", ITEM))).value == ITEM.price

        async with anyio.create_task_group() as tasks:
            for side in (answer, ask):
                if isinstance(member, quorate.Membership):
                    tasks.start_soon(side)
                else:
                    tasks.start_soon(anyio.to_thread.run_sync, anyio.run, side)

    run(scenario)


class Word(str, enum.Enum):  # noqa: UP042 - str() of its members is not their value
    NAME = "name"
    PATH = "/path"


class Level(enum.IntEnum):
    HIGH = 3


def test_members_of_enums_serve_as_names_keys_and_values(run: Run) -> None:
    async def scenario(names: Any) -> None:
        assert all(repr(names.open(found.name, Word.NAME).name) == "'name'" for found in TYPES)
        entries = names.sorted_map(Word.NAME, namespace=Word.NAME)
        await done(entries.put_many({Word.NAME: {Word.NAME: Level.HIGH}, Level.HIGH: Word.NAME}))
        assert repr(await first(entries.prefix(Word.NAME))) == "('name', {'name': 3})"
        assert not await done(entries.compare_and_set(Level.HIGH, Word.PATH, 0))
        assert await done(entries.compare_and_set(3, Word.NAME, 0))
        assert await done(names.tree("tree").create(Word.PATH)) == "/path"
        assert await done(names.set("set").add(Word.NAME))
        assert await done(names.counter("counter").add(Level.HIGH)) == 3
        await done(names.kv("kv").put(Word.NAME, Level.HIGH))
        await done(names.kv("kv").put(Level.HIGH, Word.NAME))
        assert await done(names.kv("kv").get("name")) == 3
        await done(names.log("log").save(Word.NAME, 0))
        assert await first(names.log("log").consumers()) == ("name", 0)
        await done(names.work_queue("jobs").submit(Word.NAME, priority=Level.HIGH))

    run(scenario)


def test_members_of_enums_serve_as_names_in_the_calls_of_a_client(node: Node) -> None:
    with quorate.blocking.connect(node.url, namespace=Word.NAME, name=Word.NAME) as client:
        with client.locks(Word.NAME, Word.PATH), client.together(Word.NAME).map(Word.NAME).lock(Level.HIGH):
            assert client.exists(Word.PATH, namespace=Word.NAME)
            assert "/path" in [one.name for one in client.primitives(namespace=Word.NAME)]
        client.etcd(Word.PATH, namespace=Word.PATH).put(Word.NAME, Word.PATH)
        assert client.etcd("/path", namespace="/path").get("name") == b"/path"
        assert client.delete_namespace(Word.PATH) == 1
