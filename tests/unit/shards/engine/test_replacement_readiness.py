"""A node that replaces a lost one waits for its replicas, unless the wait could never end."""

from __future__ import annotations

import pytest

from quorate.router.shardmap import SLOTS, NodeInfo, ShardMap
from quorate.shards.engine.health.readiness import find_groups_awaiting_replica
from quorate.shards.replica.system.state import ClusterState, Member, NodeState, PlacedReplica, ReplicaRole

LOST = ["a.1", "a+2", "x"]
NAMES = [*LOST, "a", "b", "c", "d", "spare"]


@pytest.mark.parametrize(
    ("voters", "leaving", "waiting"),
    [
        pytest.param("a.1 b c", "", "a", id="not planned yet"),
        pytest.param("a b c", "a.1", "a", id="being copied"),
        pytest.param("d b c", "a.1", "a", id="being copied elsewhere"),
        pytest.param("a+2 b c", "", "a", id="further process"),
        pytest.param("x b c", "", "spare", id="another name"),
        pytest.param("a b c", "", "", id="complete"),
        pytest.param("a.1 a b c d", "", "", id="needs another host"),
        pytest.param("a.1 x b", "", "", id="no majority"),
        pytest.param("a", "a+2", "", id="only copy lost"),
    ],
)
def test_only_the_successor_waits_for_a_lost_replica(voters, leaving, waiting):
    ids = {name: number for number, name in enumerate(NAMES, 1)}
    nodes = {node: NodeInfo(node, name, "", "", b"") for name, node in ids.items()}
    members = {node: Member(node) for node in nodes}
    members |= {ids[name]: Member(ids[name], NodeState.LOST) for name in LOST}
    members[ids["spare"]] = Member(ids["spare"], takes_over=ids["x"])
    replicas = [PlacedReplica(ids[name], ids[name]) for name in voters.split()]
    replicas += [PlacedReplica(ids[name], ids[name], ReplicaRole.LEAVING) for name in leaving.split()]
    shard_map = ShardMap(1, b"", b"", nodes, {}, [1] * SLOTS, [1] * SLOTS)
    state = ClusterState(shard_map, 2, members, {1: tuple(replicas)}, {}, 10, 2, 1, 1, {}, {})
    assert [name for name in NAMES if find_groups_awaiting_replica(state, ids[name])] == waiting.split()
