"""With NOPaxos, a node that should not lead is no sequencer either."""

from __future__ import annotations

from functools import partial
from random import Random

import pytest

from quorate.bench.verify.world.run import Setting, World
from quorate.primitives.wire.ids import SYSTEM_GROUP
from quorate.raftgroup.types import EntryKind
from quorate.shards.replica.interfaces.surroundings import Shortage
from quorate.shards.replica.system import state
from quorate.shards.replica.system.orderings import NOPAXOS
from quorate.shards.replica.system.records import create_group_record, member_record, setting_record
from tests.helpers.chance import TIMES

GROUPS = 6


class Scene:
    """Three nodes without clients. ``node`` is the sequencer of the most groups."""

    def __init__(self, seed: int = 2) -> None:
        setting = Setting(backend=NOPAXOS, nodes=3, replicas=3, groups=GROUPS, clients=0)
        self.world = World(seed, setting, plan=())
        self.cluster = self.world.cluster
        self.world._begin()
        self.run(4000)
        sequencers = [driver.leadership.sequencer_node for driver in self.leaders()]
        self.node = max(self.cluster.nodes, key=sequencers.count)
        self.others = [node for node in self.cluster.nodes if node != self.node]
        assert self.sequenced()

    def run(self, ms: int) -> None:
        self.world._run_until(self.world.heap.now_ms + ms)

    def engine(self, node: int):
        return self.cluster.up[node].engine

    def leaders(self) -> list:
        drivers = [driver for node in self.cluster.up for driver in self.engine(node).groups.values()]
        return [driver for driver in drivers if driver.leads and driver.group != SYSTEM_GROUP]

    def views(self) -> dict[tuple[int, int], int]:
        """The view of each group, by group and leader."""
        return {(driver.group, driver.leader_node): driver.replica.term for driver in self.leaders()}

    def sequenced(self) -> set[tuple[int, int]]:
        """The groups and views that other nodes lead with ``node`` as their sequencer."""
        return {
            (driver.group, driver.replica.term)
            for driver in self.leaders()
            if driver.leadership.sequencer_node == self.node != driver.leader_node
        }

    def watch(self, ms: int) -> None:
        """Runs, and demands that ``node`` becomes the sequencer of no new view."""
        before = self.sequenced()
        for _ in range(ms // 10):
            self.run(10)
            assert self.sequenced() <= before

    def log(self, record: bytes) -> None:
        self.cluster.log(record, 0)
        self.run(300)

    def drain(self) -> None:
        self.log(setting_record(state.Setting.DRAINED, [self.node]))

    def find_slow(self) -> None:
        self.log(setting_record(state.Setting.SLOW, [self.node, 1]))

    def remove(self) -> None:
        self.log(setting_record(state.Setting.PAUSED, True))  # The node keeps its replicas.
        self.log(member_record(state.Member(self.node), state.Member(self.node, state.NodeState.LEAVING)))

    def stop(self) -> None:
        self.log(setting_record(state.Setting.PAUSED, True))  # No peer returns a leadership to the node.
        self.engine(self.node).leaderships.leave()
        self.cluster.up[self.node].wake(0)

    def fill_disk(self) -> None:
        self.engine(self.node).disk.shortage = Shortage.LOW
        self.run(1300)

    def cut_link(self) -> None:
        """Tells the engines what ``shards/node/cut_links.py`` would find out."""
        for node in self.others:
            self.engine(node).leaderships.note_cut(self.cluster.clocks[node].monotonic_ms(), self.node)
        self.engine(self.node).leaderships.better_connected = frozenset(self.others)
        self.run(1000)

    def hang_disk(self) -> None:
        self.cluster.set_sync_delay(self.node, (60_000, 60_000))
        self.engine(self.node).probe_disk(0)


@pytest.mark.parametrize(
    "cause", ["drain", "find_slow", "remove", "stop", "fill_disk", "cut_link", "hang_disk"]
)
def test_a_node_that_should_not_lead_stops_being_a_sequencer_and_views_then_last(cause: str) -> None:
    scene = Scene()
    getattr(scene, cause)()
    scene.watch(3000)
    assert not scene.sequenced()
    views = scene.views()
    scene.watch(3000)
    assert len(views) == GROUPS
    # The balancer may still even out the leaderships, but no leader begins another view.
    assert all(views.get(led, view) == view for led, view in scene.views().items())


@pytest.mark.parametrize("seed", range(3 * TIMES))
def test_writes_commit_while_a_drained_node_stands_still(seed: int) -> None:
    scene = Scene(seed)
    scene.drain()
    scene.log(setting_record(state.Setting.PAUSED, True))
    scene.run(2500)
    views = scene.views()
    scene.cluster.set_frozen(scene.node, True)
    proposed = {driver: driver.replica.propose(b"", EntryKind.NO_OP) for driver in scene.leaders()}
    scene.run(250)
    assert len(proposed) == GROUPS
    assert all(driver.replica.commit >= index for driver, index in proposed.items())
    assert scene.views() == views


def test_a_drained_node_that_answers_first_is_no_sequencer_after_restarts_or_in_new_groups() -> None:
    scene = Scene()
    scene.drain()
    scene.watch(2000)
    for node in scene.others:
        scene.cluster.set_sync_delay(node, (20, 30))
    for down in (scene.others[:1], [scene.node], list(scene.cluster.nodes)):
        for node in down:
            scene.cluster.crash(node)
        scene.watch(1000)
        for node in down:
            scene.cluster.restart(node)
        scene.watch(2500)
    scene.log(create_group_record(scene.cluster.state.next_group, [*scene.others, scene.node]))
    scene.watch(3000)
    assert len(scene.views()) == GROUPS + 1
    assert not scene.sequenced()


def test_a_pause_holds_the_sequencers_of_a_node_that_only_the_balancer_has_drained() -> None:
    scene = Scene()
    scene.log(setting_record(state.Setting.PAUSED, True))
    views = scene.views()
    scene.find_slow()
    scene.run(2000)
    assert scene.views() == views
    scene.drain()
    scene.watch(2000)
    assert not scene.sequenced()


def test_a_sequencer_stays_while_no_majority_could_log_a_new_view() -> None:
    scene = Scene()
    scene.log(setting_record(state.Setting.PAUSED, True))
    group, view = min(scene.sequenced())
    leader = next(driver for driver in scene.leaders() if driver.group == group)
    for node in scene.cluster.nodes:
        if node != leader.leader_node:
            scene.engine(node).disk.shortage = Shortage.SEVERE
    scene.run(3000)
    assert leader.leads
    assert leader.replica.term == view


def test_the_status_of_a_leader_names_its_sequencer() -> None:
    scene = Scene()
    statuses = [scene.engine(node)._dispatch._describe() for node in scene.cluster.nodes]
    replicas = [replica for status in statuses for replica in status["groups"]]
    listed = {replica["group"]: replica["sequencer"] for replica in replicas if "sequencer" in replica}
    assert listed == {driver.group: driver.leadership.sequencer_node for driver in scene.leaders()}


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.parametrize("seed", range(4 * TIMES))
def test_locks_and_counters_hold_while_drains_come_and_go_among_faults(seed: int) -> None:
    setting = Setting(
        backend=NOPAXOS,
        nodes=(3, 5)[seed % 2],
        replicas=(3, 5)[seed % 2],
        workloads=("counter", "lock"),
        groups=2,
        fault_ms=5000,
        faults=("weather", "crash", "crash_all", "isolate", "freeze", "transfer_storm", "failpoint"),
    )
    world, random = World(seed, setting), Random(seed)
    for at_ms in range(1000, setting.fault_ms, 500):
        drained = sorted(random.sample(list(world.cluster.nodes), random.randint(1, setting.nodes)))
        world.heap.at(
            at_ms, partial(world.cluster.log, setting_record(state.Setting.DRAINED, drained), at_ms)
        )
    world.run()
