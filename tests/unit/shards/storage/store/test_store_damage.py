"""Damage on the disk: lost data that was synced is always reported, and a torn tail is no damage."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any, cast

import pytest

from quorate.primitives.wire.ids import GroupId
from quorate.raftgroup.types import Entry, EntryKind, HardState, Index, Membership, ReplicaId, Term
from quorate.shards.replica.interfaces.store import ReplicaIdentity, StoreDamaged, StoredReplica, StoreFailed
from quorate.shards.storage.store.directory import StoreDirectory
from quorate.shards.storage.store.rocks import _THREADS, RocksStore
from quorate.shards.storage.store.verifying import verify
from quorate.shards.storage.store.wal import WalBatch, check_wal, read_wal, wal_files

pytestmark = pytest.mark.slow

GROUP = GroupId(7)
SYNCED = 30
ROUNDS = 40
"""Rounds 1 to SYNCED are synced, and later batches record that. The other rounds were never acknowledged."""


def write_rounds(store: RocksStore, rounds: int, synced: int, size: int = 300) -> None:
    for number in range(store.last_round + 1, rounds + 1):
        batch = store.batch(number)
        if number == 1:
            members = Membership((ReplicaId(1),))
            identity = ReplicaIdentity(GROUP, ReplicaId(1))
            batch.create(StoredReplica(identity, members, HardState(Term(1)), Index(0), 1))
        batch.append(GROUP, [Entry(Term(1), Index(number), EntryKind.NORMAL, bytes(size))], Index(number - 1))
        batch.put_state(GROUP, 1, b"last", b"%d" % number)
        assert store.write(batch)
        if number <= synced:
            store.sync()
            store.on_synced(number)
    store.sync()  # Later rounds are in the file, but were not acknowledged.


@pytest.fixture(scope="module")
def crashed(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The files of a killed node, copied while it runs."""
    path = tmp_path_factory.mktemp("origin") / "data"
    directory = StoreDirectory.open(path, "n1")
    store = RocksStore.open(directory)
    write_rounds(store, ROUNDS, SYNCED)
    copy = path.with_name("crashed")
    shutil.copytree(path, copy)
    store.close()
    directory.close()
    return copy


@pytest.fixture
def data(crashed: Path, tmp_path: Path) -> Path:
    shutil.copytree(crashed, tmp_path / "data")
    return tmp_path / "data"


def reopen(path: Path) -> int:
    """Opens the store and returns its number of rounds. Each round is one entry."""
    directory = StoreDirectory.open(path, "n1")
    try:
        store = RocksStore.open(directory)
        last = store.log(GROUP).last_index()
        assert store.last_round == last
        if last:
            assert len(store.log(GROUP).entries(Index(1), Index(last + 1), 1 << 30)) == last
        store.close()
    finally:
        directory.close()
    return last


def refused(path: Path) -> str:
    """Checks that the store is refused as damaged, also at the next attempt. Returns the message."""
    with pytest.raises(StoreDamaged):
        reopen(path)
    with pytest.raises(StoreDamaged) as caught:
        StoreDirectory.open(path, "n1")
    return str(caught.value)


def alter_wal(path: Path, change: Callable[[bytearray], bytearray]) -> None:
    (wal,) = wal_files(path / "rocks")
    wal.write_bytes(change(bytearray(wal.read_bytes())))


def ends(path: Path) -> list[int]:
    """The end of each batch, from round 0 on."""
    (wal,) = wal_files(path / "rocks")
    return [item.end for item in read_wal(wal.read_bytes(), int(wal.stem)) if isinstance(item, WalBatch)]


def flip(offset: int, mask: int = 1) -> Callable[[bytearray], bytearray]:
    def change(content: bytearray) -> bytearray:
        content[offset] ^= mask
        return content

    return change


def zero(begin: int, end: int) -> Callable[[bytearray], bytearray]:
    def change(content: bytearray) -> bytearray:
        content[begin:end] = bytes(end - begin)
        return content

    return change


def test_every_round_survives_a_kill(data: Path) -> None:
    report = check_wal(data / "rocks")
    assert (report.fault, report.last, report.synced) == (None, ROUNDS, SYNCED)
    assert reopen(data) == ROUNDS
    assert reopen(data) == ROUNDS


