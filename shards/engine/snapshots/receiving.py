"""Receives snapshots, at a follower that is too far behind.

The parts arrive in order, and each round stores one. Their rows are stored under a new *epoch* (generation
number), which keeps them apart from the rows in use. Once all rows are there and their hash is right, one
write installs the snapshot: it makes the new epoch the valid one, sets the membership, the applied index and
the start of the log, and deletes the old rows. It also clears the log, unless the log contains the snapshot's
last entry. A crash leaves either the old state or the new one.

Sessions and stored answers are rows too, so they arrive with the rest. After the write the old replica is
halted, and a new one is loaded from the store, as at a start. The sender gets its reply when the write is
synced.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final, NamedTuple

import xxhash

from quorate.primitives.errors import ProtocolError
from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.raftgroup.membership import members_of
from quorate.raftgroup.types import HardState, Index, Membership, Message, ReplicaId, Term
from quorate.router.wire.status import Transfer
from quorate.shards.engine.context import NodeContext
from quorate.shards.engine.copying.pace import Pace
from quorate.shards.engine.snapshots.wire import (
    SNAPSHOT_VERSION,
    Part,
    Reply,
    ReplyStatus,
    decode_end,
    decode_head,
    decode_rows,
    encode_reply,
)
from quorate.shards.replica.group.group_driver import GroupDriver, SyncWait
from quorate.shards.replica.interfaces.effects import Priority
from quorate.shards.replica.interfaces.store import Batch, ReplicaIdentity, StoredGroups, StoredReplica
from quorate.shards.storage.store.store_writer import StoreWriter

PENDING_PARTS_MAX: Final = 256
PENDING_BYTES_MAX: Final = 8 << 20


class IncomingSnapshot:
    """One snapshot that is being received."""

    def __init__(
        self, group: GroupId, node: NodeId, message: Message, membership: Membership, epoch: int, now_ms: int
    ) -> None:
        """Starts receiving a snapshot. ``node`` is its sender, and ``message`` is the consensus message that
        came with its first part. The snapshot's rows are stored under the generation number ``epoch``, which
        keeps them apart from the replica's current rows. The replica must never have used that number."""
        self.group: Final = group
        self.node: Final = node
        self.replica: Final[ReplicaId] = message.receiver
        self.transfer: Final = message.context
        self.sender_term: Final[Term] = message.term
        self.index: Final[Index] = message.index
        self.term: Final[Term] = message.log_term
        self.membership: Final = membership
        self.epoch: Final = epoch
        self.last_part_ms = now_ms
        """When a part last arrived."""
        self.is_complete = False
        """Whether all rows are stored and their hash is right."""
        self.next_part = 1
        """The number of the next part to store. Part 0 is the snapshot's header, which has already been
        handled."""
        self._has_rows = False
        self._pending: deque[bytes] = deque()
        self._pending_bytes = 0
        self._hash: Final = xxhash.xxh3_128()
        self._rows = 0

    def matches(self, node: NodeId, message: Message) -> bool:
        """Whether a snapshot part that ``node`` sent with the consensus header ``message`` belongs to this
        snapshot, rather than to another transfer."""
        return (
            self.node == node
            and self.transfer == message.context
            and self.index == message.index
            and self.term == message.log_term
        )

    @property
    def has_parts(self) -> bool:
        """Whether parts have arrived that are not stored yet."""
        return bool(self._pending)

    def add(self, number: int, part: bytes, now_ms: int) -> bool:
        """Queues a received part of the snapshot until :meth:`store` writes it. ``number`` is the part's
        position in the snapshot. Returns False, and ignores the part, if it is not the next one in order."""
        if number != self.next_part + len(self._pending) or self.is_complete:
            return False
        if len(self._pending) >= PENDING_PARTS_MAX or self._pending_bytes > PENDING_BYTES_MAX:
            raise ProtocolError(f"too many unacknowledged parts of a snapshot of group {self.group}")
        self._pending.append(part)
        self._pending_bytes += len(part)
        self.last_part_ms = now_ms
        return True

    def store(self, batch: Batch) -> int:
        """Adds the rows of the next part to ``batch``. Returns the part's size. Raises :class:`ProtocolError`
        if the part is malformed or the hash of all rows is wrong."""
        part = self._pending.popleft()
        self._pending_bytes -= len(part)
        if not self._has_rows:
            self._has_rows = True
            batch.use_epoch(self.group, self.epoch)
        if part[0] == Part.ROWS:
            self._hash.update(part[1:])
            for key, value in decode_rows(part):
                batch.put_state(self.group, self.epoch, key, value)
                self._rows += 1
        elif part[0] == Part.END:
            if decode_end(part) != (self._rows, self._hash.digest()):
                raise ProtocolError(f"the snapshot of group {self.group} does not match its hash")
            self.is_complete = True
        else:
            raise ProtocolError("a second head of a snapshot")
        self.next_part += 1
        return len(part)

    def delete(self, batch: Batch) -> None:
        """Adds to ``batch`` the deletion of all rows of this snapshot that were stored so far. Call it when
        the snapshot is abandoned."""
        if self._has_rows:
            batch.drop_state(self.group, self.epoch)


