"""Reconciles ``Backup`` resources. For each resource, it runs a Kubernetes job that saves the backup."""

from __future__ import annotations

from datetime import UTC, datetime

from quorate.ops.kubernetes.api import Api, ApiError, Object, path_of
from quorate.ops.kubernetes.claims import no_prune_patch, requested_bytes
from quorate.ops.kubernetes.clusters import ClusterReconciler
from quorate.ops.kubernetes.objects import CLIENT_LABEL, VERSION, path_to
from quorate.ops.kubernetes.outcomes import IN_PROGRESS_RESYNC_S, RESYNC_S, Condition, Outcome
from quorate.ops.kubernetes.ownership import (
    MANAGED_BY,
    Conflict,
    adopt,
    apply_owned,
    belongs_to,
    check_service,
    find_owned,
    is_adopted,
    labels_of,
    patch_if_unchanged,
)
from quorate.ops.kubernetes.schedules import has_missed_a_day


async def reconcile_backup(api: Api, clusters: ClusterReconciler, resource: Object) -> Outcome:
    """Creates the volume claim and the job of a ``Backup``, and returns the job's state. Idempotent."""
    if resource["metadata"].get("deletionTimestamp"):
        # Kubernetes deletes the job; the saved backups stay.
        return Outcome([Condition("Saved", False, "Deleted")])
    name, namespace = resource["spec"]["cluster"], resource["metadata"]["namespace"]
    cluster = await api.find(path_of(VERSION, "clusters", namespace, name))
    if cluster is None:
        return Outcome([Condition("Saved", False, "NoCluster", f"there is no cluster {name}")])
    claim, job = clusters.objects(cluster).backup_objects(resource)
    await check_service(api, cluster)
    if job["kind"] == "Job":
        await _delete_cron_job(api, resource, path_to({**job, "kind": "CronJob"}))
    live_job = await find_owned(api, resource, path_to(job))
    existing_claim = await api.find(path_to(claim))
    if existing_claim is None:
        await apply_owned(api, resource, claim)
    elif live_job is None and not belongs_to(existing_claim, resource):  # An existing job keeps its claim.
        raise Conflict(existing_claim, resource, f"label the claim {MANAGED_BY}=quorate to save there")
    if live_job is None or job["kind"] == "CronJob":
        live_job = await apply_owned(api, resource, job)
    elif live_job["metadata"].get("ownerReferences") and not is_adopted(live_job, resource):
        message = "Kubernetes is still deleting the job of an earlier Backup of this name"
        return Outcome([Condition("Saved", False, "Running", message)], {}, IN_PROGRESS_RESYNC_S)
    else:  # A job's pod template is immutable, so only adopt the job.
        live_job = await adopt(api, resource, live_job)
    outcome = await _job_outcome(api, live_job, claim["metadata"]["name"])
    if existing_claim is None or not belongs_to(existing_claim, resource):
        return outcome
    problems = await _update_claim(api, existing_claim, claim)
    return Outcome([*outcome.conditions, *problems], outcome.fields, outcome.again_s)


async def _delete_cron_job(api: Api, resource: Object, path: str) -> None:
    """Deletes the CronJob that is left from the resource's schedule. It would keep deleting old backups."""
    cron_job = await api.find(path)
    if cron_job is not None and belongs_to(cron_job, resource):
        await api.delete(path, cron_job["metadata"]["resourceVersion"])


async def _update_claim(api: Api, claim: Object, desired: Object) -> list[Condition]:
    """Updates a volume claim that the controller has created: protects it from pruning by Argo CD, and
    enlarges it if needed. Returns a failed condition if Kubernetes refuses the new size."""
    if labels_of(claim).get("app.kubernetes.io/name") != "quorate":
        return []  # An administrator created this claim.
    if changes := no_prune_patch(claim):
        claim = await patch_if_unchanged(api, claim, changes)
    if requested_bytes(desired) > requested_bytes(claim):
        try:
            await patch_if_unchanged(api, claim, {"spec": {"resources": desired["spec"]["resources"]}})
        except ApiError as error:
            if error.reason not in ("Forbidden", "Invalid"):
                raise
            message = (
                f"the claim {claim['metadata']['name']} cannot grow: it must be bound, and its storage class "
                f"must allow expansion; otherwise create a Backup of another name ({error})"
            )
            return [Condition("Resized", False, "Refused", message)]
    return []


