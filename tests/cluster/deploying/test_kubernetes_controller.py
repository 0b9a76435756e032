"""The controller creates what its resources say, with the rights that its chart gives it."""

from __future__ import annotations

import re
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import trio

from quorate.ops.kubernetes.api import Api, path_of
from quorate.ops.kubernetes.controller import Controller
from quorate.ops.kubernetes.objects import VERSION
from quorate.router.tls.certificates import Tls
from tests.helpers.controller_resources import CHART, condition, create, fake, resource
from tests.helpers.fake_kubernetes import FakeKubernetes, Refused, refusing
from tests.helpers.fake_pods import NAMESPACE, path
from tests.helpers.waiting import GUARD_S

pytestmark = [pytest.mark.cluster, pytest.mark.long("kubernetes")]
_NO_TLS = Tls()


def holds(api: FakeKubernetes, plural: str, name: str, type_: str) -> bool:
    return bool(condition(api, plural, name, type_)["status"] == "True")


async def until(holds: Callable[[], bool], what: Callable[[], object] = lambda: "") -> None:
    deadline = time.monotonic() + 2 * GUARD_S
    while True:
        if await trio.to_thread.run_sync(holds):
            return
        assert time.monotonic() < deadline, what()
        await trio.sleep(0.1)


@asynccontextmanager
async def controlled(
    api: FakeKubernetes,
    addresses: Callable[[Any], list[str]],
    *,
    everywhere: bool = False,
    tls: Tls = _NO_TLS,
) -> AsyncIterator[Controller]:
    controller = Controller(
        Api(api.url), NAMESPACE, "quorate:test", tls, everywhere=everywhere, addresses=addresses
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(controller.run)
        yield controller
        nursery.cancel_scope.cancel()


async def test_a_recreated_backup_does_not_count_the_job_of_its_predecessor() -> None:
    with fake().serving() as api, refusing() as address:
        create(api, "Cluster", "shop", allowPlaintext=True)
        create(api, "Backup", "now", cluster="shop")
        job = path("jobs", "now-backup", "apis/batch/v1")
        owner = {"apiVersion": VERSION, "kind": "Backup", "name": "now", "uid": "former"}
        api.put(job, {"kind": "Job", "metadata": {"ownerReferences": [owner]}})
        api.set_status(job, {"succeeded": 1})
        async with controlled(api, lambda cluster: [address]):
            await until(lambda: "earlier" in condition(api, "backups", "now", "Saved").get("message", ""))
            api.remove(job)
            await until(lambda: api.has(job))


async def test_backups_are_jobs_whose_volumes_outlive_them() -> None:
    with fake().serving() as api, refusing() as address:
        create(api, "Cluster", "shop", allowPlaintext=True)
        create(api, "Backup", "now", cluster="shop")
        create(api, "Backup", "nightly", cluster="shop", schedule="0 3 * * *", keep=30)
        jobs = path("jobs", "now-backup", "apis/batch/v1")
        crons = path("cronjobs", "nightly-backup", "apis/batch/v1")
        async with controlled(api, lambda cluster: [address]):
            await until(lambda: api.has(jobs) and api.has(crons))
            assert condition(api, "backups", "now", "Saved")["status"] in ("False", "Unknown")
            api.set_status(jobs, {"succeeded": 1, "completionTime": "2026-01-01T03:00:00Z"})
            today = time.strftime("%Y-%m-%dT00:00:00Z", time.gmtime())
            api.set_status(crons, {"lastSuccessfulTime": today})
            for name, saved in (("now", "2026-01-01T03:00:00Z"), ("nightly", today)):
                await until(lambda name=name: holds(api, "backups", name, "Saved"))
                assert api.get(resource("backups", name))["status"]["lastSavedTime"] == saved
            api.remove(resource("backups", "now"))
            assert not api.has(jobs)
            assert api.has(path("persistentvolumeclaims", "now-backup", "api/v1"))


async def test_a_cluster_with_the_removed_setting_reseal_is_refused_before_any_pod_restarts() -> None:
    with fake().serving() as api, refusing() as address:
        create(api, "Cluster", "shop", allowPlaintext=True)
        api.put(resource("clusters", "shop"), {"spec": {"settings": {"reseal": ["Orders:1"]}}})
        async with controlled(api, lambda cluster: [address]):
            await until(lambda: "remove it" in condition(api, "clusters", "shop", "Ready").get("message", ""))
        assert not api.has(path("statefulsets", "shop"))


async def test_no_resource_waits_for_a_controller_when_it_is_deleted() -> None:
    """Else Kubernetes could never delete its namespace once the controller is gone."""
    with fake().serving() as api, refusing() as address:
        create(api, "Cluster", "shop", allowPlaintext=True)
        create(api, "Primitive", "users", cluster="shop", type="map", removal="Delete")
        users, record = resource("primitives", "users"), path("configmaps", "shop-primitives", "api/v1")
        async with controlled(api, lambda cluster: [address]):
            await until(lambda: api.has(record) and "users" in api.get(record).get("data", ()))
        api.remove(users)
        assert not api.has(users)
        assert "users" in api.get(record)["data"]  # The next controller deletes its contents.
        api.remove(resource("clusters", "shop"))
        assert not api.has(record)


async def test_a_fault_of_one_resource_is_reported_there_and_harms_no_other(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quorate.ops.kubernetes.controller.REPORT_AFTER_S", 1.0)
    with fake().serving() as api, refusing() as address:
        create(api, "Cluster", "secured", tls={"secretName": "shop-tls"})
        create(api, "Primitive", "users", cluster="secured", type="map")
        create(api, "Cluster", "odd", allowPlaintext=True)
        create(api, "Cluster", "shop", allowPlaintext=True)
        create(api, "Backup", "now", cluster="shop")
        api.put(
            path("statefulsets", "odd"),
            {
                "metadata": {
                    "ownerReferences": [
                        {"apiVersion": VERSION, "kind": "Cluster", "name": "odd", "uid": "former"}
                    ]
                }
            },
        )
        job = path("jobs", "now-backup", "apis/batch/v1")
        missing = Tls(tmp_path / "ca.crt", tmp_path / "tls.crt", tmp_path / "tls.key")
        async with controlled(api, lambda cluster: [address], tls=missing):
            await until(lambda: api.has(job))
            api.set_status(job, {"succeeded": 1})  # The time of the end follows later.
            await until(lambda: holds(api, "backups", "now", "Saved"))
            for kind, name in (("clusters", "secured"), ("primitives", "users")):
                await until(
                    lambda kind=kind, name=name: (
                        "ca.crt" in condition(api, kind, name, "Ready").get("message", "")
                    )
                )
            assert api.has(path("statefulsets", "secured"))
            await until(lambda: "KeyError" in condition(api, "clusters", "odd", "Ready").get("message", ""))
            create(api, "Cluster", "late", allowPlaintext=True)
            await until(lambda: api.has(path("statefulsets", "late")))


async def test_authors_learn_from_the_status_what_kubernetes_refuses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorate.ops.kubernetes.controller.REPORT_AFTER_S", 1.0)
    with fake().serving() as api, refusing() as address:
        create(api, "Cluster", "odd", allowPlaintext=True, clients=[{"everybody": True}])
        create(api, "Cluster", "shop", allowPlaintext=True)
        create(api, "Backup", "never", cluster="shop", schedule="99 3 * * *")

        def refuse(method: str, path: str) -> None:
            if method == "POST" and "cronjobs" in path:
                raise Refused(422, "Invalid", "spec.schedule: end of range (99) above maximum (59)")

        api.before = refuse
        async with controlled(api, lambda cluster: [address]):
            await until(lambda: "everybody" in condition(api, "clusters", "odd", "Ready").get("message", ""))
            await until(lambda: "99" in condition(api, "backups", "never", "Saved").get("message", ""))


async def test_the_controller_leaves_alone_what_helm_manages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorate.ops.kubernetes.controller.REPORT_AFTER_S", 1.0)
    with fake().serving() as api, refusing() as address:
        body = {
            "apiVersion": "apps/v1",
            "kind": "StatefulSet",
            "spec": {"replicas": 5},
            "metadata": {"name": "shop", "labels": {"app.kubernetes.io/managed-by": "Helm"}},
        }
        before = api.put(path("statefulsets", "shop"), body)
        create(api, "Cluster", "shop", allowPlaintext=True)
        async with controlled(api, lambda cluster: [address]):
            await until(lambda: "by Helm" in condition(api, "clusters", "shop", "Ready").get("message", ""))
        assert api.get(path("statefulsets", "shop")) == before
        assert not api.has(path("services", "shop", "api/v1"))


async def test_a_cluster_that_begins_with_a_backup_has_one_node_at_first() -> None:
    with fake().serving() as api, refusing() as address:
        create(api, "Cluster", "shop", allowPlaintext=True, replicas=3, restore={"claimName": "old-backup"})
        async with controlled(api, lambda cluster: [address]):
            await until(lambda: condition(api, "clusters", "shop", "Scaling")["status"] == "True")
            found = api.get(path("statefulsets", "shop"))["spec"]
            assert found["replicas"] == 1
            [container] = found["template"]["spec"]["containers"]
            assert {"--founders=1", "--restore=/restore"} <= set(container["args"])


@pytest.mark.parametrize(
    ("spec", "is_founded", "is_refused"),
    [
        ({"replicas": 5, "settings": {"replicas": 5}}, False, True),
        ({"replicas": 2, "settings": {"replicas": 2}}, False, True),
        ({"settings": {"replicas": 3}}, False, False),
        ({"replicas": 2, "settings": {"replicas": 3}}, True, False),
        ({"replicas": 5, "settings": {"replicas": 5}, "restore": {"claimName": "old-backup"}}, False, False),
    ],
)
async def test_a_cluster_that_could_not_bootstrap_is_refused_as_by_the_chart(
    spec: dict[str, Any], is_founded: bool, is_refused: bool
) -> None:
    with fake().serving() as api, refusing() as address:
        create(api, "Cluster", "shop", allowPlaintext=True, **spec)
        if is_founded:
            labels = {"app.kubernetes.io/managed-by": "quorate", "app.kubernetes.io/instance": "shop"}
            record = {
                "apiVersion": "v1",
                "kind": "ConfigMap",
                "metadata": {"name": "shop-founding", "labels": labels},
                "data": {"founded": "true"},
            }
            api.put(path("configmaps", "shop-founding", "api/v1"), record)
        async with controlled(api, lambda cluster: [address]):
            if not is_refused:
                await until(lambda: api.has(path("statefulsets", "shop")))
                return
            await until(lambda: condition(api, "clusters", "shop", "Ready")["status"] == "False")
        assert not api.has(path("statefulsets", "shop"))
        chart = (CHART.parent / "quorate" / "templates" / "_helpers.tpl").read_text()
        assert (
            re.sub(r"(?<==)\d|\d(?=:)", "%d", condition(api, "clusters", "shop", "Ready")["message"]) in chart
        )


async def test_one_controller_looks_after_all_namespaces() -> None:
    with fake(everywhere=True).serving() as api, refusing() as address:
        for namespace in ("default", "prod"):
            create(api, "Cluster", "shop", namespace, allowPlaintext=True)
        create(api, "Backup", "now", "prod", cluster="shop")
        async with controlled(api, lambda cluster: [address], everywhere=True):
            await until(lambda: api.has(path_of("batch/v1", "jobs", "prod", "now-backup")))
            for namespace in ("default", "prod"):
                stateful_set = path_of("apps/v1", "statefulsets", namespace, "shop")
                await until(lambda at=stateful_set: api.has(at))
                policy = api.get(path_of("networking.k8s.io/v1", "networkpolicies", namespace, "shop"))
                peers = [peer for rule in policy["spec"]["ingress"] for peer in rule["from"]]
                home = {"matchLabels": {"kubernetes.io/metadata.name": "default"}}
                assert any(peer.get("namespaceSelector") == home for peer in peers) == (namespace == "prod")
