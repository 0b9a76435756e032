"""A linearizable ``get_many`` shows one moment, whatever changes between its pages."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

import pytest
import trio

from quorate import SEQUENTIAL, TooLarge, UpgradeNeeded
from quorate.primitives.handles.moments import EACH_KEY
from quorate.primitives.replicated.unchanged import EVENTS_MAX, UNCHANGED_OP
from quorate.primitives.wire.codec import encode_key
from quorate.router.client.openers import Openers
from tests.helpers.local_group import Group
from tests.helpers.local_port import LocalPort

KINDS = ["map", "sorted_map", "counter_map"]
IN_TRANSACTION = "read in a transaction"


class Reader(LocalPort):
    """Lets a writer act after each query."""

    def __init__(self, group: Group, *, has_old_nodes: bool = False) -> None:
        super().__init__(group)
        self.has_old_nodes = has_old_nodes
        self.writes: list[Callable[[], Awaitable[Any]]] = []
        self.queries = 0

    async def query(self, ref, op, *arguments, **options):
        if op == UNCHANGED_OP and self.has_old_nodes:
            raise UpgradeNeeded("no such query")
        answer = await super().query(ref, op, *arguments, **options)
        self.queries += 1
        if self.writes:
            await self.writes.pop(0)()
        return answer

    async def _read_in_transaction(self, step):
        raise TooLarge(IN_TRANSACTION)


async def open_both(kind: str, reader: Reader) -> tuple[Any, Any, list[int]]:
    """Returns the reader's handle, a writer's, and a key of each of the two partitions."""
    ours, theirs = (
        getattr(Openers("", port), kind)("m", partitions=2) for port in (reader, LocalPort(reader.group))
    )
    await put(theirs, "other", 0)
    keys = {reader._partition(theirs._ref, encode_key(key), None): key for key in range(20)}
    return ours, theirs, list(keys.values())


def put(handle: Any, key: Any, number: int) -> Awaitable[Any]:
    return (handle.put if hasattr(handle, "put") else handle.set)(key, number)


@pytest.mark.parametrize("has_old_nodes", [False, True])
@pytest.mark.parametrize("leaves_zero", [False, True])
@pytest.mark.parametrize("kind", KINDS)
async def test_a_token_that_evades_each_read_is_found(kind, leaves_zero, has_old_nodes) -> None:
    for moves in range(7):
        reader = Reader(Group(), has_old_nodes=has_old_nodes)
        ours, theirs, keys = await open_both(kind, reader)

        async def move(keys=keys, theirs=theirs) -> None:
            await put(theirs, keys[0], 1)
            await (put(theirs, keys[1], 0) if leaves_zero else theirs.remove(keys[1]))
            keys.reverse()

        keys.reverse()
        await move()
        reader.writes = [move] * moves
        assert sum((await ours.get_many(list(keys))).values()) == 1, moves


@pytest.mark.parametrize("kind", KINDS)
async def test_writes_to_other_keys_cost_no_further_query(kind) -> None:
    ours, theirs, keys = await open_both(kind, reader := Reader(Group()))
    reader.writes = [lambda: put(theirs, "other", 1)] * 9
    for asked, read, queries in (
        (keys, None, 4),
        (keys[:1], None, 1),
        (keys, SEQUENTIAL, 2),
        (keys, EACH_KEY, 2),
    ):
        reader.queries = 0
        assert await ours.get_many(asked, read=read) == {}
        assert reader.queries == queries


@pytest.mark.parametrize("kind", ["map", "sorted_map"])
async def test_only_entries_from_before_the_call_need_no_check(kind) -> None:
    ours, theirs, keys = await open_both(kind, reader := Reader(Group()))
    await theirs.put_many(dict.fromkeys(keys, 1))
    assert await ours.get_many(keys) == dict.fromkeys(keys, 1) and reader.queries == 2
    reader.writes = [lambda: theirs.put_many(dict.fromkeys(keys, 2))]
    assert await ours.get_many(keys) == dict.fromkeys(keys, 2)


@pytest.mark.parametrize("new", [0, 1])
async def test_one_new_entry_gives_the_moment_and_only_the_old_one_is_checked(new) -> None:
    ours, theirs, keys = await open_both("map", reader := Reader(Group()))
    await theirs.put(keys[1 - new], 1)
    assert await ours.get_many(keys) == {keys[1 - new]: 1} and reader.queries == 3

    async def move() -> None:
        await theirs.remove(keys[1 - new])
        await theirs.put(keys[new], 1)

    reader.writes = [move]
    assert sum((await ours.get_many(keys)).values()) == 1


async def test_entries_whose_session_ends_between_two_pages_vanish_together() -> None:
    ours, theirs, keys = await open_both("map", reader := Reader(Group()))
    await theirs.put_many(dict.fromkeys(keys, 1), session=True)

    async def expire() -> None:
        theirs._port.session.expire()

    async def clean_up() -> None:
        reader.group.settle()

    reader.writes = [expire, trio.lowlevel.checkpoint, trio.lowlevel.checkpoint, clean_up]
    assert await ours.get_many(keys) == {}


async def test_the_pages_of_one_partition_show_one_moment() -> None:
    reader = Reader(Group())
    ours, theirs = (Openers("", port).map("m", pinned=True) for port in (reader, LocalPort(reader.group)))
    await theirs.put_many({0: 1, 2999: 1})
    reader.writes = [theirs.clear]
    assert await ours.get_many(range(3000)) == {}


@pytest.mark.parametrize("hides", ["many events", "trimmed history"])
async def test_a_change_that_the_history_does_not_show_is_not_missed(hides) -> None:
    ours, theirs, keys = await open_both("map", reader := Reader(Group()))

    async def write() -> None:
        if hides == "many events":
            await theirs.put_many(dict.fromkeys(range(100, 100 + 3 * EVENTS_MAX), 0))
        await theirs.put_many(dict.fromkeys(keys, 1))
        await theirs.remove(keys[0])
        await theirs.put(keys[0], 1)
        if hides == "trimmed history":
            await theirs.put_many(dict.fromkeys(range(100, 120), 0))
            reader.group.advance(2_000_000)

    reader.writes = [write]
    assert await ours.get_many(keys) == dict.fromkeys(keys, 1)


async def test_keys_that_keep_changing_and_fit_no_transaction_are_refused() -> None:
    ours, theirs, keys = await open_both("map", reader := Reader(Group()))
    reader.writes = [lambda: theirs.increment(keys[0])] * 100
    with pytest.raises(TooLarge, match=f"{IN_TRANSACTION}.*read=SEQUENTIAL"):
        await ours.get_many(keys)


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("text", ["ab", b"ab"])
async def test_one_string_is_no_collection_of_keys(kind, text) -> None:
    with pytest.raises(TypeError, match="several keys"):
        await getattr(Openers("", LocalPort(Group())), kind)("m").get_many(text)
