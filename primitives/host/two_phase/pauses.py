"""Pauses COMMIT and FORGET in a group, so that a backup contains each transaction either completely or not at
all.

While all groups are paused, the decision rows stay the same. Copies of the groups taken at any moments during
the pause are consistent: in each slot, a decided attempt is either finished, or still has its reservation and
its decision row.

A leader also freezes its whole log while the cursors open (``ops/backups/cuts.py``). A leader of release 1.3
does not, so the pause is what keeps transactions whole during an upgrade.
"""

from __future__ import annotations

from typing import Final

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.instances import Instances
from quorate.primitives.host.rows.layout import HOST_TARGET, HostTable, HostTimer
from quorate.primitives.host.rows.tables import BufferedTable
from quorate.primitives.host.timers import Timers
from quorate.primitives.replicated.machine import OK, Result
from quorate.primitives.wire.ids import GROUP_SLOT
from quorate.primitives.wire.records import U64

EXPIRED: Final = "the pause of a group has expired"
"""The error text for an attempt to end a pause that has already ended. Never change this text: a backup
matches on it to decide whether to retry."""


class CommitPauses:
    """Tracks the pauses of commit decisions in a group. Each pause has a token that is used only once."""

    __slots__ = ("_instances", "_rows", "_timers")

    def __init__(self, instances: Instances, timers: Timers) -> None:
        self._instances: Final = instances
        self._timers: Final = timers
        self._rows: dict[bytes, bytes] | None = None

    def _table(self) -> BufferedTable:
        return self._instances.slot_table(GROUP_SLOT, HostTable.PAUSE)

    def _load_pauses(self) -> dict[bytes, bytes]:
        if self._rows is None:
            self._rows = dict(self._table().scan())
        return self._rows

    @property
    def is_paused(self) -> bool:
        return bool(self._load_pauses())

    @property
    def tokens(self) -> list[bytes]:
        return sorted(self._load_pauses())

    @property
    def until_ms(self) -> int:
        """The log time at which the last pause expires; 0 if there is none."""
        # A timer's handle begins with its deadline.
        return max([int(U64.unpack_from(timer)[0]) for timer in self._load_pauses().values()], default=0)

    def pause(self, token: bytes, until_ms: int) -> Result:
        """Begins a pause that lasts until ``until_ms``. Does nothing if a pause with this token is already
        active."""
        rows = self._load_pauses()
        if token not in rows:
            rows[token] = self._timers.arm(until_ms, HOST_TARGET, bytes((HostTimer.RESUME,)) + token)
            self._table().put(token, rows[token])
        return OK

    def resume(self, token: bytes) -> Result:
        """Ends the pause with this token. Returns the code CONDITION if it has already ended."""
        timer = self._load_pauses().pop(token, None)
        if timer is None:
            return Code.CONDITION, EXPIRED.encode()
        self._timers.disarm(timer)
        self._table().delete(token)
        return OK
