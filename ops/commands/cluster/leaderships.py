"""Counts leaderships, and waits until they have moved to the right nodes, for ``rebalance`` and ``member
drain``.

Leaders transfer leadership on their own, but slowly, and they wait for minutes after a recent transfer. That
delay protects a cluster from a node that keeps failing. An operator who asks for balance should not have to
wait that long.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

import trio

from quorate.ops.cli.exits import Failure
from quorate.ops.cli.progress import Progress
from quorate.ops.commands.cluster.survey import status_of
from quorate.primitives.errors import OutcomeUnknown, Overloaded, ProtocolError, QuorateError, Unavailable
from quorate.primitives.handles.handle import run_concurrently
from quorate.primitives.wire.ids import SYSTEM_GROUP
from quorate.router.client.client import Client
from quorate.router.wire.answers import Cluster, NodeObservation
from quorate.router.wire.status import NodeStatus
from quorate.shards.engine.health.readiness import is_unfit
from quorate.shards.frontends.monitoring.dashboard.session_ids import SessionIds
from quorate.shards.frontends.monitoring.observer import Observer
from quorate.shards.replica.system.hosts import host_of_node
from quorate.shards.replica.system.orderings import NOPAXOS

POLL_S: Final = 0.25
ANSWER_TIMEOUT_S: Final = 4.0
COUNT_TIMEOUT_S: Final = 1.0
TRANSFERS_PER_POLL: Final = 16
"""The maximum number of leadership transfers per poll. It is limited because a transfer briefly stalls the
group's calls."""


async def move_leaderships(client: Client) -> Cluster:
    """Moves each group's leadership to its preferred node, if that node can lead. Waits until all have moved
    or the balancer is paused, and returns the cluster's latest description."""
    observer, total = Observer(SessionIds()), 0
    with Progress("leaderships moved", total, guesses=False) as progress:
        while True:
            nodes = [node["node"] for node in (await status_of(client))["nodes"] if node["connected"]]
            answers, cluster, _, replicas = await observer.look(client, nodes, ANSWER_TIMEOUT_S)
            if cluster is not None:
                moves = {} if cluster["paused"] else _plan_transfers(answers, replicas)
                drained = {node["node"] for node in cluster["nodes"] if node.get("drained")}
                moves = {group: node for group, node in moves.items() if node not in drained}
                total = max(total, len(moves))
                progress.set_completed(total - len(moves), total)
                if not moves:
                    return cluster
                batch = list(moves.items())[:TRANSFERS_PER_POLL]
                await run_concurrently([partial(_transfer, client, *move) for move in batch])
            await trio.sleep(POLL_S)


async def _transfer(client: Client, group: int, node: int) -> None:
    # The group may be electing a leader or changing its members. The next poll shows the outcome.
    with suppress(Unavailable, Overloaded, OutcomeUnknown, ProtocolError):
        await client.admin("group-transfer", group, node)


async def wait_until_drained(client: Client, host: str) -> list[int]:
    """Waits until a drained host has handed over every leadership that another node can take. Returns the
    groups that the host still leads. With NOPaxos, also waits until the host has stopped being the sequencer
    for groups that other nodes lead."""
    observer, total = Observer(SessionIds()), 0
    with Progress("leaderships moved", total, guesses=False) as progress:
        while True:
            nodes = [node["node"] for node in (await status_of(client))["nodes"] if node["connected"]]
            answers, cluster, _, replicas = await observer.look(client, nodes, ANSWER_TIMEOUT_S)
            if cluster is not None and replicas:
                host_nodes = [node for node in cluster["nodes"] if host_of_node(node["name"]) == host]
                if host_nodes and not any(node.get("drained") for node in host_nodes):
                    raise Failure(f"{host} was undrained meanwhile")
                host_node_ids = {node["node"] for node in host_nodes}
                led_groups, sequenced_groups = (
                    _groups_led_by(host_node_ids, answers),
                    _groups_sequenced_by(host_node_ids, answers, {*nodes} - {*answers}),
                )
                movable_groups = [
                    group
                    for group in led_groups
                    if _eligible_leaders(cluster, answers, group) & {*replicas.get(group, ())}
                ]
                total = max(total, len(movable_groups) + len(sequenced_groups))
                progress.set_completed(total - len(movable_groups) - len(sequenced_groups), total)
                if any(node["connected"] and node["node"] not in answers for node in host_nodes):
                    progress.show_status(f"waiting for an answer from {host}; see `quorate status`")
                elif movable_groups:
                    progress.show_status(
                        f"{host} still leads group {movable_groups[0]}; see `quorate status` if that lasts"
                    )
                elif sequenced_groups:
                    progress.show_status(
                        f"{host} may still be the sequencer of group {sequenced_groups[0]}; "
                        "see `quorate status` if that lasts"
                    )
                else:
                    return led_groups
            await trio.sleep(POLL_S)


