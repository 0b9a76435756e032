"""All snapshot transfers of one node, as the engine sees them."""

from __future__ import annotations

from collections.abc import Set
from typing import Final

from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.raftgroup.types import Message
from quorate.router.wire.status import Transfer
from quorate.shards.engine.context import NodeContext
from quorate.shards.engine.snapshots.backups import Backups
from quorate.shards.engine.snapshots.receiving import Reopen, SnapshotReceiver
from quorate.shards.engine.snapshots.sending import SnapshotSender
from quorate.shards.engine.snapshots.wire import Reply
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.interfaces.store import StoredGroups, StoredReplica
from quorate.shards.storage.store.store_writer import StoreWriter

_NONE: Final[Set[GroupId]] = frozenset()


class Snapshots:
    """The node's sender and receiver of snapshots, and what clients read for backups."""

    def __init__(
        self, context: NodeContext, *, store: StoredGroups, writer: StoreWriter, reopen: Reopen,
    ) -> None:
        self._sender: Final = SnapshotSender(context, store)
        self._receiver: Final = SnapshotReceiver(context, store=store, writer=writer, reopen=reopen)
        self.backups: Final = Backups(context.groups, context.settings, store)

    @property
    def sent(self) -> int:
        """Snapshots that followers have installed from here, since the start."""
        return self._sender.sent

    @property
    def installed(self) -> int:
        """Snapshots installed here since the start."""
        return self._receiver.installed

    @property
    def is_idle(self) -> bool:
        """Whether there is no transfer, and nothing left to delete."""
        return self._sender.is_idle and self._receiver.is_idle and self.backups.is_idle

    def awaited(self) -> Set[GroupId]:
        """The groups of which a snapshot will be taken as soon as their applied state is written."""
        if self.is_idle:
            return _NONE
        return self._sender.awaited | self.backups.awaited

    def catching_up(self) -> list[GroupId]:
        """The groups that lack a voter until this node has received their snapshots."""
        return self._receiver.of_voters()

    def sends_to(self, node: NodeId) -> bool:
        """Whether the node is being sent a snapshot, or soon will be."""
        return self._sender.sends_to(node)

    def describe(self, group: GroupId) -> list[Transfer]:
        """A group's transfers and refused snapshots, for the status."""
        return [*self._sender.describe(group), *self._receiver.describe(group)]

    def opened(self, stored: StoredReplica) -> None:
        """A replica was created or loaded."""
        self._receiver.opened(stored)

    def closed(self, group: GroupId) -> None:
        """A replica is destroyed."""
        self._sender.closed(group)
        self._receiver.closed(group)
        self.backups.closed(group)

    def clean(self, replicas: list[StoredReplica]) -> None:
        """Deletes what an earlier process received and did not install. Called at the start."""
        self._receiver.clean(replicas)

    def peer_up(self, now_ms: int, node: NodeId, boot_id: bytes) -> None:
        """A peer is connected, perhaps again."""
        self._sender.peer_up(now_ms, node, boot_id)

    def on_part(self, now_ms: int, node: NodeId, driver: GroupDriver, message: Message, part: bytes) -> None:
        """A part arrived with ``message``, which the replica has accepted. Raises :class:`ProtocolError`."""
        self._receiver.on_part(now_ms, node, driver, message, part)

    def on_reply(self, now_ms: int, node: NodeId, reply: Reply) -> None:
        """The receiver of a snapshot has answered."""
        self._sender.on_reply(now_ms, node, reply)

    def tick(self, now_ms: int) -> None:
        """Finds followers that need a snapshot, and gives up transfers that make no progress."""
        self._sender.tick(now_ms)
        self._receiver.tick(now_ms)
        self.backups.tick(now_ms)

    def wake_in_ms(self, now_ms: int) -> int:
        """How long the next round can wait, if nothing arrives."""
        transfers_ms = min(self._receiver.wake_in_ms(now_ms), self._sender.wake_in_ms(now_ms))
        return min(transfers_ms, self.backups.wake_in_ms(now_ms))

    def round(self, now_ms: int) -> None:
        """Does a bounded part of the work. The store must accept writes."""
        self._sender.round(now_ms)
        self._receiver.round(now_ms)
        self.backups.round(now_ms)

    def take_over(self) -> None:
        """Replaces replicas whose new state is in the store by now. Must come before any other use of
        them."""
        self._receiver.take_over()

    def synced(self) -> None:
        """A sync is done: reports the installed snapshots that it made durable."""
        self._receiver.synced()
