"""Tracks each node's replicas, leaderships and load during planning, and chooses the node that gets or
loses a replica."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from quorate.primitives.wire.ids import NodeId
from quorate.shards.engine.balancing.steps import Limits, Observations
from quorate.shards.engine.balancing.survival import Location, Survival, compute_survival
from quorate.shards.replica.system.hosts import ZONE, host_of_node
from quorate.shards.replica.system.state import (
    REPLICAS_DEFAULT,
    ClusterState,
    NodeState,
    PlacedReplica,
    ReplicaRole,
    Setting,
)


class NodeUsage:
    """A node's replicas, leaderships and load, including the changes planned so far."""

    __slots__ = (
        "host",
        "id",
        "incoming",
        "is_absent",
        "is_up",
        "leaderships",
        "leaving",
        "load",
        "location",
        "name",
        "neighbours",
        "replicas",
        "state",
        "takes_over",
        "zone",
    )

    def __init__(
        self, node: NodeId, name: str, state: int, takes_over: NodeId, zone: str, is_up: bool
    ) -> None:
        self.id: Final = node
        self.name: Final = name
        self.host: Final = host_of_node(name)
        self.neighbours: list[NodeId] = []
        """The other nodes on this node's host."""
        self.state: Final = state
        self.takes_over: Final = takes_over
        self.zone: Final = zone
        self.is_up: Final = is_up
        self.location: Final = Location(self.host, zone, is_up)
        self.is_absent = False
        """Whether this node has been down for so long that other nodes get its replicas."""
        self.replicas = 0
        """The number of replicas on this node that are not being removed."""
        self.leaving = 0
        """The number of replicas that are being removed from this node."""
        self.leaderships = 0
        """The number of groups that prefer this node as their leader."""
        self.load = 0
        """The calls per second of the groups that prefer this node as their leader."""
        self.incoming = 0
        """The number of replicas that this node is receiving or is about to receive."""

    @property
    def takes_replicas(self) -> bool:
        """Whether the balancer should keep replicas on this node. The node must be an active member. It may
        be down, unless it has been down for so long that it is marked absent."""
        return self.state == NodeState.ACTIVE and not self.is_absent


def absent_nodes(state: ClusterState) -> set[NodeId]:
    """Returns the nodes that group 0 has marked as absent: down for so long that other nodes get their
    replicas. See ``absences.py``."""
    return set(state.settings.get(Setting.ABSENT, ()))


def replicas_wanted(state: ClusterState) -> int:
    """Returns the configured number of replicas per group. A cluster with too few nodes keeps fewer."""
    wanted: int = state.settings.get(Setting.REPLICAS, REPLICAS_DEFAULT)
    return wanted


def build_node_usages(state: ClusterState, observations: Observations) -> dict[NodeId, NodeUsage]:
    """Creates a :class:`NodeUsage` for each node of the cluster. The planner uses these objects to count each
    node's replicas, leaderships and load. All counts start at zero."""
    usages: dict[NodeId, NodeUsage] = {}
    zones: dict[str, str] = {}
    for member in state.members.values():
        zones[state.shard_map.nodes[member.node].name] = dict(member.labels).get(ZONE, "")
    hosts: dict[str, list[NodeUsage]] = {}
    absent = absent_nodes(state)
    for member in state.members.values():
        name, is_up = state.shard_map.nodes[member.node].name, member.node not in observations.away_s
        zone = zones.get(host_of_node(name), zones[name])
        usage = usages[member.node] = NodeUsage(
            member.node, name, member.state, member.takes_over, zone, is_up=is_up
        )
        usage.is_absent = usage.id in absent
        for other in hosts.setdefault(usage.host, []):
            other.neighbours.append(usage.id)
            usage.neighbours.append(other.id)
        hosts[usage.host].append(usage)
    return usages


def zone_by_host(usages: dict[NodeId, NodeUsage]) -> dict[str, str]:
    """Maps the name of each host on which the balancer may keep replicas to the host's zone."""
    return {usage.host: usage.zone for usage in usages.values() if usage.takes_replicas}


