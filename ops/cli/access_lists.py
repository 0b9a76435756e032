"""Reads a cluster's users, roles and tokens page by page, since one answer cannot hold them all."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Literal

from quorate.ops.cli.exits import Failure
from quorate.primitives.errors import ProtocolError
from quorate.router.wire.answers import AccessList, AccessPage
from quorate.shards.engine.admin.outcome import OTHER_ARGUMENTS

Ask = Callable[..., Awaitable[Any]]
"""A function that sends an admin operation to the cluster and returns its answer."""
ListName = Literal["users", "roles", "tokens"]


async def access_summary(ask: Ask) -> AccessPage:
    """Fetches whether access control is on, who the caller is, and the number of users."""
    return await _page(ask, None, "")


async def access_rows(ask: Ask, listed: ListName) -> list[Any]:
    """Fetches all users, roles or tokens, page by page."""
    rows: list[Any] = []
    behind: str | None = ""
    while behind is not None:
        page = await _page(ask, listed, behind)
        rows += page["rows"]
        behind = page["behind"]
    return rows


async def _page(ask: Ask, listed: ListName | None, behind: str) -> AccessPage:
    try:
        page: AccessPage = await ask("access", listed or "", behind)
    except (Failure, ProtocolError) as error:
        # A leader of an older release cannot page, so ask it for the whole list. Do that only for the first
        # page, since it would repeat earlier pages.
        if OTHER_ARGUMENTS not in str(error) or behind:
            raise
        whole: AccessList = await ask("access")
        page = {
            "on": whole["on"],
            "you": whole["you"],
            "your_token": whole.get("your_token", ""),
            "user_count": len(whole["users"]),
            "rows": [] if listed is None else whole[listed],
            "behind": None,
        }
    return page
