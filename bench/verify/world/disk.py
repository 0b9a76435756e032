"""A simulated disk that may lose unsynced writes, and the engine's store on that disk.

A :class:`Disk` outlives the node's process. It holds the durable state, and the list of batches written since
the last sync. As with a write-ahead log, a crash keeps a prefix of that list and never splits a batch. The
seed decides how many batches survive. Each time a node starts, it opens a new :class:`SimStore` on its disk.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import zip_longest
from random import Random
from typing import Final

from quorate.bench.verify.world.clock import Action, Heap
from quorate.bench.verify.world.image import Image, Log
from quorate.primitives.errors import InvariantViolation
from quorate.primitives.wire.ids import GroupId
from quorate.raftgroup.types import Entry, HardState, Index, Membership, ReplicaId, Term
from quorate.shards.replica.interfaces.store import (
    Batch,
    ReplicaIdentity,
    StateView,
    StoreDamaged,
    StoredReplica,
)
from quorate.shards.storage.store.log_times import LogTimes, MemoryNotes

_RowsByState = dict[tuple[GroupId, int], dict[bytes, bytes | None]]
"""Row changes by group and epoch. A value of None removes the row."""


class SimBatch:
    """The writes of one engine round. They are recorded so that they can be applied to both the live and the
    durable state of a disk."""

    __slots__ = (
        "_rows",
        "appends",
        "applies",
        "creates",
        "cuts",
        "destroys",
        "drops",
        "epochs",
        "hard_states",
        "round_number",
        "spans",
        "switches",
    )

    def __init__(self, round_number: int) -> None:
        self.round_number: Final = round_number
        self.appends: list[tuple[GroupId, tuple[Entry, ...], Index]] = []
        self.hard_states: list[tuple[GroupId, HardState]] = []
        self._rows: list[_RowsByState] = [{}]
        """The row changes, split into segments at each range removal so that their order is kept. Segment
        ``i`` is applied before ``spans[i]``. The last segment is applied after all spans."""
        self.spans: list[tuple[GroupId, int, bytes, bytes]] = []
        """Spans of rows to remove."""
        self.applies: list[tuple[GroupId, Index, Membership]] = []
        self.creates: list[StoredReplica] = []
        self.cuts: list[tuple[GroupId, Index, Term, bool]] = []
        self.epochs: list[tuple[GroupId, int]] = []
        self.drops: list[tuple[GroupId, int]] = []
        self.switches: list[StoredReplica] = []
        self.destroys: list[ReplicaIdentity] = []

    @property
    def is_empty(self) -> bool:
        return not (
            self.appends
            or self.hard_states
            or self._rows[-1]
            or self.spans
            or self.applies
            or self.creates
            or self.cuts
            or self.epochs
            or self.drops
            or self.switches
            or self.destroys
        )

    @property
    def changes_rows(self) -> bool:
        """Whether :meth:`apply_rows_to` does anything."""
        return bool(self._rows[-1] or self.spans or self.drops or self.destroys)

    def rows(self) -> Iterator[tuple[bytes, bytes | None]]:
        """Yields each changed row as (key, value). A value of None removes the row."""
        for by_state in self._rows:
            for rows in by_state.values():
                yield from rows.items()

    def append(self, group: GroupId, entries: Sequence[Entry], last_stored: Index) -> None:
        self.appends.append((group, tuple(entries), last_stored))

    def hard_state(self, group: GroupId, state: HardState) -> None:
        self.hard_states.append((group, state))

    def put_state(self, group: GroupId, epoch: int, key: bytes, value: bytes) -> None:
        self._rows_of(group, epoch)[key] = value

    def delete_state(self, group: GroupId, epoch: int, key: bytes) -> None:
        self._rows_of(group, epoch)[key] = None

    def write_state(
        self, group: GroupId, epoch: int, prefix: bytes, rows: Mapping[bytes, bytes | None]
    ) -> None:
        self._rows_of(group, epoch).update({prefix + key: value for key, value in rows.items()})

    def _rows_of(self, group: GroupId, epoch: int) -> dict[bytes, bytes | None]:
        by_state = self._rows[-1]
        rows = by_state.get((group, epoch))
        if rows is None:
            rows = by_state[group, epoch] = {}
        return rows

    def drop_rows(self, group: GroupId, epoch: int, first: bytes, last: bytes) -> None:
        self.spans.append((group, epoch, first, last))
        self._rows.append({})

    def set_applied(self, group: GroupId, index: Index, membership: Membership) -> None:
        self.applies.append((group, index, membership))

    def create(self, replica: StoredReplica) -> None:
        self.creates.append(replica)

    def cut_log(self, group: GroupId, index: Index, term: Term, *, keep: bool = True) -> None:
        self.cuts.append((group, index, term, keep))

    def use_epoch(self, group: GroupId, epoch: int) -> None:
        self.epochs.append((group, epoch))
        self.drops.append((group, epoch))

    def drop_state(self, group: GroupId, epoch: int) -> None:
        self.drops.append((group, epoch))

    def destroy(self, replica: ReplicaIdentity) -> None:
        self.destroys.append(replica)

    def switch(self, replica: StoredReplica) -> None:
        self.switches.append(replica)
        self.applies.append((replica.identity.group, replica.applied, replica.membership))
        self.hard_states.append((replica.identity.group, replica.hard_state))

    def apply_to(self, image: Image, *, checks_votes: bool = True) -> None:
        """Applies the batch to ``image``, except for the state machine's rows."""
        if self.round_number != image.last_round + 1:
            raise InvariantViolation(f"round {self.round_number} is written after {image.last_round}")
        image.last_round = self.round_number
        for identity in self.destroys:
            image.destroy(identity)
        for replica in self.creates:
            group = replica.identity.group
            if group in image.replicas:
                raise InvariantViolation(f"group {group} is created twice in one store")
            if replica.identity.replica <= image.tombstones.get(group, 0):
                raise InvariantViolation(f"replica {replica.identity.replica} of group {group} comes back")
            image.replicas[group] = replica
            image.hard_states[group] = replica.hard_state
            image.applied[group] = (replica.applied, replica.membership)
        for replica in self.switches:
            group = replica.identity.group
            if replica.epoch <= image.replicas[group].epoch:
                raise InvariantViolation(f"group {group} goes back to epoch {replica.epoch}")
            image.replicas[group] = replica
        for group, epoch in self.epochs:
            if epoch <= max(image.epochs_used.get(group, 0), image.replicas[group].epoch):
                raise InvariantViolation(f"group {group} uses epoch {epoch} again")
            image.epochs_used[group] = epoch
        for group, entries, last_stored in self.appends:
            if entries:
                image.log(group).append(entries, last_stored)
        for group, state in self.hard_states:
            _check_hard_state(group, image.hard_states.get(group), state, checks_votes=checks_votes)
            image.hard_states[group] = state
        for group, index, membership in self.applies:
            if index < image.applied[group][0]:
                raise InvariantViolation(f"group {group}: the stored applied index goes back to {index}")
            image.applied[group] = (index, membership)
        for group, index, term, keep in self.cuts:
            if index > image.applied[group][0]:
                raise InvariantViolation(f"group {group}: the log is cut at {index}, which is not applied")
            image.log(group).cut(index, term, keep=keep)

    def apply_rows_to(self, image: Image) -> None:
        """Applies the batch's changes of state machine rows to ``image``."""
        for state in self.drops:
            image.rows.pop(state, None)
        for identity in self.destroys:
            for state in [state for state in image.rows if state[0] == identity.group]:
                del image.rows[state]
        for by_state, span in zip_longest(self._rows, self.spans):
            for (group, epoch), rows in by_state.items():
                image.state(group, epoch).set_all(rows)
            if span is not None:
                group, epoch, first, last = span
                image.state(group, epoch).drop(first, last)


