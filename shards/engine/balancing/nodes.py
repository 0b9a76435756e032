"""Tracks each node's replicas, leaderships and load during planning, and chooses the node that gets or
loses a replica."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from quorate.primitives.wire.ids import NodeId
from quorate.shards.engine.balancing.steps import Limits, Observations
from quorate.shards.engine.balancing.survival import Location, Survival, survival
from quorate.shards.replica.system.hosts import ZONE, host_of_node
from quorate.shards.replica.system.state import (
    REPLICAS_DEFAULT,
    ClusterState,
    NodeState,
    PlacedReplica,
    ReplicaRole,
    Setting,
)


class NodeUse:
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


def uses_of(state: ClusterState, seen: Observations) -> dict[NodeId, NodeUse]:
    """Returns, for each node of the cluster, the object in which the planner counts its replicas, leaderships
    and load. All counts are still zero."""
    uses: dict[NodeId, NodeUse] = {}
    zones: dict[str, str] = {}
    for member in state.members.values():
        zones[state.shard_map.nodes[member.node].name] = dict(member.labels).get(ZONE, "")
    hosts: dict[str, list[NodeUse]] = {}
    absent = absent_nodes(state)
    for member in state.members.values():
        name, is_up = state.shard_map.nodes[member.node].name, member.node not in seen.away_s
        zone = zones.get(host_of_node(name), zones[name])
        use = uses[member.node] = NodeUse(
            member.node, name, member.state, member.takes_over, zone, is_up=is_up
        )
        use.is_absent = use.id in absent
        for other in hosts.setdefault(use.host, []):
            other.neighbours.append(use.id)
            use.neighbours.append(other.id)
        hosts[use.host].append(use)
    return uses


def zone_by_host(uses: dict[NodeId, NodeUse]) -> dict[str, str]:
    """Maps the name of each host on which the balancer may keep replicas to the host's zone."""
    return {use.host: use.zone for use in uses.values() if use.takes_replicas}


def survival_of(placed: Sequence[PlacedReplica], uses: dict[NodeId, NodeUse], *added: NodeUse) -> Survival:
    """Returns how many failures of nodes, hosts and zones a group survives with the voters in ``placed``,
    plus a voter on each of the ``added`` nodes."""
    voters = [uses[replica.node].location for replica in placed if replica.role == ReplicaRole.VOTER]
    return survival(voters + [use.location for use in added])


def barred(
    placed: Sequence[PlacedReplica], uses: dict[NodeId, NodeUse], without: NodeId | None
) -> list[NodeId]:
    """Returns the nodes that must not get a new replica of the group with the placement ``placed``: nodes
    that have a replica, and nodes that share a host with a replica that stays.

    ``without`` is the node whose replica is being replaced. Other nodes on its host are allowed, since a
    single membership change swaps the old voter for the new one.
    """
    nodes: list[NodeId] = []
    for replica in placed:
        nodes.append(replica.node)
        if replica.node != without and replica.role != ReplicaRole.LEAVING:
            nodes += uses[replica.node].neighbours
    return nodes


def sharing_a_host(placed: Sequence[PlacedReplica], uses: dict[NodeId, NodeUse]) -> list[PlacedReplica]:
    """Returns the voters to remove from the placement ``placed`` so that no host has more than one. Only
    voters on active nodes count. An older release may have put several on one host."""
    shared = [
        replica for replica in placed if uses[replica.node].neighbours and replica.role == ReplicaRole.VOTER
    ]
    staying: set[str] = set()
    surplus: list[PlacedReplica] = []
    for replica in sorted(shared, key=lambda replica: not uses[replica.node].is_up):
        use = uses[replica.node]
        if use.state == NodeState.ACTIVE:
            if use.host in staying:
                surplus.append(replica)
            staying.add(use.host)
    return surplus


def surplus_voter(
    voters: Sequence[PlacedReplica], uses: dict[NodeId, NodeUse], *added: NodeUse
) -> PlacedReplica:
    """Returns the voter whose removal leaves the best fault tolerance, assuming further voters on the
    ``added`` nodes. Ties go, in this order, to a voter that must leave anyway, is in the zone with the
    most voters, is not the preferred leader, or is on the fullest node."""
    zones = [uses[replica.node].zone for replica in voters] + [use.zone for use in added]
    merits: list[tuple[Survival, bool, int, bool, int]] = []
    for replica in voters:
        use = uses[replica.node]
        rest = survival_of([other for other in voters if other != replica], uses, *added)
        merits.append(
            (rest, not use.takes_replicas, zones.count(use.zone), replica != voters[0], use.replicas)
        )
    return voters[merits.index(max(merits))]


