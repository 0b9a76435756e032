"""COMMIT_ALL applies the steps of several slots as one command, or changes nothing."""

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.levels import LEVEL_OF_QUICK_COMMITS
from quorate.primitives.wire.attempt_records import RESERVED
from quorate.primitives.wire.ids import CATALOG_ID
from quorate.primitives.wire.records import Type
from quorate.primitives.wire.transaction_records import PartKind, encode_parts
from tests.helpers.local_group import EPOCH, SLOT
from tests.helpers.two_phase_stage import ONE, K, Stage

OWN = SLOT + 1


class TwoSlots(Stage):
    """The primitives are in ``SLOT``. The commands go to the slot ``OWN``, where they only check a name."""

    def __init__(self, level=LEVEL_OF_QUICK_COMMITS):
        super().__init__("map", "counter", level=level)
        self.add = self.part("counter", "ADD", 1)
        self.put = self.part("map", "PUT", K, body=ONE)

    def build(self, *parts, epoch=EPOCH, args=None):
        is_absent = self.add._replace(
            created=(1 << 64) - 1, type=Type.CATALOG, op=CatalogOp.IS_ABSENT, kind=1, args=["", "no", 16]
        )
        first, second = encode_parts(parts), encode_parts([is_absent])
        args = args or [SLOT, epoch, len(first), OWN, EPOCH, len(second)]
        call = CATALOG_ID, CatalogOp.COMMIT_ALL, args, first + second
        return self.group.record(self.alice, *call, type=Type.CATALOG, slot=OWN, acknowledged=0)

    def count(self):
        return int.from_bytes(self.send(self.part("counter", "GET")).result)


def test_a_retry_gets_the_stored_answer():
    stage = TwoSlots()
    record = stage.build(stage.add)
    answer = stage.group.one(record)
    assert answer.code == Code.OK and stage.group.one(record) == answer
    assert stage.count() == 1


def test_reserved_data_in_another_slot_stay_unchanged():
    stage = TwoSlots()
    finish = stage.prepare(stage.put, who=stage.bob)
    answer = stage.group.one(stage.build(stage.add, stage.put))
    assert (answer.code, answer.result, stage.count()) == (Code.WITHDRAWN, RESERVED, 0)
    finish()
    assert stage.group.one(stage.build(stage.add, stage.put)).code == Code.OK


@pytest.mark.parametrize("obstacle", ["epoch", "grant", "missing partition"])
def test_steps_that_need_two_phases_change_nothing(obstacle):
    stage = TwoSlots()
    record = {
        "epoch": lambda: stage.build(stage.add, epoch=EPOCH + 1),
        "grant": lambda: stage.build(stage.add, stage.put._replace(kind=PartKind.GRANT)),
        "missing partition": lambda: stage.build(stage.add, stage.put._replace(created=999)),
    }[obstacle]()
    answer = stage.group.one(record)
    assert (answer.code, answer.result, stage.count()) == (Code.WITHDRAWN, b"", 0)


@pytest.mark.parametrize("args", [[SLOT], [SLOT, EPOCH, 1, OWN, EPOCH, 1], [SLOT, EPOCH, "1", OWN, None, 1]])
def test_malformed_arguments_are_refused(args):
    stage = TwoSlots()
    assert stage.group.one(stage.build(stage.add, args=args)).code == Code.BAD_REQUEST


def test_the_previous_level_answers_as_its_release_does():
    stage = TwoSlots(LEVEL_OF_QUICK_COMMITS - 1)
    answer = stage.group.one(stage.build(stage.add))
    assert (answer.code, answer.result, stage.count()) == (Code.BAD_REQUEST, b"unknown operation", 0)
    assert stage.catalog(CatalogOp.PREPARE, [1, EPOCH, 1, 0, False], [stage.add]).code == Code.BAD_REQUEST
