"""Finds free ports on loopback."""

from __future__ import annotations

import random
import socket
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from typing import Final

HOST: Final = "127.0.0.1"
PEER_PORTS: Final = 100
"""The offset from a node's client port to its peer port."""
_CANDIDATES: Final = range(31000, 31900, 10)
"""The base ports to try. They are below the ephemeral range, so that no outgoing connection takes a port
before its server binds it."""


def find_free_port(offsets: Collection[int]) -> int:
    """Returns a base port such that base + offset is currently free for each of ``offsets``. Raises
    OSError."""
    # Try the ports in random order, so that two concurrent programs are unlikely to pick the same port.
    for port in random.sample(_CANDIDATES, len(_CANDIDATES)):
        if all(_is_free(port + offset) for offset in offsets):
            return port
    raise OSError(f"no free ports between {_CANDIDATES.start} and {_CANDIDATES.stop}")


def find_free_ports(count: int) -> list[int]:
    """Returns ``count`` consecutive free ports. Raises OSError."""
    first_port = find_free_port(range(count))
    return list(range(first_port, first_port + count))


def free_node_port(nodes: int, *more: int) -> int:
    """Finds ``nodes`` consecutive free client ports, and returns the first. The matching peer ports are free
    too, and so are the ports at any extra offsets from the first port. Raises OSError."""
    return find_free_port([*range(nodes), *range(PEER_PORTS, PEER_PORTS + nodes), *more])


@contextmanager
def reserve_ports() -> Iterator[int]:
    """Reserves nine consecutive ports, and yields the first. The reservation is a socket bound to the port
    just below them. It makes :func:`find_free_port` skip the nine ports even while their servers are down."""
    port = find_free_port(range(10))
    with socket.create_server((HOST, port)):
        yield port + 1


def is_listening(port: int) -> bool:
    """Whether a server accepts connections at a port."""
    with socket.socket() as probe:
        probe.settimeout(5)
        return probe.connect_ex((HOST, port)) == 0


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        try:
            probe.bind((HOST, port))
        except OSError:
            return False
    return True
