"""Carries out the handshake on a new connection to a peer, and audits whom the node admits or refuses.

``handshake.py`` has the frames and their checks.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Final

import trio

from quorate.primitives.errors import ProtocolError
from quorate.primitives.wire.limits import PEER_FRAME_BYTES_MAX
from quorate.router.links.link import LinkLost, SocketLink
from quorate.shards.engine.access.audit import SHOWN_CHARS_MAX, Audit, Caller, Outcome
from quorate.shards.replica.messages.wire import PeerFrameKind, frame
from quorate.shards.replica.system.levels import FORMER_LEVELS
from quorate.shards.runtime.peers.awaited import named_peers
from quorate.shards.runtime.peers.bootstrap import Statement, decode_statement
from quorate.shards.runtime.peers.handshake import (
    AUDITED_PORT,
    FOUNDING_BYTES_MAX,
    Feature,
    Hello,
    PeerRefused,
    Purpose,
    decode_hello,
    decode_refused,
    encode_hello,
    objection,
)
from quorate.shards.runtime.peers.link import Frames
from quorate.shards.runtime.peers.membership import (
    NO_LEADER,
    Admission,
    JoinRequest,
    decode_request,
    encode_admission,
)
from quorate.shards.runtime.peers.owner import Owner
from quorate.shards.runtime.process.config import Address


class Greeter:
    """This node's side of all handshakes."""

    def __init__(
        self,
        name: str,
        owner: Owner,
        audit: Audit,
        timeout_s: float,
        *,
        cluster: Mapping[str, Sequence[Address]],
        connected: Collection[str],
        learn_address: Callable[[Statement], None],
        take_proof: Callable[[SocketLink, Hello], None],
    ) -> None:
        """The caller keeps ``cluster`` and ``connected`` up to date. Once this node accepts a peer,
        ``learn_address`` gets its statement if it has dialled, and ``take_proof`` its link if that is a
        probe."""
        self._name: Final = name
        self._owner: Final = owner
        self._audit: Final = audit
        self._timeout_s: Final = timeout_s
        self._cluster: Final = cluster
        self._connected: Final = connected
        self._learn_address: Final = learn_address
        self._take_proof: Final = take_proof
        self._refused_form: Final[set[str]] = set()
        """Peers that have just refused a HELLO with levels, so that the next one must be without."""
        self._got_statement: Final[set[SocketLink]] = set()
        """Connections that have this node's statement and are not up yet."""

    def tell_all(self, statement: bytes) -> None:
        """Sends this node's changed statement on the connections that have the old one and are not up."""
        for link in self._got_statement:
            link.send(statement)

    def forget(self, link: SocketLink) -> None:
        """Call this when a connection is up, or has ended."""
        self._got_statement.discard(link)

    def use_older_form(self, name: str) -> None:
        """Leaves the feature levels out of the next HELLO to this peer, whose release refuses them."""
        self._refused_form.add(name)

    async def shake_hands(
        self, frames: Frames, link: SocketLink, dialled: str, purpose: int, caller: Caller | None
    ) -> tuple[Hello, Statement] | None:
        """Returns the peer's HELLO or WELCOME, and its statement; None after a probe that is not kept. Raises
        ``LinkLost``, ``ProtocolError`` and ``PeerRefused``."""
        with trio.move_on_after(self._timeout_s):
            with self._auditing_refusal(caller):
                mine, theirs = await self._greet(frames, link, dialled, purpose)
            is_known = bool(dialled) or self._is_known(theirs)
            frames.allow(FOUNDING_BYTES_MAX)
            if theirs.purpose == Purpose.JOIN:
                request = decode_request(await self._expect(frames, PeerFrameKind.JOIN, is_known=is_known))
                admission = await self._admit(caller or Caller(dialled), theirs, request)
                link.send(frame(PeerFrameKind.ADMITTED, encode_admission(admission)))
                return None
            link.send(self._owner.statement())
            is_probe = Purpose.PROBE in (purpose, theirs.purpose)
            is_kept = not is_probe or bool(mine.features & theirs.features & Feature.KEEPS_PROBE)
            if is_kept:
                self._got_statement.add(link)
            payload = await self._expect(frames, PeerFrameKind.FOUNDING, is_known=is_known)
            statement = decode_statement(payload)
            if (statement.name, statement.store_id) != (theirs.name, theirs.store_id):
                raise ProtocolError("HELLO or WELCOME and the founding statement name different nodes")
            with self._auditing_refusal(caller):
                self._owner.check(theirs, statement)
            if not dialled:
                self._learn_address(statement)
            if is_probe:
                self._take_proof(link, theirs)
            frames.allow(PEER_FRAME_BYTES_MAX)
            if purpose == Purpose.PROBE and not is_kept:
                with suppress(LinkLost):  # If the other node accepts, it closes the connection.
                    await self._expect(frames, PeerFrameKind.REFUSED, is_known=is_known)
            if is_probe and theirs.name in self._connected:
                return None  # A probe replaces nothing, so nodes that dial each other keep the same link.
            return (theirs, statement) if is_kept else None
        raise ProtocolError(f"the handshake took longer than {self._timeout_s:g} s")

    @contextmanager
    def _auditing_refusal(self, caller: Caller | None) -> Iterator[None]:
        """Records it if this node refuses an incoming connection in the block."""
        try:
            yield
        except PeerRefused as refused:
            if caller is not None and not refused.by_peer:
                self._audit.note(caller, "connect", AUDITED_PORT, Outcome.REFUSED, refused.refusal.text)
            raise

    async def _admit(self, caller: Caller, theirs: Hello, request: JoinRequest) -> Admission:
        """Asks the cluster to admit a node, and records the outcome: a member gets all data."""
        outcome, reason = Outcome.UNKNOWN, ""
        try:
            admission = await self._owner.admit(theirs, request)
            outcome = Outcome.DONE
            return admission
        except PeerRefused as refused:
            reason = refused.refusal.text
            if refused.refusal != NO_LEADER:
                outcome = Outcome.REFUSED
            raise
        finally:
            self._audit.note(caller, "member-add", theirs.name[:SHOWN_CHARS_MAX], outcome, reason)

    def _hello(self, purpose: int, peer: str) -> Hello:
        """This node's HELLO or WELCOME, with the features that depend on its connections."""
        hello = self._owner.hello(purpose, peer)
        features = hello.features
        is_missing = peer in self._cluster and peer not in self._connected
        if purpose == Purpose.PROBE and is_missing and self._owner.formed:
            features |= Feature.KEEPS_PROBE
        if named_peers(peer, self._cluster) - {self._name, *self._connected}:
            features |= Feature.MISSES_PEER
        return hello._replace(features=features)

    async def _greet(
        self, frames: Frames, link: SocketLink, dialled: str, purpose: int
    ) -> tuple[Hello, Hello]:
        """Exchanges HELLO and WELCOME. Returns this node's and the peer's."""
        if dialled:
            mine = self._hello(purpose, dialled)
            if dialled in self._refused_form:
                self._refused_form.discard(dialled)
                mine = mine._replace(levels=FORMER_LEVELS, node=0)
            link.send(encode_hello(PeerFrameKind.HELLO, mine))
            theirs = decode_hello(await self._expect(frames, PeerFrameKind.WELCOME, is_known=True))
            refusal = objection(mine, theirs, dialled=True)
        else:
            theirs = decode_hello(await self._expect(frames, PeerFrameKind.HELLO, is_known=False))
            mine = self._hello(theirs.purpose, theirs.name)
            if theirs.levels == FORMER_LEVELS:  # An old release accepts only the short form.
                mine = mine._replace(levels=FORMER_LEVELS, node=0)
            refusal = objection(mine, theirs, dialled=False)
            if refusal is None:
                link.send(encode_hello(PeerFrameKind.WELCOME, mine))
        if refusal is not None:
            raise PeerRefused(refusal)
        return mine, theirs

    def _is_known(self, theirs: Hello) -> bool:
        """Whether a node that has dialled this one belongs to the same cluster, as far as this one knows."""
        mine = self._owner.hello(theirs.purpose, theirs.name).cluster_id
        return theirs.name in self._cluster and (not mine or theirs.cluster_id == mine)

    async def _expect(self, frames: Frames, kind: int, *, is_known: bool) -> bytes:
        """The payload of the next frame. Raises ``ProtocolError`` if it has another kind, and ``PeerRefused``
        for REFUSED. That may stop this node only if the other one ``is_known``: any program can send it."""
        found, payload = await frames.next()
        if found == PeerFrameKind.REFUSED:
            refusal = decode_refused(payload)
            raise self._owner.refused(refusal) if is_known else PeerRefused(refusal, by_peer=True)
        if found != kind:
            raise ProtocolError(f"a frame of kind {found} instead of kind {kind}")
        return payload
