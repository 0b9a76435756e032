"""When a node wakes for its ticks."""

from __future__ import annotations

from quorate.shards.engine.ticks import SLEPT_TICKS_MAX, Ticks


def woken(ticks: Ticks) -> int:
    """Sleeps as long as the node may, and returns how many ticks have count."""
    due = ticks.take_due(ticks.wake_ms)
    assert due
    for _ in range(due):
        ticks.count()
    return due


def test_each_tick_is_counted_once_however_late() -> None:
    ticks = Ticks(1000, 50, 2)
    assert ticks.take_due(1049) == 0
    assert ticks.take_due(1050) == 1
    assert ticks.take_due(1050) == 0
    assert ticks.take_due(1199) == 2
    assert ticks.take_due(1200) == 1


def test_a_node_that_leads_sleeps_until_the_next_heartbeats_leave() -> None:
    for heartbeat_ticks in (1, 2, 4):
        ticks = Ticks(0, 50, heartbeat_ticks)
        for _ in range(3):
            woken(ticks)
        ticks.plan_sleep(is_idle=True, leads=True)
        woken(ticks)
        assert ticks.number % heartbeat_ticks == 0, "they leave at the last tick before such a number"
        ticks.plan_sleep(is_idle=True, leads=True)
        assert woken(ticks) == heartbeat_ticks


def test_a_follower_wakes_by_itself_only_without_a_heartbeat() -> None:
    ticks = Ticks(0, 50, 2)
    assert ticks.take_due(99) == 1 and ticks.has_new_ticks
    ticks.plan_sleep(is_idle=True, leads=False)
    assert not ticks.has_new_ticks
    assert ticks.wake_ms == 250
    assert ticks.take_due(199) == 2
    ticks.plan_sleep(is_idle=True, leads=False)
    assert ticks.wake_ms == 350


def test_a_busy_node_wakes_for_each_tick() -> None:
    ticks = Ticks(0, 50, 2)
    ticks.take_due(50)
    ticks.plan_sleep(is_idle=True, leads=False)
    ticks.take_due(150)
    assert ticks.wake_ms == 200
    ticks.plan_sleep(is_idle=False, leads=True)
    assert ticks.wake_ms == 200


def test_events_end_the_sleep_and_its_length_is_limited() -> None:
    ticks = Ticks(0, 50, 20)
    ticks.take_due(50)
    ticks.plan_sleep(is_idle=True, leads=True)
    assert ticks.is_sleeping and ticks.wake_ms == 100 + SLEPT_TICKS_MAX * 50
    ticks.end_sleep()
    assert not ticks.is_sleeping and ticks.wake_ms == 100
