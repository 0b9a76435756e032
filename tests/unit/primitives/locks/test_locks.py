"""Several locks at once: all or none, in one order."""

from __future__ import annotations

from itertools import permutations

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from quorate.primitives.errors import SessionLost
from quorate.primitives.types.lock.handle import Lock, Locks
from tests.helpers.local_group import Group
from tests.helpers.local_port import LocalLease, LocalPort
from tests.helpers.waiting import GUARD_S


class Pair:
    """Two clients of the same locks."""

    def __init__(self) -> None:
        self.group = Group()
        self.near = LocalPort(self.group)
        self.far = LocalPort(self.group)

    def locks(self, *names: str) -> Locks:
        return Locks(self.near, "", names)

    def lock(self, name: str) -> Lock:
        """One of them, as the other client sees it."""
        return Lock(self.far, "", name)

    async def assert_free(self, *names: str) -> None:
        self.group.settle()
        for name in names:
            assert await self.lock(name).holder() is None


@pytest.fixture
def pair() -> Pair:
    return Pair()


async def test_a_block_holds_all_locks_and_releases_all(pair: Pair) -> None:
    async with pair.locks("b", "a", "b") as held:
        assert list(held.tokens) == ["a", "b"]
        with pytest.raises(AttributeError, match=r"a, b have no common token.*tokens\[name\]"):
            _ = held.token
        assert repr(held) == f"<grants {held.tokens}, connected>"
        for name, token in held.tokens.items():
            holder = await pair.lock(name).holder()
            assert holder is not None
            assert holder.token == token
        assert (held.state, held.lost) == ("connected", False)
    assert held.state == "released"
    assert pair.near.lease(pair.lock("a")._ref).holds == 0
    await pair.assert_free("a", "b")


async def test_callers_that_name_locks_in_any_order_never_wait_in_a_circle(pair: Pair) -> None:
    inside = 0

    async def work(names: tuple[str, ...], port: LocalPort) -> None:
        nonlocal inside
        for _ in range(3):
            async with Locks(port, "", names):
                inside += 1
                assert inside == 1
                await trio.lowlevel.checkpoint()
                inside -= 1

    with trio.fail_after(GUARD_S):
        async with trio.open_nursery() as nursery:
            for names in permutations("abc"):
                for port in (pair.near, pair.far):
                    nursery.start_soon(work, names, port)
    await pair.assert_free("a", "b", "c")


async def test_an_attempt_that_finds_one_taken_keeps_none(pair: Pair) -> None:
    async with pair.lock("b"):
        assert await pair.locks("a", "b", "c").try_acquire() is None
        await pair.assert_free("a", "c")
    held = await pair.locks("a", "b", "c").try_acquire()
    assert held is not None
    assert await held.release()
    assert not await held.release()


async def test_a_cancelled_wait_gives_back_what_it_has(pair: Pair) -> None:
    async with pair.lock("b"):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(pair.locks("a", "b").acquire)
            await wait_all_tasks_blocked()
            assert await pair.lock("a").holder() is not None
            nursery.cancel_scope.cancel()
        await pair.assert_free("a")
    await pair.assert_free("b")


async def test_a_lease_that_is_lost_ends_the_wait_and_the_block(pair: Pair) -> None:
    async with pair.lock("b"), trio.open_nursery() as nursery:

        async def wait() -> None:
            with pytest.raises(SessionLost):
                await pair.locks("a", "b").acquire()

        nursery.start_soon(wait)
        await wait_all_tasks_blocked()
        pair.near.lose()
    with pytest.raises(SessionLost, match="one of the locks 'a, b'"):
        async with pair.locks("a", "b"):
            pair.near.lose()
            await trio.sleep_forever()
    await pair.assert_free("a", "b")


def test_no_name_is_refused(pair: Pair) -> None:
    with pytest.raises(ValueError, match="no lock is named"):
        pair.locks()


@pytest.mark.parametrize("in_block", [True, False])
async def test_the_other_locks_are_released_when_one_is_lost(
    pair: Pair, monkeypatch: pytest.MonkeyPatch, in_block: bool
) -> None:
    leases = {"a": LocalLease(), "b": LocalLease()}  # As if the locks lay in two groups.
    monkeypatch.setattr(pair.near, "lease", lambda ref: leases[ref.name])
    held = await pair.locks("a", "b").acquire()
    leases["a"].lose()
    if in_block:
        with pytest.raises(SessionLost):
            async with held:
                await trio.sleep_forever()
    else:
        assert not await held.release()
    await pair.assert_free("b")
    assert leases["b"].holds == 0
