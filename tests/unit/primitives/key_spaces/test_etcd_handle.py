"""Key spaces of etcd's clients over a group in the process, as Python programs use them."""

from __future__ import annotations

import pytest
import trio

from quorate.primitives.errors import CommandRefused, Compacted, TooLarge
from quorate.primitives.handles.watch import Event
from quorate.primitives.handles.watching import Watch
from quorate.primitives.levels import LEVEL
from quorate.primitives.types.etcd.handle import (
    Etcd,
    EtcdCheck,
    EtcdDelete,
    EtcdDeleted,
    EtcdEntry,
    EtcdFlag,
    EtcdHistory,
    EtcdLease,
    EtcdPut,
    EtcdRange,
    EtcdRelation,
    EtcdTarget,
)
from quorate.primitives.types.etcd.machine_revisions import (
    REVISION_DIVISOR,
    REVISION_JUMP,
    revision_after_loss,
)
from quorate.primitives.types.etcd.wire import KEY_BYTES_MAX as LONGEST
from quorate.primitives.types.etcd.wire import Refusal
from quorate.primitives.wire.limits import KEY_BYTES_MAX, REQUEST_BYTES_MAX
from quorate.primitives.wire.succession import revision_at
from tests.helpers.local_group import Group
from tests.helpers.local_port import LocalPort
from tests.helpers.waiting import GUARD_S


@pytest.fixture
def port() -> LocalPort:
    return LocalPort(Group(flush_every=3))


@pytest.fixture
def etcd(port: LocalPort) -> Etcd:
    return Etcd(port, "")


async def taken(events: Watch, count: int) -> list[Event]:
    with trio.fail_after(GUARD_S):
        return [await anext(events) for _ in range(count)]


async def test_a_key_space_that_nobody_has_written_is_empty(etcd: Etcd) -> None:
    assert (await etcd.get("a", b"none"), await etcd.size(), await etcd.leases()) == (b"none", 0, [])
    assert await etcd.history() == EtcdHistory(0, 1)
    assert [entry async for entry in etcd.range()] == []


async def test_entries_change_only_at_the_revision_that_was_seen(etcd: Etcd) -> None:
    first = await etcd.put("ä", "1")
    assert (first, await etcd.get("ä".encode())) == (2, b"1")
    assert not await etcd.put_if_absent("ä", "2")
    assert await etcd.put_if_absent("b", b"\xff")
    assert not await etcd.replace("ä", "3", revision=first + 1)
    assert await etcd.replace("ä", "3", revision=first)
    assert await etcd.entry("ä") == EtcdEntry("ä".encode(), b"3", 4, 2, 2, 0)
    assert await etcd.get("ä", revision=first) == b"1"
    assert not await etcd.remove("ä", revision=first)
    assert await etcd.remove("ä", revision=4)
    assert not await etcd.remove("ä")
    await etcd.compact(5)
    with pytest.raises(Compacted):
        await etcd.get("ä", revision=first)
    with pytest.raises(Compacted):
        await etcd.compact(5)
    with pytest.raises(CommandRefused, match=Refusal.FUTURE):
        await etcd.compact(9)
    assert await etcd.history() == EtcdHistory(5, 5)


async def test_a_deletion_does_not_put_the_revision_ahead_of_a_restore_a_second_later(
    port: LocalPort, etcd: Etcd
) -> None:
    port.group.entry_level = LEVEL
    known = await etcd.put("a", "")
    assert await etcd.delete()
    a_second_later = known * REVISION_DIVISOR + revision_at(1) - revision_at(0)
    assert known < await etcd.put("b", "") < revision_after_loss(known, a_second_later)


async def test_a_key_space_that_is_created_again_goes_on_behind_the_former_revisions(etcd: Etcd) -> None:
    known = await etcd.put("a", "")
    assert await etcd.delete()
    assert await etcd.put("b", "") == known + REVISION_JUMP + 1
    assert await etcd.history() == EtcdHistory(known + REVISION_JUMP, known + REVISION_JUMP + 1)
    assert [entry async for entry in etcd.range(revision=known + REVISION_JUMP)] == []
    async with etcd.watch(revision=known + REVISION_JUMP) as events:
        assert (await taken(events, 1))[0].key == b"b"
    with pytest.raises(Compacted):
        await etcd.get("a", revision=known)


async def test_a_transaction_runs_one_of_two_lists_of_steps(etcd: Etcd) -> None:
    is_new = EtcdCheck(b"a", EtcdTarget.VERSION, EtcdRelation.EQUAL)
    then = [EtcdPut(b"a", b"1"), EtcdRange(b"a", b"c")]
    otherwise = [EtcdDelete(b"a", flags=EtcdFlag.PREVIOUS)]
    result = await etcd.transact([is_new], then, otherwise)
    assert (result.revision, result.held, len(result.results)) == (2, True, 2)
    result = await etcd.transact([is_new], then, otherwise)
    assert result == (3, False, (EtcdDeleted(1, (EtcdEntry(b"a", b"1", 2, 2, 1, 0),)),))
    with pytest.raises(CommandRefused, match=Refusal.DUPLICATE_KEY):
        await etcd.transact([], [EtcdPut(b"a"), EtcdPut(b"a")])
    with pytest.raises(TooLarge):
        await etcd.put("a", bytes(REQUEST_BYTES_MAX))
    with pytest.raises(TypeError, match="a step is"):
        await etcd.transact([], [is_new])
    with pytest.raises(ValueError, match="a number does not fit"):
        await etcd.transact([], [EtcdPut(b"a", lease=1 << 64)])
    for method in (etcd.renew, etcd.revoke, etcd.lease, etcd.lease_keys):
        with pytest.raises(ValueError, match="lease 0 stands for no lease"):
            await method(0)


