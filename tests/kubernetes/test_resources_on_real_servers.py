"""The controller and the chart touch only their own objects, keep data, and report true conditions.

The controller has the rights that its chart gives it. One node on loopback stands in for every cluster.
"""

from __future__ import annotations

import json
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from quorate.ops.kubernetes.api import Object, path_of
from quorate.ops.kubernetes.objects import VERSION, ClusterObjects, path_to
from quorate.ops.kubernetes.volumes import PODS_ANNOTATION
from quorate.testing import Node
from tests.helpers.devprocess import CODE, ROOT, environment, quorate
from tests.helpers.waiting import wait_until
from tests.kubernetes.control_plane import ControlPlane

pytestmark = [pytest.mark.cluster, pytest.mark.long("kubernetes")]
CHARTS = ROOT / "ops" / "deploy" / "helm"
KINDS = "configmaps,services,serviceaccounts,roles,rolebindings,pdb,networkpolicies,statefulsets,cronjobs"
CONTROLLER = """
import pathlib, sys, trio
from quorate.ops.kubernetes.api import Api
from quorate.ops.kubernetes.controller import Controller
from quorate.router.tls.certificates import Tls
url, namespace, address = sys.argv[1:]
trio.run(Controller(Api(url, pathlib.Path()), namespace, "quorate", Tls(), addresses=lambda _: [address]).run)
"""


@dataclass
class Site:
    """A namespace with a controller's account."""

    servers: ControlPlane
    namespace: str
    account: Path
    address: str

    @contextmanager
    def controlled(self, code: Path = CODE) -> Iterator[subprocess.Popen[bytes]]:
        command = [sys.executable, "-c", CONTROLLER, self.servers.url, self.namespace, self.address]
        with subprocess.Popen(command, cwd=self.account, env=environment(PYTHONPATH=str(code))) as process:
            try:
                yield process
            finally:
                process.kill()

    def kubectl(self, line: str) -> str:
        return self.servers.kubectl("-n", self.namespace, *line.split())

    def create(self, kind: str, name: str, /, **spec: object) -> Object:
        spec = {**({"allowPlaintext": True} if kind == "Cluster" else {"cluster": "shop"}), **spec}
        body = {"apiVersion": VERSION, "kind": kind, "metadata": {"name": name}, "spec": spec}
        return self.servers.api("POST", path_of(VERSION, f"{kind.lower()}s", self.namespace), body)

    def create_map(self) -> None:
        self.create("Primitive", "users", type="map", removal="Delete")

    def find(self, plural: str, name: str, version: str = "v1") -> Object:
        path = f"{path_of(version, plural, self.namespace)}?fieldSelector=metadata.name={name}"
        return next(iter(self.servers.api("GET", path)["items"]), {})

    def wait_for(self, plural: str, name: str, reason: str, status: str = "False") -> str:
        """Waits for the resource's main condition, and returns its message."""

        def condition() -> Object:
            return dict(self.find(plural, name, VERSION).get("status", {}).get("conditions", [{}])[0])

        wait_until(
            lambda: {"reason": reason, "status": status}.items() <= condition().items(), state=condition
        )
        return str(condition()["message"])

    def uids(self, kinds: str = f"{KINDS},pvc") -> set[str]:
        found = self.servers.get(self.namespace, kinds, "-l", "app.kubernetes.io/instance=shop")
        return {item["metadata"]["uid"] for item in found.get("items", ())}

    def map(self, *arguments: str) -> str:
        return quorate("map", *arguments, url=f"quorate://{self.address}").stdout.strip()

    def start_shop(self) -> None:
        """Creates a cluster, a backup, and a map with an entry."""
        self.create("Cluster", "shop")
        self.create("Backup", "yearly", schedule="@yearly")
        self.create_map()
        self.wait_for("primitives", "users", "Exists", "True")
        self.wait_for("backups", "yearly", "Scheduled")
        wait_until(lambda: self.find("persistentvolumeclaims", "data-shop-2"))
        self.map("put", "users", "alice", "1")

    def wait_for_recorded_size(self, pods: int) -> None:
        def annotations() -> Object:
            claim = self.find("persistentvolumeclaims", "data-shop-2")
            return dict(claim.get("metadata", {}).get("annotations", {}))

        wait_until(lambda: annotations().get(PODS_ANNOTATION) == str(pods))

    def check_that_only_deletion_empties_the_map(self) -> None:
        self.wait_for("primitives", "users", "Exists", "True")
        assert self.map("get", "users", "alice") == "1"
        self.kubectl("delete primitive users")
        wait_until(lambda: not self.find("configmaps", "shop-primitives").get("data"))
        assert self.map("get", "users", "alice") == ""


