"""One episode: a new cluster under load and faults. After healing, the cluster must make progress."""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any, Final

import trio

from quorate.bench.verify.processes.client import PAUSE
from quorate.bench.verify.processes.faults import Fault, Surroundings
from quorate.bench.verify.processes.network import CLIENTS, Network
from quorate.bench.verify.processes.nodes import STORE_FAILED, Cluster, ClusterFailed, create_cluster
from quorate.bench.verify.processes.runner import (
    Clients,
    InjectedFault,
    Outcome,
    judge_afterwards,
    under_load,
)
from quorate.bench.verify.processes.stores import Disk, disks

GROUPS: Final = 4
WARM_SECONDS: Final = 3.0
CALM_SECONDS: Final = (0.5, 3.0)
"""The range of seconds to pause between two faults."""
PROGRESS_SECONDS: Final = 30.0
"""How long the cluster may take to recover after the faults are healed. By then, writes must work everywhere,
all nodes must be ready, and all replicas must be equal."""

HASH_CHECK_TIMEOUT_S: Final = 25.0
"""The timeout of one request that compares the hashes of the replicas' state."""
EPISODE_SECONDS: Final = 900.0
"""The timeout of an episode. An episode that takes longer counts as hung."""


@dataclass(frozen=True)
class Plan:
    """The plan of an episode."""

    number: int
    seed: str
    nodes: int
    faults: Sequence[type[Fault]]
    workloads: Sequence[str]
    seconds: float
    """The approximate duration of the load."""
    longest: float = float("inf")
    """An upper limit on the duration of each fault, in seconds."""
    groups: int = GROUPS
    pause: float = PAUSE
    """Seconds between the calls of a caller, on average."""
    has_limits: bool = True
    """Whether some calls have timeouts."""


