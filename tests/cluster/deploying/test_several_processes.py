"""``serve --processes``: a computer's nodes start, die, grow, shrink, leave and are recovered as one."""

import os
import shutil
import signal

import pytest
import trio

import quorate.blocking
from quorate.bench.harness.nodes.process import NodeProcess
from quorate.ops.cli import app
from quorate.router.wire.connection import encode_hello
from quorate.router.wire.frames import FrameKind, decode_control, encode_control
from tests.cluster.computers import NAMES, computers_of, even
from tests.helpers.devprocess import quorate as command
from tests.helpers.frame_stream import FrameStream
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster
slow = pytest.mark.long("scenarios")


def test_a_computer_restarts_a_dead_process_and_can_change_their_number(tmp_path):
    with computers_of(tmp_path, 1, 2) as computers:
        assert computers.add_to_all() == 1
        computers.wait_for(even([1], 2))
        os.kill(computers.pids(1)["n1+2"], signal.SIGKILL)
        wait_until(lambda: computers.readiness().startswith("[-] n1+2: it waits for"))
        assert computers.add_to_all() == 2
        wait_until(lambda: computers.readiness() == "ok\n")
        refused = computers.run("member", "remove", "n1+2")
        assert (refused.returncode, "fewer --processes" in refused.stderr) == (1, True)

        assert computers.running[1].end() == 0
        computers.start(1, 1).wait_until_ready()
        wait_until(lambda: not (tmp_path / "n1" / "+2").exists(), state=lambda: computers.said(1))
        computers.wait_for(even([1], 1))
        assert computers.add_to_all() == 3


@slow
@pytest.mark.parametrize("processes", [2, 3])
def test_a_computer_is_not_ready_until_a_process_without_its_directory_is_replaced(processes, tmp_path):
    with computers_of(tmp_path, 3, 3) as computers:
        computers.wait_for(even([1, 2, 3], 3))
        assert "running process of n1" in computers.run("member", "replace", "n1+3", "n2").stderr
        assert computers.running[1].end() == 0
        shutil.rmtree(tmp_path / "n1" / "+3")
        computers.start(1, processes)
        wait_until(lambda: "n1+2" in computers.pids(1))
        wait_until(lambda: "`quorate member replace n1+3`" in computers.readiness())
        assert "member replace n1+3" in computers.run("member", "remove", "n1+3").stderr
        assert computers.run("member", "replace", "n1+3").returncode == 0
        computers.wait_for({**even([1], processes), **even([2, 3], 3)})
        wait_until(lambda: computers.readiness() == "ok\n")


@slow
def test_a_single_process_is_not_ready_without_a_further_one_that_has_replicas(tmp_path):
    further, away = tmp_path / "n1" / "+2", tmp_path / "not mounted"
    with computers_of(tmp_path, 3, 2) as computers:
        computers.wait_for(even([1, 2, 3], 2))
        assert computers.running[1].end() == 0
        further.rename(away)
        computers.start(1, 1).wait_until_ready()
        assert "mount it and restart n1" in computers.readiness()
        away.rename(further)
        assert "mount it and restart n1" in computers.run("status").stdout
        assert computers.running[1].end() == 0
        computers.start(1, 1).wait_until_ready()
        computers.wait_for({**even([1], 1), **even([2, 3], 2)})
        wait_until(lambda: computers.readiness() == "ok\n")


@slow
def test_a_surplus_directory_is_deleted_only_if_it_has_no_data(tmp_path):
    data = tmp_path / "n1"
    with computers_of(tmp_path, 1, 2) as computers:
        computers.wait_for(even([1], 2))
        assert computers.add_to_all() == 1
        assert computers.running[1].end() == 0
        (data / "+2" / "admission").unlink()
        (data / "+3").mkdir()
        computers.start(1, 1)
        wait_until(lambda: "--processes 2" in computers.said(1) and not (data / "+3").exists())
        assert computers.running[1].end() == 0
        computers.start(1, 2).wait_until_ready()
        assert computers.add_to_all() == 2


@slow
def test_rebalance_returns_when_the_leaderships_have_moved(tmp_path):
    with computers_of(tmp_path, 3, 1) as computers, quorate.blocking.connect(computers.url) as client:

        def leaders():
            return sorted(one["leader"] for one in client.admin("groups")[1:])

        for _ in range(2):  # The second time, the nodes would pause for 20 s.
            assert computers.run("pause").returncode == 0
            for group in range(1, 7):
                assert computers.run("group", "move-leader", f"{group}", "n1").returncode == 0
            assert computers.run("resume").returncode == 0
            assert computers.run("rebalance").returncode == 0
            assert leaders() == [1, 1, 2, 2, 3, 3]


