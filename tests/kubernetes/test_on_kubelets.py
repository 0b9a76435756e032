"""The chart and the controller keep a cluster serving on real kubelets, while a client pod holds locks.

All tests are in one file, so that one Kubernetes cluster runs at a time. To use one that ``cluster.sh up``
has started, name its folder in the variable ``CLUSTER``.

Each namespace enforces the Pod Security level ``restricted``. Inside ``with shop.in_use():``, a client pod
holds locks and counts. It fails the test if it loses a lock, if a lock has two holders, or if a count is lost
or doubled.
"""

from __future__ import annotations

import contextlib
import ipaddress
import json
import os
import shutil
import signal
import socket
import ssl
import uuid
from collections.abc import Iterator
from http.client import HTTPConnection
from pathlib import Path

import pytest
import yaml

from quorate.bench.verify.postgres.server import OWNER, PASSWORD, Postgres, unprivileged_options
from quorate.ops.kubernetes.claims import has_served
from quorate.ops.kubernetes.objects import VERSION
from quorate.ops.nodes.issuing import create_ca, create_client, create_node
from quorate.primitives.levels import LEVEL
from tests.compat.former import LEVELS, RELEASES, get_name
from tests.helpers.databases import a_server, new_schema
from tests.helpers.devprocess import ROOT
from tests.helpers.waiting import GUARD_S
from tests.kubernetes.kubelets import (
    CONTAINERFILE,
    GATEWAY,
    HOSTS,
    Kubelets,
    compiled_wheel,
    pure_wheel,
    until,
)
from tests.kubernetes.manual import manual, production_values
from tests.kubernetes.servers import Object
from tests.kubernetes.shops import RESTRICTED, SMALL, ChartShop, ControllerShop, Namespace, Shop, conditions
from tests.time_limit import allow

pytestmark = [pytest.mark.cluster, pytest.mark.long("kubernetes")]

KINDS = {"chart": ChartShop, "controller": ControllerShop}
KERNEL_SETTINGS = (
    "kernel/keys/root_maxbytes",
    "kernel/keys/root_maxkeys",
    "kernel/panic",
    "kernel/panic_on_oops",
    "net/ipv4/conf/all/route_localnet",
    "net/ipv4/ip_forward",
    "vm/overcommit_memory",
    "vm/panic_on_oom",
)
"""The kubelet, kube-proxy or the network plugin would change these on an ordinary host."""

of_the_chart = pytest.mark.parametrize("shop", ["chart"], indirect=True)


def kernel_settings() -> dict[str, str]:
    files = (Path("/proc/sys", name) for name in KERNEL_SETTINGS)
    return {str(file): file.read_text() for file in files if file.exists()}


@pytest.fixture(scope="module")
def settings_before() -> dict[str, str]:
    return kernel_settings()


@pytest.fixture(scope="module")
def kubelets(
    tmp_path_factory: pytest.TempPathFactory, last_release: Path, settings_before: dict[str, str]
) -> Iterator[Kubelets]:
    """The Kubernetes cluster, with the images ``quorate:test`` and ``quorate:last``."""
    if folder := os.environ.get("CLUSTER"):
        yield Kubelets(Path(folder).resolve())
        return
    kubelets = Kubelets(tmp_path_factory.mktemp("kubelets") / "cluster")
    if reason := kubelets.obstacle():
        pytest.skip(reason)
    allow(2)
    kubelets.script("image", "test", ROOT / CONTAINERFILE, compiled_wheel())
    last_wheel = pure_wheel(last_release, f"{get_name(RELEASES[-1])}.0")
    kubelets.script("image", "last", last_release / CONTAINERFILE, last_wheel)
    with kubelets.running():
        yield kubelets


def new_namespace(kubelets: Kubelets, folder: Path) -> contextlib.AbstractContextManager[Namespace]:
    return Namespace(kubelets, f"test-{uuid.uuid4().hex[:8]}", folder).created()


@pytest.fixture
def namespace(kubelets: Kubelets, tmp_path: Path) -> Iterator[Namespace]:
    with new_namespace(kubelets, tmp_path) as created:
        yield created


