"""When the client polls its session: not before it has started, and after every wake."""

import trio
import trio.testing

import quorate
from tests.helpers.router_model import ModelCluster
from tests.helpers.router_server import serving
from tests.helpers.waiting import GUARD_S


async def test_a_client_that_a_node_polls_before_its_task_has_started_still_connects():
    def at_once(poll):
        poll()
        return True

    async with serving(ModelCluster()) as server, quorate.connect(server.url) as client:
        client.driver.soon = at_once
        client.driver.wake()
        client.driver.soon = None
        with trio.fail_after(GUARD_S):
            assert await client.counter("c").add(1) == 1


async def test_a_wake_during_a_poll_brings_another_poll_before_the_pump_sleeps(monkeypatch) -> None:
    async with serving(ModelCluster()) as server, quorate.connect(server.url) as client:
        await client.counter("c").increment()
        driver, polls = client.driver, []
        poll = driver._poll

        def waking() -> int:
            polls.append(poll())
            if len(polls) < 20:
                driver.wake()
            return polls[-1]

        monkeypatch.setattr(driver, "_poll", waking)
        driver.wake()
        await trio.testing.wait_all_tasks_blocked()
        assert len(polls) >= 20