@pytest.fixture(scope="module")
def account(kubernetes: ControlPlane, tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder, name = tmp_path_factory.mktemp("account"), "quorate-controller"
    kubernetes.helm("install", name, str(CHARTS / name), "--set", "allNamespaces=true")
    (folder / "token").write_text(kubernetes.kubectl("create", "token", name))
    shutil.copy(kubernetes.certificates / "ca.crt", folder)
    return folder


@pytest.fixture
def site(kubernetes: ControlPlane, namespace: str, account: Path, node: Node) -> Site:
    return Site(kubernetes, namespace, account, node.address)


@pytest.fixture(params=["present rights", "previous rights"])
def any_rights(request: pytest.FixtureRequest, site: Site, previous: Path, tmp_path: Path) -> None:
    """Also runs a test with the account of the previous chart, as if only the image had been upgraded."""
    if request.param == "previous rights":
        # Helm would replace the definitions of the resources, which later tests use.
        chart = str(previous / "quorate-controller")
        site.servers.helm("-n", site.namespace, "install", "--skip-crds", "old", chart)
        site.account = shutil.copytree(site.account, tmp_path / "account")
        (site.account / "token").write_text(site.kubectl("create token old"))


def install_chart(site: Site, *, fails: bool = False) -> str:
    options = "-n", site.namespace, "--set", "allowPlaintext=true,backup.schedule=@yearly"
    return site.servers.helm("install", "shop", str(CHARTS / "quorate"), *options, fails=fails)


# --- Owners -------------------------------------------------------------------------------------------------


@pytest.mark.usefixtures("any_rights")
def test_any_foreign_object_is_named_and_prevents_all_writes(site: Site) -> None:
    foreign = {}
    for position in range(10):
        cluster = site.create("Cluster", f"app{position}")
        objects = list(ClusterObjects(cluster, "app").all(0))
        assert len(objects) == 10
        wanted = objects[position]
        del wanted["metadata"]["labels"], wanted["metadata"]["ownerReferences"]
        foreign[f"app{position}"] = site.servers.api("POST", path_to(wanted).rpartition("/")[0], wanted)
    with site.controlled():
        for name, made in foreign.items():
            message = site.wait_for("clusters", name, "Conflict")
            assert f"the {made['kind']} {made['metadata']['name']} exists" in message
            assert "ownerReferences" not in site.servers.api("GET", path_to(made))["metadata"]
    assert not site.kubectl(f"get {KINDS} -l app.kubernetes.io/managed-by=quorate -o name")


def test_foreign_claims_and_records_are_not_used(site: Site) -> None:
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    for name in ("now-backup", "data-db-1"):
        claim = {"metadata": {"name": name, "labels": {"app": "mysql"}}, "spec": spec}
        site.servers.api("POST", path_of("v1", "persistentvolumeclaims", site.namespace), claim)
    site.kubectl("create configmap shop-primitives --from-literal=users=many")
    before = site.find("configmaps", "shop-primitives")
    for kind, name in (("Cluster", "shop"), ("Cluster", "db"), ("Backup", "now")):
        site.create(kind, name)
    site.create_map()
    with site.controlled():
        assert "now-backup" in site.wait_for("backups", "now", "Conflict")
        assert "data-db-1" in site.wait_for("clusters", "db", "Conflict")
        assert "shop-primitives" in site.wait_for("primitives", "users", "Conflict")
        site.wait_for("clusters", "shop", "PodsNotReady")
        site.kubectl("label pvc now-backup app.kubernetes.io/managed-by=quorate")
        site.wait_for("backups", "now", "Running")
    assert site.find("configmaps", "shop-primitives") == before


def test_a_new_object_loses_the_fields_that_its_resource_has_lost(site: Site) -> None:
    """Server-side apply removes only the fields that it has set itself."""

    def stateful_set() -> Object:
        return site.find("statefulsets", "shop", "apps/v1")

    site.create("Cluster", "shop", commonLabels={"team": "blue"}, nodeSelector={"team": "blue"})
    with site.controlled():
        site.wait_for("clusters", "shop", "PodsNotReady")
        assert stateful_set()["metadata"]["generation"] == 1
        site.kubectl('patch cluster shop --type=merge -p {"spec":{"commonLabels":null,"nodeSelector":null}}')
        wait_until(lambda: "blue" not in str(stateful_set()))
    assert not site.kubectl(f"get {KINDS} -l team -o name")


def test_a_backup_loses_its_cron_job_with_its_schedule(site: Site) -> None:
    site.create("Cluster", "shop")
    site.create("Backup", "yearly", schedule="@yearly")
    with site.controlled():
        site.wait_for("backups", "yearly", "Scheduled")
        site.kubectl('patch backup yearly --type=merge -p {"spec":{"schedule":null}}')
        site.wait_for("backups", "yearly", "Running")
    assert not site.find("cronjobs", "yearly-backup", "batch/v1")


def test_no_resource_uses_a_cluster_of_the_chart(site: Site) -> None:
    install_chart(site)
    site.create("Cluster", "shop")
    site.create("Backup", "now")
    site.create_map()
    with site.controlled():
        for plural, name in (("clusters", "shop"), ("backups", "now"), ("primitives", "users")):
            assert "managed by Helm" in site.wait_for(plural, name, "Conflict")


def test_the_chart_refuses_a_foreign_service(site: Site) -> None:
    site.kubectl("create service clusterip shop --tcp=80")
    before = site.find("services", "shop")
    assert 'Service "shop"' in install_chart(site, fails=True)
    assert site.find("services", "shop") == before


# --- Names --------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("space", "cluster", "backup"),
    [("123", "true", "1.10"), ("n" * 63, "c" * 45, "b" * 45)],
    ids=["odd", "long"],
)
def test_unusual_names_work(site: Site, space: str, cluster: str, backup: str) -> None:
    site.kubectl(f"create namespace {space}")
    site.namespace = space
    site.create("Cluster", cluster, replicas=1)
    site.create("Backup", backup, cluster=cluster, schedule="@yearly")
    with site.controlled():
        site.wait_for("backups", backup, "Scheduled")
        site.kubectl(f"create job {backup}-backup-12345678 --from=cronjob/{backup}-backup")
        site.wait_for("clusters", cluster, "PodsNotReady")
        wait_until(lambda: len(site.kubectl("get pods -o name").split()) == 2)