Reopen = Callable[[StoredReplica, GroupDriver], GroupDriver]
"""A function that reloads a replica from the store. It takes the stored replica and its previous driver, and
returns the new driver."""


class _Installation(NamedTuple):
    """A snapshot that is being installed. The write that replaces the replica's state has already been handed
    to the store."""

    round_number: int
    snapshot: IncomingSnapshot
    stored: StoredReplica
    previous: GroupDriver


class SnapshotReceiver:
    """Receives, stores and installs the snapshots that leaders send to this node."""

    def __init__(
        self, context: NodeContext, *, store: StoredGroups, writer: StoreWriter, reopen: Reopen
    ) -> None:
        self._groups: Final = context.groups.all
        self._send: Final = context.outbox.peer
        self._log_warning: Final = context.outbox.log_warning
        self._settings: Final = context.settings
        self._store: Final = store
        self._writer: Final = writer
        self._reopen: Final = reopen
        self._receiving: dict[GroupId, IncomingSnapshot] = {}
        self._abandoned: list[IncomingSnapshot] = []
        """Snapshots whose rows are to be deleted."""
        self._epochs: dict[GroupId, int] = {}
        """For each group, the highest generation number under which its replica has stored rows. Each
        incoming snapshot gets the next number."""
        self._unwritten_installs: dict[GroupId, _Installation] = {}
        self._unsynced_installs: list[_Installation] = []
        self._pace: Final = Pace(self._settings.snapshot_bytes_a_second)
        self.installed = 0
        """The number of snapshots that this node has installed since it started."""

    @property
    def is_idle(self) -> bool:
        """Whether no snapshot is being received, and no rows of an abandoned snapshot remain to be
        deleted."""
        return not (self._receiving or self._abandoned)

    def receiving_voter_groups(self) -> list[GroupId]:
        """Returns the groups whose replica on this node is a voter and is receiving a snapshot."""
        return sorted(group for group in self._receiving if self._groups[group].replica.is_voter)

    @property
    def _has_parts(self) -> bool:
        """Whether any received part of a snapshot is not written to the store yet."""
        return any(snapshot.has_parts for snapshot in self._receiving.values())

    def wake_in_ms(self, now_ms: int) -> int:
        """Returns the milliseconds until the incoming snapshots next need a round of the engine, if no
        message arrives earlier."""
        if self._abandoned or any(snapshot.is_complete for snapshot in self._receiving.values()):
            return 0
        return self._pace.wait_ms(now_ms) if self._has_parts else self._settings.snapshot_silence_ms

    def describe(self, group: GroupId) -> list[Transfer]:
        """Returns the node status entry for the snapshot that ``group`` is receiving, as a list. The list is
        empty if the group is receiving none."""
        snapshot = self._receiving.get(group)
        if snapshot is None:
            return []
        return [{"from": snapshot.node, "index": snapshot.index, "parts": snapshot.next_part}]

    def on_replica_opened(self, stored: StoredReplica) -> None:
        """Notes the highest epoch (generation number of stored rows) that a newly created or loaded replica
        has used, so that its next snapshot gets an unused epoch."""
        self._epochs[stored.identity.group] = max(stored.epoch, stored.epoch_used)

    def on_replica_closed(self, group: GroupId) -> None:
        """Forgets the incoming snapshots of a destroyed replica. Their rows are deleted with the replica."""
        self._epochs.pop(group, None)
        self._receiving.pop(group, None)
        self._unwritten_installs.pop(group, None)
        self._abandoned = [entry for entry in self._abandoned if entry.group != group]
        self._unsynced_installs = [
            entry for entry in self._unsynced_installs if entry.snapshot.group != group
        ]

    def delete_leftover_rows(self, replicas: list[StoredReplica]) -> None:
        """Deletes the rows of snapshots that were received but not installed before a restart. Call it at
        startup."""
        batch = self._writer.batch()
        for stored in replicas:
            for epoch in range(stored.epoch + 1, stored.epoch_used + 1):
                batch.drop_state(stored.identity.group, epoch)
        self._writer.write(batch, [])

    def on_part(self, now_ms: int, node: NodeId, driver: GroupDriver, message: Message, part: bytes) -> None:
        """Handles a part of a snapshot from ``node``: queues it for storing, starts a new snapshot, or tells
        the sender why the part is not needed. The replica has already accepted the part's consensus
        ``message``. Raises :class:`ProtocolError`."""
        group, number = driver.group, message.hint
        if message.term < driver.replica.term or driver.is_halted:
            return
        snapshot = self._receiving.get(group)
        if snapshot is not None and snapshot.matches(node, message):
            if not snapshot.add(number, part, now_ms):
                self._reply(message, node, group, ReplyStatus.IN_PROGRESS, snapshot.next_part)
        elif message.index <= driver.replica.commit:
            self._reply(message, node, group, ReplyStatus.INSTALLED)
        elif number:
            self._reply(message, node, group, ReplyStatus.UNKNOWN)
        elif snapshot is None or snapshot.sender_term <= message.term:
            self._begin(now_ms, node, driver, message, part)

    def _begin(self, now_ms: int, node: NodeId, driver: GroupDriver, message: Message, part: bytes) -> None:
        """Starts receiving a snapshot, given its first part, or tells the sender why it is refused."""
        group = driver.group
        self.abandon(group)
        version, membership = decode_head(part)
        if version != SNAPSHOT_VERSION:
            text = (
                f"it has version {version}, and the release that runs here reads version {SNAPSHOT_VERSION};"
                " run one release on all nodes"
            )
            self._log_warning(f"refused a snapshot of group {group}: {text}")
            self._reply(message, node, group, ReplyStatus.REFUSED, text=text)
        elif message.receiver not in members_of(membership):
            text = f"replica {message.receiver} is no member of the group in this snapshot"
            self._reply(message, node, group, ReplyStatus.REFUSED, text=text)
        elif len(self._receiving) >= self._settings.snapshots_received_max:
            self._reply(message, node, group, ReplyStatus.BUSY)
        else:
            self._epochs[group] += 1
            self._receiving[group] = IncomingSnapshot(
                group, node, message, membership, epoch=self._epochs[group], now_ms=now_ms
            )
            self._reply(message, node, group, ReplyStatus.IN_PROGRESS, 1)

    def _reply(
        self, message: Message, node: NodeId, group: GroupId, status: int, number: int = 0, text: str = ""
    ) -> None:
        reply = Reply(
            group, replica=message.receiver, transfer=message.context, taken=status, number=number, text=text
        )
        self._send(node, Priority.LOG, encode_reply(reply))

    def _report_to_sender(
        self, snapshot: IncomingSnapshot, status: int, number: int = 0, text: str = ""
    ) -> None:
        reply = Reply(snapshot.group, snapshot.replica, snapshot.transfer, status, number, text=text)
        self._send(snapshot.node, Priority.LOG, encode_reply(reply))

    def abandon(self, group: GroupId) -> None:
        """Gives up the snapshot that a group is receiving, if any. The next round deletes its rows."""
        snapshot = self._receiving.pop(group, None)
        if snapshot is not None:
            self._abandoned.append(snapshot)

    def tick(self, now_ms: int) -> None:
        """Abandons the snapshots whose sender has sent no part for too long."""
        for group, snapshot in list(self._receiving.items()):
            if now_ms - snapshot.last_part_ms > 2 * self._settings.snapshot_silence_ms:
                self.abandon(group)

    def run_round(self, now_ms: int) -> None:
        """Stores one part of a snapshot or installs one snapshot, and deletes the rows of abandoned
        snapshots."""
        if self._receiving:
            self._advance(now_ms)
        if self._abandoned and not self._writer.is_stalled:
            batch = self._writer.batch()
            for snapshot in self._abandoned:
                snapshot.delete(batch)
            self._abandoned.clear()
            self._writer.write(batch, [])
        if self._unwritten_installs and not self._writer.is_stalled:
            self.reopen_installed()

    def _advance(self, now_ms: int) -> None:
        """Writes one received part of a snapshot to the store if the rate limit allows, or installs one
        complete snapshot. The groups that receive snapshots take turns."""
        is_due = not self._pace.wait_ms(now_ms)
        for group, snapshot in list(self._receiving.items()):
            if snapshot.index <= self._groups[group].replica.commit:
                self._report_to_sender(snapshot, ReplyStatus.INSTALLED)
                self.abandon(group)
            elif snapshot.has_parts and is_due:
                self._receiving[group] = self._receiving.pop(group)
                batch = self._writer.batch()
                try:
                    self._pace.charge(now_ms, snapshot.store(batch))
                except ProtocolError as error:
                    self._report_to_sender(snapshot, ReplyStatus.REFUSED, text=str(error))
                    self.abandon(group)
                    return
                self._writer.write(batch, [])
                self._report_to_sender(snapshot, ReplyStatus.IN_PROGRESS, snapshot.next_part)
                break
            elif snapshot.is_complete:
                self._install(snapshot)
                break

    def _install(self, snapshot: IncomingSnapshot) -> None:
        """Installs a completely received snapshot, by one atomic write that makes its rows the replica's
        state and deletes the old rows."""
        group, index, term = snapshot.group, snapshot.index, snapshot.term
        previous = self._groups[group]
        del self._receiving[group]
        # A leader needs no snapshot: it has every committed entry, even if its commit index lags.
        if previous.leads:
            self._abandoned.append(snapshot)
            return
        replica = previous.replica
        log = self._store.log(group)
        keep_log = log.first_index() - 1 <= index <= log.last_index() and log.term(index) == term
        stored = StoredReplica(
            identity=ReplicaIdentity(group, replica.id),
            membership=snapshot.membership,
            hard_state=HardState(replica.term, replica.vote, index),
            applied=index,
            epoch=snapshot.epoch,
            epoch_used=snapshot.epoch,
        )
        batch = self._writer.batch()
        for epoch in range(previous.epoch, snapshot.epoch):  # Includes abandoned snapshots' epochs.
            batch.drop_state(group, epoch)
        batch.switch(stored)
        batch.cut_log(group, index, term, keep=keep_log)
        previous.halt()
        round_number = self._writer.next_round
        # The writer requests a sync only for a write that a group waits for.
        self._writer.write(batch, [SyncWait(previous, (), Term(0), Index(0))])
        self._unwritten_installs[group] = _Installation(round_number, snapshot, stored, previous)

    def reopen_installed(self) -> None:
        """Reopens each replica whose snapshot has now been installed in the store. Call it before anything
        else uses these replicas."""
        for group, installation in list(self._unwritten_installs.items()) if self._unwritten_installs else ():
            if installation.round_number <= self._writer.written:
                del self._unwritten_installs[group]
                self._reopen(installation.stored, installation.previous)
                self._unsynced_installs.append(installation)

    def on_synced(self) -> None:
        """Tells the sender of each installed snapshot that the snapshot is now durable. Call it after each
        sync of the store."""
        if not self._unsynced_installs:
            return
        waiting = [
            pending for pending in self._unsynced_installs if pending.round_number > self._writer.synced_round
        ]
        for installation in self._unsynced_installs:
            if installation.round_number <= self._writer.synced_round:
                stored, snapshot = installation.stored, installation.snapshot
                self._groups[snapshot.group].replica.on_synced(stored.hard_state.term, stored.applied)
                self.installed += 1
                self._report_to_sender(snapshot, ReplyStatus.INSTALLED)
        self._unsynced_installs = waiting
