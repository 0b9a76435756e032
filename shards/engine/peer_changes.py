"""What the groups of a node do when other nodes come, go, fall silent or speak again."""

from __future__ import annotations

from typing import Final

from quorate.primitives.errors import Code
from quorate.primitives.wire.ids import SYSTEM_GROUP, NodeId
from quorate.primitives.wire.records import encode_answer
from quorate.shards.engine.elections import Elections
from quorate.shards.engine.greetings import Greetings
from quorate.shards.engine.presence import Presence
from quorate.shards.engine.quiescence import Resting
from quorate.shards.replica.group.context import NodeContext
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.interfaces.requests import Origin
from quorate.shards.replica.system.levels import Levels
from quorate.shards.replica.telemetry.journal import Journal

_LOST: Final = encode_answer(Code.LOST, 0)


class PeerChanges:
    """Follows the nodes that this one is connected to."""

    def __init__(self, context: NodeContext, journal: Journal) -> None:
        self._groups: Final = context.groups
        self._connected: Final = context.connected_peers
        self._forwarding: Final = context.forwarding
        self._outbox: Final = context.outbox
        self._journal: Final = journal
        self.presence: Final = Presence(context)
        self.quiescence: Final = Resting(context, self.presence.present)
        self.elections: Final = Elections(context, self.presence.present)
        self.greetings: Final = Greetings(context.groups, self.quiescence.wake)

    def up(self, now_ms: int, node: NodeId, boot_id: bytes, levels: Levels) -> None:
        """A peer has connected. Wakes the groups led here that have a replica on it."""
        if self._connected.get(node, boot_id) != boot_id:
            self.down(now_ms, node)  # It has restarted, and leads nothing any more.
        if node not in self._connected:
            self._journal.add(now_ms, "connected", peer=int(node))
        self._forwarding.peer_up(node, boot_id, levels)
        self.presence.peer_up(node)
        self.elections.nodes_changed()
        for driver in self._groups.all.values():
            if driver.peer_up(node):
                self._greet(driver, node)

    def down(self, now_ms: int, node: NodeId) -> None:
        """A peer's connection is lost."""
        if node in self._connected:
            self._journal.add(now_ms, "disconnected", peer=int(node))
        self._answer_lost(self._forwarding.peer_down(node))
        self.presence.peer_down(node)
        self.elections.nodes_changed()
        for driver in self._groups.all.values():
            if driver.peer_down(node, self.presence.present):
                self._groups.touch(driver)

    def silent(self, node: NodeId) -> None:
        """A peer is connected, but says nothing. Wakes the groups that lose their leader or their quorum with
        it. Clients send again what was forwarded there."""
        self._answer_lost(self._forwarding.peer_silent(node))
        self.elections.nodes_changed()
        for driver in self._groups.all.values():
            if driver.peer_silent(node, self.presence.present):
                if driver.leads or driver.group == SYSTEM_GROUP:
                    self._groups.touch(driver)
                else:
                    self.elections.add(driver)

    def heard(self, node: NodeId) -> None:
        """A silent peer speaks again. Groups that it still leads follow it, and it is greeted for those led
        here."""
        self._forwarding.peer_heard(node)
        self.elections.nodes_changed()
        for driver in self._groups.all.values():
            if driver.peer_heard(node):
                self.elections.closed(driver.group)
                self._greet(driver, node)

    def _greet(self, driver: GroupDriver, node: NodeId) -> None:
        if driver.is_resting and driver.leads:
            self.greetings.add(driver.group, node)
        elif not driver.is_resting or driver.applying.opened is not None:
            self._groups.touch(driver)

    def _answer_lost(self, origins: list[Origin]) -> None:
        """Answers the requests that were forwarded to a lost peer: their outcome is unknown."""
        for origin in origins:
            self._outbox.answer(origin, _LOST)