def _check_hard_state(
    group: GroupId, previous: HardState | None, state: HardState, *, checks_votes: bool
) -> None:
    if previous is None:
        return
    if state.term < previous.term or state.commit < previous.commit:
        raise InvariantViolation(f"group {group}: the stored hard state goes back from {previous} to {state}")
    if checks_votes and state.term == previous.term and previous.vote not in (0, state.vote):
        raise InvariantViolation(f"group {group}: a second vote in one term, {state} after {previous}")


class Disk:
    """A simulated disk. It holds the durable state, and the batches written since the last sync. The object
    outlives the node's process."""

    __slots__ = (
        "_checks_votes",
        "_stalled",
        "_unapplied_row_batches",
        "_used",
        "_waiting",
        "damaged",
        "durable",
        "foreign_bytes",
        "live",
        "notes",
        "pending",
        "refusing",
        "size_bytes",
        "sync_fails",
        "written",
    )

    def __init__(self, *, checks_votes: bool = True) -> None:
        """If ``checks_votes`` is true, the disk checks that a stored vote never changes within a term. That
        rule does not hold under NOPaxos. There, two candidates may claim the same view during a membership
        change, and the nodes that voted for the loser then store the winner."""
        self._checks_votes: Final = checks_votes
        self.durable = Image()
        """The state that survives any crash. Its state machine rows are brought up to date only when a crash
        happens."""
        self.live = Image()
        self._unapplied_row_batches: list[SimBatch] = []
        self.pending: list[SimBatch] = []
        self.notes: Final = MemoryNotes()
        self.written = 0
        """The number of batches ever written."""
        self.refusing = False
        """Whether writes are refused."""
        self.sync_fails = False
        """Whether the next sync fails."""
        self.damaged = False
        """Whether the disk's checksums fail. The node notices at its next start."""
        self.size_bytes = 0
        """The disk's capacity, or 0 for unlimited. Nodes see how much is free, but writes do not fail when
        the disk is full."""
        self.foreign_bytes = 0
        """The space that other programs take."""
        self._used = 0, 0
        """A cache of the content's size, as (value of ``written`` when the size was computed, size)."""
        self._stalled = False
        self._waiting: list[Action] = []
        """The callbacks that complete stalled syncs."""

    @property
    def free_bytes(self) -> int:
        """The free space. Meaningful only if ``size_bytes`` is set."""
        if self._used[0] != self.written:
            self._used = self.written, self.live.size()
        return self.size_bytes - self.foreign_bytes - self._used[1]

    def set_stalled(self, stalled: bool) -> None:
        """Stalls syncs, or completes the stalled ones."""
        self._stalled = stalled
        if not stalled:
            waiting, self._waiting = self._waiting, []
            for finish in waiting:
                finish()

    def complete_sync(self, finish: Action) -> None:
        """Calls ``finish`` to complete a sync, either now or when syncs no longer stall."""
        if self._stalled:
            self._waiting.append(finish)
        else:
            finish()

    def write(self, batch: SimBatch) -> None:
        """Makes the batch visible. A crash may lose it until it is synced."""
        batch.apply_to(self.live, checks_votes=self._checks_votes)
        batch.apply_rows_to(self.live)
        self.pending.append(batch)
        self.written += 1

    def sync(self, mark: int) -> None:
        """Makes the first ``mark`` batches ever written durable."""
        count = mark - (self.written - len(self.pending))
        self._make_durable(max(count, 0))

    def crash(self, random: Random) -> tuple[int, int]:
        """Simulates a crash, which loses a random suffix of the unsynced batches, perhaps all or none.
        Returns the number of unsynced batches that survived, and the number that were unsynced."""
        count = len(self.pending)
        kept = random.choice((0, count, random.randint(0, count)))
        self._make_durable(kept)
        self.pending.clear()
        self._waiting.clear()
        for batch in self._unapplied_row_batches:
            batch.apply_rows_to(self.durable)
        self._unapplied_row_batches.clear()
        self.live = self.durable.copy()
        return kept, count

    def _make_durable(self, count: int) -> None:
        for batch in self.pending[:count]:
            batch.apply_to(self.durable, checks_votes=self._checks_votes)
            if batch.changes_rows:
                self._unapplied_row_batches.append(batch)
        del self.pending[:count]


