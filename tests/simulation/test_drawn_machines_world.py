"""A drawn state machine behaves like plain Python despite idle time, crashes, slot moves and imports.

The node and the clients are real. Time, sockets and the disk are simulated.
"""

from __future__ import annotations

from contextlib import redirect_stdout
from functools import partial
from io import BytesIO, StringIO

import pytest
import trio

from quorate.ops.transfer.checking import CheckedFile
from quorate.ops.transfer.exporting import Selection, write_export
from quorate.ops.transfer.importing import Import
from quorate.ops.transfer.sources import LiveSource
from quorate.router.slots import slot_of_name
from tests.helpers.chance import SEED, TIMES
from tests.helpers.drawn_machines.applied import loaded
from tests.helpers.drawn_machines.calls import Comparison
from tests.helpers.drawn_machines.classes import Module
from tests.simulation.quiet_streams import TIMEOUT_S, Story

DELAY_S = 60
"""The delay of all timers. It outlasts a round of calls, so that no timer races with a call."""


class Simulated:
    """A host whose ``observer`` reads and watches, so that the other clients are idle between their calls."""

    def __init__(self, kind, world, observer):
        self.kind, self.world, self.observer = kind, world, observer
        self.clients, self.watched = {}, {}

    async def call(self, name, client, version, method, *arguments):
        return await (await self._open(name, client, version)).call(method, *arguments)

    async def upgrade(self, name, client, version):
        return await (await self._open(name, client, version)).upgrade()

    async def _open(self, name, client, version):
        if client not in self.clients:
            (self.clients[client],) = await self.world.clients(1)
        return self.clients[client].machine(name, kind=f"{self.kind}:{version}")

    async def ask(self, name, method, *arguments):
        return await self.observer.machine(name).ask(method, *arguments)

    async def ask_as(self, name, version, method, *arguments):
        return await self.observer.machine(name, kind=f"{self.kind}:{version}").ask(method, *arguments)

    async def end(self, client):
        if client in self.clients:
            self.world.processes[self.clients[client]].die(silently=False)
            await trio.sleep(1.5 * TIMEOUT_S)

    async def wait(self, seconds):
        await trio.sleep(seconds)

    async def events(self, name):
        if name not in self.watched:
            self.watched[name] = []
            await self.world.tasks.start(self._watch, name)
        await trio.sleep(0.2)
        return self.watched[name]

    async def _watch(self, name, task_status):
        async with self.observer.machine(name).watch() as events:
            task_status.started()
            async for event in events:
                self.watched[name].append((event.key, event.value))

    async def copy(self, name, new_name):
        source, file = LiveSource(self.observer, "", TIMEOUT_S), CheckedFile(BytesIO())
        with redirect_stdout(StringIO()) as export:
            await write_export(source, Selection("", [name], without_timers=True))
        file.read(BytesIO(export.getvalue().replace(f'"{name}"', f'"{new_name}"').encode()), "the export")
        await Import(source, file, [file.plans[new_name]], replace=False).run()

    async def restart(self):
        (node,) = self.world.cluster.nodes
        self.world.cluster.crash(node)
        self.world.cluster.restart(node)
        await trio.sleep(TIMEOUT_S / 2)

    async def move(self, name):
        shard_map = await self.observer.shard_map()
        slot = slot_of_name(shard_map.salt, "", name)
        target = 3 - shard_map.group(slot)
        await self.observer.admin("slot-move", target, slot, slot)
        while (await self.observer.shard_map()).group(slot) != target:  # noqa: ASYNC110  # no event says so
            await trio.sleep(0.1)


async def disturb(comparison):
    host, name = comparison.host, comparison.any_name()
    action = comparison.random.choice(("restart", "move", "move", "copy"))
    comparison.note(action, name)
    if action == "restart":
        await host.restart()
    elif action == "move":
        await host.move(name)
    else:
        new_name = f"copy{len(comparison.plain.states)}"
        comparison.plain.copy(name, new_name)
        await host.copy(name, new_name)
        # The copied numbers of sessions mean nothing in another group.
        await comparison.both("call", new_name, comparison.clients[0], 1, "forget_holders")
    await comparison.check()


async def story(module, world):
    await trio.sleep(5)  # The node registers its classes.
    comparison = Comparison(module, Simulated(module.name, world, *await world.clients(1)))
    await comparison.begin()
    for _ in range(3):
        end = trio.current_time() + DELAY_S - 2 * TIMEOUT_S
        for _ in range(20):
            if trio.current_time() < end:
                await (disturb(comparison) if module.random.random() < 0.15 else comparison.step())
        await comparison.both("wait", 2 * DELAY_S + 10)  # Each chain of timers ends.
        assert not comparison.differences, comparison.differences[0]


@pytest.mark.long("seeds")
@pytest.mark.parametrize("seed", range(1000 * SEED, 1000 * SEED + 4 * TIMES))
def test_a_machine_behaves_like_plain_python_whatever_the_cluster_does(seed, tmp_path):
    module = Module(seed, delays=[DELAY_S])
    world = Story(partial(story, module), groups=2)
    world.cluster._settings.machines[module.name] = list(range(1, module.versions + 1))
    with loaded(module, tmp_path):
        world.run()
