"""The controller: watches the resources of one or all namespaces, and reconciles each in its own task."""

from __future__ import annotations

import os
import signal
import socket
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Final

import trio

from quorate.ops.cli.common import cancel_on_signal
from quorate.ops.cli.exits import DONE, INTERRUPTED, explain
from quorate.ops.kubernetes.api import Api, ApiError, Object, Unreachable, path_of
from quorate.ops.kubernetes.backups import reconcile_backup
from quorate.ops.kubernetes.clusters import ClusterReconciler
from quorate.ops.kubernetes.leading import Lease
from quorate.ops.kubernetes.objects import GROUP, VERSION
from quorate.ops.kubernetes.outcomes import IN_PROGRESS_RESYNC_S, Condition, Outcome, build_status
from quorate.ops.kubernetes.ownership import Conflict
from quorate.ops.kubernetes.primitives import reconcile_primitive
from quorate.ops.kubernetes.watching import Informer, Key, key_of
from quorate.primitives.backoff import RetryDelays
from quorate.router.tls.certificates import Tls
from quorate.shards.logs import log

Reconcile = Callable[[Object], Awaitable[Outcome]]
RETRY_S: Final = 1.0
RETRY_MAX_S: Final = 60.0
REPORT_AFTER_S: Final = 4.0
"""A problem is reported in the resource's status once the retry backoff reaches this many seconds."""
LEASE: Final = "quorate-controller"
_OWNED_KINDS: Final = (("apps/v1", "statefulsets"), ("batch/v1", "jobs"), ("batch/v1", "cronjobs"))
"""The kinds of objects whose changes trigger a reconciliation of their owners."""
_MAIN_CONDITION: Final = {"clusters": "Ready", "primitives": "Ready", "backups": "Saved"}
"""For each kind of resource: the condition that reports its overall health."""
_MANAGED_SELECTOR: Final = "app.kubernetes.io/managed-by=quorate"


def service_addresses(cluster: Object) -> list[str]:
    """Returns a list with one address: that of the cluster's client service."""
    metadata = cluster["metadata"]
    return [f"{metadata['name']}.{metadata['namespace']}.svc:7400"]


