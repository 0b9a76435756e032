"""``snapshot restore`` and ``recover`` for a cluster whose data is in a database.

Both commands build a store in a temporary directory, as they do for a Raft node. They then copy that store
into the journal.
"""

from __future__ import annotations

import re
import secrets
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final

from quorate.ops.backups.archive import BackupDamaged
from quorate.ops.backups.old_locks import OldLocks
from quorate.ops.backups.restoring import BackupScan, Summary, fill_store
from quorate.ops.cli.exits import Failure, notice, reported_as
from quorate.ops.cli.values import show_seconds
from quorate.primitives.levels import LEVEL
from quorate.primitives.wire.succession import is_successor
from quorate.router.lineage import make_successor_id
from quorate.shards.node.offline.recovering import Survivor
from quorate.shards.node.offline.restoring import Restored, RestoreOptions
from quorate.shards.replica.interfaces.store import StoreDamaged, StoreFailed, StoreFull
from quorate.shards.replica.system.orderings import RAFT
from quorate.shards.runtime.peers.membership import decode_admission, encode_admission
from quorate.shards.storage.database.cache import CacheDirectory
from quorate.shards.storage.database.connection import DatabaseConnection
from quorate.shards.storage.database.follower import Follower
from quorate.shards.storage.database.journal import (
    UNFINISHED,
    Incompatible,
    JournalError,
    JournalState,
    NoJournal,
    OutdatedFormat,
    Record,
    find_takeover_obstacle,
    run_blocking,
)
from quorate.shards.storage.database.postgres import PostgresJournal
from quorate.shards.storage.database.replacing import force_takeover, replace_contents
from quorate.shards.storage.database.shipping import Cache
from quorate.shards.storage.database.steps import NODE_NAME, Identity
from quorate.shards.storage.migrations.journal import JournalMigration
from quorate.shards.storage.store.directory import DirectoryRefused
from quorate.shards.storage.store.rocks import OFFLINE, RocksStore

DATABASE_TIMEOUT_S: Final = 30.0
IDLE_S: Final = 0.5
"""The commands pause for minutes, to load data and to wait for the user and for old locks. They reconnect
after any pause of this length."""
QUIET_S: Final = 2.0
"""If a journal gets no new record for this many seconds, it is assumed to have no active process."""
_PAUSE_S: Final = 0.01
_APPEND_CONFLICT: Final = re.compile(r"does not end with the record|journal\w*_pkey")
"""Matches the error messages of an append that conflicts with an earlier or concurrent append by another
writer."""


class _Workplace:
    """The journal and the temporary cache that a restore or recovery works on. Implements
    :class:`quorate.shards.storage.database.follower.CacheProvider`."""

    def __init__(self, journal: PostgresJournal, cache: CacheDirectory) -> None:
        self.journal: Final = journal
        self._cache: Final = cache

    def new_store(self) -> RocksStore:
        return self._cache.new_store()

    async def sleep(self, duration_ms: int) -> None:
        time.sleep(duration_ms / 1000)  # noqa: ASYNC251 - there is no event loop


@contextmanager
def _open_workplace(url: str, schema: str) -> Iterator[_Workplace]:
    with (
        reported_as(Failure, JournalError, Incompatible, DirectoryRefused, StoreFailed, StoreDamaged),
        closing(DatabaseConnection(url, DATABASE_TIMEOUT_S, idle_s=IDLE_S)) as connection,
        closing(CacheDirectory(None, OFFLINE)) as cache,
    ):
        try:
            yield _Workplace(PostgresJournal(connection, schema), cache)
        except StoreFull:
            raise Failure(
                f"the disk of {cache.path.parent} has no space left for a temporary copy of the data: free "
                "some or set TMPDIR to a larger disk, and run the command again"
            ) from None
        except JournalError as error:
            if not _APPEND_CONFLICT.search(str(error)):
                raise
            raise Failure(
                f"another `quorate recover`, `quorate snapshot restore` or process has written to the schema "
                f"{schema} meanwhile: let such a command finish; otherwise stop all processes, and run this "
                "one again"
            ) from error


def restore(
    path: Path, url: str, schema: str, groups: int | None, *, lock_wait_s: float | None
) -> tuple[Summary, Restored]:
    """Bootstraps a cluster from a backup, in a schema that has no cluster. If the restore is interrupted, no
    process serves from the schema until the restore is repeated. Raises ``BackupDamaged``, Failure."""
    with _open_workplace(url, schema) as workplace:
        journal, locks = workplace.journal, OldLocks(lock_wait_s)
        with suppress(NoJournal):
            _require_unused(journal)
        # Claim the schema first: reading the backup may take minutes, during which a process could bootstrap
        # an empty cluster here.
        successor = make_successor_id(BackupScan(path).cluster(), int(time.time() * 1000))
        run_blocking(journal.create(Record(1, bytes(16), successor, 0, UNFINISHED)))
        _require_unused(journal)  # A process may have bootstrapped a cluster first.
        store, store_id = workplace.new_store(), secrets.token_bytes(16)
        # Keeps the backup's number of replicas, in case the cluster moves back to Raft.
        options = RestoreOptions(groups, ordering=RAFT)
        try:
            summary, restored, admission = fill_store(
                path, store, NODE_NAME, store_id, options, lock_wait_s=lock_wait_s
            )
        except BackupDamaged, StoreFailed:
            notice(
                f"the schema {schema} waits for another restore; to free it, run {journal.drop_statements}"
            )
            raise
        locks.wait_for_expiry(restored.lease_ms)
        writer = run_blocking(force_takeover(journal, _require_unused(journal)))
        run_blocking(
            replace_contents(writer, Cache(store, Identity(store_id, LEVEL, admission)), restored.cluster_id)
        )
    return summary, restored


