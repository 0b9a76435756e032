"""A cluster of a former release becomes one of today's node by node, and can go back at first."""

from __future__ import annotations

import random
from pathlib import Path

import pytest

from quorate import blocking
from quorate.bench.harness.nodes.cluster import NAMES
from quorate.bench.harness.nodes.process import NodeProcess
from quorate.bench.holding import change_groups
from quorate.bench.verify.holding.holders import Holders
from quorate.primitives.errors import UpgradeNeeded
from quorate.primitives.levels import LEVEL, LEVEL_MIN
from tests.compat.former import BELOW_LEVEL, RELEASES
from tests.compat.upgrading import Counting, change, upgrade, use_every_handle
from tests.helpers.chance import SEED
from tests.helpers.devprocess import CODE
from tests.helpers.nodeprocess import Cluster, a_cluster, refused
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster
LATEST = list(dict.fromkeys((RELEASES[-1], BELOW_LEVEL[-1])))
"""The last release. While that has today's level, also the last one whose upgrade raises the level."""


def change_under_load(cluster: Cluster, counting: Counting, *changes: tuple[str, Path]) -> None:
    """Changes nodes one after the other. The load makes progress before and after each change."""
    counting.wait_for_more()
    for name, code in changes:
        change(cluster, name, code)
        counting.wait_for_more()


@pytest.mark.parametrize("release", LATEST)
def test_a_cluster_of_the_last_release_is_upgraded_node_by_node_under_load(
    tmp_path: Path, releases: list[Path], release: str
) -> None:
    last = releases[RELEASES.index(release)]
    with a_cluster(tmp_path, groups=2) as cluster:
        cluster.start(*NAMES, code=last)
        cluster.wait_until_ready(*NAMES)
        use_every_handle("write", cluster.url("n1"), last)
        counting = Counting(cluster.url())
        with counting.running():
            change_under_load(cluster, counting, *((name, CODE) for name in NAMES))
            assert upgrade(cluster) == (0, f"level {LEVEL}\n")
            counting.wait_for_more()
        use_every_handle("read", cluster.url("n2"), last)
        status = cluster.status("--hashes", name="n3")
        assert status["hashes_missing"] == []
        assert len({(replica["group"], replica["hash"]) for replica in status["hashes"]}) == 3


@pytest.mark.long("releases")
@pytest.mark.parametrize("release", LATEST)
def test_clients_lose_nothing_while_groups_come_and_go_around_an_upgrade(
    tmp_path: Path, releases: list[Path], release: str
) -> None:
    """Slots leave at the former level, and return at the new one."""
    with a_cluster(tmp_path, groups=2) as cluster:
        cluster.start(*NAMES, code=releases[RELEASES.index(release)])
        cluster.wait_until_ready(*NAMES)
        holders = Holders(cluster.url(), clients=20, things=1000, names=10_000, session_timeout=GUARD_S)
        dice = random.Random(SEED)
        with holders.running():
            change_groups(cluster.url(), 0, dice)
            for name in NAMES:
                change(cluster, name, CODE)
            # A busy node may be ready before the leader of group 0 has a connection to it.
            wait_until(lambda: "is not connected" not in upgrade(cluster)[1])
            assert upgrade(cluster) == (0, f"level {LEVEL}\n")
            for turn in range(1, 6):
                holders.check()
                change_groups(cluster.url(), turn, dice)
        status = cluster.status("--hashes", name="n3")
        assert len({(replica["group"], replica["hash"]) for replica in status["hashes"]}) == 3


@pytest.mark.long("releases")
def test_a_cluster_is_upgraded_under_load_and_can_go_back_until_its_level_is_raised(
    tmp_path: Path, releases: list[Path]
) -> None:
    older = releases[: len(BELOW_LEVEL)]
    first, last = older[0], older[-1]
    with a_cluster(tmp_path, groups=2) as cluster:
        cluster.start(*NAMES, code=first)
        cluster.wait_until_ready(*NAMES)
        use_every_handle("write", cluster.url("n1"), first)
        counting = Counting(cluster.url())
        with counting.running():
            back = ("n2", last)
            change_under_load(cluster, counting, ("n1", CODE), ("n2", CODE), back, ("n3", CODE))
            code, text = upgrade(cluster)
            refusals = ("n2 runs a release that does not know", "a node runs an older release")  # n2's own
            assert code == 1, text
            assert any(one in text for one in refusals), text
            assert cluster.status(name="n1")["level"] == LEVEL_MIN
            change_under_load(cluster, counting, ("n2", CODE))
            with blocking.connect(cluster.url()) as client:
                semaphore = client.semaphore("later", permits=1)
                with pytest.raises(UpgradeNeeded, match="quorate cluster upgrade"):
                    semaphore.acquire()
                with pytest.raises(UpgradeNeeded, match="quorate cluster upgrade"):
                    client.etcd().put("a", "")
                assert upgrade(cluster) == (0, f"level {LEVEL}\n")
                semaphore.acquire(timeout=GUARD_S)
                assert client.etcd().put("a", "", timeout=GUARD_S) == 2
            counting.wait_for_more()
        use_every_handle("read", cluster.url("n2"), first)
        assert cluster.status("--hashes", name="n3")["hashes_missing"] == []

        assert cluster.nodes.pop("n3").end() == 0
        for release in older:
            cluster.start("n3", code=release)
            reason = refused(cluster.nodes.pop("n3"))
            assert "format" in reason or f"level {LEVEL}" in reason
        joiner = NodeProcess(
            [
                "--name",
                "n4",
                "--data",
                str(tmp_path / "n4"),
                "--listen",
                f"127.0.0.1:{cluster.port + 3}",
                "--peer",
                f"127.0.0.1:{cluster.port + 103}",
                "--join",
                f"127.0.0.1:{cluster.port + 100}",
            ],
            tmp_path / "n4.err",
        )
        try:
            joiner.wait_until_ready()
        finally:
            joiner.end()