def survival_of(
    placement: Sequence[PlacedReplica], usages: dict[NodeId, NodeUsage], *added: NodeUsage
) -> Survival:
    """Returns how many failures of nodes, hosts and zones a group survives with the voters in ``placement``,
    plus a voter on each of the ``added`` nodes."""
    voters = [usages[replica.node].location for replica in placement if replica.role == ReplicaRole.VOTER]
    return compute_survival(voters + [usage.location for usage in added])


def find_excluded_nodes(
    placement: Sequence[PlacedReplica], usages: dict[NodeId, NodeUsage], replaced_node: NodeId | None
) -> list[NodeId]:
    """Returns the nodes that must not get a new replica of a group. ``placement`` lists the group's current
    replicas. A node is excluded if it already has a replica, or if it shares a host with a replica that
    stays.

    ``replaced_node`` is the node whose replica is being replaced. Other nodes on its host are allowed, since
    a single membership change swaps the old voter for the new one.
    """
    nodes: list[NodeId] = []
    for replica in placement:
        nodes.append(replica.node)
        if replica.node != replaced_node and replica.role != ReplicaRole.LEAVING:
            nodes += usages[replica.node].neighbours
    return nodes


def find_surplus_on_hosts(
    placement: Sequence[PlacedReplica], usages: dict[NodeId, NodeUsage]
) -> list[PlacedReplica]:
    """Returns the voters that must be removed from ``placement`` so that no host has more than one voter.
    Only voters on active nodes count. A stored placement may have several voters on one host."""
    voters_with_neighbours = [
        replica
        for replica in placement
        if usages[replica.node].neighbours and replica.role == ReplicaRole.VOTER
    ]
    hosts_with_voter: set[str] = set()
    surplus: list[PlacedReplica] = []
    for replica in sorted(voters_with_neighbours, key=lambda replica: not usages[replica.node].is_up):
        usage = usages[replica.node]
        if usage.state == NodeState.ACTIVE:
            if usage.host in hosts_with_voter:
                surplus.append(replica)
            hosts_with_voter.add(usage.host)
    return surplus


def choose_voter_to_remove(
    voters: Sequence[PlacedReplica], usages: dict[NodeId, NodeUsage], *added: NodeUsage
) -> PlacedReplica:
    """Returns the voter whose removal leaves the best fault tolerance, assuming that the ``added`` nodes also
    get voters. Ties are broken by these preferences, in order: a voter that must leave anyway, a voter in the
    zone with the most voters, a voter that is not the preferred leader, and a voter on the fullest node."""
    zones = [usages[replica.node].zone for replica in voters] + [usage.zone for usage in added]
    scores: list[tuple[Survival, bool, int, bool, int]] = []
    for replica in voters:
        usage = usages[replica.node]
        remaining_survival = survival_of([other for other in voters if other != replica], usages, *added)
        scores.append(
            (
                remaining_survival,
                not usage.takes_replicas,
                zones.count(usage.zone),
                replica != voters[0],
                usage.replicas,
            )
        )
    return voters[scores.index(max(scores))]


