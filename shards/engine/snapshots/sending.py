"""Sends snapshots from a group's leader to its followers.

When a follower needs entries that the leader has already cut from its log, the leader flushes the group's
applied state to the store and opens a cursor on it. The cursor keeps showing that state, whatever is written
later. The state is sent in parts, on the low-priority bulk channel, and the parts of all transfers share one
limit of bytes a second. A round sends one part at most, so snapshots get less CPU time the busier a node is.

Only a bounded number of bytes is sent ahead of the receiver's acknowledgements. Unacknowledged parts stay in
memory and are sent again over a new connection; the receiver recognizes them by number. A transfer that makes
no progress is given up, which frees its cursor, and starts again later.

A large snapshot begins only once the follower has room for it (``shards/engine/copying/``).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from typing import Final

import xxhash

from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.raftgroup.types import Index, Membership, Message, MessageKind, ReplicaId, Term
from quorate.router.wire.status import Transfer
from quorate.shards.engine.context import NodeContext
from quorate.shards.engine.copying.outgoing import OutgoingCopies, OutgoingCopy
from quorate.shards.engine.copying.pace import Pace
from quorate.shards.engine.snapshots.wire import (
    Part,
    Reply,
    ReplyStatus,
    encode_end,
    encode_head,
    encode_rows,
    encode_snapshot,
)
from quorate.shards.replica.interfaces.effects import Priority
from quorate.shards.replica.interfaces.store import StateView, StoredGroups
from quorate.shards.replica.messages.outbox import Outbox

_Key = tuple[GroupId, ReplicaId]
_TRANSFER_MAX: Final = (1 << 64) - 1


class OutgoingSnapshot:
    """One snapshot on its way to a follower."""

    def __init__(
        self,
        group: GroupId,
        sender: ReplicaId,
        receiver: ReplicaId,
        at: tuple[NodeId, bytes],
        transfer: int,
        entry: tuple[Term, Index],
        membership: Membership,
        view: StateView,
        now_ms: int,
    ) -> None:
        """Prepares a snapshot for sending. ``entry`` is the term and index of the last log entry that the
        snapshot includes. ``view`` reads the group's rows as of that entry, and ``membership`` is the group's
        membership at that entry. ``at`` is the destination: the receiver's node and boot id. ``transfer`` is
        an id for this transfer that this node has never used before."""
        self.group: Final = group
        self.receiver: Final = receiver
        self.node, self.boot_id = at
        self.transfer: Final = transfer
        self.index: Final = entry[1]
        self.progress_ms = now_ms
        """When the receiver last acknowledged a part."""
        self.sent_bytes = 0
        self._sender: Final = sender
        self._term: Final = entry[0]
        self._head: bytes | None = encode_head(membership)
        self._row_iterator: Iterator[tuple[bytes, bytes]] | None = view.scan(b"", None)
        self._hash: Final = xxhash.xxh3_128()
        self._rows = 0
        self._next_part = 0
        self._window: deque[tuple[int, bytes]] = deque()
        """Parts that were sent and not acknowledged, with their numbers."""
        self._window_bytes = 0

    def may_send(self, window_bytes: int) -> bool:
        """Whether there is another part, and fewer than ``window_bytes`` are unacknowledged."""
        return self._row_iterator is not None and self._window_bytes < window_bytes

    def send(self, term: Term, part_bytes: int, outbox: Outbox) -> int:
        """Sends the next part of the snapshot, and returns the part's size, which exceeds ``part_bytes`` by
        at most one row. ``term`` is the sending leader's current term."""
        part = self._encode_next_part(part_bytes)
        self._window.append((self._next_part, part))
        self._window_bytes += len(part)
        self.sent_bytes += len(part)
        self._send(term, self._next_part, part, outbox)
        self._next_part += 1
        return len(part)

    def send_again(self, term: Term, outbox: Outbox) -> None:
        """Resends the unacknowledged parts after a reconnect, because the old connection may have lost
        them."""
        for number, part in self._window:
            self._send(term, number, part, outbox)

    def on_acknowledged(self, number: int, now_ms: int) -> None:
        """Handles the receiver's acknowledgement that it has stored all parts before part ``number``. Frees
        the copies of these parts that were kept for resending."""
        window = self._window
        while window and window[0][0] < number:
            self._window_bytes -= len(window.popleft()[1])
            self.progress_ms = now_ms

    def _send(self, term: Term, number: int, part: bytes, outbox: Outbox) -> None:
        message = Message(
            MessageKind.SNAPSHOT,
            self._sender,
            self.receiver,
            term,
            index=self.index,
            log_term=self._term,
            context=self.transfer,
            hint=Index(number),
        )
        outbox.peer(self.node, Priority.BULK, encode_snapshot(self.group, message, part))

    def _encode_next_part(self, part_bytes: int) -> bytes:
        if self._head is not None:
            head, self._head = self._head, None
            return head
        body, rows = encode_rows(self._row_iterator or (), part_bytes)
        if not rows:
            self._row_iterator = None  # Frees the cursor.
            return encode_end(self._rows, self._hash.digest())
        self._hash.update(body)
        self._rows += rows
        return bytes((Part.ROWS,)) + body


