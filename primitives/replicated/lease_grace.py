"""The grace that the leases of key spaces get after an outage.

A client cannot renew a lease while the group has no leader, or its leader is frozen or commits nothing. It
also needs time to find the cluster again. So from level 9 on, each record that fires timers says for how long
its leader has served without such an outage. If there was one since a lease's last renewal, the lease's time
to live starts again at the end of the outage. This happens when the lease's timer fires, so an election costs
nothing for each lease.
"""

from __future__ import annotations

from typing import Final

from quorate.primitives.replicated.machine import Context

GRACES_MAX: Final = 2
"""A lease gets this many after a renewal. So repeated elections do not keep an abandoned lease for ever."""
GRACE_MS_MAX: Final = 300_000
"""Of a longer time to live, only this much starts again. That is enough for a client to connect."""
FINDING_MS: Final = 1000
"""Added to each grace, for the client to find the new leader."""


def graced_deadline_ms(ctx: Context, ttl_ms: int, deadline_ms: int, graces: int) -> int:
    """Returns the new deadline of a lease whose deadline has passed, or 0 if the lease ends now. ``graces``:
    how many it has had since its last renewal. Call it in a timer."""
    if ctx.served_ms < 0 or graces >= GRACES_MAX:
        return 0
    resumed_ms = ctx.log_time_ms - ctx.served_ms
    renewed_ms = deadline_ms - ttl_ms - 1
    graced_ms = resumed_ms + min(ttl_ms, GRACE_MS_MAX) + FINDING_MS
    return graced_ms if resumed_ms >= renewed_ms and graced_ms > ctx.log_time_ms else 0
