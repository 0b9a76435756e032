"""A lone host recovers the stores that are whole, and keeps the damaged ones."""

import errno
import io
import shutil
from contextlib import closing
from pathlib import Path

import pytest

import quorate.blocking
from quorate.ops.cli.exits import DONE, FAILED, Failure
from quorate.ops.commands.cluster.recover import recover
from quorate.ops.nodes.host_processes import is_member, must_keep
from quorate.shards.node.offline import recovering
from quorate.shards.replica.system.hosts import NAME_TAKEN
from quorate.shards.storage.store.directory import DirectoryRefused, StoreDirectory, read_node_name
from quorate.shards.storage.store.rocks import RocksStore
from tests.cluster.computers import NAMES, Computers, computers_of, even
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.long("faults")]


@pytest.fixture(scope="module")
def stopped(tmp_path_factory):
    """The directory of a host with three processes, and two groups in each."""
    folder = tmp_path_factory.mktemp("host")
    with computers_of(folder, 1, 3) as computers:
        computers.wait_for(even([1], 3))
        assert computers.add_to_all() == 1
        computers.wait_for(even([1], 3))
        computers.kill(1)
    return folder / "n1"


@pytest.fixture
def data(stopped, tmp_path):
    return Path(shutil.copytree(stopped, tmp_path / "n1", ignore=shutil.ignore_patterns(".reserve")))


def groups_in(path):
    with (
        closing(StoreDirectory.open(path, read_node_name(path))) as one,
        closing(RocksStore.open(one)) as store,
    ):
        return {stored.identity.group for stored in store.replicas()} - {0}


def tables(path):
    return {file.name: file.read_bytes() for file in path.glob("rocks/*") if file.suffix in (".sst", ".log")}


def break_manifest(path):
    for manifest in path.glob("rocks/MANIFEST*"):
        manifest.write_text("broken")


def remove_files(path):
    shutil.rmtree(path / "rocks")
    for file in path.iterdir():
        if file.is_file():
            file.unlink()


DAMAGES = {
    "manifest": break_manifest,
    "all files gone": remove_files,
    "database gone": lambda path: shutil.rmtree(path / "rocks"),
    "store file gone": lambda path: (path / "store").unlink(),
    "store file changed": lambda path: (path / "store").write_text("broken"),
}


def check_serves_all_but(data, lost):
    computers = Computers(data.parent, 1)
    host = computers.start(1, 3)
    try:
        host.wait_until_ready()
        computers.wait_for(even([1], 3))
        with quorate.blocking.connect(computers.url, session_timeout=GUARD_S) as client:
            values = [client.counter(name).get() for name in NAMES]
        assert set(values) == ({0, 1} if lost else {1})
    finally:
        host.end()


@pytest.mark.parametrize("store", ["", "+2"])
@pytest.mark.parametrize("damage", DAMAGES)
def test_only_the_groups_of_a_damaged_store_are_lost_and_its_files_stay(
    data, store, damage, capsys, monkeypatch
):
    lost = groups_in(data / store)
    DAMAGES[damage](data / store)
    left = tables(data / store)
    monkeypatch.setattr("sys.stdin", io.StringIO("no\n"))
    assert recover(data) == FAILED
    assert not [*data.glob("set-aside*"), *data.glob("unfinished")]
    capsys.readouterr()
    assert recover(data, lock_wait=0, yes=True) == DONE
    said = capsys.readouterr().err
    assert f"everything in group {', '.join(map(str, sorted(lost)))} is lost" in said
    if damage == "manifest" or (damage, store) == ("all files gone", ""):
        check_serves_all_but(data, lost)
    aside = data / f"set-aside-1{store}"
    assert (f"set aside in {aside}" in said, tables(aside)) == (damage != "all files gone", left)


@pytest.mark.interpreted
def test_a_recovery_that_is_interrupted_at_any_step_can_be_repeated(data, monkeypatch):
    lost = groups_in(data)
    break_manifest(data)
    left, rename = tables(data), Path.rename

    def interrupted(*_, **__):
        raise KeyboardInterrupt

    for step in [
        (Path, "rename", lambda old, new: interrupted() if old.name == "rocks" else rename(old, new)),
        (recovering, "recover_record", interrupted),
        (StoreDirectory, "record_admission", interrupted),
        (StoreDirectory, "mark_finished", interrupted),
    ]:
        with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
            patch.setattr(*step)
            recover(data, lock_wait=0, yes=True)
        with pytest.raises(DirectoryRefused, match="run `quorate recover` again"):
            StoreDirectory.open(data, "n1")
    assert recover(data, lock_wait=0, yes=True) == DONE
    check_serves_all_but(data, lost)
    assert tables(data / "set-aside-1") == left


def test_a_first_store_that_was_replaced_serves_again(data):
    with closing(StoreDirectory.open(data, "n1")) as directory:
        directory.mark_removed(f"n1 {NAME_TAKEN}")
    assert recover(data, lock_wait=0, yes=True) == DONE
    check_serves_all_but(data, ())