class SnapshotSender:
    """Sends snapshots to the followers of all groups that this node leads."""

    def __init__(self, context: NodeContext, store: StoredGroups, outgoing_copies: OutgoingCopies) -> None:
        self._groups: Final = context.groups
        self._working_peers: Final = context.working_peers
        self._outbox: Final = context.outbox
        self._settings: Final = context.settings
        self._store: Final = store
        self._last_transfer = int.from_bytes(context.boot_id[:8], "big")
        """The number of the latest transfer. Numbering starts from the boot id: a receiver may still have
        parts from before this node's restart, and must not continue them with parts of a new transfer."""
        self._wanted: dict[_Key, NodeId] = {}
        """The followers whose snapshot can begin as soon as the group's applied state is written to the
        store, each with its node."""
        self._sending: dict[_Key, OutgoingSnapshot] = {}
        self._outgoing_copies: Final = outgoing_copies
        self._space_reservations: dict[_Key, OutgoingCopy] = {}
        """For each follower that needs a snapshot: the request to reserve disk space on its node. The request
        is kept across retries."""
        self._pending_room_requests = 0
        """The number of snapshots that have no disk space reserved yet. Each waits for its size to be
        measured, or for the receiver to say whether it has room. These snapshots count toward the limit on
        transfers."""
        self._retry_ms: dict[_Key, int] = {}
        """When to try again, for followers whose transfer failed."""
        self._refused: dict[_Key, str] = {}
        """For each follower that has refused a snapshot, the reason that it gave."""
        self._pace: Final = Pace(self._settings.snapshot_bytes_a_second)
        self.sent = 0
        """The number of snapshots from this node that followers have installed since the node started."""

    @property
    def is_idle(self) -> bool:
        """Whether no snapshot is being sent or waiting to start."""
        return not (self._wanted or self._sending)

    @property
    def groups_to_flush(self) -> set[GroupId]:
        """The groups that must be flushed before a snapshot for a waiting follower can be read from the
        store."""
        return {group for group, _ in self._wanted}

    def is_sending_to(self, node: NodeId) -> bool:
        """Whether a snapshot is being sent to ``node``, or soon will be."""
        return node in self._wanted.values() or any(
            copy.node == node and not copy.is_refused for copy in self._space_reservations.values()
        )

    def describe(self, group: GroupId) -> list[Transfer]:
        """Returns entries for the node's status. There is one entry with the progress of each snapshot that
        the group is sending. There is also one entry for each follower that has refused a snapshot, with its
        reason."""
        transfers: list[Transfer] = [
            {"to": snapshot.node, "index": snapshot.index, "bytes": snapshot.sent_bytes}
            for (key_group, _), snapshot in self._sending.items()
            if key_group == group
        ]
        transfers.extend(
            {"refused": reason} for (key_group, _), reason in self._refused.items() if key_group == group
        )
        return transfers

    def tick(self, now_ms: int) -> None:
        """Finds followers that need a snapshot, and gives up transfers that make no progress. Voters get
        their snapshots before learners, since a group tolerates fewer failures while a voter is behind."""
        followers = [
            (member in driver.replica.membership.learners, group, member)
            for group, driver in self._groups.awake.items()
            for member in driver.replica.needing_snapshot
        ]
        if self._space_reservations or self._pending_room_requests:
            self._update_reservations(now_ms)
        for _, group, member in sorted(followers):
            self._schedule_snapshot(
                now_ms, group, member, self._groups.all[group].leadership.nodes.get(member)
            )
        for key, snapshot in list(self._sending.items()):
            if not self._groups.all[key[0]].replica.awaits_snapshot(key[1]):
                del self._sending[key]  # The follower has caught up, or this node no longer leads the group.
            elif now_ms - snapshot.progress_ms > self._settings.snapshot_silence_ms:
                self._fail(now_ms, key, 0)

    def _update_reservations(self, now_ms: int) -> None:
        """Fails the transfers whose receiver has run out of room, and releases the room reserved for
        snapshots that no follower needs any more."""
        for key, copy in list(self._space_reservations.items()):
            if copy.is_refused and key in self._sending:
                self._fail(now_ms, key, 0)
            snapshot, replica = self._sending.get(key), self._groups.all[key[0]].replica
            copy.copied = 0 if snapshot is None else snapshot.sent_bytes
            if snapshot is None and (
                key[1] not in replica.needing_snapshot or copy.node not in self._working_peers
            ):
                self._release_reservation(key)
        self._pending_room_requests = sum(
            [not (one.is_granted or one.is_refused) for one in self._space_reservations.values()]
        )

    def _release_reservation(self, key: _Key) -> None:
        copy = self._space_reservations.pop(key, None)
        if copy is not None:
            self._outgoing_copies.end(copy)

    def _schedule_snapshot(self, now_ms: int, group: GroupId, member: ReplicaId, node: NodeId | None) -> None:
        key = (group, member)
        copy = self._space_reservations.get(key)
        transfer_count = (
            len(self._wanted) + len(self._sending) + (self._pending_room_requests if copy is None else 0)
        )
        if key in self._wanted or transfer_count >= self._settings.snapshots_sent_max:
            return
        if node is None or not self._working_peers.get(node) or (copy is not None and not copy.is_granted):
            return
        if now_ms >= self._retry_ms.get(key, now_ms):
            self._wanted[key] = node

    def on_replica_closed(self, group: GroupId) -> None:
        """Forgets the outgoing snapshots of a group whose replica on this node was destroyed."""
        for key in [key for key in self._space_reservations if key[0] == group]:
            self._release_reservation(key)
        for table in (self._wanted, self._sending, self._retry_ms, self._refused):
            for key in [key for key in table if key[0] == group]:
                del table[key]

    def on_peer_up(self, now_ms: int, node: NodeId, boot_id: bytes) -> None:
        """Continues the snapshot transfers to a peer that has reconnected. If the peer has restarted, it has
        forgotten these transfers, so they fail."""
        for key, snapshot in list(self._sending.items()):
            driver = self._groups.all[key[0]]
            if snapshot.node == node and snapshot.boot_id != boot_id:
                self._fail(now_ms, key, 0)
            elif snapshot.node == node and driver.leads:
                snapshot.send_again(driver.replica.term, self._outbox)

    def wake_in_ms(self, now_ms: int) -> int:
        """Returns the milliseconds until the outgoing snapshots next need a round of the engine, if no reply
        arrives earlier."""
        if self._wanted:
            return 0
        if any(self._may_send(snapshot) for snapshot in self._sending.values()):
            return self._pace.wait_ms(now_ms)
        return self._settings.snapshot_silence_ms

    def run_round(self, now_ms: int) -> None:
        """Starts the snapshots that followers are waiting for, and sends at most one part of one snapshot."""
        if self._wanted:
            self._start_transfers(now_ms)
        if self._sending:
            self._send_part(now_ms)

    def _start_transfers(self, now_ms: int) -> None:
        for key, node in list(self._wanted.items()):
            group, member = key
            driver = self._groups.all[group]
            if driver.applying.is_dirty:
                continue  # The store does not have the applied state yet.
            del self._wanted[key]
            boot_id = self._working_peers.get(node)
            if boot_id is None or member not in driver.replica.needing_snapshot:
                continue
            if key not in self._space_reservations:
                self._space_reservations[key] = self._outgoing_copies.reserve_for_snapshot(
                    now_ms, driver, node
                )
            if not self._space_reservations[key].is_granted:
                continue
            index = driver.applying.applied
            view = self._store.state_snapshot(group, driver.epoch)
            term = self._store.log(group).term(index)
            self._last_transfer = (self._last_transfer + 1) & _TRANSFER_MAX
            self._sending[key] = OutgoingSnapshot(
                group,
                sender=driver.replica.id,
                receiver=member,
                at=(node, boot_id),
                transfer=self._last_transfer,
                entry=(term, index),
                membership=driver.replica.membership,
                view=view,
                now_ms=now_ms,
            )
            driver.replica.on_snapshot_started(member, index)

    def _send_part(self, now_ms: int) -> None:
        """Sends the next part of one snapshot, if the rate limit allows. The outgoing snapshots take
        turns."""
        settings, outbox = self._settings, self._outbox
        for key, snapshot in list(self._sending.items()):
            driver = self._groups.all[key[0]]
            if not driver.leads:
                del self._sending[key]
            elif not self._pace.wait_ms(now_ms) and self._may_send(snapshot):
                self._pace.charge(
                    now_ms, snapshot.send(driver.replica.term, settings.snapshot_part_bytes, outbox)
                )
                self._sending[key] = self._sending.pop(key)
                break

    def _may_send(self, snapshot: OutgoingSnapshot) -> bool:
        """Whether a snapshot has another part that may be sent now: the receiver must be connected, and the
        unacknowledged bytes must be below their limit."""
        window_bytes = self._settings.snapshot_window_bytes
        return self._working_peers.get(snapshot.node) is not None and snapshot.may_send(window_bytes)

    def on_reply(self, now_ms: int, node: NodeId, reply: Reply) -> None:
        """Handles a reply from the receiver of a snapshot. The reply acknowledges parts, reports that the
        snapshot is installed, or rejects the transfer, which is then tried again later."""
        key = (reply.group, reply.replica)
        snapshot = self._sending.get(key)
        if snapshot is None or snapshot.transfer != reply.transfer or snapshot.node != node:
            return
        settings = self._settings
        if reply.taken == ReplyStatus.IN_PROGRESS:
            snapshot.on_acknowledged(reply.number, now_ms)
        elif reply.taken == ReplyStatus.INSTALLED:
            del self._sending[key]
            self._retry_ms.pop(key, None)
            self._refused.pop(key, None)
            self._release_reservation(key)
            self.sent += 1
            driver = self._groups.all[reply.group]
            driver.replica.on_snapshot_installed(reply.replica, snapshot.index)
            self._groups.touch(driver)
        elif reply.taken == ReplyStatus.REFUSED:
            self._refused[key] = reply.text
            self._outbox.log_warning(f"node {node} refused a snapshot of group {reply.group}: {reply.text}")
            self._fail(now_ms, key, settings.snapshot_silence_ms)
        else:
            self._fail(now_ms, key, settings.snapshot_retry_ms)

    def _fail(self, now_ms: int, key: _Key, wait_ms: int) -> None:
        del self._sending[key]
        self._retry_ms[key] = now_ms + wait_ms
        self._groups.all[key[0]].replica.on_snapshot_failed(key[1])
