"""Whether the cluster is healthy, and the reasons, in words for operators.

:func:`reasons` is the verdict of ``status``, ``top``, the dashboard and the alert ``QuorateNeedsAttention``.
It includes what each node says at ``/readyz``.
"""

from __future__ import annotations

import re
import time
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from types import MappingProxyType
from typing import Any, Final, NamedTuple, TypedDict

from quorate.primitives.wire.ids import SYSTEM_GROUP
from quorate.router.wire.answers import Cluster, ClusterMember, DiskSpace
from quorate.router.wire.status import Alarm, Backup, Database, DifferingGroup
from quorate.shards.engine.balancing.nodes import ZONE
from quorate.shards.engine.balancing.rules import Rule
from quorate.shards.frontends.monitoring.dashboard.blocking import LASTING_S
from quorate.shards.frontends.monitoring.rates import GroupLoad, NodeLoad
from quorate.shards.replica.system.hosts import host_of_node

GROUPS_NAMED_MAX: Final = 6
CAUSES_MAX: Final = 3
LAG_MAX: Final = 10_000
"""Entries that a replica may lack before it counts as a problem."""
DISK_FREE_MIN: Final = 0.1
CONNECTIONS_MAX: Final = 0.9
SLOW_S: Final = 60.0
"""For how long slow calls count against the node that served them."""
SLOW_MS_MIN: Final = 250
"""Shorter calls do not count, even if the node notes them."""
SLOW_SECONDS_MIN: Final = 3
"""In how many of those seconds calls were slow. A single pause is no trouble."""
CUT: Final = "are both up but cannot reach each other."
_ABOUT_TLS: Final = re.compile(r" certificate\b| accepts TLS only| does not (use|speak) TLS")
"""Finds the reasons for a missing link in which the other node has answered, so it runs and is reachable."""
_FIX_TLS: Final = "Correct the certificates or the TLS settings"
_FULL: Final = "The node rejects new data until space is freed; reads still work, unless users change."
_PAUSED: Final = "The node has paused until space is freed; even reads wait for it."
_HUNG: Final = (
    "Its writes take seconds or never end. Calls wait unless the other nodes have a majority, so stop no "
    "other node. See docs/runbook.md#quoratediskhung."
)
_BUSY: Final = ("{} is overloaded", "`quorate busiest` shows the source of the load.")
_SLOW_PARTS: Final = {
    "sync_ms": ("The disk of {} is slow", "`quorate check perf` measures it on that host."),
    "replication_ms": (
        "Groups led by {} are waiting for their followers",
        "If other leaders are not waiting, this node's network is slow.",
    ),
    "wait_ms": (
        "Reads on {} are waiting for other nodes",
        "Its network is slow, or `quorate busiest` shows too much load.",
    ),
    "queue_ms": _BUSY,
}
"""By the :func:`longest_part` of slow calls: the diagnosis, and how to find the cause."""
_SLOW_COMMITS: Final = (
    "The commits of {} to the database are slow",
    "`quorate check perf --database URL` measures the database.",
)
_SLOW_PARTS_ON_DATABASE: Final = {
    **_SLOW_PARTS,
    "sync_ms": _SLOW_COMMITS,
    "replication_ms": _SLOW_COMMITS,
    "wait_ms": _BUSY,
}
_BROKEN: Final = {
    Rule.HOSTS: "two voters are on one host",
    Rule.COPIES: "there are fewer copies than there could be",
    Rule.ZONES: "the voters are in fewer zones than they could be",
}
_ROUND_TRIPS: Final = ("replication_ms", "wait_ms")
"""The parts that grow with the distance between nodes."""


class Reason(NamedTuple):
    """Something that an operator should know."""

    weight: str
    """``bad``: calls wait or fail. ``warning``: the next failure may have that effect. ``info``: it needs no
    action."""
    text: str
    more: str = ""
    """The consequence, or the advice."""
    page: str = ""
    """The page of the dashboard that shows more."""
    names_data: bool = False
    """Whether it names a namespace or a primitive, which the metrics must not."""


