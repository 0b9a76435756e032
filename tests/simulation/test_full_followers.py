"""A leader with disk space refuses what a majority of its group has no space for."""

from __future__ import annotations

from collections.abc import Coroutine
from typing import Any, Final

import pytest

from quorate.bench.verify.world.clients import SimClient
from quorate.bench.verify.world.clock import Heap, Seed, Trace
from quorate.bench.verify.world.cluster import Cluster
from quorate.bench.verify.world.tasks import Task
from quorate.bench.verify.world.wires import Listener
from quorate.primitives.errors import DiskFull
from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.shards.replica.interfaces.surroundings import Shortage
from quorate.shards.replica.system.orderings import NOPAXOS, RAFT

GROUP: Final = GroupId(1)
REPORTED_MS: Final = 1000
PATIENCE_MS: Final = 30_000


class Stage:
    """One data group with a replica on each node, and a client."""

    def __init__(self, nodes: int, ordering: str) -> None:
        heap, seed = Heap(), Seed(0)
        trace = Trace(heap)
        self._heap: Final = heap
        self.cluster: Final = Cluster(
            heap, trace, seed, nodes=nodes, groups=1, replicas=nodes, ordering=ordering
        )
        listeners: dict[NodeId, Listener] = {}
        self.cluster.on_started = lambda node: listeners.update({node: Listener(self.cluster.up[node])})
        for node in self.cluster.nodes:
            self.cluster.restart(node)
        assert heap.run_until(PATIENCE_MS, self.cluster.has_formed)
        self.client: Final = SimClient(
            number=1,
            heap=heap,
            trace=trace,
            seed=seed,
            cluster=self.cluster,
            listeners=listeners,
            timeout_ms=PATIENCE_MS,
            addresses=[node.client_address for node in self.cluster.initial_cluster.nodes],
        )
        self.users: Final = self.client.map("users")
        self.call(self.users.put("alice", 1))
        self.followers: Final = [
            at for at, one in self.cluster.up.items() if not one.engine.groups[GROUP].leads
        ]

    def set_shortage(self, nodes: list[NodeId], shortage: int) -> None:
        for node in nodes:
            self.cluster.up[node].engine.disk.shortage = shortage
        self._heap.run_until(self._heap.now_ms + REPORTED_MS)

    def crash(self, node: NodeId) -> None:
        """Crashes a node, and waits until the others have noticed."""
        self.cluster.crash(node)
        assert self._heap.run_until(
            self._heap.now_ms + PATIENCE_MS,
            lambda: all(node not in one.engine.forwarding.working_peers for one in self.cluster.up.values()),
        )

    def call(self, call: Coroutine[Any, Any, Any]) -> Any:
        task: Task[Any] = Task(call, lambda task: None)
        self.client.track(task)
        task.start()
        assert self._heap.run_until(self._heap.now_ms + PATIENCE_MS, lambda: task.is_done), "the call hangs"
        if task.error is not None:
            raise task.error
        return task.result


@pytest.mark.long("faults", but_first=True)
@pytest.mark.parametrize("ordering", [RAFT, NOPAXOS])
@pytest.mark.parametrize("nodes", [3, 5])
def test_new_data_needs_a_majority_with_space(nodes: int, ordering: str) -> None:
    stage = Stage(nodes, ordering)
    users, full = stage.users, stage.followers[: nodes // 2 + 1]
    for shortage in (Shortage.SEVERE, Shortage.LOW):
        stage.set_shortage(full[1:], shortage)
        stage.call(users.put("bob", shortage))

    stage.set_shortage(full, Shortage.LOW)
    with pytest.raises(DiskFull, match=f"the disk of node n[{''.join(map(str, full))}] is full"):
        stage.call(users.put("carol", 1))
    assert stage.call(users.remove("bob"))
    stage.call(stage.client.lock("cleaning").acquire())

    stage.set_shortage(full, Shortage.SEVERE)
    for _ in range(2):
        with pytest.raises(DiskFull):
            stage.call(users.remove("alice"))

    stage.set_shortage(full[:1], Shortage.NONE)
    stage.call(users.put("carol", 2))
    assert stage.call(users.get("alice")) == 1


def test_a_voter_that_is_down_has_no_space_to_offer() -> None:
    stage = Stage(3, RAFT)
    down, full = stage.followers
    stage.crash(down)
    stage.set_shortage([full], Shortage.LOW)
    with pytest.raises(DiskFull, match=f"the disk of node n{full} is full"):
        stage.call(stage.users.put("bob", 1))
    assert stage.call(stage.users.remove("alice"))
