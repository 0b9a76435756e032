"""Deletes primitives whose resources are gone, if the resources asked for that.

A config map of the cluster records which primitives to delete. Finalizers are not used: with them, Kubernetes
would keep the resources and their namespace for as long as there is no controller.

An entry counts only for the ``Cluster`` with the UID under which it was written: during a restore, a missing
resource has not been deleted, just not restored yet. A primitive also stays while another resource names it.

If a resource is created again under its name, the new UID alone proves no deletion. Its primitive is emptied
only if the controller has seen the previous resource's deletion.
"""

from __future__ import annotations

import json
import re
from collections import defaultdict
from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager, suppress
from typing import Any, Final

import trio

from quorate.ops.cli.exits import Failure
from quorate.ops.kubernetes.api import Api, Object, path_of
from quorate.ops.kubernetes.objects import VERSION, owned_by, selector
from quorate.ops.kubernetes.ownership import (
    MANAGED_BY,
    adopt,
    apply_own,
    belongs_to,
    change,
    is_adopted,
    labels_of,
)
from quorate.ops.kubernetes.watching import key_of
from quorate.primitives.errors import QuorateError, TypeMismatch
from quorate.router.client.client import Client

PATIENCE_S: Final = 10.0
"""Seconds that one reconciliation of a cluster waits for a primitive's deletion. The deletion continues
afterwards, and the next reconciliation waits again."""
_EARLIER_ENTRY: Final = re.compile(r'\{"uid": "[^"]+", "place": \[.+\]\}')


def place_of(resource: Object) -> tuple[str, str, str]:
    """The type, namespace and name of a resource's primitive."""
    spec = resource["spec"]
    return spec["type"], spec.get("namespace", ""), spec.get("name") or resource["metadata"]["name"]


class Removals:
    """Records in a config map which primitives are to be deleted with their resources, and deletes them."""

    def __init__(self, api: Api, reached: Callable[[Object], AbstractAsyncContextManager[Client]]) -> None:
        """``reached`` opens a client of a cluster."""
        self._api: Final = api
        self._reached: Final = reached
        self._locks: Final[dict[tuple[str, str], trio.Lock]] = defaultdict(trio.Lock)
        """One lock for each cluster, since a resource may be recreated while its previous primitive is being
        deleted."""
        self._deleted: Final[set[str]] = set()
        """The UIDs of resources whose deletion the controller has seen and not yet handled."""

    def note_deletion(self, resource: Object) -> None:
        """Remembers that a ``Primitive`` resource was deleted, in case it is created again at once."""
        if resource["spec"].get("removal") == "Delete":
            self._deleted.add(resource["metadata"]["uid"])

    async def settle(self, cluster: Object, resource: Object) -> None:
        """Records whether the primitive is to be deleted with its resource. Call this before the primitive is
        created. It first deletes the primitive of an earlier resource of this name, unless the new resource
        adopts it. Raises Failure and QuorateError."""
        async with self._locks[key_of(cluster)]:
            name, place = resource["metadata"]["name"], list(place_of(resource))
            recorded = (await self._recorded(cluster)).get(name)
            previous = recorded if recorded and recorded["uid"] != resource["metadata"]["uid"] else None
            if previous and (previous["place"] != place or previous["uid"] in self._deleted):
                await self._delete_unless_shared(cluster, name, previous)
            entry = {
                "uid": resource["metadata"]["uid"],
                "place": place,
                "cluster": cluster["metadata"]["uid"],
            }
            wanted = entry if resource["spec"].get("removal") == "Delete" else None
            if wanted != recorded:
                await self._record(cluster, name, wanted)
            if previous:
                self._deleted.discard(previous["uid"])

    async def sweep(self, cluster: Object) -> str:
        """Deletes primitives whose resources are gone. Returns why a primitive is not deleted yet, or an
        empty string if all are."""
        async with self._locks[key_of(cluster)]:
            recorded = await self._recorded(cluster)
            if not recorded:
                return ""
            present = await self._places(cluster)  # `settle` handles a resource that was created again.
            gone = {name: one for name, one in recorded.items() if name not in present}
            self._deleted.update(one["uid"] for one in gone.values())
            for name, one in gone.items():
                with trio.move_on_after(PATIENCE_S):
                    try:
                        await self._delete_unless_shared(cluster, name, one)
                    except (Failure, QuorateError) as error:
                        return f"{name}: {error}"
                    await self._record(cluster, name, None)
                    self._deleted.discard(one["uid"])
                    continue
                return f"{name}: its contents are still being deleted"
        return ""

    async def _places(self, cluster: Object) -> dict[str, tuple[str, str, str]]:
        """Returns the type, namespace and name of the primitive of each of the cluster's ``Primitive``
        resources, by resource name."""
        namespace, name = key_of(cluster)
        listed = await self._api.request("GET", path_of(VERSION, "primitives", namespace))
        own = [resource for resource in listed.get("items") or () if resource["spec"]["cluster"] == name]
        return {resource["metadata"]["name"]: place_of(resource) for resource in own}

    async def _delete_unless_shared(self, cluster: Object, resource_name: str, entry: Object) -> None:
        """Deletes an entry's primitive, unless a resource of another name has the same primitive."""
        type_name, namespace, name = entry["place"]
        async with self._reached(cluster) as client:
            others = await self._places(cluster)
            others.pop(resource_name, None)
            if (type_name, namespace, name) in others.values():
                return
            # If the type is unknown, or the name belongs to another type, the resource's primitive was never
            # created.
            with suppress(TypeMismatch, ValueError):
                await client.open(type_name, name, namespace=namespace).delete()

    async def _recorded(self, cluster: Object) -> Mapping[str, Any]:
        """Returns the config map's entries that were written for this ``Cluster`` UID, by resource name. A
        config map restored from a backup is emptied and adopted."""
        found = await self._api.find(self._path(cluster))
        if found is None or not (belongs_to(found, cluster) or _is_unlabelled_record(found)):
            return {}
        if not is_adopted(found, cluster):
            emptied = await change(self._api, found, {"metadata": {"labels": _labels(cluster)}, "data": None})
            await adopt(self._api, cluster, emptied)
            return {}
        uid = cluster["metadata"]["uid"]  # Entries of earlier releases lack this UID.
        entries = {name: json.loads(text) for name, text in (found.get("data") or {}).items()}
        return {name: entry for name, entry in entries.items() if entry.get("cluster", uid) == uid}

    async def _record(self, cluster: Object, name: str, entry: Object | None) -> None:
        metadata = {
            "name": self._path(cluster).rpartition("/")[2],
            "namespace": cluster["metadata"]["namespace"],
            "labels": _labels(cluster),
            "ownerReferences": owned_by(cluster),
        }
        wanted = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}
        record = await apply_own(self._api, cluster, wanted)
        await change(self._api, record, {"data": {name: None if entry is None else json.dumps(entry)}})

    @staticmethod
    def _path(cluster: Object) -> str:
        namespace, name = key_of(cluster)
        return path_of("v1", "configmaps", namespace, f"{name}-primitives")


def _labels(cluster: Object) -> dict[str, str]:
    return {**selector(cluster["metadata"]["name"]), MANAGED_BY: "quorate"}


def _is_unlabelled_record(found: Object) -> bool:
    """Whether a config map is the restored record of an earlier release, which set no labels."""
    if found["metadata"].get("ownerReferences") or MANAGED_BY in labels_of(found) or found.get("binaryData"):
        return False
    return all(_EARLIER_ENTRY.fullmatch(text) for text in (found.get("data") or {}).values())