class SimStore:
    """The store that the engine uses until its node stops. ``writing`` is called before each write. ``wrote``
    is called with the batch after each write. The constructor raises StoreDamaged if the disk is damaged."""

    __slots__ = ("_disk", "_refused", "_writing", "_wrote", "log_times")

    def __init__(
        self, disk: Disk, wrote: Callable[[SimBatch], None] | None = None, writing: Action | None = None
    ) -> None:
        if disk.damaged:
            raise StoreDamaged("what the disk holds fails its checksums")
        self._disk = disk
        self.log_times: Final = LogTimes(disk.notes, b"")
        self._writing = writing
        self._wrote = wrote
        self._refused: SimBatch | None = None

    @property
    def last_round(self) -> int:
        return self._disk.live.last_round

    @property
    def settled(self) -> bool:
        """Whether no refused batch is waiting to be written."""
        return self._refused is None

    def batch(self, round_number: int) -> Batch:
        return SimBatch(round_number)

    def write(self, batch: Batch) -> bool:
        if not isinstance(batch, SimBatch):
            raise InvariantViolation("the batch belongs to another store")
        if self._refused is not None and batch is not self._refused:
            raise InvariantViolation("a new batch is written before the refused one")
        if self._disk.refusing:
            self._refused = batch
            return False
        if self._writing is not None:
            self._writing()
        self._refused = None
        self._disk.write(batch)
        if self._wrote is not None:
            self._wrote(batch)
        return True

    def on_synced(self, round_number: int) -> None:
        if round_number > self._disk.durable.last_round:
            raise InvariantViolation(f"round {round_number} is called synced, which the disk has not kept")

    def replicas(self) -> Sequence[StoredReplica]:
        image = self._disk.live
        return [
            StoredReplica(
                identity=stored.identity,
                membership=image.applied[group][1],
                hard_state=image.hard_states[group],
                applied=image.applied[group][0],
                epoch=stored.epoch,
                epoch_used=image.epochs_used.get(group, 0),
            )
            for group, stored in sorted(image.replicas.items())
        ]

    def tombstones(self) -> Mapping[GroupId, ReplicaId]:
        return dict(self._disk.live.tombstones)

    def log(self, group: GroupId) -> Log:
        return self._disk.live.log(group)

    def state(self, group: GroupId, epoch: int) -> StateView:
        return self._disk.live.state(group, epoch)

    def state_snapshot(self, group: GroupId, epoch: int) -> StateView:
        return self._disk.live.state(group, epoch).copy()

    def stored_bytes_max(self, group: GroupId, epoch: int) -> int:
        return self._disk.live.state(group, epoch).size


