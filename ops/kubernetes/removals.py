"""Deletes primitives whose resources are gone, if the resources asked for that.

A config map of the cluster records which ones. With finalizers, Kubernetes would keep the resources and their
namespace for as long as there is no controller.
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
from quorate.ops.kubernetes.objects import VERSION, owned_by
from quorate.ops.kubernetes.watching import key_of
from quorate.primitives.errors import QuorateError, TypeMismatch
from quorate.router.client.client import Client

PATIENCE_S: Final = 10.0
"""How long a look at a cluster waits for deletions. They go on, and the next look waits again."""


def place_of(resource: Object) -> tuple[str, str, str]:
    """The type, namespace and name of a resource's primitive."""
    spec = resource["spec"]
    return spec["type"], spec.get("namespace", ""), spec.get("name") or resource["metadata"]["name"]


class Removals:
    """The record, and what follows from it."""

    def __init__(self, api: Api, reached: Callable[[Object], AbstractAsyncContextManager[Client]]) -> None:
        """``reached`` opens a client of a cluster."""
        self._api: Final = api
        self._reached: Final = reached
        self._locks: Final[dict[tuple[str, str], trio.Lock]] = defaultdict(trio.Lock)
        """For each cluster: a resource may be created anew while its previous primitive is deleted."""

    async def settle(self, cluster: Object, resource: Object) -> None:
        """Records whether the primitive is to be deleted with its resource. Call this before the primitive is
        created, because it first deletes the primitive of an earlier resource of this name. Raises Failure
        and QuorateError."""
        async with self._locks[key_of(cluster)]:
            name, uid = resource["metadata"]["name"], resource["metadata"]["uid"]
            recorded = (await self._recorded(cluster)).get(name)
            if recorded is not None and recorded["uid"] != uid:
                async with self._reached(cluster) as client:
                    await _delete(client, recorded)
                await self._record(cluster, name, None)
                recorded = None
            deletes = resource["spec"].get("removal") == "Delete"
            if deletes != (recorded is not None):
                fields = {"uid": uid, "place": place_of(resource)} if deletes else None
                await self._record(cluster, name, fields)

    async def sweep(self, cluster: Object) -> str:
        """Deletes primitives whose resources are gone. Returns why some are still there; empty if none is."""
        async with self._locks[key_of(cluster)]:
            recorded = await self._recorded(cluster)
            if not recorded:
                return ""
            path = path_of(VERSION, "primitives", cluster["metadata"]["namespace"])
            present = (await self._api.request("GET", path)).get("items") or ()
            uids = {one["metadata"]["uid"] for one in present}
            gone = {name: one for name, one in recorded.items() if one["uid"] not in uids}
            for name, one in gone.items():
                with trio.move_on_after(PATIENCE_S):
                    try:
                        async with self._reached(cluster) as client:
                            await _delete(client, one)
                    except (Failure, QuorateError) as error:
                        return f"{name}: {error}"
                    await self._record(cluster, name, None)
                    continue
                return f"{name}: its contents are still being deleted"
        return ""

    async def _recorded(self, cluster: Object) -> Mapping[str, Any]:
        found = await self._api.find(self._path(cluster))
        return {name: json.loads(text) for name, text in ((found or {}).get("data") or {}).items()}

    async def _record(self, cluster: Object, name: str, fields: Object | None) -> None:
        path = self._path(cluster)
        if fields is None:
            await self._api.merge(path, {"data": {name: None}})
            return
        if await self._api.find(path) is None:
            metadata = {"name": path.rpartition("/")[2], "ownerReferences": owned_by(cluster)}
            await self._api.apply(path, {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})
        await self._api.merge(path, {"data": {name: json.dumps(fields)}})

    @staticmethod
    def _path(cluster: Object) -> str:
        namespace, name = key_of(cluster)
        return path_of("v1", "configmaps", namespace, f"{name}-primitives")


async def _delete(client: Client, recorded: Mapping[str, Any]) -> None:
    type_name, namespace, name = recorded["place"]
    # Without such a type, or if the name has another one, the resource's primitive was never created.
    with suppress(TypeMismatch, ValueError):
        await client.open(type_name, name, namespace=namespace).delete()
