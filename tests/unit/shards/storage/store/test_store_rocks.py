"""The store: writes are atomic and ordered, and survive a restart."""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.bench.verify.world.disk import Disk, SimStore
from quorate.primitives.errors import InvariantViolation
from quorate.primitives.wire.ids import GroupId
from quorate.raftgroup.types import Entry, EntryKind, HardState, Index, Membership, ReplicaId, Term
from quorate.shards.replica.interfaces.store import ReplicaIdentity, StoredReplica, StoreFailed
from quorate.shards.storage.store.directory import StoreDirectory
from quorate.shards.storage.store.rocks import RocksStore, StoreSettings
from tests.unit.shards.storage.store.opened_store import (
    GROUP,
    MEMBERS,
    Opened,
    append,
    create,
    entries,
    log_of,
    put,
)


@pytest.fixture
def opened(tmp_path: Path) -> Iterator[Opened]:
    found = Opened(tmp_path / "data")
    yield found
    found.close()


def test_new_store_is_empty(opened: Opened) -> None:
    assert opened.store.last_round == 0
    assert opened.store.replicas() == []
    log = opened.store.log(GROUP)
    assert (log.first_index(), log.last_index(), log.term(Index(0))) == (1, 0, 0)
    assert opened.store.state(GROUP, 1).get(b"k") is None


def test_everything_written_is_there_after_reopening(tmp_path: Path) -> None:
    opened = Opened(tmp_path / "data")
    create(opened.store, 0, 7)
    batch = opened.store.batch(2)
    batch.append(GROUP, entries(3, 1, 2, 3), Index(0))
    batch.hard_state(GROUP, HardState(Term(3), ReplicaId(2), Index(2)))
    batch.set_applied(GROUP, Index(2), Membership((ReplicaId(1),)))
    batch.put_state(GROUP, 1, b"key", b"value")
    assert opened.store.write(batch)
    opened.close()
    opened = Opened(tmp_path / "data")
    store = opened.store
    assert store.last_round == 2
    first, second = store.replicas()
    assert first == StoredReplica(
        ReplicaIdentity(GroupId(0), ReplicaId(10)), MEMBERS, HardState(Term(9)), Index(0), 1
    )
    assert second == StoredReplica(
        ReplicaIdentity(GROUP, ReplicaId(17)),
        Membership((ReplicaId(1),)),
        HardState(Term(3), ReplicaId(2), Index(2)),
        Index(2),
        1,
    )
    assert log_of(store, GROUP) == [(3, 1, b"3/1"), (3, 2, b"3/2"), (3, 3, b"3/3")]
    assert store.log(GROUP).term(Index(3)) == 3
    assert store.state(GROUP, 1).get(b"key") == b"value"
    opened.close()


def test_rewritten_suffix_leaves_no_stale_tail(tmp_path: Path) -> None:
    opened = Opened(tmp_path / "data")
    create(opened.store, 7)
    append(opened.store, 7, entries(1, 1, 2, 3, 4, 5), 0)
    append(opened.store, 7, entries(2, 3), 5)
    expected = [(1, 1, b"1/1"), (1, 2, b"1/2"), (2, 3, b"2/3")]
    assert log_of(opened.store, 7) == expected
    assert opened.store.log(GROUP).last_index() == 3
    opened.close()
    opened = Opened(tmp_path / "data")
    assert log_of(opened.store, 7) == expected
    append(opened.store, 7, entries(3, 4), 3)
    assert log_of(opened.store, 7) == [*expected, (3, 4, b"3/4")]
    opened.close()


def test_one_batch_can_append_twice_to_a_group(opened: Opened) -> None:
    create(opened.store, 7)
    batch = opened.store.batch(2)
    batch.append(GROUP, entries(1, 1, 2, 3), Index(0))
    batch.append(GROUP, entries(2, 2), Index(3))
    assert opened.store.write(batch)
    assert log_of(opened.store, 7) == [(1, 1, b"1/1"), (2, 2, b"2/2")]


