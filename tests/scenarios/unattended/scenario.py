"""The events of the scenario, its load and its checks."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection
from contextlib import AsyncExitStack, closing
from itertools import count
from pathlib import Path
from typing import Final, NamedTuple

import trio

import quorate
from quorate.bench.harness.launcher import describe_version
from quorate.bench.verify.processes.client import CALLERS, RECORDED, Load
from quorate.router.client.admin import retry_refused
from quorate.shards.engine.balancing.absences import COPY_AFTER_S
from quorate.shards.replica.interfaces.settings import EngineSettings
from quorate.shards.replica.system.state import GROUPS_AUTO
from tests.scenarios.operators.hosts import ZONES
from tests.scenarios.operators.real import RealSite
from tests.scenarios.operators.site import CLIENT_PORT, PEER_PORT, Broken, Host
from tests.scenarios.soak.findings import Findings
from tests.scenarios.starving import starved

ZONE_OF: Final = {f"n{at + 1}": ZONES[at % len(ZONES)] for at in range(9)}
FIRST: Final = ("n1", "n2", "n3")
STARVED: Final = "n5"
LOST: Final = "n3"
"""It is an initial member, and clients have its address."""
GROUPS: Final = 12
LOCKS: Final = 48
DRAINED_WITHIN_S: Final = 60
PATIENCE_S: Final = 600
"""The guard against hangs, beyond the cluster's own waiting times."""
LOOK_S: Final = 3
SAY_S: Final = 60
ROUND_S: Final = 30
WORKLOADS: Final = [name for name in RECORDED if name != "machine"]
"""These nodes load no state machine."""
WORKLOADS_A_ROUND: Final = 3
CALL_PAUSE_S: Final = 1.0


class Layout(NamedTuple):
    """Where everything is."""

    replicas: dict[int, list[str]]
    """The nodes of each data group."""
    leaders: dict[int, str]
    system_voters: list[str]
    slot_moves: int
    drained: list[str]
    is_moving: bool
    """Whether the cluster has work under way, or plans some."""

    def __str__(self) -> str:
        replicas, leaders = self.replica_counts(), Counter(self.leaders.values())
        nodes = " ".join(f"{name}:{replicas[name]}/{leaders[name]}" for name in sorted(replicas))
        return f"{len(self.replicas)} groups, {self.slot_moves} slots moved, replicas/leaderships {nodes}"

    def replica_counts(self) -> Counter[str]:
        return Counter(name for names in self.replicas.values() for name in names)

    def flaw(self, live: Collection[str], leading: Collection[str]) -> str:
        """Why it is not balanced and fully replicated on these nodes; empty if it is."""
        replicas, leaders = self.replica_counts(), Counter(self.leaders.values())
        if len(self.replicas) != GROUPS:
            return f"there should be {GROUPS} groups"
        if {*replicas, *self.system_voters} - {*live}:
            return "a node that is down has replicas"
        if any(sorted(ZONE_OF[name] for name in names) != [*ZONES] for names in self.replicas.values()):
            return "a group does not have one replica in each zone"
        if any(_is_uneven([replicas[name] for name in live if ZONE_OF[name] == zone]) for zone in ZONES):
            return "the replicas of a zone are uneven"
        if leaders.keys() - {*leading} or _is_uneven([leaders[name] for name in leading]):
            return "the leaderships are uneven"
        return "moves are under way or planned" if self.is_moving else ""


def _undrained(layout: Layout) -> str:
    if layout.drained != [STARVED]:
        return f"the drained nodes are {layout.drained}"
    return f"{STARVED} leads" if STARVED in layout.leaders.values() else ""


def _is_uneven(counts: list[int]) -> bool:
    return max(counts) - min(counts) > 1


async def _layout(client: quorate.Client) -> Layout:
    cluster = await retry_refused(lambda: client.admin("cluster"), LOOK_S)
    is_moving = bool(cluster["slots_left"] or cluster["changing_groups"] or cluster["balancing"])
    if not is_moving:
        is_moving = bool((await retry_refused(lambda: client.admin("plan", True), LOOK_S))["steps"])
    reports = await client.admin("groups")
    shard_map = await client.shard_map()
    names = {node: info.name for node, info in shard_map.nodes.items()}
    groups = {group: info for group, info in shard_map.groups.items() if group}
    return Layout(
        replicas={group: sorted(names[node] for _, node in info.replicas) for group, info in groups.items()},
        leaders={
            report["group"]: names.get(report.get("leader"), "") for report in reports if report["group"]
        },
        system_voters=[node["name"] for node in cluster["nodes"] if node["votes"]],
        slot_moves=sum(epoch - 1 for epoch in shard_map.epochs),
        drained=[node["name"] for node in cluster["nodes"] if node["drained"]],
        is_moving=is_moving,
    )


