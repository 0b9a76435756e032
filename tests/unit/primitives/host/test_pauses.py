"""A group's decision rows stay the same while a backup pauses it."""

from __future__ import annotations

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.wire.attempt_records import NodeOp, attempt_id, encode_node_record
from tests.helpers.local_group import EPOCH
from tests.helpers.two_phase_stage import Stage


def test_nothing_is_decided_or_forgotten_until_the_last_pause_ends():
    stage = Stage("counter")
    group, add = stage.group, stage.part("counter", "ADD", 1)

    def commit_and_forget():
        committed = stage.catalog(CatalogOp.COMMIT, [1, EPOCH, 1, 0], [add])
        return committed.code, stage.node(NodeOp.FORGET, body=attempt_id(stage.alice.id, 1)).code

    group.one(encode_node_record(NodeOp.PAUSE, [b"dies", 100]))
    group.one(encode_node_record(NodeOp.PAUSE, [b"lives", 1000]))
    group.reload()
    group.advance(200)
    assert group.one(encode_node_record(NodeOp.RESUME, [b"dies"])).code == Code.CONDITION
    assert commit_and_forget() == (Code.OUT_OF_ORDER, Code.CONDITION)
    assert stage.send(add).code == Code.OK
    assert group.one(encode_node_record(NodeOp.RESUME, [b"lives"])).code == Code.OK
    assert commit_and_forget() == (Code.OK, Code.OK)
