"""Determines from all nodes' statuses which groups have a leader. Also determines which groups would survive
if a host failed now."""

from __future__ import annotations

from collections.abc import Container, Mapping, Sequence
from typing import Final

from quorate.primitives.wire.ids import SYSTEM_GROUP
from quorate.router.wire.answers import Cluster, NodeObservation
from quorate.shards.engine.health.facts import Copies, Rule
from quorate.shards.engine.health.progress import ReplicaProgress
from quorate.shards.engine.health.rates import Statuses
from quorate.shards.engine.health.readiness import is_unfit

LAG_MAX: Final = 1000
"""How many entries a replica may lag and still count as up to date. Some lag is normal, since nodes do not
answer at the same moment."""


def judge_copies(
    names: Mapping[int, str],
    answers: Mapping[int, NodeObservation],
    replicas: Mapping[int, Sequence[int]],
    *,
    connected: Container[int],
    cluster: Cluster | None,
    progress: ReplicaProgress,
    now_s: float,
) -> Copies:
    """Finds the groups whose replicas are missing, behind, badly placed or without a leader.

    ``names`` and ``answers`` map node ids to the nodes' names and to their reports about themselves.
    ``replicas`` maps each group to its nodes. ``cluster`` is None if the leader of group 0 did not answer.
    ``progress`` knows from earlier polls which replicas are not catching up.
    """
    replicas = _without_absent_learners(replicas, cluster)
    statuses = {node: answer["status"] for node, answer in answers.items()}
    leaderless = [
        group for group, is_led in check_leaders(statuses, connected, replicas).items() if not is_led
    ]
    misplaced, lagging_replicas = _collect_misplaced(statuses), _find_lagging_replicas(statuses, replicas)
    election_s = None if cluster is None else cluster.get("election_s")
    incomplete = {
        *(group for _, group in lagging_replicas),
        *_find_partitioned_groups(replicas, collect_links(statuses)),
        *_find_groups_at_risk(answers, replicas, misplaced),
        *leaderless,
        *progress.find_late_groups(now_s, election_s),
    }
    is_stuck = any(
        cluster is None or 2 * sum(node in connected for node in replicas[group]) <= len(replicas[group])
        for group in leaderless
        if cluster is None or group in replicas
    )
    # Skip group 0, whose list of replicas includes learners. Its leader has answered, which proves that it
    # has a majority.
    have_majorities = (
        cluster is not None
        and bool(replicas)
        and all(
            2 * sum(node in connected for node in group_nodes) > len(group_nodes)
            for group, group_nodes in replicas.items()
            if group != SYSTEM_GROUP
        )
    )
    catching_up: dict[str, list[int]] = {}
    for node, group in sorted(lagging_replicas if incomplete else progress.unproven_replicas):
        catching_up.setdefault(names.get(node, f"node {node}"), []).append(group)
    return Copies(
        misplaced=misplaced,
        incomplete=sorted(incomplete),
        is_stuck=is_stuck,
        behind={
            names[node]: groups for node, groups in progress.find_stuck_replicas(now_s, election_s).items()
        },
        have_majorities=have_majorities,
        catching_up=catching_up,
    )


def _without_absent_learners(
    replicas: Mapping[int, Sequence[int]], cluster: Cluster | None
) -> Mapping[int, Sequence[int]]:
    """Returns a copy of ``replicas``, which maps each group to its nodes. The copy omits the learners of
    group 0 that are marked absent after a long downtime. Such a node stays a learner so that it can return,
    but no majority depends on it."""
    if cluster is None or SYSTEM_GROUP not in replicas:
        return replicas
    absent = cluster.get("absent", ())
    learners = {node["node"] for node in cluster["nodes"] if node["name"] in absent and not node["votes"]}
    return {**replicas, SYSTEM_GROUP: [node for node in replicas[SYSTEM_GROUP] if node not in learners]}


