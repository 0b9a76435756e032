"""``quorate dev``: its output, its child processes, and its cleanup."""

from __future__ import annotations

import json
import os
import shutil
import signal
import socket
import subprocess
import time
from pathlib import Path

import pytest

from tests.helpers.devprocess import COMMAND, Dev, environment, free_port, gone, quorate
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster


def wait_for_leaders(dev: Dev, count: int) -> None:
    """Waits until so many nodes lead all groups of data. The first elections may give them to others."""

    def leaders() -> set[str]:
        groups = json.loads(quorate("group", "ls", "-w", "json", url=dev.url).stdout)
        return {one["leader"] for one in groups if one["group"]}

    wait_until(lambda: len(leaders()) == count, state=leaders)


def test_three_nodes_serve_and_an_interrupt_leaves_nothing() -> None:
    with Dev(nodes=3, groups=16) as dev:
        node = dev.wait_for(r"node: n1 pid=\d+ client=127.0.0.1:(\d+) peer=127.0.0.1:(\d+) data=(\S+)")
        assert (int(node[1]), int(node[2])) == (dev.port, dev.port + 100)
        assert dev.wait_for("ready: (.*)")[1] == dev.url
        assert sorted(dev.pids) == ["n1", "n2", "n3"]
        directory = Path(node[3]).parent
        assert directory.is_dir()
        wait_for_leaders(dev, 1)
        assert dev.wait_for("data: (.*) .deleted when the cluster stops")[1] == str(directory)
        command = dev.wait_for("  (.* counter add visits)$")[1]
        assert subprocess.check_output(command, shell=True, cwd="/", text=True, env=environment()) == "1\n"
        assert dev.stop(signal.SIGINT) == 130
    assert dev.errors == []
    assert all(gone(pid) for pid in dev.pids.values())
    assert not directory.exists()


@pytest.mark.long("scenarios")
def test_its_last_line_adds_a_node_which_returns_with_the_others(tmp_path: Path) -> None:
    data = ("--data", str(tmp_path / "data"))
    with Dev(*data, nodes=1, groups=2) as dev:
        command = dev.wait_for("  (.* serve --name n2 .*)$")[1]
        added = subprocess.Popen(
            f"exec {command} --until-eof --log-level error",
            shell=True,
            cwd="/",
            env=environment(),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        with added:
            assert added.stdout is not None
            assert added.stdout.readline() == f"ready: 127.0.0.1:{dev.port + 1}\n"
            assert quorate("counter", "add", "c", url=dev.url).returncode == 0
            added.terminate()
        port = dev.port
    with Dev(*data, nodes=1, groups=2, port=port) as dev:
        dev.wait_until_ready()
        assert sorted(dev.pids) == ["n1", "n2"]
        assert quorate("counter", "get", "c", url=f"quorate://127.0.0.1:{port + 1}").stdout == "1\n"
        assert " serve --name n3 " in dev.wait_for("  .* serve .*")[0]
        assert quorate("member", "remove", "n2", url=dev.url).returncode == 0
        wait_until(lambda: gone(dev.pids["n2"]))
        assert quorate("counter", "get", "c", url=dev.url).stdout == "1\n"
    removed, ended = dev.errors
    assert removed == "quorate: n2 was removed from the cluster"
    assert ended.endswith("exited with code 0")


@pytest.mark.long("scenarios")
def test_leaders_are_spread_if_asked() -> None:
    with Dev("--leaders", "spread", nodes=3, groups=6) as dev:
        dev.wait_until_ready()
        wait_for_leaders(dev, 3)
        assert dev.stop(signal.SIGTERM) == 0
    assert dev.errors == []


@pytest.mark.long("faults")
def test_a_node_that_is_killed_is_reported_and_started_again() -> None:
    with Dev(nodes=3) as dev:
        dev.wait_until_ready()
        first = dev.pids["n2"]
        killed_at = time.monotonic()
        dev.kill("n2")
        dev.wait_for("node: n2 ")
        assert time.monotonic() - killed_at >= 1.9
        assert dev.pids["n2"] != first
        assert quorate("counter", "add", "c", url=dev.url).stdout == "1\n"
        assert dev.stop(signal.SIGTERM) == 0
    assert dev.errors == [f"quorate: n2 (pid {first}) was killed by SIGKILL; starting it again in 2 s"]


def test_nodes_end_with_dev_even_if_it_is_killed() -> None:
    with Dev(nodes=3) as dev:
        directory = Path(dev.wait_for(r"node: n1 .* data=(\S+)")[1]).parent
        dev.wait_until_ready()
        dev.process.kill()
        wait_until(lambda: all(gone(pid) for pid in dev.pids.values()))
    assert directory.name.startswith("quorate-")
    shutil.rmtree(directory)


def test_a_port_that_is_taken_is_one_line_and_code_1() -> None:
    port = free_port(1)
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", port))
        taken.listen()
        dev = Dev(port=port)
        assert dev.process.wait(timeout=GUARD_S) == 1
        dev.stop()
    hint = "address already in use; choose another port with --port"
    assert dev.errors == [f"quorate: 127.0.0.1:{port}: {hint}"]


@pytest.mark.long("faults")
def test_dev_restarts_nodes_under_nohup_with_a_full_disk() -> None:
    port = free_port(1)
    command = ["nohup", *COMMAND, "dev", "--nodes", "1", "--groups", "1", "--port", str(port)]
    with open("/dev/full", "w") as full:
        process = subprocess.Popen(command, stdout=full, stderr=full, env=environment())
    try:
        add = ("counter", "add", "c", "--wait", f"{GUARD_S}s")
        assert quorate(*add, url=f"quorate://127.0.0.1:{port}").stdout == "1\n"
        process.send_signal(signal.SIGHUP)
        node = int(subprocess.check_output(["ps", "-o", "pid=", "--ppid", str(process.pid)]))
        os.kill(node, signal.SIGKILL)
        wait_until(lambda: gone(node))
        assert quorate(*add, url=f"quorate://127.0.0.1:{port}").stdout == "2\n"
        process.terminate()
        assert process.wait(timeout=GUARD_S) == 0
    finally:
        process.kill()
        process.wait()
