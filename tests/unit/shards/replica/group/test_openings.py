"""Partitions that open on first use. The result of a lookup for one primitive is never used for another."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogEntry, encode_catalog_entry
from quorate.primitives.types.lock.machine import LockMachine
from quorate.primitives.types.map.machine import MapMachine
from quorate.primitives.wire.ids import NodeId, PrimitiveId, Revision, SlotId
from quorate.primitives.wire.records import Command, Open, encode_answer, encode_command
from quorate.router.slots import is_partition_in_slot, slot_of_partition
from quorate.router.wire.frames import HEADER_BYTES, decode_answers
from quorate.shards.engine.jobs.lookups import PartitionLookups
from quorate.shards.replica.group.groups import Groups
from quorate.shards.replica.group.intake import Intake
from quorate.shards.replica.interfaces.requests import Origin
from tests.helpers.led_group import Led

pytestmark = pytest.mark.interpreted

NODE, SLOT, SALT = NodeId(1), SlotId(1), b"salt"


class Stage:
    """A group that leads, and the lookups that its node sends."""

    def __init__(self) -> None:
        led = Led()
        self.driver, self.outbox = led.driver, led.outbox
        self.asked: list[Origin] = []
        shard_map = SimpleNamespace(epoch=lambda slot: 1, group=lambda slot: 9, salt=SALT)
        placement: Any = SimpleNamespace(shard_map=shard_map)
        local_groups = Groups()
        local_groups.all[self.driver.group] = self.driver
        context: Any = SimpleNamespace(cluster=placement, groups=local_groups, outbox=self.outbox)
        self.questions = PartitionLookups(
            context, lambda part, number, group, record: self.asked.append(Origin(NODE, part, number))
        )

    def use(self, revision: int, type: int, partition: int = 0, session: bytes = b"s") -> PrimitiveId:
        """Sends a command for a primitive whose partition is not open here, which starts a lookup."""
        primitive = PrimitiveId(SLOT, Revision(revision))
        command = Command(session * 16, 1, SLOT, 1, 1, 0, primitive, partition, type, 1, (), [], b"")
        self.driver.intake.submit(Origin(NODE, 3, revision), encode_command(command), self.outbox)
        self.questions.take(self.driver)
        return primitive

    def opening(self) -> list[tuple[PrimitiveId, int]]:
        """The primitives that the group is about to open, with their types."""
        return [
            (record.primitive, record.type)
            for _, record, _ in self.driver.intake.proposals
            if isinstance(record, Open)
        ]


@pytest.mark.parametrize("exists", [False, True])
def test_a_lookup_from_a_former_leadership_is_ignored(exists: bool) -> None:
    """Both primitives are in one slot. The group loses and regains its leadership before the first lookup is
    answered."""
    stage = Stage()
    stage.use(70, LockMachine.TYPE)
    stage.driver._on_leadership_lost(stage.outbox)
    second = stage.use(80, MapMachine.TYPE)
    of_former, of_present = stage.asked
    found = encode_catalog_entry(CatalogEntry(Revision(70), LockMachine.TYPE, 0, b"its own"))
    stage.questions.on_answer(of_former, encode_answer(Code.OK if exists else Code.CONDITION, 90, found))
    assert not stage.driver.intake.openings.is_gone(SLOT, second, 0)
    assert not stage.opening()
    found = encode_catalog_entry(CatalogEntry(Revision(80), MapMachine.TYPE, 0, b""))
    stage.questions.on_answer(of_present, encode_answer(Code.OK, 91, found))
    assert stage.opening() == [(second, MapMachine.TYPE)]


def test_a_lookup_without_an_answer_is_repeated() -> None:
    stage = Stage()
    primitive = stage.use(70, LockMachine.TYPE)
    for code in (Code.LOST, Code.UNAVAILABLE, Code.NOT_LEADER):
        stage.questions.on_answer(stage.asked.pop(), encode_answer(code, 0))
        # Then any replica is asked. It may be stale, so its "no" decides nothing.
        stage.questions.on_answer(stage.asked.pop(), encode_answer(Code.CONDITION, 60))
        assert not stage.asked
        stage.questions.tick()
    found = encode_catalog_entry(CatalogEntry(Revision(70), LockMachine.TYPE, 0, b""))
    stage.questions.on_answer(stage.asked.pop(), encode_answer(Code.OK, 91, found))
    assert stage.opening() == [(primitive, LockMachine.TYPE)]


def test_a_partition_that_cannot_be_opened_holds_back_only_its_own_sessions() -> None:
    stage = Stage()
    stage.use(70, LockMachine.TYPE)
    stage.use(80, LockMachine.TYPE)
    other = stage.use(90, LockMachine.TYPE, session=b"o")
    [_, of_other] = stage.asked
    found = encode_catalog_entry(CatalogEntry(Revision(90), LockMachine.TYPE, 0, b""))
    stage.questions.on_answer(of_other, encode_answer(Code.OK, 91, found))
    assert stage.opening() == [(other, LockMachine.TYPE)]


def test_requests_that_the_catalog_does_not_answer_for_are_refused_with_its_group() -> None:
    stage = Stage()
    stage.use(70, LockMachine.TYPE)
    while stage.asked:
        stage.questions.on_answer(stage.asked.pop(), encode_answer(Code.UNAVAILABLE, 0))
        stage.questions.tick()
    assert not stage.driver.intake.openings.parked and not stage.driver.intake.proposals
    [frame] = stage.outbox.take().clients[3]
    [(_, answer)] = decode_answers(frame[HEADER_BYTES:])
    assert answer[0] == Code.WRONG_SLOT and b"group 9," in answer


def test_only_partitions_that_a_primitive_has_are_opened() -> None:
    stage = Stage()
    primitive = stage.use(70, LockMachine.TYPE, partition=3)
    found = encode_answer(
        Code.OK, 91, encode_catalog_entry(CatalogEntry(Revision(70), LockMachine.TYPE, 0, b""))
    )
    stage.questions.on_answer(stage.asked.pop(), found)
    assert not stage.opening()
    assert not stage.driver.intake.openings.parked
    stage.use(70, LockMachine.TYPE, partition=3)
    assert not stage.asked
    stage.use(70, LockMachine.TYPE)
    stage.questions.on_answer(stage.asked.pop(), found)
    assert stage.opening() == [(primitive, LockMachine.TYPE)]


@pytest.mark.parametrize(
    ("partition", "partitions", "is_held"), [(0, 4, True), (3, 4, True), (4, 4, False), (0, 0, False)]
)
def test_a_partitioned_primitive_has_its_partitions_in_their_slots(
    partition: int, partitions: int, is_held: bool
) -> None:
    primitive = PrimitiveId(SlotId(5), Revision(9))
    slot = slot_of_partition(SALT, primitive, partition)
    assert is_partition_in_slot(SALT, slot, primitive, partition, partitions) is is_held
    assert not is_partition_in_slot(SALT, slot + 1, primitive, partition, partitions)


def test_requests_for_many_unknown_partitions_of_a_slot_are_each_retried_once(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Each answer releases one request, and the others keep waiting."""
    stage = Stage()
    submitted = 0
    submit = Intake.submit

    def counted(*arguments: Any) -> None:
        nonlocal submitted
        submitted += 1
        submit(*arguments)

    monkeypatch.setattr(Intake, "submit", counted)
    for revision in range(1, 101):
        stage.use(revision, LockMachine.TYPE)
    while stage.asked:
        stage.questions.on_answer(stage.asked.pop(), encode_answer(Code.CONDITION, 90))
        stage.questions.take(stage.driver)
    assert not stage.driver.intake.openings.parked
    assert submitted <= 300
    assert [origin.request for _, _, origin in stage.driver.intake.proposals] == list(range(1, 101))
