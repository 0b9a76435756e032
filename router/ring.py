"""Assigns slots to groups so that each group owns about as many slots, and as few slots as possible move.

Each group gets an equal quota of slots. Slots without an owner go round-robin to the groups below their
quota. If those groups still lack slots, they take slots from the groups above their quota. The slots that
move are evenly spaced around the ring. So no group is more than one slot above the average, and no slot moves
without need.

A partitioned primitive has its partitions in consecutive slots (:func:`router.slots.slot_of_partition`),
and this assignment spreads consecutive slots over as many groups as possible. The spread is perfect in a new
cluster, and after the number of groups doubles. After single groups were added and removed, some groups hold
several partitions and others hold none. Choosing the owners by hash would be worse: with 16 partitions and 16
groups, about 6 groups would get no partition. A map would then need several times as many partitions to use
all groups, and fewer concurrent calls would be batched in one record.

The result depends only on the arguments, so it is the same on every host.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from quorate.primitives.wire.ids import GroupId

SEARCH_STEPS_PER_SLOT: Final = 16
"""The search for evenly spaced slots to move gives up after this many steps per slot in the table."""


def compute_quotas(groups: Iterable[GroupId], slots: int, owned: dict[GroupId, int]) -> dict[GroupId, int]:
    """Returns how many slots each group should own; the sum is ``slots``. If the quotas cannot be equal, the
    groups that now own the most slots get one more, so that fewer slots move."""
    order = sorted(groups, key=lambda group: (-owned.get(group, 0), group))
    share, rest = divmod(slots, len(order))
    return {group: share + (rank < rest) for rank, group in enumerate(order)}


def rebalance(table: Sequence[int | None], groups: Iterable[GroupId]) -> list[GroupId]:
    """Returns the owner of each slot once ``groups`` (at least one id) share the slots evenly.

    ``table`` has the current owner of each slot, or None. Owners that are not in ``groups`` lose their slots.

    Raises ValueError if there are no groups or one is named twice.
    """
    members = sorted(groups)
    if not members:
        raise ValueError("no groups to own the slots")
    owned = dict.fromkeys(members, 0)
    if len(owned) != len(members):
        raise ValueError("a group is named twice")
    for owner in table:
        if owner is not None and owner in owned:
            owned[GroupId(owner)] += 1
    quota = compute_quotas(members, len(table), owned)
    surplus = {group: owned[group] - quota[group] for group in members}
    takers = _round_robin({group: -count for group, count in surplus.items()})
    owners = [GroupId(owner) if owner is not None and owner in owned else next(takers) for owner in table]
    if max(surplus.values()) > 0:
        for slot in _pick_around_ring(owners, surplus) or _pick_within_groups(owners, surplus):
            owners[slot] = next(takers)
    return owners


def _pick_around_ring(owners: Sequence[GroupId], surplus: dict[GroupId, int]) -> list[int]:
    """Returns the slots that groups above their quota give away, evenly spaced around the ring. Returns an
    empty list if the search takes too many steps, which happens when a group's slots are adjacent."""
    moves = sum(count for count in surplus.values() if count > 0)
    given_counts = dict.fromkeys(surplus, 0)
    free = [True] * len(owners)
    picked_slots: list[int] = []
    steps_left = SEARCH_STEPS_PER_SLOT * len(owners)
    for number in range(moves):
        slot = number * len(owners) // moves
        while not free[slot] or given_counts[owners[slot]] * moves >= surplus[owners[slot]] * (number + 1):
            # Skip the slot if it is already picked, or if its group has given away its proportional share of
            # the moves so far.
            slot = (slot + 1) % len(owners)
            steps_left -= 1
            if steps_left < 0:
                return []
        given_counts[owners[slot]] += 1
        free[slot] = False
        picked_slots.append(slot)
    return picked_slots


def _pick_within_groups(owners: Sequence[GroupId], surplus: dict[GroupId, int]) -> list[int]:
    """Returns the slots that groups above their quota give away, evenly spaced among each group's own slots.
    This is the fallback that works for any table."""
    owned: dict[GroupId, int] = {}
    for owner in owners:
        owned[owner] = owned.get(owner, 0) + 1
    seen_counts = dict.fromkeys(owned, 0)
    picked_slots: list[int] = []
    for slot, owner in enumerate(owners):
        count = max(0, surplus[owner])
        before = seen_counts[owner]
        seen_counts[owner] += 1
        if before * count // owned[owner] < (before + 1) * count // owned[owner]:
            picked_slots.append(slot)
    return picked_slots


def _round_robin(lacking: dict[GroupId, int]) -> Iterator[GroupId]:
    """Yields the groups that lack slots, round-robin. Each yield lowers that group's count in ``lacking`` by
    one."""
    takers = [group for group, count in lacking.items() if count > 0]
    while takers:
        for group in takers:
            lacking[group] -= 1
            yield group
        takers = [group for group in takers if lacking[group] > 0]
