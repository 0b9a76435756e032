"""Tells the log which tokens have expired, on the node that leads group 0.

Each node refuses them by its own clock. None of them is deleted: if that was a wrong clock, they are valid
again once it is right.
"""

from __future__ import annotations

import time
from typing import Final

import trio

from quorate.shards.logs import log
from quorate.shards.replica.system.access import expiries
from quorate.shards.runtime.process.cluster_access import ClusterAccess

LOOK_S: Final = 1.0


async def tell_expired(cluster: ClusterAccess) -> None:
    """Logs each token at its end, until cancelled."""
    last_s = time.time()
    while True:
        await trio.sleep(LOOK_S)
        now_s = time.time()
        if cluster.leads_cluster:
            for token, at in expiries(cluster.settings).items():
                if last_s < at <= now_s:
                    log.info("a token has expired; `quorate token revoke` forgets it", token=token)
        last_s = now_s
