"""Balances the groups' preferred leaders: first the number of leaderships per host, then per node, then the
nodes' load.

If a zone is preferred for leaders, every group with a replica in that zone is led from there. Only that
zone's nodes are then balanced. Drained nodes keep only the groups that no other node could lead.

Only the order of a placement changes, so no data moves. A node that leads too many groups may have no group
in common with a node that leads too few. The planner then finds a chain of nodes between them, and each node
hands one leadership to the next.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.shards.engine.balancing.nodes import NodeUsage
from quorate.shards.engine.balancing.steps import Placed
from quorate.shards.replica.system.drains import drained_nodes
from quorate.shards.replica.system.state import ClusterState, NodeState, Setting

Change = tuple[GroupId, Placed, str]
LOAD_DIFFERENCE_MIN: Final = 200
"""Leaderships move to balance load only if two nodes' loads differ by more than this many commands per
second."""
LOAD_SHARE: Final = 0.25
"""Leaderships move to balance load only if two nodes' loads differ by more than this fraction of the busier
node's load. Loads vary, and leaderships should be stable."""


def even_out_leaderships(
    state: ClusterState,
    groups: Sequence[GroupId],
    nodes: Mapping[NodeId, NodeUsage],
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
        usage
        for usage in nodes.values()
        if usage.state == NodeState.ACTIVE and usage.is_up and usage.id not in drained
    ]
    if drained:
        to_move = [group for group in groups if state.placements[group][0].node in drained]
        candidates = {usage.id: usage for usage in active}
        if handovers := _hand_over_to(state, to_move, nodes, candidates, load, changes_max=changes_max):
            return [
                (group, placement, f"{reason}, which is drained") for group, placement, reason in handovers
            ]
    zone = state.settings.get(Setting.LEADER_ZONE)
    preferred = {usage.id: usage for usage in active if usage.zone == zone}
    if preferred:
        active = list(preferred.values())
        groups_outside_zone = [
            group for group in groups if nodes[state.placements[group][0].node].zone != zone
        ]
        if handovers := _hand_over_to(
            state, groups_outside_zone, nodes, preferred, load, changes_max=changes_max
        ):
            return handovers
    if len(active) < 2:
        return []
    counts = [usage.leaderships for usage in active]
    host_counts = list(_count_by_host(active, nodes).values())
    if (
        max(counts) - min(counts) < 2
        and max(host_counts) - min(host_counts) < 2
        and not _is_load_uneven(active)
    ):
        return []
    leaderships = _Leaderships(state, groups, nodes)
    changes: list[Change] = []
    while len(changes) < changes_max:
        path = leaderships.find_path(active)
        if not path or len(changes) + len(path) > changes_max:
            break
        changes += [leaderships.hand_over(group, new_leader, load) for group, new_leader in path]
    else:
        return changes
    while len(changes) + 2 <= changes_max:
        pair = leaderships.find_exchange(active, load)
        if pair is None:
            break
        changes += [leaderships.hand_over(group, new_leader, load) for group, new_leader in pair]
    return changes


def _hand_over_to(
    state: ClusterState,
    groups: Sequence[GroupId],
    nodes: Mapping[NodeId, NodeUsage],
    preferred: Mapping[NodeId, NodeUsage],
    load: Mapping[GroupId, int],
    changes_max: int,
) -> list[Change]:
    """Plans to move the leadership of up to ``changes_max`` of ``groups`` to the nodes in ``preferred``. The
    candidates for a group are the preferred nodes that have a replica of it. The candidate that leads the
    fewest groups is chosen. A group without a replica on these nodes is skipped. Returns (group, new
    placement, reason) for each change."""
    leaderships = _Leaderships(state, groups, nodes)
    changes: list[Change] = []
    for group in groups:
        candidates = [
            preferred[replica.node] for replica in state.placements[group] if replica.node in preferred
        ]
        if candidates and len(changes) < changes_max:
            changes.append(leaderships.hand_over(group, max(candidates, key=_by_leaderships).id, load))
    return changes


def _count_by_host(active: Sequence[NodeUsage], nodes: Mapping[NodeId, NodeUsage]) -> dict[str, int]:
    """Returns, for the host of each ``active`` node, the number of groups whose preferred leader is on that
    host. A host may run several nodes. All of them count, even if they are down, so that a restarting node
    keeps its leaderships."""
    counts = {usage.host: 0 for usage in active}
    for usage in nodes.values():
        if usage.host in counts:
            counts[usage.host] += usage.leaderships
    return counts


def _improves_balance(source: NodeUsage, target: NodeUsage, hosts: Mapping[str, int]) -> bool:
    """Returns whether moving one leadership from ``source`` to ``target`` improves the balance. The balance
    between hosts comes first. If the move does not change it, the balance between nodes decides. ``hosts``
    has the number of leaderships on each host."""
    host_difference = hosts[source.host] - hosts[target.host]
    if source.host != target.host and host_difference != 1:
        return host_difference > 1
    return source.leaderships - target.leaderships >= 2


def _is_load_uneven(active: Sequence[NodeUsage]) -> bool:
    loads = [usage.load for usage in active]
    return max(loads) - min(loads) > max(LOAD_DIFFERENCE_MIN, LOAD_SHARE * max(loads))


