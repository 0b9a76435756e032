"""A cluster of the last release becomes one of today's node by node, and can go back at first."""

from __future__ import annotations

import random
from contextlib import ExitStack
from pathlib import Path

import pytest

from quorate.bench.harness.nodes.cluster import NAMES
from quorate.bench.harness.nodes.process import NodeProcess
from quorate.bench.holding import change_groups
from quorate.bench.verify.holding.holders import Holders
from quorate.primitives.levels import LEVEL, LEVEL_MIN
from tests.compat.upgrading import Counting, change, upgrade, use_every_handle
from tests.helpers.chance import SEED
from tests.helpers.devprocess import CODE, free_port, quorate
from tests.helpers.nodeprocess import Cluster, a_cluster, refused
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster


def change_under_load(cluster: Cluster, counting: Counting, *changes: tuple[str, Path]) -> None:
    """Changes nodes one after the other. The load makes progress before and after each change."""
    counting.wait_for_more()
    for name, code in changes:
        change(cluster, name, code)
        counting.wait_for_more()


def raise_level(cluster: Cluster, level: int = LEVEL, code: Path = CODE) -> None:
    # A busy node may be ready before the leader of group 0 has a connection to it.
    wait_until(lambda: "is not connected" not in upgrade(cluster, code)[1])
    assert upgrade(cluster, code) == (0, f"level {level}\n")


def count_equal_replicas(cluster: Cluster) -> int:
    """Asserts that the replicas of each of the three groups have one hash, and returns their number."""
    status = cluster.status("--hashes", name="n3")
    assert status["hashes_missing"] == []
    assert len({(replica["group"], replica["hash"]) for replica in status["hashes"]}) == 3
    return len(status["hashes"])


def wait_for_replicas(cluster: Cluster) -> None:
    wait_until(lambda: quorate("status", "--replicas", url=cluster.url()).returncode == 0)


def begin_on_1_2_and_raise_on_1_3(cluster: Cluster, old: Path, last: Path, *more: str) -> None:
    """Leaves a cluster at level 16 whose logs begin with entries of level 15."""
    cluster.start(*NAMES, code=old, more=more)
    cluster.wait_until_ready(*NAMES)
    use_every_handle("write", cluster.url("n1"), old)
    for name in NAMES:
        change(cluster, name, last)
    raise_level(cluster, LEVEL_MIN, last)
    # To hash its state, each replica applies and stores its log. The second turn follows the raise on all.
    for _ in range(2):
        count_equal_replicas(cluster)


def test_a_cluster_is_upgraded_under_load_and_can_go_back_until_its_level_is_raised(
    tmp_path: Path, last_release: Path
) -> None:
    with a_cluster(tmp_path, groups=2) as cluster:
        cluster.start(*NAMES, code=last_release)
        cluster.wait_until_ready(*NAMES)
        use_every_handle("write", cluster.url("n1"), last_release)
        counting = Counting(cluster.url())
        with counting.running():
            change_under_load(cluster, counting, *((name, CODE) for name in NAMES), ("n2", last_release))
            assert count_equal_replicas(cluster) == 9
            wait_until(lambda: "is not connected" not in upgrade(cluster)[1])
            code, text = upgrade(cluster)
            assert code == 1, text
            assert f"level {LEVEL}" in text or f"not {LEVEL}" in text  # The second is n2's own refusal.
            assert cluster.status(name="n1")["level"] == LEVEL_MIN
            change_under_load(cluster, counting, ("n2", CODE))
            raise_level(cluster)
            counting.wait_for_more()
        use_every_handle("read", cluster.url("n2"), last_release)
        assert count_equal_replicas(cluster) == 9

        assert cluster.nodes.pop("n3").end() == 0
        cluster.start("n3", code=last_release)
        assert f"level {LEVEL}" in refused(cluster.nodes.pop("n3"))


def test_an_empty_node_joins_a_cluster_from_1_2_once_no_member_runs_1_3(
    tmp_path: Path, release_1_2: Path, last_release: Path
) -> None:
    with a_cluster(tmp_path, groups=2) as cluster, ExitStack() as stack:
        begin_on_1_2_and_raise_on_1_3(cluster, release_1_2, last_release)
        counting, port = Counting(cluster.url()), free_port(1)
        with counting.running():
            change_under_load(cluster, counting, ("n1", CODE))
            members = f"127.0.0.1:{cluster.port + 100},127.0.0.1:{cluster.port + 102}"
            flags = f"--name n4 --listen 127.0.0.1:{port} --peer 127.0.0.1:{port + 100} --join {members}"
            joiner = NodeProcess(
                [*flags.split(), "--data", str(tmp_path / "n4")], tmp_path / "n4.log", log_level="warning"
            )
            stack.callback(joiner.end)
            # It hears this both from a member with today's release, and from one with 1.3.
            wait_until(lambda: joiner.said().count("runs release 1.3") >= 2)
            change_under_load(cluster, counting, ("n2", CODE), ("n3", CODE))
            joiner.wait_until_ready()
            done = quorate("cluster", "replicas", "4", url=cluster.url())
            assert done.returncode == 0, done.stderr
            wait_for_replicas(cluster)
        assert count_equal_replicas(cluster) == 12
        use_every_handle("read", f"quorate://127.0.0.1:{port}", CODE)


def test_a_new_replica_waits_for_a_snapshot_instead_of_applying_entries_from_1_2(
    tmp_path: Path, release_1_2: Path, last_release: Path
) -> None:
    with a_cluster(tmp_path, groups=2) as cluster:
        begin_on_1_2_and_raise_on_1_3(cluster, release_1_2, last_release, "--replicas", "1")
        # Two nodes with 1.3 would send each other old entries, and one could stop before it applies them.
        upgraded = ("n2", "n3")
        for name in upgraded:
            change(cluster, name, CODE)
        done = quorate("cluster", "replicas", "3", "--background", url=cluster.url())
        assert done.returncode == 0, done.stderr
        wait_until(lambda: any("only release 1.3 can" in cluster.nodes[name].said() for name in upgraded))
        change(cluster, "n1", CODE)
        wait_for_replicas(cluster)
        assert count_equal_replicas(cluster) == 9
        use_every_handle("read", cluster.url("n3"), CODE)


@pytest.mark.long("releases")
def test_clients_lose_nothing_while_groups_come_and_go_around_an_upgrade(
    tmp_path: Path, last_release: Path
) -> None:
    """Slots leave at the previous level, and return at the new one."""
    with a_cluster(tmp_path, groups=2) as cluster:
        cluster.start(*NAMES, code=last_release)
        cluster.wait_until_ready(*NAMES)
        holders = Holders(cluster.url(), clients=20, things=1000, names=10_000, session_timeout=GUARD_S)
        dice = random.Random(SEED)
        with holders.running():
            change_groups(cluster.url(), 0, dice)
            for name in NAMES:
                change(cluster, name, CODE)
            raise_level(cluster)
            for turn in range(1, 6):
                holders.check()
                change_groups(cluster.url(), turn, dice)
        count_equal_replicas(cluster)
