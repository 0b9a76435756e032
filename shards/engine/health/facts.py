"""The input types of the cluster's health check."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from types import MappingProxyType
from typing import Final, NamedTuple, TypedDict

from quorate.router.wire.answers import ClusterMember, DiskSpace
from quorate.router.wire.status import Alarm, Backup, Database, DifferingGroup, FailedCalls, IncomingCopy
from quorate.shards.engine.health.rates import NodeLoad

DEADLOCK_AFTER_S: Final = 10.0
"""How long sessions must wait for each other before that is reported as a possible deadlock. Brief cycles are
normal, since many tasks share one session and each holds locks for a moment."""


class Rule:
    """The names of the placement rules, as they appear in a status."""

    HOSTS: Final = "hosts"
    """No host has two voters of a group."""
    COPIES: Final = "copies"
    """A group has as many voters as the cluster wants, or one on each host."""
    ZONES: Final = "zones"
    """Voters are spread evenly over zones. The rule is broken if one zone has at least two voters more than
    another zone, and that other zone has a free host."""


class NodeRow(NodeLoad):
    """The facts about one node that the health check uses and the dashboard shows. Most keys come from the
    node's own report, and are documented at ``NodeCondition``."""

    state: str
    ready: bool
    labels: dict[str, str]
    problems: list[list[str]]
    warnings: list[str]
    unreachable: dict[str, str]
    disk: DiskSpace | None
    connections: int | None
    connections_max: int | None
    dashboard: str | None
    release: str | None
    level: int | None
    """The highest feature level that the node's release supports."""
    alarms: list[Alarm]
    failed_calls: list[FailedCalls]
    differing: list[DifferingGroup]
    copies: list[IncomingCopy]
    lacking_bytes: int
    is_older: bool
    reached_by: list[str]
    """The nodes that report a connection to this node."""
    missed_by: list[str]
    """The nodes that report that they have no connection to this node."""


class Settings(TypedDict, total=False):
    """Facts from the cluster's settings that may lead to a health finding: the last backup's result, the
    quotas that namespaces have reached, and an unfinished upgrade."""

    backup: Backup | None
    full: dict[str, list[str]]
    stale_counts: int
    lacks_access_control: bool
    """Whether the cluster has TLS, but access control is off."""
    unused_level: int | None
    """A feature level that all nodes support, but that the cluster does not use yet."""


class Copies(NamedTuple):
    """The health check's summary of which groups have missing, lagging or badly placed replicas."""

    misplaced: Mapping[str, Sequence[int]] = MappingProxyType({})
    """For each placement :class:`Rule`: the groups whose voters break it."""
    incomplete: Sequence[int] = ()
    """The groups that might become unavailable if one host stops now."""
    is_stuck: bool = False
    """Whether some group lacks a majority, and so cannot elect a leader until a node that is down returns."""
    behind: Mapping[str, Sequence[int]] = MappingProxyType({})
    """Maps each node's name to the groups in which that node's replica is stuck: it has made no progress for
    several election timeouts."""
    have_majorities: bool = False
    """Whether every group is known to have a majority on connected nodes."""
    catching_up: Mapping[str, Sequence[int]] = MappingProxyType({})
    """For each node's name: the groups in which that node's replica is missing or behind."""


def process_levels(database: Database) -> dict[int, int | None]:
    """Returns the highest feature level that each running process of a PostgreSQL cluster supports, keyed by
    its index in ``database["processes"]``."""
    return {
        index: process["level"]
        for index, process in enumerate(database["processes"])
        if process["state"] != "silent"
    }


def find_older_nodes(levels: Mapping[int, int | None]) -> set[int]:
    """Returns the nodes whose highest supported feature level is below that of some other node."""
    newest = max((level for level in levels.values() if level is not None), default=0)
    return {node for node, level in levels.items() if level is not None and level < newest}


def has_lost_its_name(node: NodeRow | ClusterMember) -> bool:
    """Whether ``node`` is a lost node that the cluster has renamed, because a new node has taken its name."""
    return node["name"].endswith(f".{node['node']}")
