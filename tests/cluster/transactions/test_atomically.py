"""``client.atomically``, under trio, asyncio and threads."""

from __future__ import annotations

import inspect
import math
import re
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from enum import StrEnum
from functools import partial
from itertools import product

import anyio
import pytest
import trio

import quorate
from quorate.primitives.handles.holding import Held
from quorate.primitives.transactions import atomically
from tests.helpers.steady import steady_cluster
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster


@dataclass
class Account:
    cents: int


class TooPoor(Exception):
    pass


@pytest.fixture(scope="module")
def node():
    with steady_cluster(1, groups=4) as running:
        yield running


@pytest.fixture(params=["across groups", "one slot"])
async def shop(node, request):
    with trio.fail_after(GUARD_S):
        async with quorate.connect(node.url, namespace=request.node.name) as client:
            yield client.together("shop") if request.param == "one slot" else client


@pytest.fixture
def threaded(node, request):
    with node.blocking_client(namespace=request.node.name) as client:
        yield client


@pytest.mark.parametrize("backend", ["trio", "asyncio"])
def test_concurrent_transfers_never_overdraw_an_account(node, backend):
    async def main():
        async with quorate.connect(node.url, namespace=backend) as client:
            accounts, receipts = client.map("accounts"), client.queue("receipts")
            await accounts.put("alice", 20)

            async def transfer(tx):
                if (balance := await tx.get(accounts, "alice")) >= 3:
                    tx.put(accounts, "alice", balance - 3)
                    tx.step(accounts.increment, "bob", 3)
                    tx.step(receipts.offer, balance)

            async with anyio.create_task_group() as group:
                for _ in range(12):
                    group.start_soon(client.atomically, transfer)
            return await accounts.get_many(["alice", "bob"]), await receipts.size()

    assert anyio.run(main, backend=backend) == ({"alice": 2, "bob": 18}, 6)


async def test_orders_that_share_a_setting_run_once_and_leave_it_alone(shop):
    setting, orders, runs = shop.value("price"), shop.map("orders"), []
    await setting.set(5, ttl=3600)
    before = await setting.entry()

    async def order(number, tx):
        runs.append(number)
        tx.put(orders, number, await tx.get(setting))

    async with setting.watch() as events:
        async with trio.open_nursery() as nursery:
            for number in range(100):
                nursery.start_soon(shop.atomically, partial(order, number))
        assert await setting.entry() == before
        await setting.set("last")
        assert (await anext(events)).value == "last"
    assert sorted(runs) == list(range(100))
    assert await orders.get_many(range(100)) == dict.fromkeys(range(100), 5)


@pytest.mark.parametrize("kind", ["map", "sorted_map", "value"])
async def test_any_change_of_a_read_repeats_the_function_however_it_ends(shop, kind):
    handle, other = shop.open(kind, "read"), shop.map("other")
    key = () if kind == "value" else ("k",)
    put, remove = (handle.put, handle.remove) if key else (handle.set, handle.unset)

    def fail(tx):
        raise TooPoor

    endings = [
        lambda tx: None,
        fail,
        lambda tx: tx.put(handle, *key, "outdated"),
        lambda tx: tx.remove(handle, *key),
        lambda tx: tx.put(other, "k", "outdated"),
        *[lambda tx, missing=missing: tx.step(other.remove, missing) for missing in range(4)],
    ]

    async def function(seen, new, ending, tx):
        seen.append(await tx.get(handle, *key))
        assert await tx.get(other, "k") is None
        if len(seen) == 1:
            await (remove(*key) if new is None else put(*key, new))
            assert await tx.get(handle, *key) == seen[0]
            ending(tx)
        return seen

    for ending in endings:
        for old, new in [(None, 1), (1, 1), (1, 2), (2, None)]:
            assert await shop.atomically(partial(function, [], new, ending)) == [old, new]


@pytest.mark.parametrize("raises", [False, True])
async def test_writers_cannot_starve_a_function_that_writes_nothing(shop, raises):
    entries, value, seen = shop.map("entries"), shop.value("value"), []

    async def audit(tx):
        first = await tx.get(value)
        await shop.transact((value.set, len(seen)), (entries.put, "k", len(seen)), across_groups=True)
        seen.append((first, await tx.get_many(entries, ["k", "absent"])))
        if raises:
            tx.remove(value)
            raise TooPoor

    with suppress(TooPoor):
        await shop.atomically(audit)
    assert seen == [(None, {"k": 0}), (0, {"k": 0})]


