"""Reads a cluster's users, roles and tokens page by page, since one answer cannot hold them all."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Literal

from quorate.router.wire.answers import AccessPage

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
    page: AccessPage = await ask("access", list_name or "", cursor)
    return page
