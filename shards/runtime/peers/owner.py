"""The interface through which the connections to peers reach their node."""

from __future__ import annotations

from typing import Protocol

from quorate.shards.runtime.peers.bootstrap import Statement
from quorate.shards.runtime.peers.handshake import Hello, PeerRefused, Refusal
from quorate.shards.runtime.peers.membership import Admission, JoinRequest


class Owner(Protocol):
    """The node, as the multiplexer sees it; see :class:`quorate.shards.runtime.peers.peers.Peers`.

    :class:`PeerRefused` ends the connection. :class:`StartError` and :class:`NodeFailed` end the node.
    """

    @property
    def formed(self) -> bool:
        """Whether this node's cluster has formed."""

    def hello(self, purpose: int, expected: str) -> Hello:
        """This node's HELLO or WELCOME."""

    def statement(self) -> bytes:
        """This node's FOUNDING frame."""

    def check(self, hello: Hello, theirs: Statement) -> None:
        """Raises :class:`PeerRefused` unless the two nodes can work together."""

    def refused(self, refusal: Refusal) -> PeerRefused:
        """A node of this one's cluster has refused it. Returns the error to raise."""

    def peer_up(self, hello: Hello, theirs: Statement) -> None:
        """A connection is up. Raises :class:`PeerRefused`."""

    def peer_statement(self, name: str, theirs: Statement) -> None:
        """A peer's statement has changed. Raises :class:`PeerRefused`."""

    def peer_sections(self, name: str, payload: bytes) -> None:
        """A frame of sections arrived."""

    def peer_congested(self, name: str, is_congested: bool) -> None:
        """Too many answers wait for a connection, or no longer."""

    def peer_down(self, name: str) -> None:
        """A connection that was up is gone."""

    async def admit(self, hello: Hello, request: JoinRequest) -> Admission:
        """Asks the cluster to admit a node. Raises :class:`PeerRefused`."""
