"""Lists the names of a cluster's nodes, users, primitives and so on, for shell completion."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Final

from quorate.ops.cli.access_lists import ListName, fetch_access_rows
from quorate.router.client.client import Client
from quorate.shards.frontends.monitoring.sessions import iter_registrations, merge_registrations

_ACCESS_LISTS: Final[dict[str, tuple[ListName, str]]] = {
    "user": ("users", "name"),
    "role": ("roles", "role"),
    "token": ("tokens", "id"),
}
"""Maps each kind of name (user, role or token) to the access list to fetch, and to the field that holds the
name in that list's rows."""


async def names(client: Client, kind: str, prefix: str) -> AsyncIterator[str]:
    """Lists the names of a ``kind``, such as node, user or session. To list primitives, pass their type as
    ``kind``, or "primitive" for all types. Only primitives are filtered by ``prefix``."""
    if kind == "node":
        for info in (await client.shard_map()).nodes.values():
            yield info.name
    elif kind == "session":
        for session in merge_registrations([one async for one in iter_registrations(client, client.admin)]):
            yield session["id"]
    elif kind in _ACCESS_LISTS:
        list_name, field = _ACCESS_LISTS[kind]
        for name in dict.fromkeys(
            str(one[field]) for one in await fetch_access_rows(client.admin, list_name)
        ):
            yield name
    elif kind == "namespace":  # A namespace may have a quota, but no primitives.
        with_quota = dict.fromkeys(str(one["namespace"]) for one in (await client.admin("quotas"))["quotas"])
        for name in with_quota:
            yield name
        async for space in client.namespaces():
            if space.name not in with_quota:
                yield space.name
    else:
        async for primitive in client.primitives(prefix, None if kind == "primitive" else kind):
            yield primitive.name
