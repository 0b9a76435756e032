"""The operator of simulated clusters replaces a lost node, whatever the balancer has done before."""

from __future__ import annotations

from random import Random

from quorate.bench.verify.world.clock import Heap
from quorate.bench.verify.world.operator import Operator
from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.raftgroup.types import ReplicaId
from quorate.shards.replica.system.levels import Levels
from quorate.shards.replica.system.records import admit_record, member_record, placement_record
from quorate.shards.replica.system.state import ClusterState, Member, NodeState, PlacedReplica, ReplicaRole
from tests.helpers.cluster_state import Cluster

GROUP = GroupId(1)


class Draws(Random):
    """Draws the same number each time."""

    def __init__(self, number: float) -> None:
        super().__init__(0)
        self._number = number

    def random(self) -> float:
        return self._number


class Operated:
    """Group 0 of a cluster whose nodes do nothing, and its operator."""

    def __init__(self, *, balanced: bool) -> None:
        self.system = Cluster()
        self.heap = Heap()
        self.operator = Operator(self.heap, self, Draws(0.0 if balanced else 0.9))
        self.releases: dict[NodeId, Levels] = {}
        self.retired: list[NodeId] = []
        self.older: ClusterState | None = None
        """What the running nodes know, if that is not the newest state."""

    @property
    def state(self) -> ClusterState:
        return self.older or self.system.state

    def log(self, record: bytes, pick: int) -> None:
        self.system.apply(record)

    def install(self, node: NodeId, release: Levels) -> None:
        raise NotImplementedError

    def upgrade(self) -> bytes | None:
        raise NotImplementedError

    def slots_with_rows(self, group: GroupId) -> list[int]:
        return []

    def add_node(self, node: NodeId, replica: ReplicaId) -> None:
        """The node does nothing."""

    def stop_forgotten(self, state: ClusterState) -> None:
        """No node runs."""

    def retire_node(self, node: NodeId) -> None:
        self.retired.append(node)

    def become(self, node: int, state: int) -> None:
        member = self.state.members[NodeId(node)]
        self.system.apply(member_record(member, member._replace(state=state)))


def test_another_spare_comes_if_the_first_took_over_from_another_node() -> None:
    cluster = Operated(balanced=True)
    cluster.operator.change("lose", 0)
    assert cluster.heap.run_until(5000, lambda: bool(cluster.retired))
    assert cluster.retired == [1] and cluster.state.members[NodeId(4)].state == NodeState.SPARE
    cluster.become(2, NodeState.LOST)
    cluster.become(4, NodeState.ACTIVE)
    assert cluster.heap.run_until(10_000, lambda: NodeId(5) in cluster.state.members)
    assert cluster.state.members[NodeId(5)] == Member(NodeId(5), NodeState.SPARE)


def test_a_lost_node_is_replaced_though_a_replica_was_still_moving_to_it() -> None:
    cluster = Operated(balanced=False)
    cluster.system.apply(admit_record("n4", "client-4:1", "peer-4:1", b"4" * 16, NodeState.ACTIVE))
    present = cluster.state.placements[GROUP]
    leaving = present[0]._replace(role=ReplicaRole.LEAVING)
    moving = (*present[1:], PlacedReplica(ReplicaId(0), NodeId(4)), leaving)
    cluster.system.apply(placement_record(GROUP, present, moving))
    cluster.operator.change("lose", 3)
    assert cluster.heap.run_until(5000, lambda: bool(cluster.retired))
    cluster.heap.run_until(10_000)
    roles = {placed.node: placed.role for placed in cluster.state.placements[GROUP]}
    assert cluster.retired == [4]
    assert (roles[NodeId(4)], roles[NodeId(5)]) == (ReplicaRole.LEAVING, ReplicaRole.VOTER)


def test_an_older_state_after_crashes_does_not_end_a_change() -> None:
    cluster = Operated(balanced=True)
    before = cluster.state
    cluster.operator.change("new_group", 0)
    assert cluster.heap.run_until(5000, lambda: bool(cluster.state.moves))
    cluster.heap.run_until(6000)
    cluster.older = before
    cluster.heap.run_until(7000)
    assert cluster.operator.describe() == "new_group"
