"""The engine's driver: when it runs rounds, and how it carries out their effects."""

from __future__ import annotations

import pytest
import trio
import trio.testing

from quorate.primitives.wire.ids import NodeId
from quorate.shards.node.loops import HOLD_MS
from quorate.shards.replica.interfaces.effects import Effects
from quorate.shards.replica.interfaces.store import StoreFailed
from tests.helpers.waiting import GUARD_S
from tests.unit.shards.node.driver_rig import Rig


async def test_every_effect_is_carried_out(autojump_clock: trio.testing.MockClock) -> None:
    rig = Rig()
    rig.engine.effects.append(
        Effects(
            peers={NodeId(2): [(1, b"x")]},
            clients={7: [b"f", b"g"]},
            close=[7],
            bad_peers=[(NodeId(1), "garbage")],
            sync_round=5,
        )
    )
    async with rig.running():
        assert rig.said.all == [
            ("peer", "b", (1, b"x")),
            ("sync", 5),
            ("client", 7, b"f", b"g"),
            ("finish", 7),
            ("drop", "a", "garbage"),
        ]


async def test_messages_and_syncs_do_not_wait_for_the_end_of_the_round(
    autojump_clock: trio.testing.MockClock,
) -> None:
    rig = Rig()
    rig.engine.first.append(Effects(peers={NodeId(2): [(1, b"x")]}, sync_round=5))
    rig.engine.effects.append(Effects(clients={7: [b"f"]}, sync_round=6))
    rig.engine.between = lambda: rig.said.all.append(("applied",))
    async with rig.running():
        assert rig.said.all == [
            ("peer", "b", (1, b"x")),
            ("sync", 5),
            ("applied",),
            ("sync", 6),
            ("client", 7, b"f"),
        ]


async def test_repeated_wake_ups_cause_one_round(autojump_clock: trio.testing.MockClock) -> None:
    async with Rig().running() as rig:
        before = len(rig.engine.rounds)
        for _ in range(100):
            rig.loop.wake()
        await trio.testing.wait_all_tasks_blocked()
        assert len(rig.engine.rounds) == before + 1


async def test_a_wake_up_during_a_round_is_not_lost(autojump_clock: trio.testing.MockClock) -> None:
    async with Rig().running() as rig:
        before = len(rig.engine.rounds)
        rig.engine.effects.append(Effects(wake_in_ms=0))
        rig.loop.wake()
        await trio.testing.wait_all_tasks_blocked()
        assert len(rig.engine.rounds) == before + 2


@pytest.mark.parametrize("waits_ms", [[50, 50, 50], [1000, 5, 50], [5, 1000, 5]])
async def test_rounds_run_no_later_than_requested(
    waits_ms: list[int], autojump_clock: trio.testing.MockClock
) -> None:
    rig = Rig()
    rig.engine.effects += [Effects(wake_in_ms=wait_ms) for wait_ms in waits_ms]
    async with rig.running():
        await trio.sleep(3)
    rounds = rig.engine.rounds
    for at, wait_ms in enumerate(waits_ms):
        assert rounds[at + 1] - rounds[at] <= wait_ms / 1000 + 1e-6


async def test_an_earlier_deadline_after_a_wake_up_is_kept(autojump_clock: trio.testing.MockClock) -> None:
    async with Rig().running() as rig:
        await trio.sleep(0.5)
        rig.engine.effects.append(Effects(wake_in_ms=5))
        rig.loop.wake()
        await trio.testing.wait_all_tasks_blocked()
        last = rig.engine.rounds[-1]
        await trio.sleep(0.1)
        assert any(0 < at - last <= 0.0051 for at in rig.engine.rounds)


async def test_a_busy_engine_lets_other_tasks_run() -> None:
    rig = Rig()
    rig.engine.idle_ms = 0
    with trio.fail_after(GUARD_S):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(rig.driver.run, rig.said)
            for _ in range(10):
                await trio.lowlevel.checkpoint()
            nursery.cancel_scope.cancel()
    assert len(rig.engine.rounds) > 3


async def test_a_finished_sync_reaches_the_engine_and_causes_a_round(
    autojump_clock: trio.testing.MockClock,
) -> None:
    async with Rig().running() as rig:
        before = len(rig.engine.rounds)
        rig.driver.on_synced(9)
        await trio.testing.wait_all_tasks_blocked()
        assert rig.engine.synced == [9]
        assert len(rig.engine.rounds) == before + 1


async def test_a_failed_sync_stops_the_driver_before_another_round(
    autojump_clock: trio.testing.MockClock,
) -> None:
    rig = Rig()
    with pytest.RaisesGroup(StoreFailed, flatten_subgroups=True):
        async with rig.running():
            before = len(rig.engine.rounds)
            rig.driver.on_sync_failed(StoreFailed("input/output error"))
            await trio.sleep(10)
    assert len(rig.engine.rounds) == before


async def test_an_error_of_the_engine_stops_the_driver() -> None:
    rig = Rig()
    rig.engine.error = StoreFailed("no space")
    with pytest.RaisesGroup(StoreFailed, flatten_subgroups=True):
        async with rig.running():
            await trio.sleep(10)


async def test_readiness_is_reported_once(autojump_clock: trio.testing.MockClock) -> None:
    async with Rig().running() as rig:
        assert rig.readies == 0
        rig.engine.ready = True
        for _ in range(3):
            rig.loop.wake()
            await trio.testing.wait_all_tasks_blocked()
        assert rig.readies == 1


async def test_wake_ups_during_a_sync_wait_for_its_end(autojump_clock: trio.testing.MockClock) -> None:
    async with Rig().running() as rig:
        rig.engine.effects.append(Effects(sync_round=3))
        rig.loop.wake()
        await trio.testing.wait_all_tasks_blocked()
        before = len(rig.engine.rounds)
        rig.loop.wake()
        await trio.testing.wait_all_tasks_blocked()
        assert len(rig.engine.rounds) == before
        rig.poller.run_sync_soon(rig.driver.on_synced, 3)
        await trio.testing.wait_all_tasks_blocked()
        assert len(rig.engine.rounds) == before + 1
        rig.loop.wake()
        await trio.testing.wait_all_tasks_blocked()
        assert len(rig.engine.rounds) == before + 2


async def test_a_slow_sync_delays_a_round_for_a_limited_time(autojump_clock: trio.testing.MockClock) -> None:
    async with Rig().running() as rig:
        rig.engine.effects.append(Effects(sync_round=3))
        rig.loop.wake()
        await trio.testing.wait_all_tasks_blocked()
        began = trio.current_time()
        await trio.sleep(0.1)
        between = [at - began for at in rig.engine.rounds if at > began]
        assert HOLD_MS / 1000 <= between[0] <= HOLD_MS / 1000 + 1e-6


async def test_work_of_the_drivers_own_task_is_done_before_others_run(
    autojump_clock: trio.testing.MockClock,
) -> None:
    rig = Rig()
    done: list[str] = []

    def first() -> None:
        done.append("first")
        assert rig.loop.call_soon(second)
        assert rig.loop.call_soon(second)

    def second() -> None:
        done.append("second")

    rig.engine.between = lambda: rig.loop.call_soon(first) and done.append("round")
    rig.engine.first.append(Effects())
    async with rig.running():
        assert done == ["round", "first", "second"]
        assert not rig.loop.call_soon(first)  # This task can wake others itself.
    assert not rig.loop.call_soon(first)
