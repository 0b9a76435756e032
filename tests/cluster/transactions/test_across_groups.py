"""Transactions across groups, as the async client's users see them."""

from __future__ import annotations

import random

import pytest
import trio

import quorate
from quorate import NotApplied, step
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.wire.codec import encode_key, encode_value, pack
from quorate.primitives.wire.records import Type
from quorate.primitives.wire.transaction_records import Part, PartKind, encode_parts
from quorate.router.session.calls import Call, CallKind
from tests.helpers.steady import steady_cluster
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def node():
    with steady_cluster(1, groups=4) as running:
        yield running


@pytest.fixture
async def client(node, request):
    with trio.fail_after(GUARD_S):
        async with quorate.connect(node.url, namespace=request.node.name) as connected:
            yield connected


def across(client, *steps):
    return client.transact(*steps, across_groups=True)


async def test_a_failed_step_is_reported_whichever_groups_the_client_has_used(node):
    for number in range(8):
        async with quorate.connect(node.url) as new:
            with pytest.raises(NotApplied):
                await across(new, step(new.counter(f"first call {number}").compare_and_set, 1, 2))


async def test_a_large_read_counts_as_one_of_the_64_steps(client):
    entries = client.map("entries", pinned=True)
    await entries.put(1400, 1)
    small, large = step(entries.get, 0), step(entries.get_many, range(1500))
    assert (await across(client, *[small] * 63, large))[-1] == {1400: 1}
    assert (await across(client, step(client.counter("n").get), *[small] * 61, large, large))[-1] == {1400: 1}


async def test_all_steps_take_effect_or_none(client):
    entries, total, tasks = client.map("entries"), client.counter("total"), client.work_queue("tasks")
    puts = [step(entries.put, key, key) for key in range(40)]
    assert (await across(client, *puts, step(total.add, 5), step(tasks.submit, "t")))[40] == 5
    for failing in range(0, 40, 7):
        swaps = [step(entries.compare_and_set, key, key + (key == failing), 0) for key in range(40)]
        with pytest.raises(NotApplied) as raised:
            await across(client, step(total.add, 1), *swaps)
        assert raised.value.index == failing + 1
    reads = [step(entries.get, key) for key in range(40)]
    assert await across(client, *reads, step(total.get)) == (*range(40), 5)


@pytest.mark.slow
async def test_calls_on_several_partitions_give_as_steps_what_they_give_alone(client):
    def calls(name):
        entries, names = client.map(f"map {name}", partitions=4), client.set(f"set {name}", partitions=4)
        ranks, lists = client.sorted_map(f"sorted {name}", partitions=3), client.multimap(f"multimap {name}")
        counts, items = client.counter_map(f"counts {name}", partitions=2), {key: key for key in range(30)}
        return [
            *[(one.put_many, items) for one in (entries, ranks)],
            (entries.get_many, [29, 3, "missing", 7]),
            (entries.get_many, []),
            (names.add_all, range(9)),
            (names.add_all, range(10)),
            (names.discard_all, [1, 77, 78, 79]),
            (lists.put, 1, 1),
            (counts.add, 1, 1),
            (ranks.first,),
            *[(call,) for one in (entries, names, ranks, lists, counts) for call in (one.size, one.clear)],
            (entries.size,),
        ]

    assert list(await across(client, *calls("within"))) == [await one[0](*one[1:]) for one in calls("alone")]
    large, values = client.map("large", partitions=2), dict.fromkeys(range(12), bytes(100_000))
    await across(client, step(large.put_many, values))
    with pytest.raises(NotApplied):
        await across(client, step(large.clear), step(client.value("none").compare_and_set, 1, 2))
    assert await across(client, step(large.get_many, values)) == (values,)
    with pytest.raises(quorate.TooLarge, match="65 slots"):
        await across(client, step(client.map("wide", partitions=65).clear))


async def test_dicts_are_compared_in_any_order_of_their_keys_in_each_slot(client):
    values = [client.value(name) for name in "abc"]
    await across(client, *[step(value.set, {"x": 1, "y": 2}) for value in values])
    await across(client, *[step(value.compare_and_set, {"y": 2, "x": 1}, 0) for value in values])
    assert [await value.get() for value in values] == [0, 0, 0]


async def test_grants_fence_writes_and_a_task_completes_with_its_result(client):
    entries, tasks = client.map("entries"), client.work_queue("tasks")
    await tasks.submit("t")
    grants = await across(
        client,
        step(client.lock("lock").try_acquire),
        step(client.semaphore("permits", permits=1).try_acquire),
        step(entries.lock("k").try_acquire),
    )
    async with await tasks.take() as task:
        checks = [step(grant.check) for grant in grants]
        await across(client, *checks, step(task.complete), step(entries.put, "result", 1))
    for grant in grants:
        await grant._send_release()  # The grant does not know, like that of a paused program.
        with pytest.raises(NotApplied):
            await across(client, step(grant.check), step(entries.put, "result", 2))
    assert (await entries.get("result"), await tasks.try_take()) == (1, None)


