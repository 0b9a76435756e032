"""Counts leaderships, and waits until they are where they belong, for ``rebalance`` and ``member drain``.

Leaders hand over by themselves, but slowly, and for minutes not at all if they have just done so. That
protects a cluster from a node that keeps failing. An operator who asks for balance should not wait for it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Final

import trio

from quorate.ops.cli.exits import Failure
from quorate.ops.cli.progress import Progress
from quorate.ops.commands.cluster.survey import status_of
from quorate.primitives.errors import OutcomeUnknown, Overloaded, ProtocolError, Unavailable
from quorate.primitives.wire.ids import SYSTEM_GROUP
from quorate.router.client.client import Client
from quorate.router.wire.answers import Cluster, NodeObservation
from quorate.shards.engine.health.readiness import is_unfit
from quorate.shards.frontends.monitoring.dashboard.session_ids import SessionIds
from quorate.shards.frontends.monitoring.observer import Observer
from quorate.shards.replica.system.hosts import host_of_node

LOOK_S: Final = 0.25
ANSWER_S: Final = 4.0
COUNT_S: Final = 1.0
MOVED_AT_ONCE: Final = 16
"""The calls of a group wait for a moment while its leadership moves."""


async def move_leaderships(client: Client) -> None:
    """Returns when every group is led by its preferred node, if that can lead, or the balancer is paused."""
    observer, total = Observer(SessionIds()), 0
    with Progress("leaderships moved", total, guesses=False) as progress:
        while True:
            nodes = [node["node"] for node in (await status_of(client))["nodes"] if node["connected"]]
            answers, cluster, _, replicas = await observer.look(client, nodes, ANSWER_S)
            if cluster is not None:
                moves = {} if cluster["paused"] else _to_move(answers, replicas)
                drained = {node["node"] for node in cluster["nodes"] if node.get("drained")}
                moves = {group: node for group, node in moves.items() if node not in drained}
                total = max(total, len(moves))
                progress.reached(total - len(moves), total)
                if not moves:
                    return
                for group, node in list(moves.items())[:MOVED_AT_ONCE]:
                    # The group may be between two leaders, or changing. The next look shows the outcome.
                    with suppress(Unavailable, Overloaded, OutcomeUnknown, ProtocolError):
                        await client.admin("group-transfer", group, node)
            await trio.sleep(LOOK_S)


async def until_drained(client: Client, host: str) -> list[int]:
    """Waits until a drained host leads only groups that no other node can lead, and returns those."""
    observer, total = Observer(SessionIds()), 0
    with Progress("leaderships moved", total, guesses=False) as progress:
        while True:
            nodes = [node["node"] for node in (await status_of(client))["nodes"] if node["connected"]]
            answers, cluster, _, replicas = await observer.look(client, nodes, ANSWER_S)
            if cluster is not None and replicas:
                own = [node for node in cluster["nodes"] if host_of_node(node["name"]) == host]
                if own and not any(node.get("drained") for node in own):
                    raise Failure(f"{host} was undrained meanwhile")
                led = _led_by({node["node"] for node in own}, answers)
                left = [
                    group for group in led if _heirs(cluster, answers, group) & {*replicas.get(group, ())}
                ]
                total = max(total, len(left))
                progress.reached(total - len(left), total)
                if any(node["connected"] and node["node"] not in answers for node in own):
                    progress.doing(f"waiting for an answer from {host}; see `quorate status`")
                elif left:
                    progress.doing(f"{host} still leads group {left[0]}; see `quorate status` if that lasts")
                else:
                    return led
            await trio.sleep(LOOK_S)


async def count_led(client: Client, cluster: Cluster) -> dict[int, int]:
    """Returns how many data groups each node leads. Followers tell that of a leader that does not answer."""
    connected = [node["node"] for node in cluster["nodes"] if node["connected"]]
    answers = (await Observer(SessionIds()).look(client, connected, COUNT_S)).answers
    replicas = [replica for answer in answers.values() for replica in answer["status"]["groups"]]
    latest = {
        replica["group"]: replica["leader"]
        for replica in sorted(replicas, key=lambda replica: replica["term"])
        if replica["group"] != SYSTEM_GROUP and replica["leader"] in connected
    }
    counts = Counter(latest.values())
    return {node["node"]: counts[node["node"]] for node in cluster["nodes"]}


def _led_by(nodes: set[int], answers: Mapping[int, NodeObservation]) -> list[int]:
    """The groups that these nodes say they lead."""
    replicas = [replica for node in nodes if node in answers for replica in answers[node]["status"]["groups"]]
    return sorted({replica["group"] for replica in replicas if replica["role"] == "leader"})


def _heirs(cluster: Cluster, answers: Mapping[int, NodeObservation], group: int) -> set[int]:
    """The nodes that could take a group from a drained node, if they have a replica of it."""
    return {
        node["node"]
        for node in cluster["nodes"]
        if node["connected"]
        and node["state"] == "active"
        and not node.get("drained")
        and (node["votes"] or group != SYSTEM_GROUP)
        and not (node["node"] in answers and is_unfit(answers[node["node"]]))
    }


def _to_move(answers: Mapping[int, NodeObservation], replicas: Mapping[int, Sequence[int]]) -> dict[int, int]:
    """The data groups that their preferred nodes could lead but do not, with those nodes."""
    found = {}
    statuses = [answer["status"] for answer in answers.values()]
    running = {peer["node"] for status in statuses for peer in status["nodes"] if peer["connected"]}
    for node, answer in answers.items():
        status = answer["status"]
        reached = {peer["node"] for peer in status["nodes"] if peer["connected"]}
        if is_unfit(answer) or not reached.issuperset(running):  # It would hand its groups over again.
            continue
        for one in status["groups"]:
            its = replicas.get(one["group"], ())
            has_majority = 2 * len(reached.intersection(its)) > len(its)
            if one["group"] and has_majority and its[0] == node and one["role"] != "leader":
                found[one["group"]] = node
    return found
