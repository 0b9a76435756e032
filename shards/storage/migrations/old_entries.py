"""Recognizes log entries from below level 16.

A cluster that release 1.3 has raised to level 16 still has such entries in its logs, and a leader with 1.3
sends them to new replicas. A replica that applied them by today's rules would diverge.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from quorate.primitives.levels import LEVEL_MIN
from quorate.primitives.wire.records import Internal, Type, decode_entry, decode_record, level_of_entry
from quorate.raftgroup.types import Entry, EntryKind
from quorate.shards.replica.system.records import SystemOp

_LEVEL_ARGUMENT: Final = slice(5, 6)
"""The place of the level among the arguments of the bootstrap record. At level 1 they end before it."""


def begins_with_old_entry(entries: Iterable[Entry]) -> bool:
    """Whether the first of ``entries`` that has records is from below level 16. Later ones need no check,
    since a group keeps the highest level that it has applied."""
    for entry in entries:
        # The sequencer of NOPaxos leaves out the data of the entries that it returns to the leader.
        if entry.kind == EntryKind.NORMAL and entry.data:
            return level_of_entry(entry.data) < LEVEL_MIN and not _bootstraps_at_known_level(entry.data)
    return False


def _bootstraps_at_known_level(data: bytes) -> bool:
    """Release 1.3 logs the bootstrap record in an entry without a level, since the cluster has none yet."""
    return any(
        isinstance(record, Internal)
        and (record.type, record.op) == (Type.SYSTEM, SystemOp.FOUND)
        and record.args[_LEVEL_ARGUMENT] >= [LEVEL_MIN]
        for record in map(decode_record, decode_entry(data)[1])
    )
