"""Kubernetes' real servers schedule, upgrade and resize the objects of the charts and of the controller."""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import yaml

from quorate.ops.kubernetes.objects import VERSION, ClusterObjects, replicas_of
from tests.helpers.chart_values import USUAL
from tests.helpers.devprocess import ROOT
from tests.helpers.waiting import wait_until
from tests.kubernetes.control_plane import ControlPlane
from tests.kubernetes.manual import manual, production_values
from tests.kubernetes.servers import Object

pytestmark = [pytest.mark.cluster, pytest.mark.long("kubernetes")]

CHARTS = ROOT / "ops" / "deploy" / "helm"
HOST = "kubernetes.io/hostname"
PLAIN = {"allowPlaintext": True}
ON_DATABASE = {**PLAIN, "database": {"secretName": "shop-db", "schema": "quorate"}}
BACKUP = {"backup": {"schedule": "@yearly"}}


def resource(kind: str, name: str, version: str = "v1", **fields: object) -> Object:
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **fields}


@pytest.fixture(scope="module", autouse=True)
def hosts(kubernetes: ControlPlane) -> None:
    """Three hosts without zones. The scheduler favours ``a``, which has by far the most room."""
    for name, cpus in {"a": 1000, "b": 2, "c": 2}.items():
        size = {"cpu": str(cpus), "memory": f"{cpus * 2}Gi", "pods": "110"}
        host = resource("Node", name, status={"capacity": size, "allocatable": size})
        host["metadata"]["labels"] = {HOST: name}
        kubernetes.create("default", host)
    disks = resource(
        "StorageClass", "disks", "storage.k8s.io/v1", provisioner="none", allowVolumeExpansion=True
    )
    disks["metadata"]["annotations"] = {"storageclass.kubernetes.io/is-default-class": "true"}
    kubernetes.create("default", {**disks, "volumeBindingMode": "WaitForFirstConsumer"})
    kubernetes.kubectl("apply", "--server-side", "-f", str(CHARTS / "quorate-controller" / "crds"))
    kubernetes.kubectl("wait", "--for=condition=Established", "crd", "--all")


class Shop:
    """The cluster ``shop`` in a namespace of its own."""

    def __init__(self, kubernetes: ControlPlane, namespace: str) -> None:
        self.kubernetes, self.namespace = kubernetes, namespace

    def kubectl(self, *arguments: str, given: str | None = None) -> str:
        return self.kubernetes.kubectl("-n", self.namespace, *arguments, given=given)

    def helm(
        self, values: Object, *options: str, chart: Path = CHARTS / "quorate", fails: bool = False
    ) -> str:
        command = "helm", "-n", self.namespace, "upgrade", "--install", "--skip-crds", "shop", str(chart)
        return self.kubernetes.run(*command, "-f", "-", *options, given=json.dumps(values), fails=fails)

    def render(self, values: Object, *options: str, chart: Path = CHARTS / "quorate") -> str:
        command = "helm", "-n", self.namespace, "template", "shop", str(chart), "-f", "-"
        printed = self.kubernetes.run(*command, *options, given=json.dumps(values))
        return printed[printed.index("---") :]

    def template(self, values: Object) -> None:
        """Renders without the API server and applies the result, as Argo CD does."""
        self.kubernetes.kubectl("apply", "-f", "-", given=self.render(values, "--api-versions=batch/v1/Job"))

    def controller(self, values: Object) -> None:
        """Applies the controller's objects for the resources, as the API server has stored them."""
        spec = dict(values)
        backup = spec.pop("backup", None)
        objects = ClusterObjects(self._apply(resource("Cluster", "shop", VERSION, spec=spec)), "quorate")
        items = list(objects.all(replicas_of(spec)))
        if backup:
            wanted = resource("Backup", "shop", VERSION, spec={"cluster": "shop", **backup})
            items += objects.backup_objects(self._apply(wanted))
        self._apply({"apiVersion": "v1", "kind": "List", "items": items})

    def _apply(self, wanted: Object) -> Object:
        printed = self.kubectl("apply", "--server-side", "-ojson", "-f", "-", given=json.dumps(wanted))
        return dict(json.loads(printed))

    def pods(self) -> list[Object]:
        path = f"/api/v1/namespaces/{self.namespace}/pods?labelSelector=app.kubernetes.io/name%3Dquorate"
        return list(self.kubernetes.api("GET", path)["items"])

    def placed(self, count: int = 3) -> list[str]:
        """The hosts of the pods, once ``count`` of them have one."""
        wait_until(lambda: sum("nodeName" in pod["spec"] for pod in self.pods()) == count)
        return sorted(pod["spec"]["nodeName"] for pod in self.pods() if "nodeName" in pod["spec"])

    def get(self, *arguments: str) -> Object:
        return self.kubernetes.get(self.namespace, *arguments)

    def deployer(self, *more_kinds: str) -> str:
        """Creates an account with the least rights that the chart needs. Returns Helm's option."""
        kinds = "configmaps,services,serviceaccounts,roles,rolebindings,pdb,networkpolicies,statefulsets"
        for role, verbs, resources in (
            ("objects", "get,create,patch,delete", ",".join([kinds, *more_kinds])),
            ("claims", "get,patch", "pvc"),
            ("releases", "*", "secrets"),
        ):
            self.kubectl("create", "role", role, f"--verb={verbs}", f"--resource={resources}")
            self.kubectl("create", "rolebinding", role, f"--role={role}", "--user=deployer")
        return "--kube-as-user=deployer"

    def uids(self, kinds: str) -> set[str]:
        return {found["metadata"]["uid"] for found in self.get(kinds)["items"]}