def _require_unused(journal: PostgresJournal) -> JournalState:
    """Returns the journal's state if it holds only an unfinished restore. Raises Failure if the schema has a
    cluster."""
    try:
        state = run_blocking(journal.look())
    except OutdatedFormat:
        raise Failure(
            f"the schema {journal.schema} has a cluster of an older release already: choose another "
            "--database-schema, or stop its processes and delete it with "
            f"{JournalMigration(journal).drop_statements}"
        ) from None
    if state.head.base:
        raise Failure(
            f"the schema {journal.schema} has cluster {state.head.cluster.hex()} already: choose another "
            f"--database-schema, or stop its processes and delete it with {journal.drop_statements}"
        )
    return state


def recover(url: str, schema: str, is_confirmed: Callable[[], bool], *, lock_wait_s: float | None) -> bool:
    """Recovers the cluster from the records that the journal still has, under a new cluster id. Returns False
    if the user does not confirm. Raises Failure."""
    with _open_workplace(url, schema) as workplace:
        journal = workplace.journal
        try:
            state = _require_idle(journal)
        except OutdatedFormat as outdated:
            notice(f"{outdated}, which must be converted first; its own release cannot read it afterwards")
            if not is_confirmed():
                return False
            JournalMigration(journal).convert()
            state = _require_idle(journal)
        follower = Follower(journal, workplace)
        while follower.last is None or follower.last.seq < state.head.seq:
            if not run_blocking(follower.replay_next(state.head)):
                raise Failure("the journal has no whole copy: run `quorate snapshot restore` again")
        cache = follower.cache
        if cache is None or not follower.is_whole:
            raise Failure("the journal's last copy is not whole: restore another dump, or a backup")
        cache.store.load()
        if not cache.store.replicas():
            raise Failure(f"the cluster has never served: delete it with {journal.drop_statements}")
        survivor = Survivor(cache.store, cache.identity.store_id, partial(time.sleep, _PAUSE_S))
        _report_data_loss(state)
        if survivor.state.access.tokens:
            notice("tokens that were revoked since then are valid again; check `quorate token ls` afterwards")
        if survivor.state.level < LEVEL:
            notice(
                f"this also raises the cluster from level {survivor.state.level} to {LEVEL}, as `quorate "
                "cluster upgrade` does, so no older release can serve it; to avoid that, run the `recover` "
                "of the processes' own release"
            )
        if not is_confirmed():
            return False
        writer = run_blocking(force_takeover(journal, state))
        locks = OldLocks(lock_wait_s)
        latest_cluster_id = survivor.state.shard_map.cluster_id
        for report in state.reports:  # A report may name a newer, already recovered cluster.
            latest_cluster_id = (
                report.cluster if is_successor(report.cluster, latest_cluster_id) else latest_cluster_id
            )
        now_s = time.time()
        cluster = make_successor_id(latest_cluster_id, int(now_s * 1000))
        survivor.recover(cluster, now_s)
        survivor.revoke_leases(lock_wait_s)
        admission = cache.identity.admission
        if admission is not None:
            admission = encode_admission(decode_admission(admission)._replace(cluster_id=cluster))
        # The level makes an older process that still waits exit, before it reads the new rows.
        cache.identity = Identity(cache.identity.store_id, LEVEL, admission)
        locks.wait_for_expiry(survivor.lease_ms)
        run_blocking(replace_contents(writer, cache, cluster))
    return True


def _require_idle(journal: PostgresJournal) -> JournalState:
    """Checks that no process is appending to the journal, and returns the journal's state. Raises Failure if
    a process is still appending."""
    before = run_blocking(journal.look())
    time.sleep(max(0.0, QUIET_S - before.head_age_ms / 1000))
    state = run_blocking(journal.look())
    if state.head != before.head:
        raise Failure("a process is active on this database, and still writes: stop all processes first")
    return state


def _report_data_loss(state: JournalState) -> None:
    head = state.head
    notice(
        f"the journal of cluster {head.cluster.hex()} ends with record {head.seq}, written "
        f"{show_seconds(state.head_age_ms // 1000)} ago; all later writes are lost"
    )
    if not find_takeover_obstacle(state, is_lossless=False):
        notice("nothing shows that writes are missing, as after a restore from a disk's snapshot")
