"""The handle of groups over a Raft group in the process: members, messages, cancellation, lost leases."""

from __future__ import annotations

from typing import Any

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from quorate.primitives.errors import SessionLost, TooLarge
from quorate.primitives.types.group.handle import Group, Member, Membership, MembershipEnded, Reply
from tests.helpers.local_group import Group as RaftGroup
from tests.helpers.local_port import LocalPort


class Pair:
    """Two clients of one group."""

    def __init__(self) -> None:
        self.raft_group = RaftGroup()
        self.near = LocalPort(self.raft_group)
        self.far = LocalPort(self.raft_group)
        self.group = Group(self.near, "", "g")
        self.other = Group(self.far, "", "g")

    async def ids(self) -> list[Any]:
        return [member.id async for member in self.other]


@pytest.fixture
def pair() -> Pair:
    return Pair()


async def answer_all(membership: Membership) -> None:
    async for message in membership.messages():
        assert await membership.acknowledge(message, [membership.id, message.value])


async def test_a_block_is_a_member_and_then_leaves(pair: Pair) -> None:
    assert await pair.group.member("a") is None
    assert not await pair.group.exists(), "asking creates nothing"
    async with await pair.group.join("a", {"port": 80}) as membership:
        member = await pair.other.member("a")
        assert member == Member("a", {"port": 80}, pair.near.session.number, membership.token)
        await membership.update({"port": 81})
        assert [one.metadata async for one in pair.other.members()] == [{"port": 81}]
        assert await pair.other.try_join("a") is None
    assert await pair.ids() == []
    assert pair.near.lease(pair.group._ref).holds == 0
    with pytest.raises(MembershipEnded, match="'a' is no member"):
        await membership.update(None)


async def test_join_waits_for_the_id_and_a_cancelled_join_leaves_no_member(pair: Pair) -> None:
    joined: list[int] = []

    async def join() -> None:
        membership = await pair.other.join("a")
        joined.append(membership.token)

    first = await pair.group.join("a")
    with trio.move_on_after(0) as scope:
        await pair.other.join("a")
    assert scope.cancelled_caught
    async with trio.open_nursery() as nursery:
        nursery.start_soon(join)
        await wait_all_tasks_blocked()
        await first.update("still here")
        await wait_all_tasks_blocked()
        assert not joined
        await first.leave()
    assert joined[0] > first.token


async def test_a_lost_lease_cancels_the_block(pair: Pair) -> None:
    with pytest.raises(SessionLost, match="the membership in 'g'"):
        async with await pair.group.join("a", grace=5):
            pair.near.lose()
            await trio.sleep_forever()
    member = await pair.other.member("a")
    assert member is not None
    assert member.is_lost
    assert await pair.other.forget("a")
    assert await pair.ids() == []


async def test_messages_reach_one_any_and_all_members_and_return_their_replies(pair: Pair) -> None:
    async with trio.open_nursery() as nursery:
        for name, group in (("a", pair.group), ("b", pair.other)):
            nursery.start_soon(answer_all, await group.join(name))
        assert await pair.group.send("b", 1) == Reply("b", ["b", 1])
        assert await pair.group.send("c", 1) is None
        assert (await pair.group.send_any(2)).value[1] == 2
        assert await pair.group.send_all(3) == [Reply("a", ["a", 3]), Reply("b", ["b", 3])]
        nursery.cancel_scope.cancel()


async def test_a_cancelled_receive_leaves_the_message_to_the_next(
    pair: Pair, autojump_clock: MockClock
) -> None:
    membership = await pair.group.join("a")
    pair.near.delivers = False
    async with trio.open_nursery() as nursery:
        nursery.start_soon(pair.other.send, "a", "x")
        with trio.move_on_after(0.01):
            await membership.receive()
        pair.near.open()
        message = await membership.receive()
        assert message.value == "x"
        assert await membership.acknowledge(message)
        assert not await membership.acknowledge(message)


async def test_a_cancelled_send_is_not_delivered(pair: Pair, autojump_clock: MockClock) -> None:
    membership = await pair.group.join("a")
    with trio.move_on_after(0.01):
        await pair.other.send("a", "x")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(pair.other.send, "a", "y")
        message = await membership.receive()
        assert message.value == "y"
        await membership.acknowledge(message)


async def test_leaving_ends_the_loop_over_messages(pair: Pair) -> None:
    membership = await pair.group.join("a")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(answer_all, membership)
        await wait_all_tasks_blocked()
        await membership.leave()


async def test_watches_report_members_with_their_metadata(pair: Pair) -> None:
    await pair.group.join("a", 1)
    seen: list[tuple[str, Any, Any, bool]] = []
    async with pair.other.watch(initial=True, progress=True) as events:
        assert [(await anext(events)).kind for _ in range(2)] == ["listed", "progress"]
        membership = await pair.group.join("b", 2, grace=1)
        await membership.update(3)
        pair.near.lose()
        pair.raft_group.advance(1001)
        async for event in events:
            assert event.key == event.value.id
            seen.append((event.kind, event.key, event.value.metadata, event.value.is_lost))
            if event.kind == "left" and event.key == "b":
                break
    assert ("lost", "b", 3, True) in seen
    assert seen[-1] == ("left", "b", 3, True)


async def test_what_cannot_be_carried_is_refused_at_the_call(pair: Pair) -> None:
    with pytest.raises(TooLarge):
        await pair.group.join("a", "x" * 70_000)
    with pytest.raises(TooLarge):
        await pair.group.send_all("x" * 70_000)
    with pytest.raises(TypeError):
        await pair.group.join(1.5)  # type: ignore[arg-type]  # That is what the test is about.
    with pytest.raises(ValueError, match="grace"):
        await pair.group.join("a", grace=-1)
    assert not await pair.group.exists()
