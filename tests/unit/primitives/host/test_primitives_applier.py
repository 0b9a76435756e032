"""What an applier does with entries beyond sessions' numbers: revisions, log time, slots, failures."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from quorate.primitives.errors import Code, InvariantViolation
from quorate.primitives.host.applier import INCARNATION_SHIFT, Applier, ApplierLimits
from quorate.primitives.host.rows.layout import INTERNAL_ID, HostTable, host_prefix
from quorate.primitives.replicated.machine import OK, Context, Machine, Result, View
from quorate.primitives.wire.ids import CATALOG_ID, GROUP_SLOT, GroupId, PrimitiveId, Revision, SlotId
from quorate.primitives.wire.records import (
    U64,
    BadRecord,
    Internal,
    Marker,
    Type,
    decode_answer,
    decode_record,
    encode_entry,
    encode_internal,
    encode_marker,
)
from tests.helpers.local_group import SLOT, MemoryRows, small_group
from tests.helpers.probe import Op, Probe, code_of, data_of, probed

PROBE = Probe.TYPE


# -- revisions, log time -------------------------------------------------------------------------------------


def test_every_record_uses_one_revision_and_queries_use_none() -> None:
    group, who, probe = probed()
    before = group.applier.revision
    group.entry(
        group.record(who, probe, Op.PUT, [b"k", b"v"], type=PROBE),
        group.record(who, probe, Op.PUT, [b"k", b"v"], type=PROBE, sequence=99),
        encode_marker(Marker(b"nonce")),
    )
    data_of(group, probe)
    assert group.applier.revision == before + 3
    assert group.applied.markers == [(b"nonce", before + 3)]


def test_revisions_begin_with_the_incarnation() -> None:
    applier = Applier(GroupId(1), MemoryRows(), {})
    applier.initialize([SLOT], incarnation=3)
    assert applier.revision == 3 << INCARNATION_SHIFT


def test_log_time_comes_from_the_entry_and_never_decreases() -> None:
    group = small_group({})
    for time_ms, expected_ms in ((5000, 5000), (4000, 5000), (6000, 6000)):
        group.applier.apply(encode_entry(time_ms, []))
        assert group.applier.log_time_ms == expected_ms
        group.reload()
        assert group.applier.log_time_ms == expected_ms


def test_decoded_and_encoded_records_give_the_same_state() -> None:
    groups = [probed() for _ in range(2)]
    for at, (group, who, probe) in enumerate(groups):
        record = group.record(who, probe, Op.PUT, [b"k", b"v"], type=PROBE)
        data = encode_entry(2000, [record])
        group.applied = group.applier.apply(data, [decode_record(record)] if at else None)
    assert groups[0][0].applied == groups[1][0].applied
    assert groups[0][0].state() == groups[1][0].state()


def test_an_entry_with_a_bad_record_changes_nothing() -> None:
    group, who, probe = probed()
    before = group.applier.revision
    record = group.record(who, probe, Op.PUT, [b"k", b"v"], type=PROBE)
    for bad in (b"", b"\xff", b"\x01short", record[:60]):
        with pytest.raises(BadRecord):
            group.applier.apply(encode_entry(9000, [record, bad]))
    assert group.applier.revision == before
    assert group.applier.log_time_ms == group.now_ms


# -- slots, types, opening -----------------------------------------------------------------------------------


def test_the_slots_epoch_is_checked_when_applied_and_when_asked_lower_and_higher_alike() -> None:
    group, who, probe = probed()
    for slot, epoch in ((SLOT, 0), (SLOT, 2), (8, 1), (GROUP_SLOT, 0)):
        answer = group.command(
            who, probe, Op.PUT, [b"k", b"v"], type=PROBE, slot=slot, epoch=epoch, sequence=2
        )
        assert answer is not None
        assert answer.code == Code.WRONG_SLOT
        if slot != GROUP_SLOT:
            asked = group.ask(probe, Op.GET, [b"k"], type=PROBE, slot=slot, epoch=epoch)
            assert asked.code == Code.WRONG_SLOT
    assert code_of(group, who, probe, Op.PUT, [b"k", b"v"]) == Code.OK
    assert group.applier.owns(SLOT, 1)
    assert not group.applier.owns(SLOT, 2)
    assert group.applier.owns(GROUP_SLOT, 0)
    assert not group.applier.owns(GROUP_SLOT, 1)


def test_ownership_survives_a_reload() -> None:
    group, _, _ = probed()
    version = group.applier.slots.version
    group.reload()
    assert group.applier.owns(SLOT, 1)
    assert group.applier.slots.version == version


def test_a_command_for_an_unknown_primitive_is_refused_and_uses_its_number() -> None:
    group, who, _ = probed()
    unknown = PrimitiveId(SLOT, Revision(12345))
    record = group.record(who, unknown, Op.PUT, [b"k", b"v"], type=PROBE)
    answer = group.one(record)
    assert answer is not None
    assert answer.code == Code.UNKNOWN_PRIMITIVE
    assert group.one(record) == answer
    assert group.ask(unknown, Op.GET, [b"k"], type=PROBE).code == Code.UNKNOWN_PRIMITIVE


def test_a_command_for_another_type_is_refused_and_uses_its_number() -> None:
    group, who, probe = probed()
    answer = group.command(who, probe, Op.PUT, [b"k", b"v"], type=77)
    assert answer is not None
    assert answer.code == Code.TYPE_MISMATCH
    assert group.ask(probe, Op.GET, [b"k"], type=77).code == Code.TYPE_MISMATCH
    assert code_of(group, who, probe, Op.PUT, [b"k", b"v"]) == Code.OK


def test_a_partition_opens_once_and_its_machine_begins() -> None:
    group, _, _ = probed()
    primitive = PrimitiveId(SlotId(3), Revision(50))
    assert not group.applier.has_partition(SLOT, primitive, 4)
    for _ in range(2):
        assert group.open(primitive, PROBE, 4).code == Code.OK
    assert group.applier.has_partition(SLOT, primitive, 4)
    assert not group.applier.has_partition(SLOT, primitive, 5)
    group.reload()
    assert group.applier.has_partition(SLOT, primitive, 4)
    assert group.ask(primitive, Op.GET, [b"opened"], type=PROBE, partition=4).result == b"4"


def test_an_open_is_refused_after_a_deletion_in_the_slot_since_it_was_asked() -> None:
    group, _, _ = probed()
    group.flush()
    deleted = group.applier.revision
    group.rows.put(host_prefix(SLOT, HostTable.DELETED), U64.pack(deleted))
    group.reload()
    primitive = PrimitiveId(SlotId(3), Revision(50))
    assert group.open(primitive, PROBE, asked=deleted - 1).code == Code.UNKNOWN_PRIMITIVE
    assert not group.applier.has_partition(SLOT, primitive, 0)
    assert group.open(primitive, PROBE, asked=deleted).code == Code.OK


def test_opens_of_no_use_are_refused() -> None:
    group, _, _ = probed()
    primitive = PrimitiveId(SlotId(3), Revision(50))
    assert group.open(primitive, 99).code == Code.BAD_REQUEST
    assert group.open(primitive, Type.CATALOG).code == Code.BAD_REQUEST
    assert group.open(PrimitiveId(GROUP_SLOT, Revision(1)), PROBE).code == Code.BAD_REQUEST
    assert group.open(primitive, PROBE, slot=8).code == Code.WRONG_SLOT
    assert group.open(primitive, PROBE, config=b"raise").code == Code.MACHINE_FAILED
    assert not group.applier.has_partition(SLOT, primitive, 0)
    assert group.open(primitive, PROBE).code == Code.OK
    assert group.open(primitive, 99).code == Code.TYPE_MISMATCH


def test_every_owned_slot_has_a_catalog_and_the_group_has_one_for_listings() -> None:
    group, _, _ = probed()
    assert group.applier.has_partition(SLOT, CATALOG_ID, 0)
    assert not group.applier.has_partition(SLOT, CATALOG_ID, 1)
    assert group.applier.has_partition(GROUP_SLOT, CATALOG_ID, 0)
    assert not group.applier.has_partition(GROUP_SLOT, CATALOG_ID, 1)


class System(Machine):
    """Keeps the last body that it got."""

    TYPE = Type.SYSTEM
    NAME = "system"

    def apply(self, ctx: Context, op: int, args: list[Any], body: bytes) -> Result:
        assert (ctx.session, ctx.sequence, ctx.primitive, ctx.partition) == (0, 0, INTERNAL_ID, 0)
        if op == 9:
            raise ValueError
        ctx.table(0).put(b"last", body)
        return Code.OK, bytes(args[0])

    def query(self, view: View, op: int, args: list[Any], body: bytes) -> Result:
        return Code.OK, view.view(0).get(b"last") or b""


def test_internal_records_go_to_the_groups_machine_outside_any_session() -> None:
    group = small_group({Type.SYSTEM: System()})
    answer = group.one(encode_internal(Internal(Type.SYSTEM, 1, [b"back"], b"body")))
    assert answer == (Code.OK, group.applier.revision, b"back")
    stored = group.ask(INTERNAL_ID, 1, type=Type.SYSTEM, slot=GROUP_SLOT, epoch=0)
    assert stored.result == b"body"
    failed = group.one(encode_internal(Internal(Type.SYSTEM, 9, [], b"")))
    assert failed is not None
    assert failed.code == Code.MACHINE_FAILED
    other = group.one(encode_internal(Internal(PROBE, 1, [], b"")))
    assert other is not None
    assert other.code == Code.BAD_REQUEST


def test_a_session_cannot_command_the_groups_own_machine() -> None:
    group = small_group({Type.SYSTEM: System()})
    who = group.client()
    for slot in (GROUP_SLOT, SLOT):
        answer = group.command(who, INTERNAL_ID, 1, [b""], type=Type.SYSTEM, slot=slot, epoch=slot == SLOT)
        assert answer is not None
        assert answer.code in (Code.WRONG_SLOT, Code.UNKNOWN_PRIMITIVE)


# -- failures ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("op", [Op.RAISE, Op.LATE_RAISE])
@pytest.mark.parametrize("writes", [0, 1, 2, 3, 8])
def test_a_command_that_raises_leaves_nothing_but_its_error(op: int, writes: int) -> None:
    group, who, probe = probed()
    other = group.client("other")
    group.command(other, probe, Op.WAIT, type=PROBE)
    code_of(group, who, probe, Op.PUT, [b"a0", b"old", b"a2", b"old"])
    twin, twin_who, twin_probe = probed()
    twin.command(twin.client("other"), twin_probe, Op.WAIT, type=PROBE)
    code_of(twin, twin_who, twin_probe, Op.PUT, [b"a0", b"old", b"a2", b"old"])
    for each, asker, there, operation in ((group, who, probe, op), (twin, twin_who, twin_probe, Op.RESULT)):
        args = [writes, "value"] if operation == op else ["none"]
        answer = each.command(asker, there, operation, args, type=PROBE)
        assert answer is not None
        assert answer.code == Code.MACHINE_FAILED
    assert group.deferred == {}
    assert group.applier.next_deadline_ms is None
    assert group.state() == twin.state()
    assert code_of(group, who, probe, Op.WAKE, [1]) == Code.OK
    assert len(group.deferred) == 1


def test_a_retry_of_a_failed_command_gets_its_failure() -> None:
    group, who, probe = probed()
    record = group.record(who, probe, Op.RAISE, [1, "value"], type=PROBE)
    assert group.one(record) == group.one(record)


@pytest.mark.parametrize(
    ("name", "code"),
    [
        ("refused", Code.OVERFLOW),
        ("none", Code.MACHINE_FAILED),
        ("text", Code.MACHINE_FAILED),
        ("code", Code.MACHINE_FAILED),
        ("pending", Code.MACHINE_FAILED),
        ("three", Code.MACHINE_FAILED),
    ],
)
def test_a_refusal_or_malformed_result_undoes_all_writes(name: str, code: int) -> None:
    group, who, probe = probed()
    assert code_of(group, who, probe, Op.RESULT, [name]) == code
    assert b"result" not in data_of(group, probe)


def test_an_unmet_condition_is_no_failure() -> None:
    group, who, probe = probed()
    assert code_of(group, who, probe, Op.RESULT, ["condition"]) == Code.CONDITION
    assert b"result=written" in data_of(group, probe)


@pytest.mark.parametrize(
    ("kind", "error"),
    [("memory", MemoryError), ("recursion", RecursionError), ("invariant", InvariantViolation)],
)
def test_fatal_errors_are_not_replicated_failures(kind: str, error: type[BaseException]) -> None:
    group, who, probe = probed()
    with pytest.raises(error):
        group.command(who, probe, Op.RAISE, [2, kind], type=PROBE)


class BrokenError(Exception):
    """What a store raises."""


class BrokenRows(MemoryRows):
    """Fails while ``broken`` is set."""

    broken = False

    def get(self, key: bytes) -> bytes | None:
        if self.broken and key.endswith(b"broken"):
            raise BrokenError
        return super().get(key)

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        if self.broken:
            raise BrokenError
        return super().scan(start, end, reverse=reverse)


@pytest.mark.parametrize("op", [Op.SWALLOW, Op.WAKE])
def test_an_error_of_the_store_propagates_even_if_the_machine_catches_it(op: int) -> None:
    rows = BrokenRows()
    group = small_group({PROBE: Probe()}, rows=rows)
    who = group.client()
    probe = group.create(who, "probe", PROBE)
    rows.broken = True
    with pytest.raises(BrokenError):
        group.command(who, probe, op, [b"broken"] if op == Op.SWALLOW else [1], type=PROBE)
    with pytest.raises(BrokenError):
        group.ask(probe, Op.GET, [b"broken"], type=PROBE)


def test_a_command_touches_a_bounded_number_of_rows() -> None:
    group, who, probe = probed(limits=ApplierLimits(rows_a_command_max=10))
    assert code_of(group, who, probe, Op.WRITE, [10]) == Code.OK
    rows = data_of(group, probe)
    assert code_of(group, who, probe, Op.WRITE, [11]) == Code.MACHINE_FAILED
    assert data_of(group, probe) == rows
    for at in range(60):
        code_of(group, who, probe, Op.PUT, [b"row%d" % at, b""])
    assert len(data_of(group, probe).split(b",")) > 60


def test_a_query_that_writes_or_raises_fails_and_changes_nothing() -> None:
    group, _, probe = probed()
    rows = data_of(group, probe)
    assert group.ask(probe, Op.PUT, type=PROBE).code == Code.MACHINE_FAILED
    assert group.ask(probe, 99, type=PROBE).code == Code.MACHINE_FAILED
    assert data_of(group, probe) == rows


def test_an_answer_keeps_its_bytes() -> None:
    group, who, probe = probed()
    record = group.record(who, probe, Op.PUT, [b"k", b"v"], type=PROBE)
    applied = group.applier.apply(encode_entry(1000, [record, record]))
    assert applied.answers[0] == applied.answers[1]
    assert applied.answers[0] is not None
    assert decode_answer(applied.answers[0]).code == OK[0]
