"""The ring: even shares, and no needless moves."""

from __future__ import annotations

from collections import Counter

import pytest

from quorate.primitives.wire.ids import SLOTS, GroupId
from quorate.router.ring import rebalance


def groups(count: int) -> list[GroupId]:
    return [GroupId(group) for group in range(1, count + 1)]


@pytest.mark.parametrize("count", [1, 2, 3, 16, 64, 1000])
def test_the_largest_share_is_at_most_one_slot_above_the_average(count: int) -> None:
    shares = Counter(rebalance([None] * SLOTS, groups(count)))
    assert len(shares) == count
    assert max(shares.values()) - min(shares.values()) <= 1
    if count == 16:
        assert max(shares.values()) / (SLOTS / 16) <= 1.1


def test_a_new_group_takes_its_quota_and_nothing_else_moves() -> None:
    table = rebalance([None] * SLOTS, groups(16))
    after = rebalance(table, groups(17))
    moved = [slot for slot in range(SLOTS) if table[slot] != after[slot]]
    assert {after[slot] for slot in moved} == {17}
    assert len(moved) == SLOTS // 17


def runs(table: list[GroupId], length: int) -> list[Counter[GroupId]]:
    """The number of different owners among that many consecutive slots, from each slot on."""
    ring = table + table[:length]
    return [Counter(ring[at : at + length]) for at in range(len(table))]


@pytest.mark.parametrize("count", [1, 3, 16, 100])
def test_consecutive_slots_belong_to_all_groups(count: int) -> None:
    table = rebalance([None] * SLOTS, groups(count))
    found = runs(table, count)
    # Where the ring closes, a group may follow itself, unless the number of groups divides that of the slots.
    assert all(len(run) == count for run in found[: SLOTS - count + 1])


@pytest.mark.parametrize(("count", "after"), [(1, 4), (8, 16), (16, 32), (16, 64)])
def test_consecutive_slots_belong_to_all_groups_after_their_number_doubled(count: int, after: int) -> None:
    table = rebalance(rebalance([None] * SLOTS, groups(count)), groups(after))
    assert {len(run) for run in runs(table, after)} == {after}


def test_consecutive_slots_mostly_belong_to_different_groups_after_changes() -> None:
    members = groups(16)
    table = rebalance([None] * SLOTS, members)
    for new, gone in zip(range(17, 23), (3, 17, 8, 1, 20, 11), strict=True):
        members.append(GroupId(new))
        table = rebalance(table, members)
        members.remove(GroupId(gone))
        table = rebalance(table, members)
    found = runs(table, 16)
    # Random owners would give 10.3 of 16.
    assert sum(len(run) for run in found) / len(found) > 12
    assert max(max(run.values()) for run in found) <= 5


def test_a_removed_group_gives_only_its_own_slots() -> None:
    table = rebalance([None] * SLOTS, groups(16))
    after = rebalance(table, [group for group in groups(16) if group != 5])
    assert all(table[slot] == 5 for slot in range(SLOTS) if table[slot] != after[slot])
    shares = Counter(after)
    assert GroupId(5) not in shares
    assert max(shares.values()) - min(shares.values()) <= 1


def test_an_even_table_stays_as_it_is() -> None:
    table = rebalance([None] * SLOTS, groups(7))
    assert rebalance(table, reversed(groups(7))) == table


def test_the_ring_is_the_same_on_every_machine() -> None:
    table = rebalance([None] * SLOTS, groups(16))
    assert table[:8] == rebalance([None] * SLOTS, reversed(groups(16)))[:8]
    assert sum(slot * group for slot, group in enumerate(table)) == CHECK


CHECK = 1141129216
"""The checksum of the table for 16 groups. If it changed, nodes of two releases would found different
clusters."""


def test_no_groups_or_one_named_twice_are_refused() -> None:
    with pytest.raises(ValueError, match="no groups"):
        rebalance([None] * 8, [])
    with pytest.raises(ValueError, match="twice"):
        rebalance([None] * 8, [GroupId(1), GroupId(1)])


@pytest.mark.parametrize("adjacent", [1024, 8192, SLOTS])
def test_adjacent_slots_are_shared_with_as_few_moves(adjacent: int) -> None:
    table = [1 + slot // adjacent for slot in range(SLOTS)]
    owners = rebalance(table, groups(64))
    share = SLOTS // 64
    assert set(Counter(owners).values()) == {share}
    moved = sum(old != new for old, new in zip(table, owners, strict=True))
    assert moved == SLOTS - len(set(table)) * share
    assert rebalance(owners, groups(64)) == owners
