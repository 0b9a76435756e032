"""Health findings about nodes that do not respond, and about broken network links."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from quorate.router.wire.answers import Cluster
from quorate.shards.engine.health.copying import describe_copy_delay
from quorate.shards.engine.health.facts import Copies, NodeRow, has_lost_its_name
from quorate.shards.engine.health.wording import Reason, collapse_to_hosts, format_sentence, join_names
from quorate.shards.replica.system.hosts import host_of_node

CAUSES_MAX: Final = 3
BROKEN_LINK_TEXT: Final = "are both up but cannot reach each other."
_TLS_ERROR: Final = re.compile(r" certificate\b| accepts TLS only| does not (use|speak) TLS")
"""Matches connection errors about TLS. After such an error, the other node is known to be running and
reachable."""
_FIX_TLS: Final = "Correct the certificates or the TLS settings"


def _is_reached_only_by_others(node: NodeRow, own_name: str) -> bool:
    """Whether ``node`` is unreachable from the node named ``own_name``, although some other node is connected
    to it. It is then running, and only a network link is broken."""
    return own_name in node["missed_by"] and bool(node["reached_by"])


def find_broken_links(own_name: str, nodes: Sequence[NodeRow]) -> list[Reason]:
    running = {node["name"] for node in nodes if node["up"] or _is_reached_only_by_others(node, own_name)}
    causes = {
        (node["name"], peer): _format_cause(error, nodes)
        for node in nodes
        for peer, error in node["unreachable"].items()
    }
    missing_links = [(name, node["name"]) for node in nodes for name in node["missed_by"]]
    findings: dict[frozenset[str], Reason] = {}
    tls_failures = [pair for pair, cause in causes.items() if _TLS_ERROR.search(cause)]
    for reporter, other in (*tls_failures, *causes, *missing_links):
        # Skip a node's link to itself. Such a link appears when a new node has taken a lost node's name:
        # while the new node replays the log, it dials that name.
        if reporter != other and {reporter, other} <= running:
            remedy = _FIX_TLS if (reporter, other) in tls_failures else "Repair the network between them"
            advice = f"{remedy}, and stop no node until then."
            findings.setdefault(
                frozenset(map(host_of_node, (reporter, other))),
                Reason(  # Both ends may report the link; keep the first report.
                    "warning",
                    f"{reporter} and {other} {BROKEN_LINK_TEXT}",
                    f"{causes.get((reporter, other), '')} {advice}".lstrip(),
                    "nodes",
                    delays=True,
                ),
            )
    return list(findings.values())


def find_unresponsive_nodes(
    own_name: str,
    nodes: Sequence[NodeRow],
    down_names: Sequence[str],
    cluster: Cluster | None,
    copies: Copies,
    *,
    is_on_database: bool,
) -> list[Reason]:
    findings = []
    voters = [node for node in nodes if node["state"] in ("active", "leaving")]
    hosts = {host_of_node(node["name"]) for node in voters}
    down_hosts = hosts - {host_of_node(node["name"]) for node in voters if node["up"]}
    if len(hosts) > 2 and 2 * len(down_hosts) >= len(hosts) and not copies.have_majorities:
        findings.append(
            Reason(
                "bad",
                f"{own_name} can reach only {len(nodes) - len(down_names)} of {len(nodes)} nodes.",
                "It may be cut off from a healthy majority: check another node too.",
                "nodes",
                delays=True,
            )
        )
    # Skip nodes that others can reach: they are running, and replacing them would discard a healthy copy.
    down_names = [
        node["name"]
        for node in nodes
        if node["name"] in down_names and not _is_reached_only_by_others(node, own_name)
    ]
    # Skip a node if a new node has taken its name, since the old node can never start again. Recognize such
    # nodes by their names, because only the leader of group 0 reports which nodes are lost.
    names = {node["name"] for node in nodes}
    renamed = {node["name"] for node in nodes if has_lost_its_name(node)}
    down_names = [name for name in down_names if name not in renamed or name.rpartition(".")[0] not in names]
    if down_names and is_on_database:
        findings.append(
            Reason(
                "warning",
                f"{join_names(down_names)} is not responding.",
                "It may be overloaded.",
                "nodes",
                delays=True,
            )
        )
    elif down_names:
        display_names = collapse_to_hosts(down_names, nodes)
        is_one, kind = len(display_names) == 1, "node" if len(display_names) == len(down_names) else "host"
        why_unreachable = {peer: why for node in nodes for peer, why in node["unreachable"].items()}
        causes = [why_unreachable[name] for name in display_names if name in why_unreachable][:CAUSES_MAX]
        pronoun, possessive = ("it", "its") if is_one else ("them", "their")
        commands = ", ".join(f"`quorate member replace {name}`" for name in display_names[:CAUSES_MAX])
        members = () if cluster is None else cluster["nodes"]
        unused_nodes = {
            node["name"] for node in members if node.get("replicas", -1) == 0 and not node.get("votes", False)
        }
        subject = f"this {kind}" if is_one else f"these {kind}s"
        effect = (
            f"No group depends on {pronoun}."
            if unused_nodes.issuperset(down_names)
            else f"Groups with replicas on {subject} have fewer copies."
        )
        # If a group has no majority, do not advise a replacement: a new node could not get that group's data.
        advice = (
            f"Start {pronoun} with {possessive} old data, or repair the network. "
            "Only if that data is lost for good, see `quorate recover --help`."
            if copies.is_stuck
            else f"{effect} Restart {pronoun}. If {possessive} data is lost for good, "
            f"or is an older copy: {commands}."
        )
        if all(_TLS_ERROR.search(why_unreachable.get(name, "")) for name in display_names):
            advice = f"{_FIX_TLS}." if copies.is_stuck else f"{effect} {_FIX_TLS}."
        findings.append(
            Reason(
                "warning",
                f"{join_names(display_names)} {'is' if is_one else 'are'} not responding.",
                "".join(f"{_format_cause(why, nodes)} " for why in causes) + advice,
                "nodes",
                delays=True,
                figures=describe_copy_delay(cluster),
            )
        )
    return findings


def _format_cause(error: str, nodes: Sequence[NodeRow]) -> str:
    """Formats a connection error as a sentence. It is not capitalized if it begins with a node's name."""
    is_named = any(error.startswith(f"{node['name']} ") for node in nodes)
    return f"{error.removesuffix('.')}." if is_named else format_sentence(error)
