"""Quotas of namespaces: nodes count what they use, and refuse what would need more until it is less."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import trio

import quorate
from quorate.shards.node import maintenance
from quorate.shards.node import quotas as quotas_module
from tests.helpers.admin_requests import ask, reached
from tests.helpers.checked_entries import KINDS, ROLES, CheckedEntry
from tests.helpers.devprocess import free_port
from tests.helpers.slot_order import names_in_slot_order
from tests.helpers.waiting import GUARD_S, guard_each_wait

pytestmark = [pytest.mark.interpreted, pytest.mark.cluster]


@pytest.fixture
def counts_soon(monkeypatch: pytest.MonkeyPatch) -> None:
    """Nodes count what namespaces use twenty times a second."""
    monkeypatch.setattr(maintenance, "QUOTAS_S", 0.05)
    monkeypatch.setattr(quotas_module, "COUNT_S", 0.05)


@asynccontextmanager
async def one_node(folder: Path, listen: str = "", **options: Any) -> AsyncIterator[quorate.Replica]:
    """A node that serves, for at most a minute."""
    config = quorate.ReplicaConfig(
        name="n1", data=folder / "n1", listen=listen or f"127.0.0.1:{free_port(1)}", groups=2, **options
    )
    with guard_each_wait():
        async with quorate.Replica(config) as replica:
            await replica.ready()
            yield replica


async def accepted(call: Callable[[], Awaitable[Any]]) -> Any:
    """Repeats a call until no quota refuses it, and returns its result."""
    while True:
        try:
            return await call()
        except quorate.QuotaExceeded:
            await trio.sleep(0.05)


@pytest.mark.usefixtures("counts_soon")
async def test_a_namespace_at_its_quota_takes_no_new_keys_until_some_are_removed(tmp_path: Path) -> None:
    async with (
        one_node(tmp_path) as replica,
        replica.client(namespace="shop") as shop,
        replica.client() as others,
    ):
        carts = shop.map("carts")
        await shop.counter("visits").increment()
        await others.admin("quota-set", "shop", 10)
        with pytest.raises(quorate.QuotaExceeded, match="'shop' has reached its quota of 10 keys"):
            for number in range(100_000):
                await carts.put(number, "full")
        assert await carts.set_ttl(0, 3600), "the entry becomes no larger"
        await others.map("carts").put(1, "in another namespace")
        quotas = (await others.admin("quotas"))["quotas"]
        assert (quotas[0]["namespace"], quotas[0]["quota"], quotas[0]["reached"]) == ("shop", 10, True)
        assert quotas[0]["keys"] >= 10
        size = await carts.size()
        for number in range(size - 5):
            await carts.remove(number)
        await accepted(lambda: carts.put("new", "is taken"))
        await others.admin("quota-set", "shop", 0)
        assert (await others.admin("quotas"))["quotas"] == []


@pytest.mark.slow
@pytest.mark.usefixtures("counts_soon")
@pytest.mark.parametrize("kind", KINDS)
async def test_revisions_are_checked_at_a_quota(tmp_path: Path, kind: str) -> None:
    async with one_node(tmp_path) as replica, replica.client(namespace="shop") as shop:
        entries = [CheckedEntry(shop, await shop.shard_map(), kind, role) for role in ROLES]
        for entry in entries:
            await entry.count_if(await entry.write(1))
        await shop.admin("quota-set", "shop", 1)
        with pytest.raises(quorate.QuotaExceeded):
            for size in range(100_000):
                await entries[0].write(bytes(size))
        for entry in entries:
            check = entry.check((await entry.read()).revision)
            assert (await entry.transact(check, (entry.counter.get,)))[0]


@pytest.mark.usefixtures("counts_soon")
async def test_dead_letters_count_as_keys(tmp_path: Path) -> None:
    async with one_node(tmp_path) as replica, replica.client(namespace="shop") as shop:
        jobs = shop.work_queue("jobs", attempts=1)
        for number in range(3):
            await jobs.submit(number)
            await (await jobs.take()).fail()
        assert (await jobs.stats()).dead == 3
        await shop.admin("quota-set", "shop", 3)
        with trio.fail_after(GUARD_S), pytest.raises(quorate.QuotaExceeded):
            while True:  # At most one task is not dead.
                await jobs.submit("more")
                await (await jobs.take()).complete()


@pytest.mark.usefixtures("counts_soon")
async def test_locks_and_elections_need_no_quota(tmp_path: Path) -> None:
    async with one_node(tmp_path) as replica, replica.client(namespace="shop") as shop:

        async def use(name: str) -> None:
            async with (
                shop.lock(f"lock {name}"),
                shop.read_write_lock(f"prices {name}").write(),
                shop.election(f"election {name}").campaign(),
            ):
                pass

        await use("before")
        await shop.counter("visits").increment()
        await shop.admin("quota-set", "shop", 1)
        with trio.fail_after(GUARD_S), pytest.raises(quorate.QuotaExceeded):
            while True:
                await shop.counter("visits").increment()
        assert (await shop.admin("quotas"))["quotas"][0]["keys"] == 1
        await use("after")


@pytest.mark.usefixtures("counts_soon")
async def test_a_namespace_at_its_quota_of_bytes_takes_nothing_new(tmp_path: Path) -> None:
    async with (
        one_node(tmp_path) as replica,
        replica.client(namespace="shop") as shop,
        replica.client() as others,
    ):
        carts, space = shop.map("carts"), shop.kv("orders")
        await space.put("first", "x" * 5000)
        await others.admin("limits-set", "shop", "bytes", 100_000)
        with pytest.raises(quorate.QuotaExceeded, match="quota of 100000 bytes: it has"):
            for number in range(100_000):
                await carts.put(number, "x" * 1000)
        with pytest.raises(quorate.QuotaExceeded):
            await space.put("second", "y")
        with pytest.raises(quorate.QuotaExceeded):
            await shop.map("new").put(1, 1)
        await others.map("carts").put(1, "in another namespace")
        quota = (await others.admin("quotas"))["quotas"][0]
        assert (quota["namespace"], quota["quota"], quota["reached"]) == ("shop", None, True)
        size = await carts.size()
        assert 1000 * size < quota["bytes"] < 1200 * size + 6000 or quota["bytes"] >= 100_000
        for number in range(size):
            await carts.remove(number)
        await accepted(lambda: shop.map("new").put("is", "taken"))
        assert await others.admin("quota-set", "shop", 0)
        assert (await others.admin("quotas"))["quotas"] == []


@pytest.mark.long("scenarios")
@pytest.mark.usefixtures("counts_soon")
async def test_the_bytes_of_a_namespace_are_those_of_its_present_content(tmp_path: Path) -> None:
    async def settles(above: int, below: int) -> None:
        """Waits until the namespace's bytes stay the same, in this range, for longer than state is written
        behind."""
        last, since = -1, trio.current_time()
        while True:
            found = (await client.admin("quotas"))["quotas"][0]["bytes"]
            if found != last:
                last, since = found, trio.current_time()
                print(f"{found} bytes, expected between {above} and {below}")  # Shown after a failure.
            if found is not None and above < found < below and trio.current_time() > since + 2.5:
                return
            await trio.sleep(0.1)

    async with one_node(tmp_path) as replica, replica.client() as client:
        await client.admin("limits-set", "", "bytes", 1 << 30)
        values, queue = client.map("values"), client.queue("queue")
        for _ in range(20):  # The history has all of them, and the map only the last one.
            await values.put("same", b"x" * 10_000)
        await settles(10_000, 10_300)
        await queue.offer(b"y" * 5000)
        await settles(15_000, 15_500)
        await queue.poll()
        await values.remove("same")
        await settles(-1, 300)


@pytest.mark.long("scenarios")
@pytest.mark.usefixtures("counts_soon")
async def test_a_full_key_space_of_etcd_has_room_once_a_removal_is_compacted(tmp_path: Path) -> None:
    async with one_node(tmp_path) as replica, replica.client() as client:
        etcd = client.etcd()
        await client.admin("limits-set", "", "bytes", 1_000_000)
        for count in (1, 1000):  # A single large entry, and then very many.
            puts = [quorate.EtcdPut(b"%d" % number, b"x" * (1_000_000 // count)) for number in range(count)]
            with pytest.raises(quorate.QuotaExceeded):
                for first in range(0, count, 100):  # One at a time is too slow for a busy host.
                    await etcd.transact([], puts[first : first + 100])
                for number in range(100_000):
                    await etcd.put(f"until it is counted {number}", "")
            await etcd.clear()
            await etcd.compact((await etcd.history()).latest)
            await accepted(lambda: etcd.put("new", "is taken"))


@pytest.mark.usefixtures("counts_soon")
async def test_a_quota_applies_to_a_step_whether_its_slot_prepares_or_decides(tmp_path: Path) -> None:
    async with one_node(tmp_path) as replica, replica.client(namespace="shop") as shop:
        names = names_in_slot_order(await shop.shard_map(), "shop")
        low, middle, high = (shop.map(name, pinned=True) for name in names)
        for entries in (low, middle, high):
            await entries.put("old", 1)
        await shop.admin("quota-set", "shop", 10)
        with pytest.raises(quorate.QuotaExceeded):
            for number in range(100_000):
                await middle.put(number, "full")
        for partner in (low, high):
            with pytest.raises(quorate.QuotaExceeded):
                await shop.transact((partner.remove, "old"), (middle.put, "new", 1), across_groups=True)
        removals = [(entries.remove, "old") for entries in (low, middle, high)]
        assert all(await shop.transact(*removals, across_groups=True))
        assert await middle.get("new") is None


@pytest.mark.usefixtures("counts_soon")
async def test_a_full_namespace_can_be_emptied_by_its_workers(tmp_path: Path) -> None:
    async with one_node(tmp_path) as replica, replica.client(namespace="shop") as shop:
        orders, tasks, lock = shop.queue("orders"), shop.work_queue("tasks"), shop.lock("workers")
        async with lock:
            pass  # It exists now.
        await shop.admin("quota-set", "shop", 20)
        with pytest.raises(quorate.QuotaExceeded):
            while True:
                await tasks.submit("a task")
                await orders.offer("an order")
        async with lock:
            while await orders.size():
                assert await orders.take() == "an order"
            while (await tasks.stats()).ready:
                async with await tasks.take():
                    pass
        await accepted(lambda: orders.offer("the next one"))


@pytest.mark.usefixtures("counts_soon")
async def test_the_keys_of_a_rate_limit_count_but_a_brief_limit_keeps_working(tmp_path: Path) -> None:
    async with one_node(tmp_path) as replica, replica.client(namespace="shop") as shop:
        daily, brief = shop.rate_limit("daily", rate=1, per=86_400), shop.rate_limit("brief", rate=100)
        await brief.acquire("first")
        await shop.admin("quota-set", "shop", 20)
        with pytest.raises(quorate.QuotaExceeded):
            while True:
                await daily.acquire(await daily.size())
        await brief.acquire("second")
        assert await brief.try_acquire("third")
        await daily.reset(0)


@pytest.mark.usefixtures("counts_soon")
async def test_a_quota_of_waiting_calls_refuses_only_what_would_wait(tmp_path: Path) -> None:
    async with one_node(tmp_path) as replica, replica.client(namespace="shop") as shop:
        taken, free, queue = shop.lock("taken"), shop.lock("free"), shop.queue("queue")
        entry = shop.map("map").lock("entry")
        async with free, entry:
            await queue.offer("first")  # So all of them exist.
        await shop.admin("limits-set", "shop", "waiting_calls", 5)
        refusals: list[quorate.QuotaExceeded] = []

        async def wait() -> None:
            try:
                async with taken:
                    pass
            except quorate.QuotaExceeded as refusal:
                refusals.append(refusal)

        async with trio.open_nursery() as nursery, taken:
            while not refusals:
                nursery.start_soon(wait)
                await trio.sleep(0.02)
            text = "'shop' has reached its quota of 5 waiting calls: it has "
            assert text in str(refusals[0])
            assert "`quorate quota set shop --waiting-calls N`" in str(refusals[0])
            async with free, entry:
                assert await queue.take() == "first"
                assert await free.try_acquire() is None
                with pytest.raises(quorate.QuotaExceeded):
                    await free.acquire()
            with pytest.raises(quorate.QuotaExceeded):
                await queue.take()
            quota = (await shop.admin("quotas"))["quotas"][0]
            assert quota["waiting_calls"] >= quota["waiting_calls_quota"] == 5
        async with trio.open_nursery() as nursery:
            nursery.start_soon(accepted, queue.take)
            await trio.sleep(0.5)
            await queue.offer("second")


@pytest.mark.usefixtures("counts_soon")
async def test_at_a_quota_of_waiting_calls_whatever_is_free_can_be_taken(tmp_path: Path) -> None:
    async with one_node(tmp_path) as replica, replica.client(namespace="shop") as shop:
        semaphore, shared = shop.semaphore("permits", permits=2), shop.read_write_lock("shared")
        election, latch, tasks = shop.election("leader"), shop.latch("latch"), shop.work_queue("tasks")
        key, crowded = shop.sorted_map("map").lock("key"), shop.lock("crowded")
        free = (semaphore, shared.read(), shared.write(), key)
        for one in free:
            async with one:
                pass
        async with election.campaign():
            await tasks.submit("a task")
        await latch.reset()
        async with trio.open_nursery() as nursery, crowded:
            for _ in range(3):
                nursery.start_soon(crowded.acquire)
            await shop.admin("limits-set", "shop", "waiting_calls", 1)
            await reached(shop)
            for one in free:
                async with one:
                    if one is not free[1]:  # Readers share the lock.
                        with pytest.raises(quorate.QuotaExceeded):
                            async with one, one, one:
                                pass
            async with election.campaign():
                with pytest.raises(quorate.QuotaExceeded):
                    await election.stand()
            async with await tasks.take():
                with pytest.raises(quorate.QuotaExceeded):
                    await tasks.take()
            with pytest.raises(quorate.QuotaExceeded):
                await latch.wait()
            await latch.count_down()
            await latch.wait()
            nursery.cancel_scope.cancel()


@pytest.mark.usefixtures("counts_soon")
async def test_a_worker_waits_out_a_quota_of_waiting_calls(tmp_path: Path) -> None:
    async with one_node(tmp_path) as replica, replica.client(namespace="shop") as shop:
        await shop.work_queue("jobs").set_limits(rate=None)
        await shop.admin("limits-set", "shop", "waiting_calls", 1)
        async with shop.lock("held"), trio.open_nursery() as nursery:
            nursery.start_soon(shop.lock("held").acquire)
            with pytest.raises(quorate.QuotaExceeded):
                while True:
                    with trio.move_on_after(0.05):
                        await shop.work_queue("jobs").take()
            with trio.move_on_after(0.2) as wait:
                await anext(shop.work_queue("jobs").work())
            assert wait.cancelled_caught
            nursery.cancel_scope.cancel()


@pytest.mark.usefixtures("counts_soon")
async def test_a_periodic_job_skips_periods_in_a_full_quota_and_continues(tmp_path: Path) -> None:
    async with one_node(tmp_path) as replica, replica.client(namespace="shop") as shop:
        periods = shop.every("report", 0.1)
        first = await anext(periods)
        await shop.admin("quota-set", "shop", 10)
        with pytest.raises(quorate.QuotaExceeded):
            for number in range(100_000):
                await shop.map("carts").put(number, "full")
        await trio.sleep(0.3)
        assert (await anext(periods) - first).total_seconds() > 0.15


@pytest.mark.usefixtures("counts_soon")
async def test_a_quota_of_watches_refuses_new_ones_until_some_end(tmp_path: Path) -> None:
    async with one_node(tmp_path) as replica, replica.client(namespace="shop") as shop:
        value, users = shop.value("settings"), shop.map("users")
        await value.set(0)
        await users.put("alice", 1)
        await shop.admin("limits-set", "shop", "watches", 3)
        async with value.watch() as first:
            async with value.watch(), value.watch():
                await reached(shop)
                text = "'shop' has reached its quota of 3 watches: it has 3; end some, or raise the quota"
                with pytest.raises(quorate.QuotaExceeded, match=text):
                    async with users.watch("alice") as events:
                        await anext(events)
                await value.set(1)
                assert (await anext(first)).value == 1  # Those that there are go on, also from a position.
                async with value.watch(position=first.position) as resumed:
                    await value.set(2)
                    assert (await anext(resumed)).value == 2

            async def watch_alice() -> int:
                async with users.watch("alice", initial=True) as events:
                    return (await anext(events)).value

            assert await accepted(watch_alice) == 1


@pytest.mark.usefixtures("counts_soon")
async def test_metrics_tell_how_near_quotas_are_and_name_no_namespace(tmp_path: Path) -> None:
    port = free_port(1)
    async with (
        one_node(tmp_path, admin=f"127.0.0.1:{port}") as replica,
        replica.client(namespace="shop") as shop,
    ):
        for number in range(15):
            await shop.map("carts").put(number, 1)
        await shop.admin("quota-set", "shop", 20)
        await shop.admin("quota-set", "empty", 20)
        while True:
            text = (await ask(port, "/metrics"))[1]
            if 'quorate_quota_used_ratio{kind="keys"} 0.75' in text:
                break
            await trio.sleep(0.05)
        assert "shop" not in text
        assert "quorate_namespaces_over_quota 0.0" in text


@pytest.mark.usefixtures("counts_soon")
async def test_a_quota_that_is_raised_a_little_is_enforced(tmp_path: Path) -> None:
    async with one_node(tmp_path) as replica, replica.client() as client:
        carts = client.map("carts", partitions=1)
        await carts.put_many(dict.fromkeys(range(100), 1))
        await client.admin("quota-set", "", 100)
        await reached(client)
        await client.admin("quota-set", "", 101)
        await accepted(lambda: carts.put(100, 1))
        with pytest.raises(quorate.QuotaExceeded, match="quota of 101 keys"):
            while True:
                await carts.put_many({100: 1})


@pytest.mark.usefixtures("counts_soon")
async def test_only_consumers_write_in_a_full_namespace_until_the_reserve_is_used_up(tmp_path: Path) -> None:
    address = f"127.0.0.1:{free_port(1)}"
    async with (
        one_node(tmp_path, address) as replica,
        replica.client(namespace="shop") as shop,
        quorate.connect(f"quorate://{address}/shop", quota_reserve=True) as worker,
    ):
        await shop.work_queue("tasks").submit_many(range(40))
        await shop.admin("quota-set", "shop", 20)
        await reached(shop)
        async with await worker.work_queue("tasks").take():
            await worker.map("results").put("first", "done")
            await worker.work_queue("tasks").submit("the next step")
            await worker.group("workers").join("new")
        with pytest.raises(quorate.QuotaExceeded):
            await shop.work_queue("tasks").submit("more")
        with pytest.raises(quorate.QuotaExceeded):
            for number in range(100_000):
                await worker.map("results").put(number, "done")


@pytest.mark.usefixtures("counts_soon")
async def test_a_new_consumer_drains_a_log_that_fills_its_namespace(tmp_path: Path) -> None:
    async with one_node(tmp_path) as replica, replica.client(namespace="shop") as shop:
        log = shop.log("events")
        await log.append_many(range(150))
        await shop.admin("limits-set", "shop", "bytes", 1000)
        await reached(shop)
        with pytest.raises(quorate.QuotaExceeded):
            while True:
                await log.append("more")
        entries = log.consume("new")
        assert [(await anext(entries)).value for _ in range(150)] == list(range(150))