class NodeRow(NodeLoad):
    """Everything known about a node: its row of the dashboard. ``NodeCondition`` explains most keys."""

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
    """The highest feature level that its release supports."""
    alarms: list[Alarm]
    differing: list[DifferingGroup]
    is_older: bool
    reached_by: list[str]
    """The nodes that say that they are connected to it."""
    missed_by: list[str]
    """The nodes that say that they are not."""


class Settings(TypedDict, total=False):
    """Settings of the cluster that may need attention."""

    backup: Backup | None
    full: dict[str, list[str]]
    unused_level: int | None
    """A feature level that all nodes know, but that the cluster does not use yet."""


class Copies(NamedTuple):
    """Problems of the groups' replicas."""

    misplaced: Mapping[str, Sequence[int]] = MappingProxyType({})
    """By :class:`Rule`: the groups whose voters break it."""
    incomplete: Sequence[int] = ()
    """The groups that might stop if a host stops now."""
    is_stuck: bool = False
    """Whether a group cannot elect a leader until a node returns."""
    behind: Mapping[str, Sequence[int]] = MappingProxyType({})
    """By node: the groups in which it has lacked the same entries for seconds."""
    have_majorities: bool = False
    """Whether every group is known to have a majority on connected nodes."""


def longest_part(call: Mapping[str, Any]) -> str:
    """Returns the field of a slow call with the part that took the most time."""
    parts = [name for name in call if name.endswith("_ms") and name != "total_ms"]
    return max(parts, key=call.__getitem__)


def process_levels(database: Database) -> dict[int, int | None]:
    """The feature level that each running process of a database knows, by its place in the list."""
    return {at: one["level"] for at, one in enumerate(database["processes"]) if one["state"] != "silent"}


def older_nodes(levels: Mapping[int, int | None]) -> set[int]:
    """The nodes that know fewer levels than another one."""
    newest = max((level for level in levels.values() if level is not None), default=0)
    return {node for node, level in levels.items() if level is not None and level < newest}


def reasons(
    own: str,
    nodes: Sequence[NodeRow],
    *,
    groups: Sequence[GroupLoad] = (),
    leaderless: Sequence[int] = (),
    cluster: Cluster | None = None,
    circles: int = 0,
    settings: Settings | None = None,
    slow: Iterable[Mapping[str, Any]] = (),
    database: Database | None = None,
    copies: Copies | None = None,
) -> list[Reason]:
    """All reasons, the worst first. ``own`` names the node that answers. ``cluster`` is None if the leader of
    group 0 does not answer. ``circles`` counts suspected deadlocks, and ``slow`` has the slow calls of the
    last minute."""
    away = [node["name"] for node in nodes if not node["up"] and node["state"] != "lost"]
    found = [] if database is None else [*_about_database(database), *_about_processes(database)]
    copies = copies or Copies()
    found += _about_away(own, nodes, away, cluster, copies, is_on_database=database is not None)
    found += [*_about_nodes(own, nodes), *_about_groups(groups, leaderless), *_about_rules(copies.misplaced)]
    found += _about_behind(nodes, copies.behind)
    if circles:
        subject = "Sessions are waiting" if circles == 1 else f"{circles} sets of sessions are waiting"
        found.append(
            Reason(
                "info",
                f"{subject} for each other, and nothing has changed for {LASTING_S:.0f} s.",
                "This is a deadlock if a task in each of them holds one lock and waits for the next.",
                "waiting",
            )
        )
    if cluster is not None:
        found += [*_about_changes(cluster, database is not None), *_about_emptied(cluster, groups)]
        if database is None:
            found += [*_about_lost(cluster, leaderless), *_about_zones(cluster["nodes"])]
    found += _about_settings(settings or {}, "nodes" if database is None else "processes")
    election_s = 0 if cluster is None else cluster.get("election_s", 0)
    found += _about_slow(slow, _SLOW_PARTS if database is None else _SLOW_PARTS_ON_DATABASE, election_s)
    if all(reason.weight == "info" for reason in found):
        found += _unexplained(own, nodes, copies.incomplete)
    order = ("bad", "warning", "info")
    return sorted(dict.fromkeys(found), key=lambda reason: order.index(reason.weight))


