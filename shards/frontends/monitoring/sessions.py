"""Lists the sessions of a cluster, for ``quorate session`` and the dashboard."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable
from functools import partial
from typing import Any, Final, TypedDict

from quorate.primitives.handles.handle import together
from quorate.router.client.client import Client
from quorate.router.wire.answers import Registration, SessionPage

GROUPS_AT_ONCE: Final = 32
"""How many groups are read concurrently. Each page costs round trips between nodes, which may be far
apart."""


class SessionRow(TypedDict):
    """A session's registrations in all groups, added up."""

    id: str
    groups: list[int]
    holdings: int
    waiting: int | None
    timeout_ms: int
    heard_ms_ago: int
    ending: bool


async def registrations(
    client: Client, ask: Callable[..., Awaitable[Any]], group: int | None = None
) -> AsyncGenerator[Registration, None]:
    """Yields the sessions' registrations in ``group``, or in all groups if it is None, reading page by page.
    ``ask`` sends admin requests, like the client's ``admin`` method."""
    shard_map = await client.shard_map()
    left = [(one, 0) for one in (sorted(shard_map.groups) if group is None else [group])]
    while left:
        asked, left = left[:GROUPS_AT_ONCE], left[GROUPS_AT_ONCE:]
        pages: list[SessionPage] = await together([partial(ask, "sessions", *one) for one in asked])
        for (one, _), page in zip(asked, pages, strict=True):
            for session in page["sessions"]:
                yield session
            if page["behind"] is not None:
                left.append((one, page["behind"]))


def merged(registered: Iterable[Registration]) -> list[SessionRow]:
    """Returns one row for each session, sorted by id, which sums up its registrations in all groups."""
    sessions: dict[str, list[Registration]] = {}
    for one in registered:
        sessions.setdefault(one["id"], []).append(one)
    return [
        {
            "id": id,
            "groups": sorted(one["group"] for one in every),
            "holdings": sum(one["holdings"] for one in every),
            "waiting": _waiting(every),
            "timeout_ms": max(one["timeout_ms"] for one in every),
            "heard_ms_ago": min(one["heard_ms_ago"] for one in every),
            "ending": any(one["ending"] for one in every),
        }
        for id, every in sorted(sessions.items())
    ]


def _waiting(registered: list[Registration]) -> int | None:
    """Returns how many calls of a session are waiting, or None if a node of an older release does not report
    that."""
    return sum(one["waiting"] for one in registered) if all("waiting" in one for one in registered) else None
