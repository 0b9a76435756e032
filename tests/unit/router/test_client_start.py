"""A client whose first call comes before its own task has started."""

import trio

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
