"""The rows and log records of level 16, apart from those of state machines, and the checks of their effects.

``state_of_level_16.py`` runs :func:`fill` in two namespaces. A node reads the first from rows, and has to
replay the second from its log.

- Takeovers: TAKE_OVER, a renamed session, the JOINs and the PUT_BACK that follow, a refused REGISTER, and a
  fence that has outlived its session.
- Transactions: passed and failed checks of a range, a counter and a missing name. Three unfinished
  transactions share a reservation of these. Another one has more slots than level 15 permits.
- Work queues: submitted and imported keys, the times of ready and assigned tasks, and counted losses.
"""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, closing
from functools import partial
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from quorate import Client, PermissionDenied, connect, step
from quorate.primitives.errors import Code
from quorate.primitives.handles.ranges import Bounds
from quorate.primitives.handles.steps import Step
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.replicated.transfer import ROWS_OP
from quorate.primitives.transactions.atomic_reads import Range, check_number, read_range
from quorate.primitives.transactions.running_steps import build_running_steps, start_methods, waiting
from quorate.primitives.transactions.shares import divide_by_slot
from quorate.primitives.types.work_queue.machine_tasks import KEYS
from quorate.primitives.wire.attempt_records import SLOTS_MAX, SlotSteps
from quorate.primitives.wire.pages import decode_page
from quorate.primitives.wire.records import U64
from quorate.primitives.wire.takeovers import make_session_id
from quorate.primitives.wire.together import SEPARATOR
from quorate.raftgroup.types import Index
from quorate.router.addresses import parse_url
from quorate.router.client.client import attach
from quorate.router.slots import slot_of_name
from quorate.shards.frontends.api.tickets import Claims, RebuiltGrant, make_ticket
from quorate.shards.storage.store.directory import StoreDirectory
from quorate.shards.storage.store.rocks import RocksStore, StoreSettings
from tests.helpers.devprocess import quorate
from tests.helpers.unfinished_attempts import _LATE_REVISION, _send
from tests.helpers.waiting import EXPIRY_S, PAUSE_S

STORED, LOGGED = "stored", "logged"
"""The namespaces."""
HOUR_S = 3600
BRIEF_S = 2
"""The session timeout of the workers that :func:`fill` loses one after another."""
SLOT_COUNT = 65
"""One more than a transaction of level 15 may have."""
COUNTED_LOSSES, JOINT_LOSSES = 9, 2
"""One more counted loss makes the task a dead letter."""
_ATTEMPT_NUMBERS = count(1 << 40)


def _make_id(namespace: str, family: str, generation: int) -> bytes:
    return make_session_id(f"{namespace}{family}".encode(), generation)


def _attach(url: str, family: str, generation: int) -> AbstractAsyncContextManager[Client]:
    """Connects as a node does for a gRPC program whose session can move."""
    parsed = parse_url(url)
    session_id = _make_id(parsed.namespace, family, generation)
    return attach(parsed.addresses, namespace=parsed.namespace, session_id=session_id, session_timeout=HOUR_S)


# --- Takeovers --------------------------------------------------------------------------------------------


@asynccontextmanager
async def _take_over(
    url: str, generation: int, tickets: list[bytes], *, is_receiving: bool
) -> AsyncIterator[tuple[Client, list[Any]]]:
    """Continues the live session. Yields its client and the grant of each ticket, or None if it is lost."""
    claims = Claims(
        SimpleNamespace(held=number, ticket=ticket, is_receiving=is_receiving)
        for number, ticket in enumerate(tickets)
    )
    rebuilt: list[RebuiltGrant] = []
    async with _attach(url, "live", generation) as client:
        takeover = client.driver.core.take_over(client.driver.begin(), claims.keys)
        await claims.settle(client, takeover, rebuilt.extend)
        yield client, [grant.held for grant in sorted(rebuilt)]


async def _expect_fence(url: str, family: str, generation: int) -> None:
    async with _attach(url, family, generation) as superseded:
        with pytest.raises(PermissionDenied, match="another node has taken the session over"):
            await superseded.counter("writes").add(100)


async def _send_message(url: str) -> None:
    async with connect(url, session_timeout=HOUR_S) as sender:
        await sender.group("team").send("member", "hello")