def test_append_that_would_leave_a_gap_or_a_stale_tail_is_refused(opened: Opened) -> None:
    create(opened.store, 7)
    append(opened.store, 7, entries(1, 1, 2, 3), 0)
    for found, last_stored in ((entries(1, 5), 3), (entries(2, 2), 2), (entries(2, 4), 4)):
        batch = opened.store.batch(3)
        batch.append(GROUP, found, Index(last_stored))
        with pytest.raises(InvariantViolation):
            opened.store.write(batch)
    with pytest.raises(InvariantViolation, match="contiguous"):
        opened.store.batch(3).append(GROUP, entries(1, 4, 6), Index(3))


def test_rounds_must_be_written_in_order(opened: Opened) -> None:
    with pytest.raises(InvariantViolation, match="round 2 is written after 0"):
        opened.store.write(opened.store.batch(2))
    create(opened.store, 7)
    with pytest.raises(InvariantViolation, match="round 1 is written after 1"):
        opened.store.write(opened.store.batch(1))
    with pytest.raises(InvariantViolation, match="cannot be synced"):
        opened.store.on_synced(2)


def test_entries_stop_at_the_byte_limit_after_at_least_one(opened: Opened) -> None:
    create(opened.store, 7)
    append(opened.store, 7, entries(1, *range(1, 11)), 0)
    log = opened.store.log(GROUP)
    assert [entry.index for entry in log.entries(Index(4), Index(99), 1)] == [4]
    assert [entry.index for entry in log.entries(Index(4), Index(99), 50)] == [4, 5]
    assert [entry.index for entry in log.entries(Index(4), Index(7), 1 << 20)] == [4, 5, 6]
    with pytest.raises(InvariantViolation):
        log.entries(Index(11), Index(12), 1)
    with pytest.raises(InvariantViolation):
        log.term(Index(11))


def test_logs_of_neighbouring_groups_are_separate(opened: Opened) -> None:
    create(opened.store, 6, 7, 8)
    for group in (6, 7, 8):
        append(opened.store, group, entries(group, 1, 2), 0)
    assert log_of(opened.store, 7) == [(7, 1, b"7/1"), (7, 2, b"7/2")]


def test_rows_that_are_set_after_a_range_deletion_stay(opened: Opened) -> None:
    stores: tuple[RocksStore | SimStore, ...] = (opened.store, SimStore(Disk()))
    for store in stores:
        create(store, GROUP, GROUP + 1)
        first = store.batch(store.last_round + 1)
        for epoch in (1, 2):
            for group in (GROUP, GroupId(GROUP + 1)):
                first.write_state(group, epoch, b"", {b"k%d" % number: b"old" for number in range(9)})
        assert store.write(first)
        before = store.state_snapshot(GROUP, 1)
        batch = store.batch(store.last_round + 1)
        batch.put_state(GROUP, 1, b"k4", b"set before")
        batch.drop_rows(GROUP, 1, b"k2", b"k6")
        batch.put_state(GROUP, 1, b"k5", b"set after")
        assert not batch.is_empty and store.write(batch)
        kept = {b"k%d" % number: b"old" for number in (0, 1, 7, 8)} | {b"k5": b"set after"}
        assert dict(store.state(GROUP, 1).scan(b"", None)) == kept
        assert store.state(GROUP, 1).get(b"k4") is None
        assert len(dict(before.scan(b"", None))) == 9
        for group, epoch in ((GROUP, 2), (GroupId(GROUP + 1), 1)):
            assert len(dict(store.state(group, epoch).scan(b"", None))) == 9
    opened.reopen()
    assert dict(opened.store.state(GROUP, 1).scan(b"", None)) == kept