class Controller:
    """Reconciles all resources of its namespace, or of all namespaces."""

    def __init__(
        self,
        api: Api,
        namespace: str,
        image: str,
        tls: Tls,
        *,
        everywhere: bool = False,
        addresses: Callable[[Object], Sequence[str]] = service_addresses,
    ) -> None:
        """``image`` is the default container image. ``tls`` is the controller's certificate. With
        ``everywhere``, the controller reconciles resources in all namespaces. ``addresses`` is a function
        that returns a cluster's client addresses."""
        self._api: Final = api
        self._scope: Final = "" if everywhere else namespace
        clusters = ClusterReconciler(api, namespace, image, tls, addresses)
        self._removals: Final = clusters.removals
        self._reconcilers: Final[dict[str, Reconcile]] = {
            "clusters": clusters.look,
            "primitives": partial(reconcile_primitive, api, clusters),
            "backups": partial(reconcile_backup, api, clusters),
        }
        self._kinds: Final = {"Cluster": "clusters", "Primitive": "primitives", "Backup": "backups"}

    async def run(self) -> None:
        """Works until cancelled."""
        async with trio.open_nursery() as nursery:
            wakeups: dict[tuple[str, Key], trio.Event] = {}
            """For each resource: the event that wakes its reconciliation task."""
            watched: dict[str, Informer] = {}

            def on_resource_changed(plural: str, item: Object) -> None:
                key = key_of(item)
                if plural == "clusters":
                    for (other_plural, other_key), wakeup in wakeups.items():
                        if _cluster_of(watched[other_plural].objects.get(other_key, {})) == key:
                            wakeup.set()
                elif key not in watched[plural].objects:
                    if plural == "primitives":
                        self._removals.remember_deletion(item)
                    cluster = "clusters", _cluster_of(item)
                    if cluster in wakeups:
                        wakeups[cluster].set()  # A primitive may have to be deleted.
                if (plural, key) in wakeups:
                    wakeups[plural, key].set()
                elif key in watched[plural].objects:
                    wakeups[plural, key] = trio.Event()
                    nursery.start_soon(self._reconcile_loop, plural, key, watched[plural], wakeups)

            def on_owned_changed(item: Object) -> None:
                namespace, _ = key_of(item)
                for owner in item["metadata"].get("ownerReferences") or ():
                    key = self._kinds.get(owner["kind"], ""), (namespace, owner["name"])
                    if owner["apiVersion"].startswith(f"{GROUP}/") and key in wakeups:
                        wakeups[key].set()

            for plural in self._reconcilers:
                path = path_of(VERSION, plural, self._scope)
                watched[plural] = Informer(self._api, path, partial(on_resource_changed, plural))
            for watcher in watched.values():
                nursery.start_soon(watcher.run)
            for version, plural in _OWNED_KINDS:
                path = path_of(version, plural, self._scope)
                nursery.start_soon(Informer(self._api, path, on_owned_changed, _MANAGED_SELECTOR).run)

    async def _reconcile_loop(
        self, plural: str, key: Key, watched: Informer, wakeups: dict[tuple[str, Key], trio.Event]
    ) -> None:
        """Reconciles one resource until it is deleted: after each change, and periodically."""
        pauses, last_logged = RetryDelays(RETRY_S, RETRY_MAX_S), ""
        while key in watched.objects:
            wakeups[plural, key] = wakeup = trio.Event()
            resource = watched.objects[key]
            try:
                again_s = await self._reconcile_once(plural, resource)
                pauses.reset()
                last_logged = ""
            except Exception as error:  # An error in one resource must not stop the others.
                reason = _reason(error)
                is_conflict = isinstance(error, ApiError) and error.status == 409
                if reason != last_logged and not is_conflict:
                    last_logged = reason
                    where = {"kind": plural, "namespace": key[0], "name": key[1]}
                    log.warning("cannot look after a resource", **where, reason=reason)
                again_s = pauses.next_s()
                if again_s >= REPORT_AFTER_S and not isinstance(error, Unreachable):
                    await self._report_problem(plural, resource, reason)
            with trio.move_on_after(again_s):
                await wakeup.wait()
        del wakeups[plural, key]

    async def _reconcile_once(self, plural: str, resource: Object) -> float:
        """Reconciles a resource once and writes its status. Returns the seconds until the next
        reconciliation."""
        try:
            outcome = await self._reconcilers[plural](resource)
        except Conflict as error:
            outcome = Outcome(
                [Condition(_MAIN_CONDITION[plural], False, "Conflict", str(error))],
                again_s=5 * IN_PROGRESS_RESYNC_S,
            )
        except ApiError as error:
            if error.status != 422:
                raise
            # The API server rejects an object derived from the resource, so tell the resource's author.
            outcome = Outcome([Condition(_MAIN_CONDITION[plural], False, "Invalid", str(error))])
        await self._report(plural, resource, outcome)
        return outcome.again_s

    async def _report_problem(self, plural: str, resource: Object, reason: str) -> None:
        """Reports in the resource's status why there is no progress."""
        outcome = Outcome([Condition(_MAIN_CONDITION[plural], False, "Failing", reason)])
        try:
            await self._report(plural, resource, outcome)
        except (ApiError, Unreachable) as error:
            log.warning("cannot report a problem", kind=plural, name=key_of(resource)[1], reason=str(error))

    async def _report(self, plural: str, resource: Object, outcome: Outcome) -> None:
        """Writes the resource's status if it has changed."""
        status = build_status(resource, outcome)
        if status != resource.get("status"):
            try:
                path = path_of(VERSION, plural, *key_of(resource))
                await self._api.merge(f"{path}/status", {"status": status})
            except ApiError as error:
                if not error.is_not_found:  # Otherwise the resource was just deleted.
                    raise


def _cluster_of(resource: Object) -> Key:
    """Returns (namespace, name) of the cluster that a resource refers to. A missing part is an empty
    string."""
    metadata, spec = resource.get("metadata") or {}, resource.get("spec") or {}
    return metadata.get("namespace", ""), spec.get("cluster", "")


def _reason(error: Exception) -> str:
    """Describes the error for the resource's author."""
    return str(error) if isinstance(error, ApiError | Unreachable) else explain(error)[1]


async def run(api: Api, namespace: str, controller: Controller) -> int:
    """Runs the controller whenever it holds the leader lease, until a signal arrives. Returns the exit
    code."""
    lease = Lease(api, namespace, LEASE, f"{socket.gethostname()}/{os.getpid()}")
    received_signals: list[int] = []
    async with trio.open_nursery() as nursery:
        await nursery.start(cancel_on_signal, nursery.cancel_scope, received_signals, signal.SIGINT)
        await lease.hold(controller.run)
    return INTERRUPTED if received_signals == [signal.SIGINT] else DONE
