"""What a session holds lasts as long as the session, and no longer: see ``router/session/leasing/pins.py``.

Each holding has a client of its own, since one that keeps a lease would hide another's fault.
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial

import pytest
import trio

from quorate.ops.cli.common import administer
from quorate.primitives import registry
from quorate.primitives.errors import CommandRefused, UpgradeNeeded
from quorate.primitives.handles.steps import step
from quorate.primitives.replicated.machine import Machine
from quorate.primitives.types.machine.loading import register
from quorate.primitives.wire.ids import SLOTS
from quorate.router.slots import slot_of_name
from tests.helpers.holdings import HOLDINGS, IDLE_S, result_of
from tests.helpers.room import Room
from tests.simulation.quiet_streams import TIMEOUT_S, Story

register(Room)
LONG_S = IDLE_S + 2 * TIMEOUT_S
MANY_SLOTS = 256
GRANTS = {name: one for name, one in HOLDINGS.items() if not one.waits}
VISIBLE = {name for name, one in HOLDINGS.items() if one.look}
WRITES = [
    name for name, one in GRANTS.items() if name.startswith(("map", "sorted_map")) and "lock" not in name
]
"""These stay when their call is cancelled, like the calls of machines."""
MACHINES = [name for name, one in GRANTS.items() if one.type == "machine"]


def tell(story):
    async def when_ready(world):
        (client,) = await world.clients(1)
        began = trio.current_time()
        while True:  # A node announces its classes after it has started.
            try:
                await client.machine("first", kind=Room).call("visit")
                break
            except UpgradeNeeded:
                assert trio.current_time() < began + TIMEOUT_S
                await trio.sleep(0.5)
        await story(world)

    world = Story(when_ready, groups=2)
    world.cluster._settings = replace(world.cluster._settings, machines={"Room": [1]})
    world.run()


async def plainly(client, holding, handle):
    await holding.take(handle)


async def in_transaction(client, holding, handle):
    await client.transact(holding.take(Steps(handle)))


class Steps:
    """Turns a call of the handle's method into a step."""

    def __init__(self, handle):
        self._handle = handle

    def __getattr__(self, method):
        return partial(step, getattr(self._handle, method))


async def take_all(world, holdings, take=plainly):
    """Returns a client that looks, and the holders by name."""
    other, *clients = await world.clients(1 + len(holdings))
    await other.admin("pause", True)
    holders = dict(zip(holdings, clients, strict=True))
    for name, holding in holdings.items():
        await result_of(holding.prepare(holding.open(other, name)))
        taking = partial(take, holders[name], holding, holding.open(holders[name], name))
        if holding.waits:
            world.tasks.start_soon(taking)
        else:
            await taking()
    await trio.sleep(1)
    return other, holders


async def held(other, names):
    rows = {name: HOLDINGS[name] for name in names}
    return {name for name, one in rows.items() if one.look and await one.look(one.open(other, name))}


async def move(client, target, slots):
    await client.admin("slot-move", target, slots[0], slots[-1])
    while set(map((await client.shard_map()).group, slots)) != {target}:  # noqa: ASYNC110  # no event
        await trio.sleep(0.2)


def test_every_type_in_which_a_session_can_hold_something_has_a_row():
    """A type that calls ``hold`` needs ``session_ended``, which the host calls for each holder."""
    machines = registry.machines().values()
    holding = {one.NAME for one in machines if type(one).session_ended is not Machine.session_ended}
    assert holding == {one.type for one in HOLDINGS.values()}


def test_an_idle_client_keeps_what_it_holds():
    async def story(world):
        other, _ = await take_all(world, HOLDINGS)
        await trio.sleep(LONG_S)
        assert await held(other, HOLDINGS) == VISIBLE

    tell(story)


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.parametrize("names", [MACHINES, [*HOLDINGS]], ids=["machines", "all"])
def test_an_idle_client_keeps_what_it_holds_in_a_slot_that_moves(names):
    async def story(world):
        other, _ = await take_all(world, {name: HOLDINGS[name] for name in names})
        shard_map = await other.shard_map()
        for slot in sorted({slot_of_name(shard_map.salt, "", name) for name in names}):
            await move(other, 3 - shard_map.group(slot), range(slot, slot + 1))
        await trio.sleep(LONG_S)
        assert await held(other, names) == VISIBLE & {*names}

    tell(story)


def test_a_dead_client_holds_nothing():
    async def story(world):
        other, holders = await take_all(world, GRANTS)
        for client in holders.values():
            world.processes[client].die(silently=True)
        await trio.sleep(2 * TIMEOUT_S)
        assert await held(other, GRANTS) == set()

    tell(story)


def test_an_idle_client_learns_that_it_has_lost_what_it_held():
    async def story(world):
        other, holders = await take_all(world, GRANTS)
        told = set()

        async def listen(name):
            async for state in holders[name].session.states():
                if state == "lost":
                    told.add(name)

        for name in holders:
            world.tasks.start_soon(listen, name)
        await trio.sleep(LONG_S)
        assert not told
        for client in holders.values():
            await administer(other, "session-end", client.session.id)
        await trio.sleep(2 * TIMEOUT_S)
        assert told == set(GRANTS)
        assert await held(other, GRANTS) == set()

        for name, holding in GRANTS.items():  # The next session keeps its own.
            await result_of(holding.prepare(holding.open(other, name)))
            await holding.take(holding.open(holders[name], name))
        await trio.sleep(LONG_S)
        assert await held(other, GRANTS) == set(GRANTS)

    tell(story)


