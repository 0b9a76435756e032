"""When groups are written: after a time, in slices, above a size, for a state hash and for a snapshot."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.shards.engine.flushes import FULL_TAIL_BYTES, Flushes
from quorate.shards.replica.interfaces.settings import EngineSettings
from quorate.shards.replica.interfaces.surroundings import Disk, Shortage
from quorate.shards.storage.store.log_times import LogTimes, MemoryNotes

pytestmark = pytest.mark.interpreted

SETTINGS = EngineSettings(
    flush_interval_ms=300, flush_slice_bytes=100, flush_bytes=1000, log_cut_interval_ms=500
)


class Driver:
    """Stands for one group's driver."""

    def __init__(self, group: int, written: list[int], cut: list[int]) -> None:
        self._group, self._written, self._cut = group, written, cut
        self.applying = SimpleNamespace(is_dirty=False, must_flush=False, overlay_bytes=0)
        self.is_quiesced = False

    def flush(self, batch: Any) -> None:
        assert self.applying.is_dirty
        self.applying.is_dirty = False
        self.applying.overlay_bytes = 0
        self._written.append(self._group)

    def note_time(self, now_ms: int) -> None:
        """Called with each flush."""

    def cut_log(self, batch: Any, settings: EngineSettings, connected: Any) -> None:
        assert settings.log_cut_interval_ms == SETTINGS.log_cut_interval_ms
        self.tail_bytes = settings.log_tail_bytes
        self._cut.append(self._group)


class Stage:
    """Some groups of one node, and what happened to them in each round."""

    def __init__(self, groups: int, settings: EngineSettings = SETTINGS, node: int = 0) -> None:
        self.written: list[int] = []
        self.cut: list[int] = []
        self.drivers: dict[GroupId, Any] = {
            GroupId(n): Driver(n, self.written, self.cut) for n in range(groups)
        }
        self.awaited: set[GroupId] = set()
        self.batches = 0
        self.settled = 0
        writer: Any = SimpleNamespace(
            batch=lambda: SimpleNamespace(is_empty=False),
            write=self._write,
            request_sync=self._request_sync,
            log_times=LogTimes(MemoryNotes(), b""),
        )
        context: Any = SimpleNamespace(
            node=NodeId(node), groups=SimpleNamespace(all=self.drivers), working_peers={}, settings=settings
        )
        self.disk = context.disk = Disk()
        self.flushes = Flushes(context, awaited=lambda: self.awaited, writer=writer, now_ms=0)
        self.round(0)
        self.cut.clear()
        self.batches = self.settled = 0

    def _write(self, batch: Any, waits: list[Any]) -> None:
        assert waits == []
        self.batches += 1

    def _request_sync(self) -> None:
        """A sync is requested for each batch, once it is written."""
        self.settled += 1
        assert self.settled == self.batches

    def apply(self, now_ms: int, group: int, size: int) -> None:
        driver = self.drivers[GroupId(group)]
        driver.applying.is_dirty = True
        driver.applying.overlay_bytes += size
        self.flushes.on_state_changed(now_ms, GroupId(group))

    def round(self, now_ms: int) -> list[int]:
        self.written.clear()
        self.flushes.round(now_ms, self.drivers)
        return list(self.written)


def test_a_group_is_written_once_some_time_after_its_first_change() -> None:
    stage = Stage(2)
    stage.apply(10, 1, 30)
    stage.apply(200, 1, 30)
    assert stage.flushes.due_ms == 310
    assert stage.round(309) == [] and stage.batches == 0
    assert stage.round(310) == [1] and stage.batches == 1
    assert stage.flushes.due_ms > 1 << 60
    stage.apply(320, 1, 30)
    assert stage.round(400) == []
    assert stage.flushes.due_ms == 620


