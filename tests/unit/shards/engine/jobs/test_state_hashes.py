"""Requests for state hashes: one set of markers is under way at a time, however many clients ask."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from quorate.primitives.errors import Code, ProtocolError
from quorate.primitives.wire.codec import decode_value, pack
from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.primitives.wire.records import encode_answer
from quorate.shards.engine.admin.status import encode_status
from quorate.shards.engine.context import NodeContext
from quorate.shards.engine.jobs.state_hashes import WAITING_MAX, StateHashes
from quorate.shards.replica.group.hashing import StateHash
from quorate.shards.replica.interfaces.requests import NodePart, Origin
from quorate.shards.replica.interfaces.settings import EngineSettings
from quorate.shards.replica.telemetry.counts import Counts


def _to(request: int) -> Origin:
    return Origin(NodeId(1), NodePart.STATE_HASHES, request)


class _Engine:
    """A node with the only replicas of two groups."""

    def __init__(self) -> None:
        info = SimpleNamespace(replicas=((1, NodeId(1)),))
        self.shard_map = SimpleNamespace(version=1, groups={GroupId(0): info, GroupId(1): info})
        self.applying = SimpleNamespace(is_hashing=False)
        self.groups = {GroupId(1): SimpleNamespace(applying=self.applying)}
        self.proposed: list[bytes] = []
        self.requests: list[int] = []
        self.answered: list[tuple[int, int, int, int]] = []

    def send(self, part: int, number: int, group: GroupId, record: bytes) -> None:
        self.proposed.append(record)
        self.requests.append(number)

    def answer_status(self, connection: int, request: int, hashes: list[Any], missing: list[Any]) -> None:
        self.answered.append((connection, request, len(hashes), len(missing)))

    def all_tell(self, hashes: StateHashes, *groups: int, revision: int = 7) -> None:
        """The groups' replicas send their hashes for the last marker."""
        nonce = self.proposed[-1][-28:]
        for group in groups:
            hashes.send(GroupId(group), StateHash(nonce, revision, b"d" * 16, 3))


def _made() -> tuple[_Engine, StateHashes]:
    engine: Any = _Engine()
    context = NodeContext(NodeId(1), b"b" * 16, EngineSettings(), Counts())
    context.cluster.state = SimpleNamespace(shard_map=engine.shard_map)
    context.groups.all.update(engine.groups)
    hashes = StateHashes(context, engine.send, comparisons=None, answer=engine.answer_status)
    return engine, hashes


@pytest.mark.interpreted
def test_requests_that_arrive_meanwhile_share_the_next_markers() -> None:
    engine, hashes = _made()
    hashes.ask(0, 5, 1)
    for connection in (5, 6, 7):
        hashes.ask(1, connection, 2)
    assert len(engine.proposed) == 2
    engine.all_tell(hashes, 0, 1)
    hashes.tick(50)
    assert engine.answered == [(5, 1, 2, 0)]
    assert len(engine.proposed) == 4
    engine.all_tell(hashes, 0, 1)
    hashes.tick(100)
    assert sorted(engine.answered[1:]) == [(5, 2, 2, 0), (6, 2, 2, 0), (7, 2, 2, 0)]
    hashes.tick(150)
    assert len(engine.proposed) == 4


@pytest.mark.interpreted
def test_a_group_that_was_deleted_meanwhile_is_not_waited_for() -> None:
    engine, hashes = _made()
    hashes.ask(0, 5, 1)
    engine.all_tell(hashes, 0)
    del engine.shard_map.groups[GroupId(1)]
    engine.shard_map.version += 1
    hashes.tick(50)
    assert engine.answered == [(5, 1, 1, 0)]


@pytest.mark.interpreted
def test_a_replica_without_a_hash_is_reported_after_the_timeout() -> None:
    engine, hashes = _made()
    hashes.ask(0, 5, 1)
    hashes.ask(0, 5, 2)
    hashes.tick(19_950)
    engine.all_tell(hashes, 1)
    hashes.tick(20_000)  # Another hash has come, so the rest get the full time again.
    hashes.tick(39_999)
    assert engine.answered == []
    hashes.tick(40_000)
    assert engine.answered == [(5, 1, 1, 1)]
    engine.all_tell(hashes, 0, 1)
    hashes.tick(40_050)
    assert engine.answered[1:] == [(5, 2, 2, 0)]


@pytest.mark.interpreted
def test_other_nodes_get_as_long_for_a_large_state_as_this_one_took() -> None:
    engine, hashes = _made()
    hashes.ask(0, 5, 1)
    engine.applying.is_hashing = True
    for now_ms in range(0, 100_001, 1000):
        hashes.tick(now_ms)
    engine.applying.is_hashing = False
    engine.all_tell(hashes, 1)
    hashes.tick(100_050)
    hashes.tick(200_000)
    assert engine.answered == []
    hashes.tick(200_100)
    assert engine.answered == [(5, 1, 1, 1)]


