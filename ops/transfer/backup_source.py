"""Answers an export's queries from a backup, with the same state machines as a node.

The state machines read rows by key, and a backup is a stream that may exceed memory. So this module first
loads the backup's rows into a temporary SQLite database. Its file is unlinked, and disappears when the
process exits.
"""

from __future__ import annotations

import sqlite3
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, closing, contextmanager
from functools import lru_cache
from pathlib import Path
from typing import Any, Final

from quorate.ops.backups.archive import BackupDamaged, Kind
from quorate.ops.backups.saving import BackupJob
from quorate.ops.cli.exits import Failure, reported_as
from quorate.ops.cli.progress import Progress
from quorate.ops.transfer.sources import Primitive
from quorate.primitives.errors import Code
from quorate.primitives.handles.reference import Reference
from quorate.primitives.host.applier import Applier, ApplierLimits
from quorate.primitives.host.context import HOLDER
from quorate.primitives.host.effects.records import BOOKKEEPING_TABLE, DUE_KEYS, PART_KEYS
from quorate.primitives.host.partitions.catalog import (
    CatalogOp,
    decode_catalog_entry,
    decode_listing_page,
    lookup_query,
)
from quorate.primitives.host.partitions.numbering import NameMark, decode_marks_page
from quorate.primitives.host.rows.layout import TARGET, HostTable, host_prefix, prefix_end, table_prefix
from quorate.primitives.levels import LEVEL
from quorate.primitives.types.machine.machine import QueryOp
from quorate.primitives.wire.ids import GROUP_SLOT, SYSTEM_GROUP, GroupId
from quorate.primitives.wire.limits import PAGE_ROWS_MAX
from quorate.primitives.wire.pages import decode_page
from quorate.primitives.wire.records import U32, Query, decode_answer
from quorate.router.client.client import Client
from quorate.router.slots import slot_of_name, slot_of_partition
from quorate.shards.engine.snapshots.wire import Part, decode_rows
from quorate.shards.node.offline.ownership import keep_only_slots
from quorate.shards.node.offline.reservations import find_committed_attempts, settle
from quorate.shards.replica.system.machine import SystemMachine
from quorate.shards.replica.system.placement import machines_of
from quorate.shards.replica.system.records import state_query

_OPEN_GROUPS_MAX: Final = 64
_LIMITS: Final = ApplierLimits(cache_bytes_max=256 << 10)


class _Rows:
    """The rows of one group; see ``tables.Rows``."""

    def __init__(self, database: sqlite3.Connection, group: GroupId) -> None:
        self._execute: Final = database.execute
        self._group: Final = group

    def get(self, key: bytes) -> bytes | None:
        row = self._execute(
            "SELECT value FROM state WHERE grp = ? AND key = ?", (self._group, key)
        ).fetchone()
        return None if row is None else bytes(row[0])

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        query = "SELECT key, value FROM state WHERE grp = :group AND key >= :start"
        query += "" if end is None else " AND key < :end"
        query += " ORDER BY key DESC" if reverse else " ORDER BY key"
        return self._execute(query, {"group": self._group, "start": start, "end": end})


