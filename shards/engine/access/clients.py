"""The clients that are connected to this node."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from quorate.shards.engine.access.audit import UNKNOWN_CALLER, Caller


class Clients:
    """The clients of a node, by the number of their connection."""

    __slots__ = ("callers", "name_of", "sessions")

    def __init__(self, name_of: Callable[[int], str]) -> None:
        self.name_of: Final = name_of
        """Returns the name that a connection's client has given itself."""
        self.callers: Final[dict[int, Caller]] = {}
        """The identity of each client."""
        self.sessions: Final[dict[int, bytes]] = {}
        """The session id of each connection that has registered a session or sent a keepalive."""

    def caller(self, connection: int) -> Caller:
        """The identity of a connection's client."""
        return self.callers.get(connection, UNKNOWN_CALLER)

    def on_closed(self, connection: int) -> None:
        """Forgets the client of a connection that has closed."""
        self.callers.pop(connection, None)
        self.sessions.pop(connection, None)
