"""In a new cluster with TLS, a certificate has only the rights that an administrator has given it."""

from __future__ import annotations

import json
import ssl
from contextlib import ExitStack, closing
from http.client import HTTPConnection, HTTPSConnection

import pytest

from quorate.bench.harness.nodes.process import NodeProcess
from quorate.ops.nodes.issuing import create_ca, create_client, create_node
from tests.helpers.devprocess import Dev, free_port, quorate
from tests.helpers.nodeprocess import a_cluster
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster

DENIED = 7
OPEN = "has TLS, but access control is off"


class Site(ExitStack):
    """Certificates, and a node that uses them."""

    def __init__(self, folder):
        super().__init__()
        self.folder, self.port = folder, free_port(2)
        self.admin_port = free_port(2)
        create_ca(folder, 365)
        create_node(folder, "n1", (), 365)
        for name in ("root", "prometheus", "stranger", "tenant"):
            create_client(folder, name, 365)

    def start(self, *more, data="data", admin="127.0.0.1"):
        files = {"ca": "ca.crt", "cert": "n1.crt", "key": "n1.key"}
        flags = [f"--tls-{kind}={self.folder / file}" for kind, file in files.items()]
        flags += ["--name=n1", f"--data={self.folder / data}", f"--listen=127.0.0.1:{self.port}"]
        node = NodeProcess([*flags, f"--admin={admin}:{self.admin_port}", *more], self.folder / "log")
        self.callback(node.end)
        node.wait_until_ready()

    def run(self, line, name="root", code=0):
        own = f"cert={self.folder / name}.crt&key={self.folder / name}.key"
        done = quorate(*line.split(), url=f"quorates://127.0.0.1:{self.port}?ca={self.folder}/ca.crt&{own}")
        assert done.returncode == code, done.stderr
        return done.stdout + done.stderr

    def ask(self, path, *, name="", token="", body=None):
        """The status of a request to the admin endpoint: over HTTPS if there is a certificate's name."""
        link = HTTPConnection("127.0.0.1", self.admin_port, timeout=GUARD_S)
        if name:
            context = ssl.create_default_context(cafile=self.folder / "ca.crt")
            context.load_cert_chain(self.folder / f"{name}.crt", self.folder / f"{name}.key")
            link = HTTPSConnection("127.0.0.1", self.admin_port, timeout=GUARD_S, context=context)
        headers = {"authorization": f"Bearer {token}"} if token else {}
        if body is not None:
            headers |= {"content-type": "application/json", "origin": f"http://127.0.0.1:{self.admin_port}"}
        with closing(link):
            link.request("POST" if body else "GET", path, body and json.dumps(body), headers)
            return link.getresponse().status


@pytest.fixture
def site(tmp_path):
    with Site(tmp_path) as made:
        yield made


@pytest.mark.parametrize("more", [(), pytest.param(("--processes=2",), marks=pytest.mark.slow)], ids=str)
def test_a_new_cluster_serves_only_root_and_nodes(site, more):
    site.start("--groups=1", f"--cluster=n1=127.0.0.1:{site.port + 100}", *more)
    assert "there is no user stranger; `quorate user set`" in site.run("map get m k", "stranger", DENIED)
    for name in ("root", "n1"):
        assert json.loads(site.run("user ls -w jsonl", name)) == {
            "name": "root",
            "roles": ["admin"],
            "tokens": 0,
        }
    assert OPEN not in site.run("status")


def test_the_metrics_need_a_role_that_reads_no_data(site):
    site.start("--groups=1", admin="LOCALHOST")  # Spelled so, the address gets HTTPS.
    for line in (
        "user set prometheus monitor",
        "role set shop admin --namespace shop",
        "user set tenant shop",
    ):
        site.run(line)
    expected = {"root": 200, "n1": 200, "prometheus": 200, "tenant": 403, "stranger": 403}
    assert {name: site.ask("/metrics", name=name) for name in expected} == expected
    assert site.ask("/livez", name="stranger") == site.ask("/readyz", name="stranger") == 200
    for line in ("map put m k 1", "status", f"snapshot save {site.folder}/saved"):
        site.run(line, "prometheus", DENIED)


def test_on_loopback_metrics_and_changes_need_a_token_and_the_status_names_an_open_cluster(site):
    site.start("--groups=2")
    site.run("user set prometheus monitor")
    root, monitor = (site.run(f"token create {user}").split()[0] for user in ("root", "prometheus"))
    assert [site.ask("/metrics", token=token) for token in ("", root[:-1], monitor)] == [403, 403, 200]
    site.run("access off")
    assert OPEN in site.run("status", "stranger")
    assert site.ask("/metrics") == 200
    move = {"first": 0, "last": 9, "group": 2}
    assert [site.ask("/api/move-slots", token=token, body=move) for token in ("", root)] == [401, 200]


@pytest.mark.slow
def test_a_running_or_restored_cluster_keeps_its_setting(site):
    site.start("--groups=1", "--allow-plaintext")
    site.run("map put m k 1", "stranger")
    site.run(f"snapshot save {site.folder}/saved", "stranger")
    site.run(f"snapshot restore {site.folder}/saved {site.folder}/restored --name n1 --lock-wait 0")
    for data in ("data", "restored"):
        site.close()
        site.start(data=data)
        assert site.run("map get m k", "stranger") == "1\n"
        assert OPEN in site.run("status", "stranger")


@pytest.mark.slow
def test_dev_logs_in_as_root():
    with Dev("--tls", groups=1) as dev:
        shown = json.loads(
            quorate("access", "show", "-w", "json", url=dev.wait_for(r"ready: (\S+)")[1]).stdout
        )
        assert (shown["on"], shown["you"]) == (True, "root")
        dev.wait_for(r"  .* token create root")


@pytest.mark.slow
def test_access_on_refuses_while_a_node_admits_any_host_or_is_down(tmp_path):
    token = str(tmp_path / "token")
    with a_cluster(tmp_path, groups=1) as nodes:

        def switch_on():
            return quorate("access", "on", "--token-file", token, url=nodes.url("n1", "n2"))

        nodes.start("n1", "n2")
        # Spelled so, the node takes the address for one that other hosts reach.
        nodes.start("n3", more=[f"--peer=LOCALHOST:{nodes.port + 102}", "--allow-plaintext"])
        nodes.wait_until_ready(*nodes.names)
        for line in ("pause", "user set root admin", f"token create root --file {token}"):
            assert quorate(*line.split(), url=nodes.url()).returncode == 0
        for leader in ("n3", "n1"):
            assert quorate("group", "move-leader", "0", leader, url=nodes.url()).returncode == 0
            assert "the peer port of n3 accepts plain text" in switch_on().stderr
        nodes.kill("n3")
        wait_until(lambda: "not connected: n3;" in switch_on().stderr)
        assert quorate("map", "put", "m", "k", "1", url=nodes.url()).returncode == 0
        nodes.start("n3")
        nodes.wait_until_ready("n3")
        wait_until(lambda: switch_on().returncode == 0)
