"""``quorate machine upgrade``, and the queries that ask for it."""

from __future__ import annotations

import json
import shlex
import subprocess
import sys

import pytest

import quorate
import quorate.testing
from tests.helpers.devprocess import environment
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster

MODULE = """
import quorate

class Purse(quorate.StateMachine, version=1):
    rows = quorate.StateTable()

    @quorate.command
    def put(self, amount):
        self.rows["amount"] = amount

    @quorate.query
    def amount(self):
        return self.rows["amount"]

class Purse2(Purse, version=2):
    def from_1(self):
        self.rows["amount"] *= 100

class Jar(Purse, version=1):
    pass
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    folder = tmp_path_factory.mktemp("purses")
    (folder / "purses.py").write_text(MODULE)
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(folder)
        with quorate.testing.cluster(1, machines=["purses"]) as running:
            yield running


def run(cluster, line):
    command, env = [sys.executable, "-m", "quorate", *shlex.split(line)], environment(QUORATE_URL=cluster.url)
    return subprocess.run(command, env=env, capture_output=True, text=True, timeout=GUARD_S, check=False)


def test_the_command_in_a_querys_error_upgrades_each_state_machine_that_it_can(cluster):
    with cluster.blocking_client() as client:
        client.machine("a broken", kind="Purse").call("put", None)
        client.machine("jar", kind="Jar").call("put", 1)
        places = client, client.together("key")
        for place in places:
            place.machine("purse", kind="Purse").call("put", 5)
        with pytest.raises(quorate.UpgradeNeeded) as refused:
            client.machine("purse", kind="Purse:2").ask("amount")
        done = run(cluster, str(refused.value).split("`")[1].removeprefix("quorate "))
        assert done.returncode == 1
        assert "a broken" in done.stderr
        assert "jar" not in done.stderr + done.stdout
        assert [place.machine("purse", kind="Purse:2").ask("amount") for place in places] == [500, 500]
        assert [client.machine(name).version() for name in ("a broken", "jar", "none")] == [1, 1, 0]
        assert client.machine("purse", kind="Purse").upgrade() == 2
        client.machine("a broken").call("put", 1)
    assert run(cluster, "machine upgrade 'a broken' --kind Purse:2 -w simple").stdout == "a broken\t2\n"
    assert json.loads(run(cluster, "primitive info purse -w json").stdout)["version"] == 2


@pytest.mark.parametrize(
    ("words", "code"),
    [("typo --kind Purse:2", 3), ("--all --kind Typo:2", 3), ("--kind Purse:2", 2), ("typo --kind Purse", 2)],
)
def test_a_mistyped_upgrade_creates_nothing(cluster, words, code):
    assert run(cluster, f"machine upgrade {words}").returncode == code
    with cluster.blocking_client() as client:
        assert not client.machine("typo").exists()
