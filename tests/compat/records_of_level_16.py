"""Checks the rows and log records of ``store_level_16``, apart from those of state machines.

The store has each of these in two namespaces. A node reads the first from rows, and has to replay the second
from its log.

- Takeovers: TAKE_OVER, a renamed session, the JOINs and the PUT_BACK that follow, a refused REGISTER, and a
  fence that has outlived its session.
- Transactions: passed and failed checks of a range, a counter and a missing name. Three unfinished
  transactions share a reservation of these. Another one has 65 slots.
- Work queues: submitted and imported keys, the times of ready and assigned tasks, and counted losses.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from quorate import Client, PermissionDenied, connect
from quorate.primitives.replicated.transfer import ROWS_OP
from quorate.primitives.types.work_queue.machine_tasks import KEYS
from quorate.primitives.wire.pages import decode_page
from quorate.primitives.wire.records import U64
from quorate.primitives.wire.takeovers import make_session_id
from quorate.primitives.wire.together import SEPARATOR
from quorate.router.addresses import parse_url
from quorate.router.client.client import attach
from quorate.router.slots import slot_of_name
from quorate.shards.frontends.api.tickets import Claims, RebuiltGrant
from tests.helpers.waiting import EXPIRY_S, PAUSE_S

STORED, LOGGED = "stored", "logged"
"""The namespaces."""
HOUR_S = 3600
SLOT_COUNT = 65
COUNTED_LOSSES, JOINT_LOSSES = 9, 2
"""One more counted loss makes the task a dead letter."""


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
    url: str, generation: int, tickets: list[bytes]
) -> AsyncIterator[tuple[Client, list[Any]]]:
    """Continues the live session. Yields its client and the grant of each ticket, or None if it is lost."""
    claims = Claims(
        SimpleNamespace(held=number, ticket=ticket, is_receiving=False)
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
    async with _take_over(url, 2, tickets) as (third, (grant, membership)):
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


def list_traces(namespace: str) -> list[bytes]:
    """Returns bytes that occur in the rows and records of only this namespace."""
    # The undecided reader has written nothing, so only its reservation has this value.
    texts = [f"{namespace} {text}".encode() for text in ("key", "import", "undecided reader")]
    return [*texts, _make_id(namespace, "live", 1), _make_id(namespace, "gone", 1)]
