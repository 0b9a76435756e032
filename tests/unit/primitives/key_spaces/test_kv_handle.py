"""Key spaces over a group in the process: transactions, earlier revisions, leases and watches."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from quorate.primitives.errors import BadPosition, CommandRefused, Compacted, SessionLost, TooLarge
from quorate.primitives.handles.watching import Watch
from quorate.primitives.types.kv.handle import Check, Get, KeyRange, Kv, KvLease, Put
from quorate.primitives.types.kv.machine import QueryOp
from quorate.primitives.wire.pages import decode_page
from tests.helpers.local_group import Group
from tests.helpers.local_port import LocalPort
from tests.helpers.waiting import GUARD_S


@pytest.fixture
def port() -> LocalPort:
    return LocalPort(Group(flush_every=3))


@pytest.fixture
def kv(port: LocalPort) -> Kv:
    return Kv(port, "", "k")


async def everything(kv: Kv, revision: int | None = None) -> dict[Any, Any]:
    return {key: value async for key, value in kv.items(revision=revision)}


@pytest.mark.slow
async def test_every_earlier_revision_can_be_read_until_it_is_compacted(kv: Kv, port: LocalPort) -> None:
    random, held = Random(5), dict[Any, Any]()
    keys: list[str | bytes | int] = ["a", "a\x00", "a\x00\xff", "b", "ä", b"a", b"a\x00", 1, -1]
    states: dict[int, dict[Any, Any]] = {}
    for step in range(300):
        match random.randrange(8):
            case 0 | 1 | 2:
                key = random.choice(keys)
                revision, held[key] = await kv.put(key, step), step
            case 3:
                key = random.choice(keys)
                assert await kv.remove(key) is (key in held)
                held.pop(key, None)
                revision = (await kv.history()).latest
            case 4:
                many = {f"m{number:02}": step for number in range(random.choice((3, 30)))}
                revision = (await kv.transact([], [Put(*item) for item in many.items()])).revision
                held |= many
            case 5:
                start, end = sorted((f"m{random.randrange(30):02}", "m20"))
                gone = [key for key in held if isinstance(key, str) and start <= key < end]
                assert await kv.remove_range(start, end) is bool(gone)
                for key in gone:
                    del held[key]
                revision = (await kv.history()).latest
            case 6:
                port.group.settle()
                continue
            case _:
                key = random.choice(keys)
                assert await kv.get(key, "none") == held.get(key, "none")
                continue
        states[revision] = dict(held)
    assert await everything(kv) == held
    for revision, state in states.items():
        assert await everything(kv, revision) == state
        assert await kv.size(revision=revision) == len(state)
        key = random.choice(keys)
        assert await kv.get(key, "none", revision=revision) == state.get(key, "none")
    oldest = list(states)[150]
    await kv.compact(oldest)
    port.group.settle()
    assert await everything(kv, oldest) == states[oldest]
    assert await everything(kv) == held
    with pytest.raises(Compacted, match=f"the oldest that can be read is {oldest}"):
        await kv.get("a", revision=oldest - 1)
    with pytest.raises(Compacted):
        async with kv.watch(revision=next(iter(states))) as events:
            await anext(events)


async def test_a_transaction_changes_all_or_reads_what_others_did(kv: Kv) -> None:
    seen = await kv.put("mode", "green")
    changes, reads = [Put("mode", "blue"), Put("by", "ann"), Get("mode")], [Get("mode"), Get(prefix="b")]
    done = await kv.transact([Check("mode", revision=seen)], changes, reads)
    assert done
    assert (done.results[2].value, done.results[2].revision) == ("blue", done.revision)
    late = await kv.transact([Check("mode", revision=seen)], changes, reads)
    assert not late.held
    assert late.results[0].value == "blue"
    assert [(key, entry.value) for key, entry in late.results[1].items] == [("by", "ann")]
    assert not late.results[1].more


@pytest.mark.parametrize(
    ("check", "holds"),
    [
        (Check("a", exists=True), True),
        (Check("a", exists=False), False),
        (Check("b", exists=False), True),
        (Check("a", value=[1]), True),
        (Check("a", value=[2]), False),
        (Check("b", value=None), False),
        (Check("a", value=[2], relation="!="), True),
        (Check("b", value=[1], relation="!="), True),
        (Check("a", changes=2), True),
        (Check("a", changes=2, relation="<"), False),
        (Check("a", changes=1, relation=">"), True),
        (Check("b", revision=0), True),
        (Check("a", created=0, relation="!="), True),
        (Check("a", lease=0), True),
        (Check("a", exists=True, changes=3), False),
    ],
)
async def test_checks_compare_what_they_say(kv: Kv, check: Check, holds: bool) -> None:
    await kv.put("a", [0])
    await kv.put("a", [1])
    assert (await kv.transact([Check("a", exists=True), check], [])).held is holds


async def test_the_order_of_keys_does_not_matter_in_a_check(kv: Kv) -> None:
    await kv.put("a", {"x": 1, "y": 2})
    for value, holds in (({"y": 2, "x": 1}, True), ({"y": 2, "x": 2}, False)):
        assert (await kv.transact([Check("a", value=value)], [])).held is holds
        assert (await kv.transact([Check("a", value=value, relation="!=")], [])).held is not holds


async def test_mistakes_are_named_before_anything_is_sent(kv: Kv, port: LocalPort) -> None:
    port.refuses = CommandRefused("something was sent")
    for error, text, checks, steps in [
        (ValueError, "says nothing", [Check("a")], []),
        (ValueError, "relation is", [Check("a", revision=1, relation="<=")], []),  # type: ignore[arg-type]  # meant
        (ValueError, "a value is = or !=", [Check("a", value=1, relation="<")], []),
        (TypeError, "a check is a quorate.Check, not Put", [Put("a", 1)], []),
        (TypeError, "a step is a quorate.Put", [], [Check("a", revision=1)]),
        (TypeError, r"come in lists: \[Check\(", Check("a", revision=1), []),
        (TypeError, r"come in lists: \[Put\(", [], Put("a", 1)),
        (ValueError, "a key or a range, not both", [], [Get("a", prefix="a")]),
        (ValueError, "limit is 1 to 1000, not 0", [], [Get(prefix="a", limit=0)]),
        (TypeError, "lease is what grant", [], [Put("a", 1, lease="x")]),  # type: ignore[arg-type]  # meant
        (TooLarge, "129 checks and steps", [], [Get("a")] * 129),
    ]:
        with pytest.raises(error, match=text):
            await kv.transact(checks, steps)  # type: ignore[arg-type]  # meant
    with pytest.raises(ValueError, match="clear\\(\\) removes everything"):
        await kv.remove_range()
    with pytest.raises(ValueError, match="begins with a listing, at a position or at a revision"):
        kv.watch(revision=1, initial=True)


async def test_all_pages_of_a_range_show_one_revision(kv: Kv) -> None:
    for first in range(0, 2400, 120):
        await kv.transact([], [Put(number, "old") for number in range(first, first + 120)])
    shown: set[int] = set()
    found: list[Any] = []
    async for page in kv.pages():
        shown.add(page.position.revision(0))
        found += [(key, entry.value) for key, entry in page.items]
        await kv.put(2300, "new")
        await kv.remove_range(2000, 2200)
    assert len(shown) == 1
    assert found == [(number, "old") for number in range(2400)]
    assert await kv.size() == 2200
    backwards = [key async for key, _ in kv.range(1000, 2300, reverse=True, limit=3)]
    assert backwards == [2299, 2298, 2297]


async def test_a_key_with_many_versions_shows_the_right_one_among_its_neighbours(kv: Kv) -> None:
    states: dict[int, dict[Any, Any]] = {}
    held: dict[Any, Any] = {}
    for step in range(90):
        key = ("b", "b", "b\x00", "b", "a")[step % 5]
        if step % 7 == 6 and key in held:
            del held[key]
            await kv.remove(key)
        else:
            held[key] = step
            await kv.put(key, step)
        states[(await kv.history()).latest] = dict(sorted(held.items()))
    for revision, state in states.items():
        assert await everything(kv, revision) == state
        backwards = [item async for item in kv.range(revision=revision, reverse=True)]
        assert backwards == list(state.items())[::-1]
        assert [key async for key, _ in kv.range("b", "b\x00", revision=revision)] == ["b"] * ("b" in state)


async def test_reads_pass_thousands_of_removed_entries_in_parts(kv: Kv, port: LocalPort) -> None:
    await kv.transact([], [Put("a", 1), Put("m03000x", 2), Put("z", 3)])
    for first in range(0, 6500, 125):
        await kv.transact([], [Put(f"m{number:05}", 0) for number in range(first, first + 125)])
    full = (await kv.history()).latest
    await kv.remove_range("m00000", "m03000")
    await kv.remove_range("m03001", "n")
    await kv.put("m03000x", 4)
    wanted = {"a": 1, "m03000": 0, "m03000x": 4, "z": 3}
    for is_settled in (False, True):
        answer = await port.query(kv._ref, QueryOp.RANGE, [b"", b"", 1000, False, False, 0])
        assert answer is not None
        assert decode_page(answer.result)[1] is not is_settled, "one query passes only some of them"
        now = (await kv.history()).latest
        for revision in (None, now):
            assert await everything(kv, revision) == wanted
            assert [key async for key, _ in kv.range(revision=revision, reverse=True)] == sorted(wanted)[::-1]
            assert await kv.size(revision=revision) == 4
            assert [key async for key, _ in kv.range(revision=revision, limit=2)] == ["a", "m03000"]
        assert await kv.size(revision=full) == 6503
        async with kv.watch(initial=True) as events:
            assert await take(events, 4) == [("listed", key, value) for key, value in wanted.items()]
        port.group.settle()


async def take(events: Watch, count: int) -> list[tuple[str, Any, Any]]:
    with trio.fail_after(GUARD_S):
        return [(event.kind, event.key, event.value) for event in [await anext(events) for _ in range(count)]]


async def test_a_watch_is_told_of_removed_ranges_that_have_its_keys(kv: Kv) -> None:
    await kv.transact([], [Put(f"a/{number:02}", number) for number in range(20)])
    async with (
        kv.watch("a/05") as inside,
        kv.watch("a/15") as outside,
        kv.watch(prefix="a/0") as wider,
        kv.watch(prefix="b") as other,
    ):
        assert await kv.remove_range("a/02", "a/12")
        await kv.transact([], [Put("a/15", "end"), Put("a/00", "end"), Put("b", "end")])
        (removed,) = await take(inside, 1)
        assert removed == ("range_removed", None, KeyRange("a/02", "a/12"))
        assert [key for key in ("a/02", "a/11", "a/12", b"a/05", 5) if key in removed[2]] == ["a/02", "a/11"]
        assert await take(outside, 1) == [("put", "a/15", "end")]
        assert await take(wider, 2) == [removed, ("put", "a/00", "end")]
        assert await take(other, 1) == [("put", "b", "end")]


async def test_a_watch_continues_after_the_revision_of_a_read(kv: Kv, port: LocalPort) -> None:
    await kv.put("a", 1)
    seen = (await kv.history()).latest
    await kv.put("a", 2)
    await kv.remove("a")
    port.group.advance(10**9)  # Histories of other types would have forgotten these events.
    async with kv.watch(revision=seen, previous=True) as events:
        received = [await anext(events) for _ in range(2)]
    shown = [(event.kind, event.value, event.previous) for event in received]
    assert shown == [("put", 2, 1), ("removed", None, 2)]


async def test_a_watch_does_not_continue_in_a_key_space_of_the_same_name(kv: Kv, port: LocalPort) -> None:
    seen = await kv.put("a", 1)
    assert await kv.delete()
    again = Kv(port, "", "k")
    new = await again.put("b", 1)
    with pytest.raises(BadPosition, match=f"'k' was created after revision {seen}"):
        async with again.watch(revision=seen):
            pass
    async with again.watch(revision=0) as events:
        assert (await anext(events)).revision == new


async def test_revisions_from_before_a_key_space_was_created_cannot_be_read(kv: Kv, port: LocalPort) -> None:
    seen = await kv.put("a", 1)
    assert await kv.delete()
    again = Kv(port, "", "k")
    created = await again.put("b", 2)
    text = f"revision {seen} is from before this key space was created at "
    with pytest.raises(Compacted, match=text):
        await again.get("a", revision=seen)
    with pytest.raises(Compacted, match=text):
        await everything(again, seen)
    with pytest.raises(Compacted, match=text):
        await again.size(revision=seen)
    assert await everything(again, created) == {"b": 2}


async def test_revisions_of_a_key_space_that_is_gone_cannot_be_read(kv: Kv, port: LocalPort) -> None:
    seen = await kv.put("a", 1)
    assert await kv.delete()
    gone = Kv(port, "", "k")
    text = f"revision {seen} of 'k' is gone"
    with pytest.raises(Compacted, match=text):
        await gone.get("a", revision=seen)
    with pytest.raises(Compacted, match=text):
        await everything(gone, seen)
    with pytest.raises(Compacted, match=text):
        await gone.size(revision=seen)
    with pytest.raises(Compacted, match=text):
        async with gone.watch(revision=seen):
            pass
    assert (await gone.get("a"), await everything(gone, 0), await gone.size()) == (None, {}, 0)


async def test_entries_of_a_lease_end_with_its_block(kv: Kv, port: LocalPort) -> None:
    async with await kv.grant() as lease:
        await kv.transact([], [Put(f"{number}", 0, lease) for number in range(12)])
        await kv.put("kept", 1, lease=lease)
        await kv.put("kept", 2)
        assert [key async for key in lease.keys()] == sorted(f"{number}" for number in range(12))  # noqa: SIM118
        assert [number async for number in kv.leases()] == [lease.number]
        assert (await kv.entry("3")).lease == lease.number  # type: ignore[union-attr]  # It is there.
    assert await everything(kv) == {"kept": 2}
    assert await lease.info() is None
    assert not await lease.revoke()
    assert port.lease(kv._ref).holds == 0
    with pytest.raises(CommandRefused, match=f"the lease {lease.number} has ended"):
        await kv.put("late", 1, lease=lease)


async def test_entries_of_a_lost_session_end_and_its_block_is_cancelled(kv: Kv, port: LocalPort) -> None:
    other = Kv(LocalPort(port.group), "", "k")
    with pytest.raises(SessionLost, match="entries of 'k'"):
        async with await kv.grant() as lease:
            await kv.put("a", 1, lease=lease)
            async with other.watch("a") as events:
                port.lose()
                with trio.CancelScope(shield=True):
                    assert await take(events, 1) == [("expired", "a", None)]
                await trio.sleep_forever()
    assert lease.lost


async def test_a_lease_with_a_time_to_live_ends_after_its_last_renewal(kv: Kv, port: LocalPort) -> None:
    lease = await kv.grant(10)
    await kv.put("a", 1, lease=lease)
    port.lose()  # It does not depend on the session.
    port.group.advance(8000)
    same: KvLease = kv.lease(lease.number)
    info = await same.info()
    assert info is not None
    assert info.ttl == 10
    assert info.left is not None
    assert 0 < info.left <= 2.1
    assert await same.renew()
    port.group.advance(8000)
    assert await kv.get("a") == 1
    port.group.advance(2100)
    port.group.settle()
    assert await kv.get("a") is None
    assert not await lease.renew()
    assert lease.lost


async def test_a_cancelled_grant_leaves_no_lease(kv: Kv, port: LocalPort, autojump_clock: MockClock) -> None:
    await kv.put("a", 1)
    port.delivers = False
    with trio.move_on_after(0.01) as scope:
        await kv.grant()
    assert scope.cancelled_caught
    port.open()
    assert [number async for number in kv.leases()] == []


async def test_history_is_kept_for_a_time(kv: Kv, port: LocalPort) -> None:
    first = await kv.put("a", 1)
    await kv.keep_history(60)
    await kv.put("a", 2)
    assert (await kv.history()).seconds == 60
    for _ in range(30):
        port.group.advance(5000)
        last = await kv.put("a", 3)
        port.group.settle()
    assert await kv.get("a", revision=last) == 3
    with pytest.raises(Compacted):
        await kv.get("a", revision=first)
    await kv.keep_history(None)
    assert (await kv.history()).seconds is None
