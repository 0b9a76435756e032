"""Pauses COMMIT and FORGET in a group, so that a backup has all of a transaction or none.

While all groups are paused, the decision rows stay the same. Copies of the groups from any moments in that
time fit together: each decided attempt is finished in a slot, or still has its reservation and its row.
"""

from __future__ import annotations

from typing import Final

from quorate.primitives.errors import Code
from quorate.primitives.host.instances import Instances
from quorate.primitives.host.layout import HOST_TARGET, HostTable, HostTimer
from quorate.primitives.host.tables import BufferedTable
from quorate.primitives.host.timers import Timers
from quorate.primitives.replicated.machine import Result
from quorate.primitives.wire.ids import GROUP_SLOT
from quorate.primitives.wire.records import U64


class Pauses:
    """The pauses of a group, each under the id of its backup."""

    __slots__ = ("_instances", "_rows", "_timers")

    def __init__(self, instances: Instances, timers: Timers) -> None:
        self._instances: Final = instances
        self._timers: Final = timers
        self._rows: dict[bytes, bytes] | None = None

    def _table(self) -> BufferedTable:
        return self._instances.slot_table(GROUP_SLOT, HostTable.PAUSE)

    def _loaded(self) -> dict[bytes, bytes]:
        if self._rows is None:
            self._rows = dict(self._table().scan())
        return self._rows

    @property
    def is_paused(self) -> bool:
        return bool(self._loaded())

    def pause(self, backup: bytes, revision: int, until_ms: int) -> Result:
        """Begins a pause, unless it has begun. Answers the revision at which it did."""
        rows = self._loaded()
        if backup not in rows:
            timer = self._timers.arm(until_ms, HOST_TARGET, bytes((HostTimer.RESUME,)) + backup)
            rows[backup] = U64.pack(revision) + timer
            self._table().put(backup, rows[backup])
        return Code.OK, rows[backup][: U64.size]

    def resume(self, backup: bytes) -> Result:
        """Ends a pause, and answers like :meth:`pause`. CONDITION: it has ended before."""
        row = self._loaded().pop(backup, None)
        if row is None:
            return Code.CONDITION, b""
        self._timers.disarm(row[U64.size :])
        self._table().delete(backup)
        return Code.OK, row[: U64.size]
