"""The store of the active process. It writes to the local cache, and also encodes each write as a *step*, a
change that is appended to the journal.

The journal would otherwise grow without end, so the whole store is copied into the journal from time to time,
and the records before the previous copy are freed. The engine's thread copies a slice of rows between two
batches. For each byte that it writes, it copies two bytes, so the copy cannot fall behind.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping, Sequence
from typing import Final

from quorate.primitives.errors import InvariantViolation
from quorate.primitives.wire.ids import GroupId
from quorate.raftgroup.types import LogReader, ReplicaId
from quorate.shards.replica.interfaces.store import Batch, StateView, StoredReplica
from quorate.shards.storage.database import steps
from quorate.shards.storage.database.steps import RECORD_OVERHEAD_BYTES, Identity, encode
from quorate.shards.storage.store.batch import FAMILIES, RocksBatch
from quorate.shards.storage.store.log_times import LogTimes, MemoryNotes
from quorate.shards.storage.store.rocks import RocksStore

COPY_BYTES_PER_BYTE: Final = 2
SLICE_BYTES: Final = 32 << 10
ORDINARY: Final = 0
BEGINS_COPY: Final = 1
ENDS_COPY: Final = 2


class Cache:
    """A process's local copy of everything that the journal holds: the store, the store's identity, and the
    saved log times of the groups."""

    __slots__ = ("copy_bytes", "identity", "notes", "store", "written_bytes")

    def __init__(self, store: RocksStore, identity: Identity) -> None:
        self.store: Final = store
        self.identity = identity
        self.notes: Final = MemoryNotes()
        self.copy_bytes = 0
        """The size of the last complete copy of the store in the journal."""
        self.written_bytes = 0
        """The bytes that were written to the journal since the last copy of the store was completed."""


class Message:
    """A group of encoded store changes (steps) that are written to the journal together."""

    __slots__ = ("begins_copy", "ends_copy", "steps")

    def __init__(self, begins_copy: bool) -> None:
        self.begins_copy: Final = begins_copy
        self.ends_copy = False
        self.steps: Final[list[bytes]] = []


class ShippingStore:
    """A store that writes to the local cache, and queues each write as a step for the journal. Implements
    :class:`quorate.shards.replica.interfaces.store.Store`. While a node runs, the thread that appends to the
    journal may only call :meth:`take`."""

    def __init__(self, cache: Cache, turn_bytes: int, slice_bytes: int = SLICE_BYTES) -> None:
        """A new copy of the store is written to the journal once enough has been written since the last copy.
        The amount must exceed both the last copy's size and ``turn_bytes``."""
        self.cache: Final = cache
        self._store: Final = cache.store
        self._copy_threshold_bytes: Final = turn_bytes
        self._slice_bytes: Final = slice_bytes
        self._pending: Final[deque[tuple[int, bytes]]] = deque()
        self._copy_position: tuple[int, bytes] | None = None
        """The column family and key at which the copy of the store continues; None if no copy is in
        progress."""
        self._copy_budget_bytes = 0
        self._copied_bytes = 0
        self._log_times: Final[LogTimes] = LogTimes(_ShippedNotes(self), cache.identity.store_id)

    # --- Steps --------------------------------------------------------------------------------------

    def take(self) -> list[Message]:
        """Removes the pending steps (store changes), and returns them grouped into messages. A copy of the
        store starts a new message, so that a replay can begin there."""
        messages: list[Message] = []
        for _ in range(len(self._pending)):
            mark, step = self._pending.popleft()
            if mark == BEGINS_COPY or not messages:
                messages.append(Message(mark == BEGINS_COPY))
            messages[-1].steps.append(step)
            if mark == ENDS_COPY:
                messages[-1].ends_copy = True
        return messages

    def ship(self, step: object, extra_copy_bytes: int = 0) -> None:
        """Queues a change for the journal, after the change was written to the cache. Starts a copy of the
        store if one is due. During a copy, each call also copies some rows. The amount is proportional to the
        change's size, plus ``extra_copy_bytes`` bytes."""
        size = self._queue_step(step) + RECORD_OVERHEAD_BYTES
        cache = self.cache
        cache.written_bytes += size
        if self._copy_position is None:
            if cache.written_bytes <= self._copy_threshold_bytes or cache.written_bytes <= cache.copy_bytes:
                return
            self.begin_copy()
        self._copy_budget_bytes += COPY_BYTES_PER_BYTE * size + extra_copy_bytes
        while self._copy_budget_bytes > 0 and self.copy_slice():
            pass

    def resign(self) -> None:
        """Queues the final step, which tells standbys that this writer has stopped."""
        self._queue_step(steps.Resigned())

    def raise_level(self, level: int) -> None:
        """Records the cluster's feature level. Call it before writing anything that needs that level."""
        identity = self.cache.identity
        if level > identity.level:
            self.cache.identity = Identity(identity.store_id, level, identity.admission)
            self.ship(self.cache.identity)

    def begin_copy(self) -> None:
        """Begins to copy the store into the journal."""
        self._copy_position, self._copy_budget_bytes = (0, b""), 0
        self._copied_bytes = self._queue_step(self.cache.identity, BEGINS_COPY)
        self._copied_bytes += self._queue_step(steps.Note(0, bytes(self.cache.notes.data)))

    def copy_slice(self) -> bool:
        """Copies the next slice of the store's rows into the journal. Returns whether rows remain to be
        copied."""
        if self._copy_position is None:
            return False
        family, start = self._copy_position
        next_position = family + 1, b""
        rows: list[tuple[int, bytes, bytes]] = []
        size = 0
        for key, value in self._store.rows(family, start):
            if size >= self._slice_bytes:
                next_position = family, key
                break
            rows.append((family, key, value))
            size += len(key) + len(value)
        size = self._queue_step(steps.Copy(rows))
        self._copied_bytes += size
        self._copy_budget_bytes -= size
        if next_position[0] < len(FAMILIES):
            self._copy_position = next_position
            return True
        self._queue_step(steps.Copied(self._copied_bytes), ENDS_COPY)
        cache = self.cache
        # The journal keeps the previous copy until the next one is whole. So if the store has shrunk a lot,
        # start the next copy at once.
        has_shrunk = cache.copy_bytes > 2 * self._copied_bytes + self._copy_threshold_bytes // 4
        cache.written_bytes = self._copy_threshold_bytes + self._copied_bytes if has_shrunk else 0
        self._copy_position, cache.copy_bytes = None, self._copied_bytes
        return False

    def _queue_step(self, step: object, mark: int = ORDINARY) -> int:
        data: bytes = encode(step)
        self._pending.append((mark, data))
        return len(data)

    def write_log_times(self, offset: int, data: bytes) -> None:
        """Writes ``data`` at ``offset`` in the groups' saved log times. The write goes to the cache, and is
        queued for the journal. A node makes such writes several times a second, even when it is idle. So they
        also serve as heartbeats for the standbys, and let a copy of the store progress while there are no
        other writes."""
        self.cache.notes.write(offset, data)
        self.ship(steps.Note(offset, data), 0 if offset else self._slice_bytes)

    # --- The store ----------------------------------------------------------------------------------

    def write(self, batch: Batch) -> bool:
        if not isinstance(batch, RocksBatch):
            raise InvariantViolation("a batch of another store")
        if not self._store.write(batch):
            return False
        self.ship((steps.BATCH, batch.ranges, batch.rows))
        return True

    @property
    def log_times(self) -> LogTimes:
        return self._log_times

    @property
    def last_round(self) -> int:
        return self._store.last_round

    def batch(self, round_number: int) -> Batch:
        return self._store.batch(round_number)

    def on_synced(self, round_number: int) -> None:
        self._store.on_synced(round_number)

    def replicas(self) -> Sequence[StoredReplica]:
        return self._store.replicas()

    def tombstones(self) -> Mapping[GroupId, ReplicaId]:
        return self._store.tombstones()

    def log(self, group: GroupId) -> LogReader:
        return self._store.log(group)

    def state(self, group: GroupId, epoch: int) -> StateView:
        return self._store.state(group, epoch)

    def state_snapshot(self, group: GroupId, epoch: int) -> StateView:
        return self._store.state_snapshot(group, epoch)

    def stored_bytes_max(self, group: GroupId, epoch: int) -> int:
        return self._store.stored_bytes_max(group, epoch)


class _ShippedNotes:
    """Stores the groups' saved log times in the cache and in the journal. Implements
    :class:`quorate.shards.storage.store.log_times.Notes`."""

    __slots__ = ("_store",)

    def __init__(self, store: ShippingStore) -> None:
        self._store: Final = store

    def read(self, offset: int, size: int) -> bytes:
        return self._store.cache.notes.read(offset, size)

    def write(self, offset: int, data: bytes) -> None:
        self._store.write_log_times(offset, data)
