"""Carries out the effects of a round. This code is separate from the driver so that it can be compiled, which
is not possible for modules with async code."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Final, Protocol

from quorate.primitives.wire.ids import NodeId
from quorate.shards.logs import log
from quorate.shards.replica.interfaces.effects import Effects, TracedCall
from quorate.shards.replica.interfaces.store import Syncer
from quorate.shards.runtime.process.faults import ErrorBoundary, faults


class PeerSender(Protocol):
    """The part of the multiplexer that sends to peers."""

    def send(self, name: str, sections: Sequence[tuple[int, bytes]]) -> None:
        """Sends sections to a peer."""

    def drop(self, name: str, reason: str) -> None:
        """Closes a peer's connection."""


class ClientSender(Protocol):
    """The part of the client server that sends to clients."""

    def send(self, connection: int, frames: Sequence[bytes]) -> None:
        """Sends whole frames to a client."""

    def finish(self, connection: int) -> None:
        """Closes a client's connection after its frames are sent."""


class EffectRunner:
    """Passes each effect of a round to the syncer, the peers and the clients."""

    __slots__ = ("_clients", "_create_spans", "_names", "_peers", "sync_requested")

    def __init__(
        self,
        peers: PeerSender,
        clients: ClientSender,
        names: Mapping[NodeId, str],
        create_spans: Callable[[Sequence[TracedCall]], object] | None = None,
    ) -> None:
        """``names`` maps node ids to names; its owner updates it as the cluster changes. ``create_spans``
        creates the tracing spans for traced calls."""
        self._create_spans: Final = create_spans
        self._peers: Final = peers
        self._clients: Final = clients
        self._names: Final = names
        self.sync_requested = 0
        """The last round for which a sync was requested."""

    def send(self, syncer: Syncer, effects: Effects) -> None:
        """Sends messages and requests the sync. The engine calls it in the middle of a round, too."""
        if effects.peers:
            for node, sections in effects.peers.items():
                self._peers.send(self._names.get(node, ""), sections)
        sync_round = effects.sync_round
        if sync_round is not None:
            self.sync_requested = sync_round
            syncer.request(sync_round)
            if effects.goes_on:
                syncer.begin()
        if effects.clients:
            for connection, frames in effects.clients.items():
                self._clients.send(connection, frames)

    def finish(self, syncer: Syncer, effects: Effects) -> None:
        """Carries out everything that is left at the end of a round."""
        self.send(syncer, effects)
        for connection in effects.close:
            self._clients.finish(connection)
        for node, reason in effects.bad_peers:
            self._peers.drop(self._names.get(node, ""), reason)
        for event in effects.news:
            log.info(event)
        for note in effects.notes:
            log.warning(note)
        if effects.traced and self._create_spans is not None:
            with ErrorBoundary("making spans"):  # The program's own tracer provider may raise.
                self._create_spans(effects.traced)
        for slow in effects.slow:
            log.warning("slow call", **slow)
        for alarm in effects.alarms:
            faults.log(*alarm.split("\n", 1))