@pytest.mark.parametrize(
    ("kind", "name", "cause"),
    [
        ("Cluster", "shop.v2", "cannot contain a dot"),
        ("Cluster", "c" * 46, "at most 45 characters"),
        ("Backup", "b" * 46, "at most 45 characters"),
    ],
)
def test_a_name_that_cannot_work_is_refused_with_its_cause(
    site: Site, tmp_path: Path, kind: str, name: str, cause: str
) -> None:
    spec = {"allowPlaintext": True} if kind == "Cluster" else {"cluster": "shop"}
    file = tmp_path / "resource.json"
    file.write_text(
        json.dumps({"apiVersion": VERSION, "kind": kind, "metadata": {"name": name}, "spec": spec})
    )
    assert cause in site.servers.run("kubectl", "-n", site.namespace, "create", "-f", str(file), fails=True)


# --- Data ---------------------------------------------------------------------------------------------------


def test_a_reinstalled_chart_keeps_its_claims(site: Site) -> None:
    install_chart(site)
    wait_until(lambda: site.find("persistentvolumeclaims", "data-shop-2"))
    claims = site.uids("pvc")
    site.servers.helm("-n", site.namespace, "uninstall", "shop")
    install_chart(site)
    assert len(claims) == 4 and site.uids("pvc") == claims


