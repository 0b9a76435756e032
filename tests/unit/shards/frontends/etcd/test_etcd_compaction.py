"""Automatic compaction: never early, and also after restarts and under other leaders."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from quorate.shards.frontends.etcd.local_view import KnownState
from quorate.shards.frontends.etcd.services.compaction import (
    AgePolicy,
    CountPolicy,
    Policy,
    compact_regularly,
)
from quorate.shards.frontends.etcd.wire.refusals import TIMED_OUT, refusal
from quorate.shards.frontends.grpc.calls import Failure

KEPT_S = 100.0


@pytest.fixture(autouse=True)
def _without_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    """The simulated clock would jump while a thread works."""

    async def here(function: Any, *arguments: Any) -> Any:
        return function(*arguments)

    monkeypatch.setattr(trio.to_thread, "run_sync", here)


class Space:
    """A key space that has a new revision each second."""

    def __init__(self) -> None:
        self._began = trio.current_time()
        self.oldest = 0
        self.behind: list[int] = []
        """How many revisions each compaction has kept."""
        self.failure: Failure | None = None

    def known(self) -> KnownState:
        return KnownState(2 + int(trio.current_time() - self._began), self.oldest)

    async def command(self, op: int, arguments: list[int]) -> None:
        if self.failure is not None:
            raise self.failure
        assert arguments[0] > self.oldest
        self.oldest = arguments[0]
        self.behind.append(self.known().revision - self.oldest)

    async def run(self, policy: Policy, seconds: float, *, leads: bool = True) -> None:
        space: Any = self
        with trio.move_on_after(seconds):
            await compact_regularly(space, policy, self.known, lambda: leads)


async def test_by_age_keeps_the_time_and_little_more(autojump_clock: MockClock, tmp_path: Path) -> None:
    space = Space()
    await space.run(AgePolicy(KEPT_S, tmp_path / "ages", 1), 5 * KEPT_S)
    assert len(space.behind) > 10
    assert KEPT_S <= min(space.behind) <= max(space.behind) <= 1.2 * KEPT_S


async def test_a_node_that_never_runs_for_the_whole_time_compacts_too(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    space = Space()
    for _ in range(5):
        await space.run(AgePolicy(KEPT_S, tmp_path / "ages", 1), KEPT_S / 3)
    assert min(space.behind) >= KEPT_S


@pytest.mark.parametrize("saved", ['{"cluster": 2, "ages": [[2, 1000]]}', '{"clus', "[]"])
async def test_ages_of_another_cluster_or_damaged_ones_do_not_count(
    autojump_clock: MockClock, tmp_path: Path, saved: str
) -> None:
    (tmp_path / "ages").write_text(saved)
    space = Space()
    await space.run(AgePolicy(KEPT_S, tmp_path / "ages", 1), 1.5 * KEPT_S)
    assert min(space.behind) >= KEPT_S


async def test_ages_that_cannot_be_saved_still_count(autojump_clock: MockClock, tmp_path: Path) -> None:
    space = Space()
    await space.run(AgePolicy(KEPT_S, tmp_path / "missing" / "ages", 1), 1.5 * KEPT_S)
    assert space.oldest


async def test_others_compact_only_if_the_leader_does_not(autojump_clock: MockClock) -> None:
    led, alone = Space(), Space()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(led.run, CountPolicy(10), 60)
        nursery.start_soon(lambda: led.run(CountPolicy(10), 60, leads=False))
        nursery.start_soon(lambda: alone.run(CountPolicy(10), 60, leads=False))
    assert 10 <= min(led.behind) <= max(led.behind) < min(alone.behind)


async def test_compaction_goes_on_after_an_outage(autojump_clock: MockClock) -> None:
    space = Space()
    space.failure = refusal(TIMED_OUT)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(space.run, CountPolicy(10), 60)
        await trio.sleep(30)
        space.failure = None
    assert space.oldest > 40