@pytest.fixture(scope="module", params=KINDS)
def shop(
    request: pytest.FixtureRequest, kubelets: Kubelets, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Shop]:
    """A cluster of three pods. Tests share it, and leave it healthy."""
    with new_namespace(kubelets, tmp_path_factory.mktemp("shop")) as namespace:
        installed = KINDS[request.param](namespace)
        installed.use(ROOT, "test")
        installed.heal()
        yield installed


# --- Containment --------------------------------------------------------------------------------------------


def test_no_route_leads_out_of_the_cluster(kubelets: Kubelets) -> None:
    """The hosts' only links end in this network, which has no other link and no default route."""

    def listed(*words: str) -> list[Object]:
        return list(json.loads(kubelets.script("run", "ip", "-json", *words)))

    links = {link["ifname"] for link in listed("link") if "UP" in link["flags"]}
    assert links == {"lo", "br0", *HOSTS}
    inside = [ipaddress.ip_network(one) for one in ("10.244.0.0/16", "127.0.0.0/8")]
    for route in listed("-4", "route", "show", "table", "all"):
        assert any(ipaddress.ip_network(route["dst"]).subnet_of(one) for one in inside), route
    for route in listed("-6", "route", "show", "table", "all"):
        assert route["dst"].startswith(("::1", "fe80:", "ff00:")), route


def test_the_servers_can_change_only_their_own_networks_kernel_settings(
    kubelets: Kubelets, settings_before: dict[str, str]
) -> None:
    programs = dict.fromkeys(("kubelet", "kube-proxy", "containerd"), len(HOSTS)) | {"kube-apiserver": 1}
    for program, count in programs.items():
        until(lambda program=program, count=count: len(kubelets.servers(program)) == count)
        for process in kubelets.servers(program):
            for kind in ("cgroup", "mnt", "net", "pid", "user", "uts"):
                assert (process / "ns" / kind).readlink() != Path("/proc/self/ns", kind).readlink()
            mounts = [line.split() for line in (process / "mountinfo").read_text().splitlines()]
            modes = {fields[4]: fields[5].split(",")[0] for fields in mounts}
            assert (modes["/"], modes["/sys"]) == ("ro", "ro")
            settings = {place: mode for place, mode in modes.items() if place.startswith("/proc/sys")}
            assert settings == {"/proc/sys": "ro", "/proc/sys/net": "rw"}
    assert kernel_settings() == settings_before


def test_the_namespace_refuses_a_pod_that_is_not_restricted(namespace: Namespace) -> None:
    done = namespace.kubelets.attempt(
        "run", "kubectl", "-n", namespace.name, "run", "x", "--image=quorate:test"
    )
    assert "violates PodSecurity" in done.stderr


# --- A cluster's life ---------------------------------------------------------------------------------------


def test_an_installation_serves_from_three_hosts_without_a_restart(shop: Shop) -> None:
    with shop.in_use():
        pods = shop.pods().values()
    assert sorted(pod["spec"]["nodeName"] for pod in pods) == list(HOSTS)
    assert shop.restarts() == [0, 0, 0]


def test_locks_and_counts_survive_scaling_to_five_pods_and_back(shop: Shop) -> None:
    def generation() -> int:
        return int(shop.namespace.get("statefulset", "shop")["metadata"]["generation"])

    pods, before = shop.uids(), generation()
    with shop.in_use() as client:
        for count in (5, 3):
            shop.change(replicas=count)
            shop.heal()
            client.counts_on()
    assert shop.uids() == pods
    if isinstance(shop, ControllerShop):
        assert generation() == before + 4, "the controller adds and removes one pod at a time"