def _unexplained(own: str, nodes: Sequence[NodeRow], incomplete: Sequence[int]) -> list[Reason]:
    """Why ``status`` fails, if no other reason tells."""
    if any(node["name"] == own and not node["ready"] for node in nodes):
        more = "It may be starting, or cut off from other nodes: ask another."
        return [Reason("warning", "The node that answers is not ready.", more, "nodes")]
    if incomplete:
        text = f"{_groups(incomplete)}: a replica is catching up or moving."
        return [Reason("info", text, "Stop no node until `quorate status --replicas` succeeds.", "groups")]
    return []


def _about_behind(nodes: Sequence[NodeRow], behind: Mapping[str, Sequence[int]]) -> list[Reason]:
    """Nodes that do not catch up, unless they say why, or a cut link does."""
    return [
        Reason(
            "warning",
            f"{node['name']} is not catching up: {_groups(behind[node['name']]).lower()}.",
            "Check its disk, and that its network passes large packets. Stop no other node.",
            "groups",
        )
        for node in nodes
        if node["name"] in behind and not node["problems"] and not node["missed_by"]
    ]


def _about_rules(misplaced: Mapping[str, Sequence[int]]) -> list[Reason]:
    return [
        Reason(
            "warning",
            f"{_groups(misplaced[rule])}: {text}.",
            "The balancer repairs this, unless it is paused or a node is down.",
            "groups",
        )
        for rule, text in _BROKEN.items()
        if misplaced.get(rule)
    ]


def _about_database(database: Database) -> list[Reason]:
    found = []
    if database["lost_writes"]:
        found.append(Reason("bad", "The database has lost writes.", _sentence(database["lost_writes"])))
    if database["problem"]:
        found.append(
            Reason(
                "bad",
                f"{database['name']} cannot use the database, so calls wait.",
                _sentence(database["problem"]),
            )
        )
    size, bound = database["journal_bytes"], database["journal_bound_bytes"]
    # Space that a long dump has once needed stays in the files, and is used again.
    if size is not None and bound is not None and size > 2 * bound and database["journal_grows"]:
        found.append(
            Reason(
                "warning",
                f"The journal takes {size >> 20:,} MiB, over twice its bound of {bound >> 20:,} MiB.",
                "A dump or a transaction may hold up vacuum. See docs/runbook.md#quoratejournaltoolarge.",
                "nodes",
            )
        )
    return found


def _about_processes(database: Database) -> list[Reason]:
    found, processes = [], database["processes"]
    if not database["standbys"]:
        is_coming = any(one["state"] in ("loading", "lagging") for one in processes)
        until = (
            "one has caught up"
            if is_coming
            else "a process starts. Start another on this database and schema"
        )
        found.append(
            Reason(
                "warning",
                "No standby could take over at once.",
                f"If {database['name']} stops, all calls wait until {until}.",
                "nodes",
            )
        )
    for one in processes:
        if one["state"] == "silent":
            found.append(
                Reason(
                    "warning",
                    f"{one['name']} has not reported for {one['silent_s']:.0f} s.",
                    "It has stopped, or cannot reach the database: see its log. It stays listed for "
                    "a minute.",
                    "nodes",
                )
            )
        elif one["state"] == "lagging":
            found.append(
                Reason(
                    "warning",
                    f"{one['name']} is {one['lag_s']:.0f} s behind the journal.",
                    "It must catch up before it can take over. Check its CPU, its disk and its network.",
                    "nodes",
                )
            )
        elif one["state"] == "unfit":
            found.append(
                Reason(
                    "warning",
                    f"{one['name']} lacks the machine {_join(one['lacked_machines'])}.",
                    "It takes over only if no other standby does. It then cannot run that machine, and exits "
                    "if that was called in the last seconds. Start it with --machine.",
                    "nodes",
                )
            )
        elif one["state"] == "loading":
            found.append(Reason("info", f"{one['name']} is still loading its cache.", "", "nodes"))
    older = [processes[at]["name"] for at in sorted(older_nodes(process_levels(database)))]
    if older:
        found.append(
            Reason(
                "info",
                f"{_join(older)} {'runs' if len(older) == 1 else 'run'} an older release.",
                "Upgrade the standbys first, then the active process. Then run `quorate cluster upgrade`.",
                "nodes",
            )
        )
    return found


