"""Session ids as the dashboard shows them: only a prefix, since a whole id lets any client use the
session."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Iterable
from contextlib import aclosing
from typing import Final

from quorate.router.client.client import Client
from quorate.router.wire.answers import OfSession, Registration
from quorate.shards.engine.access.audit import SESSION_DIGITS
from quorate.shards.frontends.monitoring.sessions import registrations

_REMEMBERED_MAX: Final = 100_000


class SessionIds:
    """Maps the shortened session ids that the dashboard has shown back to the full ids."""

    def __init__(self) -> None:
        self._whole: Final[dict[str, str]] = {}

    def shorten(self, id: str) -> str:
        """Returns the prefix of a session id that may be shown, and remembers the full id."""
        if len(self._whole) >= _REMEMBERED_MAX:
            self._whole.clear()
        self._whole[id[:SESSION_DIGITS]] = id
        return id[:SESSION_DIGITS]

    def shorten_all(self, rows: Iterable[OfSession]) -> None:
        """Shortens the session id of each row, in place."""
        for row in rows:
            row["session"] = self.shorten(row["session"])

    async def search(self, client: Client, beginning: str) -> AsyncGenerator[Registration, None]:
        """Yields the registrations whose ids start with ``beginning``, with shortened ids. Digits beyond the
        shown prefix are ignored: otherwise repeated searches could reveal a full id digit by digit."""
        async with aclosing(registrations(client, client.admin)) as found:
            async for one in found:
                if one["id"].startswith(beginning[:SESSION_DIGITS]):
                    yield {**one, "id": self.shorten(one["id"])}

    async def whole(self, client: Client, shown: str) -> str | None:
        """Returns the full id for a shortened one, and searches the cluster if it is not remembered. Returns
        None if there is no such session."""
        if shown not in self._whole:
            async with aclosing(self.search(client, shown)) as found:
                await anext(found, None)
        return self._whole.get(shown)

    def known(self, shown: str) -> str | None:
        """Returns the full id for a shortened id that was shown earlier, or None. Does not search the
        cluster."""
        return self._whole.get(shown)
