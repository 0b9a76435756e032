"""Lists the sessions of a cluster, for ``quorate session`` and the dashboard."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable
from functools import partial
from typing import Any, Final, TypedDict

from quorate.primitives.handles.handle import run_concurrently
from quorate.router.client.client import Client
from quorate.router.wire.answers import Registration, SessionPage

GROUPS_AT_ONCE: Final = 32
"""The number of groups whose sessions are listed concurrently. Concurrency matters because each page of
results costs round trips between nodes, which may be far apart."""


class SessionRow(TypedDict):
    """The summary of one session, combined from its registrations in all groups."""

    id: str
    groups: list[int]
    holdings: int
    waiting: int
    timeout_ms: int
    heard_ms_ago: int
    ending: bool


async def iter_registrations(
    client: Client, ask: Callable[..., Awaitable[Any]], group: int | None = None
) -> AsyncGenerator[Registration]:
    """Yields the sessions' registrations in ``group``, or in all groups if it is None, reading page by page.
    ``ask`` sends admin requests, like the client's ``admin`` method."""
    shard_map = await client.shard_map()
    cursors = [(one, 0) for one in (sorted(shard_map.groups) if group is None else [group])]
    while cursors:
        batch, cursors = cursors[:GROUPS_AT_ONCE], cursors[GROUPS_AT_ONCE:]
        pages: list[SessionPage] = await run_concurrently([partial(ask, "sessions", *one) for one in batch])
        for (group_id, _), page in zip(batch, pages, strict=True):
            for session in page["sessions"]:
                yield session
            if page["behind"] is not None:
                cursors.append((group_id, page["behind"]))


def merge_registrations(registered: Iterable[Registration]) -> list[SessionRow]:
    """Merges the per-group registrations of each session into one row. Returns the rows, sorted by session
    id."""
    sessions: dict[str, list[Registration]] = {}
    for registration in registered:
        sessions.setdefault(registration["id"], []).append(registration)
    return [
        {
            "id": id,
            "groups": sorted(one["group"] for one in registrations),
            "holdings": sum(one["holdings"] for one in registrations),
            "waiting": sum(one["waiting"] for one in registrations),
            "timeout_ms": max(one["timeout_ms"] for one in registrations),
            "heard_ms_ago": min(one["heard_ms_ago"] for one in registrations),
            "ending": any(one["ending"] for one in registrations),
        }
        for id, registrations in sorted(sessions.items())
    ]
