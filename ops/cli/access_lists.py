"""Reads a cluster's users, roles and tokens page by page, since one answer cannot hold them all."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Literal

from quorate.ops.cli.exits import Failure
from quorate.primitives.errors import ProtocolError
from quorate.router.wire.answers import AccessList, AccessPage
from quorate.shards.engine.admin.outcome import WRONG_ARGUMENTS

Ask = Callable[..., Awaitable[Any]]
"""A function that sends an admin operation to the cluster and returns its answer."""
ListName = Literal["users", "roles", "tokens"]


async def fetch_access_summary(ask: Ask) -> AccessPage:
    """Fetches a summary of access control: whether it is on, who the caller is, and the number of users."""
    return await _fetch_page(ask, None, "")


async def fetch_access_rows(ask: Ask, listed: ListName) -> list[Any]:
    """Fetches all users, roles or tokens, page by page."""
    rows: list[Any] = []
    cursor: str | None = ""
    while cursor is not None:
        page = await _fetch_page(ask, listed, cursor)
        rows += page["rows"]
        cursor = page["behind"]
    return rows


async def _fetch_page(ask: Ask, list_name: ListName | None, cursor: str) -> AccessPage:
    try:
        page: AccessPage = await ask("access", list_name or "", cursor)
    except (Failure, ProtocolError) as error:
        # A leader of an older release cannot page, so ask it for the whole list. Do that only for the first
        # page, because later the whole list would repeat rows that were already fetched.
        if WRONG_ARGUMENTS not in str(error) or cursor:
            raise
        full_list: AccessList = await ask("access")
        page = {
            "on": full_list["on"],
            "you": full_list["you"],
            "your_token": full_list.get("your_token", ""),
            "user_count": len(full_list["users"]),
            "rows": [] if list_name is None else full_list[list_name],
            "behind": None,
        }
    return page