@pytest.fixture
def shop(kubernetes: ControlPlane, namespace: str) -> Iterator[Shop]:
    spec = {
        "capacity": {"storage": "10Gi"},
        "accessModes": ["ReadWriteOnce"],
        "storageClassName": "disks",
        "hostPath": {"path": "/unused"},
    }
    volumes = [resource("PersistentVolume", f"{namespace}-{number}", spec=spec) for number in range(5)]
    kubernetes.create(namespace, *volumes)
    shop = Shop(kubernetes, namespace)
    yield shop
    shop.kubectl(
        "delete", "statefulsets,deployments,replicasets,jobs,pods", "--all", "--force", "--wait=false"
    )


Install = Callable[[Shop, Object], object]
both = pytest.mark.parametrize("install", [Shop.helm, Shop.controller])


@both
def test_pods_get_different_hosts_without_zone_labels(shop: Shop, install: Install) -> None:
    install(shop, PLAIN)
    assert shop.placed() == ["a", "b", "c"]


@both
def test_pods_may_share_the_only_host(shop: Shop, install: Install) -> None:
    install(shop, {**PLAIN, "separateHosts": "preferred", "nodeSelector": {HOST: "a"}})
    assert shop.placed() == ["a", "a", "a"]


@both
def test_a_pod_of_a_new_cluster_waits_for_a_host_of_its_own(shop: Shop, install: Install) -> None:
    install(shop, {**PLAIN, "replicas": 4})
    wait_until(lambda: "3 node(s) didn't match pod anti-affinity" in json.dumps(shop.pods()))
    assert shop.placed() == ["a", "b", "c"]


@pytest.mark.parametrize("is_previous", [False, True])
@pytest.mark.parametrize("values", [PLAIN, ON_DATABASE], ids=["volumes", "database"])
def test_only_a_new_release_requires_separate_hosts(
    shop: Shop, previous: Path, values: Object, is_previous: bool
) -> None:
    shop.helm(values, chart=(previous if is_previous else CHARTS) / "quorate")
    for _ in range(2):
        shop.kubectl("delete", "statefulset/shop", "--cascade=orphan")
        shop.helm(values)
        [rule] = shop.get("statefulset/shop")["spec"]["template"]["spec"]["affinity"]["podAntiAffinity"]
        assert rule.startswith("preferred" if is_previous else "required")


