"""``embedded`` and ``Replica`` of ``quorate.blocking``: nodes inside programs without an event loop."""

from __future__ import annotations

import multiprocessing
import subprocess
import sys
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

import quorate
import quorate.blocking
from quorate.shards.replica.interfaces.store import StoreFailed
from quorate.shards.storage.store.rocks import RocksStore
from tests.helpers.devprocess import environment, free_port
from tests.helpers.replicas import complaints

pytestmark = pytest.mark.cluster
WAIT_S = 60


def config(tmp_path: Path) -> quorate.ReplicaConfig:
    return quorate.ReplicaConfig(
        name="n1", data=tmp_path / "n1", listen=f"127.0.0.1:{free_port(1)}", groups=2
    )


def embedded(tmp_path: Path) -> Any:
    return quorate.blocking.embedded(tmp_path)


class InReplica:
    """The client of a replica, with the replica's block around its own."""

    def __init__(self, tmp_path: Path) -> None:
        self.replica = quorate.blocking.Replica(config(tmp_path))

    def __enter__(self) -> quorate.blocking.Client:
        return self.replica.__enter__().client()

    def __exit__(self, *error: Any) -> None:
        self.replica.__exit__(*error)


both = pytest.mark.parametrize("block", [embedded, InReplica])
Block = Callable[[Path], Any]


@both
def test_threads_share_the_client_and_none_is_left(tmp_path: Path, block: Block) -> None:
    before = set(threading.enumerate())
    with block(tmp_path) as client, ThreadPoolExecutor(5) as pool:
        counter = client.counter("c")
        list(pool.map(lambda _: counter.increment(timeout=WAIT_S), range(30)))
        assert counter.get() == 30
        assert client.lock("held").try_acquire() is not None
    assert set(threading.enumerate()) <= before
    with block(tmp_path) as client:
        assert client.counter("c").get() == 30
        assert client.lock("held").try_acquire() is not None


@both
def test_calls_and_the_block_raise_why_the_node_has_failed(
    tmp_path: Path, block: Block, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(store: RocksStore) -> None:
        raise StoreFailed("the sync failed: input/output error")

    with pytest.raises(quorate.NodeFailed, match="input/output error"), block(tmp_path) as client:
        client.counter("c").increment()
        monkeypatch.setattr(RocksStore, "sync", fail)
        for _ in range(2):
            with pytest.raises(quorate.NodeFailed, match="input/output error"):
                client.counter("c").increment(timeout=WAIT_S)


@both
def test_a_directory_in_use_is_refused(tmp_path: Path, block: Block) -> None:
    with block(tmp_path) as client:
        with pytest.raises(quorate.DirectoryInUse, match="already open in this process"), block(tmp_path):
            raise AssertionError("opened twice")
        assert client.counter("c").increment() == 1


def test_an_embedded_node_needs_no_block(tmp_path: Path) -> None:
    client = quorate.blocking.embedded(tmp_path / "data", namespace="one")
    assert not (tmp_path / "data").exists()
    assert client.counter("c").increment() == 1
    client.close()
    with quorate.blocking.embedded(tmp_path / "data") as client:
        assert client.counter("c").get() == 0
        assert client.counter("c", namespace="one").get() == 1
    with pytest.raises(ValueError, match="groups"):
        quorate.blocking.embedded(tmp_path, groups=0)


def test_a_plain_with_names_the_blocking_twin(tmp_path: Path) -> None:
    wrong: Any
    for wrong, right in (
        (quorate.embedded(tmp_path), "quorate.blocking.embedded"),
        (quorate.Replica(config(tmp_path)), "quorate.blocking.Replica"),
    ):
        with pytest.raises(TypeError, match=right), wrong:
            raise AssertionError("entered")


FORGETFUL = """
import sys, quorate.blocking

client = quorate.blocking.embedded(sys.argv[1], session_timeout=3600)
print(client.lock("held").acquire().token > 0)
"""


def test_a_program_that_forgets_to_close_releases_its_locks(tmp_path: Path) -> None:
    done = subprocess.run(
        [sys.executable, "-W", "error", "-c", FORGETFUL, str(tmp_path)],
        capture_output=True,
        text=True,
        timeout=WAIT_S,
        env=environment(),
        check=False,
    )
    assert (done.returncode, done.stdout, complaints(done.stderr)) == (0, "True\n", [])
    with quorate.blocking.embedded(tmp_path) as client:
        assert client.lock("held").try_acquire() is not None


def test_a_replica_waits_for_the_others_only_as_long_as_it_is_told(tmp_path: Path) -> None:
    port = free_port(2)
    cluster = {"n1": f"127.0.0.1:{port + 100}", "n2": f"127.0.0.1:{port + 101}"}
    alone = quorate.ReplicaConfig(name="n1", data=tmp_path, listen=f"127.0.0.1:{port}", cluster=cluster)
    replica = quorate.blocking.Replica(alone)
    with pytest.raises(RuntimeError, match="is not running"):
        replica.client()
    with replica:
        assert replica.name == "n1"
        with pytest.raises(TimeoutError):
            replica.ready(timeout=0.1)
        counter = replica.client().counter("c")
        with pytest.raises(TimeoutError):
            counter.increment(timeout=0.1)
    with pytest.raises(quorate.ClientClosed):
        counter.increment(timeout=0.1)
    with pytest.raises(RuntimeError, match="only once"), replica:
        raise AssertionError("entered again")
    with pytest.raises(ValueError, match="not a valid node name"):
        quorate.blocking.Replica(quorate.ReplicaConfig(name="-", data=tmp_path, listen="127.0.0.1:1"))


def _count(client: quorate.blocking.Client) -> None:
    assert client.counter("c").increment(timeout=WAIT_S) == 2


def test_a_forked_process_reaches_the_replica_over_the_network(tmp_path: Path) -> None:
    with InReplica(tmp_path) as client:
        assert client.counter("c").increment() == 1
        child = multiprocessing.get_context("fork").Process(target=_count, args=(client,))
        child.start()
        child.join(WAIT_S)
        assert child.exitcode == 0
        assert client.counter("c").increment() == 3
