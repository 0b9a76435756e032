"""Balances the groups' preferred leaders: first the number of leaderships per host, then per node, then the
nodes' load.

If a zone is preferred, its nodes get all groups that they have a replica of, and only they are evened out.
Drained nodes keep only the groups that no other node could lead.

Only the order of a placement changes, so no data moves. A node with too many groups may share none with the
node that has too few. The surplus then travels along a chain of nodes, in which each node hands one group to
the next.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.shards.engine.balancing.nodes import NodeUse
from quorate.shards.engine.balancing.steps import Placed
from quorate.shards.replica.system.drains import drained_nodes
from quorate.shards.replica.system.state import ClusterState, NodeState, Setting

Change = tuple[GroupId, Placed, str]
LOAD_MIN: Final = 200
"""Leaderships move to balance load only if two nodes' loads differ by more than this many commands per
second."""
LOAD_SHARE: Final = 0.25
"""Leaderships move to balance load only if two nodes' loads differ by more than this fraction of the busier
node's load. Loads vary, and leaderships should be stable."""


def even_out_leaderships(
    state: ClusterState,
    groups: Sequence[GroupId],
    nodes: Mapping[NodeId, NodeUse],
    load: Mapping[GroupId, int],
    changes_max: int,
) -> list[Change]:
    """Chooses other preferred leaders for up to ``changes_max`` of ``groups``, so that nodes lead similar
    numbers of groups with similar load. ``load`` has each group's calls per second.

    Returns (group, new placement, reason) for each change. No replica moves. Updates the leadership counts
    and loads in ``nodes``.
    """
    drained = drained_nodes(state)
    active = [
        use for use in nodes.values() if use.state == NodeState.ACTIVE and use.is_up and use.id not in drained
    ]
    if drained:
        to_move = [group for group in groups if state.placements[group][0].node in drained]
        heirs = {use.id: use for use in active}
        if drawn := _hand_over_to(state, to_move, nodes, heirs, load, changes_max=changes_max):
            return [(group, placed, f"{reason}, which is drained") for group, placed, reason in drawn]
    zone = state.settings.get(Setting.LEADER_ZONE)
    preferred = {use.id: use for use in active if use.zone == zone}
    if preferred:
        active = list(preferred.values())
        outside = [group for group in groups if nodes[state.placements[group][0].node].zone != zone]
        if drawn := _hand_over_to(state, outside, nodes, preferred, load, changes_max=changes_max):
            return drawn
    if len(active) < 2:
        return []
    counts = [use.leaderships for use in active]
    shared = list(_by_host(active, nodes).values())
    if max(counts) - min(counts) < 2 and max(shared) - min(shared) < 2 and not _differ(active):
        return []
    led = _Leaderships(state, groups, nodes)
    changes: list[Change] = []
    while len(changes) < changes_max:
        path = led.find_path(active)
        if not path or len(changes) + len(path) > changes_max:
            break
        changes += [led.hand_over(group, to, load) for group, to in path]
    else:
        return changes
    while len(changes) + 2 <= changes_max:
        pair = led.find_exchange(active, load)
        if pair is None:
            break
        changes += [led.hand_over(group, to, load) for group, to in pair]
    return changes


def _hand_over_to(
    state: ClusterState,
    groups: Sequence[GroupId],
    nodes: Mapping[NodeId, NodeUse],
    preferred: Mapping[NodeId, NodeUse],
    load: Mapping[GroupId, int],
    changes_max: int,
) -> list[Change]:
    """Plans to move the leadership of up to ``changes_max`` of ``groups`` to the nodes in ``preferred``. Each
    group goes to the node that leads the fewest groups, among those with a replica of it. A group without a
    replica on these nodes is skipped. Returns (group, new placement, reason) for each change."""
    led = _Leaderships(state, groups, nodes)
    changes: list[Change] = []
    for group in groups:
        heirs = [preferred[replica.node] for replica in state.placements[group] if replica.node in preferred]
        if heirs and len(changes) < changes_max:
            changes.append(led.hand_over(group, max(heirs, key=_by_leaderships).id, load))
    return changes


def _by_host(active: Sequence[NodeUse], nodes: Mapping[NodeId, NodeUse]) -> dict[str, int]:
    """Returns how many groups each host should lead, for the hosts of the ``active`` nodes. A host may run
    several nodes, and all of them count even if they are down, so that a node which is restarting keeps its
    leaderships."""
    counts = {use.host: 0 for use in active}
    for use in nodes.values():
        if use.host in counts:
            counts[use.host] += use.leaderships
    return counts


def _evens_out(source: NodeUse, target: NodeUse, hosts: Mapping[str, int]) -> bool:
    """Whether moving one leadership from ``source`` to ``target`` improves the balance between hosts or, if
    that stays the same, between nodes. ``hosts`` has the number of leaderships on each host."""
    apart = hosts[source.host] - hosts[target.host]
    if source.host != target.host and apart != 1:
        return apart > 1
    return source.leaderships - target.leaderships >= 2