@pytest.mark.parametrize("is_previous", [False, True])
def test_only_the_pods_of_a_previous_release_take_the_default_schema_unchecked(
    shop: Shop, previous: Path, is_previous: bool
) -> None:
    values = {**PLAIN, "database": {"secretName": "shop-db"}}
    shop.helm(values, chart=(previous if is_previous else CHARTS) / "quorate")
    shop.helm(values)
    assert ("--database-schema=quorate" in str(shop.get("statefulset/shop")["spec"])) == is_previous


@pytest.mark.parametrize("install", [Shop.helm, Shop.template, Shop.controller])
def test_an_upgrade_gives_the_usual_values_to_nodes_and_backups(shop: Shop, install: Install) -> None:
    install(shop, {**PLAIN, **BACKUP})
    shop.kubectl("patch", "configmap", "shop-founding", "-p", '{"data": {"founded": "true"}}')
    install(shop, {**PLAIN, **BACKUP, **USUAL})
    assert shop.get("configmap/shop-founding")["data"] == {"founded": "true"}
    assert_usual(shop.get("statefulset/shop")["spec"]["template"])
    assert_usual(shop.get("cronjob/shop-backup")["spec"]["jobTemplate"]["spec"]["template"])


def assert_usual(template: Object) -> None:
    metadata, pod = template["metadata"], template["spec"]
    [container] = pod["containers"]
    assert metadata["labels"].items() >= {"team": "shop", "tier": "1"}.items()
    assert metadata["annotations"].items() >= USUAL["podAnnotations"].items()
    assert pod["affinity"]["nodeAffinity"] == USUAL["affinity"]["nodeAffinity"]
    found = {
        "tolerations": pod["tolerations"],
        "priorityClassName": pod["priorityClassName"],
        "podSecurityContext": pod["securityContext"],
        "securityContext": container["securityContext"],
        "extraEnv": [variable for variable in container["env"] if variable["name"] == "ZONE"],
        "extraVolumes": pod["volumes"][-1:],
        "extraVolumeMounts": container["volumeMounts"][-1:],
    }
    assert found == {name: USUAL[name] for name in found}


def test_helm_does_not_wait_for_the_first_backup_with_the_manuals_values(shop: Shop) -> None:
    """No pod becomes ready without a kubelet, so the cluster has none."""
    values = {**production_values(), "replicas": 0}
    shop.helm(values, "--wait", "--timeout=50s")
    assert shop.get("pvc/shop-backup")["status"]["phase"] == "Bound"
    assert "kind: Job" not in shop.helm(values, "--dry-run=server")


def test_binding_the_claim_repairs_a_release_that_timed_out(shop: Shop) -> None:
    values = {**PLAIN, **BACKUP, "replicas": 0}
    shop.helm(values, "--wait", "--timeout=1s", fails=True)
    shop.helm(values, "--set=backup.bind=true", "--wait", "--timeout=50s")
    assert shop.get("pvc/shop-backup")["status"]["phase"] == "Bound"


def test_the_values_of_the_previous_release_create_only_one_further_config_map(
    shop: Shop, previous: Path
) -> None:
    """Any further object could exceed the rights, quotas or policies that sufficed before."""

    def objects(charts: Path) -> set[tuple[str, str]]:
        printed = shop.helm({**PLAIN, **BACKUP}, "--dry-run=server", "-ojson", chart=charts / "quorate")
        release = json.loads(printed)
        assert not release.get("hooks")
        return {(one["kind"], one["metadata"]["name"]) for one in yaml.safe_load_all(release["manifest"])}

    [(kind, name)] = objects(CHARTS) ^ objects(previous)
    assert (kind, name.rpartition("-")[0]) == ("ConfigMap", "shop-name")


@pytest.mark.parametrize("option", ["--api-versions=batch/v1/Job", "--validate"])
def test_a_pipeline_of_the_previous_release_can_still_change_the_rendered_image(
    shop: Shop, previous: Path, option: str
) -> None:
    values = {**PLAIN, **BACKUP, "image": {"repository": "quorate", "tag": "rendered"}}
    for tag, charts in enumerate([previous, CHARTS, CHARTS]):
        rendered = shop.render(values, option, "--take-ownership", chart=charts / "quorate")
        shop.kubectl("apply", "-f", "-", given=rendered.replace("quorate:rendered", f"quorate:{tag}"))
    assert shop.get("statefulset/shop")["spec"]["template"]["spec"]["containers"][0]["image"] == "quorate:2"