def test_locks_and_counts_survive_a_dead_host_and_its_pod_moves(shop: Shop, kubelets: Kubelets) -> None:
    def hosts() -> set[str]:
        return {pod["spec"].get("nodeName", "") for pod in shop.pods().values()}

    host, taint = max(hosts()), "node.kubernetes.io/out-of-service=nodeshutdown:NoExecute"
    assert f"kubectl taint nodes HOST {taint}" in manual("out-of-service")
    with shop.in_use() as client:
        with kubelets.dead(host):
            client.counts_on()
            kubelets.kubectl("taint", "nodes", host, taint)
            try:
                until(lambda: host not in hosts(), shop.namespace.report)
                shop.heal()
            finally:
                kubelets.kubectl("taint", "nodes", host, f"{taint}-")
        shop.namespace.wait("node", host, "--for=condition=Ready")


def test_a_hung_pod_that_is_deleted_is_replaced_before_its_grace_period_ends(shop: Shop) -> None:
    """The grace period is an hour, much longer than the guard."""
    pod = shop.pods()["shop-1"]
    assert pod["spec"]["terminationGracePeriodSeconds"] == 3600
    [node] = [one for one in shop.processes("shop-1") if "rocksdict" in (one / "maps").read_text()]
    with shop.in_use():
        os.kill(int(node.name), signal.SIGSTOP)
        shop.namespace.kubectl("delete", "pod", "shop-1", "--wait=false")
        until(lambda: shop.uids().get("shop-1") != pod["metadata"]["uid"], shop.namespace.report)
        shop.heal()


def test_a_restore_has_every_count_from_before_its_backup(shop: Shop) -> None:
    with shop.in_use() as client:
        before = client.counts_on()
        shop.back_up()
        after = client.counts_on()
    shop.namespace.certify("store")
    store = type(shop)(shop.namespace, "store")
    try:
        store.restore("shop-backup")
        store.heal()
        assert before <= store.counter() < after
        with store.in_use():
            pass
    finally:
        store.remove()


@of_the_chart
def test_a_stuck_scale_down_says_why_it_waits_and_can_be_undone(shop: Shop) -> None:
    shop.change(replicas=4)
    shop.heal()
    shop.quorate("rebalance")
    uid = shop.uids()["shop-3"]
    with shop.in_use():
        shop.quorate("pause")
        try:
            shop.apply(replicas=3)
            until(lambda: "the balancer is paused" in shop.namespace.log("shop-3"), shop.namespace.report)
            shop.change(replicas=4)
            assert shop.uids()["shop-3"] != uid
            until(lambda: shop.members()["shop-3"] == "active", shop.namespace.report)
        finally:
            shop.quorate("resume")
        shop.change(replicas=3)
        shop.heal()


@of_the_chart
def test_an_initial_member_leaves_and_returns_with_its_old_volume(shop: Shop) -> None:
    with shop.in_use():
        shop.change(replicas=2)
        assert shop.members() == {"shop-0": "active", "shop-1": "active"}
        shop.change(replicas=3)
        shop.heal()


@of_the_chart
def test_the_manuals_steps_replace_a_lost_volume(shop: Shop) -> None:
    def volume() -> str:
        return str(shop.namespace.get("pvc", "data-shop-1")["spec"]["volumeName"])

    before = volume()
    with shop.in_use():
        shop.namespace.follow(manual("delete pvc data-shop-1"))
        shop.heal()
    assert volume() != before


def test_the_manuals_steps_recover_from_a_lost_quorum(namespace: Namespace) -> None:
    allow(2)
    shop = ChartShop(namespace)
    shop.change(replicas=5)
    shop.quorate("counter", "add", "turns", 7)
    shop.quorate("cluster", "replicas", 5)  # So the two survivors have every group.
    shop.heal()

    namespace.kubectl("scale", "statefulset", "shop", "--replicas=0")
    until(lambda: not shop.pods(), namespace.report)
    namespace.kubectl("apply", "-f-", given=namespace.own(manual("name: recovery")))
    namespace.wait("pod/recovery", "--for=condition=Ready")
    namespace.follow(manual("cp recovery:"))
    # Without a terminal, the command cannot ask.
    namespace.follow(manual("quorate recover").replace("quorate recover", "quorate recover --yes"))
    namespace.kubectl("delete", "pvc", *(f"data-{pod}" for pod in shop.names()[1:]))
    namespace.kubectl("scale", "statefulset", "shop", "--replicas=5")
    shop.heal()
    assert shop.counter() == 7