@pytest.mark.parametrize("number", [1, 15, SYNCED])
def test_bit_flipped_in_a_synced_batch_is_damage(data: Path, number: int) -> None:
    alter_wal(data, flip(ends(data)[number] - 100))
    text = refused(data)
    assert f"round {number} was synced but is missing from the log" in text
    assert "docs/run/change.md#replace-a-node" in text


@pytest.mark.parametrize("number", [SYNCED + 1, SYNCED + 5, ROUNDS])
def test_bit_flipped_after_the_last_synced_batch_cuts_the_log_there(data: Path, number: int) -> None:
    alter_wal(data, flip(ends(data)[number] - 100))
    assert reopen(data) == number - 1
    assert reopen(data) == number - 1
    assert not (data / "recovering").exists()


def test_first_batch_with_a_recycled_record_type_is_damage(data: Path) -> None:
    # RocksDB itself would open this log in every mode, as if it were empty.
    alter_wal(data, flip(6, 4))
    assert "round 0 was synced" in refused(data)


def test_later_batch_with_a_recycled_record_type_is_damage(data: Path) -> None:
    # RocksDB's own recovery would never return.
    alter_wal(data, flip(ends(data)[4] + 6, 4))
    assert "round 5 was synced" in refused(data)


@pytest.mark.parametrize("missing", [1, 100, 361])
def test_truncated_last_batch_is_a_torn_tail(data: Path, missing: int) -> None:
    alter_wal(data, lambda content: content[: ends(data)[ROUNDS] - missing])
    assert reopen(data) == ROUNDS - 1


def test_truncated_log_without_evidence_of_later_syncs_opens_at_its_last_batch(data: Path) -> None:
    # The disk has lost acknowledged data, but what remains is valid. Only peers could notice.
    alter_wal(data, lambda content: content[: ends(data)[10] + 5])
    assert reopen(data) == 10


@pytest.mark.parametrize("zeros", [1, 6, 7])
def test_zeros_after_the_last_batch_are_no_damage(data: Path, zeros: int) -> None:
    alter_wal(data, lambda content: content[: ends(data)[ROUNDS]] + bytes(zeros))
    assert reopen(data) == ROUNDS
    assert reopen(data) == ROUNDS


def test_a_last_log_file_of_zeros_is_no_damage(data: Path) -> None:
    (wal,) = wal_files(data / "rocks")
    (data / "rocks" / f"{int(wal.stem) + 1:06}.log").write_bytes(bytes(3))
    assert reopen(data) == ROUNDS


def test_trailing_zeros_are_no_fault(data: Path) -> None:
    alter_wal(data, lambda content: content[: ends(data)[ROUNDS]] + bytes(70_000))
    assert check_wal(data / "rocks").fault is None
    assert reopen(data) == ROUNDS


def test_trailing_garbage_is_a_torn_tail(data: Path) -> None:
    alter_wal(data, lambda content: content[: ends(data)[ROUNDS]] + bytearray(range(1, 256)) * 8)
    assert reopen(data) == ROUNDS


def test_zeroed_page_is_damage_if_it_was_synced_and_otherwise_a_torn_tail(data: Path, tmp_path: Path) -> None:
    shutil.copytree(data, tmp_path / "other")
    marks = ends(data)
    alter_wal(data, zero(marks[9], marks[12]))
    assert "round 10 was synced" in refused(data)
    alter_wal(tmp_path / "other", zero(marks[SYNCED + 1], marks[SYNCED + 3]))
    assert reopen(tmp_path / "other") == SYNCED + 1


def several_logs(path: Path, synced: int) -> list[Path]:
    """A crashed store in ``path`` with rounds 1 to 10, 11 to 20 and 21 to 30 in a log file each; rounds 1
    to ``synced`` are synced."""
    origin = path.with_name(f"origin-{path.name}")
    directory = StoreDirectory.open(origin, "n1")
    store = RocksStore.open(directory)
    for rounds in (10, 20, 30):
        write_rounds(store, rounds, synced)
        if rounds < 30:
            # Flushing only the state begins a new file. The old one stays, since the log needs it.
            store._families[2].flush(True)
    shutil.copytree(origin, path)
    store.close()
    directory.close()
    return wal_files(path / "rocks")


