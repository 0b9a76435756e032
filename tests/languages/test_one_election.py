"""The election examples of all languages work together."""

from __future__ import annotations

import subprocess
import sys
import time
from contextlib import ExitStack

import pytest

from quorate.testing import cluster
from tests.helpers.devprocess import ROOT, environment
from tests.helpers.waiting import GUARD_S
from tests.languages.histories.programs import go, launcher, needs_go
from tests.languages.jvm import java, needs_java

pytestmark = [pytest.mark.cluster, pytest.mark.long("languages"), needs_go, needs_java]
EXAMPLES = ROOT / "examples"


def announced(election, alive, folder):
    """Waits until exactly these processes stand, and the leader has said that it leads."""
    deadline = time.monotonic() + 2 * GUARD_S
    while True:
        now = election.leadership()
        if now.leader and {one.data for one in (now.leader, *now.candidates)} == alive.keys():
            said = f"{now.leader.data}: term {now.term}\nElected leader!\n"
            if any(said in file.read_text() for file in folder.glob("*.out")):
                return now
        assert not [one.args for one in alive.values() if one.poll() is not None]
        assert time.monotonic() < deadline, now
        time.sleep(0.05)


def test_python_go_and_java_stand_in_one_election_and_succeed_a_killed_leader(tmp_path):
    commands = {
        "python": [sys.executable, EXAMPLES / "leader_election.py"],
        "go": go(EXAMPLES / "go/election/main.go", tmp_path),
        "java": java(EXAMPLES / "java/src/main/java/LeaderElection.java"),
    }
    env = environment(QUORATE_PROGRAM=str(launcher(tmp_path)), QUORATE_PROXY="")
    with cluster(nodes=1) as nodes, nodes.blocking_client() as client, ExitStack() as stack:
        alive, term = {}, 0
        for language, command in commands.items():
            with (tmp_path / f"{language}.out").open("w") as output:
                process = subprocess.Popen([*command, "--url", nodes.url], stdout=output, env=env)
            alive[f"pid {process.pid}"] = stack.enter_context(process)
            stack.callback(process.kill)
        while alive:
            now = announced(client.election("example"), alive, tmp_path)
            assert now.term > term
            term = now.term
            alive.pop(now.leader.data).kill()
