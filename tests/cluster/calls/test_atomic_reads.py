"""``atomically`` reads ranges, counters and missing primitives, and its runs end."""

import itertools
from contextlib import suppress

import pytest
import trio

import quorate
from quorate import blocking, step
from quorate.ops.cli.app import run
from quorate.primitives.transactions import atomically
from tests.helpers.steady import steady_cluster
from tests.helpers.waiting import GUARD_S, wait_until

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


@pytest.fixture(params=["across groups", "one slot"])
async def shop(client, request):
    return client.together("shop") if request.param == "one slot" else client


@pytest.fixture
def threaded(node, request):
    with node.blocking_client(namespace=request.node.name) as connected:
        yield connected


@pytest.fixture
def quick_runs(monkeypatch):
    monkeypatch.setattr(atomically, "PAUSE_S_MAX", atomically.FIRST_PAUSE_S)


async def list_names(client):
    return [one.name async for one in client.primitives()]


# --- Ranges and counters ----------------------------------------------------------------------------------

CHANGES = {
    "insertion": (lambda entries: entries.put(3, "new"), True),
    "update": (lambda entries: entries.put(2, "old"), True),
    "removal": (lambda entries: entries.remove(4), True),
    "clearing": (lambda entries: entries.clear(), True),
    "deletion": (lambda entries: entries.delete(), True),
    "key before": (lambda entries: entries.put(1, "new"), False),
    "key at the end": (lambda entries: entries.put(5, "new"), False),
}


@pytest.mark.parametrize("partitions", [None, 3])
@pytest.mark.parametrize("writes", [False, True])
async def test_only_a_change_within_a_range_repeats_the_run(client, partitions, writes):
    async def function(tx, entries, change, seen):
        seen.append(await tx.range(entries, 2, 5))
        if len(seen) == 1:
            await change(entries)
        if writes:
            tx.put(client.map("other"), "k", 1)

    for name, (change, repeats) in CHANGES.items():
        entries, seen = client.sorted_map(name, partitions=partitions), []
        await entries.put_many(dict.fromkeys((0, 2, 4, 6), "old"))
        await client.atomically(function, entries, change, seen)
        now = [one async for one in entries.range(2, 5)]
        assert seen == [[(2, "old"), (4, "old")], *[now] * repeats], name


async def test_concurrent_bookings_never_overlap(shop):
    bookings, mails, ids = shop.sorted_map("bookings"), shop.work_queue("mails"), []

    async def book(tx, hour):
        if await tx.range(bookings, hour - 4, hour + 5):
            raise LookupError
        tx.put(bookings, hour, "taken")
        return tx.step(mails.submit, hour)

    async def try_booking(hour):
        with suppress(LookupError):
            ids.append((await shop.atomically(book, hour)).result)

    async with trio.open_nursery() as nursery:
        for hour in range(20):
            nursery.start_soon(try_booking, hour)
    hours = [hour async for hour, _ in bookings.items()]
    assert len(hours) > 2 and all(later - hour > 4 for hour, later in itertools.pairwise(hours))
    assert sorted(ids) == sorted(task.id for task in await mails.take_many(20))


async def test_a_range_shows_the_functions_own_writes(shop):
    entries = shop.sorted_map("entries")
    await entries.put_many({"a1": 1, "a2": 2, "b": 3})

    async def function(tx):
        tx.put(entries, "a0", 0)
        tx.step(entries.increment, "b")
        assert await tx.range(entries, prefix="a") == [("a0", 0), ("a1", 1), ("a2", 2)]
        tx.remove(entries, "a1")
        tx.put(entries, "a2", 20)
        with pytest.raises(RuntimeError, match="read it first"):
            await tx.range(entries)
        return await tx.range(entries, prefix="a")

    assert (
        await shop.atomically(function)
        == [one async for one in entries.prefix("a")]
        == [("a0", 0), ("a2", 20)]
    )


@pytest.mark.parametrize("partitions", [None, 3])
async def test_a_range_has_at_most_1000_entries_in_any_number_of_pages(client, partitions):
    entries = client.sorted_map("entries", partitions=partitions)
    await entries.put_many(dict.fromkeys(range(1001), bytes(1000)))
    assert len(await client.atomically(lambda tx: tx.range(entries, 1))) == 1000
    with pytest.raises(quorate.TooLarge, match=r"from 0 of .* over 1,000 entries"):
        await client.atomically(lambda tx: tx.range(entries, 0))


