"""A Python client and a node of different releases either work together, or say what to upgrade."""

from __future__ import annotations

import subprocess
import sys

import pytest

from quorate import UpgradeNeeded, blocking
from quorate.primitives.levels import LEVEL_MIN
from tests.compat.former import LEVELS, RELEASES, get_name
from tests.compat.former_clients import a_node_of, take_release
from tests.compat.upgrading import change
from tests.helpers.devprocess import environment
from tests.helpers.devprocess import quorate as run_command
from tests.helpers.nodeprocess import a_cluster
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.long("releases")]

REMEDY = "upgrade all nodes to release 1.3, then run `quorate cluster upgrade` with release 1.3"
WITHOUT_JOINS = [release for release, level in LEVELS.items() if 1 < level < 8]
"""The releases whose clients follow a moved slot without JOIN. Those of the first one follow none."""
PROGRAM = """
import sys, trio, quorate

async def main():
    async with quorate.connect(sys.argv[1], session_timeout=2) as client:
        await client.map("entries").put("key", [1])
        async with client.lock("lock"):
            await trio.sleep(3)  # Only keepalives keep the lock for so long.
            print(await client.counter("runs").add(2), await client.map("entries").get("key"))

trio.run(main)
"""


def run_python(code, *arguments):
    env = environment(PYTHONPATH=str(code))
    command = [sys.executable, "-P", *arguments]
    return subprocess.run(command, env=env, capture_output=True, text=True, timeout=GUARD_S, check=False)


def assert_refused(url):
    with blocking.connect(url, call_timeout=GUARD_S) as client:
        for call in (client.counter("runs").increment, client.counter("runs").get, client.status):
            with pytest.raises(UpgradeNeeded, match=REMEDY):
                call()
    for command in (["status"], ["cluster", "upgrade"]):
        done = run_command(*command, url=url)
        assert done.returncode and REMEDY in " ".join(done.stderr.split()), done.stdout + done.stderr


@pytest.mark.parametrize("release", RELEASES, ids=get_name)
def test_an_older_client_works_or_is_told_to_upgrade(release, releases, quorate_url):
    done = run_python(releases[RELEASES.index(release)], "-c", PROGRAM, quorate_url)
    if release in WITHOUT_JOINS:
        assert done.returncode and "upgrade the client to release 1.3 or later" in done.stderr
        with blocking.connect(quorate_url) as client:
            assert not client.exists("entries")
    else:
        assert (done.returncode, done.stdout) == (0, "2 [1]\n"), done.stderr


@pytest.mark.parametrize("release", [one for one in RELEASES if LEVELS[one] < LEVEL_MIN], ids=get_name)
def test_todays_client_and_commands_name_the_remedy_at_an_older_node(release, releases, tmp_path):
    with a_node_of(releases[RELEASES.index(release)], tmp_path) as url:
        assert_refused(url)


def test_a_type_that_release_1_3_lacks_asks_for_an_upgrade(tmp_path):
    with a_node_of(take_release("1.3"), tmp_path) as url, blocking.connect(url) as client:
        limit = client.rate_limit("calls", rate=1, per=1)
        with pytest.raises(UpgradeNeeded, match="upgrade all nodes"):
            limit.try_acquire("key")


def test_the_remedy_works_for_a_cluster_of_1_3_at_a_lower_level(tmp_path):
    release_1_2, release_1_3 = take_release("1.2"), take_release("1.3")
    with a_cluster(tmp_path, groups=1) as cluster:
        for name in cluster.names:
            cluster.start(name, code=release_1_2)
        cluster.wait_until_ready(*cluster.names)
        for name in cluster.names:
            change(cluster, name, release_1_3)
        url = cluster.url(*cluster.names)
        assert_refused(url)
        upgrade = ["-m", "quorate", "cluster", "upgrade", "--url", url]
        wait_until(lambda: run_python(release_1_3, *upgrade).returncode == 0)
        with blocking.connect(url, call_timeout=GUARD_S) as client:
            assert client.counter("runs").increment() == 1
