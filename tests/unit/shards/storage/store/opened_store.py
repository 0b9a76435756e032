"""A RocksDB store, and the entries and rows that tests write to it."""

from __future__ import annotations

from pathlib import Path

from quorate.bench.verify.world.disk import SimStore
from quorate.primitives.wire.ids import GroupId
from quorate.raftgroup.types import Entry, EntryKind, HardState, Index, Membership, ReplicaId, Term
from quorate.shards.replica.interfaces.store import ReplicaIdentity, StoredReplica
from quorate.shards.storage.store.directory import StoreDirectory
from quorate.shards.storage.store.rocks import RocksStore

GROUP = GroupId(7)
MEMBERS = Membership((ReplicaId(1), ReplicaId(2)), (ReplicaId(3),), (ReplicaId(4), ReplicaId(5)), ())


class Opened:
    """A store with its directory, and rounds written one by one."""

    def __init__(self, path: Path) -> None:
        self._open(path)

    def _open(self, path: Path) -> None:
        self.directory = StoreDirectory.open(path, "n1")
        self.store = RocksStore.open(self.directory)

    def reopen(self) -> None:
        self.close()
        self._open(self.directory.path)

    def close(self) -> None:
        self.store.close()
        self.directory.close()


def entries(term: int, *indexes: int) -> list[Entry]:
    return [Entry(Term(term), Index(index), EntryKind.NORMAL, b"%d/%d" % (term, index)) for index in indexes]


def create(store: RocksStore | SimStore, *groups: int) -> None:
    batch = store.batch(store.last_round + 1)
    for group in groups:
        identity = ReplicaIdentity(GroupId(group), ReplicaId(10 + group))
        batch.create(StoredReplica(identity, MEMBERS, HardState(Term(9)), Index(0), 1))
    assert store.write(batch)


def append(store: RocksStore, group: int, found: list[Entry], last_stored: int) -> None:
    batch = store.batch(store.last_round + 1)
    batch.append(GroupId(group), found, Index(last_stored))
    assert store.write(batch)


def put(store: RocksStore, rows: dict[bytes, bytes | None], group: int = GROUP, epoch: int = 1) -> None:
    batch = store.batch(store.last_round + 1)
    for key, value in rows.items():
        if value is None:
            batch.delete_state(GroupId(group), epoch, key)
        else:
            batch.put_state(GroupId(group), epoch, key, value)
    assert store.write(batch)


def log_of(store: RocksStore, group: int) -> list[tuple[int, int, bytes]]:
    log = store.log(GroupId(group))
    if log.last_index() == 0:
        return []
    found = log.entries(log.first_index(), Index(log.last_index() + 1), 1 << 30)
    return [(entry.term, entry.index, entry.data) for entry in found]
