"""Reads the users, roles, tokens and quotas of ``store_level_4``."""

from __future__ import annotations

from typing import Any, Final

import quorate

WRITTEN: Final[dict[str, Any]] = {
    "users": {"alice": ["admin"], "bob": ["shop"]},
    "right": ("write", "orders", "map", "shop-"),
    "tokens": [("bob", "for tests")],
    "quotas": [("orders", 1000)],
}


async def read(client: quorate.Client) -> dict[str, Any]:
    """Reads the contents in the form of :data:`WRITTEN`."""
    access, quotas = await client.admin("access"), await client.admin("quotas")
    right = next(one for one in access["roles"] if one["role"] == "shop")
    return {
        "users": {one["name"]: one["roles"] for one in access["users"]},
        "right": (right["right"], right["namespace"], right["type"], right["prefix"]),
        "tokens": [(one["user"], one["note"]) for one in access["tokens"]],
        "quotas": [(one["namespace"], one["quota"]) for one in quotas["quotas"]],
    }