@pytest.mark.interpreted
def test_only_refused_markers_are_proposed_again() -> None:
    engine, hashes = _made()
    hashes.ask(0, 5, 1)
    refused, taken = engine.requests
    hashes.on_answer(_to(refused), encode_answer(Code.NOT_LEADER, 0))
    hashes.on_answer(_to(taken), encode_answer(Code.OK, 7))
    hashes.tick(50)
    hashes.tick(100)
    assert engine.requests == [refused, taken, refused]
    assert engine.proposed[2] == engine.proposed[0]
    engine.all_tell(hashes, 0, 1)
    hashes.on_answer(_to(refused), encode_answer(Code.LOST, 0))
    hashes.tick(150)
    assert engine.answered == [(5, 1, 2, 0)]
    hashes.on_answer(_to(refused), encode_answer(Code.LOST, 0))  # The request is answered already.
    hashes.tick(200)
    assert len(engine.requests) == 3


@pytest.mark.interpreted
def test_the_later_of_two_markers_counts() -> None:
    engine, hashes = _made()
    engine.shard_map.groups = {GroupId(1): SimpleNamespace(replicas=((1, NodeId(1)), (2, NodeId(2))))}
    hashes.ask(0, 5, 1)
    nonce = engine.proposed[-1][-28:]
    engine.all_tell(hashes, 1, revision=7)
    hashes.on_section(0, NodeId(2), pack([nonce, 1, 2, 9, b"e" * 16, 3]))
    hashes.tick(50)
    assert engine.answered == []  # Hashes at revisions 7 and 9 cannot be compared.
    engine.all_tell(hashes, 1, revision=7)
    hashes.tick(100)
    assert engine.answered == []
    engine.all_tell(hashes, 1, revision=9)
    hashes.tick(150)
    assert engine.answered == [(5, 1, 2, 0)]


@pytest.mark.interpreted
def test_a_node_that_reconnects_is_asked_for_its_missing_hash_again() -> None:
    engine, hashes = _made()
    engine.shard_map.groups = {GroupId(1): SimpleNamespace(replicas=((1, NodeId(1)), (2, NodeId(2))))}
    hashes.ask(0, 5, 1)
    (first,) = engine.requests
    nonce = engine.proposed[-1][-28:]
    engine.all_tell(hashes, 1, revision=7)
    hashes.peer_up(NodeId(3))  # It has no replica of the group.
    hashes.tick(50)
    assert engine.requests == [first]
    hashes.peer_up(NodeId(2))
    hashes.tick(100)
    assert engine.requests == [first, first]
    engine.all_tell(hashes, 1, revision=9)
    hashes.on_section(0, NodeId(2), pack([nonce, 1, 2, 9, b"d" * 16, 3]))
    hashes.peer_up(NodeId(2))
    hashes.tick(150)
    assert engine.answered == [(5, 1, 2, 0)]
    assert len(engine.requests) == 2


@pytest.mark.interpreted
def test_a_client_with_too_many_waiting_requests_is_refused() -> None:
    engine, hashes = _made()
    hashes.ask(0, 5, 0)
    for request in range(WAITING_MAX):
        hashes.ask(0, 5, 1 + request)
    with pytest.raises(ProtocolError):
        hashes.ask(0, 5, 99)
    hashes.ask(0, 6, 1)
    assert len(engine.proposed) == 2


@pytest.mark.interpreted
@pytest.mark.parametrize(
    "fields",
    [[], [b"", 1, 2, 3, b"d" * 16, 1], [b"n" * 27, 1, 2, 3, b"d" * 16, 1], [b"n" * 28, 1, 2, 3, "d", 1], [1]],
)
def test_a_malformed_hash_raises_a_protocol_error(fields: list[object]) -> None:
    _, hashes = _made()
    for payload in (pack(fields), b"\xff", b""):
        with pytest.raises(ProtocolError):
            hashes.on_section(0, NodeId(2), payload)


def test_hashes_that_do_not_fit_into_an_answer_are_counted() -> None:
    row = {"group": 1, "node": 1, "revision": 7, "hash": "ab" * 16, "rows": 5}
    status = {"node": 1, "groups": [], "hashes": [row] * 20_000, "hashes_missing": []}
    answer = decode_value(encode_status(status))
    assert answer["hashes_left_out"] == 20_000 - len(answer["hashes"]) > 0
    assert answer["hashes"] and answer["hashes_missing"] == []
    few = {**status, "hashes": [row] * 3}
    assert decode_value(encode_status(few)) == few
