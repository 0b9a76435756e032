"""Connects to the nodes of a cluster in Kubernetes. It authenticates with a node's certificate, which grants
administrator rights."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from typing import Final

import trio

from quorate.ops.cli.common import administer
from quorate.ops.cli.exits import UNAVAILABLE, Failure, notice, reported_as
from quorate.primitives.errors import QuorateError
from quorate.router.client.client import Client, attach
from quorate.router.tls.certificates import CertificateError, Credentials, Tls
from quorate.router.wire.answers import Cluster
from quorate.shards.replica.system.hosts import host_of_node

ANSWER_TIMEOUT_S: Final = 15.0
"""Seconds to wait for a node to answer."""
PAUSE_S: Final = 1.0


@asynccontextmanager
async def connect_to_cluster(addresses: Sequence[str], tls: Tls | None) -> AsyncIterator[Client]:
    """Yields a client that is connected to a node. Raises Failure if no node answers, or ``tls`` cannot be
    used."""
    with reported_as(Failure, CertificateError):
        credentials = None if tls is None else Credentials(tls)
    async with attach(addresses, credentials=credentials) as client:
        with trio.move_on_after(ANSWER_TIMEOUT_S) as limit:
            try:
                await client.reach()
            except QuorateError as error:
                raise Failure(str(error), UNAVAILABLE) from None
        if limit.cancelled_caught:
            raise Failure(f"no node answered within {ANSWER_TIMEOUT_S:g} s", UNAVAILABLE)
        yield client


async def retry_until_done(
    addresses: Sequence[str], tls: Tls | None, error_prefix: str, step: Callable[[Client], Awaitable[bool]]
) -> None:
    """Repeats ``step`` until it returns true, reconnecting after errors. Prints each error that differs from
    the previous one, with the given prefix."""
    last_reported = ""
    while True:
        try:
            async with connect_to_cluster(addresses, tls) as client:
                while True:
                    if await step(client):
                        return
                    await trio.sleep(PAUSE_S)
        except (Failure, QuorateError) as error:
            if str(error) != last_reported:
                last_reported = str(error)
                notice(f"{error_prefix}: {last_reported}")
        await trio.sleep(PAUSE_S)


async def remove_member(client: Client, name: str) -> bool:
    """Asks the cluster to remove the nodes of the pod ``name``, unless their removal is already in progress.
    Returns True once all of them are gone; call it repeatedly until then. Raises Failure if the cluster
    refuses, for example while another node is down.
    """
    cluster: Cluster = await administer(client, "cluster")
    pod_nodes = {node["name"]: node for node in cluster["nodes"] if host_of_node(node["name"]) == name}
    if name in pod_nodes and pod_nodes[name]["state"] != "leaving":
        # The pod's other nodes leave with it.
        await administer(client, "member-remove", pod_nodes[name]["node"], False)
    return not pod_nodes