@pytest.mark.usefixtures("any_rights")
def test_a_new_controller_takes_over_the_objects_of_the_last_release(site: Site, last_release: Path) -> None:
    with site.controlled(last_release):
        site.start_shop()
    before = site.uids()
    site.kubectl('patch cluster shop --type=merge -p {"spec":{"image":"quorate:next"}}')
    with site.controlled():
        wait_until(lambda: "quorate:next" in str(site.find("statefulsets", "shop", "apps/v1")))
        wait_until(lambda: "quorate:next" in str(site.find("cronjobs", "yearly-backup", "batch/v1")))
        site.check_that_only_deletion_empties_the_map()
        for claim in ("yearly-backup", "data-shop-0", "data-shop-2"):
            wait_until(lambda name=claim: "Prune=false" in str(site.find("persistentvolumeclaims", name)))
    assert before <= site.uids()


def test_a_backups_claim_grows_or_a_condition_says_why_not(site: Site) -> None:
    disks = {"metadata": {"name": "growing"}, "provisioner": "none", "allowVolumeExpansion": True}
    site.servers.api("POST", "/apis/storage.k8s.io/v1/storageclasses", disks)
    volume = {
        "capacity": {"storage": "10Gi"},
        "accessModes": ["ReadWriteOnce"],
        "storageClassName": "growing",
        "hostPath": {"path": "/unused"},
    }
    site.servers.api("POST", "/api/v1/persistentvolumes", {"metadata": {"name": "growing"}, "spec": volume})
    site.create("Cluster", "shop")
    with site.controlled():
        for name in ("growing", "fixed"):
            site.create("Backup", name, schedule="@yearly", className=name)
            site.wait_for("backups", name, "Scheduled")
        site.kubectl("wait pvc growing-backup --for=jsonpath={.status.phase}=Bound")
        site.kubectl('patch backup growing fixed --type=merge -p {"spec":{"size":"10.5Gi"}}')
        wait_until(lambda: "10752Mi" in str(site.find("persistentvolumeclaims", "growing-backup")))
        wait_until(lambda: "cannot grow" in str(site.find("backups", "fixed", VERSION)))


@pytest.mark.parametrize("is_former", [False, True])
def test_a_restored_namespace_keeps_its_data(site: Site, last_release: Path, is_former: bool) -> None:
    """As with Velero, objects lose their UIDs, owners and status, and primitives come after their cluster."""
    with site.controlled(last_release if is_former else CODE):
        site.start_shop()
    saved = [
        item
        for item in site.servers.get(site.namespace, f"{KINDS},pvc,clusters,backups")["items"]
        if item["metadata"]["name"] not in ("default", "kube-root-ca.crt")
    ]
    for item in saved:
        item.pop("status", None)
        item["metadata"] = {key: item["metadata"].get(key) for key in ("name", "labels", "annotations")}
        if item["kind"] == "Service" and item["spec"]["clusterIP"] != "None":
            del item["spec"]["clusterIP"], item["spec"]["clusterIPs"]
    site.namespace += "-restored"
    site.kubectl(f"create namespace {site.namespace}")
    site.servers.create(site.namespace, *sorted(saved, key=lambda item: item["kind"]))
    with site.controlled():
        site.wait_for("clusters", "shop", "PodsNotReady")
        site.wait_for("backups", "yearly", "Scheduled")
        site.create_map()
        site.check_that_only_deletion_empties_the_map()
        site.kubectl("delete clusters,backups --all")
        wait_until(lambda: not site.find("statefulsets", "shop", "apps/v1"))
        wait_until(lambda: not site.uids(KINDS))  # All were adopted.
    assert len(site.uids("pvc")) == 4