async def count_leaderships(client: Client, cluster: Cluster) -> dict[int, int | None]:
    """Returns how many data groups each node leads, with None for a node whose count is unknown. If a leader
    does not answer, its groups are counted from its followers' reports."""
    connected = [node["node"] for node in cluster["nodes"] if node["connected"]]
    statuses = await _fetch_statuses(client, connected)
    replicas = [replica for status in statuses.values() for replica in status["groups"]]
    leader_by_group = {
        replica["group"]: replica["leader"]
        for replica in sorted(replicas, key=lambda replica: replica["term"])
        if replica["group"] != SYSTEM_GROUP and replica["leader"] in connected
    }
    counts = Counter(leader_by_group.values())
    unknown: set[int] = set()
    if len({replica["group"] for replica in replicas} - {SYSTEM_GROUP}) < cluster["groups"]:
        unknown = {
            node for node in connected if node not in statuses or statuses[node].get("groups_left_out")
        }
    nodes = [node["node"] for node in cluster["nodes"]]
    return {node: None if node in unknown else counts[node] for node in nodes}


async def _fetch_statuses(client: Client, nodes: Sequence[int]) -> dict[int, NodeStatus]:
    """The status of each of these nodes that answers within ``COUNT_TIMEOUT_S``."""
    statuses: dict[int, NodeStatus] = {}

    async def ask(node: int) -> None:
        with suppress(QuorateError):  # The list of members is useful without this node's count.
            answer: NodeObservation = await client.admin("observe", node, "", 0)
            statuses[node] = answer["status"]

    with trio.move_on_after(COUNT_TIMEOUT_S):
        async with trio.open_nursery() as nursery:
            for node in nodes:
                nursery.start_soon(ask, node)
    return statuses


def _groups_led_by(nodes: set[int], answers: Mapping[int, NodeObservation]) -> list[int]:
    """The groups that these nodes say they lead."""
    replicas = [replica for node in nodes if node in answers for replica in answers[node]["status"]["groups"]]
    return sorted({replica["group"] for replica in replicas if replica["role"] == "leader"})


def _groups_sequenced_by(
    nodes: set[int], answers: Mapping[int, NodeObservation], silent: set[int]
) -> list[int]:
    """Returns the NOPaxos groups that are led by other nodes, but whose sequencer may be on one of ``nodes``.
    Only a group's leader knows the sequencer. ``silent`` lists the nodes that did not answer, so the groups
    that they lead are included too."""
    groups: set[int] = set()
    for node, answer in answers.items():
        if answer["status"].get("ordering") == NOPAXOS:
            for replica in answer["status"]["groups"]:
                if replica["leader"] in silent if node in nodes else replica.get("sequencer") in nodes:
                    groups.add(replica["group"])
    return sorted(groups - {SYSTEM_GROUP})


def _eligible_leaders(cluster: Cluster, answers: Mapping[int, NodeObservation], group: int) -> set[int]:
    """Returns the nodes that are fit to take over a group's leadership from a drained node. The caller must
    still check that they have a replica of the group."""
    return {
        node["node"]
        for node in cluster["nodes"]
        if node["connected"]
        and node["state"] == "active"
        and not node.get("drained")
        and (node["votes"] or group != SYSTEM_GROUP)
        and not (node["node"] in answers and is_unfit(answers[node["node"]]))
    }


def _plan_transfers(
    answers: Mapping[int, NodeObservation], replicas: Mapping[int, Sequence[int]]
) -> dict[int, int]:
    """Returns the leadership transfers to make, as a map from data group to the group's preferred node. A
    group is included if its preferred node could lead it but does not."""
    transfers = {}
    statuses = [answer["status"] for answer in answers.values()]
    running = {peer["node"] for status in statuses for peer in status["nodes"] if peer["connected"]}
    for node, answer in answers.items():
        status = answer["status"]
        reachable = {peer["node"] for peer in status["nodes"] if peer["connected"]}
        # Skip a node that would give up the leadership again.
        if is_unfit(answer) or not reachable.issuperset(running):
            continue
        for replica in status["groups"]:
            replica_nodes = replicas.get(replica["group"], ())
            has_majority = 2 * len(reachable.intersection(replica_nodes)) > len(replica_nodes)
            if replica["group"] and has_majority and replica_nodes[0] == node and replica["role"] != "leader":
                transfers[replica["group"]] = node
    return transfers
