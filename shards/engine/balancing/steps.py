"""The planner's data types: limits and observations as its input, and steps as its output."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from types import MappingProxyType
from typing import Final, NamedTuple

from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.shards.engine.copying.wire import RoomReport
from quorate.shards.replica.system.state import PlacedReplica, ReplicaRole

SPARE_AFTER_S: Final = 300
"""The default for how many seconds a node must be down before a spare replaces it."""
Placed = tuple[PlacedReplica, ...]


class Limits(NamedTuple):
    """Limits on how many changes the balancer makes at the same time."""

    incoming: int = 4
    """The maximum number of replicas that a node receives at once."""
    placements: int = 64
    """The maximum number of placements that one plan changes."""
    moves: int = 4
    """The maximum number of slot moves in progress."""
    move_slots: int = 256
    """The maximum number of slots in one move."""


class Observations(NamedTuple):
    """The planner's input besides the cluster's state, as the leader of group 0 observes it."""

    away_s: Mapping[NodeId, float]
    """Maps each disconnected node to the seconds for which it has been disconnected."""
    voters: Mapping[GroupId, int] | None
    """Maps each group to the checksum of its voters that its leader has reported. The checksum is the sum of
    their replica ids, or 0 during a membership change. The planner does not change a group that has not
    reported, or whose checksum does not match its placement. If this field is None, the planner assumes that
    all groups match their placements."""
    load: Mapping[GroupId, int]
    """Each group's calls per second. Idle groups are omitted."""
    slow: Mapping[NodeId, str] = MappingProxyType({})
    """The slow nodes, each with the cause."""
    calm_s: float = 0.0
    """The seconds since the balancer last drained or undrained a host, or since the drained host was last
    slow."""
    rooms: Mapping[NodeId, RoomReport] = MappingProxyType({})
    """The latest report of free disk space from each node that has sent one."""
    sizes: Mapping[GroupId, int] = MappingProxyType({})
    """The size in bytes of each group that was recently too large for a node's disk. The sizes of other
    groups are unknown."""
    full: frozenset[NodeId] = frozenset()
    """The nodes whose disks are full."""


class Step(NamedTuple):
    """One change that the balancer has planned: the record for group 0's log, and the reason in words."""

    record: bytes
    reason: str
    group: GroupId | None = None
    """The group whose placement this step changes; None for other steps."""
    placed: tuple[PlacedReplica, ...] = ()
    """The new placement of ``group``."""


def voters_sum(placement: Sequence[PlacedReplica]) -> int:
    """Returns the sum of the replica ids of a placement's voters. A group reports this checksum once its
    membership matches the placement."""
    total = 0
    for replica in placement:
        if replica.role == ReplicaRole.VOTER:
            total += replica.replica
    return total
