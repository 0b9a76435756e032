"""A store and its process: file descriptors, threads and forked children."""

from __future__ import annotations

import fcntl
import os
import resource
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from quorate.primitives.wire.ids import GroupId
from quorate.shards.storage.store.directory import InUse, StoreDirectory
from tests.helpers.devprocess import free_port
from tests.helpers.running_node import a_config, running
from tests.unit.shards.storage.store.opened_store import Opened, put

pytestmark = pytest.mark.slow

FORKING = """
import os, signal, sys
from pathlib import Path
from quorate.shards.storage.store.directory import StoreDirectory

directory = StoreDirectory.open(Path(sys.argv[1]), "n1")
if os.fork() == 0:
    print(os.getpid(), flush=True)
    signal.pause()
sys.stdin.read()
"""
PROGRAM = """
import os, signal, sys
import trio, quorate
from quorate.shards.storage.store.rocks import RocksStore

stores, opening = [], RocksStore.open
RocksStore.open = lambda *given: stores.append(opening(*given)) or stores[-1]
data, listen, peer = sys.argv[1:]
config = quorate.ReplicaConfig(name="n1", data=data, listen=listen, cluster={"n1": peer}, groups=1)

def compact():
    state = stores[0]._families[2]
    for _ in range(2):
        state.put(b"k", b"v")
        state.flush()
    state.compact_range(None, None)
    for thread in os.listdir("/proc/self/task"):
        with open(f"/proc/self/task/{thread}/comm") as name:
            if name.read().startswith("rocksdb:low"):
                own, its = (os.getpriority(os.PRIO_PROCESS, at) for at in (0, int(thread)))
                print("nicer by", its - own)

async def main():
    async with quorate.Replica(config):
        compact()
        child = os.fork()
        if child == 0:
            signal.pause()
    try:
        async with quorate.Replica(config) as replica:
            await replica.ready()
            print("ready again")
    finally:
        os.kill(child, signal.SIGKILL)

trio.run(main)
"""
"""A program that runs a node, forks a child, and starts the node again."""

FORKED = """
import os, signal, sys
from pathlib import Path
from quorate.shards.storage.store.directory import StoreDirectory
from quorate.shards.replica.interfaces.store import StoreFailed
from quorate.shards.storage.store.rocks import RocksStore

def opened(name):
    return RocksStore.open(StoreDirectory.open(Path(sys.argv[1], name), "n1"))

def fork():
    if os.fork() == 0:
        signal.alarm(60)
        try:
            opened("child").close()
            print("closed", flush=True)
        except StoreFailed as error:
            print(error, flush=True)
        os._exit(0)
    os.wait()

opened("parent").close()
fork()
store = opened("parent again")
fork()
store.close()
fork()
"""
"""A program whose children open stores, after it has closed its own one and while it has one open."""


@pytest.fixture(scope="module")
def program(tmp_path_factory: pytest.TempPathFactory) -> str:
    """What the program printed."""
    port = free_port(1)
    addresses = [f"127.0.0.1:{port}", f"127.0.0.1:{port + 100}"]
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM, str(tmp_path_factory.mktemp("program")), *addresses],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=60,
        check=False,
    )
    return done.stdout


@contextmanager
def descriptors_limited_to(most: int) -> Iterator[None]:
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, before[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, before)


def open_tables() -> int:
    count = 0
    for number in os.listdir("/proc/self/fd"):
        with suppress(FileNotFoundError):  # Another thread has closed it.
            count += os.readlink(f"/proc/self/fd/{number}").endswith(".sst")
    return count


def test_a_store_of_more_tables_than_descriptors_opens_and_is_read(tmp_path: Path) -> None:
    opened = Opened(tmp_path / "data")
    state = opened.store._families[2]
    state.set_options({"target_file_size_base": "1000"})
    for half in range(2):
        put(opened.store, {b"%d" % at: os.urandom(4000) for at in range(half, 600, 2)})
        state.flush()
    state.compact_range(None, None)
    opened.close()
    used = len(os.listdir("/proc/self/fd"))
    assert len(list((tmp_path / "data" / "rocks").glob("*.sst"))) > used + 60
    with descriptors_limited_to(used + 60):
        opened = Opened(tmp_path / "data")
        assert len(list(opened.store.state(GroupId(7), 1).scan(b"", None))) == 600
        assert 0 < open_tables() <= 30, "half of what was left"
        opened.close()