@pytest.mark.parametrize("kind", ["map", "sorted_map"])
@pytest.mark.parametrize("change", ["nothing", "put", "remove", "write"])
async def test_writers_cannot_starve_a_reader_whose_keys_depend_on_a_busy_entry(shop, kind, change):
    orders, last = getattr(shop, kind)("orders"), shop.value("last")

    async def latest(tx):
        number = await tx.get(last, default=0)
        if number == 3:
            return "too many runs"
        await shop.transact((last.set, number + 1), (orders.put, number + 1, "new"), across_groups=True)
        if change != "nothing":
            await (orders.remove(number) if change == "remove" else orders.put(number, "paid"))
        found = await tx.get_many(orders, [number, *[3] * (number == 2), -number - 1])
        if change == "write" and number == 2:
            tx.put(orders, "copy", found[number])
        return found

    assert await shop.atomically(latest) == ("too many runs" if change == "write" else {2: "new"})
    assert not await orders.contains("copy")


@pytest.mark.parametrize("size", [1, 900_000])
async def test_a_read_beyond_the_snapshot_is_checked_unless_it_covers_the_map(shop, size):
    entries, runs = shop.map("entries", pinned=True), []
    await entries.put_many(dict.fromkeys("ab", bytes(size)))

    async def audit(tx):
        runs.append(await tx.get(entries, "n", 0))
        await tx.get_many(entries, ["a", "b", len(runs)])
        if len(runs) < 3:
            await entries.increment("n")

    await shop.atomically(audit)
    assert runs == ([0, 1, 2] if size == 1 else [0, 1])


async def test_a_step_consumes_its_generator_at_once(shop):
    names = shop.set("names")

    async def function(tx):
        for letter in "ab":
            tx.step(names.add_all, (f"{letter}{number}" for number in range(2)))

    await shop.atomically(function)
    assert sorted([name async for name in names]) == ["a0", "a1", "b0", "b1"]


async def test_a_function_that_has_not_run_to_its_end_commits_nothing(shop):
    value = shop.value("value")

    async def forgetful(tx):
        tx.put(value, 1)
        return tx.get(value)

    for function, remedy in [(forgetful, "await it"), (lambda tx: tx.put(value, 1), "async def")]:
        with pytest.raises(TypeError, match=remedy):
            await shop.atomically(function)
    assert await value.get() is None


async def test_an_exception_writes_nothing(shop):
    entries = shop.map("entries")

    async def function(tx):
        await tx.get_many(entries, [1, 2])
        tx.put(entries, 1, 1)
        raise TooPoor

    with pytest.raises(TooPoor):
        await shop.atomically(function)
    assert await entries.size() == 0


async def test_a_failed_step_is_raised_with_its_place_and_cause(shop):
    entries, full = shop.map("entries"), shop.queue("full", capacity=1)
    await full.offer(1)

    async def function(failing, tx):
        tx.put(entries, 1, await tx.get(entries, 2))
        tx.step(entries.increment, 3)
        tx.step(failing)

    with pytest.raises(quorate.ConditionFailed, match=r"^remove\(\) of <.*> did not") as unmet:
        await shop.atomically(partial(function, quorate.step(entries.remove, 4)))
    with pytest.raises(quorate.NotApplied) as refused:
        await shop.atomically(partial(function, quorate.step(full.offer, 2)))
    assert (type(refused.value), type(refused.value.__cause__)) == (quorate.NotApplied, quorate.QueueFull)
    assert (unmet.value.index, refused.value.index, await entries.size()) == (1, 1, 0)


async def test_a_task_and_a_lock_outlast_a_repeated_run(shop):
    entries, jobs = shop.map("entries"), shop.work_queue("jobs")
    await jobs.submit("job")

    async def function(tx):
        if await tx.get(entries, "k") is None:
            await entries.put("k", 1)
        tx.step(grant.check)
        tx.step(task.complete)

    async with shop.lock("lock") as grant, await jobs.take() as task:
        await shop.atomically(function)
        assert (await jobs.stats()).completed == 1
        with pytest.raises(quorate.ConditionFailed, match="complete"):
            await shop.atomically(function)


async def test_the_error_for_an_overdue_task_shows_no_inner_step_number(shop):
    jobs = shop.work_queue("jobs")
    await jobs.submit("job")

    async def function(tx):
        tx.step(overdue.complete)

    overdue = await jobs.take(limit=0.05)
    async with await jobs.take():
        with pytest.raises(quorate.ConditionFailed, match=r"^complete\(\) of .*lost"):
            await shop.atomically(function)


async def test_an_unknown_outcome_is_never_repeated(shop):
    entries = shop.map("entries")

    async def lose_the_answer(*steps, **options):
        await shop.transact(*steps, **options)
        raise quorate.OutcomeUnknown

    async def function(tx):
        tx.put(entries, "k", await tx.get(entries, "k", 0) + 1)

    with pytest.raises(quorate.OutcomeUnknown):
        await atomically.run_atomically(atomically.Calls(entries._port, lose_the_answer), function)
    assert await entries.get("k") == 1


