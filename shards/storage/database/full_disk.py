"""Stops a process whose cache disk is full, provided that another process can serve. If the process kept
running, its node would refuse new data.

Without a standby, the active process keeps running. Its error messages then say that the disk of the node
``database`` is full, but they mean the cache disk.
"""

from __future__ import annotations

import time
from typing import Final

from quorate.shards.replica.interfaces.store import StoreFailed
from quorate.shards.storage.database.journal import ACTIVE, STANDBY
from quorate.shards.storage.database.reports import active_report, find_missing_machines
from quorate.shards.storage.database.roles import REPORT_INTERVAL_MS, Roles

GRACE_S_BY_ROLE: Final = {STANDBY: 3.0, ACTIVE: 8.0}
"""How long a process tolerates a full disk, by role. If all processes share the disk, the standbys exit
first, and the active process continues to serve reads."""


class FullDiskMonitor:
    """Stops this process if its cache disk stays full and another process can serve. It runs on the same
    thread as :class:`Roles`."""

    def __init__(self, roles: Roles) -> None:
        self._roles: Final = roles
        self._full_since_s: float | None = None

    def check(self) -> None:
        """Raises :class:`StoreFailed` if the disk has been full for too long and another process can serve.
        Call it after each status report to the database."""
        roles, now_s = self._roles, time.monotonic()
        state, cache = roles.journal_state, roles.follower.cache
        if state is None or cache is None or cache.store.space.free >= cache.store.space.reserve:
            self._full_since_s = None
            return
        if self._full_since_s is None:
            self._full_since_s = now_s
        other_role = STANDBY if roles.role == ACTIVE else ACTIVE
        others = [report for report in state.reports if report.id != roles.id and report.role == other_role]
        capable_others = [
            report for report in others if not find_missing_machines(report, active_report(state))
        ]
        has_other = any(
            max(report.silent_ms, report.lag_ms) <= 2 * REPORT_INTERVAL_MS for report in capable_others
        )
        if (
            has_other
            and not roles.problem
            and now_s - self._full_since_s >= GRACE_S_BY_ROLE.get(roles.role, 0.0)
        ):
            raise StoreFailed(
                f"the disk of the cache has less than {cache.store.space.reserve >> 20} MiB free, so another "
                "process serves: free some space, or choose another --data"
            )
