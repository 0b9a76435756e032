"""Clients' frames are checked before they reach a group. A node that cannot do so yet has them sent again."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from quorate.bench.verify.world.disk import Disk, SimStore
from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import lookup_query
from quorate.primitives.wire.ids import SYSTEM_GROUP, NodeId, SlotId
from quorate.primitives.wire.records import decode_answer, encode_query
from quorate.router.shardmap import NodeInfo
from quorate.router.wire.frames import FrameKind, decode_answers, encode_control, encode_requests
from quorate.shards.engine.access.audit import Caller
from quorate.shards.engine.engine import Engine
from quorate.shards.replica.interfaces.settings import EngineSettings
from quorate.shards.replica.system.placement import InitialCluster
from tests.helpers.stepped_engines import Clock

SESSION = b"s" * 16
HEADER_BYTES = 8
CLIENT = 7


def engine_with_a_client(clock: Clock) -> Engine:
    """A node without a cluster, to which a client is connected."""
    node = NodeId(1)
    engine = Engine(
        node=node,
        boot_id=bytes(16),
        store=SimStore(Disk()),
        clock=clock,
        random=Random(1),
        settings=EngineSettings(),
    )
    engine.start()
    engine.client_opened(CLIENT, Caller("test"))
    return engine


@pytest.mark.parametrize(
    ("kind", "items"),
    [
        (FrameKind.KEEPALIVE, [[], SESSION, []]),
        (FrameKind.KEEPALIVE, [{}, SESSION, [[1, 2]]]),
        (FrameKind.KEEPALIVE, [-1, SESSION, []]),
        (FrameKind.KEEPALIVE, [1, "text", []]),
        (FrameKind.KEEPALIVE, [1, [], [[1, 2]]]),
        (FrameKind.KEEPALIVE, [1, SESSION, [[[], 2]]]),
        (FrameKind.KEEPALIVE, [1, SESSION, [[1, None]]]),
        (FrameKind.KEEPALIVE, [1, SESSION, [[1, 2, 3]]]),
        (FrameKind.KEEPALIVE, [1, SESSION, {1: 2}]),
        (FrameKind.KEEPALIVE, [1, SESSION, [[True, 1.5]]]),
        (FrameKind.KEEPALIVE, [1]),
        (FrameKind.STATUS_REQUEST, [[], True]),
        (FrameKind.STATUS_REQUEST, [{}, False]),
        (FrameKind.STATUS_REQUEST, [1, 7]),
        (FrameKind.STATUS_REQUEST, [None, True]),
        (FrameKind.STATUS_REQUEST, []),
    ],
    ids=repr,
)
def test_a_malformed_envelope_is_refused(kind: int, items: list[Any]) -> None:
    engine = engine_with_a_client(Clock())
    engine.client_frame(CLIENT, kind, encode_control(kind, items)[HEADER_BYTES:])
    effects = engine.round()
    assert [frame[4] for frame in effects.clients[CLIENT]] == [FrameKind.REFUSED]
    assert effects.close == [CLIENT]


def test_a_leader_that_does_not_know_the_cluster_yet_has_requests_sent_again() -> None:
    """It knows neither where names belong nor what the other nodes understand."""
    clock = Clock()
    engine = engine_with_a_client(clock)
    engine.form(InitialCluster((NodeInfo(NodeId(1), "n1", "c1:1", "p1:1", bytes(16)),), 1, 1))
    while not engine.groups[SYSTEM_GROUP].leads:
        clock.now_ms += 10
        engine.round()
    assert engine.cluster is None
    record = encode_query(lookup_query(SlotId(5), 1, "", "name"))
    requests = encode_requests([(1, SYSTEM_GROUP, record)])
    engine.client_frame(CLIENT, FrameKind.OPS, requests[HEADER_BYTES:])
    (frame,) = engine.round().clients[CLIENT]
    ((_, answer),) = decode_answers(frame[HEADER_BYTES:])
    assert decode_answer(answer).code == Code.UNAVAILABLE
