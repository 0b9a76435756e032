"""Timers without a pause between them: groups take turns, and each record of timers writes a limited number
of rows."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import trio

import quorate
from quorate.primitives.wire.ids import GroupId
from quorate.shards.engine.engine import Engine
from quorate.shards.replica.group.timers import (
    INITIAL_TIMER_LIMIT,
    ROWS_WANTED,
    TIMERS_MAX,
    TimerScheduler,
    next_timer_limit,
)
from tests.helpers.waiting import GUARD_S


def test_groups_get_turns_in_the_order_they_ask() -> None:
    turns = TimerScheduler()
    one, two = GroupId(1), GroupId(2)
    assert not turns.ask(one) and not turns.ask(two)
    assert turns.pass_turn() == one
    assert turns.ask(one) and not turns.is_waiting(one) and turns.is_waiting(two)
    assert turns.pass_turn() == two
    assert not turns.ask(one)
    assert turns.pass_turn() == one
    assert turns.pass_turn() is None


def test_the_number_of_timers_in_a_record_follows_the_rows_they_write() -> None:
    most = INITIAL_TIMER_LIMIT
    for _ in range(10):
        most = next_timer_limit(most, most, 500 * most)
    assert most == 2 == ROWS_WANTED // 500
    assert next_timer_limit(most, 1, 10 * ROWS_WANTED) == 1
    assert next_timer_limit(most, 1, 1) == most, "too few were due to tell"
    for _ in range(10):
        most = next_timer_limit(most, most, 0)
    assert most == TIMERS_MAX


@pytest.mark.cluster
@pytest.mark.interpreted
@pytest.mark.slow
async def test_groups_remove_cleared_maps_one_group_at_a_time(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    going_on: list[int] = []
    engines: list[Engine] = []
    pass_turn_on = Engine._schedule_timers

    def count(engine: Any) -> None:
        engines[:] = [engine]
        drivers = engine.groups.values()
        going_on.append(
            sum(driver.applying.is_firing_timers and driver._has_due_timers for driver in drivers)
        )
        pass_turn_on(engine)

    def removes() -> bool:
        appliers = [driver.applier for driver in engines[0].groups.values()]
        due = [applier.next_deadline_ms for applier in appliers]
        return any(at is not None and at <= one.log_time_ms for at, one in zip(due, appliers, strict=True))

    monkeypatch.setattr(Engine, "_schedule_timers", count)
    async with quorate.embedded(tmp_path) as client:
        large = client.map("large")
        await large.put_many({at: at for at in range(16 * 1000)})
        going_on.clear()
        await large.clear()
        with trio.fail_after(GUARD_S):
            while removes():
                await client.map("other").put("k", 1)
    assert max(going_on) == 1
    assert sum(going_on) > 16