class _Leaderships:
    """Finds leadership transfers that balance the nodes. For each pair of nodes (A, B), it keeps a list of
    the groups that A could hand to B. These groups have A as their preferred leader, and a replica on B."""

    __slots__ = ("_groups", "_nodes", "_state")

    def __init__(
        self, state: ClusterState, groups: Sequence[GroupId], nodes: Mapping[NodeId, NodeUsage]
    ) -> None:
        self._state: Final = state
        self._nodes: Final = nodes
        self._groups: Final[dict[NodeId, dict[NodeId, list[GroupId]]]] = {}
        for group in reversed(groups):
            placement = state.placements[group]
            by_candidate = self._groups.setdefault(placement[0].node, {})
            for replica in placement[1:]:
                by_candidate.setdefault(replica.node, []).append(group)

    def hand_over(self, group: GroupId, new_leader: NodeId, load: Mapping[GroupId, int]) -> Change:
        """Plans to make the node ``new_leader`` the group's preferred leader, and returns (group, new
        placement, reason). Updates both nodes' leadership counts and loads; ``load`` has each group's calls
        per second. Later searches for transfers skip the group."""
        placement = self._state.placements[group]
        old, new = self._nodes[placement[0].node], self._nodes[new_leader]
        by_candidate = self._groups[old.id]
        for replica in placement[1:]:
            by_candidate[replica.node].remove(group)
        old.leaderships -= 1
        new.leaderships += 1
        group_load = load.get(group, 0)
        old.load -= group_load
        new.load += group_load
        first = [replica for replica in placement if replica.node == new_leader]
        rest = [replica for replica in placement if replica.node != new_leader]
        return group, (*first, *rest), f"{new.name} leads group {group} instead of {old.name}"

    def find_path(self, active: Sequence[NodeUsage]) -> list[tuple[GroupId, NodeId]]:
        """Finds the shortest chain of handovers that shifts one leadership from a node that leads too many
        groups to a node that leads too few. Nodes with more leaderships are tried first. Returns each
        handover as (group, new leader), or an empty list if there is no chain."""
        hosts = _count_by_host(active, self._nodes)
        node_minimum, host_minimum = min(usage.leaderships for usage in active), min(hosts.values())
        sources = [
            usage
            for usage in active
            if usage.leaderships - node_minimum >= 2 or hosts[usage.host] - host_minimum >= 2
        ]
        sources.sort(key=_by_leaderships)
        allowed = {usage.id for usage in active}
        for source in sources:
            predecessors: dict[NodeId, NodeId] = {source.id: source.id}
            queue = [source.id]
            for node in queue:
                for candidate, groups in self._groups.get(node, {}).items():
                    usage = self._nodes[candidate]
                    if candidate in predecessors or not groups or candidate not in allowed:
                        continue
                    predecessors[candidate] = node
                    if _improves_balance(source, usage, hosts):
                        return self._trace_path(predecessors, candidate)
                    queue.append(candidate)
        return []

    def _trace_path(
        self, predecessors: Mapping[NodeId, NodeId], last: NodeId
    ) -> list[tuple[GroupId, NodeId]]:
        path: list[tuple[GroupId, NodeId]] = []
        while predecessors[last] != last:
            path.append((self._groups[predecessors[last]][last][-1], last))
            last = predecessors[last]
        return path

    def find_exchange(
        self, active: Sequence[NodeUsage], load: Mapping[GroupId, int]
    ) -> list[tuple[GroupId, NodeId]] | None:
        """Finds a swap of leaderships between the busiest node and a less busy node, in which each node hands
        one group to the other. ``load`` has each group's calls per second. Returns (group, new leader) for
        both groups, or None if no swap balances the load significantly."""
        if not _is_load_uneven(active):
            return None
        busiest = active[0]
        for usage in active[1:]:
            if usage.load > busiest.load:
                busiest = usage
        best_gain = LOAD_SHARE * busiest.load / 2
        exchange: list[tuple[GroupId, NodeId]] | None = None
        for other in active:
            load_difference = busiest.load - other.load
            if load_difference <= LOAD_DIFFERENCE_MIN or other is busiest:
                continue
            busiest_groups = self._list_group_loads(busiest.id, other.id, load)
            other_groups = self._list_group_loads(other.id, busiest.id, load)
            if not busiest_groups or not other_groups:
                continue
            lightest = min(other_groups)
            for group_load, group in busiest_groups:
                moved_load = group_load - lightest[0]
                # The busier of the two nodes ends up with this much less load.
                gain = min(moved_load, load_difference - moved_load)
                if gain > best_gain:
                    best_gain, exchange = float(gain), [(group, other.id), (lightest[1], busiest.id)]
        return exchange

    def _list_group_loads(
        self, leader: NodeId, candidate: NodeId, load: Mapping[GroupId, int]
    ) -> list[tuple[int, GroupId]]:
        return [(load.get(group, 0), group) for group in self._groups.get(leader, {}).get(candidate, ())]


def _by_leaderships(usage: NodeUsage) -> tuple[int, NodeId]:
    return -usage.leaderships, usage.id
