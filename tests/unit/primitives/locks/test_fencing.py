"""Fenced writes and transactions on one key, through handles over a group in the process."""

from __future__ import annotations

from typing import Any

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from quorate import NotApplied, step
from quorate.router.client.openers import Openers
from quorate.router.client.together import Together
from tests.helpers.local_group import Group
from tests.helpers.local_port import LocalPort

CO_LOCATED = {
    "lock": lambda shop: shop.lock("guard").acquire(),
    "reentrant lock": lambda shop: shop.lock("guard", reentrant=True).acquire(),
    "reader": lambda shop: shop.read_write_lock("guard").read().acquire(),
    "writer": lambda shop: shop.read_write_lock("guard").write().acquire(),
    "permit": lambda shop: shop.semaphore("guard").acquire(),
    "leadership": lambda shop: shop.election("guard").stand("me"),
    "key lock": lambda shop: shop.map("guard").lock("other key").acquire(),
}
each_grant = pytest.mark.parametrize("kind", [*CO_LOCATED, "map", "sorted_map"])


class Program(Openers):
    """A client."""

    def __init__(self, group: Group | None = None) -> None:
        self.port = LocalPort(group or Group())
        super().__init__("", self.port)
        self.shop = Together(self, "shop")

    async def hold(self, kind: str) -> tuple[Any, Any]:
        """Returns a grant, and a map in which it can fence the key "a"."""
        if kind in CO_LOCATED:
            return await CO_LOCATED[kind](self.shop), self.shop.map("data")
        data = self.open(kind, "data", partitions=4)
        return await data.lock("a").acquire(), data


@each_grant
async def test_a_holder_writes_and_releases_in_one_transaction(kind: str) -> None:
    client = Program()
    grant, data = await client.hold(kind)
    assert await grant.check()
    last = grant.check if kind == "reentrant lock" else grant.release
    assert all(await client.transact(step(grant.check), step(data.put, "a", 1), step(last)))
    await grant.release()
    assert not await grant.check()
    with pytest.raises(NotApplied):
        await client.transact(step(grant.check), step(data.put, "a", 2))
    assert await data.get("a") == 1


@each_grant
@pytest.mark.parametrize("has_successor", [False, True])
async def test_the_cluster_refuses_a_holder_that_has_not_noticed_its_loss(
    kind: str, has_successor: bool
) -> None:
    paused = Program()
    grant, data = await paused.hold(kind)
    paused.port.session.expire()
    paused.port.group.settle()
    if has_successor:
        await Program(paused.port.group).hold(kind)
    assert not grant.lost
    with pytest.raises(NotApplied) as refused:
        await paused.transact(step(data.put, "a", "stale"), step(grant.check))
    assert (refused.value.index, refused.value.__cause__) == (1, None)
    assert not await data.contains("a")
    assert not await grant.check()


async def test_a_deposed_term_fails_although_its_session_leads_again() -> None:
    election = Program().election("guard")
    first = await election.stand("me")
    await election.evict(first.id)
    second = await election.stand("me")
    assert (await first.check(), await second.check()) == (False, True)


async def test_a_check_does_not_create_a_lock_that_is_gone() -> None:
    paused = Program()
    grant, data = await paused.hold("lock")
    paused.port.session.expire()
    paused.port.group.settle()
    lock = Program(paused.port.group).shop.lock("guard")
    await lock.delete()
    with pytest.raises(NotApplied):
        await paused.transact(step(grant.check), step(data.put, "a", 1))
    assert not await lock.exists()


async def test_a_deleted_lock_fences_while_it_is_held() -> None:
    client = Program()
    grant, data = await client.hold("lock")
    await Program(client.port.group).shop.lock("guard").delete()
    assert all(await client.transact(step(grant.check), step(data.put, "a", 1)))


async def test_steps_on_a_key_reach_the_partition_of_single_calls() -> None:
    client = Program()
    data, counts, tags = client.map("data"), client.counter_map("counts"), client.set("tags")
    for key in "abcdef":
        await client.transact((data.put, key, 1), (client.map("data").increment, key))
        await client.transact((counts.add, key, 1), (counts.add, key, 2))
        await client.transact((tags.add, key))
        assert (await data.get(key), await counts.get(key), await tags.contains(key)) == (2, 3, True)


async def test_steps_beyond_one_key_are_refused_and_create_no_partitioned_map() -> None:
    client = Program()
    data = client.map("data")
    for wrong in [
        (data.put, "b", 1),
        (data.size,),
        (data.clear,),
        (data.put_many, {"a": 1}),
        (data.get_many, ["a"]),
    ]:
        with pytest.raises(ValueError, match="the same single key"):
            await client.transact((data.put, "a", 1), wrong)
    assert not await data.exists()


async def test_a_cancelled_transaction_gives_back_the_lock_of_a_partitioned_map() -> None:
    client = Program()
    lock = client.map("data").lock("a")
    observed = Program(client.port.group).map("data").lock("a")
    client.port.delivers = False
    async with trio.open_nursery() as nursery:
        nursery.start_soon(client.transact, step(lock.try_acquire))
        await wait_all_tasks_blocked()
        assert await observed.holder() is not None
        nursery.cancel_scope.cancel()
    assert await observed.holder() is None