async def test_a_range_shows_one_revision_while_it_changes(etcd: Etcd, port: LocalPort) -> None:
    for number in range(0, 600, 100):
        await etcd.transact([], [EtcdPut(b"k%03d" % at, bytes(1000)) for at in range(number, number + 100)])
    keys = [b"k%03d" % number for number in range(600)]
    found = [entry async for entry in etcd.range(prefix="k", reverse=True)]
    assert [entry.key for entry in found] == keys[::-1]
    found = []
    async for entry in etcd.range("k010", "k5"):
        if not found:
            assert await etcd.remove_range(prefix=b"k") == 600
        found.append(entry)
    assert [entry.key for entry in found] == keys[10:500]
    assert [entry async for entry in etcd.range(limit=0)] == []
    assert (await etcd.size(), await etcd.size("k1", "k3", revision=7)) == (0, 200)


async def test_a_watch_tells_each_change_once_also_those_of_a_large_range(etcd: Etcd) -> None:
    await etcd.put("before", "")
    many = [b"k%03d" % number for number in range(300)]
    async with etcd.watch(previous=True) as events, etcd.watch(prefix="k29") as some:
        for first in range(0, 300, 100):
            await etcd.transact([], [EtcdPut(key, b"1") for key in many[first : first + 100]])
        last = await etcd.put("z", "2")
        await etcd.clear()
        await etcd.put("z", "3")
        told = await taken(events, 300 + 1 + 302 + 1)
        assert [event.key for event in told[:300]] == many
        assert told[300] == Event("put", b"z", EtcdEntry(b"z", b"2", last, last, 1, 0), None, last)
        removed = told[301:-1]
        assert [event.key for event in removed] == [b"before", *many, b"z"]
        assert {event.kind for event in removed} == {"removed"}
        assert {(event.value, event.revision) for event in removed} == {(None, last + 1)}
        assert removed[-1].previous == told[300].value
        assert [event.kind for event in await taken(some, 20)] == ["put"] * 10 + ["removed"] * 10
    async with etcd.watch("z", revision=last) as events:
        assert [event.kind for event in await taken(events, 2)] == ["removed", "put"]
    await etcd.compact(last)
    with pytest.raises(Compacted):
        async with etcd.watch(revision=last - 2):
            pass


async def test_events_of_the_oldest_revision_have_no_previous_entry(etcd: Etcd, port: LocalPort) -> None:
    for value in ("1", "2", "3"):
        await etcd.put("a", value)
    await etcd.compact(3)
    port.group.settle()
    async with etcd.watch(revision=2, previous=True) as events:
        first, second = await taken(events, 2)
    assert (first.revision, first.value.value, first.previous) == (3, b"2", None)
    assert (second.revision, second.previous) == (4, first.value)


async def test_watches_take_keys_and_prefixes_that_are_longer_than_those_of_other_types(etcd: Etcd) -> None:
    long = b"k" * (LONGEST - 1)
    async with etcd.watch(long) as one, etcd.watch(prefix=long) as some:
        for key in (long[:-1], long, long + b"1"):
            await etcd.put(key, "")
        await etcd.clear()
        assert [event.key for event in await taken(one, 2)] == [long] * 2
        assert [event.key for event in await taken(some, 4)] == [long, long + b"1"] * 2
    assert len(long) > KEY_BYTES_MAX


async def test_leases_have_ids_that_programs_may_choose(etcd: Etcd, port: LocalPort) -> None:
    assert await etcd.grant(60, lease=-7) == -7
    with pytest.raises(CommandRefused, match=Refusal.LEASE_EXISTS):
        await etcd.grant(60, lease=-7)
    other = await etcd.grant(30)
    assert sorted(await etcd.leases()) == [-7, other]
    await etcd.put("a", "", lease=-7)
    await etcd.put("b", "", lease=-7)
    port.group.wait(10_000)
    assert await etcd.lease(-7) == EtcdLease(60, 50)
    assert await etcd.renew(-7)
    assert await etcd.lease(-7) == EtcdLease(60, 60)
    assert await etcd.lease_keys(-7) == [b"a", b"b"]
    assert await etcd.revoke(-7)
    assert (await etcd.revoke(-7), await etcd.renew(-7), await etcd.lease(-7)) == (False, False, None)
    assert await etcd.size() == 0
    with pytest.raises(CommandRefused, match=Refusal.LEASE_NOT_FOUND):
        await etcd.put("a", "", lease=-7)
