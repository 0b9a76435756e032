"""What the groups of a node do when other nodes come, go, fall silent or speak again."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final, Protocol

from quorate.primitives.errors import Code
from quorate.primitives.wire.ids import SYSTEM_GROUP, GroupId, NodeId
from quorate.primitives.wire.records import encode_answer
from quorate.shards.engine.presence import Presence
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.group.groups import Groups
from quorate.shards.replica.interfaces.requests import Origin
from quorate.shards.replica.system.levels import Levels

_LOST: Final = encode_answer(Code.LOST, 0)


class Forwarded(Protocol):
    """The requests that were forwarded to other nodes."""

    def peer_up(self, node: NodeId, boot_id: bytes, levels: Levels) -> None:
        """From now on the node gets some."""

    def peer_down(self, node: NodeId) -> list[Origin]:
        """Returns the origins of those that the node has not answered."""

    def peer_silent(self, node: NodeId) -> list[Origin]:
        """Does the same. The node gets none until it speaks again."""

    def peer_heard(self, node: NodeId) -> None:
        """It speaks again."""


class Leaderless(Protocol):
    """The groups that wait for a leader."""

    def nodes_changed(self) -> None:
        """Other nodes may have to stand for them now."""

    def add(self, driver: GroupDriver) -> None:
        """Adds a group."""

    def closed(self, group: GroupId) -> None:
        """A group does not wait any more."""


class PeerChanges:
    """Follows the nodes that this one is connected to."""

    __slots__ = (
        "_answer", "_connected", "_elections", "_forwarded", "_greet_later", "_groups", "_journal",
        "_presence",
    )

    def __init__(
        self, groups: Groups, up: Mapping[NodeId, bytes], forwarded: Forwarded, presence: Presence,
        elections: Leaderless, greet: Callable[[GroupId, NodeId], None],
        answer: Callable[[Origin, bytes], None], journal: Callable[..., None],
    ) -> None:
        """``greet`` lets a group at rest greet a node, and ``journal`` notes an event."""
        self._groups: Final = groups
        self._connected: Final = up
        self._forwarded: Final = forwarded
        self._presence: Final = presence
        self._elections: Final = elections
        self._greet_later: Final = greet
        self._answer: Final = answer
        self._journal: Final = journal

    def up(self, now_ms: int, node: NodeId, boot_id: bytes, levels: Levels) -> None:
        """A peer has connected. Wakes the groups led here that have a replica on it."""
        if self._connected.get(node, boot_id) != boot_id:
            self.down(now_ms, node)  # It has restarted, and leads nothing any more.
        if node not in self._connected:
            self._journal(now_ms, "connected", peer=int(node))
        self._forwarded.peer_up(node, boot_id, levels)
        self._presence.peer_up(node)
        self._elections.nodes_changed()
        for driver in self._groups.all.values():
            if driver.peer_up(node):
                self._greet(driver, node)

    def down(self, now_ms: int, node: NodeId) -> None:
        """A peer's connection is lost."""
        if node in self._connected:
            self._journal(now_ms, "disconnected", peer=int(node))
        self._answer_lost(self._forwarded.peer_down(node))
        self._presence.peer_down(node)
        self._elections.nodes_changed()
        for driver in self._groups.all.values():
            if driver.peer_down(node, self._presence.present):
                self._groups.touch(driver)

    def silent(self, node: NodeId) -> None:
        """A peer is connected, but says nothing. Wakes the groups that lose their leader or their quorum with
        it. Clients send again what was forwarded there."""
        self._answer_lost(self._forwarded.peer_silent(node))
        self._elections.nodes_changed()
        for driver in self._groups.all.values():
            if driver.peer_silent(node, self._presence.present):
                if driver.leads or driver.group == SYSTEM_GROUP:
                    self._groups.touch(driver)
                else:
                    self._elections.add(driver)

    def heard(self, node: NodeId) -> None:
        """A silent peer speaks again. Groups that it still leads follow it, and it is greeted for those led
        here."""
        self._forwarded.peer_heard(node)
        self._elections.nodes_changed()
        for driver in self._groups.all.values():
            if driver.peer_heard(node):
                self._elections.closed(driver.group)
                self._greet(driver, node)

    def _greet(self, driver: GroupDriver, node: NodeId) -> None:
        if driver.is_resting and driver.leads:
            self._greet_later(driver.group, node)
        elif not driver.is_resting or driver.applying.opened is not None:
            self._groups.touch(driver)

    def _answer_lost(self, origins: list[Origin]) -> None:
        """Answers the requests that were forwarded to a lost peer: their outcome is unknown."""
        for origin in origins:
            self._answer(origin, _LOST)
