"""Users, new groups, backups and the ports for etcd and gRPC work on a database, across a takeover."""

import signal

import pytest

import quorate.blocking
from quorate.ops.cli import app
from tests.helpers.devprocess import free_port
from tests.helpers.waiting import wait_until
from tests.languages.api import Api
from tests.postgres.etcd_requests import KEY, etcd

pytestmark = [pytest.mark.cluster, pytest.mark.long("scenarios")]


def test_clients_of_etcd_and_grpc_find_their_data_at_the_process_that_takes_over(cluster, tmp_path):
    port, backups = free_port(4), tmp_path / "backups"
    for number in range(2):
        ports = "--etcd", f"127.0.0.1:{port + number}", "--grpc", f"127.0.0.1:{port + 2 + number}"
        cluster.start(number, *ports, "--backup", f"{backups} every 1h keep 2")
    for member in etcd(port, "cluster/member/list", {})["members"]:
        assert member["peerURLs"] == member["clientURLs"]
    written = etcd(port, "kv/put", {"key": KEY, "value": KEY})["header"]["revision"]
    with Api(f"127.0.0.1:{port + 2}", "").open() as api:
        api.call("Map.Put", "users", key=b"ak", value=b"\x01")
    wait_until(lambda: app.run(["snapshot", "verify", str(backups)]) == 0)

    cluster.end(0, signal.SIGKILL)
    assert cluster.active() == 1
    [found] = etcd(port + 1, "kv/range", {"key": KEY})["kvs"]
    assert (found["value"], found["mod_revision"]) == (KEY, written)
    with Api(f"127.0.0.1:{port + 3}", "").open() as api:
        assert api.call("Map.Get", "users", key=b"ak") == b"\x01"


def test_a_new_cluster_with_tls_serves_only_its_users_also_after_a_takeover(cluster, tmp_path):
    def code(name):
        own = f"ca={tmp_path}/ca.crt&cert={tmp_path / name}.crt&key={tmp_path / name}.key"
        return app.run(["counter", "add", "c", "--url", f"{cluster.url.replace(':', 's:', 1)}?{own}"])

    for line in ("ca", "node app", "client root", "client stranger"):
        assert app.run(["cert", *line.split(), "--dir", str(tmp_path)]) == 0
    files = {"ca": "ca.crt", "cert": "app.crt", "key": "app.key"}
    for number in range(2):
        cluster.start(number, *(f"--tls-{kind}={tmp_path / file}" for kind, file in files.items()))
    assert (code("stranger"), code("root")) == (7, 0)
    cluster.end(0)
    wait_until(lambda: code("root") == 0)
    assert code("stranger") == 7


def test_users_and_new_groups_outlast_a_takeover_and_a_cold_start(cluster, tmp_path, monkeypatch):
    token = str(tmp_path / "root.token")
    cluster.start(0)
    cluster.start(1)
    monkeypatch.setenv("QUORATE_URL", cluster.url)
    lines = "map put users alice 3", "group add 2", "user set root admin", f"token create root --file {token}"
    for line in lines:
        assert app.run(line.split()) == 0
    monkeypatch.setenv("QUORATE_TOKEN_FILE", token)
    assert app.run(["access", "on"]) == 0
    cluster.end(0)
    for _ in range(2):
        with quorate.blocking.connect(cluster.url) as client:
            assert client.map("users").get("alice") == 3
            assert len(client.status()["groups"]) == 5
        with monkeypatch.context() as patch:
            patch.delenv("QUORATE_TOKEN_FILE")
            assert app.run(["map", "get", "users", "alice"]) == 7
        cluster.stop()
        cluster.start(2)