@slow
def test_the_only_copy_of_a_group_outlives_the_replacement_of_its_process(tmp_path):
    further, away = tmp_path / "n1" / "+2", tmp_path / "not mounted"
    with computers_of(tmp_path, 1, 2) as computers:
        computers.wait_for(even([1], 2))
        assert computers.add_to_all() == 1
        assert computers.running[1].end() == 0
        further.rename(away)
        computers.start(1, 2)
        wait_until(lambda: "--accept-loss" in computers.run("member", "replace", "n1+2").stderr)
        assert computers.run("member", "replace", "n1+2", "--accept-loss").returncode == 0
        wait_until((further / "admission").exists)
        assert computers.running[1].end() == 0

        shutil.rmtree(further)
        away.rename(further)
        computers.start(1, 2)
        wait_until(lambda: "may have the last copy" in computers.said(1), state=lambda: computers.said(1))
        assert computers.running[1].end() == 0
        assert computers.run("recover", str(tmp_path / "n1"), "--lock-wait=0", "--yes").returncode == 0
        computers.start(1, 2).wait_until_ready()
        assert computers.add_to_all() == 2


@slow
def test_a_new_computer_takes_a_name_only_once_no_group_needs_the_old_one(tmp_path):
    with computers_of(tmp_path, 3, 1) as computers:
        assert computers.add_to_all() == 1
        assert computers.running[3].end() == 0
        wait_until(lambda: not computers.run("member", "replace", "n3").returncode)
        old = computers.start(3, 1)
        old.wait_until_ready()
        assert computers.running[2].end() == 0
        wait_until(lambda: "n2 is not responding" in computers.run("status").stdout)
        new = computers.running[5] = NodeProcess(
            [
                "--name",
                "n3",
                "--data",
                str(tmp_path / "new"),
                "--listen",
                computers.address(3, 1),
                "--peer",
                computers.address(3, 101),
                "--join",
                computers.address(1, 100),
            ],
            tmp_path / "new.log",
            log_level="info",
        )
        wait_until(lambda: "no majority without the previous n3" in new.said(), state=new.said)
        assert computers.add_to_all() == 2
        computers.start(2, 1)
        new.wait_until_ready()
        computers.wait_for(even([1, 2, 3], 1))
        assert old.process.wait(GUARD_S) == 0
        assert computers.add_to_all() == 3


@slow
def test_a_process_that_is_wanted_again_while_it_leaves_joins_anew(tmp_path):
    with computers_of(tmp_path, 3, 2) as computers:
        computers.wait_for(even([1, 2, 3], 2))
        assert computers.run("pause").returncode == 0
        assert computers.running[2].end() == 0
        computers.start(2, 1).wait_until_ready()
        wait_until(lambda: "leaving" in computers.run("member", "ls").stdout)
        assert computers.running[2].end() == 0
        admission = tmp_path / "n2" / "+2" / "admission"
        computers.start(2, 2).wait_until_ready()
        assert computers.run("resume").returncode == 0
        wait_until(lambda: "n2+2 was removed" in computers.said(2))
        wait_until(lambda: "leaving" not in computers.run("member", "ls").stdout and admission.exists())
        computers.wait_for(even([1, 2, 3], 2))
        assert "belongs to another node" not in computers.said(2)


@slow
def test_watches_follow_their_groups_when_all_replicas_move_to_other_processes(tmp_path):
    with computers_of(tmp_path, 1, 1) as computers:
        assert computers.run("pause").returncode == 0
        assert computers.running[1].end() == 0
        computers.start(1, 3).wait_until_ready()
        with quorate.blocking.connect(computers.url) as client, client.map("m").watch() as events:
            client.map("m").put("before", 0)
            assert next(events).key == "before"
            assert computers.run("resume").returncode == 0
            computers.wait_for(even([1], 3))
            for number in range(24):
                client.map("m").put(f"{number}", number)
                assert next(events).value == number


async def keep_alive(address, sessions):
    """Sends a node one keepalive, and waits until each group has confirmed it."""
    host, port = address.split(":")
    leases = [[one["group"], one["number"]] for one in sessions]
    async with await trio.open_tcp_stream(host, int(port)) as stream:
        asked = encode_control(FrameKind.KEEPALIVE, [1, bytes.fromhex(sessions[0]["id"]), leases])
        await stream.send_all(encode_hello("test") + asked)
        frames, confirmed = FrameStream(stream), []
        while len(confirmed) < len(leases):
            kind, body = await frames.next()
            if kind == FrameKind.KEEPALIVE_REPLY:
                confirmed += decode_control(body)[0][1]


@slow
def test_each_process_finds_groups_that_are_not_led_where_they_are_preferred(tmp_path):
    with computers_of(tmp_path, 3, 2) as computers:
        computers.wait_for(even([1, 2, 3], 2))
        assert computers.run("pause").returncode == 0
        with quorate.blocking.connect(computers.url) as client:
            for name in NAMES:
                client.lock(name).acquire()
            for group in range(1, 7):
                found = client.admin("group", group)
                other = next(one["node"] for one in found["replicas"] if one["node"] != found["leader"])
                assert computers.run("group", "move-leader", f"{group}", f"{other}").returncode == 0
            sessions = [client.admin("sessions", group, 0)["sessions"][0] for group in range(1, 7)]
            trio.run(keep_alive, computers.address(2, 1), sessions)
        for offset in (0, 1):
            done = command("group", "ls", url=f"quorate://{computers.address(1, offset)}")
            assert done.returncode == 0, done.stderr