def install_as_the_manual_says(namespace: Namespace) -> Shop:
    """Follows the section "Install". Only the image and the requested resources differ from its values."""
    shutil.rmtree(namespace.certificates)  # The manual's commands create the CA and the Secret.
    namespace.kubectl("delete", "secret", "shop-tls")
    (namespace.folder / "ops").symlink_to(ROOT / "ops")
    shop = ChartShop(namespace)
    shop.values = production_values()
    shop.values["image"] = {"repository": "quorate", "tag": shop.tag}
    shop.values["resources"] |= SMALL["resources"]
    (namespace.folder / "shop.yaml").write_text(yaml.safe_dump(shop.values))
    for step in ("quorate cert ca", "-f shop.yaml --wait"):
        namespace.follow(manual(step))
    return shop


@contextlib.contextmanager
def connected(namespace: Namespace, pod: Object, port: int, certificate: Path) -> Iterator[ssl.SSLSocket]:
    """A TLS connection to a pod of ``shop``, with the certificate and key of this stem."""
    tls = ssl.create_default_context(cafile=namespace.certificates / "ca.crt")
    tls.load_cert_chain(certificate.with_suffix(".crt"), certificate.with_suffix(".key"))
    with (
        namespace.kubelets.network(),
        socket.create_connection((pod["status"]["podIP"], port), GUARD_S) as plain,
        tls.wrap_socket(plain, server_hostname=f"shop.{namespace.name}.svc") as connection,
    ):
        yield connection


def test_a_new_release_with_tls_refuses_a_strangers_certificate_and_serves_backups_and_metrics(
    namespace: Namespace,
) -> None:
    def scrape(pod: Object, certificate: Path) -> tuple[int, bytes]:
        with (
            connected(namespace, pod, 7600, certificate) as connection,
            contextlib.closing(HTTPConnection(pod["status"]["podIP"], 7600)) as http,
        ):
            http.sock = connection
            http.request("GET", "/metrics")
            answer = http.getresponse()
            return answer.status, answer.read()

    allow(2)
    shop, certificates = install_as_the_manual_says(namespace), namespace.certificates
    assert shop.has_access_control()

    # The program's certificate is from the cluster's CA, but it has no user yet.
    namespace.follow(manual("quorate user set app").partition("kubectl -n prod exec")[0])
    namespace.kubectl("apply", "-f-", given=namespace.own(manual("metadata: {name: client}")))
    namespace.wait("pod/client", "--for=jsonpath={.status.phase}=Failed")
    assert "there is no user app" in namespace.log("client")

    other = namespace.folder / "other"
    create_ca(other, 1)
    create_client(other, "root", 1)
    for pod in shop.pods().values():
        status, page = scrape(pod, certificates / "shop")  # The ServiceMonitor's certificate.
        assert (status, b"\nquorate_" in page) == (200, True), page
        status, page = scrape(pod, certificates / "app")
        assert status == 403, page
        with pytest.raises((ssl.SSLError, ConnectionError)):
            scrape(pod, other / "root")
    shop.back_up()


def test_the_manuals_production_cluster_serves_a_user_saves_a_backup_and_renews_its_certificates(
    namespace: Namespace,
) -> None:
    def serve_the_present_certificate() -> bool:
        served = set()
        for pod in shop.pods().values():
            with connected(namespace, pod, 7400, certificates / "app") as connection:
                served.add(connection.getpeercert(binary_form=True))
        return served == {ssl.PEM_cert_to_DER_cert((certificates / "shop.crt").read_text())}

    allow(2)
    shop, certificates = install_as_the_manual_says(namespace), namespace.certificates
    assert sorted(pod["spec"]["nodeName"] for pod in shop.pods().values()) == list(HOSTS)

    namespace.follow(manual("quorate user set app"))
    (namespace.folder / "client.yaml").write_text(namespace.own(manual("metadata: {name: client}")))
    run_the_client = manual("apply -f client.yaml")
    assert namespace.follow(run_the_client).endswith("order 1\n")
    shop.back_up()

    before = (certificates / "shop.crt").read_text(), shop.uids(), shop.restarts()
    with shop.in_use():
        namespace.follow(manual("quorate cert client app --force"))
        until(lambda: all("certificates reloaded" in namespace.log(pod) for pod in shop.names()))
        until(serve_the_present_certificate, namespace.report)
    assert (certificates / "shop.crt").read_text() != before[0]
    assert (shop.uids(), shop.restarts()) == before[1:]
    namespace.kubectl("delete", "pod", "client")
    assert namespace.follow(run_the_client).endswith("order 2\n")


