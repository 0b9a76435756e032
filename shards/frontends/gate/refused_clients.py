"""Counts the client connections that a node refuses, and logs some of them.

A scan of the port, or a client that keeps retrying, causes thousands of refusals, which would fill the log.
"""

from __future__ import annotations

import math
from typing import Final

import trio

from quorate.shards.logs import log

WARNING_S: Final = 10.0
"""The rate limit for warnings. Within this many seconds, the node warns once about too many connections, and
once for each refused address and reason."""
ADDRESSES_MAX: Final = 20
"""The maximum number of refused addresses that are logged within ``WARNING_S``."""


class RefusedClients:
    """Counts the client connections that one node has refused, and logs them at a limited rate."""

    __slots__ = ("_interval_end_s", "_logged", "_suppressed", "_warn_at", "failed", "over_limit")

    def __init__(self) -> None:
        self.over_limit = 0
        """The number of connections that were refused because of a connection limit."""
        self.failed = 0
        """The number of connections that were refused because they failed to authenticate, or did not send
        their first message in time."""
        self._warn_at = -math.inf
        """When the next warning about too many connections may be logged."""
        self._logged: Final[set[tuple[str, str]]] = set()
        """The (address, reason) pairs that were logged in the current interval."""
        self._interval_end_s = -math.inf
        self._suppressed = 0
        """The number of refusals that were not logged since the last log line."""

    def note_over_limit(self, reason: str) -> None:
        """Counts a connection that was refused because of a connection limit, and logs a rate-limited
        warning."""
        self.over_limit += 1
        now = trio.current_time()
        if now >= self._warn_at:
            self._warn_at = now + WARNING_S
            log.warning("too many client connections", reason=reason, refused=self.over_limit)

    def note_failed(self, host: str, reason: str, user: str = "") -> None:
        """Counts a connection that was refused because of its credentials or a missing greeting. Also logs a
        rate-limited warning."""
        self.failed += 1
        now, key = trio.current_time(), (host, reason)
        if now >= self._interval_end_s:
            self._interval_end_s = now + WARNING_S
            self._logged.clear()
        if key in self._logged or len(self._logged) >= ADDRESSES_MAX:
            self._suppressed += 1
            return
        self._logged.add(key)
        extra_fields = {"user": user} if user else {}
        if self._suppressed:
            extra_fields["others"] = str(self._suppressed)
            self._suppressed = 0
        log.warning("client connection refused", host=host, reason=reason, **extra_fields)