def _is_reached(node: NodeRow, own: str) -> bool:
    """Whether other nodes are connected to a node that ``own`` cannot reach."""
    return own in node["missed_by"] and bool(node["reached_by"])


def _about_links(own: str, nodes: Sequence[NodeRow]) -> list[Reason]:
    running = {node["name"] for node in nodes if node["up"] or _is_reached(node, own)}
    causes = {
        (node["name"], peer): _cause(why, nodes)
        for node in nodes
        for peer, why in node["unreachable"].items()
    }
    missed = [(name, node["name"]) for node in nodes for name in node["missed_by"]]
    found: dict[frozenset[str], Reason] = {}
    refused = [pair for pair, cause in causes.items() if _ABOUT_TLS.search(cause)]
    for one, other in (*refused, *causes, *missed):
        # A node that has taken a lost node's name has dialled that name while it replayed the log.
        if one != other and {one, other} <= running:
            remedy = _FIX_TLS if (one, other) in refused else "Repair the network between them"
            advice = f"{remedy}, and stop no node until then."
            found.setdefault(
                frozenset(map(host_of_node, (one, other))),
                Reason(  # Both may tell.
                    "warning",
                    f"{one} and {other} {CUT}",
                    f"{causes.get((one, other), '')} {advice}".lstrip(),
                    "nodes",
                ),
            )
    return list(found.values())


def _about_away(
    own: str,
    nodes: Sequence[NodeRow],
    away: Sequence[str],
    cluster: Cluster | None,
    copies: Copies,
    *,
    is_on_database: bool,
) -> list[Reason]:
    found = []
    voters = [node for node in nodes if node["state"] in ("active", "leaving")]
    hosts = {host_of_node(node["name"]) for node in voters}
    absent = hosts - {host_of_node(node["name"]) for node in voters if node["up"]}
    if len(hosts) > 2 and 2 * len(absent) >= len(hosts) and not copies.have_majorities:
        found.append(
            Reason(
                "bad",
                f"{own} can reach only {len(nodes) - len(away)} of {len(nodes)} nodes.",
                "It may be cut off from a healthy majority: check another node too.",
                "nodes",
            )
        )
    # A node that others reach is running. Replacing it would give up a healthy copy.
    away = [node["name"] for node in nodes if node["name"] in away and not _is_reached(node, own)]
    # Only the leader of group 0 tells which nodes are lost. One whose name is taken can never start again.
    names = {node["name"] for node in nodes}
    renamed = {node["name"] for node in nodes if _has_lost_its_name(node)}
    away = [name for name in away if name not in renamed or name.rpartition(".")[0] not in names]
    if away and is_on_database:
        found.append(Reason("warning", f"{_join(away)} is not responding.", "It may be overloaded.", "nodes"))
    elif away:
        named = _by_host(away, nodes)
        is_one, kind = len(named) == 1, "node" if len(named) == len(away) else "host"
        why_unreachable = {peer: why for node in nodes for peer, why in node["unreachable"].items()}
        causes = [why_unreachable[name] for name in named if name in why_unreachable][:CAUSES_MAX]
        it, its = ("it", "its") if is_one else ("them", "their")
        commands = ", ".join(f"`quorate member replace {name}`" for name in named[:CAUSES_MAX])
        members = () if cluster is None else cluster["nodes"]
        unused = {node["name"] for node in members if node.get("replicas") == 0 and not node.get("votes")}
        these = f"this {kind}" if is_one else f"these {kind}s"
        effect = (
            f"No group depends on {it}."
            if unused.issuperset(away)
            else f"Groups with replicas on {these} have fewer copies."
        )
        # A new node could not get the data of a group without a majority.
        advice = (
            f"Start {it} with {its} old data, or repair the network. Only if that data is lost for good, see "
            "`quorate recover --help`."
            if copies.is_stuck
            else f"{effect} Restart {it}. If {its} data is lost for good, or is an older copy: {commands}."
        )
        if all(_ABOUT_TLS.search(why_unreachable.get(name, "")) for name in named):
            advice = f"{_FIX_TLS}." if copies.is_stuck else f"{effect} {_FIX_TLS}."
        found.append(
            Reason(
                "warning",
                f"{_join(named)} {'is' if is_one else 'are'} not responding.",
                "".join(f"{_cause(why, nodes)} " for why in causes) + advice,
                "nodes",
            )
        )
    return found