async def _fill_takeovers(client: Client, url: str, nursery: trio.Nursery) -> None:
    async with _attach(url, "live", 0) as first:
        first.driver.keeps_session = True
        await first.lock("unclaimed").acquire()
        grant, membership = await first.lock("claimed").acquire(), await first.group("team").join("member")
        nursery.start_soon(_send_message, url)
        await membership.receive()
        tickets = [make_ticket(grant), make_ticket(membership)]
    await client.value("tickets").set(tickets)
    async with _take_over(url, 1, tickets, is_receiving=True) as (second, (_, membership)):
        second.driver.keeps_session = True
        await membership.update("moved")  # It is applied after PUT_BACK.
        await second.counter("writes").add(1)
        await second.map("bound").put("key", 1, session=True)
        await (await client.lock("unclaimed").acquire()).release()
    await _expect_fence(url, "live", 0)
    async with _attach(url, "gone", 0) as first:
        first.driver.keeps_session = True
        await first.counter("writes").add(1)
    async with _attach(url, "gone", 1) as second:
        second.driver.core.take_over(second.driver.begin(), set())
        await second.counter("writes").add(1)


async def check_fence_of_an_ended_session(client: Client, url: str) -> None:
    """Only the fence row can refuse the earlier generation here."""
    await _expect_fence(url, "gone", 0)
    assert await client.counter("writes").get() == 3


async def check_session_that_was_taken_over(client: Client, url: str) -> None:
    await _expect_fence(url, "live", 0)
    assert await client.lock("unclaimed").holder() is None
    holder = await client.lock("claimed").holder()
    assert holder is not None
    tickets = await client.value("tickets").get()
    async with _take_over(url, 2, tickets, is_receiving=False) as (third, (grant, membership)):
        assert grant.token == holder.token
        message = await membership.receive()
        assert message.value == "hello", "PUT_BACK has returned the message"
        assert await membership.acknowledge(message), "its sender still waits"
        assert await third.map("bound").get("key") == 1
        assert await third.counter("writes").add(0) == 3
        await _expect_fence(url, "live", 1)
        await grant.release()
        assert await client.lock("claimed").holder() is None


# --- Transactions -----------------------------------------------------------------------------------------


async def _list_keys_in_slot_order(client: Client, namespace: str) -> list[str]:
    """Returns keys of co-located primitives with rising slots. The highest slot of a transaction decides."""
    salt = (await client.shard_map()).salt
    keys = {slot_of_name(salt, namespace, f"{key}{SEPARATOR}"): str(key) for key in range(2 * SLOT_COUNT)}
    return [keys[slot] for slot in sorted(keys)[:SLOT_COUNT]]


def _encode(client: Client, steps: list[Step[Any]], absent: Step[Any] | None = None) -> list[SlotSteps]:
    """Encodes the steps of each slot. ``absent`` becomes a check that its primitive does not exist."""
    running_steps = build_running_steps(client, steps, True)
    for given, running in zip(steps, running_steps, strict=True):
        running.is_absent = given is absent
    start_methods(running_steps)
    return divide_by_slot(client, waiting(running_steps), SLOTS_MAX).encoded


async def _leave_unfinished(client: Client, shares: list[SlotSteps], *, commits: bool) -> None:
    *prepared, last = shares
    ticket = [next(_ATTEMPT_NUMBERS), (await client.shard_map()).epochs[last.slot], _LATE_REVISION]
    for share in prepared:
        await _send(client, CatalogOp.PREPARE, [*ticket, last.slot], share)
    if commits:
        await _send(client, CatalogOp.COMMIT, [*ticket, *[share.slot for share in prepared]], last)


async def _fill_transactions(client: Client, namespace: str) -> None:
    keys = await _list_keys_in_slot_order(client, namespace)
    shop, decisions = client.together(keys[0]), client.together(keys[-1]).counter("decisions")
    prices, stock, done = shop.sorted_map("prices"), shop.counter("stock"), shop.map("done")
    await decisions.set(0)
    await stock.set(7)
    await done.put("created", True)
    await prices.put_many({"a": 1, "b": 2, "z": 3})
    bounds = Bounds.between("a", "c")
    outdated_rows = await read_range(prices, bounds)
    await prices.put("b", 4)
    same_range = Range(prices, bounds, await read_range(prices, bounds)).check()
    same_number = Step(stock, check_number, (stock, 7), {})
    missing, existing = step(shop.counter("missing").get), step(stock.get)
    for name, check, code in [
        ("same range", same_range, Code.OK),
        ("other range", Range(prices, bounds, outdated_rows).check(), Code.CONDITION),
        ("same number", same_number, Code.OK),
        ("other number", Step(stock, check_number, (stock, 8), {}), Code.CONDITION),
        ("missing name", missing, Code.OK),
        ("existing name", existing, Code.CONDITION),
    ]:
        (share,) = _encode(client, [check, step(done.put, name, True)], check if "name" in name else None)
        assert (await client.send_transaction(share.slot, share.body, grants=False)).code == code
    marks = [client.together(key).counter("mark") for key in keys]
    for mark in marks:
        await mark.set(0)
    # Only a snapshot gets this many slots from the client. Writes make the decision visible.
    shares = [share for mark in marks for share in _encode(client, [step(mark.add, 1)])]
    await _leave_unfinished(client, shares, commits=True)
    for name in ("first reader", "undecided reader", "last reader"):
        writes = [step(done.put, name, f"{namespace} {name}"), step(decisions.add, 1)]
        shares = _encode(client, [same_range, same_number, missing, *writes], missing)
        await _leave_unfinished(client, shares, commits=name != "undecided reader")


