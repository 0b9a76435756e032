"""A migration loses nothing, can be repeated after a kill, and changes nothing if it cannot succeed."""

from __future__ import annotations

import json
import re
import shlex
import shutil
import subprocess
import sys
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import pytest

from quorate import blocking
from quorate.bench.harness.nodes.cluster import NAMES
from quorate.primitives.levels import LEVEL_MIN
from quorate.shards.replica.interfaces.store import StoreFull
from quorate.shards.storage.migrations.directory import migrate_directory
from quorate.shards.storage.store.directory import StoreDirectory, read_node_name
from quorate.shards.storage.store.rocks import OFFLINE, RocksStore
from quorate.shards.storage.store.small_file import read_small_file
from tests.compat.old_directories import serving
from tests.compat.upgrading import change, upgrade, use_every_handle
from tests.helpers.archives import unpack
from tests.helpers.devprocess import CODE, environment, quorate
from tests.helpers.nodeprocess import a_cluster, refused
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster
FIXTURES = Path(__file__).parents[1] / "fixtures"

MODULE = """
import quorate

class Till(quorate.StateMachine, version=1):
    sales = quorate.StateTable()

    @quorate.command
    def sell(self, number):
        self.sales[number] = len(self.sales)
        return self.sales[number]

    @quorate.command
    def sell_later(self, number):
        self.after(0.01, self.sell, number)

    @quorate.query
    def show(self):
        return list(self.sales.items())
"""
SLOW_MODULE = "import time\n" + MODULE.replace(
    "        return self.sales[number]",
    "        end = time.thread_time() + (number == 7)\n"
    "        while time.thread_time() < end:\n"
    "            pass\n"
    "        return self.sales[number]",
)
"""One call takes longer than a leader allows, as it might on a slower host than the one that logged it."""


@contextmanager
def opened(data):
    with (
        closing(StoreDirectory.open(data, read_node_name(data))) as directory,
        closing(RocksStore.open(directory, OFFLINE)) as store,
    ):
        yield directory, store


def read_everything(data):
    """Returns the level, and each replica's metadata, rows and range of log entries."""
    with opened(data) as (directory, store):
        found = []
        for one in store.replicas():
            log, rows = store.log(one.identity.group), store.state(one.identity.group, one.epoch)
            found.append((one, list(rows.scan(b"", None)), log.first_index(), log.last_index()))
        return directory.level, found


class Killed(Exception):
    pass


class DyingStore:
    """A store whose process is killed after a number of writes."""

    def __init__(self, store, writes):
        self._store, self._writes = store, writes

    def __getattr__(self, name):
        return getattr(self._store, name)

    def write(self, batch):
        self._writes -= 1
        if self._writes < 0:
            raise Killed
        return self._store.write(batch)


def test_a_migration_on_a_full_disk_ends_with_the_remedy(tmp_path, monkeypatch):
    unpack(FIXTURES / "store_format_3.tar.xz", tmp_path)
    monkeypatch.setattr("quorate.shards.storage.migrations.directory._PAUSE_S", 0)
    with opened(tmp_path / "data") as (directory, store):
        full = DyingStore(store, 0)
        full.write = lambda batch: False
        with pytest.raises(StoreFull, match="free some space"):
            migrate_directory(directory, full)


@pytest.mark.parametrize("fixture", ["store_format_3", "store_level_8"])
def test_a_migration_that_is_killed_before_any_write_gives_the_same_store_when_repeated(tmp_path, fixture):
    results = []
    for writes in range(100):
        unpack(FIXTURES / f"{fixture}.tar.xz", tmp_path / str(writes))
        data, is_killed = tmp_path / str(writes) / "data", True
        with opened(data) as (directory, store), suppress(Killed):
            migrate_directory(directory, DyingStore(store, writes))
            is_killed = False
        with opened(data) as (directory, store):
            assert migrate_directory(directory, store) == is_killed
        results.append(read_everything(data))
        if not is_killed:
            break
    assert 3 <= len(results) < 100
    assert results[0][0] == LEVEL_MIN
    assert all(result == results[0] for result in results)


def without_flushes(release, folder):
    """Returns a copy of a release that leaves its writes in the log's tail."""
    code = shutil.copytree(release, folder / "code", symlinks=True)
    settings = code / "shards/replica/interfaces/settings.py"
    text, count = re.subn(r"(flush_interval_ms: int =) \w+", r"\1 10**8", settings.read_text())
    assert count == 1
    settings.write_text(text)
    return code