def _about_nodes(own: str, nodes: Sequence[NodeRow]) -> list[Reason]:
    found = []
    older = _by_host([node["name"] for node in nodes if node["is_older"]], nodes)
    if older:
        found.append(
            Reason(
                "info",
                f"{_join(older)} {'runs' if len(older) == 1 else 'run'} an older release.",
                "When all nodes are upgraded, run `quorate cluster upgrade`.",
                "nodes",
            )
        )
    found += _about_links(own, nodes)
    for node in nodes:
        host = host_of_node(node["name"])
        is_full = any(name == "disk" for name, _ in node["problems"])
        for name, problem in node["problems"]:
            if name == "disk":
                is_paused = any(other == "store" for other, _ in node["problems"])
                found.append(
                    Reason(
                        "warning", f"The disk of {host} is full.", _PAUSED if is_paused else _FULL, "nodes"
                    )
                )
            elif name == "sync":
                if not is_full:  # The store also waits for space.
                    found.append(Reason("warning", f"The disk of {node['name']} hangs.", _HUNG, "nodes"))
            elif name != "groups":  # Those are listed with the groups.
                found.append(Reason("warning", f"{node['name']}: {problem}.", "", "nodes"))
        for warning in node["warnings"]:
            found.append(Reason("warning", f"{node['name']}: {warning}.", "", "nodes"))
        disk = node["disk"]
        if disk and not is_full and disk["free_bytes"] < DISK_FREE_MIN * disk["size_bytes"]:
            share = 100 * disk["free_bytes"] / disk["size_bytes"]
            found.append(
                Reason(
                    "warning",
                    f"The disk of {host} has only {share:.0f} % free.",
                    "A node whose disk is full rejects new data.",
                    "nodes",
                )
            )
        clients, clients_max = node["connections"], node["connections_max"]
        if clients and clients_max is not None and clients > CONNECTIONS_MAX * clients_max:
            found.append(
                Reason(
                    "warning",
                    f"{node['name']} has {clients} of {clients_max} clients.",
                    "At the limit it refuses new ones.",
                    "nodes",
                )
            )
        for alarm in node["alarms"]:
            found.append(
                Reason(
                    "bad",
                    f"The machine {alarm['machine']!r} is stopped on {node['name']}.",
                    f"The reason: {alarm['differs']}.",
                    "nodes",
                    names_data=True,
                )
            )
        for one in node["differing"]:
            found.append(
                Reason(
                    "bad",
                    f"The replicas of group {one['group']} differ: {one['differs']}.",
                    "What a client reads may depend on the node. To repair it, see "
                    "docs/run/recover.md#repair-a-replica.",
                    "groups",
                )
            )
    return found


def _about_groups(groups: Sequence[GroupLoad], leaderless: Sequence[int]) -> list[Reason]:
    found = []
    if leaderless:
        one = len(leaderless) == 1
        found.append(
            Reason(
                "bad",
                f"{_groups(leaderless)} {'has' if one else 'have'} no leader.",
                f"Calls to {'it' if one else 'them'} are blocked.",
                "groups",
            )
        )
    lagging = [group["group"] for group in groups if group["behind"] > LAG_MAX]
    if lagging:
        found.append(
            Reason(
                "warning",
                f"{_groups(lagging)}: a replica is more than {LAG_MAX:,} entries behind.",
                "",
                "groups",
            )
        )
    return found


