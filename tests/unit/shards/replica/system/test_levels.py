"""Feature levels: what nodes tell each other, and when the cluster's level can be raised."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from quorate.primitives.levels import LEVEL, LEVEL_MIN
from quorate.primitives.wire.codec import pack
from quorate.primitives.wire.ids import SLOTS, SYSTEM_GROUP, NodeId
from quorate.router.shardmap import NodeInfo, ShardMap
from quorate.shards.engine.engine import Engine
from quorate.shards.replica.messages.wire import PeerFrameKind, encode_peer_frame
from quorate.shards.replica.system.levels import OWN_LEVELS, Levels, find_upgrade_obstacle
from quorate.shards.replica.system.placement import LEVEL_UNKNOWN
from quorate.shards.replica.system.state import Member, NodeState
from quorate.shards.runtime.peers.handshake import (
    Refusal,
    RefusalCode,
    decode_hello,
    encode_hello,
    explain_refusal,
)
from tests.helpers.fake_engine import HELLO
from tests.helpers.stepped_engines import Engines


def obstacle(states: dict[int, int], levels: dict[int, Levels], level: int) -> str:
    """What keeps the level from being raised, as node 1 sees it. ``levels``: those of the connected nodes."""
    nodes = {NodeId(node): NodeInfo(NodeId(node), f"n{node}", "", "", b"") for node in states}
    shard_map = ShardMap(1, bytes(16), b"", nodes, {}, [1] * SLOTS, [1] * SLOTS)
    members = {NodeId(node): Member(NodeId(node), state) for node, state in states.items()}
    cluster: Any = SimpleNamespace(shard_map=shard_map, members=members)
    connected = {NodeId(node): known for node, known in levels.items()}
    return find_upgrade_obstacle(cluster, NodeId(1), connected, level)


def test_a_hello_tells_levels_and_node_id_and_one_without_them_is_too_old() -> None:
    payload = encode_hello(PeerFrameKind.HELLO, HELLO)[8:]
    assert decode_hello(payload) == HELLO
    former: list[Any] = [*HELLO[:7]]
    assert decode_hello(pack(former)) == HELLO._replace(levels=Levels(1, 1), node=0)
    for extra in ([1, 3], [[1], 3], [[1, "2"], 3], [[1, 2], -1]):
        with pytest.raises(Exception, match="malformed levels"):
            decode_hello(encode_peer_frame(PeerFrameKind.HELLO, pack([*former, *extra]))[8:])


def test_only_a_later_release_can_tell_this_node_to_upgrade() -> None:
    refusal = Refusal(RefusalCode.UPGRADE, "n1 runs a release that does not know the cluster's level")
    assert explain_refusal(refusal, "n2", Levels(LEVEL, LEVEL + 1)) == refusal
    assert explain_refusal(refusal, "n2", None) == refusal
    assert explain_refusal(refusal, "n2", Levels(1, LEVEL - 1)).code == RefusalCode.PEER_TOO_OLD


@pytest.mark.parametrize(("learned", "level"), [(LEVEL, LEVEL), (LEVEL_UNKNOWN, LEVEL_MIN)])
def test_the_first_leader_waits_for_the_levels_of_all_initial_members(learned: int, level: int) -> None:
    class Unknown(Engines):
        def enter(self, engine: Engine) -> None:
            engine.form(self._founding._replace(level=LEVEL_UNKNOWN))

    engines = Unknown()
    (leader,) = (engine for engine in engines.up.values() if engine.groups[SYSTEM_GROUP].leads)
    assert leader.cluster is None
    for engine in engines.up.values():
        engine.form(engines._founding._replace(level=learned))
    engines.run(15_000)
    assert [engine.cluster and engine.cluster.level for engine in engines.up.values()] == [level] * 3


@pytest.mark.interpreted
def test_the_level_can_be_raised_once_every_node_is_connected_and_knows_it() -> None:
    active, lost = NodeState.ACTIVE, NodeState.LOST
    states = {1: active, 2: active, 3: active}
    assert "n3 is not connected" in obstacle(states, {2: OWN_LEVELS}, LEVEL)
    levels = {2: OWN_LEVELS, 3: Levels(1, LEVEL - 1)}
    assert f"n3 runs a release that does not know level {LEVEL}" in obstacle(states, levels, LEVEL)
    assert not obstacle(states, {2: OWN_LEVELS, 3: OWN_LEVELS}, LEVEL)
    assert not obstacle({**states, 3: lost}, {2: OWN_LEVELS}, LEVEL)
    assert f"not {LEVEL + 1}" in obstacle(states, {}, LEVEL + 1)
