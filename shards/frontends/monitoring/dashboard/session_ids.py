"""Shortens session ids for the dashboard. It shows only a prefix, because any client that knows a full id can
use that session."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Iterable
from contextlib import aclosing
from typing import Final

from quorate.router.client.client import Client
from quorate.router.wire.answers import Registration, SessionRow
from quorate.shards.engine.access.audit import SESSION_DIGITS
from quorate.shards.frontends.monitoring.sessions import iter_registrations

_REMEMBERED_MAX: Final = 100_000


class SessionIds:
    """Maps the shortened session ids that the dashboard has shown back to the full ids."""

    def __init__(self) -> None:
        self._full_ids: Final[dict[str, str]] = {}

    def shorten(self, id: str) -> str:
        """Returns the prefix of a session id that may be shown, and remembers the full id."""
        if len(self._full_ids) >= _REMEMBERED_MAX:
            self._full_ids.clear()
        self._full_ids[id[:SESSION_DIGITS]] = id
        return id[:SESSION_DIGITS]

    def shorten_all(self, rows: Iterable[SessionRow]) -> None:
        """Shortens the session id of each row, in place."""
        for row in rows:
            row["session"] = self.shorten(row["session"])

    async def search(self, client: Client, prefix: str) -> AsyncGenerator[Registration]:
        """Yields the registrations whose ids start with ``prefix``, with shortened ids. Digits beyond the
        shown prefix are ignored: otherwise repeated searches could reveal a full id digit by digit."""
        async with aclosing(iter_registrations(client, client.admin)) as all_registrations:
            async for registration in all_registrations:
                if registration["id"].startswith(prefix[:SESSION_DIGITS]):
                    yield {**registration, "id": self.shorten(registration["id"])}

    async def find_full_ids(self, client: Client, prefix: str) -> list[str]:
        """Returns the full ids of the sessions whose ids start with ``prefix``. Searches the cluster, unless
        ``prefix`` is a shortened id that was shown earlier."""
        if prefix in self._full_ids:
            return [self._full_ids[prefix]]
        return list({self._full_ids[one["id"]] async for one in self.search(client, prefix)})

    def cached_full_id(self, short_id: str) -> str | None:
        """Returns the full id for a shortened id that was shown earlier, or None. Does not search the
        cluster."""
        return self._full_ids.get(short_id)
