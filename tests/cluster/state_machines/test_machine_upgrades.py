"""``quorate machine upgrade``, and the queries that ask for it."""

from __future__ import annotations

import json
import shlex
import subprocess
import sys

import cbor2
import pytest

import quorate
import quorate.testing
from tests.helpers.devprocess import ROOT, environment
from tests.helpers.waiting import GUARD_S, wait_until
from tests.languages.api import SECRET, Api, Failed, proxy
from tests.languages.histories.programs import go, needs_go
from tests.languages.jvm import java, needs_java

pytestmark = pytest.mark.cluster

MODULE = """
import re, quorate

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

class Sieve(Purse, version=1):
    pass

class Sieve2(Sieve, version=2):
    def from_1(self):
        self.rows["converted"] = self.rows.get("converted", 0) + 1
        self.emit("converted", self.after(3600, self.put, 0))
        re.fullmatch("(a+)+b", "a" * self.rows["amount"])

    @quorate.query
    def conversions(self):
        return self.rows["converted"]
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    folder = tmp_path_factory.mktemp("purses")
    (folder / "purses.py").write_text(MODULE)
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(folder)
        with quorate.testing.cluster(3, groups=1, machines=["purses"]) as running:
            yield running


def run(cluster, line, path=""):
    command = [sys.executable, "-m", "quorate", *shlex.split(line)]
    env = environment(QUORATE_URL=cluster.url + path)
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


def test_a_query_upgrades_what_an_older_client_has_created_if_its_handle_says_so(cluster):
    with cluster.blocking_client(namespace="late") as client:
        client.machine("purse", kind="Purse").call("put", 5)
        purse = client.machine("purse", kind="Purse:2", auto_upgrade=True, read=quorate.Stale(60))
        wait_until(lambda: client.machine("purse", read=quorate.Stale(60)).version() == 1)
        assert purse.ask("amount") == 500
        with pytest.raises(quorate.QuorateError, match=r"KeyError in Purse2\.amount"):
            client.machine("none", kind="Purse:2", auto_upgrade=True).ask("amount")
        assert not client.machine("none").exists()
        with pytest.raises(ValueError, match="open the state machine with kind"):
            client.machine("purse", auto_upgrade=True)


def test_one_query_can_ask_for_the_upgrade_also_over_grpc(cluster):
    with cluster.blocking_client() as client, proxy(cluster.url) as process, Api(process.address) as api:
        for name in ("python", "grpc"):
            client.machine(name, kind="Purse").call("put", 5)
        purse, target = client.machine("python", kind="Purse:2"), {"name": "grpc", "kind": "Purse:2"}
        with pytest.raises(quorate.UpgradeNeeded):
            purse.ask("amount")
        with pytest.raises(Failed, match="machine upgrade"):
            api.call("Machine.Ask", target, query="amount")
        assert [client.machine(name).version() for name in ("python", "grpc")] == [1, 1]
        assert purse.ask("amount", auto_upgrade=True) == 500
        assert cbor2.loads(api.call("Machine.Ask", target, query="amount", auto_upgrade=True)) == 500


@pytest.mark.long("languages")
@pytest.mark.parametrize(
    "language", [pytest.param("go", marks=needs_go), pytest.param("java", marks=needs_java)]
)
def test_one_query_can_ask_for_the_upgrade_in_other_languages(cluster, language, tmp_path):
    programs, url = ROOT / "tests" / "languages" / "upgrading", f"{cluster.url}/{language}"
    command = go(programs / "main.go", tmp_path) if language == "go" else java(programs / "Upgrading.java")
    with cluster.blocking_client(namespace=language) as client, proxy(url) as process:
        client.machine("purse", kind="Purse").call("put", 5)
        env = environment(QUORATE_URL=url, QUORATE_PROXY=process.address, QUORATE_PROXY_SECRET=SECRET)
        assert subprocess.check_output(command, env=env, text=True, timeout=GUARD_S).split() == [
            "refused",
            "500",
        ]
        assert client.machine("purse").version() == 2


def test_a_slow_conversion_is_refused_and_its_state_machine_goes_on(cluster):
    with cluster.blocking_client(namespace="sieves", session_timeout=60) as client:
        for name, length in ("slow", 99), ("fast", 1):
            client.machine(name, kind="Sieve").call("put", length)
        done = run(cluster, "machine upgrade --all --kind Sieve:2 --timeout 60", "/sieves")
        assert done.returncode == 1
        assert "took too long in Sieve.from_1" in done.stderr
        with pytest.raises(quorate.QuorateError, match="took too long"):
            client.machine("slow", kind="Sieve:2").call("put", 2)
        assert client.machine("slow").version() == 1
        client.machine("slow").call("put", 1)
        client.machine("slow", kind="Sieve:2").call("put", 2)
        assert [client.machine(name).ask("conversions") for name in ("slow", "fast")] == [1, 1]
    # Only the leader has run the conversions, so it would differ if a failed one left anything behind.
    done = run(cluster, "status --hashes")
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize(
    ("words", "code"),
    [("typo --kind Purse:2", 3), ("--all --kind Typo:2", 3), ("--kind Purse:2", 2), ("typo --kind Purse", 2)],
)
def test_a_mistyped_upgrade_creates_nothing(cluster, words, code):
    assert run(cluster, f"machine upgrade {words}").returncode == code
    with cluster.blocking_client() as client:
        assert not client.machine("typo").exists()
