"""A node leaves its groups while its disk hangs, but only if that helps them."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from quorate.bench.verify.world.run import Setting, World
from quorate.bench.verify.world.target import Fault
from quorate.shards.engine.health.readiness import is_ready
from quorate.shards.frontends.monitoring.health import run_engine_checks
from quorate.shards.replica.system.orderings import NOPAXOS, RAFT

pytestmark = pytest.mark.parametrize("backend", [RAFT, NOPAXOS])
HANGS_MS = 4000
SICK = 1


class Scene:
    """A cluster that runs to a given time. Its client counts and locks, and must lose no lease."""

    def __init__(self, backend: str, *plan: Fault, nodes: int = 3, groups: int = 3, clients: int = 1) -> None:
        setting = Setting(
            backend=backend,
            nodes=nodes,
            replicas=min(nodes, 3),
            groups=groups,
            clients=clients,
            workloads=("counter", "lock"),
            sessions_ms=(10_000,),
        )
        self.world = World(2, setting, plan=plan)
        self.cluster = self.world.cluster
        self.world._begin()
        self.world._run_until(HANGS_MS)
        for client in self.world.clients:
            client.may_lose_leases = False

    def run(self, ms: int) -> None:
        self.world._run_until(self.world.heap.now_ms + ms)

    def within(self, ms: int, holds: Callable[[], object]) -> None:
        self.world._require_by_deadline("the test's condition holds", self.world.heap.now_ms + ms, holds)

    def calls_complete_within(self, ms: int) -> None:
        before = self.world.calls_of.copy()
        self.within(ms, lambda: len(self.world.calls_of - before) == 2)

    def engine(self, node: int):
        return self.cluster.up[node].engine

    def leaders(self) -> set[tuple[int, int, int]]:
        """Node, group and term."""
        return {
            (node, group, driver.replica.term)
            for node in self.cluster.up
            for group, driver in self.engine(node).groups.items()
            if driver.leads
        }


def hang(node: int, last_ms: int, buffered: int = 0) -> Fault:
    return Fault(HANGS_MS, "hung_disk", last_ms, {"node": node, "buffered": buffered})


@pytest.mark.parametrize(("sick", "buffered"), [(1, 0), (2, 0), (3, 0), (1, 10_000)])
def test_calls_resume_within_five_seconds_and_the_node_rejoins(backend, sick, buffered) -> None:
    scene = Scene(backend, hang(sick, 11_000, buffered))
    scene.run(1500)
    scene.calls_complete_within(3500)
    scene.run(1500)
    engine = scene.engine(sick)
    assert not is_ready(run_engine_checks(engine))
    written, leaders = engine.writer.next_round, scene.leaders()
    scene.world._run_until(HANGS_MS + 10_900)
    assert sick not in {node for node, _, _ in leaders | scene.leaders()}
    assert engine.writer.next_round <= written + len(engine.groups), "no writes pile up in memory"
    scene.within(5000, lambda: not any(check.problem for check in run_engine_checks(engine)))
    scene.cluster.crash(sick % 3 + 1)
    scene.run(100)
    scene.calls_complete_within(5000)


def test_many_idle_groups_get_other_leaders(backend) -> None:
    scene = Scene(backend, hang(SICK, 60_000), groups=60, clients=0)
    scene.engine(SICK).probe_disk(0)
    scene.within(4000, lambda: sum(node != SICK for node, _, _ in scene.leaders()) == 61)


@pytest.mark.parametrize("nodes", [1, 3])
def test_leaders_stay_and_nodes_are_ready_if_all_disks_are_slow(backend, nodes) -> None:
    scene = Scene(backend, nodes=nodes)
    leaders = scene.leaders()
    for node in scene.cluster.nodes:
        scene.cluster.set_sync_delay(node, (2000, 4000))
    scene.run(20_000)
    scene.calls_complete_within(30_000)
    assert scene.leaders() == leaders
    for node in scene.cluster.nodes:
        found = run_engine_checks(scene.engine(node))
        assert is_ready(found)
        assert [check.name for check in found if check.problem] == ["sync"]


def test_slow_disks_can_elect_leaders(backend) -> None:
    scene = Scene(backend, clients=0)
    for node in scene.cluster.nodes:
        scene.cluster.set_sync_delay(node, (2000, 4000))
    scene.cluster.crash(SICK)
    scene.run(40_000)
    leaders = scene.leaders()
    scene.run(10_000)
    assert len(leaders) == 4
    assert scene.leaders() == leaders


def test_idle_peers_find_out_in_time_that_their_disks_hang_too(backend) -> None:
    scene = Scene(backend, *(hang(node, 6000, 10_000) for node in (1, 2, 3)), clients=0)
    leaders = scene.leaders()
    scene.engine(SICK).probe_disk(0)
    scene.run(10_000)
    assert scene.leaders() == leaders


def test_a_hung_disk_is_replaced_by_slow_ones(backend) -> None:
    scene = Scene(backend, hang(SICK, 60_000))
    for node in (2, 3):
        scene.cluster.set_sync_delay(node, (500, 600))
    scene.within(5000, lambda: scene.engine(SICK).hung_disks.is_sidelined)
    scene.calls_complete_within(20_000)


def test_a_slow_node_rejoins_when_the_majority_needs_it(backend) -> None:
    scene = Scene(backend)
    scene.cluster.set_sync_delay(SICK, (2200, 2300))
    scene.run(6000)
    assert scene.engine(SICK).hung_disks.is_sidelined
    scene.world.clients[0].may_lose_leases = True
    scene.cluster.crash(2)
    scene.run(1000)
    scene.calls_complete_within(60_000)


def test_a_pause_of_the_process_is_no_hung_disk(backend) -> None:
    scene = Scene(backend, hang(SICK, 3400), Fault(HANGS_MS + 300, "freeze", 3000, {"node": SICK}))
    for _ in range(80):
        scene.run(50)
        assert not scene.engine(SICK).hung_disks.hung_ms
