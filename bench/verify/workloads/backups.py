"""Takes a backup in the simulator, and reads primitives from it.

The nodes run their real code for backups, and the rows are settled by the real code of a restore. Only the
client's three rounds are repeated here: ``ops/backups/cuts.py`` explains them, but needs trio.
"""

from __future__ import annotations

import struct
from contextlib import suppress
from functools import partial
from itertools import count
from typing import Any, Final, Protocol, runtime_checkable

from sortedcontainers import SortedDict

from quorate.bench.verify.workloads.runtime import Runtime
from quorate.primitives.errors import Code, QuorateError
from quorate.primitives.host.applier import Applier
from quorate.primitives.host.partitions.catalog import decode_catalog_entry, lookup_query
from quorate.primitives.wire.ids import SYSTEM_GROUP, GroupId, PrimitiveId
from quorate.primitives.wire.records import Query, decode_answer
from quorate.router.slots import locate, slot_of_name
from quorate.shards.engine.snapshots.backups import decode_state_head
from quorate.shards.node.offline.ownership import keep_only_slots
from quorate.shards.node.offline.reservations import find_committed_attempts, settle
from quorate.shards.node.offline.restoring import find_missing_slots
from quorate.shards.replica.system.placement import machines_of

PAUSES_MS: Final = (30, 300, 300, 300)
"""Possible timeouts of a backup's pause. The short one often expires while the cursors open."""
DELAYS_MS: Final = (0, 0, 20, 100)
"""Possible delays before a cursor opens. They give writes the time to spoil an unsafe backup."""
_ROW: Final = struct.Struct(">II")


@runtime_checkable
class BackupClient(Protocol):
    """A simulated client, which can send the admin requests of a backup."""

    @property
    def salt(self) -> bytes:
        """The salt with which the cluster hashes names and keys."""

    async def admin(self, operation: str, *arguments: Any) -> Any:
        """Runs an admin operation."""


class _Rows:
    """The saved rows of one group; see ``tables.Rows``."""

    def __init__(self, rows: list[tuple[bytes, bytes]]) -> None:
        self._rows: Final[SortedDict[bytes, bytes]] = SortedDict(rows)

    def get(self, key: bytes) -> bytes | None:
        return self._rows.get(key)

    def scan(self, start: bytes, end: bytes | None, *, reverse: bool = False) -> Any:
        return ((key, self._rows[key]) for key in self._rows.irange(start, end, (True, False), reverse))


class Backup:
    """The state that a restore would give."""

    def __init__(self, salt: bytes, groups: dict[GroupId, _Rows]) -> None:
        self._salt: Final = salt
        self._appliers: Final = {
            group: Applier(group, rows, machines_of(group)) for group, rows in groups.items()
        }
        committed = {one for applier in self._appliers.values() for one in find_committed_attempts(applier)}
        self._owners: Final[dict[int, tuple[int, GroupId]]] = {}
        for group, applier in self._appliers.items():
            owned = applier.slots.list_owned()
            keep_only_slots(applier, owned, lambda: None)
            settle(applier, committed)
            for slot, epoch in owned.items():
                self._owners[slot] = max(self._owners.get(slot, (0, SYSTEM_GROUP)), (epoch, group))

    def ask(self, name: str, op: int, key: bytes | None = None) -> bytes:
        """Runs a query, whose only argument is ``key``. The result is empty if there is nothing to read."""
        lookup = lookup_query(slot_of_name(self._salt, "", name), 0, "", name)
        if not (row := self._run(lookup)):
            return b""
        found = decode_catalog_entry(row)
        id = PrimitiveId(lookup.slot, found.revision)
        slot, partition = locate(self._salt, id, found.partitions, key or b"")
        query = lookup._replace(slot=slot, primitive=id, partition=partition, type=found.type, op=op)
        return self._run(query._replace(args=[] if key is None else [key]))

    def _run(self, query: Query) -> bytes:
        epoch, group = self._owners[query.slot]
        code, _, result = decode_answer(self._appliers[group].query(query._replace(epoch=epoch)))
        return result if code == Code.OK else b""


class Cut:
    """One attempt to take a backup. Like a real one, it leaves its pauses to expire if it is cancelled."""

    def __init__(self, client: BackupClient, runtime: Runtime) -> None:
        self._client: Final = client
        self._runtime: Final = runtime
        self._id: Final = runtime.random.getrandbits(62)
        self._tokens: Final[dict[GroupId, bytes]] = {}
        self._cursors: Final[dict[GroupId, tuple[int, bytes]]] = {}
        self._saved: Final[dict[GroupId, _Rows]] = {}

    async def take(self) -> Backup | None:
        """Returns the backup, or None if the cut was lost."""
        try:
            backup = await self._take()
        except QuorateError:
            backup = None
        for node in sorted({node for node, _ in self._cursors.values()}):
            with suppress(QuorateError):  # Cursors also expire.
                await self._ask("backup-cursors", node, "close")
        return backup

    async def _take(self) -> Backup | None:
        next_group, groups = await self._ask("backup", SYSTEM_GROUP, "groups")
        for step in (self._pause, self._open, self._resume):
            await self._runtime.together([partial(step, group) for group in groups])
        if (await self._ask("backup", SYSTEM_GROUP, "groups"))[0] != next_group or find_missing_slots(
            decode_state_head(head).slots for _, head in self._cursors.values()
        ):
            return None
        await self._runtime.together([partial(self._save, group) for group in groups])
        return Backup(self._client.salt, self._saved) if len(self._saved) == len(groups) else None

    async def _pause(self, group: GroupId) -> None:
        self._tokens[group] = await self._ask(
            "backup", group, "pause", self._runtime.random.choice(PAUSES_MS)
        )

    async def _open(self, group: GroupId) -> None:
        await self._runtime.sleep_ms(self._runtime.random.choice(DELAYS_MS))
        self._cursors[group] = await self._ask("backup", group, "open")

    async def _resume(self, group: GroupId) -> None:
        await self._ask("backup", group, "resume", self._tokens[group])

    async def _save(self, group: GroupId) -> None:
        rows = await self._read(group)
        if rows and rows[0][1] == self._cursors[group][1]:
            self._saved[group] = _Rows(rows[1:-1])

    async def _read(self, group: GroupId) -> list[tuple[bytes, bytes]]:
        """Returns a cursor's header, rows and trailer, or nothing if the node has lost the cursor."""
        rows: list[tuple[bytes, bytes]] = []
        data, numbers = b"", count()
        while piece := await self._ask(
            "backup-cursors", self._cursors[group][0], "read", group, next(numbers)
        ):
            data += piece
            while len(data) >= _ROW.size and len(data) >= (end := _ROW.size + sum(_ROW.unpack_from(data))):
                key_end = _ROW.size + _ROW.unpack_from(data)[0]
                rows.append((data[_ROW.size : key_end], data[key_end:end]))
                data = data[end:]
                if len(rows) > 1 and not rows[-1][0]:
                    return rows
        return []

    async def _ask(self, operation: str, group_or_node: int, *arguments: object) -> Any:
        return await self._client.admin(operation, group_or_node, self._id, *arguments)
