"""The simulator notices a node of the previous release that is given something new."""

from __future__ import annotations

import pytest

from quorate.bench.verify.world.releases import PREVIOUS_RELEASE, Release
from quorate.primitives.errors import InvariantViolation
from quorate.primitives.host.rows.layout import HOST_ID, PREFIX
from quorate.primitives.wire.ids import NodeId
from quorate.primitives.wire.records import Internal, Type, encode_entry, encode_internal
from quorate.raftgroup.types import Entry, EntryKind
from quorate.shards.replica.system.records import SYSTEM_ID

KNOWN, UNKNOWN = 2, 99


def give_section(release: Release, kind: int) -> None:
    release.check_sections([bytes((kind,))])


def give_row(release: Release, table: int) -> None:
    release.check_row(PREFIX.pack(0, *HOST_ID, 0, table))


def give_system_row(release: Release, table: int) -> None:
    release.check_row(PREFIX.pack(0, *SYSTEM_ID, 0, table))


def give_record(release: Release, op: int) -> None:
    data = encode_entry(0, [encode_internal(Internal(Type.SYSTEM, op, [], b""))])
    release.check_entries([Entry(1, 1, EntryKind.NORMAL, data)])


@pytest.mark.parametrize("give", [give_section, give_row, give_system_row, give_record])
def test_a_number_that_is_not_listed_needs_the_newest_level(give) -> None:
    release = Release(NodeId(1), PREVIOUS_RELEASE)
    give(release, KNOWN)
    with pytest.raises(InvariantViolation, match="which needs level"):
        give(release, UNKNOWN)
