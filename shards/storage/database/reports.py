"""Interprets the processes' status reports. It finds the active process, and the state machines that another
process would need in order to take over."""

from __future__ import annotations

from quorate.shards.storage.database.journal import ACTIVE, LOADING, JournalState, Report
from quorate.shards.storage.database.ports import Ports


def active_report(state: JournalState | None) -> Report | None:
    """Returns the report of the process that took over last, or None if no report says that its process is
    active. That process may have died since."""
    if state is None:
        return None
    active_reports = (
        report for report in state.reports if report.role == ACTIVE and report.cluster == state.head.cluster
    )
    return max(active_reports, key=lambda report: report.seen, default=None)


def find_missing_machines(report: Report, active: Report | None) -> list[str]:
    """Returns the user-defined state machines that the ``active`` process has loaded but another process has
    not. ``report`` is the other process's report. That process could not run these state machines after a
    takeover."""
    ports = Ports.decode(report.ports)
    if active is None:
        return []
    # Release 1.3 loads its state machines only after it has read the journal.
    if report.role == LOADING and not ports.machines:
        return []
    return sorted(set(Ports.decode(active.ports).machines).difference(ports.machines))
