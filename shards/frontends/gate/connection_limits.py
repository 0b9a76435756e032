"""The limits of client connections and sessions at every port, and their counts by address and by user."""

from __future__ import annotations

from typing import Final, NamedTuple

from quorate.router.addresses import counted_host
from quorate.shards.engine.access.audit import Caller

GREETING_S: Final = 5.0
"""A client has this long for its TLS handshake and its greeting together."""
UNAUTHENTICATED_MAX: Final = 4096
"""Connections of a port whose callers are not identified."""
UNAUTHENTICATED_BYTES_MAX: Final = 16 << 20
"""Their unfinished requests and unread answers together."""
LINGERING_MAX: Final = 64
"""So many of them may make calls, such as health checks, and stay longer than a greeting takes."""
UNAUTHENTICATED_CALLS_MAX: Final = 16
UNAUTHENTICATED_CALL_BYTES_MAX: Final = 4096
"""One of them may have so many calls under way, each with so many bytes: enough to log in."""
UNREAD_BYTES_MAX: Final = 1 << 20
"""If a client leaves more answers than this unread, the node stops reading its requests."""
UNREAD_S: Final = 40.0
"""If it then reads none of them for this time, its connection is closed."""


class ClientLimits(NamedTuple):
    """How many connections of clients a port takes."""

    all: int
    per_address: int | None = None
    per_user: int | None = None

    def share(self, limit: int | None) -> int | None:
        """What an address or a user with that limit may have, if clients inside the process count too."""
        return None if limit is None else max(limit, usual_share(self.all))


def usual_share(connections: int) -> int:
    """The part of a port's connections that one address or user gets by default."""
    return connections - connections // 10


class ConnectionLimit:
    """How many connections each address, or each user, may have at a time."""

    __slots__ = ("_counts", "most")

    def __init__(self, most: int | None) -> None:
        """None: there is no limit."""
        self.most: Final = most
        self._counts: dict[str, int] = {}

    def take(self, name: str) -> bool:
        """Counts another connection. False: ``name`` has as many as it may. An empty name has no limit."""
        if not name or self.most is None:
            return True
        count = self._counts.get(name, 0)
        if count >= self.most:
            return False
        self._counts[name] = count + 1
        return True

    def release(self, name: str) -> None:
        """A connection that :meth:`take` has counted is closed."""
        if name and self.most is not None:
            count = self._counts[name] - 1
            if count:
                self._counts[name] = count
            else:
                del self._counts[name]


class SessionShares:
    """Gives each user nine tenths of the sessions that a port keeps for its callers, or more if it may have
    a larger part of the connections. Only callers without a user count by address, so that a user cannot
    lock out the others on its host."""

    def __init__(self, sessions: int, limits: ClientLimits) -> None:
        self._users, self._addresses = (
            ConnectionLimit(limit and max(usual_share(sessions), sessions * limit // limits.all))
            for limit in (limits.per_user, limits.per_address)
        )

    def _share_of(self, caller: Caller) -> tuple[ConnectionLimit, str]:
        return (self._users, caller.user) if caller.user else (self._addresses, counted_host(caller.address))

    def take(self, caller: Caller) -> str:
        """Counts another session, or returns why the caller gets none."""
        limit, name = self._share_of(caller)
        return "" if limit.take(name) else f"{name!r} already has {limit.most} sessions here; close one"

    def release(self, caller: Caller) -> None:
        """A session that :meth:`take` has counted is over."""
        limit, name = self._share_of(caller)
        limit.release(name)
