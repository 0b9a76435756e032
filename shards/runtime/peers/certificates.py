"""Checks the certificates of peers: when a connection begins, and for as long as it lasts.

When a node's TLS files change, it opens a probe connection to each peer, so that both sides see the
certificates now in use (``proof.py``). The node closes a connection whose certificate is revoked, or whose CA
is no longer trusted.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import Final

import trio

from quorate.router.links.dialing import format_os_error
from quorate.router.links.link import SocketLink
from quorate.router.links.network import Network, NetworkStream, Transfer
from quorate.router.links.tlslink import TlsTransfer, accept_secured
from quorate.router.tls import CLOSED_EARLY, TlsFailed
from quorate.router.tls.certificates import NODE_REVOKED, REVOKED, Credentials
from quorate.router.tls.tlssession import TlsSession
from quorate.router.tls.x509 import Certificate
from quorate.shards.engine.access.audit import Audit, Caller, Outcome
from quorate.shards.logs import log
from quorate.shards.runtime.peers.handshake import AUDITED_PORT, Hello, encode_disconnect
from quorate.shards.runtime.peers.link import PeerLink
from quorate.shards.runtime.peers.proof import VerifiedCertificate
from quorate.shards.runtime.process.certificate import find_peer_cert_error
from quorate.shards.runtime.process.faults import keep_running


class PeerCertificates:
    """Tracks the TLS sessions of this node's connections to its peers, and closes connections whose
    certificates are no longer trusted. Without TLS it tracks nothing."""

    def __init__(
        self,
        audit: Audit,
        *,
        lapsed_beats_max: int,
        probe_s: float,
        connected: Mapping[str, PeerLink],
        probe: Callable[[str], Awaitable[object]],
    ) -> None:
        """``connected`` has the peers that are up, and the caller keeps it up to date. ``probe`` is a
        function that takes a peer's name and dials that peer once, to get a new TLS handshake."""
        self._audit: Final = audit
        self._lapsed_beats_max: Final = lapsed_beats_max
        self._probe_s: Final = probe_s
        self._connected: Final = connected
        self._probe: Final = probe
        self._tls_sessions: Final[dict[SocketLink, TlsSession]] = {}
        """The TLS session of each connection that uses TLS."""
        self._proofs: Final[dict[SocketLink, VerifiedCertificate]] = {}
        """The most recently verified certificate for each TLS connection that is up."""

    async def accept(
        self, stream: NetworkStream, host: str, network: Network, credentials: Credentials, timeout_s: float
    ) -> tuple[Transfer, Caller]:
        """Performs the TLS handshake of an incoming connection. If that fails, records the refusal in the
        audit log and raises OSError."""
        caller = Caller(host)

        def check(certificate: Certificate | None) -> str | None:
            nonlocal caller
            caller = Caller(host, "" if certificate is None else certificate.name)
            return find_peer_cert_error(certificate)

        try:
            transfer = await accept_secured(
                stream, network, credentials, timeout_s, refused=encode_disconnect, check=check
            )
        except TlsFailed as error:
            if str(error) != CLOSED_EARLY:
                self._audit.note(caller, "connect", AUDITED_PORT, Outcome.REFUSED, format_os_error(error))
            raise
        if isinstance(transfer, TlsTransfer):
            transfer.session.trust()  # The handshake has verified that the peer has a node's certificate.
        return transfer, caller

    def add(self, link: SocketLink, transfer: Transfer) -> None:
        """Tracks a new connection, if it uses TLS."""
        if isinstance(transfer, TlsTransfer):
            self._tls_sessions[link] = transfer.session

    def is_secured(self, link: SocketLink) -> bool:
        """Whether the connection uses TLS."""
        return link in self._tls_sessions

    def on_link_up(self, link: SocketLink, boot_id: bytes) -> None:
        """Starts monitoring the peer's certificate on a connection that has come up. ``boot_id`` identifies
        the peer's process."""
        if link in self._tls_sessions:
            self._proofs[link] = VerifiedCertificate(self._tls_sessions[link], boot_id)

    def forget(self, link: SocketLink) -> None:
        """Stops tracking a connection. Call it when the connection has ended."""
        self._tls_sessions.pop(link, None)
        self._proofs.pop(link, None)

    def drop_revoked(self) -> None:
        """Closes the connections whose certificates have been revoked since their handshake."""
        for link, session in list(self._tls_sessions.items()):
            verified = self._proofs.get(link)
            if session.is_revoked or (verified is not None and verified.session.is_revoked):
                log.warning("peer connection closed", reason=NODE_REVOKED)
                link.close()

    def recheck_peer(self, peer: PeerLink, nursery: trio.Nursery) -> None:
        """Starts a new TLS handshake with a peer if its certificate must be verified again. Closes the
        connection if the peer has had no trusted certificate for too long."""
        verified = self._proofs.get(peer.link)
        if verified is None:
            return
        distrust_reason = verified.distrust_reason
        verified.untrusted_ticks = verified.untrusted_ticks + 1 if distrust_reason else 0
        if verified.untrusted_ticks > self._lapsed_beats_max:
            self._close_untrusted(peer, distrust_reason)
        elif verified.needs_recheck and not verified.is_probing:
            verified.is_probing = True
            nursery.start_soon(
                keep_running, f"probing {peer.name}", self._probe_certificate, peer.name, verified
            )

    async def _probe_certificate(self, name: str, verified: VerifiedCertificate) -> None:
        await self._probe(name)
        if verified.needs_recheck:
            await trio.sleep(self._probe_s)
        verified.is_probing = False

    def adopt_probe_certificate(self, probe: SocketLink, theirs: Hello) -> None:
        """Records the certificate that a peer presented on a probe connection. That certificate then also
        counts for the established connection to the same peer process."""
        peer, session = self._connected.get(theirs.name), self._tls_sessions.get(probe)
        verified = None if peer is None else self._proofs.get(peer.link)
        if verified is not None and session is not None and verified.boot_id == theirs.boot_id:
            verified.take(session)

    def end_if_revoked(self, name: str, reason: str | None) -> None:
        """Closes the connection to a peer if a probe has failed because either node's certificate is
        revoked."""
        if reason in (REVOKED, NODE_REVOKED) and name in self._connected:
            self._close_untrusted(self._connected[name], reason)

    @staticmethod
    def _close_untrusted(peer: PeerLink, reason: str) -> None:
        log.warning("peer connection closed", peer=peer.name, reason=reason)
        peer.end(reason)