@pytest.fixture(scope="module")
def calls_in_a_tail(tmp_path_factory, release_1_2):
    """A directory of 1.2 whose tail has calls, batches and a timer, with the answers to the calls."""
    data = tmp_path_factory.mktemp("calls") / "data"
    with serving(data, without_flushes(release_1_2, data.parent), MODULE) as url:
        sold = use_old_client(url, release_1_2)
    return data, sold


def use_old_client(url, code):
    program = f"""
import json, time
from quorate import blocking
with blocking.connect({url!r}) as client:
    till = client.machine("till", kind="Till")
    calls = [client.submit(till.call, "sell", number) for number in range(200)]
    sold = {{number: call.result() for number, call in enumerate(calls)}}
    till.call("sell_later", 200)
    while len(till.ask("show")) < 201:
        time.sleep(0.01)
    sold[200], sold[201] = 200, till.call("sell", 201)
with blocking.connect({url!r}) as client:  # Its session's number is a revision after the calls.
    client.value("last").set("kept")
print(json.dumps(sorted(sold.items())))
"""
    done = subprocess.run(
        [sys.executable, "-P", "-c", program],
        env=environment(PYTHONPATH=str(code)),
        capture_output=True,
        timeout=GUARD_S,
        check=False,
    )
    assert done.returncode == 0, done.stderr.decode()
    return json.loads(done.stdout)


@pytest.mark.parametrize("module", [MODULE, SLOW_MODULE], ids=["as fast", "slower"])
def test_logged_calls_and_timers_take_effect_once_in_order(tmp_path, calls_in_a_tail, module):
    original, sold = calls_in_a_tail
    data = shutil.copytree(original, tmp_path / "data")
    with serving(data, module=module) as url, blocking.connect(url) as client:
        assert client.machine("till").ask("show") == sold
        assert client.value("last").get() == "kept"


def test_a_missing_class_stops_the_migration_before_it_changes_anything(tmp_path, calls_in_a_tail):
    data = shutil.copytree(calls_in_a_tail[0], tmp_path / "data")
    before = read_everything(data)
    with pytest.raises(RuntimeError, match=r"version 1 of the machine Till.*--machine"), serving(data):
        pass
    assert read_everything(data) == before


def test_a_member_of_an_old_cluster_changes_nothing_and_prints_the_command_that_migrates_it(
    tmp_path, release_1_2
):
    with a_cluster(tmp_path, groups=2) as cluster:
        cluster.start(*NAMES, code=release_1_2)
        cluster.wait_until_ready(*NAMES)
        use_every_handle("write", cluster.url(), release_1_2)
        cluster.kill("n1")
        before = read_everything(tmp_path / "n1")
        cluster.start("n1")
        reason = refused(cluster.nodes.pop("n1"))
        assert read_everything(tmp_path / "n1") == before
        assert "level 15" in reason and "release 1.3" in reason
        cluster.start("n1", code=release_1_2)
        cluster.wait_until_ready("n1")
        cluster.kill(*NAMES)

        (command,) = re.findall(r"`quorate (recover [^`]+)`", reason)
        words = [word.replace("DIRECTORY_OF_", f"{tmp_path}/") for word in shlex.split(command)]
        done = quorate(*words, "--lock-wait", "0", stdin="yes\n")
        assert done.returncode == 0, done.stderr
        assert "entries that only these nodes have: none" in done.stderr
        cluster.start("n1")
        cluster.wait_until_ready("n1")
        use_every_handle("read", cluster.url("n1"), CODE)


@pytest.mark.long("releases")
def test_a_member_whose_tail_is_from_before_the_raise_must_start_once_more_with_1_3(
    tmp_path, release_1_2, last_release
):
    with a_cluster(tmp_path, groups=2) as cluster:
        cluster.start(*NAMES, code=release_1_2)
        cluster.wait_until_ready(*NAMES)
        for name in ("n1", "n2"):
            change(cluster, name, last_release)
        change(cluster, "n3", without_flushes(last_release, tmp_path))
        use_every_handle("write", cluster.url(), last_release)
        wait_until(lambda: upgrade(cluster, last_release)[0] == 0)
        wait_until(lambda: read_small_file(tmp_path / "n3/store")["level"] == LEVEL_MIN)
        cluster.kill("n3")
        cluster.start("n3")
        assert "once more with release 1.3" in refused(cluster.nodes.pop("n3"))
        cluster.start("n3", code=last_release)
        cluster.wait_until_ready("n3")
        cluster.status("--hashes", name="n3")  # Each replica stores its rows, to hash them.
        change(cluster, "n3", CODE)
        use_every_handle("read", cluster.url("n3"), CODE)
        assert cluster.status("--hashes", name="n3")["hashes_missing"] == []
