"""Health findings about snapshots and slot moves: their progress, and the disks that have no space for
them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from quorate.router.wire.answers import Cluster
from quorate.router.wire.status import IncomingCopy
from quorate.shards.engine.health.facts import NodeRow
from quorate.shards.engine.health.wording import Reason, collapse_to_hosts, format_groups
from quorate.shards.replica.system.hosts import host_of_node

_MIB: Final = 1 << 20
_REMEDY: Final = "Copying goes on by itself once you free space there, or enlarge the disk."


def _format_mib(size: int) -> str:
    """Formats a size in bytes as MiB. Rounds up, so that freeing the amount shown is enough."""
    return f"{-(-size // _MIB):,} MiB"


def _format_progress(copies: Sequence[IncomingCopy]) -> str:
    total = sum(copy["bytes"] or 0 for copy in copies)
    if not total:
        return "The data are being measured."
    at_least = "at least " if any(copy["bytes"] is None for copy in copies) else ""
    return f"Copied: {sum(copy['copied'] for copy in copies) // _MIB:,} of {at_least}{_format_mib(total)}."


def collect_move_progress(nodes: Sequence[NodeRow]) -> dict[int, IncomingCopy]:
    """Returns the progress of each large slot move, by move id. All nodes of the receiving group report the
    move; the report of a node that waits for disk space takes precedence."""
    copies = sorted((copy for node in nodes for copy in node["copies"]), key=lambda copy: copy["waits"])
    return {copy["move"]: copy for copy in copies if copy["move"] is not None}


def describe_moves(cluster: Cluster, nodes: Sequence[NodeRow]) -> Reason:
    """Describes the slot moves in progress."""
    count, progress_by_move = sum(move["slots"] for move in cluster["moves"]), collect_move_progress(nodes)
    figures = _format_progress(list(progress_by_move.values())) if progress_by_move else ""
    return Reason("info", f"{count:,} slots are moving to another group.", "", "slots", figures=figures)


def describe_snapshots(nodes: Sequence[NodeRow]) -> list[Reason]:
    """Returns a finding for each node that is receiving large snapshots."""
    findings = []
    for node in nodes:
        copies = [copy for copy in node["copies"] if copy["move"] is None and not copy["waits"]]
        if copies:
            groups = format_groups(sorted({copy["group"] for copy in copies})).lower()
            text = f"{node['name']} is receiving the data of {groups}."
            findings.append(Reason("info", text, "", "groups", figures=_format_progress(copies)))
    return findings


def find_disk_space_problems(nodes: Sequence[NodeRow], cluster: Cluster | None) -> list[Reason]:
    """Returns a finding for each host where a snapshot or slot move cannot start because disk space is
    short."""
    needed_bytes: dict[str, int] = {}
    wanted_bytes: dict[str, int] = {}
    for node in nodes:  # The processes of a host usually share its disk.
        if node["lacking_bytes"]:
            host = host_of_node(node["name"])
            needed_bytes[host] = max(needed_bytes.get(host, 0), node["lacking_bytes"])
    for shortage in [] if cluster is None else cluster.get("lacks", []):
        host, bytes_by_host = (
            host_of_node(shortage["name"]),
            needed_bytes if shortage["needed"] else wanted_bytes,
        )
        bytes_by_host[host] = max(bytes_by_host.get(host, 0), shortage["bytes"])
    findings = [
        Reason(
            "warning",
            f"A copy of data waits for disk space on {host}.",
            _REMEDY,
            "nodes",
            delays=True,
            figures=f"{host} lacks {_format_mib(size)}.",
        )
        for host, size in needed_bytes.items()
    ]
    return findings + [
        Reason(
            "info",
            f"{host} gets fewer replicas than its share, for lack of disk space.",
            _REMEDY,
            "nodes",
            figures=f"{host} lacks {_format_mib(size)} for the next one.",
        )
        for host, size in wanted_bytes.items()
        if host not in needed_bytes
    ]


def describe_copy_delay(cluster: Cluster | None) -> str:
    """Returns a sentence that says when the replicas of a host that is down will be copied to other nodes.
    Returns an empty string if no such copying is scheduled."""
    if cluster is None or cluster["paused"] or not (seconds_left := cluster.get("copy_in_s")):
        return ""
    seconds = round(max(seconds_left.values()))
    when = f"{round(seconds / 60)} min" if seconds >= 100 else f"{max(1, seconds)} s"
    name = collapse_to_hosts(list(seconds_left), cluster["nodes"])[0]
    return f"Unless {name} returns, other nodes get its replicas in {when}."
