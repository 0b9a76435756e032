"""Faults of the node that serves a directly connected program."""

from __future__ import annotations

import time
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.helpers.waiting import wait_until

PEERS_ONLY = "tests.languages.patches.peers_only"
CUT_LINKS = "tests.languages.patches.cut_links"
NO_FENCE = "tests.languages.patches.no_fence"
PARTITIONS = ("partial", "deaf", "unheard")
_ESTABLISHED = "01"


def find_ports(pid):
    """Returns the remote ports of a process's TCP connections."""
    sockets = set()
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):  # It has just been closed.
            sockets.add(descriptor.readlink().name)
    tables = Path(f"/proc/{pid}/net").glob("tcp*")
    rows = [line.split() for table in tables for line in table.read_text().splitlines()[1:]]
    own = [row for row in rows if row[3] == _ESTABLISHED and f"socket:[{row[9]}]" in sockets]
    return {int(row[2].rpartition(":")[2], 16) for row in own}


def find_peer(by_port, pid):
    """Waits until a process is connected to only one of these ports, and returns that port's value."""

    def connected():
        return [by_port[port] for port in find_ports(pid) & by_port.keys()]

    return wait_until(lambda: len(found := connected()) == 1 and found, state=connected)[0]


def find_node(cluster, pid):
    """Returns the node to which a program or a balancer is connected."""
    return find_peer({int(node.grpc_address.rpartition(":")[2]): node for node in cluster.nodes}, pid)


def is_renewed(grant, timeout_s):
    """Waits until a program's grant is lost, or has a promise that no node could have made before this call.
    After a node's failure, such a promise shows that the session has moved."""
    beyond_s = time.monotonic() + timeout_s

    def outcome():
        asked_s, left_s = time.monotonic(), grant("remaining") / 1e9
        return "lost" if not left_s else asked_s + left_s > beyond_s and "renewed"

    return wait_until(outcome) == "renewed"


@contextmanager
def cut_links(pairs):
    """During the block, the second node of each pair gets nothing from the first. Needs ``CUT_LINKS``."""
    marks = [
        source.log.with_name(
            "-".join(["cut", *(one.peer_address.rpartition(":")[2] for one in (source, target))])
        )
        for source, target in pairs
    ]
    for mark in marks:
        mark.touch()
    try:
        yield
    finally:
        for mark in marks:
            mark.unlink()


def partition(cluster, node, how):
    """Returns the links that one of ``PARTITIONS`` cuts. ``partial`` cuts one link in both directions."""
    others = [one for one in cluster.nodes if one is not node]
    inward, outward = [(one, node) for one in others], [(node, one) for one in others]
    return {"partial": [inward[0], outward[0]], "deaf": inward, "unheard": outward}[how]


@contextmanager
def failing(cluster, node, how):
    """The node is killed, frozen or cut off during the block. ``restart`` stops and starts every node in
    turn, and the block runs while the last one is down."""
    if how in PARTITIONS:
        with cut_links(partition(cluster, node, how)):
            yield
        cluster.heal().wait()
        return
    if how == "restart":
        for other in cluster.nodes:
            cluster.heal().wait()
            other.stop().wait()
    else:
        getattr(node, how)()
    try:
        yield
    finally:
        healing = cluster.heal()
    healing.wait()