@pytest.mark.parametrize("ending", ["writes", "returns", "raises"])
async def test_no_decision_rests_on_a_range_that_was_too_large(client, ending):
    seats, status = client.sorted_map("seats"), client.value("status")
    await seats.put_many(dict.fromkeys(range(1001), 0))

    async def decide(tx):
        with pytest.raises(quorate.TooLarge):
            await tx.range(seats)
        if ending == "raises":
            raise ValueError("sold out")
        if ending == "writes":
            tx.put(status, "sold out")

    with pytest.raises(quorate.TooLarge, match="over 1,000 entries"):
        await client.atomically(decide)
    assert await status.get() is None


async def test_full_ranges_of_one_slot_share_no_limit(client):
    entries = client.sorted_map("entries")
    await entries.put_many(dict.fromkeys(range(6000), 0))

    async def count(tx, writes):
        if writes:
            tx.put(client.value("counted"), True)
        return [len(await tx.range(entries, start, start + 1000)) for start in range(0, 6000, 1000)]

    assert await client.atomically(count, False) == await client.atomically(count, True) == [1000] * 6


async def test_a_change_of_an_earlier_page_is_noticed_behind_a_newer_entry(client, monkeypatch):
    entries, query, seen = client.sorted_map("entries"), client.query, []
    await entries.put_many(dict.fromkeys(range(3), bytes(200_000)))

    async def write_between_pages(*arguments, **options):
        monkeypatch.undo()
        answer = await query(*arguments, **options)
        await entries.put(0, "earlier")
        await entries.put(2, "later")
        return answer

    async def function(tx):
        seen.append((await tx.range(entries))[0][1])

    monkeypatch.setattr(client, "query", write_between_pages)
    await client.atomically(function)
    assert seen == [bytes(200_000), "earlier"]


async def test_a_counter_must_keep_its_number(shop):
    stock, seen = shop.counter("stock"), []

    async def function(tx):
        seen.append(await tx.get(stock))
        if len(seen) < 3:
            await stock.add(5)
        left = tx.step(stock.add, -1)
        with pytest.raises(RuntimeError, match="read it first"):
            await tx.get(stock)
        return left

    assert ((await shop.atomically(function)).result, seen) == (9, [0, 5, 10])


# --- Missing primitives -----------------------------------------------------------------------------------


async def test_a_function_creates_only_what_it_changes(client):
    async def function(tx, opener, writes):
        found = [await tx.get(opener.value("v")), await tx.get_many(opener.map("m"), ["ab"])]
        found += [await tx.get(opener.counter("c")), await tx.range(opener.sorted_map("s"))]
        tx.remove(opener.map("m"), "gone")
        if writes:
            tx.put(opener.value("written"), 1)
        return found

    for opener in (client, client.together("shop")):
        assert await client.atomically(function, opener, False) == [None, {}, 0, []]
    assert await list_names(client) == []
    await client.atomically(function, client, True)
    assert await list_names(client) == ["written"]


@pytest.mark.parametrize("across_groups", [False, True])
async def test_the_reads_of_transact_create_nothing_even_after_a_deletion(node, client, across_groups):
    shop = client.together("shop")
    entries, items = shop.map("m"), shop.list("l")
    await entries.put("a", 1)
    async with quorate.connect(node.url, namespace=client.namespace) as other:
        await other.together("shop").map("m").delete()
    reads = step(entries.get_many, iter("ab")), step(entries.contains, "a"), step(items.get, 0)
    *found, error = await client.transact(*reads, step(shop.lock("x").holder), across_groups=across_groups)
    assert (found[:2], type(found[2]), error) == ([{}, False], IndexError, None)
    with pytest.raises(quorate.ConditionFailed):
        await client.transact(step(entries.check, "a", revision=7), across_groups=across_groups)
    assert await list_names(client) == []