class BackupSource:
    """A ``Source`` that reads a backup."""

    def __init__(self, database: sqlite3.Connection, groups: set[GroupId], namespace: str) -> None:
        self._database: Final = database
        self._namespace: Final = namespace
        self._groups: Final = sorted(groups - {SYSTEM_GROUP})
        self._get_applier: Final = lru_cache(_OPEN_GROUPS_MAX)(self._open_settled_applier)
        self._get_timer_targets: Final = lru_cache(_OPEN_GROUPS_MAX)(self._find_timer_targets)
        system = SystemMachine()
        machines = {**machines_of(SYSTEM_GROUP), SystemMachine.TYPE: system}
        Applier(SYSTEM_GROUP, _Rows(database, SYSTEM_GROUP), machines).query(state_query())
        if system.state is None or system.state.level > LEVEL:
            raise Failure("this release cannot read the backup: use the release that saved it")
        self._salt: Final = system.state.shard_map.salt
        self._owners: Final[dict[int, tuple[int, GroupId]]] = {}
        """Maps each slot to the (epoch, group) of its owner. A slot that was moving during the backup may be
        in two groups. The group with the higher epoch is its owner."""
        self._committed_transactions: Final[set[bytes]] = set()
        for group in self._groups:
            with closing(self._raw_applier(group)) as applier:
                self._committed_transactions.update(find_committed_attempts(applier))
                owned_slots = applier.slots.list_owned()
            for slot, epoch in owned_slots.items():
                self._owners[slot] = max(self._owners.get(slot, (0, SYSTEM_GROUP)), (epoch, group))

    async def namespaces(self) -> list[str]:
        namespaces: set[str] = set()
        for group in self._groups:
            inspection = self._get_applier(group).inspection
            start: bytes | None = b""
            while start is not None:
                counts, start = inspection.count_namespaces(start, PAGE_ROWS_MAX, PAGE_ROWS_MAX)
                namespaces.update(counts)
        return sorted(namespaces)

    async def names(self, prefix: str) -> list[str]:
        names: set[str] = set()
        query = lookup_query(GROUP_SLOT, 0, "", "")._replace(op=CatalogOp.LIST)
        for group in self._groups:
            after = ""
            while True:
                args = [self._namespace, prefix, after, PAGE_ROWS_MAX, 0]
                page, after = decode_listing_page(self._query_group(group, query._replace(args=args)))
                names.update(entry.name for entry in page)
                if not after:
                    break
        return sorted(names)

    async def marks(self, prefix: str) -> list[NameMark]:
        marks: list[NameMark] = []
        query = lookup_query(GROUP_SLOT, 0, "", "")._replace(op=CatalogOp.LIST_MARKS)
        for group in self._groups:
            start = b""
            while True:
                args = [self._namespace, prefix, start]
                page, start = decode_marks_page(self._query_group(group, query._replace(args=args)))
                marks += page
                if not start:
                    break
        return marks

    async def find(self, name: str) -> Primitive | None:
        row = self._query_slot_owner(self._lookup_query(name))
        if not row or decode_catalog_entry(row).deleting:
            return None
        return Primitive.from_lookup(self._salt, self._namespace, name, decode_catalog_entry(row))

    async def settings(self, name: str) -> bytes:
        return decode_catalog_entry(
            self._query_slot_owner(self._lookup_query(name)._replace(args=[self._namespace, name, True]))
        ).config

    async def ask(self, ref: Reference, partition: int, op: int, args: list[Any], body: bytes) -> bytes:
        id = ref.only
        assert id is not None
        slot = slot_of_partition(self._salt, id, partition) if ref.partitions else id.slot
        target = self._lookup_query(ref.name)._replace(
            slot=slot, primitive=id, partition=partition, type=ref.type
        )
        return self._query_slot_owner(target._replace(op=op, args=args, body=body))

    async def find_pending_calls(self, ref: Reference) -> list[str]:
        id = ref.only
        assert id is not None
        group, target = self._owners[id.slot][1], TARGET.pack(id.slot, *id, 0)
        rows, holding = _Rows(self._database, group), host_prefix(id.slot, HostTable.HOLDING)
        own = table_prefix(id.slot, id, 0, BOOKKEEPING_TABLE)
        found = {
            # A slot that has moved has a timer table of its own.
            "timers": any(target in self._get_timer_targets(group, slot) for slot in (GROUP_SLOT, id.slot)),
            "holds": any(
                HOLDER.unpack_from(key, len(holding))[1:3] == id
                for key, _ in rows.scan(holding, prefix_end(holding))
            ),
            "due calls": any(rows.scan(own + DUE_KEYS, own + PART_KEYS)),
            "failed calls": bool(
                decode_page(await self.ask(ref, 0, QueryOp.FAILED, [b"", 1, False], b""))[0]
            ),
        }
        return [kind for kind, is_found in found.items() if is_found]

    def _find_timer_targets(self, group: GroupId, slot: int) -> set[bytes]:
        prefix = host_prefix(slot, HostTable.TIMER)
        return {
            row[: TARGET.size] for _, row in _Rows(self._database, group).scan(prefix, prefix_end(prefix))
        }

    def _lookup_query(self, name: str) -> Query:
        return lookup_query(slot_of_name(self._salt, self._namespace, name), 0, self._namespace, name)

    def _query_slot_owner(self, query: Query) -> bytes:
        epoch, group = self._owners[query.slot]
        return self._query_group(group, query._replace(epoch=epoch))

    def _query_group(self, group: GroupId, query: Query) -> bytes:
        code, _, result = decode_answer(self._get_applier(group).query(query))
        if code not in (Code.OK, Code.CONDITION, Code.UNKNOWN_PRIMITIVE):
            raise Failure(
                f"cannot read group {group} of the backup: {result.decode(errors='replace') or code}"
            )
        return result if code == Code.OK else b""

    def _raw_applier(self, group: GroupId) -> Applier:
        return Applier(group, _Rows(self._database, group), machines_of(group), limits=_LIMITS)

    def _open_settled_applier(self, group: GroupId) -> Applier:
        applier = self._raw_applier(group)
        # Unfreeze slots that were moving, in memory only.
        keep_only_slots(applier, applier.slots.list_owned(), lambda: None)
        settle(applier, self._committed_transactions)
        return applier


