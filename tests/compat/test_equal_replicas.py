"""Replicas stay equal while a cluster is upgraded node by node and today's client uses everything."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from quorate import connect
from quorate.bench.harness.nodes.cluster import NAMES as NODES
from quorate.primitives.host.requests import NAMES, OPERATIONS
from quorate.primitives.levels import LEVEL_MIN
from tests.compat.every_operation import TYPES, EveryOperation
from tests.compat.former import LEVELS, RELEASES
from tests.compat.upgrading import change, upgrade
from tests.helpers.devprocess import CODE
from tests.helpers.nodeprocess import Cluster, a_cluster

pytestmark = [pytest.mark.cluster, pytest.mark.long("releases")]
GROUPS = 3


def check_replicas(cluster: Cluster, stage: str) -> None:
    """Compares the state of all replicas at one and the same entry."""
    status = cluster.status("--hashes", name="n1")
    assert not status["hashes_missing"], stage
    found: dict[int, set[tuple[int, str]]] = {}
    for row in status["hashes"]:
        found.setdefault(row["group"], set()).add((row["rows"], row["hash"]))
    assert len(status["hashes"]) == len(NODES) * (GROUPS + 1)
    differing = [group for group, hashes in found.items() if len(hashes) > 1]
    assert not differing, f"{stage}: the replicas of groups {differing} differ"


async def use_while(cluster: Cluster, seed: int, name: str) -> None:
    """Upgrades a node while a client uses everything, and uses everything once more."""
    async with connect(cluster.url()) as client:
        is_done = trio.Event()

        async def restart() -> None:
            await trio.to_thread.run_sync(change, cluster, name, CODE)
            is_done.set()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(restart)
            while not is_done.is_set():
                await EveryOperation(client, seed).use()
                seed += 1
        await EveryOperation(client, seed).use()


async def use(cluster: Cluster, seed: int) -> EveryOperation:
    async with connect(cluster.url()) as client:
        used = EveryOperation(client, seed)
        await used.use()
        return used


@pytest.mark.parametrize("release", [release for release in RELEASES if LEVELS[release] >= LEVEL_MIN])
def test_replicas_stay_equal_through_an_upgrade_whatever_is_used(
    tmp_path: Path, releases: list[Path], release: str
) -> None:
    with a_cluster(tmp_path, groups=GROUPS) as cluster:
        cluster.start(*NODES, code=releases[RELEASES.index(release)])
        cluster.wait_until_ready(*NODES)
        trio.run(use, cluster, 0)
        check_replicas(cluster, f"all nodes run {release}")
        for at, name in enumerate(NODES, start=1):
            trio.run(use_while, cluster, 100 * at, name)
            check_replicas(cluster, f"{name} is upgraded from {release}")
        assert upgrade(cluster)[0] == 0
        used = trio.run(use, cluster, 1000)
        check_replicas(cluster, "the cluster's level is raised")
    every = {f"{NAMES[type_]} {one.name}" for type_ in TYPES for one in OPERATIONS[type_].commands.values()}
    refused = {name: used.errors.get(name) for name in every - used.executed}
    assert not refused, "tests/compat/any_arguments.py makes nothing that these operations take"
