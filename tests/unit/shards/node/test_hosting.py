"""A driver that hosts trio serves both the engine and the tasks."""

from __future__ import annotations

import signal
from contextvars import ContextVar

import pytest
import trio

from quorate.shards.node.hosting import Host
from quorate.shards.replica.interfaces.effects import Effects
from quorate.shards.replica.interfaces.store import StoreFailed
from tests.helpers.waiting import GUARD_S
from tests.unit.shards.node.driver_rig import Rig


def hosted(test):
    """Runs a test as a guest, with an engine that asks for no round by itself."""

    async def main():
        rig = Rig()
        rig.engine.idle_ms = 2000 * int(GUARD_S)
        with trio.fail_after(GUARD_S):
            await test(rig)

    def run():
        Host(may_pace=True).run(main)

    return run


async def next_round(rig, probe=bool):
    """Returns what ``probe`` returns in the next round."""
    send, receive = trio.open_memory_channel(1)
    rig.engine.first.append(Effects())
    rig.engine.between = lambda: send.send_nowait(probe())
    rig.loop.wake()
    return await receive.receive()


@hosted
async def test_a_round_runs_outside_of_tasks_but_in_the_drivers_context(rig):
    variable = ContextVar("variable")
    variable.set("set")
    async with rig.running():
        assert await next_round(rig, lambda: (trio.lowlevel.in_trio_task(), variable.get())) == (False, "set")


@hosted
async def test_timers_threads_and_signals_reach_tasks_without_a_round(rig):
    async with rig.running():
        before = len(rig.engine.rounds)
        await trio.sleep(0.01)
        with trio.open_signal_receiver(signal.SIGUSR1) as signals:
            await trio.to_thread.run_sync(signal.raise_signal, signal.SIGUSR1)
            assert await anext(signals) == signal.SIGUSR1
        assert len(rig.engine.rounds) == before


@hosted
async def test_a_busy_engine_and_a_busy_task_take_turns(rig):
    async with rig.running():
        rig.engine.idle_ms = 0
        await next_round(rig)
        await trio.sleep(0.01)
        before = len(rig.engine.rounds)
        for _ in range(10):
            await trio.lowlevel.checkpoint()
        assert len(rig.engine.rounds) >= before + 10


@hosted
async def test_rounds_go_on_while_a_sync_hangs(rig):
    async with rig.running():
        rig.engine.effects.append(Effects(sync_round=3))
        await next_round(rig)
        assert await next_round(rig, rig.engine.synced.copy) == []
        rig.poller.run_sync_soon(rig.driver.on_synced, 3)
        assert await next_round(rig, rig.engine.synced.copy) == [3]


@hosted
async def test_an_error_of_a_round_is_raised_even_if_the_driver_is_cancelled(rig):
    with pytest.RaisesGroup(StoreFailed):
        async with rig.running():
            rig.driver.on_sync_failed(StoreFailed("input/output error"))


@hosted
async def test_ctrl_c_does_not_interrupt_a_round(rig):
    with pytest.RaisesGroup(KeyboardInterrupt):
        async with rig.running():
            rig.engine.effects.append(Effects(close=[7]))
            await next_round(rig, lambda: signal.raise_signal(signal.SIGINT))
            await trio.sleep_forever()
    assert rig.said.all == [("finish", 7)]
