"""Deletes the primitive of a deleted ``Primitive`` resource, if the resource had ``removal: Delete``.

A config map of the cluster records which primitives to delete. Finalizers are not used: with them, Kubernetes
would keep the resources and their namespace for as long as there is no controller.

Each entry of the config map records the UID of the ``Cluster``, and is ignored if that UID has changed. This
protects a restore from backup, during which a resource may be missing only because it is not restored yet. A
primitive is also kept while another resource refers to it.

A resource may reappear with the same name and a new UID. That does not prove that a user deleted it. So its
primitive is emptied only if the controller has seen the deletion of the previous resource.
"""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager, suppress
from typing import Any, Final

import trio

from quorate.ops.cli.exits import Failure
from quorate.ops.kubernetes.api import Api, Object, path_of
from quorate.ops.kubernetes.objects import VERSION, owner_references, selector
from quorate.ops.kubernetes.ownership import (
    MANAGED_BY,
    adopt,
    apply_owned,
    belongs_to,
    is_adopted,
    patch_if_unchanged,
)
from quorate.ops.kubernetes.watching import key_of
from quorate.primitives.errors import QuorateError, TypeMismatch
from quorate.router.client.client import Client

DELETE_WAIT_S: Final = 10.0
"""Seconds that one reconciliation of a cluster waits for a primitive's deletion. The deletion continues
afterwards, and the next reconciliation waits again."""


def primitive_address(resource: Object) -> tuple[str, str, str]:
    """The type, namespace and name of a resource's primitive."""
    spec = resource["spec"]
    return spec["type"], spec.get("namespace", ""), spec.get("name") or resource["metadata"]["name"]


class PrimitiveRemovals:
    """Records in a config map which primitives are to be deleted with their resources, and deletes them."""

    def __init__(
        self, api: Api, open_client: Callable[[Object], AbstractAsyncContextManager[Client]]
    ) -> None:
        """``open_client`` opens a client of a cluster."""
        self._api: Final = api
        self._open_client: Final = open_client
        self._locks: Final[dict[tuple[str, str], trio.Lock]] = defaultdict(trio.Lock)
        """One lock for each cluster. It keeps a recreated resource from creating its primitive while the
        previous primitive is still being deleted."""
        self._deleted_uids: Final[set[str]] = set()
        """The UIDs of resources whose deletion the controller has seen and not yet handled."""

    def remember_deletion(self, resource: Object) -> None:
        """Remembers that a ``Primitive`` resource was deleted, in case it is created again at once."""
        if resource["spec"].get("removal") == "Delete":
            self._deleted_uids.add(resource["metadata"]["uid"])

    async def record_policy(self, cluster: Object, resource: Object) -> None:
        """Records whether the primitive must be deleted together with its resource. Call this before the
        primitive is created. If an earlier resource of the same name left a primitive to delete, this method
        deletes it first, unless the new resource adopts that primitive. Raises Failure and QuorateError."""
        async with self._locks[key_of(cluster)]:
            name, place = resource["metadata"]["name"], list(primitive_address(resource))
            recorded_entry = (await self._read_entries(cluster)).get(name)
            previous = (
                recorded_entry
                if recorded_entry and recorded_entry["uid"] != resource["metadata"]["uid"]
                else None
            )
            if previous and (previous["place"] != place or previous["uid"] in self._deleted_uids):
                await self._delete_unless_shared(cluster, name, previous)
            entry = {
                "uid": resource["metadata"]["uid"],
                "place": place,
                "cluster": cluster["metadata"]["uid"],
            }
            desired_entry = entry if resource["spec"].get("removal") == "Delete" else None
            if desired_entry != recorded_entry:
                await self._write_entry(cluster, name, desired_entry)
            if previous:
                self._deleted_uids.discard(previous["uid"])

    async def sweep(self, cluster: Object) -> str:
        """Deletes the primitives whose resources are gone. Returns an empty string if all of them are
        deleted. Otherwise returns the reason why one remains."""
        async with self._locks[key_of(cluster)]:
            recorded = await self._read_entries(cluster)
            if not recorded:
                return ""
            current_resources = await self._list_addresses(
                cluster
            )  # `record_policy` handles a resource that was created again.
            orphaned_entries = {name: one for name, one in recorded.items() if name not in current_resources}
            self._deleted_uids.update(one["uid"] for one in orphaned_entries.values())
            for name, entry in orphaned_entries.items():
                with trio.move_on_after(DELETE_WAIT_S):
                    try:
                        await self._delete_unless_shared(cluster, name, entry)
                    except (Failure, QuorateError) as error:
                        return f"{name}: {error}"
                    await self._write_entry(cluster, name, None)
                    self._deleted_uids.discard(entry["uid"])
                    continue
                return f"{name}: its contents are still being deleted"
        return ""

    async def _list_addresses(self, cluster: Object) -> dict[str, tuple[str, str, str]]:
        """Lists the cluster's ``Primitive`` resources. Maps each resource's name to the (type, namespace,
        name) of its primitive."""
        namespace, name = key_of(cluster)
        resource_list = await self._api.request("GET", path_of(VERSION, "primitives", namespace))
        cluster_resources = [
            resource for resource in resource_list["items"] or () if resource["spec"]["cluster"] == name
        ]
        return {resource["metadata"]["name"]: primitive_address(resource) for resource in cluster_resources}

    async def _delete_unless_shared(self, cluster: Object, resource_name: str, entry: Object) -> None:
        """Deletes the primitive that ``entry`` describes, unless another resource refers to the same
        primitive."""
        type_name, namespace, name = entry["place"]
        async with self._open_client(cluster) as client:
            others = await self._list_addresses(cluster)
            others.pop(resource_name, None)
            if (type_name, namespace, name) in others.values():
                return
            # If the type is unknown, or the name belongs to another type, the resource's primitive was never
            # created.
            with suppress(TypeMismatch, ValueError):
                await client.open(type_name, name, namespace=namespace).delete()

    async def _read_entries(self, cluster: Object) -> Mapping[str, Any]:
        """Returns the config map's entries by resource name. Ignores entries that were written for another
        ``Cluster`` UID. If the config map was restored from a backup, empties and adopts it."""
        config_map = await self._api.find(self._path(cluster))
        if config_map is None or not belongs_to(config_map, cluster):
            return {}
        if not is_adopted(config_map, cluster):
            emptied = await patch_if_unchanged(
                self._api, config_map, {"metadata": {"labels": _labels(cluster)}, "data": None}
            )
            await adopt(self._api, cluster, emptied)
            return {}
        uid = cluster["metadata"]["uid"]  # A stored entry may lack this UID.
        entries = {name: json.loads(text) for name, text in (config_map.get("data") or {}).items()}
        return {name: entry for name, entry in entries.items() if entry.get("cluster", uid) == uid}

    async def _write_entry(self, cluster: Object, name: str, entry: Object | None) -> None:
        metadata = {
            "name": self._path(cluster).rpartition("/")[2],
            "namespace": cluster["metadata"]["namespace"],
            "labels": _labels(cluster),
            "ownerReferences": owner_references(cluster),
        }
        desired = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}
        record = await apply_owned(self._api, cluster, desired)
        await patch_if_unchanged(
            self._api, record, {"data": {name: None if entry is None else json.dumps(entry)}}
        )

    @staticmethod
    def _path(cluster: Object) -> str:
        namespace, name = key_of(cluster)
        return path_of("v1", "configmaps", namespace, f"{name}-primitives")


def _labels(cluster: Object) -> dict[str, str]:
    return {**selector(cluster["metadata"]["name"]), MANAGED_BY: "quorate"}
