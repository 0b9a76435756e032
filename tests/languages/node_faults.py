"""Faults of the node that serves a directly connected program."""

from __future__ import annotations

from contextlib import contextmanager, suppress
from pathlib import Path

from tests.helpers.waiting import wait_until

PEERS_ONLY = "tests.languages.patches.peers_only"
NO_FENCE = "tests.languages.patches.no_fence"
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


def find_node(cluster, pid):
    """Waits until a program or a balancer is connected to one node only, and returns that node."""

    def connected():
        ports = find_ports(pid)
        return [node for node in cluster.nodes if int(node.grpc_address.rpartition(":")[2]) in ports]

    return wait_until(lambda: len(nodes := connected()) == 1 and nodes[0], state=connected)


@contextmanager
def failing(cluster, node, how):
    """The node is killed, frozen or cut off during the block. ``restart`` stops and starts every node in
    turn, and the block runs while the last one is down."""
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
