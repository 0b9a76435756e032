"""What a log entry does depends on the level at which it was logged, not on the program that applies it."""

from __future__ import annotations

from quorate.primitives.host.applier import Applier
from quorate.primitives.host.levels import Levels
from quorate.primitives.host.rows.layout import HostTable, host_prefix
from quorate.primitives.levels import LEVEL_MIN, LEVEL_OF_ENTRIES
from quorate.primitives.registry import machines
from quorate.primitives.types.map.handle import Map
from quorate.primitives.wire.ids import GROUP_SLOT, GroupId, PrimitiveId, Revision, SlotId
from quorate.primitives.wire.records import (
    Marker,
    Open,
    decode_entry,
    encode_entry,
    encode_marker,
    encode_open,
    time_of_entry,
)
from quorate.shards.replica.system.records import level_record
from tests.helpers.cluster_state import Cluster
from tests.helpers.local_group import MemoryRows
from tests.helpers.moving_groups import hand_over

MARKER = encode_marker(Marker(bytes(8)))
META = host_prefix(GROUP_SLOT, HostTable.META)


class Group:
    """A replica on a node that knows of a level of the cluster."""

    def __init__(self, former: int, slots: tuple[int, ...] = (1,)) -> None:
        self.rows = MemoryRows()
        self.levels = Levels(former, former)
        self.applier = Applier(GroupId(1), self.rows, machines(), levels=self.levels)
        self.applier.initialize(slots)

    def apply(self, level: int) -> int:
        """Applies an entry, and returns the level that machines saw."""
        self.applier.apply(encode_entry(1000, [MARKER], level))
        return self.applier._context.level

    def restart(self) -> None:
        self.applier.flush(self.rows)
        self.applier = Applier(GroupId(1), self.rows, machines(), levels=self.levels)


def test_an_entry_tells_level_and_time() -> None:
    data = encode_entry(1 << 50, [MARKER], 5)
    assert decode_entry(data) == (1 << 50, [MARKER])
    assert time_of_entry(data) == 1 << 50
    assert data[0] == 5
    assert encode_entry(7, [MARKER]) == bytes(7) + b"\7" + data[8:], "below level 5, as earlier releases"


def test_a_group_applies_at_the_highest_level_that_an_entry_carried() -> None:
    group = Group(former=1)
    assert group.apply(0) == 1
    assert group.apply(5) == 5
    assert group.apply(0) == 5, "a new leader may not know the cluster's level yet"
    group.restart()
    assert group.apply(0) == 5


def test_a_group_below_level_5_stores_what_earlier_releases_do() -> None:
    group = Group(former=4)
    group.apply(0)
    group.applier.flush(group.rows)
    assert len(group.rows.rows[META]) == 28
    group.apply(5)
    group.applier.flush(group.rows)
    assert len(group.rows.rows[META]) == 29


def test_a_new_partition_raises_the_revision_from_level_6_on() -> None:
    for level, expected in ((5, 1), (6, 1000)):
        group = Group(former=4)
        primitive = PrimitiveId(SlotId(7), Revision(1000))
        record = encode_open(Open(SlotId(1), primitive, 0, Map.TYPE, Revision(0), b""))
        group.applier.apply(encode_entry(1000, [record], level))
        assert group.applier.revision == expected


def test_group_0_remembers_the_level_of_entries_that_carry_none() -> None:
    for former in (LEVEL_MIN, 4):
        cluster = Cluster(level=former)
        assert cluster.state.former_level == former
        cluster.apply(level_record(LEVEL_OF_ENTRIES))
        cluster.apply(level_record(LEVEL_OF_ENTRIES + 1))
        assert cluster.state.former_level == former


def test_a_node_notes_the_level_of_entries_before_it_stores_them() -> None:
    noted: list[int] = []
    levels = Levels(4, 4, noted.append)
    assert levels.entry_level == 0
    levels.on_entry_level(4)
    levels.on_entry_level(5)
    levels.on_entry_level(5)
    assert noted == [5]
    assert levels.entry_level == 5


def test_slots_bring_the_level_of_their_rows_to_a_group_whose_leader_does_not_know_it_yet() -> None:
    for level in (0, 5):
        source, target = Group(former=4), Group(former=4, slots=())
        source.applier.apply(encode_entry(1000, [MARKER], level))
        hand_over([source.applier, target.applier], [source.rows, target.rows], slot=1)
        assert target.applier.level == level
        assert target.apply(0) == (level or 4)
        target.restart()
        assert target.apply(0) == (level or 4)