def test_an_idle_client_keeps_what_it_took_in_a_transaction():
    rows = {name: GRANTS[name] for name in (*WRITES, "appended entry", "node", "lease")}
    rows |= {name: GRANTS[name]._replace(take=lambda it: it.try_acquire()) for name in ("lock", "permit")}
    rows["task"] = GRANTS["task"]._replace(take=lambda it: it.try_take())

    async def story(world):
        other, _ = await take_all(world, rows, in_transaction)
        await trio.sleep(LONG_S)
        assert await held(other, rows) == set(rows)

    tell(story)


@pytest.mark.parametrize(("take", "names"), [(plainly, [*GRANTS]), (in_transaction, WRITES)])
def test_what_a_cancelled_call_took_goes_back_at_once_or_lasts(take, names):
    async def cancelled(client, holding, handle):
        def is_sent():
            groups = client.driver.core.groups.values()
            calls = [call for one in groups for call in one.list_commands()]
            return any(call.sends and call.entry is None for call in calls)

        async with trio.open_nursery() as tasks:
            tasks.start_soon(take, client, holding, handle)
            while not is_sent():  # noqa: ASYNC110  # no event says so
                await trio.sleep(0.0002)
            tasks.cancel_scope.cancel()

    async def story(world):
        other, _ = await take_all(world, {name: GRANTS[name] for name in names}, cancelled)
        staying = {*WRITES, *MACHINES} & {*names}
        assert await held(other, names) == staying
        await trio.sleep(LONG_S)
        assert await held(other, names) == staying

    tell(story)


UNBINDING = [
    ("map put", lambda it: it.remove("key")),
    ("map put", lambda it: it.remove("key", value="value")),
    ("map put", lambda it: it.pop("key")),
    ("map put", lambda it: it.put("key", "plain")),
    ("map put", lambda it: it.put_many({"key": "plain"})),
    ("map put", lambda it: it.compare_and_set("key", "value", "plain", keep_lifetime=False)),
    ("map put", lambda it: it.set_ttl("key", None)),
    ("sorted_map put", lambda it: it.pop_first()),
    ("node", lambda it: it.remove("/a")),
]


def test_an_entry_that_is_bound_again_lasts_in_whichever_order_tasks_get_their_answers():
    class LateAnswer:
        """A port that keeps the next command's answer from its task until the entry is bound again."""

        def __init__(self, client):
            self.client, self.meanwhile = client, []

        def __getattr__(self, name):
            return getattr(self.client, name)

        async def command(self, *arguments, **options):
            answer = await self.client.command(*arguments, **options)
            if self.meanwhile:
                await self.meanwhile.pop()()
            return answer

    async def check(world, name, holding, unbind):
        (client,) = await world.clients(1)
        port = LateAnswer(client)
        handle = registry.load_handle_class(holding.type)(port, "", name)
        await holding.take(handle)
        port.meanwhile.append(partial(holding.take, handle))
        await unbind(handle)
        await trio.sleep(LONG_S)
        assert await holding.look(handle), name
        await unbind(handle)
        await trio.sleep(LONG_S)
        assert not await administer(client, "session", client.session.id), name

    async def story(world):
        async with trio.open_nursery() as tasks:
            for at, (row, unbind) in enumerate(UNBINDING):
                tasks.start_soon(check, world, f"case {at}", HOLDINGS[row], unbind)

    tell(story)


def test_a_client_leaves_a_group_in_which_it_can_hold_nothing():
    async def story(world):
        client, other = await world.clients(2)
        room = client.machine("room", kind=Room)
        with pytest.raises(CommandRefused):
            await room.call("unknown")
        assert not await room.ask("is_used")
        await other.map("map").lock("key").acquire()
        with trio.move_on_after(1):
            await client.map("map").lock("key").acquire()
        assert await administer(other, "session", client.session.id)
        await trio.sleep(LONG_S)
        assert not await administer(other, "session", client.session.id)

    tell(story)


@pytest.mark.long("seeds")
def test_a_client_keeps_its_holds_in_very_many_slots_that_move():
    async def story(world):
        client, other = await world.clients(2)
        await other.admin("pause", True)
        shard_map = await other.shard_map()
        names = {slot_of_name(shard_map.salt, "", f"{at}"): f"{at}" for at in range(3 * MANY_SLOTS)}
        names = {slot: name for slot, name in names.items() if shard_map.group(slot) == 1}
        assert len(names) > MANY_SLOTS
        for name in names.values():
            await client.machine(name, kind=Room).call("occupy")
        await move(other, 2, range(SLOTS))
        await trio.sleep(LONG_S)
        assert all([await other.machine(name).ask("is_used") for name in names.values()])

    tell(story)