def test_a_store_that_the_recovery_did_not_read_is_never_given_up(data, tmp_path):
    (data / "+2").rename(tmp_path / "unmounted")
    assert recover(data, lock_wait=0, yes=True) == DONE
    (tmp_path / "unmounted").rename(data / "+2")
    with pytest.raises(Failure, match="may have the last copy"):
        recover(data, lock_wait=0, yes=True)
    with closing(StoreDirectory.open(data, "n1")) as directory:
        directory.mark_unfinished()
    assert recover(data, lock_wait=0, yes=True) == DONE
    assert len(groups_in(data / "set-aside-1+2")) == 2


@pytest.mark.parametrize(("processes", "keeps_first"), [(1, True), (3, False)])
def test_a_store_that_returns_after_the_recovery_stays_and_is_named_everywhere(
    data, tmp_path, processes, keeps_first
):
    """A first store that is new has an admission, as one that has joined does."""
    if not keeps_first:
        remove_files(data)
    further = data / "+2"
    further.rename(tmp_path / "unmounted")
    assert recover(data, lock_wait=0, yes=True) == DONE
    (tmp_path / "unmounted").rename(further)
    before, computers = tables(further), Computers(tmp_path, 1)
    host = computers.start(1, processes)
    try:
        host.wait_until_ready()
        advice = f"{further} is from before the recovery"
        wait_until(lambda: advice in computers.said(1))
        wait_until(lambda: computers.readiness().endswith("\nready\n"), state=computers.readiness)
        assert advice in computers.readiness()
        assert advice in computers.run("status").stdout
        assert host.end() == 0
        assert tables(further) == before
        further.rename(tmp_path / "kept")
        host = computers.start(1, 3)
        host.wait_until_ready()
        computers.wait_for(even([1], 3))
        assert computers.readiness() == "ok\n"
    finally:
        host.end()


@pytest.mark.interpreted
def test_a_group_that_is_newer_than_the_surviving_state_is_copied(data, monkeypatch, capsys):
    [newest, read] = max(groups_in(data / "+2") | groups_in(data / "+3")), recovering.read_state
    kept = []

    def behind(store):
        state = read(store)
        placements = {group: placed for group, placed in state.placements.items() if group != newest}
        return state._replace(placements=placements, next_group=newest)

    monkeypatch.setattr(recovering, "read_state", behind)
    copy = recovering.Survivor._copy_replica
    monkeypatch.setattr(
        recovering.Survivor, "_copy_replica", lambda *args: kept.append(args[1].identity.group) or copy(*args)
    )
    assert recover(data, lock_wait=0, yes=True) == DONE
    assert newest in kept


@pytest.mark.interpreted
def test_a_damaged_store_at_a_mount_point_stays_there(data, monkeypatch, capsys):
    break_manifest(data / "+2")
    rename = Path.rename

    def busy(old, new):
        if old.name == "+2":
            raise OSError(errno.EBUSY, "busy")
        return rename(old, new)

    monkeypatch.setattr(Path, "rename", busy)
    assert recover(data, lock_wait=0, yes=True) == DONE
    assert "+2 is a mount point" in capsys.readouterr().err
    assert (must_keep(data / "+2"), is_member(data / "+2")) == (True, False)


def test_nothing_moves_if_no_store_is_whole(data):
    for store in ("", "+2", "+3"):
        break_manifest(data / store)
    with pytest.raises(Failure, match="restore a backup"):
        recover(data, lock_wait=0, yes=True)
    assert not list(data.glob("set-aside*"))


def test_damage_that_only_reading_shows_is_set_aside_by_the_next_run(data):
    lost = groups_in(data)  # This writes the log to tables.
    for table in data.glob("rocks/*.sst"):
        content = bytearray(table.read_bytes())
        content[20] ^= 1
        table.write_bytes(content)
    try:
        recover(data, lock_wait=0, yes=True)
    except Failure as error:  # Unless opening has shown it.
        assert "`quorate recover` again" in str(error)
        recover(data, lock_wait=0, yes=True)
    assert tables(data / "set-aside-1")
    check_serves_all_but(data, lost)


def test_the_last_of_three_hosts_serves_with_its_previous_flags_and_takes_new_members(tmp_path):
    with computers_of(tmp_path, 3, 2) as computers:
        computers.wait_for(even([1, 2, 3], 2))
        assert computers.add_to_all() == 1
        computers.wait_for(even([1, 2, 3], 2))
        for number in (1, 2, 3):
            computers.kill(number)
        remove_files(tmp_path / "n1")
        shutil.rmtree(tmp_path / "n2")
        assert recover(tmp_path / "n1", lock_wait=0, yes=True) == DONE
        computers.start(1, 2).wait_until_ready()
        computers.start(2, 2, joins=True).wait_until_ready()
        computers.wait_for(even([1, 2], 2))
        with quorate.blocking.connect(computers.url, session_timeout=GUARD_S) as client:
            assert {client.counter(name).get() for name in NAMES} == {0, 1}
