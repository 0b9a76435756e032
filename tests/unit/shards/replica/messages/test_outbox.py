"""What a round sends."""

from __future__ import annotations

from quorate.primitives.errors import Code
from quorate.primitives.wire.ids import NodeId
from quorate.primitives.wire.records import encode_answer
from quorate.shards.replica.interfaces.requests import Origin
from quorate.shards.replica.messages.outbox import Outbox


def test_an_answer_for_the_node_itself_outlives_the_round() -> None:
    outbox = Outbox(NodeId(1), 64)
    origin, answer = Origin(NodeId(1), -1, 7), encode_answer(Code.OK, 3)
    outbox.answer(origin, answer)
    assert not outbox.take().clients
    assert outbox.internal == [(origin, answer)], "only the engine takes it"
