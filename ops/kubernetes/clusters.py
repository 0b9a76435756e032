"""Reconciles ``Cluster`` resources: brings each cluster to the state that its resource specifies."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager
from typing import Final

import trio

from quorate.ops.cli.common import administer
from quorate.ops.cli.exits import Failure
from quorate.ops.kubernetes.api import Api, ApiError, Object, path_of
from quorate.ops.kubernetes.cluster_client import ANSWER_S, reached, remove_member
from quorate.ops.kubernetes.objects import (
    EVICTION_POLICY,
    ClusterObjects,
    founders_of,
    path_to,
    replicas_of,
    selector,
)
from quorate.ops.kubernetes.on_database import fault, misfit, orphaned, roles
from quorate.ops.kubernetes.outcomes import LOOK_S, SOON_S, Condition, Outcome
from quorate.ops.kubernetes.ownership import apply_own, change, find_own
from quorate.ops.kubernetes.removals import Removals
from quorate.ops.kubernetes.scaling import Seen, next_step
from quorate.ops.kubernetes.starting import FOUNDED, RESTORE
from quorate.ops.kubernetes.volumes import previous_size, protect_claims, record_size
from quorate.primitives.errors import QuorateError
from quorate.router.client.client import Client
from quorate.router.tls.certificates import Tls
from quorate.router.wire.answers import Cluster
from quorate.router.wire.status import Database


class Clusters:
    """Reconciles ``Cluster`` resources."""

    def __init__(
        self, api: Api, home: str, image: str, tls: Tls, addresses: Callable[[Object], Sequence[str]]
    ) -> None:
        """``home``: the controller's own namespace. ``image``: the default container image. ``tls``: the
        controller's certificate, for clusters with TLS. ``addresses``: returns a cluster's client
        addresses."""
        self._api: Final = api
        self._home: Final = home
        self._image: Final = image
        self._tls: Final = tls
        self._addresses: Final = addresses
        self.removals: Final = Removals(api, self.reached)

    def objects(self, cluster: Object) -> ClusterObjects:
        """Returns a builder of the cluster's Kubernetes objects."""
        return ClusterObjects(cluster, self._image, self._home)

    def reached(self, cluster: Object) -> AbstractAsyncContextManager[Client]:
        """Returns a context manager that yields a client connected to the cluster; see :func:`reached`."""
        secured = (cluster["spec"].get("tls") or {}).get("secretName")
        return reached(self._addresses(cluster), self._tls if secured else None)

    async def look(self, cluster: Object) -> Outcome:
        """Takes the next step toward the state that the resource specifies, and returns its status.
        Idempotent."""
        if cluster["metadata"].get("deletionTimestamp"):
            return Outcome([Condition("Ready", False, "Deleted")])  # Kubernetes deletes what it owns.
        metadata = cluster["metadata"]
        path = path_of("apps/v1", "statefulsets", metadata["namespace"], metadata["name"])
        found = await find_own(self._api, cluster, path)
        if reason := await orphaned(self._api, cluster, found) or misfit(cluster["spec"]):
            return Outcome([Condition("Ready", False, "Refused", reason)])
        for wanted in self.objects(cluster).all(replicas_of(cluster["spec"])):
            await find_own(self._api, cluster, path_to(wanted))  # Check all owners before any write.
        if cluster["spec"].get("database"):
            outcome, answers = await self._on_database(cluster, found)
        else:
            previous = await previous_size(self._api, cluster) if found is None else 0
            if not previous and (reason := await self._cannot_bootstrap(cluster)):
                return Outcome([Condition("Ready", False, "Refused", reason)])
            outcome, answers = await self._on_volumes(cluster, found, previous)
        remaining = await self.removals.sweep(cluster) if answers else ""
        if not remaining:
            return outcome
        deleting = Condition("Deleting", True, "Waits", remaining)
        return Outcome([*outcome.conditions, deleting], outcome.fields, SOON_S)

    async def _cannot_bootstrap(self, cluster: Object) -> str:
        """Returns why the first pods would fail to bootstrap the cluster, worded as in the Helm chart.
        Returns an empty string if they can bootstrap it, or do not need to."""
        spec, metadata = cluster["spec"], cluster["metadata"]
        copies, founders = (spec.get("settings") or {}).get("replicas", 1), founders_of(spec)
        if copies <= founders or spec.get("restore"):
            return ""
        path = path_of("v1", "configmaps", metadata["namespace"], f"{metadata['name']}-founding")
        if FOUNDED in ((await self._api.find(path) or {}).get("data") or {}):
            return ""
        return (
            f"settings.replicas={copies}: a group cannot start with more replicas than the cluster has "
            f"initial members, here {founders}: leave it out, and each group gets 3 replicas once there are "
            "3 pods"
        )

    async def _on_volumes(self, cluster: Object, found: Object | None, previous: int) -> tuple[Outcome, bool]:
        """Reconciles a cluster of Raft nodes on volumes. If there is no stateful set yet, ``previous`` is the
        size of the cluster on the existing volumes, or 0. Returns the outcome, and whether a node answers."""
        name, wanted = cluster["metadata"]["name"], replicas_of(cluster["spec"])
        # A cluster that begins with a backup has one node at first, and then grows.
        replicas, waits_for = previous or (1 if cluster["spec"].get("restore") else wanted), ""
        description, silence = None, ""
        if found is not None:
            description, silence = await self._described(cluster)
            status = found.get("status") or {}
            pods, ready = status.get("replicas", 0), status.get("readyReplicas", 0)
            seen = Seen(name, found["spec"]["replicas"], pods, ready, description)
            replicas, waits_for, leftover = next_step(seen, wanted)
            if leftover:
                async with self.reached(cluster) as client:
                    await remove_member(client, leftover)
            if description:  # A pod that is still leaving counts toward the recorded size.
                await record_size(self._api, cluster, max(replicas, seen.replicas, pods))
        await self._apply(cluster, replicas, is_founded=bool(previous))
        await protect_claims(self._api, cluster, replicas)
        outcome = self._outcome(
            cluster, found, replicas, waits_for, silence or ("" if description else "no node answers")
        )
        ignored = await self._ignored_restore(cluster, is_adopted=bool(previous))
        return Outcome([*outcome.conditions, *ignored], outcome.fields, outcome.again_s), bool(description)

    async def _ignored_restore(self, cluster: Object, *, is_adopted: bool) -> list[Condition]:
        """Records which backup the cluster begins with. Returns a condition if ``restore`` names another one,
        or if the cluster has adopted existing volumes instead."""
        metadata, restore = cluster["metadata"], cluster["spec"].get("restore")
        wanted = f"{restore['claimName']}/{restore.get('file', '')}" if restore else ""
        path = path_of("v1", "configmaps", metadata["namespace"], f"{metadata['name']}-founding")
        record = await self._api.request("GET", path)
        recorded = record.get("data") or {}
        begun = recorded.get(RESTORE, wanted) if FOUNDED in recorded else wanted
        if is_adopted:
            begun = recorded.get(RESTORE, "")
        if begun != recorded.get(RESTORE):
            await change(self._api, record, {"data": {RESTORE: begun}})
        if wanted in ("", begun):
            return []
        message = (
            f"{wanted} was not restored, since the claims data-{metadata['name']}-N already had data: "
            "restore into a Cluster of another name, or remove `restore` to keep this data"
        )
        return [Condition("Restored", False, "ExistingVolumes", message)]

    async def _on_database(self, cluster: Object, found: Object | None) -> tuple[Outcome, bool]:
        """Reconciles a cluster whose data is in a database. Its pods hold no data, so their number changes in
        one step. Returns the outcome, and whether the active process answers."""
        name, wanted = cluster["metadata"]["name"], replicas_of(cluster["spec"])
        await self._apply(cluster, wanted)
        database, silence = (None, "no pod runs yet") if found is None else await self._active(cluster)
        pods = ((found or {}).get("status") or {}).get("replicas", 0)
        waits_for = "" if pods == wanted else f"there are {pods} pods, and {wanted} are wanted"
        outcome = self._outcome(cluster, found, wanted, waits_for, silence)
        ready, scaling = outcome.conditions
        if ready.holds and database is not None:
            ready = fault(database, name, wanted) or ready
        fields = {**outcome.fields, **roles(database)}
        return Outcome([ready, scaling], fields, outcome.again_s if ready.holds else SOON_S), not silence

    async def _apply(self, cluster: Object, replicas: int, *, is_founded: bool = False) -> None:
        """Applies all the cluster's Kubernetes objects. With ``is_founded``, also records before the pods
        start that the cluster already exists, so that a pod with an empty volume joins it instead of
        bootstrapping."""
        founding = "ConfigMap", f"{cluster['metadata']['name']}-founding"
        for wanted in self.objects(cluster).all(replicas):
            try:
                applied = await apply_own(self._api, cluster, wanted)
            except ApiError as error:
                if EVICTION_POLICY not in str(error) or EVICTION_POLICY not in wanted.get("spec", ()):
                    raise
                del wanted["spec"][EVICTION_POLICY]  # Kubernetes 1.25 lacks this field.
                applied = await apply_own(self._api, cluster, wanted)
            if is_founded and (wanted["kind"], wanted["metadata"]["name"]) == founding:
                await change(self._api, applied, {"data": {FOUNDED: "true"}})

    async def _active(self, cluster: Object) -> tuple[Database | None, str]:
        """Returns the active process's view of its database and an empty string, or None and the reason why
        no process answers."""
        try:
            async with self.reached(cluster) as client:
                with trio.move_on_after(ANSWER_S):
                    return (await client.status())["database"], ""
            reason = f"no answer within {ANSWER_S:g} s"
        except (Failure, QuorateError) as error:
            reason = str(error)
        return None, (
            f"no active pod answers ({reason}); see the pods' logs, and check that no other cluster uses "
            "the same schema"
        )

    async def _described(self, cluster: Object) -> tuple[Cluster | None, str]:
        """Returns the cluster's description of itself and an empty string, or None and the reason why no node
        answers."""
        try:
            async with self.reached(cluster) as client:
                return await administer(client, "cluster"), ""
        except (Failure, QuorateError) as error:
            return None, str(error)

    def _outcome(
        self, cluster: Object, found: Object | None, replicas: int, waits_for: str, silence: str
    ) -> Outcome:
        """Builds the ``Ready`` and ``Scaling`` conditions and the status fields. The last argument says why
        no node answers, and is empty if a node does."""
        wanted = replicas_of(cluster["spec"])
        status = (found or {}).get("status") or {}
        ready = status.get("readyReplicas", 0)
        if silence:
            condition = Condition("Ready", False, "NoAnswer", silence)
        elif ready < replicas:
            condition = Condition("Ready", False, "PodsNotReady", f"{ready} of {replicas} pods are ready")
        else:
            condition = Condition("Ready", True, "Serves")
        is_scaling = replicas != wanted or bool(waits_for)
        if is_scaling:
            scaling = Condition("Scaling", True, "Waits" if waits_for else "Changes", waits_for)
        else:
            scaling = Condition("Scaling", False, "AsWanted")
        labels = selector(cluster["metadata"]["name"])
        fields = {
            "replicas": status.get("replicas", 0),
            "readyReplicas": ready,
            "wantedReplicas": wanted,
            "selector": ",".join(f"{key}={value}" for key, value in labels.items()),
        }
        return Outcome([condition, scaling], fields, SOON_S if is_scaling or not condition.holds else LOOK_S)
