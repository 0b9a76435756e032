"""What a log entry does depends on the level at which it was logged, not on the program that applies it."""

from __future__ import annotations

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host import requests
from quorate.primitives.host.levels import Levels
from quorate.primitives.host.partitions.catalog import CatalogOp, create_arguments
from quorate.primitives.levels import LEVEL, LEVEL_MIN
from quorate.primitives.replicated.machine import OK, Machine, OperationTable
from quorate.primitives.wire.ids import CATALOG_ID
from quorate.primitives.wire.operations import Flags, Number, Operation, Refused, Space
from quorate.primitives.wire.records import (
    Marker,
    Type,
    decode_entry,
    encode_entry,
    encode_marker,
    level_of_entry,
)
from quorate.primitives.wire.transaction_records import Part, PartKind, encode_parts
from tests.helpers.local_group import Group, small_group
from tests.unit.primitives.host.moving_groups import hand_over

MARKER = encode_marker(Marker(bytes(8)))
TYPE = 200


def accept(ctx, args, body):
    return OK


class Released(Machine):
    """A type as the last release has it."""

    TYPE, NAME = TYPE, "probe"
    OPERATIONS = OperationTable({1: Operation("OLD", Flags(1), space=Space.NEEDED).runs(accept)}, {})


class Extended(Released):
    """The same type with a new flag, a new argument and a new command."""

    OPERATIONS = OperationTable(
        {
            1: Operation(
                "OLD", Flags(1, 2, later=2), later=(Number("n"),), later_level=LEVEL, space=Space.NEEDED
            ).runs(accept),
            2: Operation("NEW", level=LEVEL, space=Space.NEEDED).runs(accept),
        },
        {},
    )


class Added(Released):
    """A type that the last release lacks."""

    OPERATIONS = OperationTable(Released.OPERATIONS.command_rows, {}, level=LEVEL)


NEW_CALLS = [(2, []), (1, [2]), (1, [0, 7])]


def apply(group: Group, level: int) -> int:
    """Applies an entry, and returns the level that state machines saw."""
    group.applier.apply(encode_entry(1000, [MARKER], level))
    return group.applier.context.level


def test_an_entry_tells_level_and_time() -> None:
    data = encode_entry(1 << 50, [MARKER], LEVEL, unix_ms=7)
    assert decode_entry(data) == (1 << 50, [MARKER])
    assert level_of_entry(data) == LEVEL


def test_a_group_applies_at_the_highest_level_that_an_entry_carried() -> None:
    group = Group()
    assert apply(group, 0) == apply(group, LEVEL_MIN) == LEVEL_MIN
    assert apply(group, LEVEL) == LEVEL
    assert apply(group, LEVEL_MIN) == LEVEL, "a new leader may not know the cluster's level yet"
    group.reload()
    assert apply(group, LEVEL_MIN) == LEVEL


def test_a_node_notes_each_higher_level_once() -> None:
    noted: list[int] = []
    levels = Levels(LEVEL_MIN, noted.append)
    for level in (LEVEL_MIN, LEVEL, LEVEL, LEVEL_MIN):
        levels.adopt(level)
    assert (noted, levels.entry_level) == ([LEVEL], LEVEL)


@pytest.mark.parametrize("level", [LEVEL_MIN, LEVEL])
def test_slots_bring_the_level_of_their_rows_to_a_group_whose_leader_does_not_know_it_yet(level: int) -> None:
    source, target = Group(slots=[1]), Group(slots=[])
    apply(source, level)
    hand_over([source.applier, target.applier], [source.rows, target.rows], slot=1)
    target.reload()
    assert target.applier.level == apply(target, LEVEL_MIN) == level


def send(machine, level, op, args):
    """Returns the answers to a command, and to a transaction with it."""
    group = small_group({TYPE: machine})
    group.entry_level = level
    who = group.client()
    probe = group.create(who, "probe", TYPE)
    steps = encode_parts([Part(probe.revision, TYPE, op, PartKind.COMMAND, args, b"")])
    return (
        group.command(who, probe, op, args, type=TYPE),
        group.command(who, CATALOG_ID, CatalogOp.TRANSACT, [], steps, type=Type.CATALOG),
    )


@pytest.mark.interpreted
@pytest.mark.parametrize(("op", "args"), NEW_CALLS)
def test_below_its_level_a_replica_refuses_a_call_as_the_last_release_does(op, args) -> None:
    assert [answer.code for answer in send(Extended(), LEVEL, op, args)] == [Code.OK, Code.OK]
    refused = send(Extended(), LEVEL_MIN, op, args)
    assert [answer.code for answer in refused] == [Code.BAD_REQUEST, Code.CONDITION]
    assert refused == send(Released(), LEVEL_MIN, op, args)


@pytest.mark.interpreted
def test_below_its_level_a_type_is_unknown() -> None:
    def create(types, level):
        group = small_group(types)
        group.entry_level = level
        args, body = create_arguments("", "probe", TYPE, 0, None)
        return group.command(group.client(), CATALOG_ID, CatalogOp.CREATE, args, body, type=Type.CATALOG)

    assert create({TYPE: Added()}, LEVEL).code == Code.OK
    assert create({TYPE: Added()}, LEVEL_MIN) == create({}, LEVEL_MIN)


@pytest.mark.parametrize(
    ("machine", "call"),
    [
        *[(Extended, (TYPE, op, args)) for op, args in NEW_CALLS],
        (Added, (TYPE, 1, [0])),
        (Added, (Type.CATALOG, CatalogOp.CREATE, create_arguments("", "probe", TYPE, 0, None)[0])),
    ],
)
def test_below_its_level_a_leader_asks_for_an_upgrade(machine, call, monkeypatch) -> None:
    monkeypatch.setitem(requests.OPERATIONS, TYPE, machine.OPERATIONS)
    monkeypatch.setitem(requests.NAMES, TYPE, machine.NAME)
    requests.check_level(LEVEL, *call)
    with pytest.raises(Refused, match=f"a probe needs level {LEVEL} .* `quorate cluster upgrade`") as refused:
        requests.check_level(LEVEL_MIN, *call)
    assert refused.value.code == Code.UPGRADE_NEEDED