@slow
def test_status_names_the_remedy_for_a_lost_process_beside_a_single_one(tmp_path):
    with computers_of(tmp_path, 3, 2) as computers:
        computers.wait_for(even([1, 2, 3], 2))
        assert computers.running[3].end() == 0
        shutil.rmtree(tmp_path / "n3" / "+2")
        computers.start(3, 1).wait_until_ready()
        wait_until(lambda: "3 of 3 hosts and 5 of 6 nodes up" in computers.run("status").stdout)
        assert "`quorate member replace n3+2`" in computers.run("status").stdout
        assert computers.run("member", "replace", "n3+2").returncode == 0
        computers.wait_for({**even([1, 2], 2), **even([3], 1)})


@slow
def test_a_cluster_outlasts_each_whole_computer_and_replaces_and_removes_one(tmp_path):
    with computers_of(tmp_path, 3, 2) as computers:
        computers.wait_for(even([1, 2, 3], 2))
        assert "3 of 3 hosts and 6 of 6 nodes up" in computers.run("status").stdout
        for number in (1, 2):
            computers.kill(number)
            assert computers.add_to_all() == number
            assert f"- n{number} is not responding." in computers.run("status").stdout
            computers.start(number, 2).wait_until_ready()

        assert computers.running[3].end() == 0
        computers.start(3, 2, "--label", "zone=c").wait_until_ready()
        wait_until(lambda: "n1 and n2 have no zone" in computers.run("status").stdout)
        computers.kill(3)
        shutil.rmtree(tmp_path / "n3")
        flags = " --label zone=c --processes 2\n"
        wait_until(lambda: computers.run("member", "replace", "n3").stdout.endswith(flags))
        computers.start(3, 3, joins=True).wait_until_ready()
        computers.wait_for({**even([1, 2], 2), **even([3], 3)})

        assert computers.run("member", "remove", "n2").returncode == 0
        assert computers.running[2].process.wait(GUARD_S) == 0
        computers.wait_for({**even([1], 2), **even([3], 3)})
        assert computers.add_to_all() == 3


@slow
def test_recover_takes_the_groups_of_all_processes_of_a_surviving_computer(tmp_path):
    for name in ("n1", "disk"):
        (tmp_path / name).mkdir()
    (tmp_path / "n1" / "+2").symlink_to(tmp_path / "disk")
    with computers_of(tmp_path, 3, 2) as computers:
        computers.wait_for(even([1, 2, 3], 2))
        assert computers.add_to_all() == 1
        computers.wait_for(even([1, 2, 3], 2))
        for number in (1, 2, 3):
            computers.kill(number)
        assert "further process" in command("recover", str(tmp_path / "n1" / "+2"), "--yes").stderr
        for manifest in (tmp_path / "n3" / "+2" / "rocks").glob("MANIFEST*"):
            manifest.write_text("broken")
        also = command(
            "recover", str(tmp_path / "n1"), "--also", str(tmp_path / "n3"), "--lock-wait=0", "--yes"
        )
        assert "+2 is damaged; its file" in also.stderr
        (tmp_path / "disk").rename(tmp_path / "unmounted")
        assert "mount that disk" in command("recover", str(tmp_path / "n1"), "--yes").stderr
        (tmp_path / "unmounted").rename(tmp_path / "disk")
        done = command("recover", str(tmp_path / "n1"), "--lock-wait=0", "--yes")
        assert (done.returncode, "is lost" in done.stderr) == (0, False), done.stderr
        computers.start(1, 2).wait_until_ready()
        computers.wait_for(even([1], 2))
        assert computers.add_to_all() == 2
        assert (tmp_path / "disk" / "admission").exists()


@pytest.mark.parametrize(
    ("flags", "reason"),
    [
        (["--processes", "0"], "expected a number from 1 to 32, or auto"),
        (["--processes", "many"], "--processes many"),
        (["--processes", "2"], "--peer is missing"),
        (["--processes", "4", "--peer", "127.0.0.1:3"], "ports 1 to 4 for --listen, but --peer has 3"),
        (["--processes", "4", "--peer", "127.0.0.1:65534"], "choose a lower port"),
        (["--processes", "2", "--database", "postgresql://127.0.0.1:1/app"], "is for Raft nodes"),
    ],
)
def test_settings_from_which_no_further_nodes_follow_are_refused(flags, reason, tmp_path, capsys):
    assert app.run(["serve", "--name", "n1", "--data", str(tmp_path), "--listen", "127.0.0.1:1", *flags]) == 2
    assert reason in capsys.readouterr().err
