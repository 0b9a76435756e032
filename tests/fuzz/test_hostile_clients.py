"""Expensive requests of one client: other clients are served meanwhile, and memory stays limited."""

from __future__ import annotations

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.types.map.machine import MapMachine, Op, QueryOp
from quorate.primitives.wire.codec import encode_key, encode_value
from quorate.primitives.wire.records import Query, Read, Register, encode_query, encode_register
from quorate.router.wire.frames import HEADER_BYTES, FrameKind, encode_control, encode_requests
from quorate.shards.engine.jobs.deletions import DELETIONS_MAX
from quorate.shards.replica.group.reads import ANSWER_BYTES_PER_ROUND
from tests.fuzz.asking import GROUP, ID, Asking


@pytest.mark.cluster
def test_large_answers_of_many_reads_are_made_a_part_at_a_time() -> None:
    stage = Asking()
    primitive = stage.create(MapMachine.TYPE)
    key, value = encode_key("k"), encode_value(bytes(200_000))
    [put] = stage.ask([stage.command(primitive, MapMachine.TYPE, Op.PUT, [key], value)])
    assert put.code == Code.OK
    for read in (Read.LINEARIZABLE, Read.SEQUENTIAL):
        query = Query(primitive.slot, 1, primitive, 0, MapMachine.TYPE, QueryOp.GET, read, 0, [key], b"")
        stage.largest = 0
        answers = stage.ask([encode_query(query)] * 50)
        assert all(answer.code == Code.OK and len(answer.result) >= len(value) for answer in answers)
        assert stage.largest < ANSWER_BYTES_PER_ROUND + 2 * len(value)


def test_many_deletions_are_carried_out_some_at_a_time() -> None:
    stage = Asking()
    names = [f"m{number}" for number in range(3 * DELETIONS_MAX)]
    stage.ask([stage.names(CatalogOp.CREATE, name, 4) for name in names])
    request = encode_requests(
        [(at, GROUP, stage.names(CatalogOp.DELETE, name, 0)) for at, name in enumerate(names)]
    )
    stage.frame(FrameKind.OPS, request[HEADER_BYTES:])
    most, deletions = 0, stage.node.engine._jobs.deletions
    for _ in range(3000):
        stage.run(10)
        most = max(most, len(deletions._deletions))
    assert DELETIONS_MAX // 2 < most <= DELETIONS_MAX
    assert not deletions._deletions
    answers = stage.ask([stage.names(CatalogOp.CREATE, name, 5) for name in names])
    assert {answer.code for answer in answers} == {Code.OK}


@pytest.mark.parametrize("is_own", [True, False])
def test_a_keepalive_with_the_id_of_another_session_keeps_none_alive(is_own: bool) -> None:
    stage = Asking()
    [answer] = stage.ask([encode_register(Register(b"t" * 16, 1, 5000))])
    number = int(answer.revision)
    for keepalive in range(20):
        items = [keepalive, b"t" * 16 if is_own else ID, [[GROUP, number]]]
        stage.frame(FrameKind.KEEPALIVE, encode_control(FrameKind.KEEPALIVE, items)[HEADER_BYTES:])
        stage.run(500)
    assert (stage.node.engine.groups[GROUP].applier.session(number) is not None) is is_own
