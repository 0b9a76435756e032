"""Tracks the peers that a node must reach after it starts, before it reports that it is ready. Does no I/O.

Name servers cache the previous addresses of restarted nodes. Two live nodes may then be unable to connect,
although both follow the same leader on a third node. Stopping that third node would then cost the quorum.

A dead peer must not keep a node unready. So the node waits only if some peer has reported that it is
connected to all the other peers. It never waits for a peer that it has been connected to since it started.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from ipaddress import ip_address

from quorate.shards.runtime.process.config import Address


def peers_found_by_dns(name: str, cluster: Mapping[str, Sequence[Address]]) -> set[str]:
    """Returns the peers that the node ``name`` reaches by a DNS name rather than an IP address. Peers on the
    node's own host are left out."""
    hosts = {peer: addresses[0][0] for peer, addresses in cluster.items()}
    return {peer for peer, host in hosts.items() if host != hosts.get(name) and _is_dns_name(host)}


def _is_dns_name(host: str) -> bool:
    try:
        ip_address(host)
    except ValueError:
        return True
    return False


class AwaitedPeers:
    """Tracks the peers that a node has not connected to since it started, to decide whether the node is
    ready."""

    def __init__(self, names: set[str]) -> None:
        self._never_connected = names
        self._all_peers_alive = False

    def on_connected(self, name: str, *, misses_peer: bool) -> None:
        """Records that the peer ``name`` has connected. ``misses_peer`` is True if that peer has no
        connection to some third node."""
        self._never_connected.discard(name)
        self._all_peers_alive = self._all_peers_alive or not misses_peer

    def give_up(self) -> None:
        """Stops waiting for peers. Call it once enough time has passed for outdated DNS cache entries to
        expire."""
        self._never_connected.clear()

    @property
    def names(self) -> list[str]:
        """The names of the peers to wait for. Empty until some peer has reported that it is connected to all
        the others."""
        return sorted(self._never_connected) if self._all_peers_alive else []
