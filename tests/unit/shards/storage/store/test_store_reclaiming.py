"""The store drops removed rows by itself, when that is worth it, and the engine never waits for it."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from quorate.raftgroup.types import Entry, EntryKind, Index, Term
from quorate.shards.replica.interfaces.store import Batch
from quorate.shards.storage.store.batch import LOG, STATE
from quorate.shards.storage.store.reclaiming.reclaimer import Reclaimer
from quorate.shards.storage.store.reclaiming.removals import ROWS_MIN, TABLE_BYTES, Removals, Span, TableFile
from quorate.shards.storage.store.reclaiming.scan_timing import SCANS_PER_SAMPLE, ScanTiming
from quorate.shards.storage.store.rocks import RocksStore
from tests.helpers.waiting import GUARD_S, wait_until
from tests.unit.shards.storage.store.opened_store import GROUP, Opened, append, create, put

KEYS = [b"k%08d" % number for number in range(2000)]
TABLES = [TableFile(str(at), 2, bytes([at]), bytes([at, 255]), TABLE_BYTES, 0) for at in range(1, 200)]
REMOVALS: dict[str, tuple[int, Callable[[Batch], object]]] = {
    "rows": (STATE, lambda batch: batch.write_state(GROUP, 1, b"", dict.fromkeys(KEYS))),
    "range": (STATE, lambda batch: batch.drop_rows(GROUP, 1, KEYS[0], KEYS[-1])),
    "epoch": (STATE, lambda batch: batch.drop_state(GROUP, 1)),
    "log": (LOG, lambda batch: batch.cut_log(GROUP, Index(1), Term(1))),
}


@pytest.fixture
def opened(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Opened]:
    """A store whose tables have rows and a log entry."""
    monkeypatch.setattr("quorate.shards.storage.store.reclaiming.reclaimer.CHECK_INTERVAL_S", 0.01)
    found = Opened(tmp_path / "data")
    create(found.store, GROUP)
    put(found.store, dict.fromkeys(KEYS, b"value"))
    append(found.store, GROUP, [Entry(Term(1), Index(1), EntryKind.NORMAL, os.urandom(1000))], 0)
    found.reopen()
    yield found
    found.close()


def table_bytes(store: RocksStore, family: int) -> int | None:
    return store._families[family].property_int_value("rocksdb.live-sst-files-size")


@pytest.mark.parametrize("kind", REMOVALS)
def test_on_a_full_disk_every_kind_of_removal_frees_its_tables(opened: Opened, kind: str) -> None:
    store, (family, remove) = opened.store, REMOVALS[kind]
    assert table_bytes(store, family)
    batch = store.batch(store.last_round + 1)
    remove(batch)
    assert store.write(batch)
    store.space.free = store.space.reserve
    wait_until(lambda: not table_bytes(store, family))
    assert table_bytes(store, LOG if family == STATE else STATE)


@pytest.mark.parametrize("restarts", [False, True])
def test_many_removed_rows_are_dropped_without_further_writes(opened: Opened, restarts: bool) -> None:
    if restarts:
        opened.store._reclaimer.close()
    put(opened.store, dict.fromkeys(KEYS))
    if restarts:
        opened.reopen()
    wait_until(lambda: not table_bytes(opened.store, STATE))


def test_the_last_reader_of_a_table_leaves_its_deletion_to_another_thread(opened: Opened) -> None:
    store, folder = opened.store, opened.directory.database
    view = store.state_snapshot(GROUP, 1)
    put(store, dict.fromkeys(KEYS))
    wait_until(lambda: not table_bytes(store, STATE))
    tables = set(folder.glob("*.sst"))
    del view
    wait_until(lambda: tables - set(folder.glob("*.sst")))
    opened.close()
    lines = (folder / "LOG").read_text().splitlines()  # Each begins with the time and the thread.
    threads = {line.split()[1] for line in lines if "table_file_deletion" in line}
    assert threads
    assert threads.isdisjoint([str(threading.get_ident()), str(threading.get_native_id())])


def test_a_store_whose_compaction_was_cancelled_closes_and_loses_nothing(opened: Opened) -> None:
    put(opened.store, {b"late": b"row"})
    opened.store._reclaimer._compactor.cancel()
    opened.reopen()
    assert opened.store.state(GROUP, 1).get(b"late") == b"row"


def test_scans_over_removed_rows_count_as_lost_time(opened: Opened) -> None:
    store = opened.store
    store._reclaimer.close()
    put(store, dict.fromkeys(b"z%08d" % number for number in range(20_000)))
    for reverse in (False, True):
        store._scans.lost_s = 0.0
        for _ in range(SCANS_PER_SAMPLE):
            assert len(list(store.state(GROUP, 1).scan(KEYS[-1], None, reverse=reverse))) == 1
        assert store._scans.lost_s > 0


@pytest.mark.parametrize(("waited_s", "lost_s"), [(600.0, 0.0), (0.0, 0.1)])
def test_few_removals_rewrite_a_table_only_after_a_while_or_for_slow_scans(
    waited_s: float, lost_s: float
) -> None:
    removals = Removals(TABLES)
    removals.add_keys([b"\x05far away", *KEYS[:ROWS_MIN]])
    assert removals.take_if_worthwhile(1.0, 0.0) is None
    assert removals.take_if_worthwhile(waited_s, lost_s) == Span(b"k", b"l", float(ROWS_MIN))
    assert removals.take_if_worthwhile(waited_s, lost_s) is None


def test_a_large_range_pays_for_itself_and_is_compacted_in_parts() -> None:
    removals = Removals(TABLES)
    removals.add_range(b"\x10", b"\x80")
    removals.update_cell_bounds(TABLES[1:])
    spans = sorted(iter(lambda: removals.take_if_worthwhile(0.0, 0.0), None))
    assert len(spans) > 5
    assert [b"\x10", *(span.end for span in spans)] == [*(span.begin for span in spans), b"\x80"]


def full_reclaimer(compact: Callable[[int, Span], bool], cancel: Callable[[], None]) -> Reclaimer:
    compactor: Any = SimpleNamespace(tables=lambda family: TABLES, compact=compact, cancel=cancel)
    space: Any = SimpleNamespace(is_low=True, free=TABLE_BYTES)
    reclaimer = Reclaimer(compactor, space, ScanTiming(), count(0.0).__next__)
    reclaimer.count_deletions([b"key"], [])
    return reclaimer


def test_a_failed_compaction_is_repeated_after_a_rest() -> None:
    results = [True, True, False]
    reclaimer = full_reclaimer(lambda family, span: results.pop(), lambda: None)
    reclaimer.step()
    reclaimer.step()
    assert results == [True, True]
    for _ in range(20):
        reclaimer.step()
    assert results == [True]


def test_slow_scans_shorten_the_rest() -> None:
    spans: list[Span] = []
    scans = ScanTiming()
    compactor: Any = SimpleNamespace(tables=lambda family: (), compact=lambda _, span: spans.append(span))
    space: Any = SimpleNamespace(is_low=False, is_wanted=False)
    reclaimer = Reclaimer(compactor, space, scans, count(0.0).__next__)
    reclaimer.count_deletions(list(KEYS), [])
    for _ in range(20):
        reclaimer.step()
    assert len(spans) == 1
    scans.lost_s = 1.0
    reclaimer.step()
    assert len(spans) == 2


def test_the_rows_of_an_abandoned_copy_are_compacted_once_their_space_is_wanted_and_that_fits() -> None:
    spans: list[Span] = []
    compactor: Any = SimpleNamespace(tables=lambda family: TABLES, compact=lambda _, span: spans.append(span))
    space: Any = SimpleNamespace(is_low=False, is_wanted=False, free=9 * TABLE_BYTES, reserve=TABLE_BYTES)
    reclaimer = Reclaimer(compactor, space, ScanTiming(), count(0.0).__next__)
    reclaimer.count_deletions([], [(STATE, b"a", b"b")])
    reclaimer.step()
    assert not spans
    space.is_wanted, space.free = True, TABLE_BYTES + 1
    reclaimer.step()
    assert not spans
    space.free = 9 * TABLE_BYTES
    reclaimer.step()
    assert len(spans) == 1


def test_neither_writes_nor_closing_wait_for_a_compaction(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorate.shards.storage.store.reclaiming.reclaimer.CHECK_INTERVAL_S", 0.01)
    began, cancelled, ends = threading.Event(), threading.Event(), []

    def compact(family: int, span: Span) -> bool:
        began.set()
        ends.append(cancelled.wait(GUARD_S))
        return False

    reclaimer = full_reclaimer(compact, cancelled.set)
    reclaimer.start()
    assert began.wait(GUARD_S)
    reclaimer.count_deletions([b"another"], [])
    reclaimer.close()
    assert ends == [True]
