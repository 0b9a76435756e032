"""The pod's preStop hook: if a scale-down removes the pod, its node leaves the cluster first.

If the stateful set is scaled back up in the meantime, the pod stops without waiting. Its replacement pod then
cancels the node's removal. That also works if the old pod was killed, or if the cluster had no quorum when
the old pod stopped.

While the API server does not say whether the pod comes back, the pod keeps running. The surplus pods of one
scale-down would otherwise stop together while they still vote.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

import trio

from quorate.ops.cli.common import administer
from quorate.ops.cli.exits import notice
from quorate.ops.kubernetes.api import Api, ApiError, Object, Unreachable, path_of
from quorate.ops.kubernetes.cluster_client import remove_member, retry_until_done
from quorate.ops.kubernetes.pods import PodIdentity
from quorate.router.client.client import Client
from quorate.router.tls.certificates import Tls
from quorate.router.wire.answers import Cluster
from quorate.shards.replica.system.hosts import host_of_node

PAUSE_S: Final = 1.0
_CONNECT_S: Final = 10.0
"""Seconds to wait for a connection to another pod. That allows for a lost DNS query."""
CANCEL_REMOVAL_S: Final = 300.0
"""Seconds for which a newly started pod tries to cancel its node's removal. If the node is removed anyway, it
joins again."""


def is_scaled_away(stateful_set: Object | None, ordinal: int) -> bool:
    """Whether a scale-down removes the pod with this ordinal permanently. That is not the case if the
    stateful set is deleted or scaled to 0. The volumes then remain, and the cluster resumes when the pods
    return."""
    if stateful_set is None or stateful_set["metadata"].get("deletionTimestamp"):
        return False
    return 0 < int(stateful_set["spec"]["replicas"]) <= ordinal


async def leave(api: Api, namespace: str, place: PodIdentity, client_port: int, tls: Tls | None) -> None:
    """Removes this pod's node from the cluster if the pod is being scaled away; returns at once if it only
    restarts. Waits until the node's data has moved to other nodes, or the set is scaled back up."""
    if place.ordinal == 0:
        return  # No scale-down removes the first pod.
    stateful_set = await _fetch_stateful_set(api, namespace, place, client_port)
    if not is_scaled_away(stateful_set, place.ordinal):
        return
    assert stateful_set is not None
    notice(f"{place.name} leaves the cluster before it stops; to keep it, scale back up")
    # Ask the pods with lower ordinals, which stay. This node stops by itself once it has left.
    addresses = [f"{place.host(one)}:{client_port}" for one in range(int(stateful_set["spec"]["replicas"]))]

    async def cancel_if_scaled_up() -> None:
        while True:
            await trio.sleep(PAUSE_S)
            current = await _fetch_stateful_set(api, namespace, place, client_port)
            if not is_scaled_away(current, place.ordinal):
                break
        notice(f"{place.name} is no longer surplus, so it stops without waiting for its removal")
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(cancel_if_scaled_up)
        await _remove(addresses, tls, place.name)
        nursery.cancel_scope.cancel()


async def _remove(addresses: Sequence[str], tls: Tls | None, name: str) -> None:
    """Returns when the cluster has removed a pod's nodes. Prints each new reason to wait."""
    last_reported = ""

    async def step(client: Client) -> bool:
        nonlocal last_reported
        if await remove_member(client, name):
            return True
        reason = explain_pending_removal(await administer(client, "cluster"), name)
        if reason != last_reported:
            last_reported = reason
            notice(f"{name} is still leaving the cluster: {reason}")
        return False

    await retry_until_done(addresses, tls, f"{name} cannot leave the cluster yet", step)


def explain_pending_removal(cluster: Cluster, name: str) -> str:
    """Why the cluster has not yet finished the removal of a pod's nodes."""
    if cluster["paused"]:
        return "the balancer is paused; run `quorate resume`"
    replicas_left = sum(node["replicas"] for node in cluster["nodes"] if host_of_node(node["name"]) == name)
    reasons = [f"replicas left to move: {replicas_left}"]
    if down_nodes := [node["name"] for node in cluster["nodes"] if not node["connected"]]:
        reasons.append(f"{', '.join(down_nodes)} cannot be reached")
    if full_nodes := cluster.get("without_room"):
        reasons.append(f"there is no room on {', '.join(full_nodes)}")
    return "; ".join([*reasons, "see `quorate status`"])


async def cancel_removal(place: PodIdentity, client_port: int, tls: Tls | None) -> None:
    """Cancels this node's removal from the cluster, if an earlier pod of the same name has requested it. A
    pod that has been started is meant to be a member. If the pod is scaled away in the meantime,
    :func:`leave` requests the removal again."""

    async def step(client: Client) -> bool:
        cluster: Cluster = await administer(client, "cluster")
        for node in cluster["nodes"]:
            if node["name"] == place.name and node["state"] == "leaving":
                await administer(client, "member-remove", node["node"], True)
                notice(f"{place.name} is wanted again, so its removal is cancelled")
        return True

    # DNS may still have this pod's previous address, so also ask the pods with lower ordinals.
    addresses = [f"{place.host(one)}:{client_port}" for one in range(place.ordinal + 1)]
    with trio.move_on_after(CANCEL_REMOVAL_S):
        await retry_until_done(
            addresses, tls, f"cannot make sure yet that {place.name} stays in the cluster", step
        )


async def _fetch_stateful_set(
    api: Api, namespace: str, place: PodIdentity, client_port: int
) -> Object | None:
    """Returns the pod's stateful set, or None if it has been deleted. Retries until one of the two is
    known."""
    path, last_reported = path_of("apps/v1", "statefulsets", namespace, place.stateful_set), ""
    while True:
        try:
            return await api.find(path)
        except (ApiError, Unreachable) as error:
            # Uninstalling also deletes the pod's account, so the API server never answers again. The other
            # pods tell that from an outage: the first pod has stopped, and the others follow it in order.
            is_refused = isinstance(error, ApiError) and error.status in (401, 403)
            if is_refused and not await _any_listens(map(place.host, range(place.ordinal)), client_port):
                notice(
                    f"{place.name} stops, since the pods before it are gone and it may not ask why: {error}"
                )
                return None
            if str(error) != last_reported:
                last_reported = str(error)
                notice(f"cannot tell whether {place.name} comes back, so it keeps running: {error}")
        await trio.sleep(PAUSE_S)


async def _any_listens(hosts: Iterable[str], port: int) -> bool:
    """Whether any of the hosts accepts a connection."""
    listens = False

    async def connect(host: str) -> None:
        nonlocal listens
        try:
            stream = await trio.open_tcp_stream(host, port)
        except OSError:
            return
        listens = True
        nursery.cancel_scope.cancel()
        await trio.aclose_forcefully(stream)

    with trio.move_on_after(_CONNECT_S):
        async with trio.open_nursery() as nursery:
            for host in hosts:
                nursery.start_soon(connect, host)
    return listens