async def _job_outcome(api: Api, job: Object, claim_name: str) -> Outcome:
    """Returns the ``Backup`` status that follows from the state of its Job or CronJob."""
    status = job.get("status") or {}
    fields = {"claimName": claim_name}
    if job["kind"] == "CronJob":
        if last_saved_at := status.get("lastSuccessfulTime"):
            fields["lastSavedTime"] = last_saved_at
        return Outcome([await _scheduled_condition(api, job)], fields)
    true_conditions = _true_conditions(job)
    if "Failed" in true_conditions:
        message = true_conditions["Failed"].get("message") or ""
        return Outcome([Condition("Saved", False, "Failed", message)], fields, RESYNC_S)
    if status.get("succeeded") or "Complete" in true_conditions:
        # Kubernetes counts the succeeded pod first, and sets the completion time only after it has cleaned
        # up.
        completed_at = status.get("completionTime") or true_conditions.get("Complete", {}).get(
            "lastTransitionTime"
        )
        conditions = [Condition("Saved", True, "Complete")]
        return (
            Outcome(conditions, {**fields, "lastSavedTime": completed_at})
            if completed_at
            else Outcome(conditions, fields, IN_PROGRESS_RESYNC_S)
        )
    return Outcome([Condition("Saved", False, "Running")], fields, IN_PROGRESS_RESYNC_S)


async def _scheduled_condition(api: Api, cron_job: Object) -> Condition:
    """Returns the ``Saved`` condition of a scheduled backup. It is true if the latest finished job succeeded
    and new jobs still start on schedule."""
    metadata, spec, status = cron_job["metadata"], cron_job["spec"], cron_job.get("status") or {}
    # Kubernetes writes all times in UTC and in one format, so they compare as text.
    saved_at, scheduled_at = status.get("lastSuccessfulTime") or "", status.get("lastScheduleTime") or ""
    last_saved_text = f"the last backup was saved at {saved_at}" if saved_at else "no backup has been saved"
    details = f"{last_saved_text}; see `kubectl describe cronjob {metadata['name']}`"
    if spec.get("suspend"):
        return Condition("Saved", False, "Suspended", f"the CronJob is suspended; {details}")
    if scheduled_at > saved_at:
        if failure := await _latest_failure(api, cron_job, saved_at):
            return Condition(
                "Saved", False, "Failed", f"{failure}; {last_saved_text}; see `kubectl describe job`"
            )
        if not status.get("active"):
            return Condition(
                "Saved", False, "Failed", f"the job of {scheduled_at} did not succeed; {details}"
            )
    since = datetime.fromisoformat(saved_at or metadata["creationTimestamp"])
    if has_missed_a_day(spec["schedule"], since, datetime.now(UTC)):
        return Condition("Saved", False, "Overdue", f"a scheduled backup is missing; {details}")
    return Condition("Saved", bool(saved_at), "Scheduled")


async def _latest_failure(api: Api, cron_job: Object, since: str) -> str:
    """Describes the most recent failed job of ``cron_job`` that was created at or after ``since``. Returns an
    empty string if there is none."""
    # Filter by label, since all the jobs of the namespace might not fit in memory. Kubernetes gives a job the
    # labels of its pod.
    path = path_of("batch/v1", "jobs", cron_job["metadata"]["namespace"])
    job_list = await api.request("GET", f"{path}?labelSelector={CLIENT_LABEL}=true")
    jobs = [job for job in job_list["items"] or () if is_adopted(job, cron_job)]
    for job in sorted(jobs, key=lambda job: job["metadata"]["creationTimestamp"], reverse=True):
        failed_condition = _true_conditions(job).get("Failed")
        if failed_condition and job["metadata"]["creationTimestamp"] >= since:
            return (
                f"the job {job['metadata']['name']} failed "
                f"({failed_condition.get('reason', 'no reason given')})"
            )
    return ""


def _true_conditions(job: Object) -> dict[str, Object]:
    conditions = (job.get("status") or {}).get("conditions") or ()
    return {condition["type"]: condition for condition in conditions if condition.get("status") == "True"}
