"""``--ordering nopaxos`` on real processes: founding, kills, a replaced node, and to and from Raft."""

import json
import shutil
import subprocess
import sys

import pytest

import quorate.blocking
from quorate.ops.cli import app
from tests.cluster.computers import Computers, computers_of, even
from tests.helpers.devprocess import quorate as command
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster
slow = pytest.mark.long("scenarios")
NOPAXOS = ("--ordering", "nopaxos")


def ordering(computers):
    return json.loads(computers.run("status", "-w", "json").stdout)["ordering"]


@slow
def test_nothing_is_lost_when_each_node_is_killed_and_then_all_while_messages_are_lost(tmp_path, monkeypatch):
    monkeypatch.setenv("QUORATE_LOSE_PERCENT", "2")
    with computers_of(tmp_path, 3, 1, *NOPAXOS) as computers:
        assert "drops messages on purpose" in computers.said(1)
        with quorate.blocking.connect(computers.url, session_timeout=GUARD_S) as client:
            grant = client.lock("held").acquire()
            for number in (1, 2, 3):
                computers.kill(number)
                assert computers.add_to_all() == number
                computers.start(number, 1).wait_until_ready()
            for number in (1, 2, 3):
                computers.kill(number)
            for node in [computers.start(number, 1) for number in (1, 2, 3)]:
                node.wait_until_ready()
            assert computers.add_to_all() == 4
            grant.release()
        assert ordering(computers) == "nopaxos"
        assert computers.run("status", "--hashes").returncode == 0


@slow
def test_a_lost_node_is_replaced_and_its_successor_counts(tmp_path):
    with computers_of(tmp_path, 3, 1, *NOPAXOS) as computers:
        assert computers.add_to_all() == 1
        computers.kill(3)
        shutil.rmtree(tmp_path / "n3")
        wait_until(lambda: not computers.run("member", "replace", "n3").returncode)
        computers.start(3, 1, joins=True).wait_until_ready()
        computers.wait_for(even([1, 2, 3], 1))
        computers.kill(2)
        assert computers.add_to_all() == 2


@slow
def test_a_group_names_its_sequencer_and_gets_another_when_that_is_killed(tmp_path):
    with computers_of(tmp_path, 3, 1, *NOPAXOS) as computers:

        def show(group):
            return json.loads(computers.run("group", "show", f"{group}", "-w", "json").stdout)

        assert computers.add_to_all() == 1
        assert "sequencer" not in show(0)
        lost = show(1)["sequencer"]
        computers.kill(int(lost.removeprefix("n")))
        assert computers.add_to_all() == 2
        shown = show(1)
        assert {shown["leader"], shown["sequencer"], lost} == {"n1", "n2", "n3"}


@slow
def test_a_backup_is_restored_into_either_ordering(tmp_path):
    backup = tmp_path / "backup"
    for count, wanted in enumerate(("nopaxos", "raft", "nopaxos"), start=1):
        folder = tmp_path / f"{count}"
        folder.mkdir()
        if count > 1:
            flags = "--name", "n1", "--ordering", wanted
            done = command("snapshot", "restore", "--lock-wait=0", str(backup), str(folder / "n1"), *flags)
            assert done.returncode == 0, done.stderr
        with computers_of(folder, 1, 1, *NOPAXOS) as computers:
            assert (computers.add_to_all(), ordering(computers)) == (count, wanted)
            assert ("--ordering changes nothing" in computers.said(1)) == (wanted == "raft")
            backup = folder / "backup"
            assert computers.run("snapshot", "save", str(backup)).returncode == 0


@slow
def test_founders_that_ask_for_different_orderings_found_no_cluster(tmp_path):
    computers = Computers(tmp_path, 2)
    nodes = [computers.start(1, 1), computers.start(2, 1, *NOPAXOS)]
    try:
        reason = "n1 has --ordering raft, n2 has --ordering nopaxos"
        wait_until(lambda: any(node.process.poll() and reason in node.said() for node in nodes))
    finally:
        for node in nodes:
            node.end()


def test_a_database_has_no_ordering_to_choose(capsys):
    assert app.run(["serve", "--database", "postgresql://127.0.0.1:1/app", *NOPAXOS]) == 2
    assert "--ordering is for Raft nodes" in capsys.readouterr().err


def test_a_raft_node_loads_nothing_of_nopaxos(tmp_path):
    program = (
        "import sys, quorate.blocking\n"
        "with quorate.blocking.embedded(sys.argv[1]) as client:\n"
        "    print(client.counter('c').add(1), [name for name in sys.modules if 'nopaxos' in name])"
    )
    done = subprocess.run(
        [sys.executable, "-P", "-c", program, str(tmp_path / "data")],
        capture_output=True,
        text=True,
        check=True,
        timeout=GUARD_S,
    )
    assert done.stdout == "1 []\n"