@pytest.mark.cluster
@pytest.mark.interpreted
async def test_a_node_raises_the_limit_of_descriptors_before_it_opens_its_store(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    seen = []
    real = StoreDirectory.open

    def observed(path: Path, name: str) -> StoreDirectory:
        seen.append(resource.getrlimit(resource.RLIMIT_NOFILE))
        return real(path, name)

    monkeypatch.setattr(StoreDirectory, "open", observed)
    with descriptors_limited_to(500):
        async with running(a_config(tmp_path)):
            pass
    [(soft, hard)] = seen
    assert soft == hard > 500


@pytest.mark.cluster
def test_a_node_in_a_program_leaves_the_priority_of_threads_that_other_databases_share(program: str) -> None:
    assert "nicer by 0\n" in program
    assert program.count("nicer by") == program.count("nicer by 0\n")


def test_compactions_in_a_nodes_own_process_have_a_lower_priority(tmp_path: Path) -> None:
    source = """if True:
        import os, sys
        from pathlib import Path
        from quorate.shards.storage.store.directory import StoreDirectory
        from quorate.shards.storage.store.rocks import RocksStore, StoreSettings
        directory = StoreDirectory.open(Path(sys.argv[1]), "n1")
        store = RocksStore.open(directory, StoreSettings(owns_process=True))
        for thread in os.listdir("/proc/self/task"):
            name = Path(f"/proc/self/task/{thread}/comm").read_text().strip()
            print(name, os.getpriority(os.PRIO_PROCESS, int(thread)) - os.getpriority(os.PRIO_PROCESS, 0))
        store.close()
    """
    done = subprocess.run(
        [sys.executable, "-c", source, str(tmp_path / "data")], capture_output=True, text=True, check=True
    )
    nicer = [line for line in done.stdout.splitlines() if line.startswith("rocksdb:")]
    lower = min(10, 19 - os.getpriority(os.PRIO_PROCESS, 0))  # The tests may have a low priority themselves.
    assert sorted(set(nicer)) == ["rocksdb:high 0", f"rocksdb:low {lower}"]


@pytest.mark.cluster
def test_a_node_starts_again_beside_a_child_that_was_forked_while_it_ran(program: str) -> None:
    assert program.endswith("ready again\n")


def test_a_forked_child_does_not_keep_the_directory_of_a_parent_that_was_killed(tmp_path: Path) -> None:
    with subprocess.Popen(
        [sys.executable, "-c", FORKING, str(tmp_path)], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as parent:
        assert parent.stdout is not None
        child = int(parent.stdout.readline())
        try:
            with pytest.raises(InUse, match=f"in use by process {parent.pid}:"):
                StoreDirectory.open(tmp_path, "n1")
            parent.kill()
            parent.wait()
            os.kill(child, 0)
            StoreDirectory.open(tmp_path, "n1").close()
        finally:
            os.kill(child, signal.SIGKILL)


def test_a_forked_child_uses_a_store_unless_its_parent_had_one_open(tmp_path: Path) -> None:
    done = subprocess.run(
        [sys.executable, "-c", FORKED, str(tmp_path)],
        stdout=subprocess.PIPE,
        text=True,
        timeout=200,
        check=True,
    )
    first, refused, last = done.stdout.splitlines()
    assert first == last == "closed"
    assert "forked from one that had opened a store" in refused
    assert '"spawn"' in refused


def test_an_error_about_a_locked_directory_names_a_running_process(tmp_path: Path) -> None:
    """Even if the process that took the lock has passed it to a child and ended."""
    holder = "import sys; print(flush=True); sys.stdin.read()"
    StoreDirectory.open(tmp_path, "n1").close()
    with (tmp_path / "lock").open("r+") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        child = subprocess.Popen(
            [sys.executable, "-c", holder],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            pass_fds=[lock.fileno()],
        )
    with child:
        assert child.stdout is not None
        child.stdout.readline()
        (tmp_path / "lock").write_text("999999999\n")
        with pytest.raises(InUse, match=f"in use by process {child.pid}:"):
            StoreDirectory.open(tmp_path, "n1")
        child.kill()
