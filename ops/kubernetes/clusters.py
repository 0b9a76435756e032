"""Reconciles ``Cluster`` resources: brings each cluster to the state that its resource specifies."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager
from typing import Final

import trio

from quorate.ops.cli.common import administer
from quorate.ops.cli.exits import Failure
from quorate.ops.cli.program import NO_RESEAL
from quorate.ops.kubernetes.api import Api, ApiError, Object, path_of
from quorate.ops.kubernetes.cluster_client import ANSWER_TIMEOUT_S, connect_to_cluster, remove_member
from quorate.ops.kubernetes.objects import (
    EVICTION_POLICY,
    ClusterObjects,
    initial_member_count,
    path_to,
    replicas_of,
    selector,
)
from quorate.ops.kubernetes.on_database import (
    find_fault,
    find_inapplicable_field,
    find_orphaned_data,
    role_fields,
)
from quorate.ops.kubernetes.outcomes import IN_PROGRESS_RESYNC_S, RESYNC_S, Condition, Outcome
from quorate.ops.kubernetes.ownership import Conflict, apply_owned, find_owned, patch_if_unchanged
from quorate.ops.kubernetes.removals import PrimitiveRemovals
from quorate.ops.kubernetes.scaling import ObservedState, Step, next_step
from quorate.ops.kubernetes.starting import FOUNDED_KEY, RESTORE_KEY
from quorate.ops.kubernetes.volumes import (
    check_claims,
    count_pods_with_data,
    previous_size,
    protect_claims,
    record_size,
)
from quorate.primitives.errors import QuorateError
from quorate.router.client.client import Client
from quorate.router.tls.certificates import Tls
from quorate.router.wire.answers import Cluster
from quorate.router.wire.status import Database

_RESERVED_NAME: Final = (
    "a Cluster on volumes cannot be named kubernetes: its Service would replace the API server's address in "
    "KUBERNETES_SERVICE_HOST, for every pod of the namespace; choose another name"
)


class ClusterReconciler:
    """Reconciles ``Cluster`` resources."""

    def __init__(
        self, api: Api, home: str, image: str, tls: Tls, addresses: Callable[[Object], Sequence[str]]
    ) -> None:
        """``home`` is the controller's own namespace. ``image`` is the default container image. ``tls`` is
        the controller's certificate, for clusters with TLS. ``addresses`` is a function that returns a
        cluster's client addresses."""
        self._api: Final = api
        self._home_namespace: Final = home
        self._image: Final = image
        self._tls: Final = tls
        self._addresses: Final = addresses
        self.removals: Final = PrimitiveRemovals(api, self.open_client)

    def objects(self, cluster: Object) -> ClusterObjects:
        """Returns a builder of the cluster's Kubernetes objects."""
        return ClusterObjects(cluster, self._image, self._home_namespace)

    def open_client(self, cluster: Object) -> AbstractAsyncContextManager[Client]:
        """Returns a context manager that yields a client connected to the cluster; see
        :func:`connect_to_cluster`."""
        tls_secret = (cluster["spec"].get("tls") or {}).get("secretName")
        return connect_to_cluster(self._addresses(cluster), self._tls if tls_secret else None)

    async def look(self, cluster: Object) -> Outcome:
        """Reconciles the cluster once: takes the next step toward the state that the resource specifies.
        Returns the resource's new status. Idempotent."""
        if cluster["metadata"].get("deletionTimestamp"):
            # Kubernetes deletes the cluster's objects.
            return Outcome([Condition("Ready", False, "Deleted")])
        metadata = cluster["metadata"]
        if metadata["name"] == "kubernetes" and not cluster["spec"].get("database"):
            return Outcome([Condition("Ready", False, "Refused", _RESERVED_NAME)])
        path = path_of("apps/v1", "statefulsets", metadata["namespace"], metadata["name"])
        stateful_set = await find_owned(self._api, cluster, path)
        if reason := await find_orphaned_data(self._api, cluster, stateful_set) or find_inapplicable_field(
            cluster["spec"]
        ):
            return Outcome([Condition("Ready", False, "Refused", reason)])
        if "reseal" in (cluster["spec"].get("settings") or {}):  # Helm does not upgrade the definitions.
            return Outcome([Condition("Ready", False, "Refused", f"settings.reseal {NO_RESEAL}")])
        for desired in self.objects(cluster).all(replicas_of(cluster["spec"])):
            await find_owned(self._api, cluster, path_to(desired))  # Check all owners before any write.
        if cluster["spec"].get("database"):
            outcome, is_answering = await self._reconcile_on_database(cluster, stateful_set)
        else:
            size = _size_of(stateful_set)
            previous_pods = 0 if size else await previous_size(self._api, cluster)
            starting = _with_replicas(cluster, size) if size else cluster
            if not previous_pods and (reason := await self._find_bootstrap_problem(starting)):
                return Outcome([Condition("Ready", False, "Refused", reason)])
            outcome, is_answering = await self._reconcile_on_volumes(cluster, stateful_set, previous_pods)
        remaining = await self.removals.sweep(cluster) if is_answering else ""
        if not remaining:
            return outcome
        deleting = Condition("Deleting", True, "Waits", remaining)
        return Outcome([*outcome.conditions, deleting], outcome.fields, IN_PROGRESS_RESYNC_S)

    async def _find_bootstrap_problem(self, cluster: Object) -> str:
        """Checks whether the first pods can bootstrap the cluster. If they cannot, returns the same error
        message as the Helm chart. Returns an empty string if they can, or if no bootstrap is needed."""
        spec, metadata = cluster["spec"], cluster["metadata"]
        copies, founders = (spec.get("settings") or {}).get("replicas", 1), initial_member_count(spec)
        if copies <= founders or spec.get("restore"):
            return ""
        path = path_of("v1", "configmaps", metadata["namespace"], f"{metadata['name']}-founding")
        if FOUNDED_KEY in ((await self._api.find(path) or {}).get("data") or {}):
            return ""
        return (
            f"settings.replicas={copies}: a group cannot start with more replicas than the cluster has "
            f"initial members, here {founders}: leave it out, and each group gets 3 replicas once there are "
            "3 pods"
        )

    async def _reconcile_on_volumes(
        self, cluster: Object, stateful_set: Object | None, previous: int
    ) -> tuple[Outcome, bool]:
        """Reconciles a cluster of Raft nodes on volumes. ``previous`` is nonzero only if the stateful set is
        missing or scaled to 0, and volumes of the cluster exist; it is the cluster's number of pods. Returns
        the outcome, and whether any node answers."""
        description, no_answer_reason = None, ""
        if stateful_set is not None and _size_of(stateful_set):
            description, no_answer_reason = await self._fetch_description(cluster)
            replicas, waits_for, _ = await self._scale(cluster, stateful_set, description)
        else:
            # A cluster that is restored from a backup starts with one node, and then grows.
            first_pods = 1 if cluster["spec"].get("restore") else replicas_of(cluster["spec"])
            replicas, waits_for = previous or first_pods, ""
            await check_claims(self._api, cluster, range(replicas))
        await self._apply(cluster, replicas, stateful_set, is_founded=bool(previous))
        await protect_claims(self._api, cluster, replicas)
        outcome = self._build_outcome(
            cluster,
            stateful_set,
            replicas,
            waits_for,
            no_answer_reason or ("" if description else "no node answers"),
        )
        restore_conditions = await self._check_restore(cluster, is_adopted=bool(previous))
        return Outcome([*outcome.conditions, *restore_conditions], outcome.fields, outcome.again_s), bool(
            description
        )

    async def _scale(self, cluster: Object, stateful_set: Object, description: Cluster | None) -> Step:
        """Decides on the next scaling step of a stateful set that has pods, and prepares it."""
        status, size = stateful_set.get("status") or {}, _size_of(stateful_set)
        pods, ready = status.get("replicas", 0), status.get("readyReplicas", 0)
        pods_with_data = 0 if description else await count_pods_with_data(self._api, cluster)
        seen = ObservedState(cluster["metadata"]["name"], size, pods, ready, description, pods_with_data)
        step = next_step(seen, replicas_of(cluster["spec"]))
        try:
            await check_claims(self._api, cluster, range(size, step.replicas))
        except Conflict as error:  # The present pods must still get all other changes.
            step = Step(size, str(error))
        if step.remove:
            async with self.open_client(cluster) as client:
                await remove_member(client, step.remove)
        if description:  # A pod that is still leaving counts toward the recorded size.
            await record_size(self._api, cluster, max(step.replicas, size, pods))
        return step

    async def _check_restore(self, cluster: Object, *, is_adopted: bool) -> list[Condition]:
        """Records in the cluster's config map which backup the cluster was restored from. Returns a failed
        condition if the spec's ``restore`` field was not applied. That happens if the field names a different
        backup, or if the cluster has adopted existing volumes."""
        metadata, restore = cluster["metadata"], cluster["spec"].get("restore")
        requested_backup = f"{restore['claimName']}/{restore.get('file', '')}" if restore else ""
        path = path_of("v1", "configmaps", metadata["namespace"], f"{metadata['name']}-founding")
        record = await self._api.request("GET", path)
        recorded = record.get("data") or {}
        initial_backup = (
            recorded.get(RESTORE_KEY, requested_backup) if FOUNDED_KEY in recorded else requested_backup
        )
        if is_adopted:
            initial_backup = recorded.get(RESTORE_KEY, "")
        if initial_backup != recorded.get(RESTORE_KEY):
            await patch_if_unchanged(self._api, record, {"data": {RESTORE_KEY: initial_backup}})
        if requested_backup in ("", initial_backup):
            return []
        message = (
            f"{requested_backup} was not restored, since the claims data-{metadata['name']}-N "
            "already had data: restore into a Cluster of another name, or remove `restore` to keep this data"
        )
        return [Condition("Restored", False, "ExistingVolumes", message)]

    async def _reconcile_on_database(
        self, cluster: Object, stateful_set: Object | None
    ) -> tuple[Outcome, bool]:
        """Reconciles a cluster whose data is in a database. Its pods hold no data, so their number changes in
        one step. Returns the outcome, and whether the active process answers."""
        name, desired_replicas = cluster["metadata"]["name"], replicas_of(cluster["spec"])
        await self._apply(cluster, desired_replicas, stateful_set)
        database, no_answer_reason = (
            (None, "no pod runs yet") if stateful_set is None else await self._fetch_database_status(cluster)
        )
        pods = ((stateful_set or {}).get("status") or {}).get("replicas", 0)
        waits_for = (
            "" if pods == desired_replicas else f"there are {pods} pods, and {desired_replicas} are wanted"
        )
        outcome = self._build_outcome(cluster, stateful_set, desired_replicas, waits_for, no_answer_reason)
        ready, scaling = outcome.conditions
        if ready.holds and database is not None:
            ready = find_fault(database, name, desired_replicas) or ready
        fields = {**outcome.fields, **role_fields(database)}
        return Outcome(
            [ready, scaling], fields, outcome.again_s if ready.holds else IN_PROGRESS_RESYNC_S
        ), not no_answer_reason

    async def _apply(
        self, cluster: Object, replicas: int, running: Object | None = None, *, is_founded: bool = False
    ) -> None:
        """Applies all the cluster's Kubernetes objects. With ``is_founded``, also marks the cluster as
        already bootstrapped, before any pod starts. A pod with an empty volume then joins the cluster instead
        of bootstrapping a new one."""
        # The initial members follow from the pods that exist. If they followed from the wanted pods, a change
        # before the bootstrap would make pods wait for others that do not exist.
        cluster = _with_replicas(cluster, replicas)
        founding = "ConfigMap", f"{cluster['metadata']['name']}-founding"
        for desired in self.objects(cluster).all(replicas, running):
            try:
                applied = await apply_owned(self._api, cluster, desired)
            except ApiError as error:
                if EVICTION_POLICY not in str(error) or EVICTION_POLICY not in desired.get("spec", ()):
                    raise
                del desired["spec"][EVICTION_POLICY]  # Kubernetes 1.25 lacks this field.
                applied = await apply_owned(self._api, cluster, desired)
            if is_founded and (desired["kind"], desired["metadata"]["name"]) == founding:
                await patch_if_unchanged(self._api, applied, {"data": {FOUNDED_KEY: "true"}})

    async def _fetch_database_status(self, cluster: Object) -> tuple[Database | None, str]:
        """Asks the active process for the status of its database. Returns (status, "") on success, or (None,
        reason) if no process answers."""
        try:
            async with self.open_client(cluster) as client:
                with trio.move_on_after(ANSWER_TIMEOUT_S):
                    return (await client.status())["database"], ""
            reason = f"no answer within {ANSWER_TIMEOUT_S:g} s"
        except (Failure, QuorateError) as error:
            reason = str(error)
        return None, (
            f"no active pod answers ({reason}); see the pods' logs, and check that no other cluster uses "
            "the same schema"
        )

    async def _fetch_description(self, cluster: Object) -> tuple[Cluster | None, str]:
        """Asks a node for the cluster's description. Returns (description, "") on success, or (None, reason)
        if no node answers."""
        try:
            async with self.open_client(cluster) as client:
                return await administer(client, "cluster"), ""
        except (Failure, QuorateError) as error:
            return None, str(error)

    def _build_outcome(
        self,
        cluster: Object,
        stateful_set: Object | None,
        replicas: int,
        waits_for: str,
        no_answer_reason: str,
    ) -> Outcome:
        """Builds the ``Ready`` and ``Scaling`` conditions and the status fields. ``no_answer_reason`` says
        why no node answers. It is empty if a node has answered."""
        desired_replicas = replicas_of(cluster["spec"])
        status = (stateful_set or {}).get("status") or {}
        ready = status.get("readyReplicas", 0)
        if no_answer_reason:
            condition = Condition("Ready", False, "NoAnswer", no_answer_reason)
        elif ready < replicas:
            condition = Condition("Ready", False, "PodsNotReady", f"{ready} of {replicas} pods are ready")
        else:
            condition = Condition("Ready", True, "Serves")
        is_scaling = replicas != desired_replicas or bool(waits_for)
        if is_scaling:
            scaling = Condition("Scaling", True, "Waits" if waits_for else "Changes", waits_for)
        else:
            scaling = Condition("Scaling", False, "AsWanted")
        labels = selector(cluster["metadata"]["name"])
        fields = {
            "replicas": status.get("replicas", 0),
            "readyReplicas": ready,
            "wantedReplicas": desired_replicas,
            "selector": ",".join(f"{key}={value}" for key, value in labels.items()),
        }
        return Outcome(
            [condition, scaling],
            fields,
            IN_PROGRESS_RESYNC_S if is_scaling or not condition.holds else RESYNC_S,
        )


def _size_of(stateful_set: Object | None) -> int:
    """The number of pods that a stateful set should have; 0 if it is missing."""
    return 0 if stateful_set is None else int(stateful_set["spec"]["replicas"])


def _with_replicas(cluster: Object, replicas: int) -> Object:
    return {**cluster, "spec": {**cluster["spec"], "replicas": replicas}}