def sidecar_spec(namespace: Namespace) -> Object:
    """The manual's pod with a proxy. Its program adds 3 to a counter, and does not wait for the proxy."""
    namespace.secret("quorate-proxy", {"secret": uuid.uuid4().hex})
    spec = yaml.safe_load(namespace.own(manual("name: quorate-proxy")))
    [proxy], [program] = spec["initContainers"], spec["containers"]
    adding = Path(__file__).with_name("adding.py").read_text()
    program |= {"image": "quorate:test", "command": ["python", "-c", adding]}
    proxy["securityContext"] = program["securityContext"] = RESTRICTED
    return {**spec, "restartPolicy": "Never"}


def check_the_program_adds(shop: Shop, spec: Object) -> None:
    shop.namespace.apply("v1", "Pod", "app", spec=spec)
    shop.namespace.wait("pod/app", "--for=jsonpath={.status.phase}=Succeeded")
    assert int(shop.quorate("counter", "get", "order numbers")) == 3


def test_the_manuals_sidecar_listens_before_its_program_starts(namespace: Namespace) -> None:
    shop = ChartShop(namespace)
    shop.values = {**SMALL, "replicas": 1, "allowPlaintext": True}
    shop.change()
    check_the_program_adds(shop, sidecar_spec(namespace))


def test_the_manuals_sidecar_logs_in_with_a_certificate_that_its_program_lacks(namespace: Namespace) -> None:
    allow(2)
    shop = install_as_the_manual_says(namespace)
    namespace.follow(manual("quorate user set app"))
    client = yaml.safe_load(namespace.own(manual("metadata: {name: client}")))["spec"]
    spec = sidecar_spec(namespace) | {field: client[field] for field in ("securityContext", "volumes")}
    [proxy], [example] = spec["initContainers"], client["containers"]
    proxy["volumeMounts"] = example["volumeMounts"]
    proxy["env"] = [*{one["name"]: one for one in (*proxy["env"], *example["env"])}.values()]
    check_the_program_adds(shop, spec)


@pytest.mark.parametrize("kind", KINDS)
def test_locks_and_counts_survive_an_upgrade_from_the_last_release(
    namespace: Namespace, last_release: Path, kind: str
) -> None:
    allow(2)
    shop = KINDS[kind](namespace)
    upgrade_under_load(shop, last_release)
    shop.heal()
    for pod in shop.names():
        until(lambda pod=pod: has_served(namespace.get("pvc", f"data-{pod}")), namespace.report)
    namespace.follow(manual("quorate access on"))
    assert shop.has_access_control()


def upgrade_under_load(shop: Shop, last_release: Path) -> None:
    """Installs the last release, and upgrades it with the same values. It must keep its defaults."""
    namespace = shop.namespace
    del shop.values["separateHosts"]
    shop.use(last_release, "last")
    with shop.in_use() as client:  # The client stays at the last release.
        shop.use(ROOT, "test")
        if "database" not in shop.values:
            shop.heal()
        assert shop.level() == LEVELS[RELEASES[-1]]
        client.counts_on()
        namespace.follow(manual("quorate cluster upgrade"))
        assert shop.level() == LEVEL
    assert not shop.has_access_control()
    for pod in shop.pods().values():
        assert [*pod["spec"]["affinity"]["podAntiAffinity"]] == [
            "preferredDuringSchedulingIgnoredDuringExecution"
        ]
    until(lambda: "cluster" in namespace.get("configmap", "shop-founding").get("data", {}), namespace.report)


