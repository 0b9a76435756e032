"""Keeps a restored or recovered cluster from starting while programs still rely on the old cluster's locks.

The new cluster may not know that a lock was granted, and cannot reach the holder. But a holder gives up its
lock on its own once the old cluster has been silent for a session timeout. So ``snapshot restore`` and
``recover`` keep the new store marked as unfinished until one session timeout after the command began. No node
serves an unfinished store.
"""

from __future__ import annotations

import math
import time
from typing import Final

from quorate.ops.cli.exits import notice
from quorate.ops.cli.values import show_seconds
from quorate.primitives.handles.grace import GRACE_S, compute_lease_s
from quorate.router.session.settings import SessionSettings

DEFAULT_LEASE_S_MAX: Final = math.ceil(compute_lease_s(SessionSettings().timeout_ms / 1000, GRACE_S))
"""The longest lease that a program has with default settings: that of ``lock run`` and similar commands."""


class OldLocks:
    """Waits for the old cluster's locks to expire. The wait is counted from the creation of this object.
    Create the object after the old cluster has stopped but before the restore or recovery begins, so that
    this work counts towards the wait."""

    def __init__(self, wait_s: float | None) -> None:
        """``wait_s`` is the value of ``--lock-wait``."""
        self._wait_s: Final = wait_s
        self._began_s: Final = time.monotonic()

    def wait_for_expiry(self, lease_ms: int) -> None:
        """Waits until the old cluster's locks have expired. ``lease_ms`` is the longest lease in the restored
        data. That data may lack entire sessions, so the lease is assumed to be at least the longest default
        lease."""
        longest_lease_s = max(lease_ms / 1000, DEFAULT_LEASE_S_MAX)
        left_s = (
            self._began_s + (longest_lease_s if self._wait_s is None else self._wait_s) - time.monotonic()
        )
        if left_s > 0:
            notice(
                f"waiting {show_seconds(left_s)}, until programs have given up the old cluster's locks; if "
                "one has a longer session timeout or lease than the data shows, name it with --lock-wait"
                if self._wait_s is None
                else f"waiting {show_seconds(left_s)} for --lock-wait"
            )
            time.sleep(left_s)
