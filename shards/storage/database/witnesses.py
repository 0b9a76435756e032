"""Decides whether a failover of the database may have lost a takeover.

While the active process is cut off from the database, a standby may take over and acknowledge writes. A
failover can then lose that takeover, and the journal on the new primary ends with the previous writer's
records, as if nothing had happened. Only the standby knows better. So each process that was alive before the
outage is a *witness*, and the writer accepts a new timeline only after all witnesses have reported there.

A process that stops leaves a last report, with the role ``STOPPED``. A deleted report would prove nothing,
since a lagging replica may never have had it.
"""

from __future__ import annotations

from typing import Final

from quorate.shards.storage.database.journal import ACTIVE, STOPPED, JournalState, Report


class Witnesses:
    """The other processes that could have taken over without this process noticing."""

    def __init__(self, own_id: bytes, gone_ms: int) -> None:
        """A process that has not reported for ``gone_ms`` is no witness."""
        self._own_id: Final = own_id
        self._gone_ms: Final = gone_ms
        self._names: dict[bytes, str] = {}
        """The name of each witness, by its id."""
        self._looked_ms = self._connected_ms = 0
        self._timeline = 0
        """The timeline of the last state."""
        self._ages_ms: dict[bytes, int] = {}
        """The age of each report in the last state."""
        self._heard: dict[bytes, Report] = {}
        """The latest report of each process that is known to have reported on that timeline."""
        self.timeline_seen_ms = 0
        """When this process first saw that timeline."""

    def observe(self, state: JournalState, now_ms: int) -> None:
        """Takes note of the reports in ``state``. Call it for each state that the process reads."""
        is_same_timeline = state.timeline == self._timeline
        if not is_same_timeline:
            self._timeline, self.timeline_seen_ms, self._heard = state.timeline, now_ms, {}
        for report in state.reports:
            # A report's age may mix the clocks of two servers, so only a falling age shows a new report.
            is_new = is_same_timeline and report.silent_ms < self._ages_ms.get(
                report.id, report.silent_ms + 1
            )
            if is_new or report.role == STOPPED or report.id in self._heard:
                self._heard[report.id] = report
        self._ages_ms = {report.id: report.silent_ms for report in state.reports}
        if state.head.timeline == state.timeline:
            self._heard.clear()
            self._update_names(state, now_ms)

    def _update_names(self, state: JournalState, now_ms: int) -> None:
        # After an outage all reports are old, so the witnesses get time to report again.
        if now_ms - self._looked_ms > self._gone_ms // 2:
            self._connected_ms = now_ms
        self._looked_ms = now_ms
        spared = self._names if now_ms - self._connected_ms <= self._gone_ms else {}
        # A restarted process replaces the one that had its name and address.
        oldest_first = sorted(state.reports, key=lambda report: -report.silent_ms)
        self._names = {
            report.id: report.name
            for report in {(report.name, report.address): report for report in oldest_first}.values()
            if report.id != self._own_id
            and report.role != STOPPED
            and (report.silent_ms <= self._gone_ms or report.id in spared)
        }

    def find_missing(self, acknowledged_seq: int) -> dict[bytes, str]:
        """Returns the witnesses that have not ruled out a takeover on the new timeline, as names by id.
        ``acknowledged_seq`` is the writer's last record that the previous primary acknowledged."""
        return {
            process: name
            for process, name in self._names.items()
            if process not in self._heard or _may_have_taken_over(self._heard[process], acknowledged_seq)
        }


def _may_have_taken_over(report: Report, acknowledged_seq: int) -> bool:
    """A takeover follows the writer's acknowledged records. A process that has seen later records must first
    replay them from the new primary, which may have other records with the same numbers."""
    return report.seen > acknowledged_seq and (report.role == ACTIVE or report.applied < report.seen)