# --- The controller -----------------------------------------------------------------------------------------


def test_the_manuals_resources_work_after_a_crash_of_the_api_server(namespace: Namespace) -> None:
    def primitives() -> str:
        return shop.quorate("primitive", "ls", "-w", "simple")

    def odd() -> str:
        return json.dumps(namespace.get("primitive", "odd").get("status"))

    def versions() -> list[str]:
        kinds = "statefulsets,services,roles,rolebindings,poddisruptionbudgets,networkpolicies"
        found = namespace.get(kinds, "-l", "app.kubernetes.io/instance=shop")["items"]
        return [one["metadata"].get("generation") or one["metadata"]["resourceVersion"] for one in found]

    shop = ControllerShop(namespace)
    shop.use(ROOT, "test")
    before = versions()
    [server] = namespace.kubelets.servers("kube-apiserver")
    os.kill(int(server.name), signal.SIGKILL)
    until(lambda: not server.exists())
    until(lambda: namespace.kubelets.attempt("run", "kubectl", "get", "--raw=/readyz").returncode == 0)

    cluster, *others = yaml.safe_load_all(manual("kind: Primitive", "controller"))
    namespace.kubectl("apply", "--dry-run=server", "--warnings-as-errors", "-f-", given=json.dumps(cluster))
    namespace.kubectl("apply", "--warnings-as-errors", "-f-", given=yaml.safe_dump_all(others))
    namespace.apply(
        VERSION, "Primitive", "jobs", spec={"cluster": "shop", "type": "queue", "removal": "Delete"}
    )
    namespace.apply(VERSION, "Primitive", "odd", spec={"cluster": "shop", "type": "heap"})
    namespace.apply(VERSION, "Backup", "now", spec={"cluster": "shop"})
    namespace.wait("backup/now", "--for=condition=Saved")
    namespace.wait("primitive/users", "primitive/jobs", "--for=condition=Ready")
    assert primitives() == "jobs\tqueue\t0\nusers\tmap\t32\n"
    until(lambda: "heap" in odd(), odd)
    namespace.kubectl("delete", "primitive", "users", "jobs")  # Only one takes its data with it.
    until(lambda: primitives() == "users\tmap\t32\n", primitives)
    until(lambda: not namespace.get("configmap", "shop-primitives").get("data"))
    assert versions() == before, "the controller changes no object without a reason"
    shop.remove()


# --- The image ----------------------------------------------------------------------------------------------


def test_a_command_in_the_image_compiles_no_module(namespace: Namespace) -> None:
    """With ``-v``, Python names the file from which it takes each module's code."""
    namespace.run("verbose", {"command": ["python", "-v", "-m", "quorate", "status", "--help"]})
    namespace.wait("pod/verbose", "--for=jsonpath={.status.phase}=Succeeded")
    loaded = [line for line in namespace.log("verbose").splitlines() if line.startswith("# code object from")]
    assert any("/lib/python3.14/json/" in line for line in loaded)
    assert [line for line in loaded if ".pyc" not in line] == []


# --- On PostgreSQL ------------------------------------------------------------------------------------------


@pytest.fixture
def database(namespace: Namespace, tmp_path: Path) -> Iterator[Postgres]:
    """A server with TLS in the cluster's network. The Secret ``shop-db`` has its URL and two CAs."""
    for name in ("right", "wrong"):
        create_ca(tmp_path / name, 1)
    create_node(tmp_path / "right", "server", (GATEWAY,), 1)
    with namespace.kubelets.network(), a_server(listen_addresses=f"127.0.0.1,{GATEWAY}") as server:
        for name in ("server.crt", "server.key"):
            shutil.copy(tmp_path / "right" / name, server.data)
            os.chown(server.data / name, unprivileged_options()["user"], unprivileged_options()["group"])
        with (server.data / "pg_hba.conf").open("a") as rules:
            rules.write(f"hostssl {OWNER} {OWNER} 10.244.0.0/16 scram-sha-256\n")
        server.stop()
        server.settings["ssl"] = "on"
        server.start()
        authorities = {name: (tmp_path / name / "ca.crt").read_text() for name in ("right", "wrong")}
        url = server.url.replace("127.0.0.1", GATEWAY)
        namespace.secret("shop-db", {"uri": url, "empty": "", **authorities})
        yield server


