"""Creates the primitives of ``Primitive`` resources."""

from __future__ import annotations

from quorate.ops.cli.exits import Failure
from quorate.ops.kubernetes.api import Api, Object, path_of
from quorate.ops.kubernetes.clusters import ClusterReconciler
from quorate.ops.kubernetes.objects import VERSION
from quorate.ops.kubernetes.outcomes import IN_PROGRESS_RESYNC_S, Condition, Outcome
from quorate.ops.kubernetes.ownership import check_service
from quorate.ops.kubernetes.removals import primitive_address
from quorate.primitives.errors import QuorateError
from quorate.router.client.client import Client


async def reconcile_primitive(api: Api, clusters: ClusterReconciler, resource: Object) -> Outcome:
    """Creates the primitive of a ``Primitive`` resource, and returns the resource's status. Idempotent."""
    metadata, spec = resource["metadata"], resource["spec"]
    if metadata.get("deletionTimestamp"):
        return Outcome([Condition("Ready", False, "Deleted")])
    cluster = await api.find(path_of(VERSION, "clusters", metadata["namespace"], spec["cluster"]))
    if cluster is None:
        return _not_ready("NoCluster", f"there is no cluster {spec['cluster']}")
    try:
        await check_service(api, cluster)
        await clusters.removals.record_policy(cluster, resource)
        async with clusters.open_client(cluster) as client:
            await _create(client, resource)
    except (Failure, QuorateError, ValueError) as error:
        return _not_ready(type(error).__name__, str(error))
    return Outcome([Condition("Ready", True, "Exists")])


def _not_ready(reason: str, message: str) -> Outcome:
    return Outcome([Condition("Ready", False, reason, message)], again_s=5 * IN_PROGRESS_RESYNC_S)


async def _create(client: Client, resource: Object) -> None:
    """Creates the primitive unless it exists. Raises ``TypeMismatch`` if the name has another type."""
    type_name, namespace, name = primitive_address(resource)
    options = {name: resource["spec"][name] for name in ("partitions", "pinned") if name in resource["spec"]}
    try:
        handle = client.open(type_name, name, namespace=namespace, **options)
    except TypeError:
        raise ValueError(f"a {type_name} has no partitions to choose") from None
    await client.spread(handle._ref, (), create=True)
