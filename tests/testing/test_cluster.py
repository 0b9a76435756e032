"""``quorate.testing.cluster``: what happens to its nodes happens, and nothing is left behind."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
import textwrap
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import trio

import quorate
from quorate.testing import Cluster, Node, cluster
from tests.helpers.devprocess import environment, free_port
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def running() -> Iterator[Cluster]:
    with cluster() as started:
        yield started


@pytest.fixture
def healthy(running: Cluster) -> Iterator[Cluster]:
    """The cluster with all its nodes."""
    running.heal().wait()
    yield running


async def answers(node: Node, seconds: float) -> bool:
    """Whether the node answers a new client that knows no other node."""
    with trio.move_on_after(seconds):
        async with quorate.connect(f"quorate://{node.address}") as client:
            await client.status()
            return True
    return False


@pytest.mark.long("faults", but_first=True)
@pytest.mark.parametrize("fault", [Node.kill, Node.stop, Node.freeze, Node.cut_off])
async def test_a_program_goes_on_without_one_node_and_with_it_again(
    healthy: Cluster, fault: Callable[[Node], object]
) -> None:
    async with healthy.client(namespace=fault.__name__) as client:
        counter = client.counter("calls")
        for number, node in enumerate(healthy.nodes):  # One of them leads the counter's group.
            with trio.fail_after(GUARD_S):
                fault(node)
                assert await counter.increment() == 2 * number + 1
                await healthy.heal()
                assert await counter.increment() == 2 * number + 2


async def test_a_node_that_is_cut_off_runs_on_and_answers_nobody_until_it_is_connected_again(
    healthy: Cluster,
) -> None:
    node = healthy.nodes[0]
    pid = node.pid
    async with quorate.connect(f"quorate://{node.address}") as client:
        await client.status()
        node.cut_off()
        with trio.move_on_after(0.3) as waited:
            await client.status()
        assert waited.cancelled_caught
        assert not await answers(node, 0.3)
        node.reconnect()
        with trio.fail_after(GUARD_S):
            await client.status()
            assert await answers(node, GUARD_S)
    assert node.pid == pid


async def test_a_session_that_is_ended_loses_its_locks_at_once(healthy: Cluster) -> None:
    async with (
        healthy.client(namespace="ended", session_timeout=3600) as holder,
        healthy.client(namespace="ended") as other,
    ):
        with trio.fail_after(GUARD_S):
            with pytest.raises(quorate.SessionLost):
                async with holder.lock("guard"):
                    healthy.end_session(holder)
                    await trio.sleep_forever()
            await other.lock("guard").acquire()
            assert await holder.lock("another").try_acquire() is not None


def test_a_thread_whose_session_is_ended_loses_its_locks_too(healthy: Cluster) -> None:
    with healthy.blocking_client(session_timeout=3600) as holder, healthy.blocking_client() as other:
        grant = holder.lock("thread").acquire(timeout=GUARD_S)
        healthy.end_session(holder)
        other.lock("thread").acquire(timeout=GUARD_S)
        assert grant.state == "lost"


def test_a_restarted_node_has_its_data_and_its_address(healthy: Cluster) -> None:
    addresses = [node.address for node in healthy.nodes]
    with healthy.blocking_client(namespace="restart") as client:
        client.value("kept").set("here")
    for node in healthy.nodes:
        node.restart()
    healthy.heal().wait()
    with healthy.blocking_client(namespace="restart") as client:
        assert client.value("kept").get() == "here"
    assert [node.address for node in healthy.nodes] == addresses


def test_mistakes_are_named(healthy: Cluster) -> None:
    node = healthy.nodes[0]
    with pytest.raises(RuntimeError, match="n1 is already running"):
        node.start()
    node.freeze()
    with pytest.raises(RuntimeError, match="n1 is frozen; thaw it first"):
        node.cut_off()
    node.kill()
    with pytest.raises(RuntimeError, match="n1 is not running; start it first"):
        node.stop()
    with pytest.raises(RuntimeError, match="only once"), healthy:
        pass
    with pytest.raises(ValueError, match="1 to 9 nodes, not 0"):
        cluster(0)


def test_a_node_that_cannot_start_says_why(tmp_path: Path) -> None:
    (tmp_path / "n1").write_text("not a directory")
    with pytest.raises(quorate.StartError, match=f"n1: .*{tmp_path}/n1"), cluster(1, directory=tmp_path):
        pass


def test_a_node_that_ended_by_itself_fails_the_block_with_its_log() -> None:
    killed = pytest.raises(quorate.StartError, match=r"n1: was killed by SIGABRT\n(.*\n)*.*node runs")
    with killed, cluster(1) as one:
        assert one.nodes[0].pid is not None
        os.kill(one.nodes[0].pid, signal.SIGABRT)
        while one.nodes[0].failure() is None:
            time.sleep(0.01)


PROGRAM = """
    import os, signal, sys, time
    from quorate.testing import cluster

    with cluster(2) as running:
        if not os.fork():
            sys.exit()  # Leaves the block, but the cluster belongs to its parent.
        os.wait()
        with running.blocking_client() as client:
            client.counter("calls").increment(timeout=60)
        if not os.fork():
            time.sleep(600)  # Outlives its parent.
            os._exit(0)
        running.nodes[0].freeze()
        print(running.nodes[0].log.parent, *(node.pid for node in running.nodes), flush=True)
        time.sleep(600)
"""


@pytest.mark.long("faults", but_first=True)
@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGINT, signal.SIGTERM])
def test_nothing_is_left_of_a_program_that_is_ended(number: signal.Signals) -> None:
    with subprocess.Popen(
        [sys.executable, "-c", textwrap.dedent(PROGRAM)],
        stdout=subprocess.PIPE,
        text=True,
        stderr=subprocess.DEVNULL,
        env=environment(),
        start_new_session=True,
    ) as program:
        assert program.stdout is not None
        directory, *pids = program.stdout.readline().split()
        assert Path(directory).exists()
        try:
            program.send_signal(number)
            deadline = time.monotonic() + GUARD_S
            while Path(directory).exists() or any(Path(f"/proc/{pid}").exists() for pid in pids):
                assert time.monotonic() < deadline
                time.sleep(0.01)
        finally:
            os.killpg(program.pid, signal.SIGKILL)


def test_nodes_serve_at_the_chosen_port_and_those_after_it() -> None:
    port = free_port(2)
    with cluster(2, groups=1, port=port) as started, started.blocking_client() as client:
        assert started.url == f"quorate://127.0.0.1:{port},127.0.0.1:{port + 1}"
        assert client.counter("calls").increment(timeout=GUARD_S) == 1


def test_a_port_that_is_in_use_is_named_with_the_remedy() -> None:
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        with pytest.raises(quorate.StartError, match=f"port {port} .*choose another"), cluster(1, port=port):
            pass


@pytest.mark.parametrize("port", [-1, 65_534, "7400", 7400.0, True])
def test_an_invalid_port_is_refused_with_the_remedy(port: int) -> None:
    with pytest.raises(ValueError, match=f"port is {port!r}; give an int from 1 to 65533"):
        cluster(3, port=port)
