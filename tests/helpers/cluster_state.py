"""The state of group 0, changed command by command."""

from __future__ import annotations

from quorate.primitives.errors import Code
from quorate.primitives.host.applier import Applier
from quorate.primitives.levels import LEVEL_MIN
from quorate.primitives.wire.ids import SYSTEM_GROUP, NodeId
from quorate.primitives.wire.records import Answer, decode_answer, encode_entry
from quorate.router.shardmap import NodeInfo
from quorate.shards.replica.system.machine import SystemMachine
from quorate.shards.replica.system.placement import machines_of
from quorate.shards.replica.system.records import bootstrap_record, state_query
from quorate.shards.replica.system.state import ClusterState, NodeState
from tests.helpers.local_group import MemoryRows

NODES = [
    NodeInfo(NodeId(n), f"n{n}", f"127.0.0.1:{7400 + n}", f"127.0.0.1:{7500 + n}", bytes([n]) * 16)
    for n in range(1, 4)
]
NEW = ("n4", "127.0.0.1:7404", "127.0.0.1:7504", b"4" * 16, NodeState.ACTIVE)


class Cluster:
    """Group 0 of a cluster with three nodes and four groups."""

    def __init__(self, level: int = LEVEL_MIN) -> None:
        self.rows = MemoryRows()
        self.known: ClusterState | None = None
        machines = machines_of(SYSTEM_GROUP)
        self.machine = machines[SystemMachine.TYPE]
        self.applier = Applier(SYSTEM_GROUP, self.rows, machines)
        self.applier.initialize([])
        self.apply(bootstrap_record(b"c" * 16, b"salt", 4, 3, NODES, together=False, level=level))

    def apply(self, record: bytes) -> Answer:
        (answer,) = self.applier.apply(encode_entry(0, [record])).answers
        assert answer is not None
        return decode_answer(answer)

    def refusal(self, record: bytes) -> str:
        """The text of a refusal, which must change nothing."""
        before = self.state
        answer = self.apply(record)
        assert answer.code == Code.CONDITION, answer
        assert self.state == before
        return answer.result.decode()

    @property
    def state(self) -> ClusterState:
        """The state, of which only the changes are read. It must equal the state that is read as a whole."""
        assert isinstance(self.machine, SystemMachine)
        self.applier.query(state_query())
        state, changed = self.machine.state, self.machine.changed_groups
        self.machine._reader._dirty_groups = None
        self.applier.query(state_query())
        assert state is not None and state == self.machine.state
        if self.known is not None and changed is not None:
            assert {*(self.known.placements.items() ^ state.placements.items())} <= {
                (group, placed)
                for known in (self.known, state)
                for group, placed in known.placements.items()
                if group in changed
            }
        self.known = state
        return state