class Episode:
    """A running episode."""

    def __init__(
        self, plan: Plan, cluster: Cluster, clients: Clients, outcome: Outcome, mounted: dict[str, Disk]
    ) -> None:
        self._disks: Final = mounted
        self._plan: Final = plan
        self._cluster: Final = cluster
        self._clients: Final = clients
        self._outcome: Final = outcome
        self._random: Final = Random(plan.seed)

    async def run(self) -> None:
        """Injects the faults, heals everything, and checks that the cluster makes progress. Raises
        :class:`ClusterFailed`."""
        await trio.sleep(WARM_SECONDS)
        async with trio.open_nursery() as nursery:
            notes = self._outcome.notes
            surroundings = Surroundings(
                self._cluster, self._clients, self._random, nursery, disks=self._disks, notes=notes
            )
            await self._inject_faults(surroundings)
            nursery.cancel_scope.cancel()
        await self._heal()
        self._outcome.healed = time.monotonic()
        # A node with damaged data is permanently lost, but it may notice the damage only when it is asked for
        # its hashes. That request and the next request then wait for the node in vain, so allow extra time.
        may_lose = any(kind.IS_LAST for kind in self._plan.faults)
        seconds = PROGRESS_SECONDS + (2 * HASH_CHECK_TIMEOUT_S if may_lose else 0.0)
        with trio.move_on_after(seconds) as scope:
            await self._wait_for_progress()
        if scope.cancelled_caught:
            raise ClusterFailed(f"no progress within {seconds:.0f} s after healing: {self._missing}")
        self._outcome.progress_seconds = time.monotonic() - self._outcome.healed

    async def _inject_faults(self, surroundings: Surroundings) -> None:
        """Injects the faults one after the other, sometimes two at once."""
        waiting = [kind(surroundings) for kind in self._plan.faults]
        while waiting:
            first = waiting.pop(0)
            second = None
            if waiting and not first.IS_LAST and not waiting[0].IS_LAST and self._random.randrange(4) == 0:
                other = waiting[0]
                second = waiting.pop(0) if other.TOUCHES != first.TOUCHES else None
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._run_fault, first, 0.0)
                if second is not None:
                    nursery.start_soon(self._run_fault, second, self._random.uniform(0.0, 2.0))
            await trio.sleep(self._random.uniform(*CALM_SECONDS))

    async def _run_fault(self, fault: Fault, delay: float) -> None:
        seconds = min(self._random.uniform(*fault.SECONDS), self._plan.longest)
        await trio.sleep(delay)
        self._cluster.check()
        record = InjectedFault(fault.NAME, time.monotonic())
        self._outcome.faults.append(record)
        try:
            record.text = await fault.begin()
            await trio.sleep(seconds)
        finally:
            with trio.CancelScope(shield=True):
                await fault.end()
            record.end = time.monotonic()

    async def _heal(self) -> None:
        """Restarts the nodes that are down. Raises :class:`ClusterFailed` if a node has exited
        unexpectedly."""
        self._cluster.check()
        for name in self._cluster.names:
            exit_note = await self._cluster.reap_if_exited(name)
            if exit_note is None:
                continue
            self._outcome.notes.append(exit_note)
            if STORE_FAILED not in exit_note:
                # The node found damaged data while running, and would find it again after a restart.
                self._cluster.lost.add(name)
        nodes = self._cluster.nodes.values()
        await self._cluster.start_all(
            [node.name for node in nodes if not node.is_up and node.name not in self._cluster.lost]
        )

    async def _wait_for_progress(self) -> None:
        self._missing = "no write"
        while True:
            await self._heal()
            answer = await self._clients.ask("write", 5.0)
            if "error" in answer:
                self._missing = f"writes: {answer['error']}"
                await trio.sleep(0.2)
                continue
            answer = await self._clients.ask("hashes", HASH_CHECK_TIMEOUT_S)
            if answer.get("differing"):
                raise ClusterFailed(f"replicas hold different state in groups {answer['differing']}")
            problems = self._find_unhealed(answer)
            if not problems and answer["ready"]:
                return
            self._missing = "; ".join(problems) or "not ready"
            await trio.sleep(0.2)

    def _find_unhealed(self, answer: dict[str, Any]) -> list[str]:
        """Returns the reasons why the cluster has not healed yet. Ignores nodes that are permanently lost."""
        lost = self._cluster.lost
        missing = [[group, node] for group, node in answer.get("missing", []) if node not in lost]
        disconnected = [name for name in answer.get("away", []) if name not in lost]
        return [
            *([str(answer["error"])] if "error" in answer else []),
            *([f"no hash from group and node {missing}"] if missing else []),
            *([f"not connected: {', '.join(disconnected)}"] if disconnected else []),
        ]


def play(plan: Plan, network: Network, directory: Path) -> Outcome:
    """Runs and judges an episode. Its logs and histories stay in ``directory``."""
    outcome = Outcome(plan.number, plan.seed, plan.nodes, list(plan.workloads))
    with judge_afterwards(outcome, directory):
        trio.run(_play, plan, network, directory, outcome)
    return outcome


async def _play(plan: Plan, network: Network, directory: Path, outcome: Outcome) -> None:
    names = network.nodes[: plan.nodes]
    store = next((kind.STORE for kind in plan.faults if kind.STORE), None)
    async with (
        create_cluster(network, names, directory, groups=plan.groups) as cluster,
        disks(store, cluster) as mounted,
    ):
        await cluster.start_all(names)
        try:
            async with under_load(
                outcome,
                cluster.url,
                directory,
                seed=Random(plan.seed).randrange(1 << 32),
                pause=plan.pause,
                has_limits=plan.has_limits,
                prefix=network.command(CLIENTS),
            ) as clients:
                with trio.fail_after(EPISODE_SECONDS):
                    await Episode(plan, cluster, clients, outcome, mounted).run()
        finally:
            outcome.problems += [f"{name} showed a traceback" for name in cluster.tracebacks()]
