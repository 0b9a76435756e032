"""Servers of peers: their command lines and files, and processes that start, fail to, and stop."""

from __future__ import annotations

import os
import signal
import sys
import time
from pathlib import Path

import pytest

from quorate.bench.harness.etcd import command as etcd_command
from quorate.bench.harness.servers import Servers, make_directory
from quorate.bench.load.peers import installing
from quorate.bench.load.peers.nats_server import format_configuration as nats_configuration
from quorate.bench.load.peers.pipeline_server import command as pipeline_command
from quorate.bench.load.peers.pysyncobj_server import Periods
from quorate.bench.load.peers.pysyncobj_server import command as pysyncobj_command
from quorate.bench.load.peers.zookeeper_server import configuration as zookeeper_configuration
from tests.helpers.waiting import wait_until

pytestmark = pytest.mark.long("laboratory")
SLEEPER = [sys.executable, "-c", "import time; time.sleep(60)"]
DEAF = [
    sys.executable,
    "-c",
    (
        "import signal, time; signal.signal(signal.SIGTERM, signal.SIG_IGN); print('deaf', flush=True); "
        "time.sleep(60)"
    ),
]


def option(command: list[str], name: str) -> str:
    return command[command.index(name) + 1]


def test_etcd_nodes_know_each_other_and_listen_on_loopback_alone(tmp_path: Path) -> None:
    names = ["n1", "n2", "n3"]
    command = etcd_command(names, [1, 2, 3], [4, 5, 6], 1, tmp_path)
    assert option(command, "--name") == "n2"
    cluster = "n1=http://127.0.0.1:4,n2=http://127.0.0.1:5,n3=http://127.0.0.1:6"
    assert option(command, "--initial-cluster") == cluster
    assert option(command, "--listen-client-urls") == "http://127.0.0.1:2"
    assert option(command, "--listen-peer-urls") == "http://127.0.0.1:5"
    assert option(command, "--data-dir") == str(tmp_path)
    assert not any("no-fsync" in word for word in command)


def test_zookeeper_of_three_has_a_quorum_and_its_log_in_a_directory_of_its_own(tmp_path: Path) -> None:
    lines = zookeeper_configuration(tmp_path, 1, [4, 5, 6], [7, 8, 9]).splitlines()
    assert "server.2=127.0.0.1:5:8" in lines
    assert f"dataLogDir={tmp_path}/log" in lines
    assert f"dataDir={tmp_path}/snapshots" in lines
    assert not any("forceSync" in line for line in lines)


def test_zookeeper_of_one_runs_without_a_quorum(tmp_path: Path) -> None:
    assert "server." not in zookeeper_configuration(tmp_path, 1, [4], [7])


def test_nats_of_three_is_a_cluster_and_of_one_is_not(tmp_path: Path) -> None:
    assert "nats-route://127.0.0.1:6" in nats_configuration("n1", tmp_path, (1, 2, 4), [4, 5, 6])
    assert "cluster" not in nats_configuration("n1", tmp_path, (1, 2, 4), [4])
    for syncs in (False, True):
        assert (
            "sync_interval: always" in nats_configuration("n1", tmp_path, (1, 2, 4), [4], syncs=syncs)
        ) == syncs


def test_a_pysyncobj_node_knows_all_others(tmp_path: Path) -> None:
    command = pysyncobj_command(tmp_path, [4, 5, 6], 7, 1, Periods(0.002, 0.003))
    assert option(command, "--own") == "127.0.0.1:5"
    assert option(command, "--others") == "127.0.0.1:4,127.0.0.1:6"
    assert option(command, "--tick-seconds") == "0.002"
    assert option(command, "--append-seconds") == "0.003"


def test_only_the_pipelines_leader_has_followers(tmp_path: Path) -> None:
    assert "--followers" not in pipeline_command(tmp_path, 5)
    assert option(pipeline_command(tmp_path, 5, [6, 7]), "--followers") == "6,7"


def test_the_error_has_the_output_of_a_server_that_ended(tmp_path: Path) -> None:
    servers = Servers(tmp_path)
    servers.start("n1", SLEEPER)
    servers.start("n2", [sys.executable, "-c", "print('the port is taken'); raise SystemExit(3)"])
    survivor = servers.pids[0]
    with pytest.raises(
        RuntimeError, match=r"(?s)n2 exited with code 3 instead of serving.*the port is taken"
    ):
        servers.wait(lambda: False)
    with pytest.raises(ProcessLookupError):
        os.kill(survivor, 0)


