"""``quorate proxy``: its start, its guards and its end."""

import re
import signal
import socket
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import kubernetes_validate
import pytest
import yaml

import quorate.testing
from quorate.ops.cli.common import CommonOptions
from quorate.ops.cli.exits import Failure
from quorate.ops.proxy.listening import open_listener
from quorate.ops.proxy.running import Proxy, find_secret
from quorate.shards.frontends.gate.connection_limits import UNAUTHENTICATED_CALLS_MAX
from tests.helpers.devprocess import environment, free_port
from tests.helpers.waiting import GUARD_S
from tests.languages.api import SECRET, Api, Failed, Stream, proxy

pytestmark = pytest.mark.cluster


@contextmanager
def started(*words, **variables):
    with subprocess.Popen(
        [sys.executable, "-P", "-m", "quorate", *words],
        env=environment(**variables),
        text=True,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as process:
        try:
            yield process, process.stdout.readline().split()[1]
        finally:
            process.kill()


def test_a_child_starts_without_a_cluster_refuses_strangers_and_outlives_its_sessions(tmp_path):
    def connected():
        opened = socket.socket(socket.AF_UNIX)
        opened.settimeout(GUARD_S)
        opened.connect(path)
        return opened

    path = str(tmp_path / "s")
    with socket.socket() as down:
        down.bind(("127.0.0.1", 0))
        with (
            started(
                "proxy",
                "--child",
                "--listen",
                f"unix:{path}",
                QUORATE_PROXY_SECRET=SECRET,
                QUORATE_URL=f"quorate://127.0.0.1:{down.getsockname()[1]}",
            ) as (child, _),
            Api(connected()) as api,
            Api(connected(), "wrong") as stranger,
            connected() as plain,
        ):
            child.send_signal(signal.SIGINT)
            plain.sendall(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n")
            assert b"over gRPC only" in plain.recv(4096)
            with pytest.raises(Failed) as refused:
                stranger.open()
            assert refused.value.error.kind == "Unauthenticated"
            silent = [Stream(stranger, "Map.Watch") for _ in range(UNAUTHENTICATED_CALLS_MAX + 1)]
            stranger.socket.sendall(stranger.grpc.take())
            with pytest.raises(Failed, match="secret"):
                next(silent[-1])
            api.open()
            for number in (signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2, signal.SIGRTMIN + 3) * 2:
                child.send_signal(number)
                api.ping()
            child.stdin.close()
            assert all(api.ping().session for _ in range(20))
            api.pings.send(close=True)
            assert child.wait(GUARD_S) == 0


def test_a_socket_is_private_and_replaces_only_a_stale_one(tmp_path):
    path = tmp_path / "s"
    with socket.socket(socket.AF_UNIX) as stale:
        stale.bind(str(path))
    with open_listener(f"unix:{path}"):
        with pytest.raises(Failure, match="in use"), open_listener(f"unix:{path}"):
            pass
        assert path.stat().st_mode & 0o777 == 0o600
    assert not path.exists()


def test_a_missing_secret_is_created_once_and_private(tmp_path):
    path = tmp_path / "secret"
    assert find_secret(str(path)) == find_secret(str(path)) == path.read_bytes().strip()
    assert path.stat().st_mode & 0o777 == 0o600
    path.write_text("\n")
    with pytest.raises(Failure, match="one line"):
        find_secret(str(path))


def test_wrong_settings_are_reported_at_the_start(tmp_path):
    for url in ("nonsense://", f"quorates://127.0.0.1?ca={tmp_path}/missing"):
        with pytest.raises(Failure):
            Proxy(CommonOptions(url=url), b"secret")
    for address in ("0.0.0.0:0", "7390", "127.0.0.1:70000", "unix:"):
        with pytest.raises(Failure, match="--listen"), open_listener(address):
            pass


def test_the_proxy_loads_no_store_and_nothing_of_etcds_port():
    program = "import sys, quorate.ops.proxy.running; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", program], text=True)
    assert not [name for name in ("rocksdict", "frontends.etcd", "engine.engine") if name in loaded]


@pytest.mark.long("languages")
def test_a_second_signal_ends_the_proxy_and_releases_nothing():
    with quorate.testing.cluster(1) as cluster, proxy(cluster.url) as process, Api(process.address) as api:
        api.open()
        process.terminate()
        assert api.call("Lock.Acquire", "lock")
        process.terminate()
        assert process.wait(GUARD_S) == 0
        with cluster.blocking_client() as rival:
            assert rival.lock("lock").try_acquire() is None


@pytest.mark.long("languages")
def test_the_documented_sidecar_is_valid_and_serves_its_pod():
    page = (Path(__file__).parents[2] / "docs" / "run" / "kubernetes.md").read_text()
    with socket.create_server(("127.0.0.1", 0)) as free:
        page = page.replace("7390", str(free.getsockname()[1]))
    spec = yaml.safe_load(re.search(r"initContainers:[^`]*", page)[0])
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "app"}, "spec": spec}
    kubernetes_validate.validate(pod, "1.37", strict=True)
    (sidecar,), (app,) = spec["initContainers"], spec["containers"]
    own, its = ({one["name"]: one.get("value", SECRET) for one in part["env"]} for part in (sidecar, app))
    with quorate.testing.cluster(1) as nodes, started(*sidecar["args"], **own | {"QUORATE_URL": nodes.url}):
        subprocess.run([sys.executable, *sidecar["startupProbe"]["exec"]["command"][1:]], check=True)
        with Api(its["QUORATE_PROXY"], its["QUORATE_PROXY_SECRET"]).open() as api:
            assert api.call("Lock.Acquire", "lock")


@pytest.mark.long("languages")
def test_calls_without_a_session_never_continue_on_another_cluster():
    port, idling = free_port(1), "from quorate.shards.frontends.api import service\nservice.TIMEOUT_S = 0.5"
    with quorate.testing.cluster(1, groups=1, port=port) as former, proxy(former.url, idling) as process:
        with Api(process.address) as api:
            assert api.call("Counter.Increment", "c") == 1
        former.nodes[0].kill()
        with quorate.testing.cluster(1, groups=1, port=port), Api(process.address) as api:
            for method in ("Counter.Get", "Counter.Increment", "Value.Watch"):
                with pytest.raises(Failed, match="ClusterMismatch"):
                    api.call(method, "c")
            assert api.open().call("Counter.Increment", "c") == 1, "a new program uses the new cluster"