async def check_conditions_of_transactions(client: Client, url: str) -> None:
    shop = client.together((await _list_keys_in_slot_order(client, parse_url(url).namespace))[0])
    passed, failed = ["same range", "same number", "missing name"], ["other range", "other number"]
    assert set(await shop.map("done").get_many([*passed, *failed, "existing name"])) == set(passed)
    assert not await shop.counter("missing").exists()


async def check_shared_reservations(client: Client, url: str) -> None:
    keys = await _list_keys_in_slot_order(client, parse_url(url).namespace)
    shop, committed = client.together(keys[0]), ["first reader", "last reader"]
    assert set(await shop.map("done").get_many([*committed, "undecided reader"])) == set(committed)
    assert await client.together(keys[-1]).counter("decisions").get() == len(committed)
    # These writes wait for ever unless all three reservations end.
    assert await shop.counter("stock").add(1) == 8
    await shop.sorted_map("prices").put("b", 5)


async def check_decision_for_many_slots(client: Client, url: str) -> None:
    keys = await _list_keys_in_slot_order(client, parse_url(url).namespace)
    assert [await client.together(key).counter("mark").get() for key in keys] == [1] * SLOT_COUNT


# --- Work queues ------------------------------------------------------------------------------------------


async def _lose_worker(client: Client, url: str, timeout_s: float) -> None:
    """Lets a worker take the task, and ends its session.

    A session of an hour is closed. Its loss follows the previous one within half its timeout, and does not
    count. A shorter session is left to expire. That takes its whole timeout, so its loss counts."""
    async with connect(url, session_timeout=timeout_s) as worker:
        worker.driver.keeps_session = timeout_s < HOUR_S
        (await worker.work_queue("lossy").take()).leave_to_session()
    while (await client.work_queue("lossy").stats()).assigned:  # noqa: ASYNC110  # There is no event for it.
        await trio.sleep(PAUSE_S)


async def _fill_work_queues(client: Client, url: str, namespace: str) -> None:
    keyed = client.work_queue("keyed")
    await keyed.submit("completed", key="completed")
    await (await keyed.take()).complete()
    await keyed.submit("dead", key="dead")
    await (await keyed.take()).fail(None)
    await keyed.submit("ready", key=f"{namespace} key")
    await keyed.submit("duplicate", key=f"{namespace} key")
    await keyed.submit("delayed", key="delayed", delay=HOUR_S, ttl=2 * HOUR_S)
    await keyed.submit("removed", key="removed")
    lines = [
        {"format": "quorate-export", "version": 1},
        {"primitive": "imported", "type": "work_queue", "last": 5},
        {"id": 5, "value": "a", "key": f"{namespace} import", "priority": 0, "attempts": 0},
        {"end": True},
    ]
    export = "".join(f"{json.dumps(line)}\n" for line in lines)
    imported = await trio.to_thread.run_sync(partial(quorate, "import", "-", url=url, stdin=export))
    assert imported.returncode == 0, imported.stderr

    aged = client.together("aged")
    await aged.work_queue("running").submit_many(["older", "newer", "fresh"])
    await aged.work_queue("older").submit(0)
    await aged.work_queue("running").take()
    await client.work_queue("lossy", attempts=3).submit("poison")
    for _ in range(COUNTED_LOSSES):
        await _lose_worker(client, url, BRIEF_S)
    for _ in range(JOINT_LOSSES):
        await _lose_worker(client, url, HOUR_S)
    await aged.work_queue("newer").submit(0)
    await aged.work_queue("running").take()