def test_servers_that_do_not_serve_in_time_are_stopped(tmp_path: Path) -> None:
    servers = Servers(tmp_path)
    servers.start("n1", SLEEPER)
    with pytest.raises(RuntimeError, match=r"not all of n1 served within 0 s"):
        servers.wait(lambda: False, seconds=0.2)
    with pytest.raises(ProcessLookupError):
        os.kill(servers.pids[0], 0)


def test_the_wait_goes_on_while_a_server_refuses_connections(tmp_path: Path) -> None:
    servers = Servers(tmp_path)
    servers.start("n1", SLEEPER)
    answers = iter([ConnectionRefusedError(), None])

    def is_ready() -> bool:
        if (error := next(answers)) is not None:
            raise error
        return True

    servers.wait(is_ready)
    servers.stop()
    servers.stop()
    with pytest.raises(ProcessLookupError):
        os.kill(servers.pids[0], 0)


def test_only_killed_servers_are_restarted(tmp_path: Path) -> None:
    servers = Servers(tmp_path)
    servers.start("n1", SLEEPER)
    servers.start("n2", SLEEPER)
    servers.keep()
    killed, ended = servers.pids
    os.kill(killed, signal.SIGKILL)
    os.kill(ended, signal.SIGTERM)
    wait_until(lambda: servers.pids[0] != killed)
    wait_until(lambda: not Path(f"/proc/{ended}").exists())
    again = servers.pids[0]
    assert Path(f"/proc/{again}").exists()
    assert servers.pids[1] == ended
    servers.stop()
    wait_until(lambda: not Path(f"/proc/{again}").exists())
    assert servers.pids[0] == again


def test_no_server_is_restarted_after_the_stop(tmp_path: Path) -> None:
    servers = Servers(tmp_path, stop_seconds=0.5)
    servers.start("n1", DEAF)
    servers.wait(lambda: "\ndeaf" in (tmp_path / "n1.log").read_text())
    servers.keep()
    servers.stop()
    (pid,) = servers.pids
    time.sleep(0.2)
    assert servers.pids == [pid]
    assert not Path(f"/proc/{pid}").exists()


def test_an_interrupt_while_servers_end_leaves_none(tmp_path: Path) -> None:
    servers = Servers(tmp_path, stop_seconds=60)
    for name in ("n1", "n2"):
        servers.start(name, DEAF)
    servers.wait(lambda: all("\ndeaf" in (tmp_path / f"{name}.log").read_text() for name in ("n1", "n2")))
    inherited = signal.signal(signal.SIGALRM, signal.default_int_handler)
    signal.setitimer(signal.ITIMER_REAL, 0.3)
    try:
        with pytest.raises(KeyboardInterrupt):
            servers.stop()
    finally:
        signal.signal(signal.SIGALRM, inherited)
    assert not any(Path(f"/proc/{pid}").exists() for pid in servers.pids)


def test_the_target_begins_with_the_current_leader(tmp_path: Path) -> None:
    leading = "b"

    def leads(address: str) -> bool:
        if address == "c":
            raise ConnectionRefusedError
        return address == leading

    servers = Servers(tmp_path, leads)
    for name in ("n1", "n2", "n3"):
        servers.start(name, SLEEPER)
    servers.addresses = ["a", "b", "c"]
    one, two, three = servers.pids
    assert servers.placed() == [("b", two), ("a", one), ("c", three)]
    leading = "a"
    assert servers.target == "a,b,c"
    servers.stop()


def test_a_missing_program_is_named(tmp_path: Path) -> None:
    with pytest.raises(RuntimeError, match=r"n1 cannot be started: .*no-such-server"):
        Servers(tmp_path).start("n1", ["/no-such-server"])


def test_a_directory_that_is_not_empty_is_refused(tmp_path: Path) -> None:
    (make_directory(tmp_path, "n1") / "left").touch()
    with pytest.raises(RuntimeError, match="is not empty: a cluster needs a new directory"):
        make_directory(tmp_path, "n1")


def test_missing_parts_are_named_with_how_to_install_them(tmp_path: Path) -> None:
    assert installing.make_program_check("no-such-server", "some-package")() == (
        "no-such-server is not installed: run `make install-peers` as root, or `apt-get install some-package`"
    )
    assert installing.make_program_check("sh", "dash")() is None
    assert installing.make_module_check("no_such_module", "some-client")() == (
        "the Python package some-client is not installed: run `make install-peers`"
    )
    assert installing.make_module_check("trio", "trio")() is None
    missing = installing.make_file_check(tmp_path / "gone", "it is not built", "build it")
    assert missing() == f"it is not built ({tmp_path / 'gone'}): build it"
    assert installing.first(lambda: None, lambda: "one", lambda: "two")() == "one"
    assert installing.first(lambda: None)() is None
