"""A real node whose syncs hang: clients go on, and operators learn which node it is."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path

import pytest

from quorate import SEQUENTIAL
from quorate.blocking import connect
from tests.helpers.devprocess import quorate
from tests.helpers.etcd_client import EtcdClient
from tests.helpers.hanging_disks import hanging_while
from tests.helpers.nodeprocess import Cluster, a_cluster
from tests.helpers.waiting import GUARD_S, wait_until
from tests.languages.api import Api

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.long("faults", but_first=True),
    pytest.mark.parametrize("ordering", ["raft", "nopaxos"]),
]
PORTS = {"admin": 200, "etcd": 201, "grpc": 202}


def address(cluster: Cluster, port: str) -> str:
    return f"127.0.0.1:{cluster.port + PORTS[port]}"


def page(cluster: Cluster, path: str) -> tuple[int, str]:
    with closing(HTTPConnection(address(cluster, "admin"), timeout=GUARD_S)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode()


@contextmanager
def sick_cluster(data: Path, ordering: str) -> Iterator[Cluster]:
    """n1 leads, and has all ports. Its syncs hang while the file ``hang`` exists."""
    options = ["--ordering", ordering, "--leaders", "together"]
    with a_cluster(data, groups=2) as cluster:
        ports = [f"--{name}={address(cluster, name)}" for name in PORTS]
        with pytest.MonkeyPatch.context() as patch:
            for name, value in hanging_while(data / "hang").items():
                patch.setenv(name, value)
            cluster.start("n1", more=options + ports)
        cluster.start("n2", "n3", more=options)
        cluster.wait_until_ready(*cluster.names)
        wait_until(lambda: all(group["leader"] == 1 for group in cluster.status(name="n1")["groups"][1:]))
        try:
            yield cluster
        finally:
            (data / "hang").unlink(missing_ok=True)


def hang(cluster: Cluster) -> None:
    """No client writes meanwhile, so only the node's own probe can notice."""
    (cluster.data / "hang").touch()
    wait_until(lambda: "[-] sync: " in page(cluster, "/readyz")[1])


def test_a_node_with_a_hung_disk_is_named_until_another_one_may_stop(ordering, tmp_path) -> None:
    with sick_cluster(tmp_path, ordering) as cluster:
        others = cluster.url("n2", "n3")
        hang(cluster)
        assert page(cluster, "/readyz")[0] == 503
        assert "\nquorate_disk_hung 1" in page(cluster, "/metrics")[1]
        for url in (others, cluster.url("n1")):
            done = quorate("status", "--replicas", url=url)
            assert done.returncode == 5
            assert "The disk of n1 hangs." in done.stdout
        assert "n1 cannot store data" in quorate("member", "remove", "n2", url=others).stderr

        (tmp_path / "hang").unlink()
        wait_until(lambda: quorate("status", "--replicas", url=others).returncode == 0)
        cluster.kill("n2")
        with connect(others) as client:
            assert client.counter("visits").increment(timeout=GUARD_S) == 1


def test_clients_at_every_port_of_that_node_keep_their_locks_and_watches(ordering, tmp_path) -> None:
    with (
        sick_cluster(tmp_path, ordering) as cluster,
        connect(cluster.url("n2", "n3")) as other,
        connect(cluster.url("n1"), session_timeout=GUARD_S) as native,
        EtcdClient(address(cluster, "etcd"), GUARD_S) as etcd,
        Api(address(cluster, "grpc"), "").open() as grpc,
    ):
        other.map("prices").put("apple", 1)
        with native.lock("native"), native.map("prices").watch() as native_events:
            assert grpc.call("Lock.Acquire", "grpc")
            grpc_events, etcd_events = grpc.begin("Map.Watch", "prices"), etcd.watch(b"apple").events()
            next(grpc_events)
            hang(cluster)

            other.map("prices").put("apple", 2, timeout=GUARD_S)
            etcd.ask("Put", key=b"apple", value=b"2")
            assert next(native_events).value == 2
            assert next(one.result for one in grpc_events if one.HasField("result")).value == b"\x02"
            assert next(etcd_events)["kv"]["value"] == b"2"
            assert native.map("prices").get("apple", read=SEQUENTIAL, timeout=GUARD_S) == 2
            # A port that refuses new sessions also ends the open ones, after their timeout.
            with Api(address(cluster, "grpc"), "").open() as rival:
                assert [rival.call("Lock.TryAcquire", name) for name in ("native", "grpc")] == [None, None]