def test_scan_gives_the_rows_within_bounds_in_both_directions(opened: Opened) -> None:
    put(opened.store, {b"a": b"1", b"b": b"2", b"c": b"3", b"\xff\xff": b"4", b"": b"0"})
    for group, epoch in ((GROUP, 0), (GROUP, 2), (GROUP - 1, 1), (GROUP + 1, 1), (GROUP - 1, 0xFFFFFFFE)):
        put(opened.store, {b"": b"x", b"b": b"x", b"\xff\xff\xff": b"x"}, group, epoch)
    everything = [(b"", b"0"), (b"a", b"1"), (b"b", b"2"), (b"c", b"3"), (b"\xff\xff", b"4")]
    for view in (opened.store.state(GROUP, 1), opened.store.state_snapshot(GROUP, 1)):
        for start, end, expected in (
            (b"", None, everything),
            (b"b", None, everything[2:]),
            (b"", b"b", everything[:2]),
            (b"a", b"c", everything[1:3]),
            (b"aa", b"bb", everything[2:3]),
            (b"c", b"a", []),
            (b"a", b"a", []),
            (b"d", None, everything[4:]),
            (b"d", b"e", []),
            (b"", b"", []),
        ):
            assert list(view.scan(start, end)) == expected
            assert list(view.scan(start, end, reverse=True)) == expected[::-1]


def test_scan_does_not_see_later_writes(opened: Opened) -> None:
    put(opened.store, {b"a": b"1", b"b": b"2"})
    rows = opened.store.state(GROUP, 1).scan(b"", None)
    put(opened.store, {b"a": None, b"b": b"3", b"c": b"4"})
    assert list(rows) == [(b"a", b"1"), (b"b", b"2")]


def test_snapshot_does_not_see_later_writes_on_any_thread(opened: Opened) -> None:
    put(opened.store, {b"a": b"1", b"b": b"2"})
    view = opened.store.state_snapshot(GROUP, 1)
    put(opened.store, {b"a": None, b"b": b"3", b"c": b"4"})
    seen: list[object] = []

    def read() -> None:
        seen.append((view.get(b"a"), view.get(b"b"), view.get(b"c")))
        seen.append(list(view.scan(b"", None)))

    thread = threading.Thread(target=read)
    thread.start()
    thread.join()
    assert seen == [(b"1", b"2", None), [(b"a", b"1"), (b"b", b"2")]]
    assert list(opened.store.state(GROUP, 1).scan(b"", None)) == [(b"b", b"3"), (b"c", b"4")]


def test_scans_and_reads_of_one_snapshot_do_not_disturb_each_other(opened: Opened) -> None:
    put(opened.store, {b"%02d" % number: b"v%d" % number for number in range(20)})
    view = opened.store.state_snapshot(GROUP, 1)
    put(opened.store, {b"%02d" % number: None for number in range(0, 20, 2)})
    up, down = view.scan(b"03", b"15"), view.scan(b"03", b"15", reverse=True)
    rising, falling = [], []
    for _ in range(12):
        rising.append(next(up)[0])
        assert view.get(b"19") == b"v19"
        falling.append(next(down)[0])
    assert rising == falling[::-1] == [b"%02d" % number for number in range(3, 15)]
    assert (list(up), list(down)) == ([], [])


def test_close_releases_the_database_under_live_scans_and_snapshots(tmp_path: Path) -> None:
    opened = Opened(tmp_path / "data")
    put(opened.store, {b"a": b"1", b"b": b"2"})
    state = opened.store.state(GROUP, 1)
    view = opened.store.state_snapshot(GROUP, 1)
    begun = [state.scan(b"", None), view.scan(b"", None), view.scan(b"", None, reverse=True)]
    for rows in begun:
        next(rows)
    opened.close()
    again = Opened(tmp_path / "data")
    assert again.store.state(GROUP, 1).get(b"a") == b"1"
    for rows in begun:
        with pytest.raises(StoreFailed):
            next(rows)
    with pytest.raises(StoreFailed):
        view.get(b"a")
    with pytest.raises(StoreFailed):
        state.get(b"a")
    again.close()
    again.close()