async def check_keys_of_tasks(client: Client, url: str) -> None:
    keyed, namespace = client.work_queue("keyed"), parse_url(url).namespace
    ids = {task.value: task.id async for task in keyed.tasks()}
    assert list(ids) == ["dead", "ready", "delayed", "removed"]
    # This comes first, because a new key would rewrite the marker that makes a removal free its key.
    assert await keyed.remove(ids["removed"])
    exported = await client.query(keyed._ref, ROWS_OP, [KEYS, b"", 10])
    rows, _ = decode_page(exported.result[U64.size :])
    assert [U64.unpack(id)[0] for id, _ in rows] == [ids["dead"], ids["ready"], ids["delayed"]]
    assert await keyed.submit("again", key=f"{namespace} key") == ids["ready"]
    assert await keyed.submit("again", key="delayed") == ids["delayed"]
    assert await keyed.retry(ids["dead"])
    assert await keyed.submit("again", key="dead") == ids["dead"]
    assert await keyed.submit("again", key="completed") > ids["removed"]
    assert await client.work_queue("imported").submit("again", key=f"{namespace} import") == 5


async def check_ages_of_tasks(client: Client, url: str) -> None:
    """Each page has the ages at one moment, so their order does not depend on the test's speed."""
    aged, namespace = client.together("aged"), parse_url(url).namespace
    await aged.work_queue("fresh").submit(0)
    async with await aged.work_queue("running").take():
        info = await client.admin("primitive-info", f"aged{SEPARATOR}running")
        group = info["partitions"][0]["group"]
        running = (await client.admin("running", group, *info["id"], b""))["tasks"]
    older, newer, fresh = [task["running_s"] for task in sorted(running, key=lambda task: task["id"])]
    assert older > newer >= fresh
    queues = (await client.admin("queues", group, b""))["work_queues"]
    ages = {queue["name"]: queue["oldest_s"] for queue in queues if queue["namespace"] == namespace}
    older, newer, fresh = [ages[f"aged{SEPARATOR}{name}"] for name in ("older", "newer", "fresh")]
    assert older > newer >= fresh


async def check_counted_losses(client: Client, url: str) -> None:
    lossy = client.work_queue("lossy")
    await _lose_worker(client, url, HOUR_S)
    assert (await lossy.stats()).ready == 1, "the time of the last counted loss is kept"
    await _lose_worker(client, url, EXPIRY_S)
    assert [(task.attempts, task.reason) async for task in lossy.dead_letters()] == [
        (COUNTED_LOSSES + JOINT_LOSSES + 2, "10 workers were lost while they had it")
    ]


# --- All of them ------------------------------------------------------------------------------------------

CHECKS = [
    check_fence_of_an_ended_session,
    check_session_that_was_taken_over,
    check_conditions_of_transactions,
    check_shared_reservations,
    check_decision_for_many_slots,
    check_keys_of_tasks,
    check_ages_of_tasks,
    check_counted_losses,
]
"""Each takes a client of one namespace and its URL. They may run in any order, but only once."""


async def fill(url: str, namespace: str, nursery: trio.Nursery) -> None:
    """Fills a namespace. A call that must wait until the node dies runs in ``nursery``."""
    url = f"{url}/{namespace}"
    async with connect(url, session_timeout=HOUR_S) as client:
        client.driver.keeps_session = True  # It has tasks.
        await _fill_work_queues(client, url, namespace)
        await _fill_takeovers(client, url, nursery)
        await _fill_transactions(client, namespace)


def list_traces(namespace: str) -> list[bytes]:
    """Returns bytes that occur in the rows and records of only this namespace."""
    # The undecided reader has written nothing, so only its reservation has this value.
    texts = [f"{namespace} {text}".encode() for text in ("key", "import", "undecided reader")]
    return [*texts, _make_id(namespace, "live", 1), _make_id(namespace, "gone", 1)]


def read_rows_and_unapplied_entries(data: Path) -> tuple[bytes, bytes]:
    """Returns all rows of a stopped node, and the log entries that they do not include yet."""
    rows, entries = bytearray(), bytearray()
    with (
        closing(StoreDirectory.open(data, "n1")) as directory,
        closing(RocksStore.open(directory, StoreSettings())) as store,
    ):
        for replica in store.replicas():
            group = replica.identity.group
            for key, row in store.state(group, replica.epoch).scan(b"", b"\xff" * 8):
                rows += key + row
            log = store.log(group)
            for index in range(replica.applied + 1, log.last_index() + 1):
                entries += log.entries(Index(index), Index(index + 1), 0)[0].data
    return bytes(rows), bytes(entries)
