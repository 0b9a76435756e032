"""A cluster without encryption changes over to TLS while clients use it."""

from __future__ import annotations

from pathlib import Path

import pytest

import quorate
import quorate.blocking
from quorate.bench.harness.nodes.cluster import NAMES
from quorate.ops.nodes.issuing import create_ca, create_client, create_node
from tests.helpers.nodeprocess import a_cluster
from tests.helpers.waiting import GUARD_S

pytestmark = [pytest.mark.cluster, pytest.mark.long("scenarios")]


def test_a_running_cluster_changes_over_to_tls_without_an_outage(tmp_path: Path) -> None:
    certs = tmp_path / "certs"
    create_ca(certs, 1)
    for name in NAMES:
        create_node(certs, name, (), 1)
    create_client(certs, "alice", 1)
    with a_cluster(tmp_path, groups=2) as cluster:

        def restart_each(client: quorate.blocking.Client, *more: str) -> None:
            """Restarts the nodes one by one, as the operator's guide says, and writes all the while."""
            for name in NAMES:
                files = [f"--tls-cert={certs}/{name}.crt", f"--tls-key={certs}/{name}.key"]
                cluster.nodes.pop(name).end()
                client.counter("c").increment(timeout=GUARD_S)
                cluster.start(name, more=[*files, f"--tls-ca={certs}/ca.crt", *more])
                cluster.wait_until_ready(name)
                client.counter("c").increment(timeout=GUARD_S)

        cluster.start(*NAMES)
        cluster.wait_until_ready(*NAMES)
        with quorate.blocking.connect(cluster.url(), session_timeout=GUARD_S) as plain:
            restart_each(plain, "--allow-plaintext")
            tls = quorate.Tls(certs / "ca.crt", certs / "alice.crt", certs / "alice.key")
            with quorate.blocking.connect(cluster.url(), tls=tls, session_timeout=GUARD_S) as secured:
                restart_each(secured)
                assert secured.counter("c").get(timeout=GUARD_S) == 4 * len(NAMES)
