"""Receives peers' messages. Consensus messages go to their groups, and all others to their handlers."""

from __future__ import annotations

from typing import Final

from quorate.primitives.levels import LEVEL_MIN
from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.raftgroup.types import Message, MessageKind
from quorate.shards.engine.context import NodeContext
from quorate.shards.engine.dispatch import Dispatch
from quorate.shards.engine.hung_disks import LAG_REPORT_REPLICA, HungDisks
from quorate.shards.engine.presence import NO_REPLICA, Presence
from quorate.shards.engine.snapshots.snapshots import Snapshots
from quorate.shards.engine.snapshots.wire import decode_reply, decode_snapshot
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.interfaces.surroundings import RandomSource, Shortage
from quorate.shards.replica.messages.wire import (
    SECTION_HEADER_BYTES,
    SectionKind,
    decode_heartbeats,
    decode_raft_at,
    section_end,
)
from quorate.shards.storage.migrations.old_entries import begins_with_old_entry


class PeerSections:
    """Splits each frame from a peer into its sections, and passes each section to its handler."""

    def __init__(
        self,
        context: NodeContext,
        *,
        presence: Presence,
        hung_disks: HungDisks,
        snapshots: Snapshots,
        dispatch: Dispatch,
        random: RandomSource,
    ) -> None:
        self._lost_ppm: Final = context.settings.lost_ppm
        self._random: Final = random
        self._groups: Final = context.groups
        self._disk: Final = context.disk
        self._presence: Final = presence
        self._hung_disks: Final = hung_disks
        self._forwarding: Final = context.forwarding
        self._snapshots: Final = snapshots
        self._dispatch: Final = dispatch
        self._alarm: Final = context.outbox.alarm
        self._senders_of_old_entries: Final[set[tuple[NodeId, GroupId]]] = set()

    def take(self, now_ms: int, node: NodeId, payload: bytes) -> None:
        """Handles all sections of a peer's frame. Raises ProtocolError or ValueError if it violates the
        protocol."""
        offset = 0
        while offset < len(payload):
            begin, kind, end = offset + SECTION_HEADER_BYTES, payload[offset], section_end(payload, offset)
            if kind == SectionKind.RAFT:
                group, message = decode_raft_at(payload, begin, end)
                self._deliver_to_replica(node, group, message)
            else:
                self._dispatch_section(now_ms, node, kind, payload[begin:end])
            offset = end

    def _dispatch_section(self, now_ms: int, node: NodeId, kind: int, payload: bytes) -> None:
        if kind == SectionKind.HEARTBEATS:
            if not payload:
                self._presence.on_sign_of_life(node)
            for group, message in decode_heartbeats(payload):
                if message.receiver == NO_REPLICA:
                    self._presence.on_shortage_report(node, message)
                elif message.receiver == LAG_REPORT_REPLICA:
                    self._hung_disks.on_lag_report(node, message)
                else:
                    self._deliver_to_replica(node, group, message)
        elif kind == SectionKind.SNAPSHOT:
            self._on_snapshot_part(now_ms, node, payload)
        elif kind == SectionKind.SNAPSHOT_REPLY:
            self._snapshots.sender.on_reply(now_ms, node, decode_reply(payload))
        else:
            self._dispatch.on_section(now_ms, node, kind, payload)

    def _deliver_to_replica(self, node: NodeId, group: GroupId, message: Message) -> None:
        driver = self._groups.all.get(group)
        if driver is not None and message.receiver == driver.replica.id:
            if driver.is_sidelined:
                if message.kind in (MessageKind.APPEND, MessageKind.HEARTBEAT):
                    self._forwarding.leaders[group] = node
                return
            if self._disk.shortage and self._lacks_space_for(driver, message):
                return
            entries = message.entries
            if entries and driver.applying.level < LEVEL_MIN and begins_with_old_entry(entries):
                self._report_old_entries(node, group)
                return
            if self._lost_ppm and self._random.randrange(0, 1_000_000) < self._lost_ppm:
                return
            nodes = driver.leadership.nodes
            if message.sender not in nodes:  # The sender is newer than this node's state of group 0.
                nodes[message.sender] = node
            if driver.step(message) or driver.is_quiesced:
                self._groups.active[group] = driver

    def _report_old_entries(self, node: NodeId, group: GroupId) -> None:
        """The replica waits for a leader that has cut these entries, and sends a snapshot instead."""
        if (node, group) not in self._senders_of_old_entries:
            self._senders_of_old_entries.add((node, group))
            self._alarm(
                f"group {group}: node {node} sends log entries that only release 1.3 can apply, so this "
                "replica cannot catch up: upgrade that node"
            )

    def _lacks_space_for(self, driver: GroupDriver, message: Message) -> bool:
        """Whether to drop a consensus message because this node's disk is short of space.

        During any shortage, a request to take over the leadership is dropped. Log entries are dropped in a
        severe shortage, which is safe since the leader sends them again. But if this node leads the group, it
        accepts entries of its own term: it cannot transfer the leadership before they are in its log.
        """
        if message.entries:
            is_own_term = driver.leads and message.term == driver.replica.term
            return self._disk.shortage == Shortage.SEVERE and not is_own_term
        return message.kind == MessageKind.TIMEOUT_NOW

    def _on_snapshot_part(self, now_ms: int, node: NodeId, payload: bytes) -> None:
        if self._disk.shortage:
            return  # The sender tries again later.
        group, message, part = decode_snapshot(payload)
        driver = self._groups.all.get(group)
        if driver is not None and message.receiver == driver.replica.id and not driver.is_sidelined:
            driver.leadership.nodes.setdefault(message.sender, node)
            driver.step(message)
            self._groups.active[group] = driver
            self._snapshots.receiver.on_part(now_ms, node, driver, message, part)
