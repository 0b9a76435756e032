"""Operators see how many clients of etcd a node has, and how many it refuses."""

from __future__ import annotations

import subprocess
import sys
from http.client import HTTPConnection
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families

import quorate
import quorate.blocking
from tests.helpers.devprocess import free_port
from tests.helpers.etcd_client import EtcdClient
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster


def metrics(port: int, address: str) -> dict[str, float]:
    """The metrics of one address for clients of etcd, by their names without what they have in common."""
    page = HTTPConnection("127.0.0.1", port, timeout=GUARD_S)
    page.request("GET", "/metrics", headers={"connection": "close"})
    families = text_string_to_metric_families(page.getresponse().read().decode())
    samples = [sample for family in families for sample in family.samples]
    return {
        one.name.removeprefix("quorate_etcd_"): one.value
        for one in samples
        if one.name.startswith("quorate_etcd_") and one.labels == {"address": address}
    }


def test_connections_watches_and_refusals_are_counted_for_each_address(tmp_path: Path) -> None:
    port = free_port(1)
    address, other = f"127.0.0.1:{port + 300}", f"127.0.0.1:{port + 301}"
    config = quorate.ReplicaConfig(
        name="n1",
        data=tmp_path / "n1",
        listen=f"127.0.0.1:{port}",
        admin=f"127.0.0.1:{port + 200}",
        groups=1,
        etcd=(address, f"{other}/billing"),
        clients_per_address=2,
    )
    with quorate.blocking.Replica(config) as replica:
        replica.ready(timeout=GUARD_S)
        unused = metrics(port + 200, other)
        with EtcdClient(address, GUARD_S) as one, EtcdClient(address, GUARD_S, token="wrong") as two:
            for key in (b"a", b"b"):
                one.watch(key)
            two.ask("Range", key=b"a")  # Without access control, tokens are ignored.
            with pytest.raises(ConnectionError), EtcdClient(address, GUARD_S) as three:
                three.ask("Range", key=b"a")
            found = metrics(port + 200, address)
            assert found["connections_max"] == unused["connections_max"] > 2
            assert found == unused | {"connections": 2, "connections_refused_total": 1, "watches": 2}
            assert metrics(port + 200, other) == unused
        while metrics(port + 200, address)["connections"]:
            pass
        assert metrics(port + 200, address)["watches"] == 0
    assert unused.pop("connections_max")
    assert set(unused.values()) == {0}


def test_a_node_without_clients_of_etcd_loads_nothing_for_them(tmp_path: Path) -> None:
    port = free_port(1)
    program = f"""
import sys, http.client, quorate, quorate.blocking
config = quorate.ReplicaConfig(
    name="n1", data="n1", listen="127.0.0.1:{port}", admin="127.0.0.1:{port + 200}", groups=1
)
with quorate.blocking.Replica(config) as replica:
    replica.ready(timeout={GUARD_S})
    operators = http.client.HTTPConnection("127.0.0.1", {port + 200})
    operators.request("GET", "/metrics", headers={{"connection": "close"}})
    page = operators.getresponse().read().decode()
assert "quorate_etcd_connections" in page and "quorate_etcd_connections{{" not in page
loaded = [name for name in sys.modules if ".frontends.etcd" in name or ".frontends.grpc" in name]
assert not loaded, loaded
"""
    subprocess.run([sys.executable, "-c", program], cwd=tmp_path, check=True, timeout=2 * GUARD_S)
