"""Reads from the processes' reports which one is active, and what another lacks to succeed it."""

from __future__ import annotations

from quorate.shards.storage.database.journal import JournalState, Report
from quorate.shards.storage.database.ports import Ports
from quorate.shards.storage.database.roles import ACTIVE, LOADING


def active_report(state: JournalState | None) -> Report | None:
    """The last process that has taken over, as far as the reports tell. It may have died since."""
    if state is None:
        return None
    actives = (one for one in state.reports if one.role == ACTIVE and one.cluster == state.head.cluster)
    return max(actives, key=lambda one: one.seen, default=None)


def lacked_machines(report: Report, active: Report | None) -> list[str]:
    """The machines of users that only ``active`` knows. After a takeover, the process cannot run them."""
    told = Ports.decode(report.ports)
    if active is None or told.format == 1:  # Older releases do not name their machines.
        return []
    if report.role == LOADING and not told.machines:  # It loads them when it has read the journal.
        return []
    return sorted(set(Ports.decode(active.ports).machines).difference(told.machines))
