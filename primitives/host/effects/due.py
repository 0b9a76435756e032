"""Stores the *due calls* of user-written state machines until the leader has run them. A due call is a timer
that has fired, or the ``session_ended`` hook for a session that has ended.

When a replica stores such a call, it adds the state machine to a set in memory, so a new leader knows of the
call at once. A reminder timer keeps adding the state machine again until no call is left. As in
``failing.py``, that timer is how a replica learns of the calls after a restart, a snapshot, a move or a
restore.
"""

from __future__ import annotations

from itertools import islice
from typing import Final

from quorate.primitives.host.clients.deduplication import Target
from quorate.primitives.host.context import HostContext
from quorate.primitives.host.effects.records import BOOKKEEPING_TABLE, DUE_KEYS, KEYS_END, PART_KEYS
from quorate.primitives.host.partitions.instances import Instance
from quorate.primitives.host.rows.layout import TARGET_TIMER, HostTimer, decode_target
from quorate.primitives.host.user_machines.digest_rows import is_deleted_or_stopped
from quorate.primitives.wire.records import U32

REMIND_MS: Final = 1000
SESSION_KEYS: Final = DUE_KEYS + b"\0"
"""The key prefix of due ``session_ended`` calls. The session number follows, and the row counts the ended
session's remaining holds."""
TIMER_KEYS: Final = DUE_KEYS + b"\1"
"""The key prefix of due timers. The timer's handle follows the prefix, so the rows sort by deadline. Each row
holds the timer's payload."""


class DueCalls:
    """Stores the due calls of a group's state machines: timers and ``session_ended`` hooks that the leader
    has yet to run."""

    __slots__ = ("_context", "_instances", "_tables", "machines")

    def __init__(self, context: HostContext) -> None:
        self._context: Final = context
        self._tables: Final = context.tables
        self._instances: Final = context.instances
        self.machines: Final[dict[Target, None]] = {}
        """The state machines that may have due calls. Not replicated."""

    def add(self, instance: Instance, key: bytes, row: bytes) -> None:
        """Stores a due call, unless its state machine is stopped."""
        if not is_deleted_or_stopped(instance):
            self._context.begin(instance, 0, 0)
            instance.table(BOOKKEEPING_TABLE).put(key, row)
            self._mark_due(instance)

    def _mark_due(self, instance: Instance) -> None:
        self.machines[instance.key] = None
        self._context.arm_host_timer(HostTimer.DUE, instance, REMIND_MS)

    def unhold(self, instance: Instance, session: bytes) -> None:
        """Removes one hold of an ended session. When no hold is left, drops the session's pending
        ``session_ended`` call."""
        table, key = instance.table(BOOKKEEPING_TABLE), SESSION_KEYS + session
        row = table.get(key)
        if row is None:
            return
        holds_left = U32.unpack(row)[0] - 1
        if holds_left:
            table.put(key, U32.pack(holds_left))
        else:
            table.delete(key)

    def first_keys(self, instance: Instance, count: int) -> list[bytes]:
        """Returns the keys of a state machine's next due calls."""
        keys: list[bytes] = []
        for key, _ in islice(instance.table(BOOKKEEPING_TABLE).scan(DUE_KEYS, PART_KEYS), count):
            keys.append(key)
        return keys

    def on_reminder(self, payload: bytes) -> None:
        """Handles the reminder timer. If the state machine still has due calls, adds it to ``machines``
        again. Also removes orphaned parts of a large payload, which remain if a leader failed before it
        logged all parts. Removing them is safe: a leader logs nothing between the parts of a payload, so this
        timer cannot fire between them."""
        key = decode_target(TARGET_TIMER.unpack(payload)[2])
        self.machines.pop(key, None)
        instance = self._instances.find(key)
        if instance is None:
            return
        table = instance.table(BOOKKEEPING_TABLE)
        for part, _ in table.scan(PART_KEYS, KEYS_END):
            self._tables.allow(1)
            table.delete(part)
        if not is_deleted_or_stopped(instance) and self.first_keys(instance, 1):
            self._mark_due(instance)
