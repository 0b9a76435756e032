"""Brings a cluster to what its ``Cluster`` resource says."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final

from quorate.ops.cli.common import administer
from quorate.ops.cli.exits import Failure
from quorate.ops.kubernetes.api import Api, Object, path_of
from quorate.ops.kubernetes.cluster_client import reached, remove_member
from quorate.ops.kubernetes.objects import ClusterObjects, check_owner, path_to, selector
from quorate.ops.kubernetes.outcomes import LOOK_S, SOON_S, Condition, Outcome
from quorate.ops.kubernetes.removals import Removals
from quorate.ops.kubernetes.scaling import Seen, next_step
from quorate.primitives.errors import QuorateError
from quorate.router.tls.certificates import Tls


class Clusters:
    """Looks after ``Cluster`` resources."""

    def __init__(
        self, api: Api, home: str, image: str, tls: Tls, addresses: Callable[[Object], Sequence[str]]
    ) -> None:
        """``home``: the controller's own namespace. ``image``: for clusters that name none. ``tls``: the
        controller's certificate, for clusters with TLS. ``addresses``: where clients reach a cluster."""
        self._api: Final = api
        self._home: Final = home
        self._image: Final = image
        self._tls: Final = tls
        self._addresses: Final = addresses
        self.removals: Final = Removals(api, self.reached)

    def objects(self, cluster: Object) -> ClusterObjects:
        """Makes the cluster's objects in Kubernetes."""
        return ClusterObjects(cluster, self._image, self._home)

    def reached(self, cluster: Object) -> Any:
        """A client of the cluster; see :func:`reached`."""
        secured = (cluster["spec"].get("tls") or {}).get("secretName")
        return reached(self._addresses(cluster), self._tls if secured else None)

    async def look(self, cluster: Object) -> Outcome:
        """Takes the next step. May be repeated at any time."""
        if cluster["metadata"].get("deletionTimestamp"):
            return Outcome([Condition("Ready", False, "Deleted")])  # Kubernetes deletes what it owns.
        name, wanted = cluster["metadata"]["name"], cluster["spec"]["replicas"]
        path = path_of("apps/v1", "statefulsets", cluster["metadata"]["namespace"], name)
        found = await self._api.find(path)
        # A cluster that begins with a backup has one node at first, and then grows.
        replicas, waits_for = 1 if cluster["spec"].get("restore") else wanted, ""
        description, silence = None, ""
        if found is not None:
            check_owner(found, cluster)
            description, silence = await self._described(cluster)
            status = found.get("status") or {}
            pods, ready = status.get("replicas", 0), status.get("readyReplicas", 0)
            seen = Seen(name, found["spec"]["replicas"], pods, ready, description)
            replicas, waits_for, leftover = next_step(seen, wanted)
            if leftover:
                async with self.reached(cluster) as client:
                    await remove_member(client, leftover)
        for one in self.objects(cluster).all(replicas):
            await self._api.apply(path_to(one), one)
        outcome = self._outcome(
            cluster, found, replicas, waits_for, silence or ("" if description else "no node answers")
        )
        remaining = await self.removals.sweep(cluster) if description else ""
        if not remaining:
            return outcome
        deleting = Condition("Deleting", True, "Waits", remaining)
        return Outcome([*outcome.conditions, deleting], outcome.fields, SOON_S)

    async def _described(self, cluster: Object) -> tuple[dict[str, Any] | None, str]:
        """The cluster's description of itself; None if no node answers, and why."""
        try:
            async with self.reached(cluster) as client:
                return await administer(client, "cluster"), ""
        except (Failure, QuorateError) as error:
            return None, str(error)

    def _outcome(
        self, cluster: Object, found: Object | None, replicas: int, waits_for: str, silence: str
    ) -> Outcome:
        """``silence``: why no node answers; empty if one does."""
        wanted = cluster["spec"]["replicas"]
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
            "replicas": status.get("replicas", 0), "readyReplicas": ready,
            "selector": ",".join(f"{key}={value}" for key, value in labels.items()),
        }
        return Outcome([condition, scaling], fields, SOON_S if is_scaling or not condition.holds else LOOK_S)
