"""Checks a running Quorate cluster before a run, and deletes the run's primitives afterwards."""

from __future__ import annotations

from contextlib import suppress
from typing import Final
from urllib.parse import urlsplit

import trio

from quorate.bench.harness.launcher import describe_version
from quorate.bench.load.runs import loader
from quorate.bench.load.runs.quorate_subject import QUORATE
from quorate.bench.load.runs.workloads import WORKLOADS
from quorate.bench.load.targets.connections import REACH_SECONDS, connect_node, make_timeout_error
from quorate.bench.load.targets.names import new_prefix
from quorate.bench.load.targets.running import RunningCluster
from quorate.primitives.errors import PermissionDenied, QuorateError
from quorate.primitives.exception_groups import first_leaf_error
from quorate.primitives.handles.handle import Handle
from quorate.router.addresses import ADDRESSES_MAX, parse_url
from quorate.router.client.client import Client, connect
from quorate.router.shardmap import ShardMap

REMOVE_SECONDS: Final = 30
"""The timeout of one deletion. It is long because a membership group can only be deleted after the sessions
of a killed load have expired."""
_CONCURRENT_DELETES: Final = 32
_MEMBER_SECONDS: Final = 5
"""How long to wait for the cluster's other nodes to answer."""


async def inspect_cluster(url: str) -> RunningCluster:
    """Returns a description of the cluster, without writing any data. Raises QuorateError if the cluster is
    not serving, or if the user lacks permission to delete the run's primitives afterwards."""
    prefix = new_prefix()
    async with connect(url) as client:
        with trio.move_on_after(REACH_SECONDS) as scope:
            await client.reach()
            shard_map = await client.shard_map()
            try:
                await client.counter(f"{prefix}probe").delete()
            except PermissionDenied as error:
                remedy = "to remove its data, the benchmark needs the right admin for the prefix bench-"
                raise PermissionDenied(f"{error}; {remedy}") from None
            scope.deadline += _MEMBER_SECONDS
            url = await _add_members_to_url(url, shard_map)
            return RunningCluster(
                name=QUORATE.name,
                title=QUORATE.title,
                target=url,
                prefix=prefix,
                nodes=len(shard_map.nodes),
                groups=len(set(shard_map.owners)),
                versions=f"{await _fetch_release(client)}; client {describe_version()}",
                workloads=frozenset(name for name in QUORATE.workloads if not WORKLOADS[name].ends_servers),
                module=loader.MODULE,
                remove_names=lambda: trio.run(remove_names, url, prefix),
            )
        raise make_timeout_error(client, REACH_SECONDS)


async def _add_members_to_url(url: str, shard_map: ShardMap) -> str:
    """Returns the URL with the cluster's other nodes added, so that later loads and the clean-up survive the
    loss of a node. A node is added only if it answers with this cluster's id. Behind a tunnel, its address
    may lead to a different cluster."""
    addresses = list(parse_url(url).addresses)

    async def add(address: str) -> None:
        with trio.move_on_after(_MEMBER_SECONDS), suppress(QuorateError):  # The run works without this node.
            async with connect_node(url, address) as member:
                if (await member.shard_map()).cluster_id == shard_map.cluster_id:
                    addresses.append(address)

    other_addresses = {node.client_address for node in shard_map.nodes.values()} - {"", *addresses}
    async with trio.open_nursery() as nursery:
        for address in sorted(other_addresses)[: ADDRESSES_MAX - len(addresses)]:
            nursery.start_soon(add, address)
    return url.replace(f"//{urlsplit(url).netloc}", f"//{','.join(addresses)}", 1)


async def _fetch_release(client: Client) -> str:
    try:
        nodes = (await client.status())["nodes"]
    except PermissionDenied:  # The user has rights for some names only.
        nodes = []
    return next((str(node["release"]) for node in nodes if node.get("release")), "unknown release")


async def remove_names(url: str, prefix: str) -> None:
    """Deletes the primitives under ``prefix`` in the URL's namespace. Raises QuorateError."""
    limiter, scope = trio.Semaphore(_CONCURRENT_DELETES), trio.move_on_after(REMOVE_SECONDS)

    async def delete(handle: Handle) -> None:
        async with limiter:
            await handle.delete()
        scope.deadline = trio.current_time() + REMOVE_SECONDS

    async with connect(url) as client:
        with scope:
            # List repeatedly, because the last requests of a killed load may create a primitive after the
            # first listing.
            while listings := [listing async for listing in client.primitives(prefix)]:
                try:
                    async with trio.open_nursery() as nursery:
                        for listing in listings:
                            nursery.start_soon(delete, client.open(listing.type, listing.name))
                except* QuorateError as errors:
                    raise first_leaf_error(errors) from None
            return
        raise make_timeout_error(client, REMOVE_SECONDS)
