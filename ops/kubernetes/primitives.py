"""Creates the primitives of ``Primitive`` resources."""

from __future__ import annotations

from typing import Final

from quorate.ops.cli.exits import Failure
from quorate.ops.kubernetes.api import Api, ApiError, Object, path_of
from quorate.ops.kubernetes.clusters import ClusterReconciler
from quorate.ops.kubernetes.objects import GROUP, VERSION
from quorate.ops.kubernetes.outcomes import IN_PROGRESS_RESYNC_S, Condition, Outcome
from quorate.ops.kubernetes.ownership import check_service
from quorate.ops.kubernetes.removals import primitive_address
from quorate.primitives.errors import QuorateError
from quorate.router.client.client import Client

FINALIZER: Final = f"{GROUP}/primitive"
"""A finalizer that earlier releases added to each resource, to keep it until its primitive was deleted."""
_NAMESPACE_TERMINATING: Final = "because it is being terminated"
"""Part of the error with which the API server refuses new objects in a namespace that is being deleted."""


async def reconcile_primitive(api: Api, clusters: ClusterReconciler, resource: Object) -> Outcome:
    """Creates the primitive of a ``Primitive`` resource, and returns the resource's status. Idempotent."""
    metadata, spec = resource["metadata"], resource["spec"]
    cluster = await api.find(path_of(VERSION, "clusters", metadata["namespace"], spec["cluster"]))
    if metadata.get("deletionTimestamp"):
        await _remove_finalizer(api, clusters, cluster, resource)
        return Outcome([Condition("Ready", False, "Deleted")])
    if cluster is None:
        return _not_ready("NoCluster", f"there is no cluster {spec['cluster']}")
    try:
        await check_service(api, cluster)
        await clusters.removals.record_policy(cluster, resource)
        await _remove_finalizer(api, clusters, None, resource)
        async with clusters.open_client(cluster) as client:
            await _create(client, resource)
    except (Failure, QuorateError, ValueError) as error:
        return _not_ready(type(error).__name__, str(error))
    return Outcome([Condition("Ready", True, "Exists")])


async def _remove_finalizer(
    api: Api, clusters: ClusterReconciler, cluster: Object | None, resource: Object
) -> None:
    """Removes the finalizer that an earlier release added. If ``cluster`` is given, first records the
    primitive's deletion policy, because that release did not record it. The patch fails with a conflict if
    another program has changed the finalizers in the meantime."""
    metadata = resource["metadata"]
    if FINALIZER not in metadata.get("finalizers", ()):
        return
    if cluster is not None and not cluster["metadata"].get("deletionTimestamp"):
        try:
            await clusters.removals.record_policy(cluster, resource)
        except ApiError as error:
            if _NAMESPACE_TERMINATING not in str(
                error
            ):  # In a terminating namespace, the cluster is deleted too.
                raise
    changes = {
        "finalizers": [one for one in metadata["finalizers"] if one != FINALIZER],
        "resourceVersion": metadata["resourceVersion"],
    }
    path = path_of(VERSION, "primitives", metadata["namespace"], metadata["name"])
    await api.merge(path, {"metadata": changes})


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
