"""Leaders log no call of a user's machine that some node does not have, whether or not the call names it."""

from __future__ import annotations

import pytest

from quorate.bench.verify.workloads.machine import Tally
from quorate.primitives.errors import Code
from quorate.primitives.types.machine.loading import CLASSES
from quorate.primitives.types.machine.machine import MachineMachine, Op, QueryOp
from quorate.primitives.wire.codec import encode_value
from quorate.primitives.wire.operations import Refused
from quorate.primitives.wire.records import CommandBatch, encode_batch
from quorate.shards.replica.group.admission import UNKNOWN, PartitionTable, check_batch, check_machine
from tests.helpers.local_group import EPOCH, OnePrimitive

NAME = Tally.NAME


def test_a_call_without_a_class_needs_the_version_that_runs(monkeypatch: pytest.MonkeyPatch) -> None:
    machine = OnePrimitive("tally", MachineMachine.TYPE)
    session = machine.sessions(1)[0]
    arguments = encode_value([])
    applier, place = machine.group.applier, (machine.slot, machine.primitive, 0)
    assert applier.machine_version(*place) == (NAME, 0)
    machine.do(session, Op.CALL, NAME, 1, "add", body=encode_value([1]))
    assert applier.machine_version(*place) == (NAME, 1)
    table = PartitionTable(lambda primitive: UNKNOWN)
    with pytest.raises(Refused, match=f"not all nodes have version 1 of the machine {NAME}: start each with"):
        check_machine(*applier.machine_version(*place), table)
    table.machines = {NAME: frozenset((1,))}
    check_machine(*applier.machine_version(*place), table)

    monkeypatch.delitem(CLASSES, (NAME, 1))
    answer = machine.group.query(*place, MachineMachine.TYPE, QueryOp.ASK, ["", 0, "total"], arguments)
    assert answer.code == Code.UPGRADE_NEEDED


def test_the_calls_of_a_batch_are_checked_like_others() -> None:
    machine = OnePrimitive("tally", MachineMachine.TYPE)
    args, body = [NAME, 1, "add"], encode_value([1])
    batch = CommandBatch(
        bytes(16),
        1,
        machine.slot,
        EPOCH,
        1,
        0,
        machine.primitive,
        0,
        MachineMachine.TYPE,
        Op.CALL,
        (),
        [args, args],
        [body, body],
    )
    table = PartitionTable(lambda primitive: 0)
    with pytest.raises(Refused, match="not all nodes have version 1 of the machine"):
        check_batch(encode_batch(batch), batch, table)
    table.machines = {NAME: frozenset((1,))}
    check_batch(encode_batch(batch), batch, table)
