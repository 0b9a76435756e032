"""A call that ends a lease returns when all its entries are gone, however many there are."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from quorate import EtcdPut, Put
from quorate.primitives.errors import CommandRefused
from quorate.primitives.types.etcd.handle import Etcd
from quorate.primitives.types.etcd.machine import Op, QueryOp
from quorate.primitives.types.etcd.machine_leases import KEYS_MAX, SKIPPED_MAX
from quorate.primitives.types.etcd.wire import encode_keys
from quorate.primitives.types.kv.handle import Kv
from quorate.primitives.types.kv.machine_leases import SLICE_KEYS
from quorate.primitives.wire.pages import decode_page
from quorate.router.client.openers import Openers
from quorate.router.client.together import Together
from tests.helpers.local_group import Group
from tests.helpers.local_port import LocalPort
from tests.helpers.waiting import GUARD_S

LEASE = 7


@asynccontextmanager
async def slow_timers(port: LocalPort) -> AsyncIterator[None]:
    """A block in which the group fires a timer now and then."""

    async def fire() -> None:
        while True:
            await trio.sleep(0.03)
            port.group.fire(1)

    with trio.fail_after(GUARD_S):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(fire)
            yield
            nursery.cancel_scope.cancel()


async def fill(etcd: Etcd, count: int) -> None:
    await etcd.grant(60, lease=LEASE)
    for first in range(0, count, 100):
        numbers = range(first, min(first + 100, count))
        await etcd.transact([], [EtcdPut(b"%04d" % at, b"", LEASE) for at in numbers])


@pytest.fixture
def port() -> LocalPort:
    return LocalPort(Group())


@pytest.mark.parametrize("count", [KEYS_MAX, KEYS_MAX + 1, 2 * KEYS_MAX + 1])
async def test_a_revoked_lease_has_no_entries_and_its_id_is_free(port: LocalPort, count: int) -> None:
    etcd = Etcd(port, "")
    await fill(etcd, count)
    async with slow_timers(port):
        assert await etcd.revoke(LEASE)
    assert await etcd.size() == 0
    assert await etcd.grant(60, lease=LEASE) == LEASE


async def test_calls_that_meet_an_ending_lease_wait_for_its_end(port: LocalPort) -> None:
    etcd = Etcd(port, "")
    await fill(etcd, KEYS_MAX + 1)
    await port.command(etcd._ref, Op.REVOKE, [LEASE])
    async with slow_timers(port):
        assert not await etcd.revoke(LEASE)
    assert await etcd.size() == 0
    await fill(etcd, KEYS_MAX + 1)
    await port.command(etcd._ref, Op.REVOKE, [LEASE])
    async with slow_timers(port):
        assert await etcd.grant(60, lease=LEASE) == LEASE
    with pytest.raises(CommandRefused, match="already exists"):
        await etcd.grant(60, lease=LEASE)


async def test_a_revocation_does_not_wait_for_the_next_lease_with_its_id(port: LocalPort) -> None:
    etcd = Etcd(port, "")
    await fill(etcd, KEYS_MAX + 1)
    with trio.fail_after(GUARD_S):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(etcd.revoke, LEASE)
            await wait_all_tasks_blocked()
            port.group.settle()
            await fill(etcd, 1)
    assert await etcd.lease_keys(LEASE) == [b"0000"]


@pytest.mark.parametrize("ttl", [None, 60])
async def test_a_block_of_a_kv_lease_ends_when_all_entries_are_gone(port: LocalPort, ttl: int | None) -> None:
    kv = Kv(port, "", "k")
    async with slow_timers(port), await kv.grant(ttl) as lease:
        for first in range(0, 2 * SLICE_KEYS + 1, 100):
            await kv.transact([], [Put(f"{at}", 0, lease) for at in range(first, first + 100)])
    assert await kv.size() == 0


async def test_a_transaction_that_revokes_a_lease_waits_too(port: LocalPort) -> None:
    shop = Together(Openers("", port), "shop")
    etcd = shop.etcd("keys")
    await fill(etcd, KEYS_MAX + 1)
    async with slow_timers(port):
        assert await shop.transact((etcd.revoke, LEASE)) == (True,)
    assert await etcd.size() == 0


async def test_a_page_of_a_leases_keys_passes_only_so_many_removed_entries(port: LocalPort) -> None:
    etcd = Etcd(port, "")
    await fill(etcd, SKIPPED_MAX + 100)
    await etcd.remove_range("0001", f"{SKIPPED_MAX + 99}")
    page = await port.query(etcd._ref, QueryOp.LEASE_KEYS, [LEASE, 10], encode_keys(b""))
    assert page is not None and decode_page(page.result) == ([(b"0000", b"")], True)
    port.group.settle()
    assert await etcd.lease_keys(LEASE) == [b"0000", b"%d" % (SKIPPED_MAX + 99)]