class Candidates:
    """The nodes that may receive another replica, by zone."""

    __slots__ = ("_incoming_max", "_successors", "_up", "by_zone", "least")

    def __init__(self, uses: Sequence[NodeUse], limits: Limits, full: frozenset[NodeId]) -> None:
        """``uses`` describes all nodes, and ``limits`` says how many replicas a node may receive at once. A
        group normally waits for a node at that limit if the node's zone is the best choice. It does not wait
        for the nodes in ``full``, whose disks are full, and chooses another zone instead."""
        self._incoming_max: Final = limits.incoming
        self._successors: Final[dict[NodeId, NodeUse]] = {}
        """Maps the id of each replaced node to the node that takes over its replicas."""
        self._up: Final[dict[str, list[NodeUse]]] = {}
        """For each zone: its active nodes that are up. Unlike ``by_zone``, this includes nodes at their limit
        of incoming replicas, unless their disks are full."""
        self.by_zone: Final[dict[str, list[NodeUse]]] = {}
        self.least: Final[dict[str, int]] = {}
        """For each zone: the number of replicas on its emptiest candidate node."""
        for use in uses:
            if use.state == NodeState.ACTIVE and use.is_up:
                if use.id not in full or use.incoming < self._incoming_max:
                    self._up.setdefault(use.zone, []).append(use)
                if use.takes_over:
                    self._successors[use.takes_over] = use
                if use.incoming < self._incoming_max:
                    self.by_zone.setdefault(use.zone, []).append(use)
        for zone in self.by_zone:
            self._sort(zone)

    def _sort(self, zone: str) -> None:
        members = self.by_zone[zone]
        members.sort(key=_fullness)
        self.least[zone] = members[0].replicas

    def changed(self, use: NodeUse) -> None:
        """Sorts the candidates again after a node's number of replicas has changed. Drops the node if it has
        reached its limit of incoming replicas."""
        members = self.by_zone.get(use.zone, ())
        if use not in members:
            return
        if use.incoming >= self._incoming_max:
            self.by_zone[use.zone].remove(use)
            if len(members) == 0:
                del self.by_zone[use.zone], self.least[use.zone]
                return
        self._sort(use.zone)

    def best(self, zone: str, taken: Sequence[NodeId]) -> NodeUse | None:
        """Returns the node with the fewest replicas among the nodes in ``zone`` that can receive one now,
        leaving out the nodes in ``taken``. Returns None if there is no such node."""
        for use in self.by_zone.get(zone, ()):
            if use.id not in taken:
                return use
        return None

    def best_for(
        self,
        placed: Sequence[PlacedReplica],
        uses: dict[NodeId, NodeUse],
        without: NodeId | None,
        central: NodeUse | None,
        cramped: Sequence[NodeId] = (),
    ) -> NodeUse | None:
        """Returns the best node for a group's new replica, or None if no node can receive it now. ``without``
        is the node whose replica is being replaced, if any. The nodes in ``cramped`` have no room for it.

        Only the zones that give the group the best fault tolerance are considered. Within them, the order of
        preference is: the node that leads all groups (``central``), the node that was chosen to replace
        ``without``, the zone with the fewest replicas, the emptiest node.
        """
        taken = [*barred(placed, uses, without), *cramped]
        staying = [
            replica for replica in placed if replica.node != without and replica.role != ReplicaRole.LEAVING
        ]
        safest = self._safest_zones(staying, uses, taken)
        if central is not None and central.is_up and central.id not in taken and central.zone in safest:
            return central
        successor = None if without is None else self._successors.get(without)
        if successor is not None and successor.id not in taken and successor.zone in safest:
            return successor if successor.incoming < self._incoming_max else None
        zones = [uses[replica.node].zone for replica in staying]
        chosen: NodeUse | None = None
        for zone in safest:
            use = self.best(zone, taken)
            if use is not None and (
                chosen is None
                or (zones.count(zone), use.replicas, use.id)
                < (zones.count(chosen.zone), chosen.replicas, chosen.id)
            ):
                chosen = use
        return chosen

    def _safest_zones(
        self, staying: Sequence[PlacedReplica], uses: dict[NodeId, NodeUse], taken: Sequence[NodeId]
    ) -> list[str]:
        """Returns the zones in which a new voter, added to the replicas ``staying``, gives a group the best
        fault tolerance. The nodes in ``taken`` cannot get that voter, so a zone without another node is left
        out."""
        if len(self._up) == 1:
            return list(self._up)
        outcomes: dict[str, Survival] = {}
        for zone, members in self._up.items():
            for use in members:
                if use.id not in taken:
                    outcomes[zone] = survival_of(staying, uses, use)
                    break
        most = max(outcomes.values(), default=None)
        return [zone for zone, outcome in outcomes.items() if outcome == most]


def _fullness(use: NodeUse) -> tuple[int, int]:
    return use.replicas, use.id
