"""Supervised processes are restarted when they end, and always stopped at the end."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio
import trio.testing

from quorate.ops.cli.signals import describe_exit
from quorate.ops.nodes.supervisor import (
    STALLED_LOOP_CONDITION,
    Ended,
    Event,
    Ready,
    Service,
    Started,
    stop,
    supervise,
)
from tests.helpers.waiting import GUARD_S

SERVES = "import sys, time; print('starting'); print('ready: here', flush=True); sys.stdin.read()"
REFUSES = "import sys; sys.exit(1)"
DEAF = (
    "import signal, sys, time; signal.signal(signal.SIGTERM, signal.SIG_IGN)\n"
    "print('ready: here', flush=True); time.sleep(60)"
)


def python(source: str) -> Service:
    return Service("n1", [sys.executable, "-c", source])


@asynccontextmanager
async def supervised(source: str, *, restart: bool) -> AsyncIterator[trio.MemoryReceiveChannel[Event]]:
    sending, receiving = trio.open_memory_channel[Event](10)
    with trio.fail_after(GUARD_S):
        async with trio.open_nursery() as nursery:

            async def run() -> None:
                await supervise(python(source), sending, restart=restart, pause_s=0.01)

            nursery.start_soon(run)
            yield receiving
            nursery.cancel_scope.cancel()


def alive(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True


async def test_a_process_that_is_killed_is_reported_and_started_again() -> None:
    async with supervised(SERVES, restart=True) as events:
        first = await events.receive()
        assert isinstance(first, Started)
        assert await events.receive() == Ready("n1", first.pid)
        os.kill(first.pid, signal.SIGKILL)
        assert await events.receive() == Ended("n1", first.pid, -signal.SIGKILL, True, 0.01)
        second = await events.receive()
        assert isinstance(second, Started)
        assert second.pid != first.pid


async def test_without_restart_it_stays_dead() -> None:
    async with supervised(SERVES, restart=False) as events:
        pid = (await events.receive()).pid
        await events.receive()
        os.kill(pid, signal.SIGKILL)
        assert await events.receive() == Ended("n1", pid, -signal.SIGKILL, True, None)
        await trio.testing.wait_all_tasks_blocked()
        with pytest.raises(trio.WouldBlock):
            events.receive_nowait()


async def test_a_process_that_is_finished_is_not_started_again(tmp_path: Path) -> None:
    finished = tmp_path / "removed"
    sending, receiving = trio.open_memory_channel[Event](10)
    service = Service("n1", [sys.executable, "-c", f"open({str(finished)!r}, 'w')"], finished)
    with trio.fail_after(GUARD_S):
        await supervise(service, sending, restart=True, pause_s=0.01)
    assert isinstance(receiving.receive_nowait(), Started)
    ended = receiving.receive_nowait()
    assert isinstance(ended, Ended) and (ended.code, ended.pause_s) == (0, None)


async def test_pauses_grow_while_a_process_does_not_become_ready() -> None:
    async with supervised(REFUSES, restart=True) as events:
        pauses = []
        while len(pauses) < 3:
            event = await events.receive()
            if isinstance(event, Ended):
                assert (event.code, event.was_ready) == (1, False)
                pauses.append(event.pause_s)
        assert pauses == pytest.approx([0.02, 0.04, 0.08])


async def test_cancelling_ends_the_process() -> None:
    async with supervised(SERVES, restart=True) as events:
        pid = (await events.receive()).pid
        await events.receive()
    assert not alive(pid)


async def test_a_process_that_ignores_term_is_killed_after_the_grace_period() -> None:
    process = await trio.lowlevel.open_process(python(DEAF).command, stdout=-1)
    assert process.stdout is not None
    await process.stdout.receive_some()
    with trio.fail_after(GUARD_S), trio.CancelScope() as scope:
        scope.cancel()
        was_killed = await stop(process, grace_s=0.05)
    assert was_killed
    assert process.returncode == -signal.SIGKILL
    await process.stdout.aclose()


def test_exit_codes_are_described() -> None:
    assert describe_exit(3) == "exited with code 3"
    assert describe_exit(-9) == "was killed by SIGKILL"


@pytest.mark.parametrize("hang", ["time.sleep(60)", "os.kill(os.getpid(), signal.SIGSTOP)"])
@pytest.mark.long("scenarios", but_first=True)
async def test_a_watched_process_that_falls_silent_does_not_serve_and_is_ended(hang: str) -> None:
    source = f"import os, signal, time; print('waits: n2'); print('waits:', flush=True); {hang}"
    told: list[str] = []
    service = Service("n1", python(source).command, waits=told.append, hanging_beats=5)
    sending, receiving = trio.open_memory_channel[Event](10)
    with trio.fail_after(GUARD_S):
        await supervise(service, sending, restart=False)
    _, ended = receiving.receive_nowait(), receiving.receive_nowait()
    assert told == ["n2", "", STALLED_LOOP_CONDITION]
    assert ended.code in (-signal.SIGABRT, -signal.SIGKILL)
