"""The limits of client connections and sessions at every port, and their counts by address and by user."""

from __future__ import annotations

from typing import Final, NamedTuple

from quorate.router.addresses import connection_count_key
from quorate.shards.engine.access.audit import Caller

GREETING_S: Final = 5.0
"""The seconds that a client has to complete its TLS handshake and send its first protocol message (the
greeting)."""
UNAUTHENTICATED_MAX: Final = 4096
"""The maximum number of unauthenticated connections at one port."""
UNAUTHENTICATED_BYTES_MAX: Final = 16 << 20
"""The maximum total size of the incomplete requests and unread responses of a port's unauthenticated
connections."""
LINGERING_MAX: Final = 64
"""Limits the unauthenticated connections that stay open past the greeting timeout. Only connections that have
made a call, such as a health check, count toward this limit."""
UNAUTHENTICATED_CALLS_MAX: Final = 16
UNAUTHENTICATED_CALL_BYTES_MAX: Final = 4096
"""The limits on the number of calls in progress on one unauthenticated connection, and on each call's size.
They are enough to log in."""
UNREAD_BYTES_MAX: Final = 1 << 20
"""If a client leaves more than this many bytes of answers unread, the node stops reading its requests."""
UNREAD_S: Final = 40.0
"""The timeout for a client that has too many unread answers. If it reads none of them for this many seconds,
its connection is closed."""


class ClientLimits(NamedTuple):
    """The limits on a port's client connections: in total, per address, and per user. None means no limit."""

    all: int
    per_address: int | None = None
    per_user: int | None = None

    def share(self, limit: int | None) -> int | None:
        """Returns the limit for one address or user when in-process clients are counted too. That is the
        configured ``limit``, or the default share of all connections if that is higher. Returns None if
        ``limit`` is None."""
        return None if limit is None else max(limit, default_share(self.all))


def default_share(connections: int) -> int:
    """Returns how many of a port's ``connections`` one address or user may have by default: nine tenths."""
    return connections - connections // 10


class ConnectionLimit:
    """Counts the open connections of each address, or of each user, and enforces a limit on them."""

    __slots__ = ("_counts", "most")

    def __init__(self, limit: int | None) -> None:
        """``limit`` is the maximum number of connections for each name, or None for no limit."""
        self.most: Final = limit
        self._counts: dict[str, int] = {}

    def take(self, name: str) -> bool:
        """Counts another connection for ``name``. Returns False, without counting it, if ``name`` is at its
        limit. An empty name has no limit."""
        if not name or self.most is None:
            return True
        count = self._counts.get(name, 0)
        if count >= self.most:
            return False
        self._counts[name] = count + 1
        return True

    def release(self, name: str) -> None:
        """Stops counting a connection that :meth:`take` has counted, because it is closed."""
        if name and self.most is not None:
            count = self._counts[name] - 1
            if count:
                self._counts[name] = count
            else:
                del self._counts[name]


class SessionShares:
    """Limits how many of a port's sessions one user may have. The limit is nine tenths of them, or a larger
    fraction if the user may have a larger fraction of the connections. Callers without a user are limited by
    address instead. Users are not limited by address, so that one user cannot lock out the other users on its
    host."""

    def __init__(self, sessions: int, limits: ClientLimits) -> None:
        self._users, self._addresses = (
            ConnectionLimit(limit and max(default_share(sessions), sessions * limit // limits.all))
            for limit in (limits.per_user, limits.per_address)
        )

    def _share_of(self, caller: Caller) -> tuple[ConnectionLimit, str]:
        return (
            (self._users, caller.user)
            if caller.user
            else (self._addresses, connection_count_key(caller.address))
        )

    def take(self, caller: Caller) -> str:
        """Counts another session for ``caller``, and returns an empty string. If the caller is at its limit,
        returns the reason for the refusal instead."""
        limit, name = self._share_of(caller)
        return "" if limit.take(name) else f"{name!r} already has {limit.most} sessions here; close one"

    def release(self, caller: Caller) -> None:
        """Stops counting a session that :meth:`take` has counted, because it has ended."""
        limit, name = self._share_of(caller)
        limit.release(name)