def test_refused_batch_is_written_whole_when_tried_again(tmp_path: Path) -> None:
    directory = StoreDirectory.open(tmp_path / "data", "n1")
    store = RocksStore.open(directory, StoreSettings(write_buffer_bytes=64 << 10, background_jobs=1))
    create(store, 7)
    batch = store.batch(2)
    # Buffers fill faster than RocksDB can flush them, so it refuses a write at some point.
    for _ in range(2000):
        log = store.log(GROUP)
        batch = store.batch(store.last_round + 1)
        index = log.last_index() + 1
        entry = Entry(Term(1), Index(index), EntryKind.NORMAL, bytes(200_000))
        batch.append(GROUP, [entry], log.last_index())
        batch.put_state(GROUP, 1, b"last", b"%d" % index)
        if not store.write(batch):
            break
    else:
        pytest.fail("no write was refused")
    refused = store.last_round + 1
    assert log.last_index() == index - 1
    assert store.state(GROUP, 1).get(b"last") == b"%d" % (index - 1)
    with pytest.raises(InvariantViolation, match="refused batch must be written"):
        store.write(store.batch(refused))
    patience = threading.Event()
    while not store.write(batch):
        assert store.last_round == refused - 1
        patience.wait(0.005)
    assert store.last_round == refused
    assert log.term(Index(index)) == 1
    assert store.state(GROUP, 1).get(b"last") == b"%d" % index
    store.close()
    directory.close()


@pytest.mark.interpreted
def test_failing_sync_is_reported_as_failure(opened: Opened) -> None:
    class Broken:
        def flush_wal(self, sync: bool) -> None:
            raise OSError("IO error: sync: Input/output error")

    whole = opened.store._database
    opened.store._database = Broken()  # type: ignore[misc, assignment]  # fails where the disk would
    try:
        with pytest.raises(StoreFailed, match="Input/output error"):
            opened.store.sync()
    finally:
        opened.store._database = whole  # type: ignore[misc]  # so that it can be closed


def test_closing_twice_does_nothing(opened: Opened) -> None:
    opened.store.close()
    opened.store.close()


def _applied(store: RocksStore, index: int, cut: tuple[int, int] | None = None) -> None:
    batch = store.batch(store.last_round + 1)
    batch.set_applied(GROUP, Index(index), MEMBERS)
    if cut is not None:
        batch.cut_log(GROUP, Index(cut[0]), Term(cut[1]))
    assert store.write(batch)


def test_a_cut_log_keeps_the_term_of_its_last_removed_entry(opened: Opened) -> None:
    store = opened.store
    create(store, GROUP)
    append(store, GROUP, entries(3, *range(1, 101)), 0)
    _applied(store, 90, (80, 3))
    _applied(store, 90, (85, 3))
    opened.reopen()
    log = opened.store.log(GROUP)
    assert (log.first_index(), log.last_index()) == (86, 100)
    assert (log.term(Index(85)), log.term(Index(86))) == (3, 3)
    assert [entry.index for entry in log.entries(Index(86), Index(90), 1 << 20)] == [86, 87, 88, 89]
    with pytest.raises(InvariantViolation):
        log.term(Index(84))
    append(opened.store, GROUP, entries(4, 96), 100)
    assert (log.last_index(), log.term(Index(96)), log.term(Index(95))) == (96, 4, 3)


def test_a_log_can_be_cut_completely_and_continued(opened: Opened) -> None:
    create(opened.store, GROUP)
    append(opened.store, GROUP, entries(3, 1, 2, 3), 0)
    _applied(opened.store, 3, (3, 3))
    opened.reopen()
    log = opened.store.log(GROUP)
    assert (log.first_index(), log.last_index(), log.term(Index(3))) == (4, 3, 3)
    append(opened.store, GROUP, entries(3, 4), 3)
    assert [entry.index for entry in log.entries(Index(4), Index(5), 100)] == [4]


