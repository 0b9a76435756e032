"""Runs one seed of the operator."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, Final, NamedTuple

import trio

from quorate.bench.verify.streams.run import log_to_trace
from quorate.bench.verify.streams.schedule import TrioHeap, run_deterministically
from quorate.bench.verify.world.clock import Seed, Trace
from quorate.ops.cli.exits import pick_main_error
from quorate.shards.replica.system.hosts import host_of_node
from quorate.shards.replica.system.orderings import NOPAXOS, RAFT
from quorate.shards.replica.system.state import GROUPS_AUTO
from tests.scenarios.operators import advice
from tests.scenarios.operators.hosts import Hosts
from tests.scenarios.operators.promises import Writes, check_grown, check_placement, check_stop
from tests.scenarios.operators.real import RealSite
from tests.scenarios.operators.simulated import SimulatedSite
from tests.scenarios.operators.site import Broken, Site
from tests.scenarios.operators.steps import REAL, SIMULATED, Moment, Step, Unfit, fill_disks

NOTICE_S: Final = 4.0
"""The nodes need 3 s to notice that a peer is silent. No status can know it earlier."""
LOOK_S: Final = 2.0
ACTIONS_MAX: Final = 12
WAIT_S: Final = 90.0
"""Promise 3: the cluster is healthy after so many actions, and so long after the last."""
SILENCES_MAX: Final = 2
"""If so many commands in a row get no status, the operator starts all hosts again."""


@dataclass(frozen=True, slots=True)
class Setting:
    """What the seed does not draw."""

    is_real: bool = False
    count: int = 4
    """How many steps it draws."""
    steps: Sequence[str] = ()
    """Their kinds; empty: all."""
    founders: int = 0
    """0: drawn."""
    former: Path | None = None
    """The packages of the previous release, with which real clusters begin."""


class Look(NamedTuple):
    """What ``status --replicas`` has said."""

    status: Mapping[str, Any]
    lines: Sequence[str]
    is_complete: bool
    """Whether it has succeeded."""
    is_safe: bool
    """Whether it has succeeded, and has not warned that there are too few hosts."""
    is_healthy: bool


class Operator:
    """One run."""

    def __init__(self, site: Site, random: Random, setting: Setting, say: Callable[[str], object]) -> None:
        self._hosts: Final = Hosts(site, random, say)
        self._writes: Final = Writes(self._hosts)
        self._random: Final = random
        self._setting: Final = setting
        known: Mapping[str, Step] = REAL if setting.is_real else SIMULATED
        self._steps: Final = {name: known[name] for name in setting.steps or known}
        self._said: Sequence[str] = ()

    async def run(self) -> None:
        """Raises :class:`Broken`."""
        hosts, random = self._hosts, self._random
        await self._found()
        is_safe = await self._heal()
        await self._writes.burst(24)
        if hosts.has_small_disks:
            await self._writes.add_bulk()
            await trio.sleep(NOTICE_S)  # The logs are cut.
            fill_disks(hosts)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._writes.run)
            for _ in range(self._setting.count):
                await self._step(is_safe)
                await trio.sleep(NOTICE_S)
                is_safe = await self._heal(is_hasty=random.random() < 0.35)
            for host in [host for host in hosts.all.values() if host.is_former]:
                await self._heal()
                if host.is_former and host.name in hosts.all:
                    host.is_former = False
                    await hosts.restart(host)
            await self._heal()
            await check_grown(hosts)
            await self._writes.check()
            nursery.cancel_scope.cancel()

    async def _found(self) -> None:
        hosts, random, setting = self._hosts, self._random, self._setting
        founders = [hosts.new() for _ in range(setting.founders or random.choice((1, 3, 3, 3, 4)))]
        is_former = setting.former is not None
        processes = 2 if len(founders) == 1 else random.choice((1, 1, 2))
        is_auto = not setting.steps and random.random() < 0.5
        for host in founders:
            host.groups = GROUPS_AUTO if is_auto else host.groups
            host.founders, host.is_former = [one.name for one in founders], is_former
            host.processes = processes
            await hosts.site.start(host)
        await hosts.run("status", "--wait", "60s", is_quiet=True)
        if processes > 1:
            await trio.sleep(NOTICE_S)  # Further processes join in the background.
            await hosts.run("rebalance")

    async def _step(self, is_safe: bool) -> None:
        """Takes a step that fits the moment, if there is one."""
        hosts = self._hosts
        choices = [(name, host) for name in self._steps for host in hosts.staying]
        for name, host in self._random.sample(choices, len(choices)):
            with suppress(Unfit):
                await self._steps[name](Moment(hosts, host, self._writes, is_safe))
                hosts.say(f"that was the step {name}, at {host.name}")
                return

    async def _look(self) -> Look | None:
        """Asks one host, or any. None: there is no status."""
        hosts = self._hosts
        running = [name for name in hosts.all if hosts.site.is_running(name)]
        at = [self._random.choice(running)] if running and self._random.random() < 0.7 else None
        ran = await hosts.run("status", "--replicas", at=at, is_quiet=True)
        status = json.loads(ran.out or "{}")
        lines = advice.lines_of(status) if "health" in status else [f"no status: {ran.errors.strip()}"]
        if lines != self._said:
            self._said = lines
            hosts.say(f"status at {at or 'any'}: {ran.code} {' | '.join(lines)}")
        if "health" not in status:
            return None
        serious = [one["text"] for one in status["health"] if one["weight"] != "info"]
        is_healthy = all(map(advice.NOISE.search, serious))
        return Look(status, lines, not ran.code, not ran.code and not ran.errors, is_healthy)

    async def _heal(self, *, is_hasty: bool = False) -> bool:
        """Follows the advice until the cluster is healthy. Returns whether any host may stop then. A hasty
        operator follows one line, and goes on."""
        hosts, actions, silences, is_stop_checked = self._hosts, 0, 0, False
        deadline = trio.current_time() + WAIT_S
        while True:
            look = await self._look()
            if look is None:
                silences += 1
                has_acted = silences >= SILENCES_MAX and await self._start_all()
            else:
                silences = 0
                if look.is_healthy:
                    await check_placement(hosts, look.status["map_version"])
                if look.is_safe and not is_stop_checked:
                    is_stop_checked = True
                    if await self._stop_some(look):
                        await trio.sleep(LOOK_S)
                        continue
                is_done = look.is_complete and look.is_healthy and not advice.has_advice(look.lines)
                if is_done and await self._drop_removed(look):
                    await self._writes.check()
                    return look.is_safe
                has_acted = await advice.follow(hosts, look.lines)
            if is_hasty:
                return False
            if has_acted:
                actions, deadline = actions + 1, trio.current_time() + WAIT_S
            if actions > ACTIONS_MAX or trio.current_time() > deadline:
                raise Broken(f"after {actions} actions, the advice is still: {' | '.join(self._said)}")
            await trio.sleep(NOTICE_S if has_acted else LOOK_S)

    async def _stop_some(self, look: Look) -> bool:
        """Stops a host to check promise 2: always if something is amiss, else sometimes. Returns whether it
        did."""
        hosts = self._hosts
        members = sorted({host_of_node(node["name"]) for node in look.status["nodes"]} & hosts.all.keys())
        others = [name for name in members if not any(name in pair for pair in hosts.cuts)]
        is_amiss = len(others) < len(members) or not all(map(hosts.site.is_running, members))
        if not others or not (is_amiss or self._random.random() < 0.3):
            return False
        await check_stop(hosts, self._random.choice(others))
        return True

    async def _drop_removed(self, look: Look) -> bool:
        """Gives up the hosts that have left. Returns whether the others are exactly the members."""
        hosts, names = self._hosts, {host_of_node(node["name"]) for node in look.status["nodes"]}
        for name in sorted(hosts.leaving - names):
            await hosts.drop(name)
        for host in [host for host in hosts.all.values() if host.name not in names]:
            if not hosts.site.is_running(host.name):  # It was stopped before it could join.
                await hosts.drop(host.name)
        return not hosts.leaving and names == hosts.all.keys()

    async def _start_all(self) -> bool:
        """What the runbook says if no node answers."""
        for host in list(self._hosts.all.values()):
            if self._hosts.can_mount(host) or not host.away:
                await self._hosts.mount(host)
        return True


def run_seed(number: int, setting: Setting, folder: Path, echo: Callable[[str], None] | None = None) -> None:
    """Runs a seed in an empty folder. Even seeds run Raft, odd ones NOPaxos. In the simulator, every third
    has small disks. Raises :class:`Broken`, whose notes have what the operator did."""
    seed, ordering = Seed(number), (RAFT, NOPAXOS)[number % 2]
    story: list[str] = []
    began: list[float] = []

    def say(text: str) -> None:
        began.append(trio.current_time())
        story.append(f"{began[-1] - began[0]:6.1f} {text}")
        if echo is not None:
            echo(story[-1])

    async def really() -> None:
        site = RealSite(folder, ordering=ordering, former=setting.former)
        try:
            await Operator(site, seed.stream("operator"), setting, say).run()
        finally:
            await site.aclose()

    heap = TrioHeap()

    async def in_simulation(trace: Trace) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(heap.run)
            site = SimulatedSite(
                seed, heap, trace, nursery, ordering=ordering, folder=folder, has_small_disks=number % 3 == 2
            )
            await Operator(site, seed.stream("operator"), setting, say).run()
            nursery.cancel_scope.cancel()

    try:
        if setting.is_real:
            trio.run(really)
        else:
            with (folder / "nodes.log").open("w", buffering=1) as log:
                trace = Trace(heap, partial(print, file=log))
                with log_to_trace(trace):
                    run_deterministically(seed.stream("schedule"), heap, partial(in_simulation, trace))
        for file in sorted(folder.glob("n*.log")):
            text = file.read_text(errors="replace")
            if "Traceback" in text:
                raise Broken(f"{file.name} has a traceback")
            if "the disk is full" in text and not setting.is_real:
                raise Broken("a copy has filled a disk")
    except Exception as error:
        cause = pick_main_error(error)
        cause.add_note("\n".join(story))
        raise cause from None
