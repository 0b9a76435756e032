"""Tells the groups of a node when a peer connects, disconnects, falls silent, is sidelined or returns."""

from __future__ import annotations

from collections.abc import Callable
from itertools import islice
from typing import Final

from quorate.primitives.errors import Code
from quorate.primitives.wire.ids import SYSTEM_GROUP, GroupId, NodeId
from quorate.primitives.wire.records import encode_answer
from quorate.shards.engine.context import NodeContext
from quorate.shards.engine.elections import Elections
from quorate.shards.engine.presence import Presence
from quorate.shards.engine.quiescence import Quiescence
from quorate.shards.engine.throttle import Throttle
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.group.groups import Groups
from quorate.shards.replica.interfaces.requests import Origin
from quorate.shards.replica.system.levels import Levels
from quorate.shards.replica.telemetry.journal import RecentEvents

_LOST: Final = encode_answer(Code.LOST, 0)


class Greetings:
    """Announces leaders to a node that has reconnected. It wakes the quiesced groups that this node leads, so
    that each sends that node a heartbeat.

    After a restart a node knows no leaders. If thousands of groups woke together, their heartbeats would
    arrive faster than the node can answer them. So only a limited number wake at once.
    """

    def __init__(self, groups: Groups, wake: Callable[[int, GroupDriver], None]) -> None:
        self._groups: Final = groups
        self._wake: Final = wake
        self._waiting: Final[dict[tuple[GroupId, NodeId], None]] = {}
        self._throttle: Final = Throttle()

    @property
    def is_idle(self) -> bool:
        """Whether all leader announcements to reconnected nodes have been sent and answered."""
        return not self._waiting and not self._throttle.running

    def add(self, group: GroupId, node: NodeId) -> None:
        """Queues a greeting: a heartbeat that tells ``node`` who leads ``group``."""
        self._waiting[group, node] = None

    def on_replica_closed(self, group: GroupId) -> None:
        """Handles the destruction of this node's replica of a group. The group no longer counts toward the
        limit of concurrent leader announcements."""
        self._throttle.running.pop(group, None)

    def round(self, now_ms: int) -> None:
        """Sends queued heartbeats that tell reconnected nodes who leads each group, as many as the throttle
        allows."""
        capacity = self._throttle.release_finished(now_ms)
        for group, node in list(islice(self._waiting, capacity)):
            del self._waiting[group, node]
            driver = self._groups.all.get(group)
            if driver is not None and driver.leads:
                self._wake(now_ms, driver)
                driver.leadership.greet(node)
                self._groups.touch(driver)
                self._throttle.begin(now_ms, driver, node)


class PeerChanges:
    """Updates this node's groups, elections and forwarded requests when a peer comes or goes."""

    def __init__(self, context: NodeContext, journal: RecentEvents) -> None:
        self._groups: Final = context.groups
        self._connected: Final = context.connected_peers
        self._forwarding: Final = context.forwarding
        self._outbox: Final = context.outbox
        self._journal: Final = journal
        self.presence: Final = Presence(context)
        self.quiescence: Final = Quiescence(context, self.presence.present)
        self.elections: Final = Elections(context, self.presence.present)
        self.greetings: Final = Greetings(context.groups, self.quiescence.wake)

    def on_peer_up(self, now_ms: int, node: NodeId, boot_id: bytes, levels: Levels) -> None:
        """Handles a peer that has connected. Wakes the groups that this node leads and that have a replica on
        the peer."""
        if self._connected.get(node, boot_id) != boot_id:
            self.on_peer_down(now_ms, node)  # The peer has restarted, and leads nothing any more.
        if node not in self._connected:
            self._journal.add(now_ms, "connected", peer=int(node))
        self._forwarding.peer_up(node, boot_id, levels)
        self.presence.peer_up(node)
        self._on_peer_returned(node)

    def on_peer_sidelined(self, node: NodeId, is_sidelined: bool) -> None:
        """Records whether a peer has left its groups because its disk hangs. No election is started here,
        since the peer's replicas resign on their own."""
        if not self._forwarding.set_peer_sidelined(node, is_sidelined):
            return
        self.presence.update(node)
        if is_sidelined:
            self.elections.on_nodes_changed()
        else:
            self._on_peer_returned(node)

    def _on_peer_returned(self, node: NodeId) -> None:
        self.elections.on_nodes_changed()
        for driver in self._groups.all.values():
            if driver.peer_up(node):
                self._greet(driver, node)

    def on_peer_down(self, now_ms: int, node: NodeId) -> None:
        """Handles a lost connection to a peer: fails the requests forwarded to it, and wakes the affected
        groups."""
        if node in self._connected:
            self._journal.add(now_ms, "disconnected", peer=int(node))
        self._answer_lost(self._forwarding.peer_down(node))
        self.presence.peer_down(node)
        self.elections.on_nodes_changed()
        for driver in self._groups.all.values():
            if driver.peer_down(node, self.presence.present):
                self._groups.touch(driver)

    def on_peer_silent(self, node: NodeId) -> None:
        """Handles a peer that is connected but has stopped sending. Groups that thereby lose their leader or
        their quorum are woken, or queued for an election. Requests that were forwarded to it fail, so that
        clients retry them."""
        self._answer_lost(self._forwarding.on_peer_silent(node))
        self.elections.on_nodes_changed()
        for driver in self._groups.all.values():
            if driver.on_peer_silent(node, self.presence.present):
                if driver.leads or driver.group == SYSTEM_GROUP:
                    self._groups.touch(driver)
                else:
                    self.elections.add(driver)

    def on_peer_heard(self, node: NodeId) -> None:
        """Handles a silent peer that has started to send again. If the peer still leads a group, the local
        replica follows it again. If this node leads a group, it sends the peer a heartbeat."""
        self._forwarding.on_peer_heard(node)
        self.elections.on_nodes_changed()
        for driver in self._groups.all.values():
            if driver.on_peer_heard(node):
                self.elections.discard_group(driver.group)
                self._greet(driver, node)

    def _greet(self, driver: GroupDriver, node: NodeId) -> None:
        if driver.is_quiesced and driver.leads:
            self.greetings.add(driver.group, node)
        elif not driver.is_quiesced or driver.applying.opened is not None:
            self._groups.touch(driver)

    def _answer_lost(self, origins: list[Origin]) -> None:
        """Answers the requests that were forwarded to a lost peer: their outcome is unknown."""
        for origin in origins:
            self._outbox.answer(origin, _LOST)
