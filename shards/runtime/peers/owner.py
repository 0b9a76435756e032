"""The interface through which the peer multiplexer calls back into its node."""

from __future__ import annotations

from typing import Protocol

from quorate.shards.runtime.peers.bootstrap import BootstrapStatement
from quorate.shards.runtime.peers.handshake import Hello, PeerRefused, Refusal
from quorate.shards.runtime.peers.membership import Admission, JoinRequest


class ConnectionOwner(Protocol):
    """The node, as the multiplexer sees it; see :class:`quorate.shards.runtime.peers.peers.Peers`.

    If a method raises :class:`PeerRefused`, the connection ends. If it raises :class:`StartError` or
    :class:`NodeFailed`, the node stops.
    """

    @property
    def formed(self) -> bool:
        """Whether this node's cluster has formed."""

    def build_hello(self, purpose: int, peer_name: str) -> Hello:
        """Builds this node's HELLO or WELCOME for the peer named ``peer_name``."""

    def build_founding_frame(self) -> bytes:
        """Encodes this node's options and bootstrap state as a FOUNDING frame."""

    def check(self, hello: Hello, theirs: BootstrapStatement) -> None:
        """Raises :class:`PeerRefused` unless the two nodes can work together."""

    def on_refused(self, refusal: Refusal) -> PeerRefused:
        """Handles a refusal from another node of this cluster. Returns the error that the caller must
        raise."""

    def on_peer_up(self, hello: Hello, theirs: BootstrapStatement) -> None:
        """Called when the connection to a peer is established. Raises :class:`PeerRefused` if this node does
        not accept the peer."""

    def on_peer_statement(self, name: str, theirs: BootstrapStatement) -> None:
        """Called when a peer sends its changed bootstrap state. Raises :class:`PeerRefused` if this node no
        longer accepts the peer."""

    def on_peer_sections(self, name: str, payload: bytes) -> None:
        """Called with the payload of a frame of sections (encoded messages) from the peer ``name``."""

    def on_peer_congestion(self, name: str, is_congested: bool) -> None:
        """Called with True when too many answers are queued for the peer ``name``, and with False when its
        queue has drained."""

    def on_peer_down(self, name: str) -> None:
        """Called when an established connection to the peer ``name`` has ended."""

    async def admit(self, hello: Hello, request: JoinRequest) -> Admission:
        """Asks the cluster to admit a node. Raises :class:`PeerRefused`."""
