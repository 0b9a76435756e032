"""Determines from the processes' reports which process is active, and which state machines another process
lacks to succeed it."""

from __future__ import annotations

from quorate.shards.storage.database.journal import JournalState, Report
from quorate.shards.storage.database.ports import Ports
from quorate.shards.storage.database.roles import ACTIVE, LOADING


def active_report(state: JournalState | None) -> Report | None:
    """Returns the report of the process that took over last, or None if no report says that its process is
    active. That process may have died since."""
    if state is None:
        return None
    actives = (one for one in state.reports if one.role == ACTIVE and one.cluster == state.head.cluster)
    return max(actives, key=lambda one: one.seen, default=None)


def lacked_machines(report: Report, active: Report | None) -> list[str]:
    """Returns the user-defined state machines that the ``active`` process has and the process of ``report``
    lacks. That process could not run them after a takeover."""
    told = Ports.decode(report.ports)
    if active is None or told.format == 1:  # Older releases do not name their machines.
        return []
    # A process loads its state machines only after it has read the journal.
    if report.role == LOADING and not told.machines:
        return []
    return sorted(set(Ports.decode(active.ports).machines).difference(told.machines))