def on_database(key: str = "uri", ca: str = "right") -> Object:
    authority = {"secretName": "shop-db", "key": ca}
    return {"secretName": "shop-db", "key": key, "schema": new_schema(), "ca": authority}


@pytest.mark.parametrize("kind", KINDS)
def test_locks_and_counts_on_a_database_survive_a_killed_pod_an_update_and_scaling(
    namespace: Namespace, database: Postgres, kind: str
) -> None:
    def active() -> str:
        return str(json.loads(shop.quorate("status", "-w", "json"))["database"]["name"])

    shop = KINDS[kind](namespace)
    shop.values |= {"replicas": 2, "database": on_database()}
    shop.use(ROOT, "test")
    assert not namespace.get("pvc", "data-shop-0")
    with shop.in_use() as client:
        for process in shop.processes(active()):
            with contextlib.suppress(
                ProcessLookupError
            ):  # The container's first process takes the other along.
                os.kill(int(process.name), signal.SIGKILL)
        client.counts_on()
        until(lambda: any(shop.restarts()), namespace.report)
        shop.settle()

        before = shop.uids()
        shop.change(podLabels={"updated": "yes"})
        assert not set(shop.uids().values()) & set(before.values())
        client.counts_on()

        first = shop.uids()["shop-0"]
        for count in (3, 1):
            shop.change(replicas=count)
            client.counts_on()
        assert shop.uids() == {"shop-0": first}
    shop.back_up()
    written = namespace.kubectl("get", "all,configmaps", "-ojson") + namespace.log("shop-0")
    assert PASSWORD not in written


@pytest.mark.usefixtures("database")
def test_locks_and_counts_in_the_default_schema_survive_an_upgrade_from_the_last_release(
    namespace: Namespace, last_release: Path
) -> None:
    allow(2)
    shop = ChartShop(namespace)
    shop.values |= {"replicas": 2, "database": on_database() | {"schema": ""}}
    upgrade_under_load(shop, last_release)


def test_the_status_follows_an_outage_of_the_database(namespace: Namespace, database: Postgres) -> None:
    def roles() -> tuple[str, list[str]]:
        status = shop.resource()["status"]
        return status["active"], status["standbys"]

    def has_roles() -> bool:
        active, standbys = roles()
        return sorted([active, *standbys]) == shop.names()

    shop = ControllerShop(namespace)
    shop.values = {"replicas": 2, "database": on_database(), "allowPlaintext": True, **SMALL}
    shop.use(ROOT, "test")
    until(has_roles, roles)
    for pod in shop.names():
        page = f"/api/v1/namespaces/{namespace.name}/pods/{pod}:7600/proxy/metrics"
        assert "quorate_database_" in namespace.kubectl("get", "--raw", page)
    database.stop()
    until(lambda: roles() == ("", []), roles)
    assert conditions(shop.resource())["Ready"] == "False"
    assert f"{GATEWAY}:{database.port}" not in json.dumps(shop.resource())
    database.start()
    shop.settle()
    until(has_roles, roles)


@pytest.mark.usefixtures("database")
@pytest.mark.parametrize(
    ("mistake", "message"),
    [({"key": "empty"}, "QUORATE_DATABASE is empty"), ({"ca": "wrong"}, "certificate verify failed")],
    ids=["empty URL", "wrong CA"],
)
def test_a_pod_exits_rather_than_serve_without_its_database(
    namespace: Namespace, mistake: dict[str, str], message: str
) -> None:
    shop = ControllerShop(namespace)
    shop.install_controller(ROOT, "test")
    shop.apply(replicas=1, database=on_database(**mistake))
    until(lambda: any(shop.restarts()) and message in namespace.log("shop-0"), namespace.report)
