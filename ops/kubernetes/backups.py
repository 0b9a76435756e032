"""Reconciles ``Backup`` resources: runs a Kubernetes job for each, which saves the backup."""

from __future__ import annotations

from datetime import UTC, datetime

from quorate.ops.kubernetes.api import Api, ApiError, Object, path_of
from quorate.ops.kubernetes.claims import protection, requested_bytes
from quorate.ops.kubernetes.clusters import Clusters
from quorate.ops.kubernetes.objects import CLIENT_LABEL, VERSION, path_to
from quorate.ops.kubernetes.outcomes import LOOK_S, SOON_S, Condition, Outcome
from quorate.ops.kubernetes.ownership import (
    MANAGED_BY,
    Conflict,
    adopt,
    apply_own,
    belongs_to,
    change,
    check_service,
    find_own,
    is_adopted,
    labels_of,
)
from quorate.ops.kubernetes.schedules import has_missed_a_day


async def look_at_backup(api: Api, clusters: Clusters, resource: Object) -> Outcome:
    """Creates the volume claim and the job of a ``Backup``, and returns the job's state. Idempotent."""
    if resource["metadata"].get("deletionTimestamp"):
        # Kubernetes deletes the job; the saved backups stay.
        return Outcome([Condition("Saved", False, "Deleted")])
    name, namespace = resource["spec"]["cluster"], resource["metadata"]["namespace"]
    cluster = await api.find(path_of(VERSION, "clusters", namespace, name))
    if cluster is None:
        return Outcome([Condition("Saved", False, "NoCluster", f"there is no cluster {name}")])
    claim, job = clusters.objects(cluster).backup(resource)
    await check_service(api, cluster)
    found = await find_own(api, resource, path_to(job))
    existing_claim = await api.find(path_to(claim))
    if existing_claim is None:
        await apply_own(api, resource, claim)
    elif found is None and not belongs_to(existing_claim, resource):  # An existing job keeps its claim.
        raise Conflict(existing_claim, resource, f"label the claim {MANAGED_BY}=quorate to save there")
    if found is None or job["kind"] == "CronJob":
        found = await apply_own(api, resource, job)
    elif found["metadata"].get("ownerReferences") and not is_adopted(found, resource):
        waiting = "Kubernetes is still deleting the job of an earlier Backup of this name"
        return Outcome([Condition("Saved", False, "Running", waiting)], {}, SOON_S)
    else:  # A job's pod template is immutable, so only adopt the job.
        found = await adopt(api, resource, found)
    outcome = await _outcome(api, found, claim["metadata"]["name"])
    if existing_claim is None or not belongs_to(existing_claim, resource):
        return outcome
    problems = await _update_claim(api, existing_claim, claim)
    return Outcome([*outcome.conditions, *problems], outcome.fields, outcome.again_s)


async def _update_claim(api: Api, claim: Object, wanted: Object) -> list[Condition]:
    """Protects and enlarges a claim that the controller has created. Returns a condition if Kubernetes
    refuses the size."""
    if labels_of(claim).get("app.kubernetes.io/name") != "quorate":
        return []  # An administrator created this claim.
    if changes := protection(claim):
        claim = await change(api, claim, changes)
    if requested_bytes(wanted) > requested_bytes(claim):
        try:
            await change(api, claim, {"spec": {"resources": wanted["spec"]["resources"]}})
        except ApiError as error:
            if error.reason not in ("Forbidden", "Invalid"):
                raise
            message = (
                f"the claim {claim['metadata']['name']} cannot grow: it must be bound, and its storage class "
                f"must allow expansion; otherwise create a Backup of another name ({error})"
            )
            return [Condition("Resized", False, "Refused", message)]
    return []


async def _outcome(api: Api, found: Object, claim_name: str) -> Outcome:
    """Returns the ``Backup`` status that follows from the state of its Job or CronJob."""
    status = found.get("status") or {}
    fields = {"claimName": claim_name}
    if found["kind"] == "CronJob":
        if last := status.get("lastSuccessfulTime"):
            fields["lastSavedTime"] = last
        return Outcome([await _scheduled_condition(api, found)], fields)
    ended = _true_conditions(found)
    if "Failed" in ended:
        message = ended["Failed"].get("message") or ""
        return Outcome([Condition("Saved", False, "Failed", message)], fields, LOOK_S)
    if status.get("succeeded") or "Complete" in ended:
        # Kubernetes counts the succeeded pod first, and sets the completion time only after it has cleaned
        # up.
        at = status.get("completionTime") or ended.get("Complete", {}).get("lastTransitionTime")
        saved = [Condition("Saved", True, "Complete")]
        return Outcome(saved, {**fields, "lastSavedTime": at}) if at else Outcome(saved, fields, SOON_S)
    return Outcome([Condition("Saved", False, "Running")], fields, SOON_S)


async def _scheduled_condition(api: Api, cron_job: Object) -> Condition:
    """Returns the ``Saved`` condition of a scheduled backup. It is true if the latest finished job succeeded
    and new jobs still start on schedule."""
    metadata, spec, status = cron_job["metadata"], cron_job["spec"], cron_job.get("status") or {}
    # Kubernetes writes all times in UTC and in one format, so they compare as text.
    saved, scheduled = status.get("lastSuccessfulTime") or "", status.get("lastScheduleTime") or ""
    last = f"the last backup was saved at {saved}" if saved else "no backup has been saved"
    details = f"{last}; see `kubectl describe cronjob {metadata['name']}`"
    if spec.get("suspend"):
        return Condition("Saved", False, "Suspended", f"the CronJob is suspended; {details}")
    if scheduled > saved:
        if failed := await _latest_failure(api, cron_job, saved):
            return Condition("Saved", False, "Failed", f"{failed}; {last}; see `kubectl describe job`")
        if not status.get("active"):
            return Condition("Saved", False, "Failed", f"the job of {scheduled} did not succeed; {details}")
    since = datetime.fromisoformat(saved or metadata["creationTimestamp"])
    if has_missed_a_day(spec["schedule"], since, datetime.now(UTC)):
        return Condition("Saved", False, "Overdue", f"a scheduled backup is missing; {details}")
    return Condition("Saved", bool(saved), "Scheduled")


async def _latest_failure(api: Api, cron_job: Object, since: str) -> str:
    """Describes the latest failed job that was created since a time; empty if there is none."""
    # Filter by label, since all the jobs of the namespace might not fit in memory. Kubernetes gives a job the
    # labels of its pod.
    path = path_of("batch/v1", "jobs", cron_job["metadata"]["namespace"])
    listed = await api.request("GET", f"{path}?labelSelector={CLIENT_LABEL}=true")
    jobs = [job for job in listed.get("items") or () if is_adopted(job, cron_job)]
    for job in sorted(jobs, key=lambda job: job["metadata"]["creationTimestamp"], reverse=True):
        failed = _true_conditions(job).get("Failed")
        if failed and job["metadata"]["creationTimestamp"] >= since:
            return f"the job {job['metadata']['name']} failed ({failed.get('reason', 'no reason given')})"
    return ""


def _true_conditions(job: Object) -> dict[str, Object]:
    conditions = (job.get("status") or {}).get("conditions") or ()
    return {condition["type"]: condition for condition in conditions if condition.get("status") == "True"}
