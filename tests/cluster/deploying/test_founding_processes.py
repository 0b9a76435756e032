"""Founding by real processes that are killed, start late, freeze or get invalid input."""

from __future__ import annotations

import random
import socket
import time
from pathlib import Path
from typing import Any

import pytest

from quorate import blocking
from quorate.bench.harness.nodes.cluster import NAMES, PEER_PORTS
from quorate.testing import Cluster
from tests.helpers.devprocess import quorate
from tests.helpers.nodeprocess import a_cluster
from tests.helpers.waiting import wait_until

pytestmark = pytest.mark.cluster


@pytest.mark.long("faults")
@pytest.mark.parametrize("seed", range(2))
def test_nodes_killed_at_any_moment_of_founding_found_one_cluster(tmp_path: Path, seed: int) -> None:
    dice = random.Random(seed)
    with a_cluster(tmp_path, groups=3) as cluster:
        for name in dice.sample(NAMES, 3):
            cluster.start(name)
            time.sleep(dice.random() * 0.2)
        for _ in range(4):
            # A process takes some 0.3 s to its first words and 0.05 s to found.
            time.sleep(0.2 + dice.random() * 0.4)
            name = dice.choice(NAMES)
            cluster.kill(name)
            cluster.start(name)
        cluster.wait_until_ready(*NAMES)
        assert len({cluster.status(name=name)["cluster"] for name in NAMES}) == 1


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@pytest.mark.long("faults")
def test_a_node_that_starts_late_completes_the_founding(tmp_path: Path) -> None:
    with a_cluster(tmp_path, groups=3) as cluster:
        cluster.start("n3")
        cluster.start("n1")
        wait_until(lambda: all(listens(cluster.port + PEER_PORTS + at) for at in (0, 2)))
        refused = quorate("status", "--timeout", "1s", url=cluster.url("n1"))
        assert refused.returncode == 5
        cluster.start("n2")
        cluster.wait_until_ready(*NAMES)


def test_a_founder_that_was_down_joins_again(
    quorate_cluster: Cluster, quorate_client: blocking.Client, quorate_namespace: str
) -> None:
    node = quorate_cluster.nodes[1]
    node.kill()
    assert quorate_client.counter("down").add(5) == 5
    node.start().wait()
    with blocking.connect(node.url, namespace=quorate_namespace) as client:
        assert client.counter("down").get() == 5


def test_a_frozen_node_is_disconnected_and_joins_again(quorate_cluster: Cluster) -> None:
    first, _, frozen = quorate_cluster.nodes
    frozen.freeze()
    with blocking.connect(first.url) as client:
        wait_until(lambda: connected(client) == {"n1", "n2"})
        assert client.counter("still").increment() == 1
        frozen.thaw()
        wait_until(lambda: connected(client) == {"n1", "n2", "n3"})


def connected(client: blocking.Client) -> set[str]:
    """The nodes that this one sees."""
    return {node["name"] for node in client.status()["nodes"] if node["connected"]}


def test_invalid_input_on_its_ports_does_not_disturb_a_cluster(
    quorate_cluster: Cluster, quorate_client: blocking.Client
) -> None:
    dice = random.Random(5)
    # A node that has returned gets its preferred leaderships back after some seconds.
    quorate_client.admin("pause", False)
    try:
        wait_until(
            lambda: len({one["leader"] for one in groups_of(quorate_client) if one["group"]} - {None}) == 3
        )
    finally:
        quorate_client.admin("pause", True)
    wait_until(lambda: all(group["leader"] for group in groups_of(quorate_client)))
    before = terms(groups_of(quorate_client))
    for node in quorate_cluster.nodes:
        for text in (node.peer_address, node.address):
            host, port = text.split(":")
            address = host, int(port)
            for _ in range(50):
                with socket.create_connection(address) as one:
                    one.sendall(dice.randbytes(dice.randrange(1, 200)))
            idle = [socket.create_connection(address) for _ in range(50)]
            for one in idle:
                one.close()
    assert quorate_client.counter("garbage").increment() == 1
    assert terms(groups_of(quorate_client)) == before


def groups_of(client: blocking.Client) -> list[dict[str, Any]]:
    """The status of a node's groups."""
    groups = client.status()["groups"]
    assert isinstance(groups, list)
    return groups


def terms(groups: list[dict[str, Any]]) -> list[int]:
    """The term of each group. A new term would mean that a leader was replaced."""
    return [group["term"] for group in groups]
