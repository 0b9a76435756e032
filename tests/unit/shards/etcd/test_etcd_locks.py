"""Callers that give up a lock of etcd leave no keys behind."""

from __future__ import annotations

from random import Random
from types import SimpleNamespace
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from quorate.primitives.etcd_steps import EtcdRange
from quorate.shards.etcd import locks
from quorate.shards.etcd.messages import CLASSES
from tests.helpers.space_port import SpacePort


class SlowPort(SpacePort):
    """Commits one command at a time."""

    def __init__(self) -> None:
        super().__init__()
        self.commit_s = 0.0
        self._turn = trio.Lock()

    async def command(self, *args: Any, **options: Any) -> Any:
        async with self._turn:
            await trio.sleep(self.commit_s)
            return await super().command(*args, **options)


async def give_up(callers: int, commit_s: float, name: bytes) -> tuple[int, float]:
    """Returns how many keys are left, and how long the calls took to end."""
    port = SlowPort()
    lines: Any = SimpleNamespace(wait=lambda *_: trio.Event().wait())
    queues = locks.Queues(port.space, lines, Random(0))
    async with trio.open_nursery() as nursery:
        for _ in range(callers):
            nursery.start_soon(queues.lock, CLASSES["LockRequest"](name=name))
        await trio.sleep(1)
        assert (await port.space.range(EtcdRange(b"l", b"m"))).page.total == callers
        port.commit_s, began_s = commit_s, trio.current_time()
        nursery.cancel_scope.cancel()
    return (await port.space.range(EtcdRange(b"l", b"m"))).page.total, trio.current_time() - began_s


@pytest.mark.parametrize(("callers", "name"), [(200, b"l"), (20, b"l" * 50_000)], ids=["many", "long names"])
async def test_a_crowd_that_gives_up_at_once_leaves_no_key(
    callers: int, name: bytes, autojump_clock: MockClock
) -> None:
    assert (await give_up(callers, locks.WITHDRAW_S / 2, name))[0] == 0


async def test_a_crowd_that_gives_up_in_an_outage_ends_after_one_wait(autojump_clock: MockClock) -> None:
    assert await give_up(200, 1000, b"l") == (200, locks.WITHDRAW_S)
