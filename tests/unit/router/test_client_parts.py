"""Very many queries of one pass of the event loop leave in parts. Commands wait for the end of the pass."""

from __future__ import annotations

import anyio
import pytest

import quorate
from quorate.router.client.driver import QUERIES_PER_FLUSH
from tests.helpers.router_model import ModelCluster
from tests.helpers.router_server import serving

CALLERS = 3 * QUERIES_PER_FLUSH + 10
pytestmark = pytest.mark.parametrize("loop", ["trio", "asyncio"])


async def sends_during_one_pass(call_of):
    """Makes the calls of ``CALLERS`` tasks in one pass. Returns their results, and how many calls had begun
    each time that requests left."""
    async with serving(ModelCluster()) as server, quorate.connect(server.url) as client:
        entries = client.map("m", pinned=True)
        await entries.put_many({key: -key for key in range(CALLERS)})
        begun, sends, results, start = [], [], {}, anyio.Event()
        send = client.driver._send

        def counting(frames):
            if frames and begun:
                sends.append(len(begun))
            send(frames)

        async def caller(key):
            await start.wait()
            begun.append(key)
            results[key] = await call_of(entries, key, len(begun))

        client.driver._send = counting
        async with anyio.create_task_group() as tasks:
            for key in range(CALLERS):
                tasks.start_soon(caller, key)
            await anyio.wait_all_tasks_blocked()
            start.set()
        return results, sends


def test_many_queries_leave_in_parts_and_each_gets_its_own_answer(loop):
    def read(entries, key, _):
        return entries.get(key)

    # A timer that is due at that very moment makes a part wait for the next one.
    runs = [anyio.run(sends_during_one_pass, read, backend=loop) for _ in range(3)]
    assert all(results == {key: -key for key in range(CALLERS)} for results, _ in runs)
    assert [QUERIES_PER_FLUSH * part for part in (1, 2, 3)] in [sends[:3] for _, sends in runs]


def test_queries_wait_with_a_command_of_the_same_pass(loop):
    def write_first(entries, key, position):
        return entries.put("other", 1) if position == 1 else entries.get(key)

    results, sends = anyio.run(sends_during_one_pass, write_first, backend=loop)
    assert len(results) == CALLERS
    assert set(sends) == {CALLERS}