class Candidates:
    """The nodes that may receive another replica, by zone."""

    __slots__ = ("_incoming_max", "_successors", "_up_by_zone", "by_zone", "fewest_replicas")

    def __init__(self, usages: Sequence[NodeUsage], limits: Limits, full: frozenset[NodeId]) -> None:
        """``usages`` describes all nodes. ``limits`` says how many replicas a node may receive at once. If
        the best zone's nodes are at that limit, a group normally waits for them. It does not wait for the
        nodes in ``full``, whose disks are full, and chooses another zone instead."""
        self._incoming_max: Final = limits.incoming
        self._successors: Final[dict[NodeId, NodeUsage]] = {}
        """Maps the id of each replaced node to the node that takes over its replicas."""
        self._up_by_zone: Final[dict[str, list[NodeUsage]]] = {}
        """The active nodes that are up, by zone. Unlike ``by_zone``, this includes nodes that have reached
        their limit of incoming replicas, unless their disks are full."""
        self.by_zone: Final[dict[str, list[NodeUsage]]] = {}
        self.fewest_replicas: Final[dict[str, int]] = {}
        """For each zone: the number of replicas on its emptiest candidate node."""
        for usage in usages:
            if usage.state == NodeState.ACTIVE and usage.is_up:
                if usage.id not in full or usage.incoming < self._incoming_max:
                    self._up_by_zone.setdefault(usage.zone, []).append(usage)
                if usage.takes_over:
                    self._successors[usage.takes_over] = usage
                if usage.incoming < self._incoming_max:
                    self.by_zone.setdefault(usage.zone, []).append(usage)
        for zone in self.by_zone:
            self._sort(zone)

    def _sort(self, zone: str) -> None:
        members = self.by_zone[zone]
        members.sort(key=_fullness)
        self.fewest_replicas[zone] = members[0].replicas

    def on_replicas_changed(self, usage: NodeUsage) -> None:
        """Sorts the candidates again after a node's number of replicas has changed. Drops the node if it has
        reached its limit of incoming replicas."""
        members = self.by_zone.get(usage.zone, ())
        if usage not in members:
            return
        if usage.incoming >= self._incoming_max:
            self.by_zone[usage.zone].remove(usage)
            if len(members) == 0:
                del self.by_zone[usage.zone], self.fewest_replicas[usage.zone]
                return
        self._sort(usage.zone)

    def choose_in_zone(self, zone: str, excluded: Sequence[NodeId]) -> NodeUsage | None:
        """Returns the node with the fewest replicas among the nodes in ``zone`` that can receive one now,
        leaving out the nodes in ``excluded``. Returns None if there is no such node."""
        for usage in self.by_zone.get(zone, ()):
            if usage.id not in excluded:
                return usage
        return None

    def choose_for_group(
        self,
        placement: Sequence[PlacedReplica],
        usages: dict[NodeId, NodeUsage],
        replaced_node: NodeId | None,
        central: NodeUsage | None,
        without_room: Sequence[NodeId] = (),
    ) -> NodeUsage | None:
        """Returns the best node for a group's new replica, or None if no node can receive it now.
        ``replaced_node`` is the node whose replica is being replaced, if any. The nodes in ``without_room``
        have no room for it.

        Only the zones that give the group the best fault tolerance are considered. Within them, the order of
        preference is: the node that leads all groups (``central``), the node that was chosen to replace
        ``replaced_node``, the zone with the fewest replicas, the emptiest node.
        """
        excluded = [*find_excluded_nodes(placement, usages, replaced_node), *without_room]
        staying = [
            replica
            for replica in placement
            if replica.node != replaced_node and replica.role != ReplicaRole.LEAVING
        ]
        safest = self._find_safest_zones(staying, usages, excluded)
        if central is not None and central.is_up and central.id not in excluded and central.zone in safest:
            return central
        successor = None if replaced_node is None else self._successors.get(replaced_node)
        if successor is not None and successor.id not in excluded and successor.zone in safest:
            return successor if successor.incoming < self._incoming_max else None
        zones = [usages[replica.node].zone for replica in staying]
        chosen: NodeUsage | None = None
        for zone in safest:
            usage = self.choose_in_zone(zone, excluded)
            if usage is not None and (
                chosen is None
                or (zones.count(zone), usage.replicas, usage.id)
                < (zones.count(chosen.zone), chosen.replicas, chosen.id)
            ):
                chosen = usage
        return chosen

    def _find_safest_zones(
        self, staying: Sequence[PlacedReplica], usages: dict[NodeId, NodeUsage], excluded: Sequence[NodeId]
    ) -> list[str]:
        """Returns the zones in which a new voter gives a group the best fault tolerance. ``staying`` are the
        replicas that the group keeps. The nodes in ``excluded`` cannot get the new voter, so a zone is left
        out if all its nodes are excluded."""
        if len(self._up_by_zone) == 1:
            return list(self._up_by_zone)
        outcomes: dict[str, Survival] = {}
        for zone, members in self._up_by_zone.items():
            for usage in members:
                if usage.id not in excluded:
                    outcomes[zone] = survival_of(staying, usages, usage)
                    break
        best_outcome = max(outcomes.values(), default=None)
        return [zone for zone, outcome in outcomes.items() if outcome == best_outcome]


def _fullness(usage: NodeUsage) -> tuple[int, int]:
    return usage.replicas, usage.id
