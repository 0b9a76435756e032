"""Lists the names of what a cluster has, for shells that complete them."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Final

from quorate.router.client.client import Client
from quorate.shards.frontends.monitoring.sessions import merged, registrations

_LISTED: Final = {
    "user": ("access", "users", "name"),
    "role": ("access", "roles", "role"),
    "token": ("access", "tokens", "id"),
    "namespace": ("quotas", "quotas", "namespace"),
}
"""For each kind, an administrator's operation, the list in its answer, and the names' field there."""


async def names(client: Client, kind: str, prefix: str) -> AsyncIterator[str]:
    """Lists the names of a ``kind``, such as node, user or session. For primitives, ``kind`` is their type,
    or "primitive" for all types, and only names with ``prefix`` are listed."""
    if kind == "node":
        for info in (await client.shard_map()).nodes.values():
            yield info.name
    elif kind == "session":
        for session in merged([one async for one in registrations(client, client.admin)]):
            yield session["id"]
    elif kind in _LISTED:
        operation, listed, field = _LISTED[kind]
        known = dict.fromkeys(str(one[field]) for one in (await client.admin(operation))[listed])
        for name in known:
            yield name
        if kind == "namespace":  # Those with a quota came first, since older nodes list no others.
            async for space in client.namespaces():
                if space.name not in known:
                    yield space.name
    else:
        async for found in client.primitives(prefix, None if kind == "primitive" else kind):
            yield found.name