@pytest.mark.parametrize(("server_side", "option"), [("true", "--reset-values"), ("false", "--reuse-values")])
def test_a_previous_release_on_one_host_upgrades_in_place(
    shop: Shop, previous: Path, server_side: str, option: str
) -> None:
    """Helm 4 applies objects on the server side, and Helm 3 does not."""
    values = {**PLAIN, **BACKUP, "nodeSelector": {HOST: "a"}}
    is_helm_3 = shop.kubernetes.helm("version", "--short").startswith("v3.")
    shop.helm(values, *([] if is_helm_3 else [f"--server-side={server_side}"]), chart=previous / "quorate")
    shop.placed()
    kinds = "statefulsets,services,pvc,cronjobs,roles,configmaps"
    before, context = shop.uids(kinds), shop.pods()[0]["spec"]["securityContext"]
    shop.helm(values, option)
    assert shop.uids(kinds) >= before
    shop.kubectl("delete", "pod", "shop-2", "--force", "--wait=false")
    assert shop.placed() == ["a", "a", "a"]
    pod = shop.get("pod/shop-2")["spec"]
    assert "podAntiAffinity" in pod["affinity"]
    assert pod["securityContext"] == context


@pytest.mark.parametrize(
    "more", [{"replicas": 4}, {"replicas": 1, "restore": {"claimName": "old"}}, BACKUP], ids=str
)
def test_the_account_that_deployed_the_previous_release_needs_only_rights_on_claims(
    shop: Shop, previous: Path, more: Object
) -> None:
    values = {**PLAIN, **more}
    account = shop.deployer("pvc", "cronjobs") if more is BACKUP else shop.deployer()
    shop.helm(values, account, chart=previous / "quorate")
    shop.helm(values, account)
    shop.kubectl("delete", "statefulset/shop", "configmap/shop-founding", "--cascade=orphan")
    shop.helm(values, account)
    shop.kubernetes.helm("-n", shop.namespace, "uninstall", "shop")
    shop.kubectl("delete", "pvc/shop-backup", "--ignore-not-found")
    shop.helm(values, account)


def test_the_controllers_chart_upgrades_in_place_and_takes_the_usual_values(
    shop: Shop, previous: Path
) -> None:
    shop.helm({}, chart=previous / "quorate-controller")
    before = shop.uids("deployments,roles")
    shop.helm({}, "--reuse-values", chart=CHARTS / "quorate-controller")
    shop.helm(USUAL, chart=CHARTS / "quorate-controller")
    assert shop.uids("deployments,roles") == before
    assert_usual(shop.get("deployment/shop")["spec"]["template"])


def test_an_application_can_depend_on_the_charts_but_not_rename_a_cluster(shop: Shop, tmp_path: Path) -> None:
    application = tmp_path / "shop"
    shop.kubernetes.helm("create", str(application))
    shutil.copytree(CHARTS, application / "charts", dirs_exist_ok=True)
    charts = {"locks": "quorate", "queues": "quorate", "operator": "quorate-controller"}
    dependencies = [
        {"name": chart, "alias": alias, "version": "*", "condition": f"{alias}.enabled"}
        for alias, chart in charts.items()
    ]
    with (application / "Chart.yaml").open("a") as file:
        file.write(f"dependencies: {json.dumps(dependencies)}\n")
    values: Object = {alias: {"enabled": True, "nameOverride": alias} for alias in charts}
    values["locks"] |= PLAIN
    values["queues"] |= PLAIN
    shop.helm(values, "--set=queues.enabled=false", chart=application)
    shop.helm(values, chart=application)
    selectors = [json.dumps(found["spec"]["selector"]) for found in shop.get("statefulsets")["items"]]
    assert len(set(selectors)) == 2
    refusal = shop.helm(values, "--set=locks.nameOverride=other", chart=application, fails=True)
    assert "set fullnameOverride=shop-locks" in refusal


