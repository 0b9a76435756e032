"""What the cluster grants reaches the caller, or goes back: under trio and under asyncio."""

from __future__ import annotations

import anyio
import pytest

import quorate
from quorate.primitives.types.counter.machine import Op as CounterOp
from quorate.router.client.driver import ClientDriver
from quorate.router.session.calls import Call
from tests.helpers.loops import both_loops
from tests.helpers.router_driver import counter
from tests.helpers.router_model import ModelCluster
from tests.helpers.router_server import serving, until
from tests.helpers.waiting import GUARD_S
from tests.unit.router.moving_model import MovingCluster

pytestmark = pytest.mark.slow


@both_loops
async def test_a_lock_that_is_granted_after_its_slot_moved_reaches_a_busy_client(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    cluster = MovingCluster()
    poll = ClientDriver._poll
    counters = [counter(f"busy {number}") for number in range(12)]  # In all groups.
    busy: list[ClientDriver] = []

    def poll_with_more_to_send(driver: ClientDriver) -> int:
        for ref in counters if driver in busy else ():
            driver.core.command(driver.clock(), ref, CounterOp.ADD, [1])
        return poll(driver)

    monkeypatch.setattr(ClientDriver, "_poll", poll_with_more_to_send)
    async with (
        serving(cluster) as server,
        # Servers and clients share one busy event loop, so leases need time.
        quorate.connect(server.url, session_timeout=10 * GUARD_S) as client,
        quorate.connect(server.url, session_timeout=10 * GUARD_S) as other,
        anyio.create_task_group() as group,
    ):
        for number, ref in enumerate(counters):
            for _ in range(number):  # So that the client gets another number in each group.
                await other.counter(ref.name).increment()
        for ref in counters:
            await client.counter(ref.name).increment()
        waiting = client.lock("l")
        held = await other.lock("l").acquire()
        grants: list[quorate.Grant] = []

        async def acquire() -> None:
            grants.append(await waiting.acquire())

        group.start_soon(acquire)
        cell = cluster.cell_of[held._ref.primitive.slot]
        await until(lambda: cell.deferred)
        cluster.move(cell, cell.owner.id % 3 + 1)
        await until(lambda: cell.deferred)
        busy.append(client._driver)
        await client.counter(counters[0].name).increment()
        await held.release()
        await until(lambda: grants)
        busy.clear()
        assert await grants[0].release()


@both_loops
async def test_an_element_on_its_way_to_a_client_that_closes_stays_in_the_queue() -> None:
    async with (
        serving(ModelCluster()) as server,
        quorate.connect(server.url) as other,
        anyio.create_task_group() as group,
    ):
        await other.queue("q").clear()
        near = [link for links in server.links.values() for link in links]
        async with quorate.connect(server.url) as client:
            waiting, has_failed = client.queue("q"), anyio.Event()

            async def take() -> None:
                with pytest.raises(quorate.QuorateError, match="the client was closed"):
                    await waiting.take()
                has_failed.set()

            group.start_soon(take)
            await until(lambda: any(group.deferred for group in server.cluster.groups.values()))
            for link in (link for links in server.links.values() for link in links if link not in near):
                link.held_until = has_failed
            await other.queue("q").offer("first")
        assert await other.queue("q").poll() == "first"


@both_loops
async def test_a_call_that_outlives_the_deletion_of_its_primitive_keeps_no_former_number() -> None:
    async with (
        serving(ModelCluster()) as server,
        quorate.connect(server.url) as client,
        quorate.connect(server.url) as other,
        anyio.create_task_group() as group,
    ):
        taken: list[object] = []

        async def take() -> None:
            taken.append(await client.queue("q").take())

        group.start_soon(take)
        await until(lambda: any(group.deferred for group in server.cluster.groups.values()))
        await other.queue("q").delete()
        await until(lambda: any(group.deferred for group in server.cluster.groups.values()))
        await other.queue("q").offer("after the deletion")
        await until(lambda: taken)
        sessions = client._driver.core.groups.values()
        pipelines = [one for group in sessions for one in group.own.pipelines.values()]
        assert taken == ["after the deletion"] and all(pipeline.is_idle for pipeline in pipelines)


@both_loops
async def test_what_arrives_is_heard_at_that_time_however_long_the_client_has_waited() -> None:
    async with serving(ModelCluster()) as server, quorate.connect(server.url) as client:
        await client.counter("c").increment()
        await anyio.sleep(0.1)
        driver = client._driver
        asked_ms = driver.clock()
        await client.counter("c").increment()
        assert max(link.heard_ms for link in driver.core._routes.links.values()) >= asked_ms


@both_loops
async def test_a_function_can_follow_a_call_in_place_of_a_task() -> None:
    async with serving(ModelCluster()) as server, quorate.connect(server.url) as client:
        driver, ref = client.driver, counter("followed")
        told: list[Call] = []
        calls = [driver.core.command(driver.begin(), ref, CounterOp.ADD, [1]) for _ in range(3)]
        for call in calls:
            driver.set_callback(call, told.append)
        driver.give_up(calls[1])
        await until(lambda: len(told) == 2)
        driver.give_up(calls[0])
        assert told == [calls[0], calls[2]]
        assert all(call.error is None and call.answer is not None for call in told)
        last = driver.core.command(driver.begin(), ref, CounterOp.ADD, [1])
        driver.set_callback(last, told.append)
    assert told[2:] == [last]
    with pytest.raises(quorate.ClientClosed):
        driver.set_callback(driver.core.command(0, ref, CounterOp.ADD, [1]), told.append)