class Scenario:
    def __init__(self, folder: Path, ordering: str, *, wait_s: int | None, calm_s: int) -> None:
        """``wait_s`` replaces the default times until the cluster doubles its groups or copies replicas."""
        self.findings: Final = Findings()
        self._site: Final = RealSite(folder, ordering=ordering, former=None)
        self._wait_s: Final = wait_s
        self._calm_s: Final = calm_s
        self._url: Final = "quorate://" + ",".join(
            f"{self._site.address(name)}:{CLIENT_PORT}" for name in FIRST
        )
        self._is_over: Final = trio.Event()

    async def run(self) -> None:
        findings, site = self.findings, self._site
        findings.say(f"Quorate {describe_version()}, in {site.folder}")
        try:
            with findings.noting_errors("the scenario"):
                await self._run()
        finally:
            await site.aclose()
        logs = sorted(site.folder.glob("*.log"))
        findings.add(*(f"{log.name} has a traceback" for log in logs if "Traceback" in log.read_text()))
        findings.say(
            f"histories: {dict(findings.verdicts)}; {findings.calls} calls, {findings.unknown} unknown"
        )

    async def _run(self) -> None:
        for name in FIRST:
            await self._start(name)
        await self._command("status", "--wait", "60s")
        if self._wait_s:
            await self._command("member", "copy-after", str(self._wait_s))
        async with quorate.connect(self._url) as client, trio.open_nursery() as nursery:
            await nursery.start(self._hold_locks)
            nursery.start_soon(self._load)
            with self.findings.noting_errors("the cluster"):
                await self._play(client)
            self._is_over.set()

    async def _command(self, *words: str) -> None:
        ran = await self._site.run(*words, "--url", self._url)
        if ran.code:
            raise Broken(f"quorate {' '.join(words)}: {ran.errors}")

    async def _start(self, name: str) -> None:
        host = Host(name, groups=GROUPS_AUTO, zone=ZONE_OF[name], grow_after_s=self._wait_s)
        if name in FIRST:
            host.founders = FIRST
        else:
            host.join = [f"{self._site.address(member)}:{PEER_PORT}" for member in FIRST]
        await self._site.start(host)

    # --- Events ---------------------------------------------------------------------------------------

    async def _play(self, client: quorate.Client) -> None:
        say, live = self.findings.say, {*ZONE_OF}
        say(f"at the start: {await _layout(client)}")
        for name in sorted(live - {*FIRST}):
            say(f"{name} joins in zone {ZONE_OF[name]}")
            await self._start(name)
            await trio.sleep(LOOK_S)
        grow_s = self._wait_s or EngineSettings().grow_after_s
        await self._until(client, "grown", lambda layout: layout.flaw(live, live), grow_s + PATIENCE_S)
        say(f"{STARVED} is starved from now on")
        with starved([self._site.pid(STARVED)]):
            with self.findings.noting_errors("the starved node"):
                await self._until(client, "drained", _undrained, DRAINED_WITHIN_S)
            say(f"{LOST} is lost for good")
            await self._site.stop(LOST, is_kill=True)
            live.remove(LOST)
            limit_s = (self._wait_s or COPY_AFTER_S) + PATIENCE_S
            final = await self._until(
                client, "repaired", lambda layout: layout.flaw(live, live - {STARVED}), limit_s
            )
            await self._stay_calm(client, final)

    async def _until(
        self, client: quorate.Client, goal: str, flaw_of: Callable[[Layout], str], limit_s: float
    ) -> Layout:
        began, next_report, flaw = trio.current_time(), 0.0, "the cluster does not answer"
        with trio.move_on_after(limit_s):
            while True:
                layout = await _layout(client)
                previous, flaw, took = flaw, flaw_of(layout), trio.current_time() - began
                if not flaw:
                    self.findings.say(f"{goal} after {took:.0f} s: {layout}")
                    return layout
                if flaw != previous or took >= next_report:
                    next_report = took + SAY_S
                    self.findings.say(f"not {goal} yet, {flaw}: {layout}")
                await trio.sleep(LOOK_S)
        raise Broken(f"not {goal} after {limit_s:g} s: {flaw}")

    async def _stay_calm(self, client: quorate.Client, final: Layout) -> None:
        with trio.fail_after(self._calm_s + PATIENCE_S):
            began = trio.current_time()
            for looks in count(1):
                await trio.sleep(LOOK_S)
                layout, took = await _layout(client), trio.current_time() - began
                if layout._replace(is_moving=False) != final:
                    raise Broken(f"something has moved after {took:.0f} s: from {final!r} to {layout!r}")
                if took >= self._calm_s or not looks % (SAY_S // LOOK_S):
                    self.findings.say(f"no move for {took:.0f} s")
                if took >= self._calm_s:
                    return

    # --- Load -----------------------------------------------------------------------------------------

    async def _hold_locks(self, task_status: trio.TaskStatus[None]) -> None:
        """A lost lock raises out of its block, which ends the run."""
        async with quorate.connect(self._url) as client, AsyncExitStack() as stack:
            for number in range(LOCKS):
                await stack.enter_async_context(client.lock(f"held-{number}"))
            task_status.started()
            await self._is_over.wait()
        self.findings.say(f"all {LOCKS} locks were held to the end")

    async def _load(self) -> None:
        """Runs a few workloads in each round, so that the load stays light and the histories short."""
        for number in count():
            folder = self._site.folder / f"round-{number}"
            folder.mkdir()
            first = number * WORKLOADS_A_ROUND
            names = [WORKLOADS[(first + at) % len(WORKLOADS)] for at in range(WORKLOADS_A_ROUND)]
            async with AsyncExitStack() as stack:
                url = f"{self._url}/{folder.name}"
                clients = [await stack.enter_async_context(quorate.connect(url)) for _ in range(CALLERS)]
                load = Load(clients, folder, names, number, pause=CALL_PAUSE_S, has_limits=True)
                with closing(load):
                    async with trio.open_nursery() as nursery:
                        nursery.start_soon(load.run)
                        with trio.move_on_after(ROUND_S):
                            await self._is_over.wait()
                        await load.stop()
            self.findings.add(*load.violations, *(f"a call never ends: {call}" for call in load.hung))
            for history in sorted(folder.iterdir()):
                await trio.to_thread.run_sync(self.findings.judge, history)
            if self._is_over.is_set():
                return
            if not load.counts.writes + load.counts.reads:
                self.findings.add(f"no call has succeeded in {folder.name}")
