"""Leases of etcd's clients: renewals that share a command."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import trio

from quorate.primitives.records import U64
from quorate.shards.etcd.leases import Renewals
from tests.helpers.waiting import GUARD_S

REVISION, TTL_S = 5, 9


class Space:
    """A key space that has all leases."""

    def __init__(self) -> None:
        self.asked: list[list[int]] = []

    async def command(self, op: int, leases: list[int]) -> Any:
        self.asked.append(leases)
        await trio.lowlevel.checkpoint()
        return SimpleNamespace(result=U64.pack(REVISION) + len(leases) * U64.pack(TTL_S))


async def test_renewals_of_one_moment_share_a_command() -> None:
    space: Any = Space()
    renewals = Renewals(space)
    async with trio.open_nursery() as nursery:
        for lease in (1, 2, 3, 1):
            nursery.start_soon(renewals.renew, lease)
    assert [sorted(leases) for leases in space.asked] == [[1, 2, 3]]


async def test_leases_are_renewed_although_the_call_that_began_it_is_cancelled() -> None:
    space: Any = Space()
    renewals = Renewals(space)
    with trio.CancelScope() as scope:
        scope.cancel()
        await renewals.renew(1)
    assert scope.cancelled_caught
    with trio.fail_after(GUARD_S):
        assert await renewals.renew(2) == (REVISION, TTL_S)
