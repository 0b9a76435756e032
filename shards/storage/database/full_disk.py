"""Stops a process whose cache disk is full, if another process can serve. Otherwise its node would refuse new
data.

Without a standby, the active process keeps running. Its errors then name the node ``database``, but mean this
disk.
"""

from __future__ import annotations

import time
from typing import Final

from quorate.shards.replica.interfaces.store import StoreFailed
from quorate.shards.storage.database.reports import active_report, lacked_machines
from quorate.shards.storage.database.roles import ACTIVE, LOOK_MS, STANDBY, Roles

PATIENCE_S: Final = {STANDBY: 3.0, ACTIVE: 8.0}
"""How long a process tolerates a full disk, by role. If all processes share the disk, the standbys exit
first, and the active process continues to serve reads."""


class FullDisk:
    """Stops this process if its cache disk stays full and another process can serve. It runs on the same
    thread as :class:`Roles`."""

    def __init__(self, roles: Roles) -> None:
        self._roles: Final = roles
        self._since_s: float | None = None

    def check(self) -> None:
        """Raises :class:`StoreFailed` if the disk has been full for too long and another process can serve.
        Call it after each status report to the database."""
        roles, now_s = self._roles, time.monotonic()
        state, cache = roles.journal_state, roles.follower.cache
        if state is None or cache is None or cache.store.space.free >= cache.store.space.reserve:
            self._since_s = None
            return
        if self._since_s is None:
            self._since_s = now_s
        needed = STANDBY if roles.role == ACTIVE else ACTIVE
        others = [one for one in state.reports if one.id != roles.id and one.role == needed]
        able = [one for one in others if not lacked_machines(one, active_report(state))]
        has_other = any(max(one.silent_ms, one.lag_ms) <= 2 * LOOK_MS for one in able)
        if has_other and not roles.problem and now_s - self._since_s >= PATIENCE_S.get(roles.role, 0.0):
            raise StoreFailed(
                f"the disk of the cache has less than {cache.store.space.reserve >> 20} MiB free, so another "
                "process serves: free some space, or choose another --data"
            )
