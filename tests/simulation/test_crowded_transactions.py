"""Transactions across groups keep committing when more callers want the same data than can take turns."""

import random

import pytest
import trio

from tests.helpers.chance import SEED
from tests.helpers.quiet_streams import tell
from tests.helpers.slot_order import names_in_slot_order

TURNS_A_TIMEOUT = 10
CALLERS = 3 * TURNS_A_TIMEOUT


async def story(clients, commits, world):
    clients = await world.clients(clients)
    names = names_in_slot_order(await clients[0].shard_map())

    async def add(client):
        await client.transact(*((client.counter(name).add, 1) for name in names), across_groups=True)

    for client in clients:
        await add(client)
    began = trio.current_time()
    for _ in range(TURNS_A_TIMEOUT):
        await add(clients[0])
    timeout = trio.current_time() - began
    steady = trio.current_time() + 3 * timeout

    async def call(client, delay):
        await trio.sleep(delay)
        while trio.current_time() < steady + 4 * timeout:
            with trio.move_on_after(timeout):
                await add(client)
                commits.append((trio.current_time() - steady) / timeout)

    draw = random.Random(SEED)
    async with trio.open_nursery() as callers:
        for number in range(CALLERS):
            callers.start_soon(call, clients[number % len(clients)], draw.uniform(0, timeout))


@pytest.mark.parametrize("clients", [1, CALLERS])
def test_callers_with_equal_timeouts_keep_committing(clients):
    commits = []
    tell(story, clients, commits)
    # About a quarter of the turns succeed, and none without the pauses.
    assert len([at for at in commits if 0 <= at < 4]) >= 4 * TURNS_A_TIMEOUT / 8
