"""Reservations end offline even in slots that are moving."""

from __future__ import annotations

from quorate.primitives.wire.records import Move, MoveStep, encode_move, encode_slots
from quorate.shards.node.offline.reservations import settle
from tests.helpers.local_group import EPOCH, SLOT
from tests.helpers.two_phase_stage import ONE, TWO, K, Stage


def test_a_frozen_slot_stays_frozen_and_its_parked_expiry_spares_the_committed_value():
    stage = Stage("map")
    group = stage.group
    stage.send(stage.part("map", "PUT", K, 100, 0, 0, body=ONE))
    stage.prepare(stage.part("map", "PUT", K, body=TWO))
    group.one(encode_move(Move(MoveStep.FREEZE, 7, 3, 0, encode_slots({SLOT: EPOCH}))))
    group.advance(200)
    frozen = dict(group.applier.slots.frozen)
    settle(group.applier, set(group.applier.reserved_slots[SLOT].held))
    assert frozen and group.applier.slots.frozen == frozen
    group.one(encode_move(Move(MoveStep.THAW, 7, 3, 0, b"")))
    assert not stage.leftovers()
    assert stage.send(stage.part("map", "GET", K)).result.endswith(TWO)
