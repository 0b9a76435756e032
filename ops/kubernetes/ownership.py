"""Decides which Kubernetes objects belong to a resource, and keeps the controller from writing to other
objects.

An object belongs to a resource if an owner reference has the resource's kind and name. The UID does not
count, since a restored or recreated resource has a new one. Velero and ``kubectl delete --cascade=orphan``
remove owner references. So an object without owner references also belongs to the resource, if it has the
controller's labels.

Kubernetes deletes an object when its owner is gone. The controller itself deletes only the CronJob of a
``Backup`` that has lost its schedule.
"""

from __future__ import annotations

from typing import Final

from quorate.ops.cli.exits import Failure
from quorate.ops.kubernetes.api import Api, ApiError, Object, path_of
from quorate.ops.kubernetes.objects import GROUP, VERSION, owner_references, path_to
from quorate.ops.kubernetes.watching import key_of

MANAGED_BY: Final = "app.kubernetes.io/managed-by"
_INSTANCE: Final = "app.kubernetes.io/instance"


class Conflict(Failure):
    """A resource needs to create an object, but an object of that name already exists and belongs to
    something else."""

    def __init__(self, existing: Object, resource: Object, remedy: str = "delete that object first") -> None:
        metadata = existing["metadata"]
        owners = [f"the {owner['kind']} {owner['name']}" for owner in metadata.get("ownerReferences", ())]
        manager = ", ".join(owners) or labels_of(existing).get(MANAGED_BY, "another program")
        super().__init__(
            f"the {existing['kind']} {metadata['name']} exists and is managed by {manager}: "
            f"give the {resource['kind']} another name, or {remedy}"
        )


def labels_of(manifest: Object) -> dict[str, str]:
    return manifest["metadata"].get("labels") or {}


def belongs_to(existing: Object, resource: Object) -> bool:
    """Whether the controller created the object for this resource, or for an earlier resource of the same
    name."""
    if references := existing["metadata"].get("ownerReferences"):
        return any(_refers_to(reference, resource) for reference in references)
    labels = labels_of(existing)
    # Check the instance label, because two clusters can need the same object name: `shop` and `shop-nodes`
    # both need a service `shop-nodes`. Backups have no such collisions.
    is_same_instance = resource["kind"] == "Backup" or labels.get(_INSTANCE) == resource["metadata"]["name"]
    return labels.get(MANAGED_BY) == "quorate" and is_same_instance


def is_adopted(existing: Object, resource: Object) -> bool:
    """Whether the object has an owner reference with the resource's current UID."""
    references = existing["metadata"].get("ownerReferences", ())
    return any(reference["uid"] == resource["metadata"]["uid"] for reference in references)


def _refers_to(reference: Object, resource: Object) -> bool:
    target = reference["apiVersion"].partition("/")[0], reference["kind"], reference["name"]
    return target == (GROUP, resource["kind"], resource["metadata"]["name"])


async def find_owned(api: Api, resource: Object, path: str) -> Object | None:
    """Returns the resource's object at a path, or None if there is none. Raises :class:`Conflict` if the
    object belongs to something else."""
    existing = await api.find(path)
    if existing is not None and not belongs_to(existing, resource):
        raise Conflict(existing, resource)
    return existing


async def check_service(api: Api, cluster: Object) -> None:
    """Raises :class:`Conflict` if the service with the cluster's name belongs to something else, such as a
    cluster installed by Helm."""
    await find_owned(api, cluster, path_of("v1", "services", *key_of(cluster)))


async def apply_owned(api: Api, resource: Object, desired: Object) -> Object:
    """Creates, adopts or updates an object of the resource. Raises :class:`Conflict`."""
    path = path_to(desired)
    existing = await find_owned(api, resource, path)
    if existing is None:
        await _check_not_deleted(api, resource)
        # Server-side apply would take over an object that another program has created since the check.
        return await api.create(path, desired)
    existing = await api.prepare_apply(path, await adopt(api, resource, existing))
    # With the version, the API server refuses the write if the object has changed since the check.
    version = existing["metadata"]["resourceVersion"]
    return await api.apply(path, {**desired, "metadata": {**desired["metadata"], "resourceVersion": version}})


async def adopt(api: Api, resource: Object, existing: Object) -> Object:
    """Makes the resource the owner of an object that :func:`find_owned` has returned."""
    if is_adopted(existing, resource):
        return existing
    await _check_not_deleted(api, resource)
    references = existing["metadata"].get("ownerReferences", ())
    other_references = [reference for reference in references if not _refers_to(reference, resource)]
    return await patch_if_unchanged(
        api, existing, {"metadata": {"ownerReferences": [*other_references, *owner_references(resource)]}}
    )


async def patch_if_unchanged(api: Api, existing: Object, changes: Object) -> Object:
    """Patches an object. Raises ApiError if the object has changed since ``existing`` was read, because the
    caller's ownership check may no longer hold."""
    metadata = {**changes.get("metadata", {}), "resourceVersion": existing["metadata"]["resourceVersion"]}
    return await api.merge(path_to(existing), {**changes, "metadata": metadata})


async def _check_not_deleted(api: Api, resource: Object) -> None:
    """Reads the resource again, and raises ApiError if it was deleted. Kubernetes would garbage-collect an
    object that is given a deleted owner."""
    kind, metadata = resource["kind"], resource["metadata"]
    current = await api.find(path_of(VERSION, f"{kind.lower()}s", *key_of(resource)))
    current_metadata = {} if current is None else current["metadata"]
    if current_metadata.get("uid") != metadata["uid"] or current_metadata.get("deletionTimestamp"):
        raise ApiError(409, "Conflict", f"the {kind} {metadata['name']} has been deleted")