def _about_changes(cluster: Cluster, is_on_database: bool) -> list[Reason]:
    found = []
    if cluster["paused"]:
        effect = "Slots are not evened out" if is_on_database else "Lost replicas are not replaced"
        found.append(Reason("warning", "The balancer is paused.", f"{effect} until `quorate resume`."))
    if cluster["moves"]:
        count = sum(move["slots"] for move in cluster["moves"])
        found.append(Reason("info", f"{count:,} slots are moving to another group.", "", "slots"))
    elif (cluster["balancing"] and not is_on_database) or cluster["slots_left"] or cluster["changing_groups"]:
        found.append(Reason("info", "The cluster is rebalancing.", "", "groups"))
    zone = cluster.get("leader_zone")
    if zone and all(node["labels"].get(ZONE) != zone for node in cluster["nodes"]):
        found.append(
            Reason(
                "info",
                f"No node is in the zone {zone}, which is preferred for leaders.",
                "`quorate cluster leader-zone` chooses another, or none.",
                "nodes",
            )
        )
    leaving = [node["name"] for node in cluster["nodes"] if node["state"] == "leaving"]
    for name in _by_host(leaving, cluster["nodes"]):
        found.append(Reason("info", f"{name} is being removed.", "", "nodes"))
    return found


def _about_emptied(cluster: Cluster, groups: Sequence[GroupLoad]) -> list[Reason]:
    """A leader with an older release may have accepted the removals of all data groups."""
    emptied = set(cluster.get("emptied_groups", []))
    known = {group["group"] for group in groups} - {SYSTEM_GROUP}
    if not known or not known <= emptied or len(known) < cluster["groups"]:
        return []
    return [
        Reason(
            "warning",
            "No group stays to own the slots, so the removals cannot end.",
            "`quorate group add` creates groups that replace all present ones.",
            "groups",
        )
    ]


def _about_zones(nodes: Sequence[ClusterMember]) -> list[Reason]:
    """Hosts without a zone, if others have one."""
    hosts = [node for node in nodes if node["state"] != "lost" and host_of_node(node["name"]) == node["name"]]
    without = [node["name"] for node in hosts if not node["labels"].get(ZONE)]
    if len(without) in (0, len(hosts)):
        return []
    return [
        Reason(
            "info",
            f"{_join(without)} {'has' if len(without) == 1 else 'have'} no zone, but other nodes do.",
            f"Groups may not survive the loss of a zone. Restart each with `--label {ZONE}=NAME`.",
            "nodes",
        )
    ]


def _about_lost(cluster: Cluster, leaderless: Sequence[int]) -> list[Reason]:
    """Nodes that are given up, and whose replicas no other node can take."""
    if leaderless:  # Groups without a majority cannot replace replicas.
        return [
            Reason(
                "warning",
                f"{node['name']} is marked as lost, but still has replicas.",
                "Keep its old directory. If a group has no leader while all other nodes run, see `quorate "
                "recover --help`."
                if _has_lost_its_name(node)
                else "If a group has no leader, restart the node with its old directory.",
                "nodes",
            )
            for node in cluster["nodes"]
            if node["state"] == "lost" and node["replicas"] and not node["connected"]
        ]
    active = {host_of_node(node["name"]) for node in cluster["nodes"] if node["state"] == "active"}
    if len(active) >= cluster["replicas"]:
        return []
    lost = [node for node in cluster["nodes"] if node["state"] == "lost" and node["replicas"]]
    free = dict.fromkeys(host_of_node(node["name"]) for node in lost if not _has_lost_its_name(node))
    found = [
        Reason(
            "warning",
            f"{name} is lost, and no node has taken its place.",
            "Groups with replicas on this node have fewer copies. "
            f"`quorate member replace {name}` prints the command that starts a new one.",
            "nodes",
        )
        for name in free
        if any(node["name"] == name for node in lost)
    ]
    leaving = [node["name"] for node in cluster["nodes"] if node["state"] == "leaving"]
    if leaving and not active:
        found.append(
            Reason(
                "warning",
                "No node stays to keep the data, so the removals cannot end.",
                f"`quorate member remove {host_of_node(leaving[0])} --cancel` keeps one, and `quorate member "
                "add` prints the command that starts another.",
                "nodes",
            )
        )
    # A cluster that never had more nodes is as it was wanted.
    if not found and (lost or leaving or cluster.get("nodes_left")):
        has = "will have" if leaving else "has"
        found.append(
            Reason(
                "warning" if lost or len(active) == 1 else "info",
                f"Each group {has} only {len(active)} of {cluster['replicas']} copies.",
                "`quorate member add` prints the command that starts another node.",
                "nodes",
            )
        )
    return found


