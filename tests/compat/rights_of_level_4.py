"""Fills the directory of an embedded node with what level 4 added to group 0, and dies:

python -P tests/compat/rights_of_level_4.py DIRECTORY
"""

from __future__ import annotations

import os
import signal
import sys
from typing import Any, Final

import trio

import quorate
from quorate.ops.nodes.new_tokens import new_token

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


async def main(directory: str) -> None:
    """Fills the directory."""
    async with quorate.embedded(directory, groups=2) as client:
        await client.admin("role-set", "shop", "write", "orders", "map", "shop-", True)
        await client.admin("user-set", "alice", ["admin"])
        await client.admin("user-set", "bob", ["shop"])
        _, token = new_token("bob", "for tests")
        await client.admin("token-add", *token)
        await client.admin("quota-set", "orders", 1000)
        found = await read(client)
        assert found == WRITTEN, found
        os.kill(os.getpid(), signal.SIGKILL)


if __name__ == "__main__":
    trio.run(main, sys.argv[1])