@pytest.mark.parametrize(("old", "new"), [("", "locks"), ("locks", ""), ("locks", "other")])
def test_a_renaming_is_refused_without_the_right_to_list(shop: Shop, old: str, new: str) -> None:
    account = shop.deployer()
    shop.helm({**PLAIN, "fullnameOverride": old}, account)
    refusal = shop.helm({**PLAIN, "fullnameOverride": new}, account, fails=True)
    assert f"set fullnameOverride={old or 'shop'}," in refusal


def test_a_size_that_kubernetes_rewrites_is_no_change(shop: Shop) -> None:
    for size in ("1.5Gi", "1.5Gi", "1536Mi"):
        shop.helm({**PLAIN, "storage": {"size": size}})
    assert "cannot shrink" in shop.helm({**PLAIN, "storage": {"size": "1.5G"}}, fails=True)


@both
def test_the_manuals_steps_enlarge_the_claims_and_keep_the_pods(shop: Shop, install: Install) -> None:
    enlarge, orphan = (
        manual(text).replace("-n prod", f"-n {shop.namespace}") for text in ("patch pvc", "--cascade=orphan")
    )
    install(shop, PLAIN)
    shop.placed()
    shop.kubectl("wait", "pvc", "--all", "--for=jsonpath={.status.phase}=Bound")
    before = shop.uids("pods,pvc")
    shop.kubernetes.run("sh", "-ec", enlarge)
    if install is Shop.helm:
        larger = {**PLAIN, "storage": {"size": "20Gi"}}
        assert orphan.strip() in shop.helm(larger, fails=True)
        shop.kubernetes.run("sh", "-ec", orphan)
        shop.helm(larger)
        wait_until(lambda: all("ownerReferences" in pod["metadata"] for pod in shop.pods()))
    assert shop.uids("pods,pvc") == before
    assert all("Prune=false" in str(claim["metadata"]["annotations"]) for claim in shop.get("pvc")["items"])
    assert {claim["spec"]["resources"]["requests"]["storage"] for claim in shop.get("pvc")["items"]} == {
        "20Gi"
    }


@both
@pytest.mark.parametrize(("selected", "used"), [("b", "b"), ("unusable", "a")])
def test_backups_prefer_the_selected_hosts(shop: Shop, install: Install, selected: str, used: str) -> None:
    install(shop, {**PLAIN, **BACKUP, "replicas": 1, "nodeSelector": {HOST: selected}})
    shop.kubectl("create", "job", "now", "--from=cronjob/shop-backup")
    query = "get", "pods", "-ljob-name=now", "-ojsonpath={.items[*].spec.nodeName}"
    wait_until(lambda: shop.kubectl(*query).strip())
    assert shop.kubectl(*query).strip() == used


@both
def test_nodes_may_protect_only_their_own_claims(shop: Shop, install: Install) -> None:
    install(shop, PLAIN)
    account = f"--as=system:serviceaccount:{shop.namespace}:shop"
    ask = "kubectl", "-n", shop.namespace, "auth", "can-i", account, "patch"
    shop.kubernetes.run(*ask, "pvc/data-shop-2")
    shop.kubernetes.run(*ask, "pvc/data-other-2", fails=True)


@pytest.mark.parametrize("values", [PLAIN, ON_DATABASE], ids=["volumes", "database"])
def test_the_record_of_a_cluster_outlives_its_release(shop: Shop, values: Object) -> None:
    assert "has run before" not in shop.helm(values)
    shop.kubectl("patch", "configmap", "shop-founding", "-p", '{"data": {"founded": "true"}}')
    shop.kubernetes.helm("-n", shop.namespace, "uninstall", "shop")
    restore = {**PLAIN, "replicas": 1, "restore": {"claimName": "old"}}
    assert "already has data" in shop.helm(restore, fails=True)
    assert "has run before" in shop.helm(values)
    assert shop.get("configmap/shop-founding")["data"] == {"founded": "true"}


