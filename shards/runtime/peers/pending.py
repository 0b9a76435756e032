"""Limits the incoming connections that are in their handshake, since any program can open them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

import trio

from quorate.router.addresses import counted_host

HANDSHAKES_MAX: Final = 64
"""Incoming connections in their handshake, at a time. One that has shown a node's certificate does not
count."""


class Displaced(Exception):
    """A connection has lost its place among the handshakes to a newer one."""


class PendingHandshakes:
    """The incoming connections that have not shown yet that they are a node's."""

    def __init__(self, warn: Callable[[str], object]) -> None:
        """``warn`` gets a line for the log whenever the limit is reached."""
        self._warn: Final = warn
        self._handshakes: Final[dict[trio.CancelScope, str]] = {}
        """The host of each connection that is in its handshake, the oldest first."""

    @contextmanager
    def counted(self, host: str) -> Iterator[None]:
        """Counts a connection from ``host`` while it is in its handshake. Raises :class:`Displaced` when a
        newer one needs the room. The host with the most gives up its oldest, so it keeps no other out."""
        if len(self._handshakes) >= HANDSHAKES_MAX:
            self._warn(f"more than {HANDSHAKES_MAX} connections are in their handshake")
            ((busiest, _),) = Counter(self._handshakes.values()).most_common(1)
            oldest = next(one for one, source in self._handshakes.items() if source == busiest)
            del self._handshakes[oldest]
            oldest.cancel()
        with trio.CancelScope() as scope:
            self._handshakes[scope] = counted_host(host)
            try:
                yield
            finally:
                self._handshakes.pop(scope, None)
        if scope.cancelled_caught:
            raise Displaced
