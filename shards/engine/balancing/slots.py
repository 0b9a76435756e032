"""Plans moves of slots: evens them out between groups, and empties groups that are to be removed.

Both happen only at the request of an administrator or of ``growth.py``, since moving a slot moves data. The
request is stored as a setting in group 0, and is cleared once the work is done.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from quorate.primitives.wire.ids import SYSTEM_GROUP, GroupId
from quorate.router.ring import rebalance
from quorate.shards.engine.balancing.steps import Limits, Step
from quorate.shards.replica.system.records import begin_move_record, delete_group_record, setting_record
from quorate.shards.replica.system.state import ClusterState, Setting

EVEN: Final = "even"


def get_groups_to_empty(state: ClusterState) -> dict[GroupId, GroupId]:
    """Maps each group that is to be removed to the group that gets its slots. The value 0 means that all
    remaining groups share the slots."""
    targets: dict[GroupId, GroupId] = {}
    for name, value in state.settings.items():
        if name.startswith(Setting.EMPTY):
            targets[GroupId(int(name[len(Setting.EMPTY) :]))] = GroupId(value)
    return targets


def count_missing_groups(state: ClusterState) -> int:
    """Returns how many groups must still be created to finish the automatic doubling of the number of
    groups."""
    wanted: int = state.settings.get(Setting.AUTO_GROUPS, 0)
    return max(0, wanted - (len(state.placements) - 1))


class SlotPlanner:
    """Plans the slot moves that even out the groups or empty a group, and deletes emptied groups. A setting
    in group 0 requests such work, and the planner clears the setting when the work is done."""

    __slots__ = ("_owners", "_request", "_target_owners")

    def __init__(self) -> None:
        self._request: tuple[object, ...] = ()
        """The inputs from which ``_target_owners`` was computed: the requested work, and the number of
        groups."""
        self._target_owners: list[int] = []
        """The group that should own each slot."""
        self._owners: list[int] = []
        """The owner of each slot at the time of the last plan. A slot that was moving is listed with its
        target group."""

    def plan_next_move(self, state: ClusterState) -> list[Step]:
        """Returns the balancer's next steps for slots, like :meth:`plan`, but starts at most one slot move.

        Group 0 accepts that move only if no other move has begun since ``state``, which guards against a
        stale plan. With two moves, group 0 could refuse the first and still accept the second, whose plan
        depends on the first.
        """
        limits = Limits()
        return self.plan(state, limits._replace(moves=min(limits.moves, len(state.moves) + 1)))

    def plan(self, state: ClusterState, limits: Limits) -> list[Step]:
        """Returns the next steps that spread the slots evenly, or that empty and delete groups. The list is
        empty if neither was requested, or if new groups must be created first."""
        emptied = get_groups_to_empty(state)
        wants_even = state.settings.get(Setting.SLOTS) == EVEN
        if not (emptied or wants_even) or count_missing_groups(state):
            return []
        steps: list[Step] = []
        owners = list(state.shard_map.owners)
        sources: set[GroupId] = set()
        busy_groups: set[GroupId] = set()
        for move in state.moves.values():
            sources.add(move.source)
            busy_groups.update((move.source, move.target))
            for slot in move.slots:
                owners[slot] = move.target
        groups_with_slots = set(owners)
        for group in emptied:
            name = f"{Setting.EMPTY}{group}"
            if group not in state.placements:
                steps.append(Step(setting_record(name, None), f"group {group} is removed"))
            elif group not in groups_with_slots and group not in busy_groups:
                steps.append(Step(delete_group_record(group), f"group {group} has no slots any more"))
        request = (wants_even, tuple(emptied.items()), state.next_group, len(state.placements))
        if request != self._request or not _is_on_course(self._owners, owners, self._target_owners):
            self._request, self._target_owners = (
                request,
                _compute_target_owners(state, owners, emptied, evens=wants_even),
            )
        self._owners = owners
        if wants_even and not state.moves and self._target_owners == owners:
            steps.append(Step(setting_record(Setting.SLOTS, None), "the groups' slots are even"))
        return steps + _plan_moves(state, owners, self._target_owners, sources, limits)


def _is_on_course(before: list[int], owners: list[int], wanted: list[int]) -> bool:
    """Whether every slot that has moved since the last plan went to the group that the plan intended. If not,
    another leader of group 0 or an administrator has moved slots, and following the old plan would move those
    slots again.

    Each list has one group for each slot. ``before`` has the owners at the last plan, ``owners`` has the
    current owners, and ``wanted`` has the planned owners.
    """
    return owners == before or all(
        owner in (previous, target) for owner, previous, target in zip(owners, before, wanted, strict=True)
    )


def count_slots_to_move(state: ClusterState) -> int:
    """Returns how many slots must still move, in order to finish the moves in progress and any requested
    rebalancing or removal of groups."""
    moving = sum(len(move.slots) for move in state.moves.values())
    emptied, wants_even = get_groups_to_empty(state), state.settings.get(Setting.SLOTS) == EVEN
    if not emptied and not wants_even:
        return moving
    owners = list(state.shard_map.owners)
    target_owners = _compute_target_owners(state, owners, emptied, evens=wants_even)
    return max(moving, sum(owner != target for owner, target in zip(owners, target_owners, strict=True)))


def _compute_target_owners(
    state: ClusterState, owners: list[int], emptied: Mapping[GroupId, GroupId], *, evens: bool
) -> list[int]:
    """Returns, for each slot, the group that should own it. ``owners`` has the current owners. ``emptied``
    maps each group that is being removed to the group that gets its slots, or to 0 if all remaining groups
    share those slots. ``evens`` says whether an even spread of all slots was requested."""
    staying = [group for group in state.placements if group != SYSTEM_GROUP and group not in emptied]
    if not staying:
        return owners
    staying_set = frozenset(staying)
    merged: list[int | None] = []
    must_rebalance = evens
    for owner in owners:
        target = emptied.get(GroupId(owner), GroupId(owner))
        if target in staying_set:
            merged.append(target)
        else:
            merged.append(None)
            must_rebalance = True
    if not must_rebalance:
        return [owner for owner in merged if owner is not None]
    return _consolidate_moves(owners, rebalance(merged, staying))


def _consolidate_moves(owners: list[int], wanted: Sequence[int]) -> list[int]:
    """Rearranges a planned assignment of slots so that it takes fewer moves. ``owners`` has each slot's
    current group, and ``wanted`` has its planned group. Returns the new planned group of each slot.

    Each group ends up with as many slots as in ``wanted``, but gives its slots to only a few other groups. So
    a move has hundreds of slots, not tens.
    """
    slots_by_source: dict[int, list[int]] = {}
    demand_by_target: dict[int, int] = {}
    for slot, target in enumerate(wanted):
        if owners[slot] != target:
            slots_by_source.setdefault(owners[slot], []).append(slot)
            demand_by_target[target] = demand_by_target.get(target, 0) + 1
    new_owners = list(owners)
    targets = sorted(demand_by_target, reverse=True)
    for source in sorted(slots_by_source):
        slots = slots_by_source[source]
        shares: list[tuple[int, int]] = []
        unassigned = len(slots)
        while unassigned:
            count = min(unassigned, demand_by_target[targets[-1]])
            shares.append((targets[-1], count))
            unassigned -= count
            demand_by_target[targets[-1]] -= count
            if not demand_by_target[targets[-1]]:
                targets.pop()
        # Interleave the targets, so that each target's slots are evenly spaced among the source's slots.
        turns = sorted(
            [((index + 0.5) / count, target) for target, count in shares for index in range(count)]
        )
        for slot, (_, target) in zip(slots, turns, strict=True):
            new_owners[slot] = target
    return new_owners


def _plan_moves(
    state: ClusterState, owners: list[int], wanted: list[int], sources: set[GroupId], limits: Limits
) -> list[Step]:
    """Returns the balancer's steps that start moving slots from their current groups (``owners``) to their
    intended groups (``wanted``), the largest move first. Both lists are indexed by slot. A group gives slots
    away in only one move at a time, and ``sources`` has the groups that are already doing so."""
    moves_allowed = limits.moves - len(state.moves)
    if moves_allowed <= 0 or owners == wanted:
        return []
    slots_by_route: dict[tuple[GroupId, GroupId], list[int]] = {}
    for slot, owner in enumerate(owners):
        if wanted[slot] != owner:
            slots_by_route.setdefault((GroupId(owner), GroupId(wanted[slot])), []).append(slot)
    steps: list[Step] = []
    for _, source, target in sorted([(-len(slots), *pair) for pair, slots in slots_by_route.items()]):
        if len(steps) < moves_allowed and source not in sources:
            slots = slots_by_route[source, target][: limits.move_slots]
            sources.add(source)
            record = begin_move_record(state.next_move + len(steps), source, target, slots)
            steps.append(Step(record, f"{len(slots)} slots move from group {source} to group {target}"))
    return steps
