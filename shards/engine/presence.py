"""Tracks which peers are alive. Failure detection runs between nodes, so quiesced groups need no heartbeats
of their own.

Each node tells its peers several times a second that it is alive, whatever its groups do. A peer counts as
failed if its connection is lost, it has restarted, or it is silent for an election timeout. The groups that
it led then wake and elect another leader.

A node that is short of disk space says so after each sign of life. Leaders use these reports to refuse new
data before the disks of a group's majority are completely full.
"""

from __future__ import annotations

from typing import Final

from quorate.primitives.wire.ids import SYSTEM_GROUP, NodeId
from quorate.raftgroup.types import Config, Index, Message, MessageKind, ReplicaId, Term
from quorate.shards.engine.context import NodeContext
from quorate.shards.replica.interfaces.effects import Priority
from quorate.shards.replica.interfaces.surroundings import Shortage
from quorate.shards.replica.messages.wire import SectionKind, encode_heartbeat, encode_section

SIGN_OF_LIFE: Final = encode_section(SectionKind.HEARTBEATS, b"")
"""The message by which a node shows that it is alive: an empty HEARTBEATS section."""
NO_REPLICA: Final = ReplicaId(0)
"""A reserved replica id. A heartbeat to this id reports the sender's shortage of disk space in ``hint``."""


def _encode_shortage_report(shortage: int) -> bytes:
    heartbeat = Message(MessageKind.HEARTBEAT, NO_REPLICA, NO_REPLICA, Term(0), hint=Index(shortage))
    return encode_section(SectionKind.HEARTBEATS, encode_heartbeat(SYSTEM_GROUP, heartbeat))


class Presence:
    """Tracks which peers are present: they are connected, have sent something recently, and have not left
    their groups because of a hung disk (``hung_disks.py``)."""

    def __init__(self, context: NodeContext) -> None:
        self._connected: Final = context.connected_peers
        self._working_peers: Final = context.working_peers
        self._send: Final = context.outbox.peer
        self._disk: Final = context.disk
        self._config = context.settings.raft
        self.present: Final = context.present
        """This node, and the peers that are connected and neither silent nor sidelined."""
        self._silent_ticks: Final[dict[NodeId, int]] = {}
        """The ticks since the last message from each connected peer. Only peers that have sent
        ``SIGN_OF_LIFE`` are tracked."""
        self._silent: Final[set[NodeId]] = set()
        self._ticks_since_sent = 0

    def set_timeouts(self, config: Config) -> None:
        """Sets a new election timeout and heartbeat interval. Also resets the timers that measure how long
        each peer has been silent."""
        self._config = config
        self._silent_ticks.update(dict.fromkeys(self._silent_ticks, 0))

    def peer_up(self, node: NodeId) -> None:
        """Notes that a peer has connected, and resets the tracking of its silence."""
        self._silent.discard(node)
        self._silent_ticks.pop(node, None)
        self.update(node)

    def update(self, node: NodeId) -> None:
        """Adds a peer to :attr:`present` if it is connected, is not silent, and has a working disk. Otherwise
        removes it."""
        if node in self._working_peers and node not in self._silent:
            self.present.add(node)
        else:
            self.present.discard(node)

    def peer_down(self, node: NodeId) -> None:
        """Notes that the connection to a peer is lost, and forgets its silence and its disk shortage."""
        self.present.discard(node)
        self._silent_ticks.pop(node, None)
        self._disk.peer_shortages.pop(node, None)

    def note_message(self, node: NodeId) -> bool:
        """Notes that a message came from a connected peer. Returns True if the peer had counted as failed
        until now, because it had sent nothing for an election timeout."""
        if node in self._silent_ticks:
            self._silent_ticks[node] = 0
            if node in self._silent:
                self._silent.discard(node)
                self.update(node)
                return True
        return False

    def on_sign_of_life(self, node: NodeId) -> None:
        """Handles ``SIGN_OF_LIFE``, the periodic message by which a peer shows that it is running. From now
        on, the peer counts as failed if it sends nothing for an election timeout."""
        self._silent_ticks[node] = 0
        self._disk.peer_shortages.pop(node, None)  # A peer that still lacks space reports that next.

    def on_shortage_report(self, node: NodeId, report: Message) -> None:
        """Records that a peer is short of disk space. ``report`` is a heartbeat message to the reserved
        replica id :data:`NO_REPLICA`, and its field ``hint`` says how severe the shortage is."""
        self._disk.peer_shortages[node] = Shortage.LOW if report.hint == Shortage.LOW else Shortage.SEVERE

    def tick(self, ticks: int) -> list[NodeId]:
        """Advances the time by ``ticks``, and tells all peers once per heartbeat interval that this node is
        alive. Returns the peers that newly count as failed, because they have sent nothing for an election
        timeout."""
        config = self._config
        self._ticks_since_sent += ticks
        if config.quiesces and self._ticks_since_sent >= config.heartbeat_ticks:
            self._ticks_since_sent = 0
            for node in self._connected:
                self._send(node, Priority.CONTROL, SIGN_OF_LIFE)
                if self._disk.shortage:
                    self._send(node, Priority.CONTROL, _encode_shortage_report(self._disk.shortage))
        newly_silent: list[NodeId] = []
        for node, silent_ticks in self._silent_ticks.items():
            self._silent_ticks[node] = silent_ticks + ticks
            if silent_ticks + ticks >= config.election_ticks and node not in self._silent:
                self._silent.add(node)
                self.update(node)
                newly_silent.append(node)
        return newly_silent
