"""A direct Java client whose node stops, dies or freezes, through the scenarios of java/Moves.java."""

from __future__ import annotations

import socket
import subprocess
import threading
from contextlib import contextmanager
from pathlib import Path

import pytest

import quorate.testing
from tests.helpers.devprocess import ROOT, environment
from tests.helpers.waiting import GUARD_S
from tests.languages.jvm import java, needs_java

pytestmark = [pytest.mark.cluster, pytest.mark.long("languages"), needs_java]
MOVES = ROOT / "tests/languages/java/Moves.java"
ESTABLISHED = "01"


@pytest.fixture
def cluster():
    with quorate.testing.cluster(groups=2, grpc=True) as started:
        yield started


@contextmanager
def running(scenario, url, *flags):
    program, *rest = java(MOVES)
    with subprocess.Popen(
        [program, *flags, *rest, scenario],
        env=environment(QUORATE_URL=url),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        guard = threading.Timer(3 * GUARD_S, process.kill)
        guard.start()
        try:
            yield process
            assert process.wait() == 0
        finally:
            guard.cancel()
            process.kill()


@contextmanager
def paused(process):
    """The scenario waits in its next ``fault()`` for the length of the block."""
    assert process.stdout.readline() == "ready\n"
    yield
    print(file=process.stdin, flush=True)


def port_of(node):
    return int(node.grpc_address.rpartition(":")[2])


def serving(cluster):
    """The node that has the program's connection."""
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    ports = {int(row[1].rpartition(":")[2], 16) for row in rows if row[3] == ESTABLISHED}
    (node,) = (one for one in cluster.nodes if port_of(one) in ports)
    return node


def restart(cluster):
    """Restarts each node in turn."""
    for node in cluster.nodes:
        node.stop().wait()
        node.start().wait()


def kill(cluster):
    serving(cluster).kill()


def freeze(cluster):
    serving(cluster).freeze()


def cut_off(cluster):
    serving(cluster).cut_off()


@pytest.mark.parametrize("fault", [restart, kill, freeze, cut_off])
def test_a_leader_keeps_its_term_and_a_worker_its_task(cluster, fault):
    with running("holds", cluster.grpc_url) as process, paused(process):
        fault(cluster)


@pytest.mark.parametrize("fault", [restart, kill, freeze])
def test_calls_that_wait_for_a_grant_or_a_message_continue(cluster, fault):
    with running("waits", cluster.grpc_url) as process, paused(process):
        fault(cluster)


def test_a_rolling_restart_fails_no_call_keeps_the_order_and_loses_no_element(cluster):
    with running("calls", cluster.grpc_url) as process, paused(process):
        restart(cluster)


def test_calls_of_grants_are_repeated_but_other_writes_are_fenced(cluster):
    with running("unanswered", cluster.grpc_url) as process:
        with paused(process):
            node = serving(cluster)
            node.freeze()
        with paused(process):
            node.thaw()


def test_a_session_that_no_node_takes_over_is_lost(cluster):
    with running("loses", cluster.grpc_url) as process:
        with paused(process):
            cluster.kill()
        with paused(process):
            cluster.heal().wait()


@pytest.mark.parametrize("fault", [restart, kill])
def test_tail_consume_and_observe_continue(cluster, fault):
    with (
        cluster.blocking_client() as client,
        running("streams", cluster.grpc_url) as process,
        paused(process),
    ):
        fault(cluster)
        client.log("log").append_many(range(10, 20))
        client.election("leader").stand("python")


def test_a_log_that_was_trimmed_or_replaced_during_the_gap_is_reported(cluster):
    with running("gaps", cluster.grpc_url) as process, paused(process):
        kill(cluster)
        with cluster.blocking_client() as client:
            for name, before in (("trimmed", 5), ("caught up", 3)):
                client.log(name).append_many(range(3, 7))
                client.log(name).trim(before)
            for name, size in (("shorter", 1), ("longer", 5)):
                client.log(name).delete()
                client.log(name).append_many(range(size))


def test_a_silent_address_of_a_host_name_does_not_hide_the_others(cluster, tmp_path):
    hosts, port = tmp_path / "hosts", port_of(cluster.nodes[0])
    hosts.write_text(f"127.0.0.2 shop.test\n127.0.0.1 shop.test localhost {socket.gethostname()}\n")
    with (
        socket.create_server(("127.0.0.2", port)),
        running("connects", f"quorate+grpc://shop.test:{port}", f"-Djdk.net.hosts.file={hosts}"),
    ):
        pass
