"""A node in a thread of its own: what other threads can do with it, and how it ends."""

from __future__ import annotations

import multiprocessing
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import trio

import quorate
from quorate.router.client.client import attach
from quorate.router.links.link import ByteLink, SocketLink
from quorate.shards.node.embedded.node_thread import NodeThread
from quorate.shards.replica.interfaces.store import StoreFailed
from quorate.shards.runtime.process.config import NodeConfig
from quorate.shards.storage.store.rocks import RocksStore
from tests.helpers.devprocess import environment
from tests.helpers.replicas import complaints

pytestmark = pytest.mark.cluster
NOWHERE = ("nowhere", 0)
WAIT_S = 60


def config(data: Path) -> NodeConfig:
    return NodeConfig(
        name="n1",
        data=data,
        listen=None,
        peer=None,
        advertise=NOWHERE,
        cluster={"n1": NOWHERE},
        groups=2,
        replicas=1,
        owns_process=False,
    )


@contextmanager
def serving(data: Path) -> Iterator[NodeThread]:
    node = NodeThread(config(data))
    node.start()
    try:
        node.ready.result(WAIT_S)
        yield node
    finally:
        node.stop()
        node.join()


async def increment(node: NodeThread) -> int:
    """Counts one up, from the event loop of the test."""

    async def dial(_: str) -> ByteLink:
        return SocketLink(trio.SocketStream(trio.socket.from_stdlib_socket(node.connect())))

    with trio.fail_after(WAIT_S):
        async with attach([node.started.result()], dial) as client:
            return await client.counter("c").increment()


async def test_clients_of_another_event_loop_reach_it(tmp_path: Path) -> None:
    with serving(tmp_path) as node:
        assert node.started.result() == "nowhere:0"
        assert [await increment(node) for _ in range(3)] == [1, 2, 3]
    with serving(tmp_path) as node:
        assert await increment(node) == 4


def test_a_stopped_node_refuses_connections_and_leaves_no_thread(tmp_path: Path) -> None:
    before = set(threading.enumerate())
    with serving(tmp_path) as node:
        pass
    assert node.ended.result() is None
    assert set(threading.enumerate()) <= before
    node.stop()
    with pytest.raises(ConnectionRefusedError):
        node.connect()


def test_it_can_be_stopped_before_it_runs(tmp_path: Path) -> None:
    node = NodeThread(config(tmp_path / "never"))
    node.stop()
    node.start()
    node.join()
    assert node.ended.result() is None
    with pytest.raises(quorate.Unavailable, match="stopped before it served"):
        node.started.result()
    assert not (tmp_path / "never").exists()


def test_a_node_that_cannot_start_says_why_to_all_who_wait(tmp_path: Path) -> None:
    with serving(tmp_path):
        second = NodeThread(config(tmp_path))
        second.start()
        for future in (second.started, second.ready, second.ended):
            with pytest.raises(quorate.DirectoryInUse, match="already open in this process"):
                future.result(WAIT_S)
        second.join()


async def test_a_node_that_fails_says_why_and_refuses_connections(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(store: RocksStore) -> None:
        raise StoreFailed("the sync failed: input/output error")

    with serving(tmp_path) as node:
        monkeypatch.setattr(RocksStore, "sync", fail)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(increment, node)
            with pytest.raises(quorate.NodeFailed, match="input/output error"):
                await trio.to_thread.run_sync(node.ended.result, WAIT_S)
            nursery.cancel_scope.cancel()
        with pytest.raises(ConnectionRefusedError):
            node.connect()


def _try_in_child(node: NodeThread) -> None:
    node.stop()
    node.join()
    with pytest.raises(ConnectionRefusedError):
        node.connect()


async def test_a_forked_child_neither_reaches_nor_stops_it(tmp_path: Path) -> None:
    with serving(tmp_path) as node:
        child = multiprocessing.get_context("fork").Process(target=_try_in_child, args=(node,))
        child.start()
        child.join(WAIT_S)
        assert child.exitcode == 0
        assert await increment(node) == 1


FORGETFUL = """
import sys
from pathlib import Path
from test_node_thread import NodeThread, config

node = NodeThread(config(Path(sys.argv[1])))
node.start()
node.ready.result()
print("ready")
"""


def test_it_stops_in_order_when_the_program_forgets_it(tmp_path: Path) -> None:
    done = subprocess.run(
        [sys.executable, "-W", "error", "-c", FORGETFUL, str(tmp_path)],
        capture_output=True,
        text=True,
        timeout=WAIT_S,
        cwd=Path(__file__).parent,
        env=environment(),
        check=False,
    )
    assert (done.returncode, done.stdout, complaints(done.stderr)) == (0, "ready\n", [])
    with serving(tmp_path):
        pass
