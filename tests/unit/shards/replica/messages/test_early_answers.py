"""Answers may leave before a round ends, unless the node serves watches: events go before answers."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from quorate.bench.load.micro.rounds import NODES, ThreeNodes
from quorate.bench.load.micro.steps import GROUP, SLOT, SingleNode
from quorate.primitives.types.map.machine import MapMachine
from quorate.primitives.wire.ids import GroupId
from quorate.router.wire.frames import HEADER_BYTES, FrameKind, decode_answers, encode_requests
from quorate.router.wire.watchframes import FROM_NOW, WatchRequest, encode_watch
from quorate.shards.engine.access.audit import Caller
from quorate.shards.replica.interfaces.effects import Effects

pytestmark = pytest.mark.slow

MANY = 200


def _ask(node: SingleNode, records: Sequence[bytes], first: int) -> tuple[list[int], list[int]]:
    """Returns the requests answered before the end of a round, and those answered at its end."""
    early: list[int] = []
    late: list[int] = []
    requests = [(first + n, GROUP, record) for n, record in enumerate(records)]
    node.engine.client_frame(1, FrameKind.OPS, encode_requests(requests)[HEADER_BYTES:])
    for _ in range(8):
        effects = node.round(lambda given: early.extend(_answered(given)))
        late += _answered(effects)
    assert sorted(early + late) == [request for request, _, _ in requests]
    return early, late


def _answered(effects: Effects) -> list[int]:
    frames = [frame for frame in effects.clients.get(1, []) if frame[4] == FrameKind.ANSWERS]
    return [request for frame in frames for request, _ in decode_answers(frame[HEADER_BYTES:])]


def test_many_answers_leave_before_the_round_ends_unless_the_node_serves_watches() -> None:
    node = SingleNode()
    session = node.session()
    records = session.encode_puts(2 * MANY)
    early, late = _ask(node, records[:MANY], 10_000)
    assert len(early) >= MANY // 2 and len(late) < MANY // 2
    request = WatchRequest(1, GROUP, SLOT, 1, *session.map, 0, MapMachine.TYPE, FROM_NOW, 0, b"", 1 << 20)
    node.engine.client_opened(2, Caller("test"))
    node.engine.client_frame(2, FrameKind.WATCH, encode_watch(request)[HEADER_BYTES:])
    early, late = _ask(node, records[MANY:], 20_000)
    assert not early and len(late) == MANY


@pytest.mark.parametrize("groups", [1, 2, 4, 8])
def test_more_answering_groups_mean_more_answers_in_each_early_batch(
    groups: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    three = ThreeNodes()
    each = 256 // groups
    records = [
        (GroupId(n + 1), record) for n in range(groups) for record in three.sessions[n].encode_puts(each)
    ]
    leader = three.nodes[NODES[0]]
    sizes: list[int] = []
    carry_out = leader._handle_effects

    def count(effects: Effects) -> None:
        if answered := _answered(effects):
            sizes.append(len(answered))
        carry_out(effects)

    monkeypatch.setattr(leader, "_handle_effects", count)
    three.put(records)
    for _ in range(8):
        three.turn()
    assert sizes == [64 * min(groups, 4)] * (4 // min(groups, 4))