def test_several_log_files_are_read_as_one_log(tmp_path: Path) -> None:
    assert len(several_logs(tmp_path / "data", 20)) == 3
    assert reopen(tmp_path / "data") == 30


@pytest.mark.parametrize("lost", [0, 1])
def test_lost_log_file_is_damage_if_it_was_synced(tmp_path: Path, lost: int) -> None:
    several_logs(tmp_path / "data", 20)[lost].unlink()
    refused(tmp_path / "data")


@pytest.mark.parametrize("synced", [12, 20])
def test_gap_between_log_files_is_damage_only_if_it_was_synced(tmp_path: Path, synced: int) -> None:
    # The power failed when the last file was on the disk, but not the end of the file before it.
    middle = several_logs(tmp_path / "data", synced)[1]
    content = middle.read_bytes()
    marks = [item.end for item in read_wal(content, int(middle.stem)) if isinstance(item, WalBatch)]
    middle.write_bytes(content[: marks[4]])
    if synced == 20:
        assert "round 16 was synced" in refused(tmp_path / "data")
    else:
        assert reopen(tmp_path / "data") == 15
        assert reopen(tmp_path / "data") == 15


def test_obsolete_log_file_after_a_kill_is_ignored(tmp_path: Path) -> None:
    directory = StoreDirectory.open(tmp_path / "origin", "n1")
    store = RocksStore.open(directory)
    write_rounds(store, 10, 10)
    (first,) = wal_files(tmp_path / "origin" / "rocks")
    obsolete = first.read_bytes()
    for rounds in (20, 30):
        for family in store._families:
            family.flush(True)
        write_rounds(store, rounds, rounds)
    shutil.copytree(tmp_path / "origin", tmp_path / "data")
    store.close()
    directory.close()
    # The files of rounds 1 to 20 were obsolete, and only the second one was deleted.
    assert not (tmp_path / "data" / "rocks" / first.name).exists()
    (tmp_path / "data" / "rocks" / first.name).write_bytes(obsolete)
    assert reopen(tmp_path / "data") == 30