def _has_lost_its_name(node: NodeRow | ClusterMember) -> bool:
    """Whether the cluster has renamed a lost node, since a new one has taken its name."""
    return node["name"].endswith(f".{node['node']}")


def _about_settings(settings: Settings, members: str) -> list[Reason]:
    found = []
    if settings.get("unused_level") is not None:
        found.append(
            Reason(
                "info",
                f"All {members} run the new release, but the cluster does not use its features yet.",
                f"`quorate cluster upgrade` switches them on. After that, {members} cannot be downgraded.",
            )
        )
    backup = settings.get("backup")
    if backup and backup["error"] is not None:
        saved = backup["saved"]
        why = backup["error"].removeprefix("quorate: ")
        what = "is overdue" if backup["ended"] is None else "failed"
        found.append(
            Reason(
                "warning",
                f"The last backup {what} on {backup['node']}: {why}.",
                "No backup is known to have succeeded."
                if saved is None
                else "The last successful backup was at "
                f"{time.strftime('%Y-%m-%d %H:%M', time.gmtime(saved))} UTC.",
            )
        )
    for namespace, kinds in settings.get("full", {}).items():
        name = f"The namespace {namespace!r}" if namespace else "The default namespace"
        found.append(
            Reason(
                "warning",
                f"{name} has reached its quota of {' and '.join(kinds).replace('_', ' ')}.",
                "Calls that would exceed it are rejected. See `quorate quota ls` for details.",
                names_data=True,
            )
        )
    return found


def _about_slow(
    slow: Iterable[Mapping[str, Any]], parts: Mapping[str, tuple[str, str]], election_s: float
) -> list[Reason]:
    """Nodes that answer, but slowly. An operation that takes long by itself says nothing about its node. Nor
    do round trips below half the election timeout: the operator has chosen it for that distance."""
    found: dict[str, Counter[tuple[str, str]]] = {}
    seconds: dict[str, set[int]] = {}
    for call in slow:
        part = longest_part(call)
        cause, usual_ms = parts.get(part), 500 * election_s if part in _ROUND_TRIPS else 0
        if cause is not None and call["total_ms"] >= max(SLOW_MS_MIN, usual_ms):
            found.setdefault(call["node"], Counter())[cause] += call["calls"]
            seconds.setdefault(call["node"], set()).add(int(call["at"]))
    reasons = []
    for node, causes in found.items():
        if len(seconds[node]) >= SLOW_SECONDS_MIN:
            (text, more), _ = causes.most_common(1)[0]
            reasons.append(
                Reason(
                    "warning",
                    f"{text.format(node)}: {causes.total():,} slow calls in the last minute.",
                    more,
                    "slow",
                )
            )
    return reasons


def _by_host(names: Sequence[str], nodes: Sequence[NodeRow | ClusterMember]) -> list[str]:
    """Some names of ``nodes``. If all nodes of a host are among them, its name stands for them."""
    partly = {host_of_node(node["name"]) for node in nodes if node["name"] not in names}
    return list(dict.fromkeys(name if host_of_node(name) in partly else host_of_node(name) for name in names))


def _groups(numbers: Sequence[int]) -> str:
    if len(numbers) == 1:
        return f"Group {numbers[0]}"
    named = ", ".join(map(str, numbers[:GROUPS_NAMED_MAX]))
    return f"{len(numbers)} groups ({named}{' …' if len(numbers) > GROUPS_NAMED_MAX else ''})"


def _cause(why: str, nodes: Sequence[NodeRow]) -> str:
    """Why a peer is not connected, as a sentence. A node's name keeps its spelling."""
    is_named = any(why.startswith(f"{node['name']} ") for node in nodes)
    return f"{why.removesuffix('.')}." if is_named else _sentence(why)


def _sentence(text: str) -> str:
    return f"{text[0].upper()}{text[1:].removesuffix('.')}."


def _join(names: Sequence[str]) -> str:
    return names[0] if len(names) == 1 else f"{', '.join(names[:-1])} and {names[-1]}"