def test_the_chart_gives_no_pod_another_applications_claim(shop: Shop) -> None:
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    shop.kubernetes.create(shop.namespace, resource("PersistentVolumeClaim", "data-shop-1", spec=spec))
    assert "data-shop-1 may belong to another" in shop.helm(PLAIN, fails=True)
    shop.helm({**PLAIN, "replicas": 1})
    assert "data-shop-1 may belong to another" in shop.helm(PLAIN, fails=True)
    shop.kubectl("label", "pvc/data-shop-1", "app.kubernetes.io/name=quorate")
    shop.helm(PLAIN)


@pytest.mark.parametrize(
    ("chart", "name", "namespace"),
    [
        ("quorate", "no", "2026"),
        ("quorate-controller", "1", "2027"),
        ("quorate-controller", "shop.v2", "true"),
    ],
)
def test_odd_names_install(kubernetes: ControlPlane, chart: str, name: str, namespace: str) -> None:
    values = "allowPlaintext=true,backup.schedule=@yearly" if chart == "quorate" else "allNamespaces=true"
    options = "-n", namespace, "--create-namespace", "--skip-crds", "--set", f"{values},replicas=0"
    kubernetes.helm("install", name, str(CHARTS / chart), *options)


def test_the_notes_say_how_a_program_gets_its_user(shop: Shop) -> None:
    notes = shop.helm({"tls": {"secretName": "shop-tls"}})
    for line in manual("quorate user set app").splitlines()[-2:]:
        assert line.replace("prod", shop.namespace) in notes


def test_a_running_cluster_refuses_only_a_new_restore(shop: Shop) -> None:
    values = {**PLAIN, "replicas": 1, "restore": {"claimName": "old"}}
    shop.helm(values)
    shop.kubectl("patch", "configmap", "shop-founding", "-p", '{"data": {"founded": "true"}}')
    shop.helm(values)
    for change in ("restore.claimName=other", "restore.file=a.backup"):
        assert "already has data" in shop.helm(values, "--set", change, fails=True)


def test_the_chart_keeps_a_cluster_with_its_data(shop: Shop) -> None:
    shop.helm(PLAIN)
    shop.placed()
    assert "the cluster's data is on volumes" in shop.helm(ON_DATABASE, fails=True)
    shop.kubernetes.helm("-n", shop.namespace, "uninstall", "shop")
    assert "delete the claim data-shop-0" in shop.helm(ON_DATABASE, fails=True)
    shop.kubectl("delete", "pods", "--all", "--force")
    shop.kubectl("delete", "pvc", "--all")
    shop.helm(ON_DATABASE)
    assert "the cluster's data is in the schema quorate" in shop.helm(PLAIN, fails=True)
    other = shop.helm(ON_DATABASE, "--set", "database.schema=other", fails=True)
    assert "the cluster's data is in the schema quorate" in other


@pytest.mark.parametrize(
    ("spec", "change", "reason"),
    [
        (PLAIN, ON_DATABASE, "cannot change between volumes and a database"),
        (ON_DATABASE, {"database": None}, "cannot change between volumes and a database"),
        (ON_DATABASE, {"database": {"schema": "other"}}, "the schema cannot change"),
        (ON_DATABASE, {"stopSeconds": 60}, "stopSeconds does not apply"),
        (ON_DATABASE, {"settings": {"leaders": "spread"}}, "settings.leaders does not apply"),
        (ON_DATABASE, {"database": {"schema": None}}, "schema: Required"),
        (PLAIN, {"replicas": 100}, "spec.replicas"),
    ],
)
def test_the_api_server_refuses_an_unsupported_change_of_a_cluster(
    shop: Shop, spec: Object, change: Object, reason: str
) -> None:
    shop.kubernetes.create(shop.namespace, resource("Cluster", "shop", VERSION, spec=spec))
    patch = "patch", "cluster", "shop", "--type=merge", "-p", json.dumps({"spec": change})
    assert reason in shop.kubernetes.run("kubectl", "-n", shop.namespace, *patch, fails=True)
