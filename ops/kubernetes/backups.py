"""Runs a Kubernetes job for each ``Backup`` resource, which saves the backup."""

from __future__ import annotations

from quorate.ops.kubernetes.api import Api, Object, path_of
from quorate.ops.kubernetes.clusters import Clusters
from quorate.ops.kubernetes.objects import VERSION, check_owner, path_to
from quorate.ops.kubernetes.outcomes import LOOK_S, SOON_S, Condition, Outcome


async def look_at_backup(api: Api, clusters: Clusters, resource: Object) -> Outcome:
    """Creates the claim and the job, and reports how the job is doing. May be repeated at any time."""
    if resource["metadata"].get("deletionTimestamp"):
        return Outcome([Condition("Saved", False, "Deleted")])  # The job goes, and the backups stay.
    name, namespace = resource["spec"]["cluster"], resource["metadata"]["namespace"]
    cluster = await api.find(path_of(VERSION, "clusters", namespace, name))
    if cluster is None:
        return Outcome([Condition("Saved", False, "NoCluster", f"there is no cluster {name}")])
    claim, job = clusters.objects(cluster).backup(resource)
    if await api.find(path_to(claim)) is None:
        await api.apply(path_to(claim), claim)
    found = await api.find(path_to(job))
    if found is not None:
        check_owner(found, resource)
    if found is None or job["kind"] == "CronJob":  # A job never changes.
        found = await api.apply(path_to(job), job)
    status = found.get("status") or {}
    fields = {"claimName": claim["metadata"]["name"]}
    if job["kind"] == "CronJob":
        last = status.get("lastSuccessfulTime")
        if last is None:
            return Outcome([Condition("Saved", False, "Scheduled")], fields)
        return Outcome([Condition("Saved", True, "Scheduled")], {**fields, "lastSavedTime": last})
    ended = {one["type"]: one for one in status.get("conditions") or () if one.get("status") == "True"}
    if "Failed" in ended:
        message = ended["Failed"].get("message") or ""
        return Outcome([Condition("Saved", False, "Failed", message)], fields, LOOK_S)
    if status.get("succeeded") or "Complete" in ended:
        # Kubernetes counts the pod first, and notes the time once it has cleaned up.
        at = status.get("completionTime") or ended.get("Complete", {}).get("lastTransitionTime")
        saved = [Condition("Saved", True, "Complete")]
        return Outcome(saved, {**fields, "lastSavedTime": at}) if at else Outcome(saved, fields, SOON_S)
    return Outcome([Condition("Saved", False, "Running")], fields, SOON_S)
