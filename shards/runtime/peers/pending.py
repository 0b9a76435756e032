"""Limits the number of incoming connections that are still in their handshake, since any program can open
such connections."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

import trio

from quorate.router.addresses import connection_count_key

HANDSHAKES_MAX: Final = 64
"""The maximum number of incoming connections that may be in their handshake at once. A connection that has
shown a node's certificate does not count."""


class Displaced(Exception):
    """Raised when an incoming connection's handshake is cancelled to make room for a newer connection."""


class PendingHandshakes:
    """Limits the number of incoming connections that have not yet proved that they come from a node."""

    def __init__(self, warn: Callable[[str], object]) -> None:
        """``warn`` gets a line for the log whenever the limit is reached."""
        self._warn: Final = warn
        self._handshakes: Final[dict[trio.CancelScope, str]] = {}
        """The host of each connection that is in its handshake, the oldest first."""

    @contextmanager
    def track(self, host: str) -> Iterator[None]:
        """Counts a connection from ``host`` while it is in its handshake. Raises :class:`Displaced` if the
        connection is evicted for a newer one. At the limit, the oldest handshake of the host with the most
        handshakes is evicted, so that one host cannot lock out the others."""
        if len(self._handshakes) >= HANDSHAKES_MAX:
            self._warn(f"more than {HANDSHAKES_MAX} connections are in their handshake")
            ((busiest_host, _),) = Counter(self._handshakes.values()).most_common(1)
            oldest_scope = next(
                candidate for candidate, source in self._handshakes.items() if source == busiest_host
            )
            del self._handshakes[oldest_scope]
            oldest_scope.cancel()
        with trio.CancelScope() as scope:
            self._handshakes[scope] = connection_count_key(host)
            try:
                yield
            finally:
                self._handshakes.pop(scope, None)
        if scope.cancelled_caught:
            raise Displaced