def _differ(active: Sequence[NodeUse]) -> bool:
    loads = [use.load for use in active]
    return max(loads) - min(loads) > max(LOAD_MIN, LOAD_SHARE * max(loads))


class _Leaderships:
    """Finds leadership transfers that balance the nodes. For each pair of nodes, it lists the groups that the
    first node should lead and could hand to the second, which has a replica too."""

    __slots__ = ("_groups", "_nodes", "_state")

    def __init__(
        self, state: ClusterState, groups: Sequence[GroupId], nodes: Mapping[NodeId, NodeUse]
    ) -> None:
        self._state: Final = state
        self._nodes: Final = nodes
        self._groups: Final[dict[NodeId, dict[NodeId, list[GroupId]]]] = {}
        for group in reversed(groups):
            placed = state.placements[group]
            by_heir = self._groups.setdefault(placed[0].node, {})
            for replica in placed[1:]:
                by_heir.setdefault(replica.node, []).append(group)

    def hand_over(self, group: GroupId, to: NodeId, load: Mapping[GroupId, int]) -> Change:
        """Plans to make the node ``to`` the group's preferred leader, and returns (group, new placement,
        reason). Updates both nodes' leadership counts and loads; ``load`` has each group's calls per second.
        Later searches for transfers skip the group."""
        placed = self._state.placements[group]
        old, new = self._nodes[placed[0].node], self._nodes[to]
        by_heir = self._groups[old.id]
        for replica in placed[1:]:
            by_heir[replica.node].remove(group)
        old.leaderships -= 1
        new.leaderships += 1
        busy = load.get(group, 0)
        old.load -= busy
        new.load += busy
        first = [replica for replica in placed if replica.node == to]
        rest = [replica for replica in placed if replica.node != to]
        return group, (*first, *rest), f"{new.name} leads group {group} instead of {old.name}"

    def find_path(self, active: Sequence[NodeUse]) -> list[tuple[GroupId, NodeId]]:
        """Finds the shortest chain of handovers that shifts one leadership from a node with too many to a
        node with too few, trying the node with the most first. Returns each handover as (group, new leader);
        empty if there is no chain."""
        hosts = _by_host(active, self._nodes)
        fewest, least = min(use.leaderships for use in active), min(hosts.values())
        sources = [use for use in active if use.leaderships - fewest >= 2 or hosts[use.host] - least >= 2]
        sources.sort(key=_by_leaderships)
        allowed = {use.id for use in active}
        for source in sources:
            before: dict[NodeId, NodeId] = {source.id: source.id}
            queue = [source.id]
            for node in queue:
                for heir, groups in self._groups.get(node, {}).items():
                    use = self._nodes[heir]
                    if heir in before or not groups or heir not in allowed:
                        continue
                    before[heir] = node
                    if _evens_out(source, use, hosts):
                        return self._path(before, heir)
                    queue.append(heir)
        return []

    def _path(self, before: Mapping[NodeId, NodeId], last: NodeId) -> list[tuple[GroupId, NodeId]]:
        path: list[tuple[GroupId, NodeId]] = []
        while before[last] != last:
            path.append((self._groups[before[last]][last][-1], last))
            last = before[last]
        return path

    def find_exchange(
        self, active: Sequence[NodeUse], load: Mapping[GroupId, int]
    ) -> list[tuple[GroupId, NodeId]] | None:
        """Finds two groups whose leaderships the busiest node and a less busy node should swap. ``load`` has
        each group's calls per second. Returns (group, new leader) for both groups, or None if no swap evens
        out the load markedly."""
        if not _differ(active):
            return None
        busiest = active[0]
        for use in active[1:]:
            if use.load > busiest.load:
                busiest = use
        best = LOAD_SHARE * busiest.load / 2
        exchange: list[tuple[GroupId, NodeId]] | None = None
        for other in active:
            apart = busiest.load - other.load
            if apart <= LOAD_MIN or other is busiest:
                continue
            busiest_groups = self._loads(busiest.id, other.id, load)
            other_groups = self._loads(other.id, busiest.id, load)
            if not busiest_groups or not other_groups:
                continue
            least = min(other_groups)
            for busy, group in busiest_groups:
                moved = busy - least[0]
                # The busier of the two nodes ends up with this much less load.
                gain = min(moved, apart - moved)
                if gain > best:
                    best, exchange = float(gain), [(group, other.id), (least[1], busiest.id)]
        return exchange

    def _loads(self, leader: NodeId, heir: NodeId, load: Mapping[GroupId, int]) -> list[tuple[int, GroupId]]:
        return [(load.get(group, 0), group) for group in self._groups.get(leader, {}).get(heir, ())]


def _by_leaderships(use: NodeUse) -> tuple[int, NodeId]:
    return -use.leaderships, use.id
