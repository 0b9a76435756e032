"""Reads and applies the *tail* of a stopped replica: the log entries that its rows do not include yet."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from typing import Final

from quorate.primitives.host.applier import Applier
from quorate.primitives.wire.ids import SYSTEM_GROUP
from quorate.primitives.wire.records import needs_flush
from quorate.raftgroup.membership import decode_membership
from quorate.raftgroup.types import Entry, EntryKind, Index, LogReader, Membership
from quorate.shards import logs
from quorate.shards.replica.interfaces.store import Store, StoredReplica
from quorate.shards.replica.system.machine import SystemMachine
from quorate.shards.replica.system.placement import machines_of
from quorate.shards.replica.system.records import state_query
from quorate.shards.replica.system.state import ClusterState
from quorate.shards.storage.migrations.replay import replay

_READ_BYTES: Final = 64 << 10
_FLUSH_BYTES: Final = 8 << 20


def iter_entries_after(log: LogReader, index: int) -> Iterator[Entry]:
    """Yields the entries of a log that follow ``index``."""
    while index < log.last_index():
        for entry in log.entries(Index(index + 1), Index(log.last_index() + 1), _READ_BYTES):
            yield entry
            index = entry.index


def iter_tail(store: Store, stored: StoredReplica) -> Iterator[Entry]:
    """Yields the entries that a replica's rows do not include."""
    return iter_entries_after(store.log(stored.identity.group), stored.applied)


def open_applier(store: Store, stored: StoredReplica) -> Applier:
    """Opens a replica's rows. The applier writes nothing until it is flushed."""
    group = stored.identity.group
    return Applier(group, store.state(group, stored.epoch), machines_of(group))


def apply_tail(
    applier: Applier,
    stored: StoredReplica,
    entries: Iterable[Entry],
    flush: Callable[[Index, Membership], None],
) -> Membership:
    """Applies the tail ``entries`` of the replica ``stored``, and returns the group's members at its end.
    Whenever the applier's changes must be written, calls ``flush`` with the last applied index and the
    members. The caller writes the changes that remain at the end. Raises ``MachineMissing``."""
    index, membership = stored.applied, stored.membership
    for entry in entries:
        if entry.kind == EntryKind.NORMAL:
            if needs_flush(entry.data) or applier.overlay_bytes > _FLUSH_BYTES:
                flush(index, membership)
            replay(applier, entry.data)
            for failure in applier.reports.failures:
                logs.log.error(failure)
            applier.reports.failures.clear()
        elif entry.kind == EntryKind.MEMBERSHIP:
            membership = decode_membership(entry.data)
        index = entry.index
    return membership


def read_state(store: Store) -> ClusterState | None:
    """Returns the cluster's state after the last entry in a store's log of group 0, or None if the store has
    no such state. Writes nothing."""
    stored = next((one for one in store.replicas() if one.identity.group == SYSTEM_GROUP), None)
    if stored is None:
        return None
    machines = machines_of(SYSTEM_GROUP)
    with closing(Applier(SYSTEM_GROUP, store.state(SYSTEM_GROUP, stored.epoch), machines)) as applier:
        for entry in iter_tail(store, stored):
            if entry.kind == EntryKind.NORMAL:
                replay(applier, entry.data)
        applier.query(state_query())
    machine = machines[SystemMachine.TYPE]
    return machine.state if isinstance(machine, SystemMachine) else None
