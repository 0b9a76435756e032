"""A ``get_many`` asks its partitions without a task for each, and shows one moment."""

from __future__ import annotations

import anyio
import pytest

import quorate
import quorate.blocking
from quorate.primitives.handles.many import fetch_many
from quorate.primitives.handles.moments import CHECKED_READS
from tests.helpers.steady import steady_cluster
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster

ITEMS = {key: key + 1 for key in range(30)}


@pytest.fixture(scope="module")
def node():
    with steady_cluster(1, groups=4) as running:
        yield running


def has_queries(client):
    return any(len(group.queries) or group.queries.is_waiting for group in client.driver.core.groups.values())


async def keeps_the_order_of_keys(client, entries, other):
    assert list((await entries.get_many([29, "missing", 3, 29, 7])).items()) == [(29, 30), (3, 4), (7, 8)]
    assert await entries.get_many(ITEMS, read=quorate.SEQUENTIAL) == ITEMS


async def reads_beyond_a_full_page(client, entries, other):
    large, items = client.map("large", partitions=2), {key: bytes([key]) * 140_000 for key in range(5)}
    await large.put_many(items)
    assert await large.get_many(items) == items


async def follows_the_name_of_a_deleted_map(client, entries, other):
    for partitions in (16, 3, 20):
        await other.map("entries").delete()
        await other.map("entries", partitions=partitions).put_many(dict.fromkeys(ITEMS, partitions))
        assert await entries.get_many(ITEMS) == dict.fromkeys(ITEMS, partitions)
    await other.map("entries").delete()
    assert await entries.get_many(ITEMS) == {}


async def leaves_no_query_after_a_cancellation(client, entries, other):
    with anyio.CancelScope() as scope:
        scope.cancel()
        await entries.get_many(ITEMS)
    assert scope.cancelled_caught and not has_queries(client)
    assert await entries.get_many(ITEMS) == ITEMS


async def leaves_no_query_after_an_error(client, entries, other):
    with pytest.raises(quorate.UpgradeNeeded):
        await fetch_many(client, entries._ref, 99, [bytes([key]) for key in ITEMS], quorate.LINEARIZABLE)
    assert not has_queries(client)
    await other.map("entries").delete()
    await other.counter("entries").add(1)
    with pytest.raises(quorate.TypeMismatch):
        await entries.get_many(ITEMS)


@pytest.mark.parametrize("loop", ["trio", "asyncio"])
@pytest.mark.parametrize(
    "check",
    [
        keeps_the_order_of_keys,
        reads_beyond_a_full_page,
        follows_the_name_of_a_deleted_map,
        leaves_no_query_after_a_cancellation,
        leaves_no_query_after_an_error,
    ],
)
def test_it(node, request, check, loop):
    async def main():
        with anyio.fail_after(GUARD_S):
            async with (
                quorate.connect(node.url, namespace=request.node.name) as client,
                quorate.connect(node.url, namespace=request.node.name) as other,
            ):
                entries = client.map("entries")
                await entries.put_many(ITEMS)
                await check(client, entries, other)

    anyio.run(main, backend=loop)


def test_a_thread_gets_the_same_before_and_after_its_reads_turn_direct(node):
    with quorate.blocking.connect(node.url) as client:
        entries = client.map("entries")
        entries.put_many(ITEMS)
        for _ in range(80):
            assert entries.get_many([1, 2, 3]) == {1: entries.get(1), 2: 3, 3: 4}
        entries.delete()
        assert entries.get_many(ITEMS) == {}


@pytest.mark.parametrize(("kind", "add"), [("map", "increment"), ("counter_map", "add")])
async def test_keys_that_change_after_every_round_are_read_in_a_transaction(node, monkeypatch, kind, add):
    async with quorate.connect(node.url) as client, quorate.connect(node.url) as other:
        ours, theirs = (getattr(one, kind)(f"busy {kind}") for one in (client, other))
        query_each, rounds = type(client)._query_each, 0

        async def write_after(self, *arguments):
            nonlocal rounds
            answers = await query_each(self, *arguments)
            rounds += 1
            await other.transact(*[(getattr(theirs, add), key, 1) for key in ITEMS], across_groups=True)
            return answers

        await getattr(theirs, add)("other", 1)
        monkeypatch.setattr(type(client), "_query_each", write_after)
        assert await ours.get_many([*ITEMS, "missing"]) == dict.fromkeys(ITEMS, rounds)
        assert rounds == 2 * CHECKED_READS