@contextmanager
def _open_database(what: object) -> Iterator[sqlite3.Connection]:
    with closing(sqlite3.connect("")) as database:
        try:
            database.execute("PRAGMA journal_mode = OFF")
            database.execute("CREATE TABLE state (grp INTEGER, key BLOB, value BLOB, PRIMARY KEY (grp, key))")
            yield database
        except sqlite3.OperationalError as error:
            raise Failure(f"cannot unpack {what}: {error}; set TMPDIR to a directory with space") from None


def _store_rows(database: sqlite3.Connection, group: GroupId, rows: list[tuple[bytes, bytes]]) -> None:
    if not rows:  # An empty batch starts a group, which a backup may contain twice.
        database.execute("DELETE FROM state WHERE grp = ?", (group,))
    database.executemany("REPLACE INTO state VALUES (?, ?, ?)", [(group, *row) for row in rows])


@contextmanager
def open_backup(path: Path, namespace: str) -> Iterator[BackupSource]:
    """Reads and checks a whole backup. Raises Failure."""
    from quorate.ops.backups.restoring import BackupScan  # Imported late, as it needs RocksDB.

    groups: set[GroupId] = set()
    with _open_database(path) as database:
        with (
            reported_as(Failure, BackupDamaged),
            Progress("parts of the backup read", guesses=False) as progress,
        ):
            reading = BackupScan(path)
            for saved, rows in reading.steps():
                groups.add(saved.group)
                _store_rows(database, saved.group, rows)
                progress.advance()
        database.commit()
        yield BackupSource(database, groups.difference(reading.removed), namespace)


@asynccontextmanager
async def take_backup(client: Client, namespace: str) -> AsyncIterator[BackupSource]:
    """Takes a backup of a running cluster, which lasts until the block ends. Raises Failure or
    QuorateError."""
    groups: set[GroupId] = set()
    group = SYSTEM_GROUP

    async def add(kind: int, content: bytes) -> None:
        nonlocal group
        if kind == Kind.GROUP:
            group = GroupId(U32.unpack_from(content)[0])
            groups.discard(group)
            _store_rows(database, group, [])
        elif kind == Kind.ROWS:
            _store_rows(database, group, list(decode_rows(bytes((Part.ROWS,)) + content)))
            progress.advance()
        elif kind == Kind.GROUP_END:
            groups.add(group)

    with _open_database("the cluster's backup") as database:
        with Progress("parts of the backup read", guesses=False) as progress:
            await BackupJob(client, add, lambda _: None).run()
        database.commit()
        yield BackupSource(database, groups, namespace)
