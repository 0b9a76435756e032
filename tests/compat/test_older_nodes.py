"""A node or cluster that is too old for its peers gets an error that says what to upgrade, and so do they."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from quorate.bench.harness.nodes.cluster import NAMES
from quorate.bench.harness.nodes.process import NodeProcess
from quorate.bench.harness.ports import PEER_PORTS
from quorate.primitives.levels import LEVEL, LEVEL_MIN
from tests.compat.former import RELEASES, VERSIONS
from tests.helpers.devprocess import CODE, free_port, quorate
from tests.helpers.nodeprocess import Cluster, a_cluster, refused
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.long("releases")]

TOO_OLD = "runs a release older than 1.3, which cannot work with release 2.0 or later: upgrade it"
LOW_LEVEL = (
    "is below feature level 16, which this release needs: run `quorate cluster upgrade` with release 1.3"
)


@pytest.fixture(params=[RELEASES[0], VERSIONS["1.2"]], ids=["first", "1.2"])
def old(request: pytest.FixtureRequest, releases: list[Path]) -> Path:
    """The first release, whose greeting has no feature levels, and the last one that is too old."""
    return releases[RELEASES.index(request.param)]


@contextmanager
def joining(cluster: Cluster, code: Path = CODE, log_level: str = "error") -> Iterator[NodeProcess]:
    """A new node n4 that asks n1 to admit it."""
    port = free_port(1)
    own = ["--name", "n4", "--data", str(cluster.data / "n4"), "--listen", f"127.0.0.1:{port}"]
    own += ["--peer", f"127.0.0.1:{port + PEER_PORTS}"]
    member = f"127.0.0.1:{cluster.port + PEER_PORTS}"
    node = NodeProcess([*own, "--join", member], cluster.data / "n4.log", code=code, log_level=log_level)
    try:
        yield node
    finally:
        node.end()


def start_all(cluster: Cluster, code: Path = CODE) -> None:
    cluster.start(*NAMES, code=code)
    cluster.wait_until_ready(*NAMES)


def stops(cluster: Cluster, name: str) -> str:
    """Waits until a node exits by itself with code 1, and returns its last line."""
    assert cluster.nodes[name].process.wait(timeout=GUARD_S) == 1
    node = cluster.nodes.pop(name)
    node.end()
    return node.said().splitlines()[-1]


def wait_for_log(cluster: Cluster, name: str, text: str) -> None:
    wait_until(lambda: text in cluster.nodes[name].said())


def assert_serves(cluster: Cluster, name: str, code: Path = CODE) -> None:
    done = quorate("lock", "run", "nightly", "--", "true", url=cluster.url(name), code=code)
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("name", ["n1", "n3"], ids=["dials", "is dialled"])
def test_an_old_initial_member_is_told_to_upgrade_and_then_the_cluster_forms(
    tmp_path: Path, old: Path, name: str
) -> None:
    with a_cluster(tmp_path, groups=1) as cluster:
        cluster.log_level = "warning"
        cluster.start("n2")
        cluster.start(name, code=old)
        assert f"{name} {TOO_OLD}" in stops(cluster, name)
        wait_for_log(cluster, "n2", f"{name} {TOO_OLD}")
        cluster.start("n1", "n3")
        cluster.wait_until_ready(*NAMES)
        assert cluster.status(name=name)["level"] == LEVEL


def test_an_old_node_that_dials_a_running_cluster_stops_and_the_members_serve(
    tmp_path: Path, old: Path
) -> None:
    with a_cluster(tmp_path, groups=1) as cluster:
        cluster.log_level = "warning"
        start_all(cluster)
        cluster.kill("n1")
        shutil.rmtree(tmp_path / "n1")
        cluster.start("n1", code=old)
        assert f"n1 {TOO_OLD}" in stops(cluster, "n1")
        wait_until(lambda: any(f"n1 {TOO_OLD}" in node.said() for node in cluster.nodes.values()))
        assert_serves(cluster, "n2")


def test_nodes_that_lack_the_level_of_a_cluster_cannot_join_it(
    tmp_path: Path, release_1_2: Path, last_release: Path
) -> None:
    with a_cluster(tmp_path, groups=1) as cluster:
        start_all(cluster)
        with joining(cluster, release_1_2) as node:
            assert f"n4 {TOO_OLD}" in refused(node)
        shutil.rmtree(tmp_path / "n4")
        (tmp_path / "n4.log").unlink()
        with joining(cluster, last_release) as node:
            assert f"does not know the cluster's level {LEVEL}: install the release" in refused(node)
        assert [node["name"] for node in cluster.status(name="n1")["nodes"]] == list(NAMES)


def test_a_new_node_neither_enters_nor_stops_an_old_cluster(tmp_path: Path, old: Path) -> None:
    with a_cluster(tmp_path, groups=1) as cluster:
        start_all(cluster, old)
        with joining(cluster) as node:
            assert TOO_OLD in refused(node)
        cluster.kill("n3")
        shutil.rmtree(tmp_path / "n3")
        cluster.start("n3")
        assert TOO_OLD in stops(cluster, "n3")
        assert_serves(cluster, "n1", old)


def test_a_new_node_cannot_join_a_cluster_whose_level_was_not_raised(
    tmp_path: Path, release_1_2: Path, last_release: Path
) -> None:
    with a_cluster(tmp_path, groups=1) as cluster:
        start_all(cluster, release_1_2)
        cluster.stop()
        start_all(cluster, last_release)
        with joining(cluster, log_level="warning") as node:
            wait_until(lambda: "Below feature level 16, first run `quorate cluster upgrade`" in node.said())
        done = quorate("status", "-w", "simple", url=cluster.url("n1"), code=last_release)
        assert (done.returncode, "n4" in done.stdout) == (0, False), done.stderr


def test_a_peer_that_believes_in_a_lower_level_stops_no_member(
    tmp_path: Path, release_1_2: Path, last_release: Path
) -> None:
    """A copy of n3 from before the level was raised stands for a node that lags behind in group 0."""
    with a_cluster(tmp_path, groups=1) as cluster:
        cluster.log_level = "warning"
        start_all(cluster, release_1_2)
        cluster.stop()
        shutil.copytree(tmp_path / "n3", tmp_path / "copy")
        start_all(cluster, last_release)
        wait_until(
            lambda: quorate("cluster", "upgrade", url=cluster.url(), code=last_release).returncode == 0
        )
        assert_serves(cluster, "n1", last_release)
        # Hashing makes each replica store what it has applied.
        assert quorate("status", "--hashes", url=cluster.url(), code=last_release).returncode == 0
        cluster.stop()
        shutil.rmtree(tmp_path / "n3")
        shutil.copytree(tmp_path / "copy", tmp_path / "n3")
        cluster.start("n1", "n2")
        cluster.wait_until_ready("n1", "n2")

        cluster.start("n3", code=last_release)
        for name in ("n1", "n2"):
            wait_for_log(cluster, name, f"the cluster of n3 {LOW_LEVEL}")
        cluster.kill("n3")

        shutil.rmtree(tmp_path / "n3")
        shutil.copytree(tmp_path / "copy", tmp_path / "n3")
        cluster.start("n3", code=release_1_2)
        assert f"n3 {TOO_OLD}" in stops(cluster, "n3")
        assert_serves(cluster, "n1")
        assert cluster.status(name="n1")["level"] == LEVEL_MIN


@pytest.mark.parametrize("older", [["n1"], ["n3"], ["n1", "n2"]], ids="+".join)
def test_initial_members_of_both_releases_form_a_cluster_with_equal_replicas(
    tmp_path: Path, last_release: Path, older: list[str]
) -> None:
    with a_cluster(tmp_path, groups=1) as cluster:
        for name in NAMES:
            cluster.start(name, code=last_release if name in older else CODE)
        cluster.wait_until_ready(*NAMES)
        status = cluster.status("--hashes", name="n3")
        assert (status["level"], status["hashes_missing"]) == (LEVEL_MIN, [])
        hashes = {(replica["group"], replica["hash"]) for replica in status["hashes"]}
        assert len(status["hashes"]) == 3 * len(hashes) == 6
