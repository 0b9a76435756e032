"""Calls that require a leader are refused and ended without one, but not by an election."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from quorate.shards.engine.access.audit import Caller
from quorate.shards.frontends.etcd.leaders import END_S, NO_LEADER, POLL_S, LeaderMonitor
from quorate.shards.frontends.grpc.calls import Failure, Peer

STRICT = Peer(Caller("10.0.0.1"), 1, "", True)
PATIENT = STRICT._replace(needs_leader=False)


class Stage:
    """A group whose leader the test sets, with one open stream of each kind."""

    def __init__(self) -> None:
        self.node, self.factor = 1, 1.0
        self.leaders = LeaderMonitor(self)
        self.ended: list[tuple[Peer, str]] = []

    def leader(self) -> int:
        return self.node

    def patience(self) -> float:
        return self.factor

    def outage(self) -> str:
        return "" if self.node else "group 3 has no leader"

    async def stream(self, peer: Peer) -> None:
        exchange: Any = SimpleNamespace(peer=peer)
        try:
            await self.leaders.wrap_streaming(_endless)(exchange)
        except Failure as failure:
            self.ended.append((peer, failure.text))

    async def call(self, peer: Peer) -> bytes:
        return await self.leaders.wrap_unary(_echo)(peer, b"served")


async def _echo(peer: Peer, data: bytes) -> bytes:
    return data


async def _endless(exchange: object) -> None:
    await trio.sleep_forever()


async def _has_replica() -> bool:
    return False


@asynccontextmanager
async def staged() -> AsyncIterator[Stage]:
    stage = Stage()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(stage.leaders.run, _has_replica)
        for peer in (STRICT, PATIENT):
            nursery.start_soon(stage.stream, peer)
        await trio.sleep(1)
        yield stage
        nursery.cancel_scope.cancel()


async def test_only_what_requires_a_leader_ends_and_is_then_refused_at_once(
    autojump_clock: MockClock,
) -> None:
    async with staged() as stage:
        stage.node = 0
        await trio.sleep(END_S + 2 * POLL_S)
        assert stage.ended == [(STRICT, NO_LEADER)]
        began = trio.current_time()
        await stage.stream(STRICT)
        with pytest.raises(Failure, match=NO_LEADER):
            await stage.call(STRICT)
        assert trio.current_time() == began
        assert await stage.call(PATIENT) == b"served"
        stage.node = 2
        assert await stage.call(STRICT) == b"served"


async def test_elections_end_no_stream_however_many_there_are(autojump_clock: MockClock) -> None:
    async with staged() as stage:
        for node in (2, 3, 1, 2):
            stage.node = 0
            await trio.sleep(END_S - POLL_S)
            stage.node = node
            await trio.sleep(2 * POLL_S)
        assert (stage.ended, stage.leaders.changes) == ([], 5)


async def test_a_call_waits_while_the_leadership_moves(autojump_clock: MockClock) -> None:
    async def take_over() -> None:
        await trio.sleep(0.1)
        stage.node = 2

    async with staged() as stage, trio.open_nursery() as nursery:
        stage.node = 0
        nursery.start_soon(take_over)
        assert await stage.call(STRICT) == b"served"


async def test_a_pause_of_the_node_does_not_count(autojump_clock: MockClock) -> None:
    async with staged() as stage:
        stage.node = 0
        autojump_clock.jump(10 * END_S)
        await trio.sleep(POLL_S)
        assert stage.ended == []


async def test_a_longer_election_timeout_gives_an_election_longer(autojump_clock) -> None:
    async with staged() as stage:
        stage.node, stage.factor = 0, 4
        await trio.sleep(3 * END_S)
        assert not stage.ended
        await trio.sleep(2 * END_S)
        assert stage.ended == [(STRICT, NO_LEADER)]


async def test_a_refusal_keeps_etcds_text_and_names_the_group_in_a_trailer(
    autojump_clock: trio.testing.MockClock,
) -> None:
    stage = Stage()
    stage.node = 0
    with pytest.raises(Failure) as refused:
        await stage.call(STRICT)
    assert refused.value.text == NO_LEADER
    assert refused.value.trailers == [(b"quorate-cause", b"group 3 has no leader")]