def test_damaged_row_of_state_is_noticed_when_it_is_read(tmp_path: Path) -> None:
    directory = StoreDirectory.open(tmp_path / "data", "n1")
    store = RocksStore.open(directory)
    write_rounds(store, 5, 5)
    batch = store.batch(6)
    for number in range(5_000):
        batch.put_state(GROUP, 1, b"%06d" % number, b"value %d" % number * 20)
    batch.set_applied(GROUP, Index(5), Membership((ReplicaId(1),)))
    assert store.write(batch)
    store._families[2].flush(True)
    store.close()
    directory.close()
    table = max((tmp_path / "data" / "rocks").glob("*.sst"), key=lambda path: path.stat().st_size)
    content = bytearray(table.read_bytes())
    content[len(content) // 2] ^= 1
    table.write_bytes(content)
    directory = StoreDirectory.open(tmp_path / "data", "n1")
    store = RocksStore.open(directory)
    state = store.state(GROUP, 1)
    snapshot = store.state_snapshot(GROUP, 1)
    assert state.get(b"000001") == b"value 1" * 20
    assert not directory.is_damaged
    for view in (state, snapshot):
        for reverse in (False, True):
            with pytest.raises(StoreDamaged, match="checksum"):
                list(view.scan(b"", None, reverse=reverse))
    assert directory.is_damaged
    for view in (state, snapshot):
        with pytest.raises(StoreDamaged):
            for number in range(5_000):
                view.get(b"%06d" % number)
    store.close()
    directory.close()
    assert "checksum" in refused(tmp_path / "data")


def test_deleted_log_is_damage_if_a_recovery_requires_its_rounds(data: Path) -> None:
    # An earlier start found a torn tail, recorded the required round, and was killed.
    directory = StoreDirectory.open(data, "n1")
    directory.mark_recovering(SYNCED)
    directory.close()
    alter_wal(data, lambda content: content[: ends(data)[10]])
    assert f"ends at round 10, but round {SYNCED} was synced" in refused(data)


def test_missing_database_is_damage(data: Path) -> None:
    shutil.rmtree(data / "rocks")
    assert "its database is gone" in refused(data)


@pytest.mark.parametrize("pattern", ["CURRENT", "MANIFEST-*"])
def test_missing_file_of_the_database_is_damage(data: Path, pattern: str) -> None:
    (found,) = (data / "rocks").glob(pattern)
    found.unlink()
    refused(data)


def test_truncated_manifest_is_damage(data: Path) -> None:
    (manifest,) = (data / "rocks").glob("MANIFEST-*")
    manifest.write_bytes(manifest.read_bytes()[:-3])
    refused(data)


def test_database_of_another_store_is_damage(data: Path, tmp_path: Path) -> None:
    other = StoreDirectory.open(tmp_path / "other", "n1")
    RocksStore.open(other).close()
    other.close()
    shutil.rmtree(data / "rocks")
    shutil.copytree(tmp_path / "other" / "rocks", data / "rocks")
    assert "another store" in refused(data)


def test_interrupted_first_opening_starts_again(tmp_path: Path) -> None:
    directory = StoreDirectory.open(tmp_path / "data", "n1")
    store_id = directory.store_id
    directory.close()
    (tmp_path / "data" / "rocks").mkdir()
    (tmp_path / "data" / "rocks" / "CURRENT").write_bytes(b"half")
    directory = StoreDirectory.open(tmp_path / "data", "n1")
    assert directory.store_id == store_id
    store = RocksStore.open(directory)
    assert store.last_round == 0
    store.close()
    directory.close()


@pytest.mark.parametrize("table", range(2))
def test_damaged_table_is_noticed_and_marked(data: Path, table: int) -> None:
    directory = StoreDirectory.open(data, "n1")
    store = RocksStore.open(directory)
    for family in store._families:
        family.flush(True)
    store.close()
    directory.close()
    tables = sorted((data / "rocks").glob("*.sst"), key=lambda path: path.stat().st_size)
    assert len(tables) >= 2
    victim = tables[table]
    content = bytearray(victim.read_bytes())
    content[len(content) // 3] ^= 1
    victim.write_bytes(content)
    refused(data)


def test_damage_found_by_a_compaction_marks_the_store_at_the_close(data: Path) -> None:
    class Part:
        """Reports at its close what a compaction has found."""

        def __init__(self, part: Any) -> None:
            self._part = part

        def close(self) -> None:
            self._part.close()
            raise RuntimeError("Corruption: block checksum mismatch: stored = 1, computed = 2")

    directory = StoreDirectory.open(data, "n1")
    store = RocksStore.open(directory)
    store._families[0] = cast(Any, Part(store._families[0]))
    with pytest.raises(StoreDamaged, match="cannot be closed: Corruption: block checksum mismatch"):
        store.close()
    assert directory.database not in _THREADS._open_stores, "a forked child could open no store"
    directory.close()
    assert "block checksum mismatch" in refused(data)


def test_damage_found_by_a_read_marks_the_store(data: Path) -> None:
    directory = StoreDirectory.open(data, "n1")
    store = RocksStore.open(directory)
    batch = store.batch(ROUNDS + 1)
    batch.set_applied(GROUP, Index(ROUNDS), Membership((ReplicaId(1),)))
    assert store.write(batch)
    store.close()
    directory.close()
    directory = StoreDirectory.open(data, "n1")
    store = RocksStore.open(directory)
    log = store.log(GROUP)
    raw = store._families[0]
    key = next(iter(raw.keys()))
    record = bytearray(raw[key] or b"")
    record[-1] ^= 1
    raw[key] = bytes(record)
    with pytest.raises(StoreDamaged, match="fails its checksum"):
        log.term(Index(1))
    store.close()
    directory.close()
    assert "fails its checksum" in refused(data)


@pytest.mark.parametrize("index", [1, 5, ROUNDS - 10])
def test_missing_entry_after_a_cut_is_found_at_the_opening(data: Path, index: int) -> None:
    directory = StoreDirectory.open(data, "n1")
    store = RocksStore.open(directory)
    batch = store.batch(ROUNDS + 1)
    batch.set_applied(GROUP, Index(ROUNDS), Membership((ReplicaId(1),)))
    batch.cut_log(GROUP, Index(10), store.log(GROUP).term(Index(10)))
    assert store.write(batch)
    keys = list(store._families[0].keys())
    assert len(keys) == ROUNDS - 10
    del store._families[0][keys[index - 1]]
    store.close()
    directory.close()
    text = refused(data)
    assert "has a gap" in text or "its log ends at" in text


def test_cut_of_entries_that_were_not_applied_is_damage(data: Path) -> None:
    directory = StoreDirectory.open(data, "n1")
    store = RocksStore.open(directory)
    batch = store.batch(ROUNDS + 1)
    batch.cut_log(GROUP, Index(10), store.log(GROUP).term(Index(10)))
    assert store.write(batch)
    store.close()
    directory.close()
    assert "was cut at entry 10" in refused(data)


@pytest.mark.parametrize("index", [1, 20, ROUNDS])
def test_missing_entry_is_found_at_the_opening(data: Path, index: int) -> None:
    directory = StoreDirectory.open(data, "n1")
    store = RocksStore.open(directory)
    batch = store.batch(ROUNDS + 1)
    batch.set_applied(GROUP, Index(ROUNDS), Membership((ReplicaId(1),)))
    assert store.write(batch)
    keys = list(store._families[0].keys())
    del store._families[0][keys[index - 1]]
    store.close()
    directory.close()
    text = refused(data)
    assert "has a gap" in text or "its log ends at" in text


def files_of(data: Path) -> dict[str, bytes]:
    return {str(path.relative_to(data)): path.read_bytes() for path in data.rglob("*") if path.is_file()}


def test_a_check_of_all_data_changes_nothing(data: Path) -> None:
    before = files_of(data)
    counts: list[int] = []
    assert [part.fault for part in verify(data, counts.append)] == [""] * 4
    after = files_of(data)
    assert after | {"lock": before["lock"]} == before


def test_a_store_without_its_write_ahead_log_is_refused_until_that_is_back(data: Path) -> None:
    directory = StoreDirectory.open(data, "n1")
    store = RocksStore.open(directory)
    write_rounds(store, ROUNDS + 10, ROUNDS + 5)
    last = store.last_round
    store.close()
    for path in wal_files(data / "rocks"):
        assert not path.stat().st_size  # After a clean stop, as the message says.
        path.unlink()
    with pytest.raises(StoreFailed, match="is gone") as refused:
        RocksStore.open(directory)
    directory.close()
    assert verify(data, lambda _: None)[-1].fault == str(refused.value)
    (data / "rocks" / str(refused.value).split()[-2]).touch()
    directory = StoreDirectory.open(data, "n1")
    store = RocksStore.open(directory)
    assert store.last_round == last
    store.close()
    directory.close()


def test_a_check_of_all_data_finds_a_flipped_bit_anywhere(data: Path) -> None:
    directory = StoreDirectory.open(data, "n1")
    store = RocksStore.open(directory)  # Writes everything to tables.
    write_rounds(store, ROUNDS + 10, ROUNDS + 5)
    copy = data.with_name("copy")
    shutil.copytree(data, copy)
    store.close()
    directory.close()
    parts = verify(copy, lambda _: None)
    assert [(part.part, part.rows) for part in parts[:1]] == [("log", ROUNDS)]
    [table] = [path for path in (copy / "rocks").glob("*.sst") if path.stat().st_size > 5000]
    for path in (table, wal_files(copy / "rocks")[-1]):
        content = path.read_bytes()
        at = 300  # In the first of many records.
        path.write_bytes(content[:at] + bytes([content[at] ^ 1]) + content[at + 1 :])
        assert any(part.fault for part in verify(copy, lambda _: None)), path
        path.write_bytes(content)
    assert not (copy / "damaged").exists()
    assert not any(part.fault for part in verify(copy, lambda _: None))
