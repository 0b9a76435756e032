"""The placement rules for a group's voters. The planner repairs a group that breaks a rule, and ``status``
lists the group until it is repaired."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Final

from quorate.primitives.wire.ids import SYSTEM_GROUP, GroupId, NodeId
from quorate.shards.engine.balancing.nodes import build_node_usages, replicas_wanted, zone_by_host
from quorate.shards.engine.balancing.steps import Observations, voters_sum
from quorate.shards.engine.balancing.survival import critical_zones
from quorate.shards.engine.balancing.system_group import system_voters_wanted
from quorate.shards.engine.health.facts import Rule
from quorate.shards.replica.system.state import ClusterState, NodeState, ReplicaRole


class Rules:
    """Checks groups against the placement rules, for one version of the cluster's state."""

    def __init__(self, state: ClusterState) -> None:
        self._placements: Final = state.placements
        self._nodes: Final = build_node_usages(state, Observations({}, None, {}))
        active_hosts = {usage.host for usage in self._nodes.values() if usage.state == NodeState.ACTIVE}
        self._has_zones: Final = len({usage.zone for usage in self._nodes.values()}) > 1
        self._voters_wanted: Final = min(replicas_wanted(state), len(active_hosts))
        self._system_voters_wanted: Final = system_voters_wanted(state, self._nodes)
        self._zone_by_host: Final = zone_by_host(self._nodes)
        """The zone of each host that takes replicas."""

    def find_broken_rule(self, group: GroupId, voters: Iterable[NodeId]) -> str:
        """Returns the name of the first placement rule that a group breaks if its voters are on these nodes,
        or an empty string. The rules are ``hosts`` (no two voters on one host), ``copies`` (enough voters)
        and ``zones`` (an even spread over zones)."""
        known_nodes = [self._nodes[node] for node in voters if node in self._nodes]
        usages = [usage for usage in known_nodes if usage.state != NodeState.LOST]
        hosts = {usage.host for usage in usages}
        if len(hosts) < len(usages):
            return Rule.HOSTS
        if len(usages) < (self._system_voters_wanted if group == SYSTEM_GROUP else self._voters_wanted):
            return Rule.COPIES
        if self._has_zones and usages:
            voters_by_zone = Counter(usage.zone for usage in usages)
            zones_with_free_host = {zone for host, zone in self._zone_by_host.items() if host not in hosts}
            if any(voters_by_zone[zone] + 2 <= max(voters_by_zone.values()) for zone in zones_with_free_host):
                return Rule.ZONES
        return ""

    def critical_zones(self) -> list[str]:
        """Returns the zones whose failure would leave some group without a majority. Returns an empty list if
        the cluster has only one zone."""
        if not self._has_zones:
            return []
        voter_sets = {
            frozenset([replica.node for replica in placement if replica.role == ReplicaRole.VOTER])
            for placement in self._placements.values()
        }
        zones: set[str] = set()
        for voters in voter_sets:
            zones |= critical_zones([self._nodes[node].location for node in voters])
        return sorted(zones - {""})

    def replicas_left(self, reported_voters: Mapping[GroupId, int]) -> int:
        """Returns how many replicas must still be added to or removed from the data groups, plus one for each
        membership change in progress. ``reported_voters`` maps each group to a checksum that its leader has
        reported: the sum of the voters' replica ids. If the checksum differs from the placement's, a change
        is in progress."""
        remaining = 0
        for group, placement in self._placements.items():
            if group != SYSTEM_GROUP:
                voters = [replica for replica in placement if replica.role == ReplicaRole.VOTER]
                surviving_voters = [
                    replica for replica in voters if self._nodes[replica.node].state != NodeState.LOST
                ]
                remaining += abs(len(surviving_voters) - self._voters_wanted)
                if len(voters) < len(placement) or reported_voters.get(group) != voters_sum(placement):
                    remaining += 1
        return remaining