def test_nodes_write_the_same_state_at_different_times_and_sizes() -> None:
    stages = [Stage(1, node=node) for node in range(1, 6)]
    for stage in stages:
        stage.apply(0, 0, 10)
    times = [stage.flushes.due_ms for stage in stages]
    assert len(set(times)) == len(stages)
    assert all(SETTINGS.flush_interval_ms <= time <= SETTINGS.flush_interval_ms * 3 // 2 for time in times)
    sizes = []
    for stage in stages:
        size = 10
        while not stage.round(0):
            size += 10
            stage.apply(0, 0, 10)
        sizes.append(size)
    assert len(set(sizes)) == len(stages)
    assert all(SETTINGS.flush_bytes < size <= SETTINGS.flush_bytes * 3 // 2 + 10 for size in sizes)


def test_due_groups_are_written_in_turns_in_the_order_of_their_changes() -> None:
    stage = Stage(5)
    for group, size in ((3, 60), (0, 60), (4, 500), (1, 50), (2, 50)):
        stage.apply(0, group, size)
    assert stage.round(300) == [3, 0], "the second goes beyond the slice"
    assert stage.flushes.due_ms == 300, "and the next round is not to wait"
    stage.apply(301, 3, 60)
    assert stage.round(301) == [4]
    assert stage.round(302) == [1, 2], "what has changed again is due anew"
    assert stage.flushes.due_ms == 601


def test_a_group_with_much_unwritten_state_or_a_due_hash_is_written_at_once() -> None:
    stage = Stage(3)
    for group in range(3):
        stage.apply(0, group, 900)
    assert stage.round(1) == []
    stage.apply(1, 1, 101)
    assert stage.round(1) == [1]
    stage.drivers[GroupId(2)].applying.must_flush = True
    assert stage.round(2) == [2]
    assert stage.round(3) == [], "its marker waits, but there is nothing to write"
    assert stage.round(300) == [0]


def test_a_busy_group_does_not_keep_others_from_being_written() -> None:
    stage = Stage(4)
    for group in (1, 2, 3):
        stage.apply(0, group, 60)
    stage.apply(299, 0, 2000)
    assert stage.round(299) == [0]
    stage.apply(300, 0, 2000)
    assert stage.round(300) == [0, 1, 2]
    stage.apply(301, 0, 2000)
    assert stage.round(301) == [0, 3]


def test_at_least_one_group_is_written_a_round() -> None:
    stage = Stage(2, replace(SETTINGS, flush_slice_bytes=0))
    stage.apply(0, 1, 60)
    stage.apply(0, 0, 60)
    assert stage.round(300) == [1]
    assert stage.round(301) == [0]


def test_groups_that_snapshots_wait_for_are_written_at_once() -> None:
    stage = Stage(4)
    for group in (2, 0, 3):
        stage.apply(0, group, 900)
    stage.awaited = {1, 3}
    assert stage.round(1) == [3] and stage.batches == 1
    assert stage.round(2) == [] and stage.batches == 1


def test_a_group_replaced_by_a_snapshot_has_nothing_to_write() -> None:
    stage = Stage(2)
    stage.apply(0, 0, 10)
    stage.apply(0, 1, 10)
    stage.drivers[GroupId(0)].applying.is_dirty = False
    assert stage.round(300) == [1]
    assert stage.round(700) == []


def test_a_full_disk_shortens_the_logs_of_idle_groups_too() -> None:
    stage = Stage(1)
    driver = stage.drivers[GroupId(0)]
    driver.is_quiesced = True
    stage.disk.shortage = Shortage.LOW
    stage.round(500)
    stage.round(1000)
    assert (stage.cut, driver.tail_bytes) == ([0], FULL_TAIL_BYTES)


def test_logs_are_cut_at_intervals_until_their_groups_rest() -> None:
    stage = Stage(2)
    stage.apply(0, 0, 1)
    stage.apply(0, 1, 1)
    stage.round(499)
    assert stage.cut == []
    stage.round(500)
    stage.round(999)
    assert stage.cut == [0, 1]
    stage.drivers[GroupId(1)].is_quiesced = True
    stage.round(1000)
    assert stage.cut == [0, 1, 0, 1]
    stage.round(1500)
    assert stage.cut == [0, 1, 0, 1, 0]


def test_small_groups_share_the_sync_of_a_due_one_and_large_ones_wait() -> None:
    stage = Stage(4, replace(SETTINGS, flush_slice_bytes=1 << 20, flush_bytes=1 << 20))
    for group, size in enumerate((10, 10, 100_000, 10)):
        stage.apply(10 * group, group, size)
    assert stage.round(299) == []
    assert stage.round(300) == [0, 1] and stage.settled == 1
    assert stage.round(319) == []
    assert stage.round(320) == [2, 3] and stage.settled == 2


def test_early_groups_stay_within_the_slice() -> None:
    stage = Stage(3)
    for group in range(3):
        stage.apply(10 * group, group, 60)
    assert stage.round(300) == [0, 1]
    assert stage.round(301) == []
