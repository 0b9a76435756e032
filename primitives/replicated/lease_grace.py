"""Extends the leases of key spaces by a grace period after an outage.

A client cannot renew a lease while the group has no leader, or its leader is frozen or commits nothing. It
also needs time to find the cluster again. So each record that fires timers says how long its leader has
served without such an outage. If there was an outage since a lease's last renewal, the lease's time to live
starts again at the end of the outage. This happens when the lease's timer fires, so an election costs nothing
for each lease.
"""

from __future__ import annotations

from typing import Final

from quorate.primitives.replicated.machine import Context

GRACES_MAX: Final = 2
"""The number of grace periods that a lease gets between renewals. The limit keeps repeated elections from
extending an abandoned lease forever."""
GRACE_MS_MAX: Final = 300_000
"""The maximum part of a lease's time to live that a grace period restores. That is enough time for a client
to connect."""
FIND_LEADER_MS: Final = 1000
"""Added to each grace period, so that the client can find the new leader."""


def extend_deadline_ms(ctx: Context, ttl_ms: int, deadline_ms: int, graces: int) -> int:
    """Returns the new deadline of a lease whose deadline has passed, or 0 if the lease expires now.
    ``graces`` is the number of grace periods since its last renewal. Call this only in a timer."""
    if ctx.served_ms < 0 or graces >= GRACES_MAX:
        return 0
    resumed_ms = ctx.log_time_ms - ctx.served_ms
    renewed_ms = deadline_ms - ttl_ms - 1
    extended_ms = resumed_ms + min(ttl_ms, GRACE_MS_MAX) + FIND_LEADER_MS
    return extended_ms if resumed_ms >= renewed_ms and extended_ms > ctx.log_time_ms else 0
