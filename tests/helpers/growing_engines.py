"""Engines whose cluster grows and shrinks: the test admits nodes and changes placements as a balancer
would."""

from __future__ import annotations

from quorate.bench.verify.world.disk import Disk
from quorate.primitives.errors import Code
from quorate.primitives.wire.codec import unpack
from quorate.primitives.wire.ids import SYSTEM_GROUP, GroupId, NodeId
from quorate.primitives.wire.records import decode_answer
from quorate.raftgroup.types import ReplicaId
from quorate.shards.engine.engine import Engine
from quorate.shards.replica.interfaces.requests import NodePart, Origin
from quorate.shards.replica.system.records import (
    admit_record,
    create_group_record,
    placement_record,
    setting_record,
)
from quorate.shards.replica.system.state import ClusterState, NodeState, PlacedReplica, ReplicaRole, Setting
from tests.helpers.stepped_engines import GROUP, Engines

NEW = ReplicaId(0)
VOTER, LEARNER, LEAVING = ReplicaRole.VOTER, ReplicaRole.LEARNER, ReplicaRole.LEAVING


class Growing(Engines):
    """A cluster that can grow. Node 1 and the next ones have founded it, others may join."""

    def __init__(
        self, founders: int = 3, groups: int = 1, replicas: int = 3, *, balanced: bool = False
    ) -> None:
        """``balanced``: the balancer runs, too."""
        self._joined: dict[NodeId, tuple[ReplicaId, dict[ReplicaId, NodeId]]] = {}
        super().__init__(range(1, founders + 1), groups, replicas)
        if not balanced:
            self.log(setting_record(Setting.PAUSED, True))

    def enter(self, engine: Engine) -> None:
        if engine.node in self._joined:
            engine.join(*self._joined[engine.node])
        else:
            super().enter(engine)

    def log(self, record: bytes) -> bytes:
        """Logs a record in group 0, and returns the answer's body."""
        leader = self.leader_of(SYSTEM_GROUP)
        answers: list[bytes] = []
        leader._answer_handlers[NodePart.OPENINGS] = lambda origin, answer: answers.append(answer)
        leader.routing.route(Origin(leader.node, NodePart.OPENINGS, 0), SYSTEM_GROUP, record)
        while not answers:
            self.run(5)
        answer = decode_answer(answers[0])
        assert answer.code == Code.OK, answer.result
        return answer.result

    def run(self, ms: int) -> None:
        """Advances time. Runs a node only when something has arrived for it, or when it wanted to wake up."""
        for _ in range(ms // 5):
            self.clock.now_ms += 5
            for _ in range(8):
                for node, engine in list(self.up.items()):
                    if (
                        engine._inbox
                        or engine.local_groups.active
                        or self.wakes_ms.get(node, 0) <= self.clock.now_ms
                    ):
                        self.turn(node)

    def write(self, count: int) -> None:
        """Registers this many sessions, as soon as the group has a leader."""
        while not any(GROUP in engine.groups and engine.groups[GROUP].leads for engine in self.up.values()):
            self.run(50)
        super().write(count)

    @property
    def state(self) -> ClusterState:
        """The newest state that a node knows."""
        states = [engine.cluster for engine in self.up.values() if engine.cluster is not None]
        return max(states, key=lambda state: state.shard_map.version)

    def join(self, number: int, state: int = NodeState.ACTIVE) -> None:
        """Admits a new node, and starts it with an empty disk."""
        record = admit_record(f"n{number}", f"c{number}:1", f"p{number}:1", bytes([number]) * 16, state)
        node, replica = unpack(self.log(record))
        assert node == number
        nodes = {placed.replica: placed.node for placed in self.state.placements[SYSTEM_GROUP]}
        self._joined[NodeId(node)] = ReplicaId(replica), nodes
        self.disks[NodeId(node)] = Disk()
        self.start(number)

    def place(self, group: GroupId, roles: dict[int, int]) -> None:
        """Wants the group's replicas on these nodes, with these roles, the preferred leader first."""
        present = self.state.placements[group]
        known = {placed.node: placed.replica for placed in present}
        wanted = [
            PlacedReplica(known.get(NodeId(node), NEW), NodeId(node), role) for node, role in roles.items()
        ]
        self.log(placement_record(group, present, wanted))

    def members(self, group: GroupId) -> list[int]:
        """The nodes that group 0 lists for a group, in order."""
        return [placed.node for placed in self.state.placements[group]]

    def holders(self, group: GroupId) -> set[int]:
        """The running nodes that have a replica of the group."""
        return {node for node, engine in self.up.items() if group in engine.groups}

    def leader_of(self, group: GroupId) -> Engine:
        """The engine that leads the group."""
        return next(
            engine for engine in self.up.values() if group in engine.groups and engine.groups[group].leads
        )

    def leading(self, number: int) -> set[GroupId]:
        """The groups that a node leads."""
        return {group for group, driver in self.up[NodeId(number)].groups.items() if driver.leads}

    def create_group(self, nodes: list[int]) -> GroupId:
        """Creates a group without slots."""
        record = create_group_record(GroupId(self.state.next_group), [NodeId(node) for node in nodes])
        return GroupId(int.from_bytes(self.log(record), "big"))

    def run_until_listed(self, group: GroupId, nodes: list[int], ms: int = 10_000) -> None:
        """Runs until group 0 lists exactly these nodes for the group."""
        end_ms = self.clock.now_ms + ms
        while self.members(group) != nodes:
            assert self.clock.now_ms < end_ms, (self.state.placements[group], nodes)
            self.run(50)

    def run_until_placed(self, group: GroupId, nodes: list[int], ms: int = 10_000) -> None:
        """Runs until the group is on exactly these nodes, by its placement and by their replicas."""
        end_ms = self.clock.now_ms + ms
        while self.members(group) != nodes or self.holders(group) != {*nodes}:
            assert self.clock.now_ms < end_ms, (self.state.placements[group], nodes)
            self.run(50)
