"""Decides which objects belong to a resource, and keeps the controller from writing to any other.

An object belongs to a resource if an owner reference has the resource's kind and name. The UID does not
count, since a restored or recreated resource has a new one. Velero and ``kubectl delete --cascade=orphan``
remove owner references, so an object without any belongs to the resource if it has the controller's labels.

The controller deletes no object. Kubernetes deletes those whose owner is gone.
"""

from __future__ import annotations

from typing import Final

from quorate.ops.cli.exits import Failure
from quorate.ops.kubernetes.api import Api, ApiError, Object, path_of
from quorate.ops.kubernetes.objects import GROUP, VERSION, owned_by, path_to
from quorate.ops.kubernetes.watching import key_of

MANAGED_BY: Final = "app.kubernetes.io/managed-by"
_INSTANCE: Final = "app.kubernetes.io/instance"


class Conflict(Failure):
    """A resource needs the name of an object that belongs to something else."""

    def __init__(self, found: Object, resource: Object, remedy: str = "delete that object first") -> None:
        metadata = found["metadata"]
        owners = [f"the {owner['kind']} {owner['name']}" for owner in metadata.get("ownerReferences", ())]
        manager = ", ".join(owners) or labels_of(found).get(MANAGED_BY, "another program")
        super().__init__(
            f"the {found['kind']} {metadata['name']} exists and is managed by {manager}: "
            f"give the {resource['kind']} another name, or {remedy}"
        )


def labels_of(found: Object) -> dict[str, str]:
    return found["metadata"].get("labels") or {}


def belongs_to(found: Object, resource: Object) -> bool:
    """Whether the controller made the object for this resource, or for an earlier one of its name."""
    if references := found["metadata"].get("ownerReferences"):
        return any(_refers_to(reference, resource) for reference in references)
    labels = labels_of(found)
    # The clusters `shop` and `shop-nodes` both want a service `shop-nodes`. Backups share no names.
    is_same_instance = resource["kind"] == "Backup" or labels.get(_INSTANCE) == resource["metadata"]["name"]
    return labels.get(MANAGED_BY) == "quorate" and is_same_instance


def is_adopted(found: Object, resource: Object) -> bool:
    """Whether the object has an owner reference with the resource's current UID."""
    references = found["metadata"].get("ownerReferences", ())
    return any(reference["uid"] == resource["metadata"]["uid"] for reference in references)


def _refers_to(reference: Object, resource: Object) -> bool:
    named = reference["apiVersion"].partition("/")[0], reference["kind"], reference["name"]
    return named == (GROUP, resource["kind"], resource["metadata"]["name"])


async def find_own(api: Api, resource: Object, path: str) -> Object | None:
    """Returns the resource's object at a path, or None if there is none. Raises :class:`Conflict` if the
    object belongs to something else."""
    try:
        found = await api.find(path)
    except ApiError as error:
        if error.reason != "Forbidden":
            raise
        found = await api.find_by_patch(path)  # The chart of 0.9.0 grants only `create` and `patch`.
    if found is not None and not belongs_to(found, resource):
        raise Conflict(found, resource)
    return found


async def check_service(api: Api, cluster: Object) -> None:
    """Raises :class:`Conflict` if the service with the cluster's name belongs to something else, such as a
    cluster installed by Helm."""
    await find_own(api, cluster, path_of("v1", "services", *key_of(cluster)))


async def apply_own(api: Api, resource: Object, wanted: Object) -> Object:
    """Creates, adopts or updates an object of the resource. Raises :class:`Conflict`."""
    path = path_to(wanted)
    found = await find_own(api, resource, path)
    if found is None:
        await _check_not_deleted(api, resource)
        return await api.apply(path, wanted)
    # With the version, the API server refuses the write if the object has changed since the check.
    version = (await adopt(api, resource, found))["metadata"]["resourceVersion"]
    return await api.apply(path, {**wanted, "metadata": {**wanted["metadata"], "resourceVersion": version}})


async def adopt(api: Api, resource: Object, found: Object) -> Object:
    """Makes the resource the owner of an object that :func:`find_own` has returned."""
    if is_adopted(found, resource):
        return found
    await _check_not_deleted(api, resource)
    references = found["metadata"].get("ownerReferences", ())
    others = [reference for reference in references if not _refers_to(reference, resource)]
    return await change(api, found, {"metadata": {"ownerReferences": [*others, *owned_by(resource)]}})


async def change(api: Api, found: Object, changes: Object) -> Object:
    """Patches an object whose owner was checked. Raises ApiError if the object has changed since it was
    read."""
    metadata = {**changes.get("metadata", {}), "resourceVersion": found["metadata"]["resourceVersion"]}
    return await api.merge(path_to(found), {**changes, "metadata": metadata})


async def _check_not_deleted(api: Api, resource: Object) -> None:
    """Reads the resource again, and raises ApiError if it was deleted. Kubernetes would garbage-collect an
    object that is given a deleted owner."""
    kind, metadata = resource["kind"], resource["metadata"]
    found = await api.find(path_of(VERSION, f"{kind.lower()}s", *key_of(resource)))
    present = {} if found is None else found["metadata"]
    if present.get("uid") != metadata["uid"] or present.get("deletionTimestamp"):
        raise ApiError(409, "Conflict", f"the {kind} {metadata['name']} has been deleted")
