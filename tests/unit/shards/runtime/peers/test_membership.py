"""Which peers a node accepts once its cluster has formed."""

from __future__ import annotations

import pytest

from quorate.primitives.errors import ProtocolError
from quorate.primitives.levels import LEVEL
from quorate.primitives.wire.ids import SYSTEM_GROUP, NodeId
from quorate.raftgroup.types import ReplicaId
from quorate.shards.node.platform import SystemClock
from quorate.shards.replica.system.levels import OWN_LEVELS, Levels
from quorate.shards.replica.system.records import (
    admit_record,
    forget_node_record,
    member_record,
    placement_record,
    setting_record,
)
from quorate.shards.replica.system.state import NodeState, Setting
from quorate.shards.runtime.peers.bootstrap import JoinedMember
from quorate.shards.runtime.peers.handshake import Hello, Purpose, RefusalCode
from quorate.shards.runtime.peers.membership import (
    JoinRequest,
    build_admission,
    decode_admission,
    decode_join_request,
    encode_admission,
    encode_join_request,
    find_join_refusal,
    find_member_refusal,
    find_name_reuse_refusal,
)
from quorate.shards.runtime.peers.peers import Peers
from tests.helpers.cluster_state import NEW, Cluster
from tests.helpers.fake_engine import HELLO, FakeEngine


def hello(node: int, name: str, store_id: bytes, levels: Levels = OWN_LEVELS) -> Hello:
    return HELLO._replace(node=node, name=name, store_id=store_id, levels=levels)


def code(cluster: Cluster, theirs: Hello) -> str | None:
    refusal = find_member_refusal(cluster.state, theirs)
    return None if refusal is None else refusal.code


def test_a_removed_node_is_told_so_and_one_that_is_newer_than_the_state_is_accepted() -> None:
    cluster = Cluster()
    new = hello(4, "n4", b"4" * 16)
    assert code(cluster, new) is None  # Another node has admitted it, and this one does not know yet.
    cluster.apply(admit_record(*NEW))
    assert code(cluster, new) is None
    placed = cluster.state.placements[SYSTEM_GROUP]
    cluster.apply(placement_record(SYSTEM_GROUP, placed, placed[:-1]))
    cluster.apply(forget_node_record(NodeId(4)))
    assert code(cluster, new) == RefusalCode.REMOVED


def test_a_peer_with_another_store_or_an_old_program_is_refused() -> None:
    cluster = Cluster()
    assert code(cluster, hello(2, "n2", b"\2" * 16)) is None
    assert code(cluster, hello(2, "n2", b"?" * 16)) == RefusalCode.DISCONNECT
    assert code(cluster, hello(2, "n2", b"\2" * 16, Levels(1, 15))) == RefusalCode.UPGRADE


def test_a_cluster_that_has_not_formed_admits_no_node() -> None:
    unformed = find_join_refusal(None, hello(0, "n4", b"4" * 16))
    assert unformed is not None and unformed.code == RefusalCode.DISCONNECT


def test_frames_about_joining_are_checked() -> None:
    request = JoinRequest("c:1", "p:1", True, (("rack", "7"), ("zone", "a")))
    assert decode_join_request(encode_join_request(request)) == request
    admitted = build_admission(Cluster().state, NodeId(4), ReplicaId(17))
    assert decode_admission(encode_admission(admitted)) == admitted
    for decode in (decode_join_request, decode_admission):
        for payload in (b"", b"\x80", encode_join_request(request) + b"x", encode_join_request(request)[:-3]):
            with pytest.raises(ProtocolError):
                decode(payload)


def test_a_node_keeps_its_id_while_it_replays_the_time_of_an_earlier_node_with_its_name() -> None:
    cluster, engine = Cluster(), FakeEngine()
    cluster.apply(admit_record(*NEW))
    peers = Peers(
        JoinedMember("n4", b"5" * 16, "client:1", "peer:1", b"c" * 16),
        engine,
        name="n4",
        store_id=b"5" * 16,
        boot_id=bytes(16),
        node_ids={"n4": NodeId(5)},
        clock=SystemClock(),
        wake=engine.wake,
    )
    peers.on_cluster_change(cluster.state)
    assert peers.build_hello(Purpose.CARRY, "n1").node == 5


async def test_a_member_that_has_missed_a_removal_does_not_admit_the_removed_node_anew() -> None:
    cluster, engine = Cluster(), FakeEngine()
    cluster.apply(admit_record(*NEW))
    engine.cluster = cluster.state
    placed = cluster.state.placements[SYSTEM_GROUP]
    cluster.apply(placement_record(SYSTEM_GROUP, placed, placed[:-1]))
    cluster.apply(forget_node_record(NodeId(4)))

    def propose(record, answered) -> None:
        answer = cluster.apply(record)
        answered(answer.code, answer.result)

    engine.propose, before = propose, cluster.state
    peers = Peers(
        JoinedMember("n1", b"\1" * 16, "client:1", "peer:1", b"c" * 16),
        engine,
        name="n1",
        store_id=b"\1" * 16,
        boot_id=bytes(16),
        node_ids={"n1": NodeId(1)},
        clock=SystemClock(),
        wake=engine.wake,
    )
    admitted = await peers.admit(hello(4, "n4", b"4" * 16), JoinRequest(NEW[1], NEW[2], False, ()))
    assert (admitted.node, admitted.replica) == (4, placed[-1].replica)
    assert cluster.state == before


def lost(*nodes: int) -> Cluster:
    cluster = Cluster(level=LEVEL)
    for node in nodes:
        member = cluster.state.members[NodeId(node)]
        cluster.apply(member_record(member, member._replace(state=NodeState.LOST)))
    return cluster


@pytest.mark.parametrize(
    ("up", "accepted", "remedy"),
    [
        ({1, 2}, [], None),
        ({1, 2, 3}, [], None),
        ({1, 3}, [], "it is running"),
        ({1, 3}, [3], "it is running"),
        ({1}, [], "--accept-loss"),
        ({1}, [2], "--accept-loss"),
        ({1}, [3], None),
    ],
)
def test_a_new_node_waits_for_a_name_while_a_group_needs_the_node_that_has_it(
    up: set[NodeId], accepted: list[int], remedy: str | None
) -> None:
    cluster = lost(3)
    cluster.apply(setting_record(Setting.LOSS_ACCEPTED, accepted))
    refusal = find_name_reuse_refusal(cluster.state, hello(0, "n3", b"4" * 16), up)
    if remedy is None:
        assert refusal is None
    else:
        assert refusal is not None
        assert (refusal.code, remedy in refusal.text) == (RefusalCode.DISCONNECT, True)


@pytest.mark.parametrize("theirs", [hello(3, "n3", b"\3" * 16), hello(0, "n4", b"4" * 16)])
def test_neither_the_lost_node_itself_nor_another_name_waits(theirs: Hello) -> None:
    assert find_name_reuse_refusal(lost(3).state, theirs, {NodeId(1)}) is None
