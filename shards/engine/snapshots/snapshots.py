"""The engine's single interface to all snapshot transfers of one node."""

from __future__ import annotations

from collections.abc import Set
from typing import Final

from quorate.primitives.wire.ids import GroupId
from quorate.router.wire.status import Transfer
from quorate.shards.engine.context import NodeContext
from quorate.shards.engine.copying.incoming import IncomingCopies
from quorate.shards.engine.copying.outgoing import OutgoingCopies
from quorate.shards.engine.snapshots.backups import Backups
from quorate.shards.engine.snapshots.receiving import Reopen, SnapshotReceiver
from quorate.shards.engine.snapshots.sending import SnapshotSender
from quorate.shards.replica.interfaces.store import Store
from quorate.shards.storage.store.store_writer import StoreWriter

_NO_GROUPS: Final[Set[GroupId]] = frozenset()


class Snapshots:
    """Holds the node's snapshot sender, snapshot receiver and backup transfers. It also holds the
    reservations of disk space on receiving nodes, which both snapshots and slot moves need."""

    def __init__(self, context: NodeContext, *, store: Store, writer: StoreWriter, reopen: Reopen) -> None:
        self.receiver: Final = SnapshotReceiver(context, store=store, writer=writer, reopen=reopen)
        self.incoming_copies: Final = IncomingCopies(context, abandon_snapshot=self.receiver.abandon)
        self.outgoing_copies: Final = OutgoingCopies(context, store, self.incoming_copies)
        self.sender: Final = SnapshotSender(context, store, self.outgoing_copies)
        self.backups: Final = Backups(context.groups, context.settings, store)

    @property
    def is_idle(self) -> bool:
        """Whether no snapshot or backup needs work now, and no rows of an abandoned snapshot remain to be
        deleted."""
        return (
            self.sender.is_idle
            and self.receiver.is_idle
            and self.backups.is_idle
            and self.outgoing_copies.is_idle
        )

    def groups_to_flush(self) -> Set[GroupId]:
        """Returns the groups that must be flushed now, because an outgoing snapshot or a backup is waiting to
        read their state from the store."""
        if self.is_idle:
            return _NO_GROUPS
        return self.sender.groups_to_flush | self.backups.groups_to_flush

    def describe(self, group: GroupId) -> list[Transfer]:
        """Returns entries for the node's status: the group's outgoing and incoming snapshots, and the reasons
        why followers have refused snapshots."""
        return [*self.sender.describe(group), *self.receiver.describe(group)]

    def on_replica_closed(self, group: GroupId) -> None:
        """Ends all snapshot and backup transfers of a group whose replica on this node was destroyed."""
        self.sender.on_replica_closed(group)
        self.receiver.on_replica_closed(group)
        self.backups.on_replica_closed(group)

    def tick(self, now_ms: int) -> None:
        """Finds followers that need a snapshot, and gives up transfers that make no progress."""
        self.sender.tick(now_ms)
        self.receiver.tick(now_ms)
        self.backups.tick(now_ms)
        self.outgoing_copies.tick(now_ms)
        self.incoming_copies.tick(now_ms)

    def wake_in_ms(self, now_ms: int) -> int:
        """Returns the milliseconds until a snapshot or backup next needs a round of the engine, if no message
        arrives earlier."""
        transfers_ms = min(self.receiver.wake_in_ms(now_ms), self.sender.wake_in_ms(now_ms))
        if not self.outgoing_copies.is_idle:
            transfers_ms = min(transfers_ms, self.outgoing_copies.wake_in_ms(now_ms))
        return min(transfers_ms, self.backups.wake_in_ms(now_ms))

    def run_round(self, now_ms: int) -> None:
        """Does at most one step of each kind of work: measuring a group's size, sending a snapshot, receiving
        a snapshot, and making a backup. Call it only while the store accepts writes."""
        self.outgoing_copies.round(now_ms)
        self.sender.run_round(now_ms)
        self.receiver.run_round(now_ms)
        self.backups.round(now_ms)