@pytest.mark.usefixtures("any_rights")
def test_recreated_resources_adopt_their_objects_and_data(site: Site) -> None:
    with site.controlled():
        site.start_shop()
    before = site.uids()
    site.kubectl("delete primitive users")
    site.create_map()
    with site.controlled():
        site.wait_for("primitives", "users", "Exists", "True")
        site.kubectl("delete cluster shop --cascade=orphan --timeout=60s")
        uid = site.create("Cluster", "shop")["metadata"]["uid"]
        site.wait_for("clusters", "shop", "PodsNotReady")
        wait_until(lambda: uid in str(site.find("configmaps", "shop-primitives").get("data")))
        site.check_that_only_deletion_empties_the_map()
    assert site.uids() == before


def test_a_deletion_empties_the_map_even_if_its_resource_returns_at_once(site: Site) -> None:
    with site.controlled() as controller:
        site.start_shop()
        controller.send_signal(signal.SIGSTOP)
        site.kubectl("delete primitive users")
        site.create_map()
        controller.send_signal(signal.SIGCONT)
        site.wait_for("primitives", "users", "Exists", "True")
        assert site.map("get", "users", "alice") == ""


def test_a_renamed_resource_keeps_its_map(site: Site) -> None:
    with site.controlled():
        site.start_shop()
        site.create("Primitive", "people", type="map", name="users")
        site.kubectl("delete primitive users")
        wait_until(lambda: not site.find("configmaps", "shop-primitives").get("data"))
    assert site.map("get", "users", "alice") == "1"


def test_a_recreated_cluster_starts_all_its_previous_pods(site: Site) -> None:
    with site.controlled():
        site.create("Cluster", "shop", replicas=5)
        site.wait_for_recorded_size(5)
        site.kubectl("delete cluster shop")
        wait_until(lambda: not site.uids(KINDS))
        site.create("Cluster", "shop", replicas=3, restore={"claimName": "old-backup"})
        site.wait_for("clusters", "shop", "PodsNotReady")
    assert site.find("statefulsets", "shop", "apps/v1")["spec"]["replicas"] == 5
    assert site.find("configmaps", "shop-founding")["data"]["founded"] == "true"
    assert "old-backup/ was not restored" in site.kubectl("get cluster shop -ojson")


# --- Conditions ---------------------------------------------------------------------------------------------


def days_ago(days: int) -> str:
    return (datetime.now(UTC) - timedelta(days)).strftime("%Y-%m-%dT%H:%M:%SZ")


def test_saved_holds_only_while_scheduled_backups_succeed(site: Site) -> None:
    def report(**status: str) -> None:
        path = path_of("batch/v1", "cronjobs", site.namespace, "monthly-backup")
        site.servers.api("PATCH", f"{path}/status", {"status": status}, "merge-patch+json")

    site.create("Cluster", "shop")
    site.create("Backup", "monthly", schedule=f"0 3 {(datetime.now(UTC) + timedelta(10)).day} * *")
    with site.controlled():
        site.wait_for("backups", "monthly", "Scheduled")
        report(lastScheduleTime=days_ago(90), lastSuccessfulTime=days_ago(90))
        site.wait_for("backups", "monthly", "Overdue")

        site.kubectl("create job late --from=cronjob/monthly-backup")
        site.kubectl('patch job late -p {"spec":{"activeDeadlineSeconds":1}}')
        site.kubectl("wait job late --for=condition=Failed --timeout=60s")
        report(lastScheduleTime=days_ago(1))
        assert "the job late failed (DeadlineExceeded)" in site.wait_for("backups", "monthly", "Failed")

        report(lastSuccessfulTime=days_ago(0))
        site.wait_for("backups", "monthly", "Scheduled", "True")
        site.kubectl('patch cronjob monthly-backup -p {"spec":{"suspend":true}}')
        site.wait_for("backups", "monthly", "Suspended")
