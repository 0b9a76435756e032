"""Locks and elections that are not in use go away, and no program notices."""

from __future__ import annotations

import pytest
import trio

from quorate.primitives.wire.limits import HISTORY_AGE_MS, IDLE_CHECK_INTERVAL_MS, LOCK_IDLE_MS
from tests.simulation.quiet_streams import Story, tell

LOCK_GONE_S = (IDLE_CHECK_INTERVAL_MS + LOCK_IDLE_MS) / 1000 + 2


def test_handles_go_on_with_higher_tokens_after_their_idle_locks_were_removed() -> None:
    async def story(world: Story) -> None:
        (client,) = await world.clients(1)
        lock, prices, shop = client.lock("order"), client.read_write_lock("prices"), client.together("shop")
        till = shop.lock("till")
        held = await client.lock("held").acquire()
        async with lock as first, prices.write() as writer, till:
            pass
        await trio.sleep(LOCK_GONE_S)
        assert [one.name async for one in client.primitives()] == ["held"]
        assert held.state == "connected"
        assert not await lock.exists() and not await client.read_write_lock("prices").exists()
        assert await lock.holder() is None
        async with lock as second, prices.write() as later:
            assert second.token > first.token and later.token > writer.token
        (grant,) = await client.transact((till.try_acquire,))
        assert await grant.release()

    tell(story)


@pytest.mark.long("scenarios")
def test_an_observed_election_stays_while_others_go() -> None:
    async def story(world: Story) -> None:
        observer, leader = await world.clients(2)
        for name in ("observed", "forgotten"):
            await (await leader.election(name).stand()).resign()
        async with observer.election("observed").watch() as events:
            await trio.sleep((HISTORY_AGE_MS + 2 * IDLE_CHECK_INTERVAL_MS) / 1000)
            assert [one.name async for one in leader.primitives()] == ["observed"]
            term = await leader.election("observed").stand()
            assert (await anext(events)).value.term == term.term

    tell(story, groups=1)
