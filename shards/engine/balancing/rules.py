"""The placement rules for a group's voters. The planner repairs a group that breaks a rule, and ``status``
lists the group until it is repaired."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Final

from quorate.primitives.wire.ids import SYSTEM_GROUP, GroupId, NodeId
from quorate.shards.engine.balancing.nodes import replicas_wanted, uses_of, zone_by_host
from quorate.shards.engine.balancing.steps import Observations, voters_sum
from quorate.shards.engine.balancing.survival import critical_zones
from quorate.shards.engine.balancing.system_group import system_voters_wanted
from quorate.shards.engine.health.facts import Rule
from quorate.shards.replica.system.state import ClusterState, NodeState, ReplicaRole


class Rules:
    """Checks groups against the placement rules, for one version of the cluster's state."""

    def __init__(self, state: ClusterState) -> None:
        self._placements: Final = state.placements
        self._nodes: Final = uses_of(state, Observations({}, None, {}))
        active = {use.host for use in self._nodes.values() if use.state == NodeState.ACTIVE}
        self._has_zones: Final = len({use.zone for use in self._nodes.values()}) > 1
        self._wanted: Final = min(replicas_wanted(state), len(active))
        self._wanted_in_system: Final = system_voters_wanted(state, self._nodes)
        self._active: Final = zone_by_host(self._nodes)
        """The zone of each host that takes replicas."""

    def broken(self, group: GroupId, voters: Iterable[NodeId]) -> str:
        """Returns the name of the first placement rule that a group breaks if its voters are on these nodes,
        or an empty string. The rules are ``hosts`` (no two voters on one host), ``copies`` (enough voters)
        and ``zones`` (an even spread over zones)."""
        known = [self._nodes[node] for node in voters if node in self._nodes]
        uses = [use for use in known if use.state != NodeState.LOST]
        hosts = {use.host for use in uses}
        if len(hosts) < len(uses):
            return Rule.HOSTS
        if len(uses) < (self._wanted_in_system if group == SYSTEM_GROUP else self._wanted):
            return Rule.COPIES
        if self._has_zones and uses:
            taken = Counter(use.zone for use in uses)
            free = {zone for host, zone in self._active.items() if host not in hosts}
            if any(taken[zone] + 2 <= max(taken.values()) for zone in free):
                return Rule.ZONES
        return ""

    def critical_zones(self) -> list[str]:
        """Returns the zones whose failure would leave some group without a majority. Returns an empty list if
        the cluster has only one zone."""
        if not self._has_zones:
            return []
        distinct = {
            frozenset([replica.node for replica in placed if replica.role == ReplicaRole.VOTER])
            for placed in self._placements.values()
        }
        zones: set[str] = set()
        for voters in distinct:
            zones |= critical_zones([self._nodes[node].location for node in voters])
        return sorted(zones - {""})

    def replicas_left(self, reported: Mapping[GroupId, int]) -> int:
        """Returns how many replicas must still be added to or removed from the data groups, plus one for each
        membership change in progress. ``reported`` has, for each group, the sum of its voters' replica ids as
        its leader reported it. A sum that differs from the placement shows a change in progress."""
        left = 0
        for group, placed in self._placements.items():
            if group != SYSTEM_GROUP:
                voters = [replica for replica in placed if replica.role == ReplicaRole.VOTER]
                kept = [replica for replica in voters if self._nodes[replica.node].state != NodeState.LOST]
                left += abs(len(kept) - self._wanted)
                if len(voters) < len(placed) or reported.get(group) != voters_sum(placed):
                    left += 1
        return left
