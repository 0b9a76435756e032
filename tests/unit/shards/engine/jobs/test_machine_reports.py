"""A leader logs the checkpoint of a digest row, whose timer would otherwise repeat forever."""

from __future__ import annotations

from quorate.primitives.host.user_machines.digest_rows import CHECK_MS
from quorate.primitives.wire.ids import PrimitiveId
from quorate.primitives.wire.records import Compare, Open, Type, decode_entry, decode_record, encode_open
from quorate.shards.replica.interfaces.requests import NO_REPLY
from quorate.shards.replica.messages.outbox import Outbox
from tests.fuzz.asking import GROUP, Asking


def test_a_checkpoint_is_logged_once():
    stage = Asking()
    driver = stage.node.engine.groups[GROUP]
    _, slot = stage.name("machine")
    record = Open(slot, PrimitiveId(slot, 1), 0, Type.MACHINE, 0, b"Tally")
    driver.intake.propose(encode_open(record), record, NO_REPLY, Outbox(stage.node.engine.node, 0))
    stage.create(Type.MACHINE)  # The request makes the node run a round.
    stage.run(5 * CHECK_MS)
    entries = driver.log.entries(driver.log.first_index(), driver.log.last_index() + 1, 1 << 30)
    records = [decode_record(part) for entry in entries if entry.data for part in decode_entry(entry.data)[1]]
    assert [len(one.digests) for one in records if isinstance(one, Compare)] == [1]
