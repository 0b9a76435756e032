"""Counts the client connections that a node refuses, and logs some of them.

A scan of the port, or a client that tries again and again, brings thousands, which would fill the log.
"""

from __future__ import annotations

import math
from typing import Final

import trio

from quorate.shards.logs import log

WARNING_S: Final = 10.0
"""In this time the node logs once that there are too many connections, and once why it refuses an address."""
ADDRESSES_MAX: Final = 20
"""Of so many addresses."""


class RefusedClients:
    """The connections that one node has refused."""

    __slots__ = ("_named", "_named_until", "_unnamed", "_warn_at", "failed", "over_limit")

    def __init__(self) -> None:
        self.over_limit = 0
        """How many were refused because there were too many."""
        self.failed = 0
        """How many failed to show that they may be served."""
        self._warn_at = -math.inf
        """When the next warning about too many connections may be logged."""
        self._named: Final[set[tuple[str, str]]] = set()
        """The addresses that were logged lately, with the reason."""
        self._named_until = -math.inf
        self._unnamed = 0
        """How many were not logged since the last line."""

    def note_over_limit(self, reason: str) -> None:
        """A connection is refused because there are too many."""
        self.over_limit += 1
        now = trio.current_time()
        if now >= self._warn_at:
            self._warn_at = now + WARNING_S
            log.warning("too many client connections", reason=reason, refused=self.over_limit)

    def note_failed(self, host: str, reason: str, user: str = "") -> None:
        """A connection is refused for what the client sent, or did not send."""
        self.failed += 1
        now, named = trio.current_time(), (host, reason)
        if now >= self._named_until:
            self._named_until = now + WARNING_S
            self._named.clear()
        if named in self._named or len(self._named) >= ADDRESSES_MAX:
            self._unnamed += 1
            return
        self._named.add(named)
        more = {"user": user} if user else {}
        if self._unnamed:
            more["others"] = str(self._unnamed)
            self._unnamed = 0
        log.warning("client connection refused", host=host, reason=reason, **more)