class SimSyncer:
    """Simulates the sync thread. It runs one sync at a time, each with a delay drawn from ``delay_ms``. A
    sync persists the batches that were written before it began. If a sync fails, ``failed`` is called and no
    further sync runs."""

    __slots__ = (
        "_disk",
        "_done",
        "_failed",
        "_heap",
        "_random",
        "_requested_round",
        "_running",
        "_stopped",
        "delay_ms",
    )

    def __init__(
        self,
        heap: Heap,
        disk: Disk,
        random: Random,
        *,
        done: Callable[[int], None],
        failed: Callable[[], None],
        delay_ms: tuple[int, int],
    ) -> None:
        self._heap = heap
        self._disk = disk
        self._random = random
        self._done = done
        self._failed = failed
        self.delay_ms = delay_ms
        self._requested_round = 0
        self._running = False
        self._stopped = False

    def begin(self) -> None:
        """Does nothing: there is no thread to start."""

    def request(self, round_number: int) -> None:
        self._requested_round = max(self._requested_round, round_number)
        if not self._running:
            self._begin()

    def stop(self) -> None:
        """Stops the syncer because the node's process has ended. No further sync completes."""
        self._stopped = True

    def _begin(self) -> None:
        self._running = True
        round_number, mark = self._requested_round, self._disk.written
        self._heap.after(
            self._random.randint(*self.delay_ms), lambda: self._on_delay_elapsed(round_number, mark)
        )

    def _on_delay_elapsed(self, round_number: int, mark: int) -> None:
        if not self._stopped:
            self._disk.complete_sync(lambda: self._finish(round_number, mark))

    def _finish(self, round_number: int, mark: int) -> None:
        if self._stopped:
            return
        if self._disk.sync_fails:
            self._disk.sync_fails = False
            self._failed()
            return
        self._disk.sync(mark)
        self._running = False
        if self._requested_round > round_number:
            self._begin()
        self._done(round_number)