async def test_rivals_that_each_find_the_others_flag_missing_never_both_win(client):
    async def claim(tx, own, other):
        if await tx.get(other) is None:
            tx.put(own, "won")

    for number in range(20):
        flags = [client.value(f"{side} {number}") for side in "ab"]
        async with trio.open_nursery() as nursery:
            nursery.start_soon(client.atomically, claim, *flags)
            nursery.start_soon(client.atomically, claim, *flags[::-1])
        assert sorted([str(await flag.get()) for flag in flags]) == ["None", "won"]


def test_missing_primitives_need_only_the_right_to_read_and_no_quota(tmp_path):
    root, reader = tmp_path / "root", tmp_path / "reader"
    with steady_cluster(1, groups=2) as cluster:

        def administer(*lines):
            for line in lines:
                assert run(f"{line} --url {cluster.url}".split()) == 0

        def look(tx, client):
            return (
                tx.get(client.value("flag")),
                tx.get(client.map("carts"), "open"),
                tx.get(client.counter("c")),
            )

        def is_full(client):
            try:
                client.value(f"value {next(numbers)}").set(1)
            except quorate.QuotaExceeded:
                return True

        numbers = itertools.count()
        administer("user set root admin", f"token create root --file {root}", "quota set shop --keys 1")
        administer("role set r read --namespace shop", "user set ann r", f"token create ann --file {reader}")
        administer(f"access on --token-file {root}")
        with blocking.connect(cluster.url, token=root, namespace="shop") as client:
            wait_until(lambda: is_full(client))
            assert client.atomically(look, client) == (None, None, 0)
        with blocking.connect(cluster.url, token=reader, namespace="shop") as client:
            assert client.atomically(look, client) == (None, None, 0)


# --- Runs -------------------------------------------------------------------------------------------------


async def test_the_last_run_and_the_warning_name_the_key_that_kept_changing(client, quick_runs, caplog):
    entries, results = client.map("entries"), []

    async def function(tx):
        await tx.get_many(entries, ["calm", "busy"])
        await entries.increment("busy")
        results.append(tx.step(entries.put, "copy", 1))

    with pytest.raises(quorate.Overloaded, match=r"51 times, as 'busy' of .*a retry is safe"):
        await client.atomically(function, runs=51)
    assert (len(results), await entries.contains("copy")) == (51, False)
    assert "50 times, as 'busy' of" in caplog.text
    with pytest.raises(RuntimeError, match="has not taken effect"):
        print(results[-1].result)
    for runs, error in ((0, ValueError), (1.5, TypeError)):
        with pytest.raises(error, match="runs is"):
            await client.atomically(function, runs=runs)


async def test_a_snapshot_covers_many_maps_and_any_range(client):
    maps, last = [client.map(f"map {number}") for number in range(6)], client.value("last")
    hours = client.sorted_map("hours", partitions=2)

    async def order(tx, number):
        tx.put(last, number)
        tx.remove(hours, number - 1)
        for entries in (*maps, hours):
            tx.put(entries, number, "new")
            tx.put(entries, number - 2, "old")

    async def report(tx):
        number = await tx.get(last)
        await client.atomically(order, number + 1)
        found = [await tx.get(entries, number) for entries in (*maps, client.map("missing"))]
        return number, found, await tx.range(hours, number - 1, number + 5)

    await client.atomically(order, 0)
    assert await client.atomically(report, runs=3) == (2, [*["new"] * 6, None], [(2, "new")])


async def test_a_reader_that_no_snapshot_covers_ends(client, quick_runs):
    last = client.counter("last")

    async def report(tx):
        await tx.get(client.value(f"order {await tx.get(last)}"))
        await last.increment()

    with pytest.raises(quorate.TooLarge, match=r"30 times, as .*last.* no snapshot covers"):
        await client.atomically(report)


def test_a_thread_has_arguments_ranges_counters_results_and_a_limit(threaded):
    hours, count = threaded.sorted_map("hours"), threaded.counter("count")

    def book(tx, hour, disturbs):
        tx.put(hours, hour, len(tx.range(hours, end=hour)) + tx.get(count))
        if disturbs:
            count.increment()
        return tx.step(count.add, 10)

    assert [threaded.atomically(book, hour, False).result for hour in (1, 2)] == [10, 20]
    assert list(hours.items()) == [(1, 0), (2, 11)]
    with pytest.raises(quorate.Overloaded, match="2 times"):
        threaded.atomically(book, 3, True, runs=2, timeout=GUARD_S)