async def test_a_refusal_names_the_remedy_and_changes_nothing(client):
    entries, total = client.map("entries"), client.counter("total")
    add = step(total.add, 1)
    for steps in ([add, step(entries.put, "a", 1)], [step(entries.get, "a"), step(entries.get, "b")]):
        with pytest.raises(ValueError, match="across_groups=True"):
            await client.transact(*steps)
    with pytest.raises(ValueError, match="a step for each key"):
        await across(client, add, step(client.set("names").retain_all, ["a"]))
    with pytest.raises(ValueError, match="namespace"):
        await across(client, add, step(client.counter("total", namespace="other").get))
    with pytest.raises(quorate.TooLarge):
        await across(client, add, *[step(client.value(name).set, bytes(900_000)) for name in "ab"])
    assert await total.get() == 0


@pytest.mark.slow
async def test_conflicting_transactions_wait_and_let_calls_on_the_whole_map_through(client):
    accounts, chance = client.map("accounts"), random.Random(0)
    await accounts.put_many(dict.fromkeys(range(6), 0))

    async def transfer():
        while True:
            source, target = chance.sample(range(6), 2)
            await across(client, step(accounts.increment, source, -1), step(accounts.increment, target, 1))

    async with trio.open_nursery() as nursery:
        for _ in range(12):
            nursery.start_soon(transfer)
        for _ in range(10):
            assert sum(await across(client, *[step(accounts.get, key) for key in range(6)])) == 0
            assert await accounts.size() == 6
        assert await accounts.delete()
        nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_a_transaction_that_is_cancelled_at_any_point_is_whole_and_gives_back_its_grants(client):
    locks, counters = [client.lock(name) for name in "ab"], [client.counter(name) for name in "cd"]
    steps = [*[step(lock.try_acquire) for lock in locks], *[step(one.add, 1) for one in counters]]
    seconds, completed = 0.0002, 0
    while completed < 5:
        grants, seconds = (), seconds * 1.15
        with trio.move_on_after(seconds):
            grants = (await across(client, *steps))[:2]
            completed += 1
        for grant in grants:
            assert await grant.release()
        for lock in locks:
            await (await lock.acquire()).release()
        assert await counters[0].get() == await counters[1].get()


async def abandon_a_put(client, entries):
    """Reserves the key "k", as a client would that then falls silent."""
    slot, created = entries._ref.primitive
    put = Part(created, entries._ref.type, 1, PartKind.COMMAND, [encode_key("k")], encode_value(2))
    call = Call(CallKind.COMMAND, Type.CATALOG, CatalogOp.PREPARE, pack([1, 1, 1, 0]), encode_parts([put]))
    call.slot = slot
    await client.driver.outcome(client._core._dispatcher.start(client.driver.begin(), call))


@pytest.mark.slow
async def test_an_abandoned_reservation_delays_only_its_key_until_the_nodes_end_it(client):
    entries, order = client.map("entries", pinned=True), []
    await entries.put("k", 1)
    await abandon_a_put(client, entries)

    async def read():
        order.append(await entries.get("k"))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(read)
        await entries.put("other", 0)
        assert await entries.get("k", read=quorate.SEQUENTIAL) == 1
        order.append("others")
        assert await entries.increment("k", 0) == 1
    assert order == ["others", 1]


@pytest.mark.slow
async def test_a_renewal_goes_before_the_expiry_that_has_waited_for_the_same_reservation(client):
    entries = client.map("entries", pinned=True)
    while await entries.get("k", read=quorate.SEQUENTIAL) is None:  # On a slow host it may expire too soon.
        await entries.put("k", 1, ttl=0.5)  # Less than the reservation's deadline.
        await abandon_a_put(client, entries)

    async def check_that_it_keeps_its_place():
        while True:
            assert "reserved" not in client.driver.describe_wait_reason()
            await trio.sleep(0.05)

    await trio.sleep(0.5)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(check_that_it_keeps_its_place)
        assert await entries.set_ttl("k", GUARD_S)
        nursery.cancel_scope.cancel()


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["map", "sorted_map"])
async def test_a_read_whose_keys_exceed_a_request_shows_whole_transfers(client, kind):
    options = {"partitions": 2} if kind == "map" else {}
    sides = [getattr(client, kind)(name, **options) for name in (["one"] if options else ["one", "two"])]
    keys, draws = [f"{number:0500}" for number in range(400)], random.Random(1)

    async def transfer():
        while True:
            payer, payee = draws.sample(keys, 2)
            await across(client, step(sides[0].increment, payer, -1), step(sides[-1].increment, payee))

    async with trio.open_nursery() as nursery:
        for _ in range(4):
            nursery.start_soon(transfer)
        for _ in range(30):
            found = await across(client, *[step(side.get_many, keys) for side in sides])
            assert sum(sum(side.values()) for side in found) == 0
        nursery.cancel_scope.cancel()