async def test_handles_of_one_primitive_share_reads_and_writes(shop):
    typed, plain, name = shop.map("é", type=Account), shop.map("e\u0301"), StrEnum("Name", "ann").ann

    async def function(tx):
        account, note = Account(1), {"n": 1}
        tx.put(typed, name, account)
        tx.step(plain.put, "note", note)
        account.cents = note["n"] = 2
        tx.put(plain, 1, None)
        with pytest.raises(quorate.Unreadable):
            await tx.get(typed, 1)
        return await tx.get_many(plain, ["ann", b"ann", 1, "1"]), await tx.get(typed, "ann")

    assert await shop.atomically(function) == ({"ann": {"cents": 1}, 1: None}, Account(1))
    assert await plain.get_many(["ann", "note"]) == {"ann": {"cents": 1}, "note": {"n": 1}}


async def test_two_writes_of_an_entry_end_like_plain_calls(shop):
    entries = shop.map("entries")
    writes = [None, {}, {"ttl": 2000}, {"keep_lifetime": True}, {"ttl": 3000, "keep_lifetime": True}]
    writes.append({"keep_lifetime": False})

    async def state(key):
        ttl = await entries.ttl(key)
        return await entries.get(key), ttl if ttl in (None, math.inf) else round(ttl, -3)

    async def function(reads, pair, tx):
        if reads:
            await tx.get(entries, "tx")
        for at, options in enumerate(pair):
            tx.remove(entries, "tx") if options is None else tx.put(entries, "tx", at, **options)

    for exists, reads, *pair in product([False, True], [False, True], writes, writes):
        for key in ("tx", "plain"):
            await (entries.put(key, "old", ttl=1000) if exists else entries.remove(key))
        for at, options in enumerate(pair):
            update = {"keep_lifetime": reads and options == {}}
            await (
                entries.remove("plain") if options is None else entries.put("plain", at, **update | options)
            )
        await shop.atomically(partial(function, reads, pair))
        assert await state("tx") == await state("plain"), (exists, reads, pair)


async def test_puts_and_steps_of_an_entry_keep_their_order(shop):
    entries = shop.map("entries")

    async def function(tx):
        await tx.get_many(entries, ["a", "b"])
        tx.put(entries, "a", 10)
        tx.step(entries.increment, "a")
        tx.step(entries.increment, key="b")
        tx.put(entries, "b", 10)
        return await tx.get_many(entries, ["b", "c"])

    assert await shop.atomically(function) == {"b": 10}
    assert await entries.get_many(["a", "b"]) == {"a": 11, "b": 10}


async def test_each_key_takes_one_of_the_64_steps(shop):
    entries = shop.map("entries")

    async def function(count, tx):
        for key in [*range(count), *range(count)]:
            tx.put(entries, key, await tx.get(entries, key, 0) + 1)

    await shop.atomically(partial(function, 64))
    with pytest.raises(quorate.TooLarge, match="65 keys"):
        await shop.atomically(partial(function, 65))
    assert await entries.get_many(range(65)) == dict.fromkeys(range(64), 2)


async def test_misuse_is_refused_with_its_remedy(shop, threaded):
    entries, cleared, value, queue = shop.map("m"), shop.map("cleared"), shop.value("v"), shop.queue("q")

    async def function(tx):
        await tx.get(cleared, "read")
        tx.step(entries.increment, "k")
        tx.step(cleared.clear)
        for error, remedy, method, *arguments in [
            (RuntimeError, "read it first", tx.get, entries, "k"),
            (RuntimeError, "read it first", tx.get, cleared, "read"),
            (RuntimeError, "read it first", tx.get_many, cleared, ["unread"]),
            (RuntimeError, "remove it first", tx.remove, entries, "k"),
            (ValueError, "use transact", tx.step, queue.poll),
            (ValueError, "use transact", tx.step, shop.lock("l").try_acquire),
            (ValueError, "tx.get", tx.step, entries.get, "k"),
            (ValueError, "another client", tx.get, threaded.map("m")._resolve(), "k"),
            (TypeError, "tx.step for other types", tx.get, queue),
            (TypeError, "tx.step\\(counter.add", tx.put, shop.counter("c"), 1),
            (TypeError, "sorted_map", tx.range, entries),
            (ValueError, "keep what the function depends on", tx.step, queue.size),
            (TypeError, "a list", tx.step, quorate.step(queue.offer_many, iter("ab"))),
            (TypeError, "default=", tx.get, value, 0),
            (TypeError, "one key", tx.put, entries, "k"),
            (TypeError, "no option 'revision'", partial(tx.put, revision=1), entries, "k", 1),
        ]:
            with pytest.raises(error, match=remedy):
                await method(*arguments)
        return tx

    tx = await shop.atomically(function)
    for method, *arguments in [
        (tx.get, value),
        (tx.put, value, 1),
        (tx.remove, value),
        (tx.step, queue.clear),
    ]:
        with pytest.raises(RuntimeError, match="has returned"):
            await method(*arguments)