def check_leaders(
    statuses: Statuses, connected: Container[int], replicas: Mapping[int, Sequence[int]]
) -> dict[int, bool]:
    """Returns whether each group has a leader. The leader may be too busy to answer, so its followers'
    reports count too. A group that appears in no status counts as leaderless only if all its nodes are down.
    ``replicas`` maps each group to its nodes, and ``connected`` has the nodes that are up."""
    has_live_node = {group: any(node in connected for node in nodes) for group, nodes in replicas.items()}
    has_reported_leader: dict[int, bool] = {}
    for status in statuses.values():
        for replica in status["groups"]:
            has_reported_leader[replica["group"]] = (
                has_reported_leader.get(replica["group"], False) or replica["leader"] is not None
            )
    return dict(sorted({**has_live_node, **has_reported_leader}.items()))


def collect_links(statuses: Statuses) -> dict[tuple[int, int], bool]:
    """Maps each pair (node, peer) to whether the node reports a connection to the peer. Only nodes that have
    sent a status appear as ``node``."""
    return {
        (node, peer["node"]): peer["connected"]
        for node, status in statuses.items()
        for peer in status["nodes"]
        if peer["node"] != node
    }


def _find_partitioned_groups(
    replicas: Mapping[int, Sequence[int]], links: Mapping[tuple[int, int], bool]
) -> list[int]:
    """Returns the groups in which two replicas cannot reach each other. ``replicas`` maps each group to its
    nodes, and ``links`` says for each pair of nodes whether they are connected. Links between followers count
    too, since the followers need each other once the leader stops."""
    broken_links = [pair for pair, is_up in links.items() if not is_up]
    return [
        group
        for group, nodes in replicas.items()
        if any(node in nodes and other in nodes for node, other in broken_links)
    ]


def _find_lagging_replicas(
    statuses: Statuses, replicas: Mapping[int, Sequence[int]]
) -> list[tuple[int, int]]:
    """Returns (node, group) for each replica that is missing or far behind. ``replicas`` maps each group to
    its nodes. A replica also counts as far behind if it lacks entries that another replica has already
    deleted from its log: these entries may be few, but large."""
    applied = {
        (node, replica["group"]): replica["applied"]
        for node, status in statuses.items()
        for replica in status["groups"]
    }
    required_index: dict[int, int] = {}
    for status in statuses.values():
        for replica in status["groups"]:
            required_index[replica["group"]] = max(
                replica["commit"] - LAG_MAX, replica["first"] - 1, required_index.get(replica["group"], 0)
            )
    # A node with very many groups omits some from its status, so its replicas cannot be judged.
    truncated_nodes = {node for node, status in statuses.items() if status.get("groups_left_out")}
    return [
        (node, group)
        for group, nodes in replicas.items()
        for node in nodes
        if node not in truncated_nodes and applied.get((node, group), -1) < required_index.get(group, 0)
    ]


def _collect_misplaced(statuses: Statuses) -> dict[str, list[int]]:
    """Maps each placement rule to the groups that break it, as reported by the groups' leaders."""
    by_rule: dict[str, set[int]] = {}
    for status in statuses.values():
        for rule, groups in status.get("misplaced", {}).items():
            by_rule.setdefault(rule, set()).update(groups)
    return {rule: sorted(groups) for rule, groups in by_rule.items()}


def _find_groups_at_risk(
    answers: Mapping[int, NodeObservation],
    replicas: Mapping[int, Sequence[int]],
    misplaced: Mapping[str, Sequence[int]],
) -> list[int]:
    """Returns the groups that might not survive the loss of a host even if their replicas are up to date.
    Such a group has too few voters, two voters on one host, a membership change in progress, or a node that
    accepts no data.

    ``answers`` has each node's report, ``replicas`` each group's nodes, and ``misplaced`` the groups that
    break each placement rule.
    """
    unfit_nodes = {node for node, answer in answers.items() if is_unfit(answer)}
    return [
        *misplaced.get(Rule.HOSTS, ()),
        *misplaced.get(Rule.COPIES, ()),
        *(group for answer in answers.values() for group in answer["status"].get("changing", [])),
        *(group for group, nodes in replicas.items() if not unfit_nodes.isdisjoint(nodes)),
    ]
