"""Gives priority in a takeover to a standby that has the required user-defined state machines. A standby that
lacks a state machine would refuse calls to it."""

from __future__ import annotations

from typing import Final

from quorate.shards.storage.database.journal import STANDBY, Report
from quorate.shards.storage.database.ports import Ports
from quorate.shards.storage.database.reports import active_report, find_missing_machines
from quorate.shards.storage.database.roles import REPORT_INTERVAL_MS, Roles

FRESH_MS: Final = 3 * REPORT_INTERVAL_MS
"""The maximum age of a standby's report for the standby to count as alive. A standby with an older report may
have died together with the active process."""


class TakeoverPriority:
    """Decides whether another standby is better suited to take over than this process. It runs on the same
    thread as :class:`Roles`."""

    def __init__(self, roles: Roles) -> None:
        self._roles: Final = roles
        self._active: Report | None = None
        """The report of the last active process. It is remembered here because a process deletes its report
        when it stops."""

    def check(self) -> None:
        """Decides whether this process should let another standby take over first, and sets
        ``roles.gives_way`` accordingly. Call it after each status report."""
        roles, state = self._roles, self._roles.journal_state
        if state is None:
            return
        self._active = active_report(state) or self._active
        own_ranks = [self._rank(report) for report in state.reports if report.id == roles.id]
        standby_ranks = [
            self._rank(report)
            for report in state.reports
            if report.role == STANDBY
            and report.silent_ms <= FRESH_MS
            and report.lag_ms <= roles.settings.gone_ms
        ]
        roles.gives_way = bool(own_ranks and standby_ranks) and min(standby_ranks) < own_ranks[0]

    def _rank(self, report: Report) -> tuple[int, int]:
        """Ranks a standby for a takeover; lower is better. The first item is the number of state machines
        that the active process has and the standby lacks. The second item favours the standby with the most
        state machines. It is needed because the active process may be unknown, or may itself lack a state
        machine."""
        return len(find_missing_machines(report, self._active)), -len(Ports.decode(report.ports).machines)
