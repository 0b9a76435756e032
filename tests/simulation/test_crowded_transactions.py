"""Transactions across groups keep committing when more callers want the same data than can take turns."""

import random

import pytest
import trio

from quorate.router.slots import slot_of_name
from tests.helpers.chance import SEED
from tests.helpers.slot_order import in_slot_order, names_in_slot_order
from tests.simulation.quiet_streams import tell

TURNS_A_TIMEOUT = 10
CALLERS = 3 * TURNS_A_TIMEOUT
BACKLOG_S = 12


async def story(clients, commits, world):
    clients = await world.clients(clients)
    names = names_in_slot_order(await clients[0].shard_map())

    async def add(client):
        await client.transact(*((client.counter(name).add, 1) for name in names), across_groups=True)

    for client in clients:
        await add(client)
    began = trio.current_time()
    with in_slot_order(clients[0]):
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


async def backlog(clients, world):
    """Each caller reserves a key of its own, and then queues for a shared counter. Many later slots make each
    turn slow, so that the line outlasts the reservations."""
    clients = await world.clients(clients)
    salt = (await clients[0].shard_map()).salt
    own, *shared = sorted(map(str, range(20)), key=lambda name: slot_of_name(salt, "", name))

    async def order(client, key):
        adds = [(client.counter(name).add, 1) for name in shared]
        await client.transact((client.map(own, pinned=True).put, key, 1), *adds, across_groups=True)

    await order(clients[0], "first")
    began = trio.current_time()
    with in_slot_order(clients[0]):
        await order(clients[0], "second")
    turn_s = trio.current_time() - began
    count = int(BACKLOG_S / turn_s)
    async with trio.open_nursery() as callers:
        for number in range(count):
            callers.start_soon(order, clients[number % len(clients)], number)
    assert await clients[0].counter(shared[0]).get() == 2 + count
    turns = (trio.current_time() - began) / turn_s
    assert turns < 2 * count


@pytest.mark.parametrize("clients", [1, 20])
def test_a_line_that_outlasts_the_reservations_wastes_few_turns(clients):
    tell(backlog, clients)
