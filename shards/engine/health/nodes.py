"""Findings about running nodes: their disks, clients, releases and alarms."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from quorate.primitives.wire.together import quote_for_shell
from quorate.shards.engine.health.facts import NodeRow
from quorate.shards.engine.health.reachability import find_broken_links
from quorate.shards.engine.health.wording import Reason, collapse_to_hosts, join_names
from quorate.shards.replica.system.hosts import host_of_node

DISK_FREE_FRACTION_MIN: Final = 0.1
CONNECTIONS_FRACTION_MAX: Final = 0.9
FAILING_NAMED_MAX: Final = 10
_FULL_DISK_TEXT: Final = (
    "The node rejects new data until space is freed; reads still work, unless users change."
)
_PAUSED_TEXT: Final = "The node has paused until space is freed; even reads wait for it."
_HUNG_DISK_TEXT: Final = (
    "Its writes take seconds or never end. Calls wait unless the other nodes have a majority, so stop no "
    "other node. See docs/runbook.md#quoratediskhung."
)


def find_node_problems(own_name: str, nodes: Sequence[NodeRow]) -> list[Reason]:
    findings = []
    older_names = collapse_to_hosts([node["name"] for node in nodes if node["is_older"]], nodes)
    if older_names:
        findings.append(
            Reason(
                "info",
                f"{join_names(older_names)} {'runs' if len(older_names) == 1 else 'run'} an older release.",
                "When all nodes are upgraded, run `quorate cluster upgrade`.",
                "nodes",
            )
        )
    findings += find_broken_links(own_name, nodes)
    for node in nodes:
        host = host_of_node(node["name"])
        is_full = any(name == "disk" for name, _ in node["problems"])
        for name, problem in node["problems"]:
            if name == "disk":
                is_paused = any(other == "store" for other, _ in node["problems"])
                findings.append(
                    Reason(
                        "warning",
                        f"The disk of {host} is full.",
                        _PAUSED_TEXT if is_paused else _FULL_DISK_TEXT,
                        "nodes",
                        delays=True,
                    )
                )
            elif name == "sync":
                if not is_full:  # A full disk also makes syncs wait, and is reported above.
                    findings.append(
                        Reason(
                            "warning",
                            f"The disk of {node['name']} hangs.",
                            _HUNG_DISK_TEXT,
                            "nodes",
                            delays=True,
                        )
                    )
            elif name != "groups":  # Problems of groups have their own findings, in groups.py.
                findings.append(Reason("warning", f"{node['name']}: {problem}.", "", "nodes"))
        for warning in node["warnings"]:
            findings.append(Reason("warning", f"{node['name']}: {warning}.", "", "nodes"))
        disk = node["disk"]
        if disk and not is_full and disk["free_bytes"] < DISK_FREE_FRACTION_MIN * disk["size_bytes"]:
            free_percent = 100 * disk["free_bytes"] / disk["size_bytes"]
            findings.append(
                Reason(
                    "warning",
                    f"The disk of {host} has only {free_percent:.0f} % free.",
                    "A node whose disk is full rejects new data.",
                    "nodes",
                )
            )
        clients, clients_max = node["connections"], node["connections_max"]
        if clients and clients_max is not None and clients > CONNECTIONS_FRACTION_MAX * clients_max:
            findings.append(
                Reason(
                    "warning",
                    f"{node['name']} has {clients} of {clients_max} clients.",
                    "At the limit it refuses new ones.",
                    "nodes",
                )
            )
        for alarm in node["alarms"]:
            findings.append(
                Reason(
                    "bad",
                    f"The machine {alarm['machine']!r} is stopped on {node['name']}.",
                    f"The reason: {alarm['differs']}.",
                    "nodes",
                    names_data=True,
                )
            )
        for difference in node["differing"]:
            findings.append(
                Reason(
                    "bad",
                    f"The replicas of group {difference['group']} differ: {difference['differs']}.",
                    "What a client reads may depend on the node. To repair it, see "
                    "docs/run/recover.md#repair-a-replica.",
                    "groups",
                )
            )
    return findings + _find_failed_calls(nodes)


def _find_failed_calls(nodes: Sequence[NodeRow]) -> list[Reason]:
    """Returns a warning for each state machine that has failed timers or hooks. Each replica reports them, so
    duplicates are merged."""
    machines = {failure["machine"]: failure for node in nodes for failure in node["failed_calls"]}
    findings = []
    for name in sorted(machines)[:FAILING_NAMED_MAX]:
        kept, lost = machines[name]["kept"], machines[name]["lost"]
        calls = "a failed timer or hook" if kept == 1 else f"{kept} failed timers or hooks"
        overflow = f", and had no room for {lost} more" if lost else ""
        text = f"The state machine {name!r} has {calls}{overflow}."
        namespace = machines[name].get("namespace", "")
        shell_arguments = quote_for_shell(
            namespace, name.removeprefix(f"{namespace}/") if namespace else name
        )
        remedy = (
            f"See `quorate machine failed {shell_arguments}`, and docs/runbook.md#quoratemachinecallsfailed."
        )
        findings.append(Reason("warning", text, remedy, "nodes", names_data=True))
    if len(machines) > FAILING_NAMED_MAX:
        text = "More state machines have failed timers or hooks."
        findings.append(Reason("warning", text, "See `failed_calls` in `quorate status -w json`.", "nodes"))
    return findings