def test_one_write_replaces_an_epoch_and_deletes_its_rows(opened: Opened) -> None:
    store = opened.store
    create(store, GROUP)
    append(store, GROUP, entries(3, 1, 2, 3), 0)
    put(store, {b"a": b"old", b"b": b"old"})
    batch = store.batch(store.last_round + 1)
    batch.use_epoch(GROUP, 2)
    batch.put_state(GROUP, 2, b"a", b"new")
    assert store.write(batch)
    cursor = store.state_snapshot(GROUP, 1)
    batch = store.batch(store.last_round + 1)
    batch.drop_state(GROUP, 1)
    identity = ReplicaIdentity(GROUP, ReplicaId(17))
    batch.switch(StoredReplica(identity, MEMBERS, HardState(Term(9), ReplicaId(1), Index(50)), Index(50), 2))
    batch.cut_log(GROUP, Index(50), Term(8), keep=False)
    assert store.write(batch)
    assert list(cursor.scan(b"", None)) == [(b"a", b"old"), (b"b", b"old")]
    del cursor
    opened.reopen()
    [stored] = opened.store.replicas()
    assert (stored.applied, stored.epoch, stored.epoch_used, stored.hard_state.commit) == (50, 2, 2, 50)
    assert list(opened.store.state(GROUP, 1).scan(b"", None)) == []
    assert list(opened.store.state(GROUP, 2).scan(b"", None)) == [(b"a", b"new")]
    log = opened.store.log(GROUP)
    assert (log.first_index(), log.last_index(), log.term(Index(50))) == (51, 50, 8)


def test_large_batches_are_written_at_the_rate_that_rocksdb_allows(opened: Opened) -> None:
    store = opened.store
    state = store._families[2]
    state.set_options({"level0_file_num_compaction_trigger": "100"})
    for at in range(2):
        put(store, {b"%d" % at: b""})
        state.flush()
    state.set_options({"level0_slowdown_writes_trigger": "2"})
    rate = store.write_limit()
    assert rate
    large = rate // 50
    rounds, pauses = 20, 0
    for number in range(rounds):
        batch = store.batch(store.last_round + 1)
        batch.put_state(GROUP, 1, b"%d" % number, bytes(large))
        while not store.write(batch):
            time.sleep(0.005)  # The engine waits like this before it tries again.
            pauses += 1
            # RocksDB's limit makes them take 0.4 s together, which are 80 pauses.
            assert pauses < 400, f"{number} of {rounds} got in"
    state.set_options({"level0_slowdown_writes_trigger": "50"})
    put(store, {b"free again": b""})


def test_a_batch_is_written_as_soon_as_rocksdb_accepts_writes_again(opened: Opened) -> None:
    store = opened.store
    state = store._families[2]
    state.set_options({"level0_file_num_compaction_trigger": "100"})
    for at in range(2):
        put(store, {b"%d" % at: b""})
        state.flush()
    state.set_options({"level0_stop_writes_trigger": "2", "level0_slowdown_writes_trigger": "2"})
    assert store.write_limit() == 0
    batch = store.batch(store.last_round + 1)
    batch.put_state(GROUP, 1, b"k", b"v")
    assert not any(store.write(batch) for _ in range(3))
    state.set_options({"level0_stop_writes_trigger": "50", "level0_slowdown_writes_trigger": "50"})
    assert store.write(batch)


def test_the_bound_on_the_space_of_a_group_follows_its_rows_into_tables(opened: Opened) -> None:
    store = opened.store
    batch = store.batch(store.last_round + 1)
    for number in range(100):
        batch.put_state(GROUP, 1, b"%d" % number, os.urandom(50_000))
    assert store.write(batch)
    assert store.stored_bytes_max(GROUP, 1) >= 5_000_000
    opened.reopen()
    assert opened.store.stored_bytes_max(GROUP, 1) >= 5_000_000
    assert opened.store.stored_bytes_max(GroupId(8), 1) < 1_000_000