def test_every_method_that_returns_a_grant_counts_as_taking():
    kinds = [kind for name in quorate.__all__ if inspect.isclass(kind := getattr(quorate, name))]
    grants = {"H", *(kind.__name__ for kind in kinds if issubclass(kind, Held))}
    taking = {
        name
        for kind in kinds
        for name, method in inspect.getmembers(kind, inspect.iscoroutinefunction)
        if name[0] != "_" and grants & set(re.findall(r"\w+", method.__annotations__["return"]))
    }
    assert {"try_acquire", "take_many"} <= taking <= atomically.ACQUIRING_METHODS


def test_threads_run_their_own_functions(threaded):
    accounts, total, jobs = threaded.map("m", type=Account), threaded.value("v"), threaded.work_queue("q")
    jobs.submit_many(range(12))

    def function(task, tx):
        tx.put(accounts, "ann", Account(tx.get(accounts, "ann", Account(0)).cents + task.value))
        tx.put(total, tx.get(total, default=0) + len(tx.get_many(accounts, ["ann", "bob"])))
        tx.remove(accounts, "bob")
        tx.step(task.complete)
        return threading.current_thread()

    def work(_):
        with jobs.take() as task:
            return threaded.atomically(partial(function, task)) is threading.current_thread()

    with ThreadPoolExecutor(4) as pool:
        assert all(pool.map(work, range(12)))
    assert (accounts.get("ann"), total.get(), jobs.stats().completed) == (Account(66), 12, 12)


def test_a_threads_second_run_reads_a_snapshot(threaded):
    entries = threaded.map("entries")
    assert threaded.atomically(lambda tx: (tx.get_many(entries, [1, 2]), entries.increment(1))) == ({1: 1}, 2)


def test_a_threads_third_run_reads_any_key_from_a_snapshot(threaded):
    entries = threaded.map("entries")

    def follow(tx):
        number = tx.get(entries, "last", 0)
        entries.put_many({"last": number + 1, number: "later"})
        return number, tx.get(entries, number)

    assert threaded.atomically(follow, timeout=GUARD_S) == (2, None)


def test_a_thread_reads_what_it_has_submitted(threaded):
    entries = threaded.map("entries")
    for number in range(20):
        threaded.submit(entries.put_many, {"k": number})
        assert threaded.atomically(lambda tx: tx.get(entries, "k")) == number


@pytest.mark.parametrize("timeout", [0, 0.3])
def test_a_threads_timeout_covers_all_runs(threaded, timeout):
    entries = threaded.map("entries")

    def never_commits(tx):
        tx.put(entries, "copy", tx.get(entries, "k"))
        entries.increment("k")

    with pytest.raises(TimeoutError, match="atomically"):
        threaded.atomically(never_commits, timeout=timeout)
    assert not entries.contains("copy")


def test_the_blocking_client_refuses_a_function_that_it_cannot_run(threaded):
    async def function(tx):
        pass

    with pytest.raises(TypeError, match="plain function"):
        threaded.atomically(function)
    with pytest.raises(TypeError, match="yield"):
        threaded.atomically(lambda tx: (yield))
    with pytest.raises(TypeError, match="call it directly"):
        threaded.submit(threaded.atomically, print)


@pytest.mark.parametrize("call", ["compute", "replace", "compare_and_set", "atomically"])
@pytest.mark.parametrize(("kind", "key"), [("map", ("k",)), ("value", ())])
def test_a_threads_update_keeps_fields_and_expiry(threaded, kind, key, call):
    plain, typed = getattr(threaded, kind)("it"), getattr(threaded, kind)("it", type=Account)
    revision = (plain.put if key else plain.set)(*key, {"cents": 1, "is_frozen": True}, ttl=3600)
    expires = plain.entry(*key).expires
    {
        "compute": lambda: typed.compute(*key, lambda account: Account(account.cents + 1)),
        "replace": lambda: typed.replace(*key, Account(2), revision=revision),
        "compare_and_set": lambda: typed.compare_and_set(*key, Account(1), Account(2)),
        "atomically": lambda: threaded.atomically(
            lambda tx: tx.put(typed, *key, Account(tx.get(typed, *key).cents + 1))
        ),
    }[call]()
    entry = plain.entry(*key)
    assert (entry.value, entry.expires) == ({"cents": 2, "is_frozen": True}, expires)
