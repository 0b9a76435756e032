"""``serve`` of a member over a Raft group in the process: it loses no message, and hoards none."""

from __future__ import annotations

from itertools import count
from typing import Any

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from quorate.primitives.errors import SessionLost
from quorate.primitives.handles.serving import HOLD_SECONDS
from quorate.primitives.levels import LEVEL, LEVEL_MIN
from quorate.primitives.types.group.handle import Group, Message, Reply
from quorate.primitives.types.group.machine import DATA_BYTES_MAX, Op
from tests.helpers.local_group import Group as RaftGroup
from tests.helpers.local_port import LocalPort


class Scene:
    """A client that serves, and another one that sends."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self.nursery, self.raft_group = nursery, RaftGroup()
        self.raft_group.entry_level = LEVEL
        self.port = LocalPort(self.raft_group)
        self.group, self.other = Group(self.port, "", "g"), Group(LocalPort(self.raft_group), "", "g")
        self.replies: dict[int, Reply | None] = {}
        self.handled: list[int] = []
        self.commands: list[int] = []

    async def send(self, numbers: range, to: str | None = None) -> None:
        """Starts a sender for each number, in that order."""

        async def send_one(number: int) -> None:
            self.replies[number] = await (self.other.send(to, number) if to else self.other.send_any(number))

        for number in numbers:
            self.nursery.start_soon(send_one, number)
            await wait_all_tasks_blocked()

    async def negate(self, message: Message) -> int:
        self.handled.append(message.value)
        return -message.value

    async def start(self, member: Any, handler: Any = None) -> None:
        self.nursery.start_soon(member.serve, handler or self.negate)
        await wait_all_tasks_blocked()


@pytest.fixture
async def scene(nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch) -> Scene:
    """Every handler seems to take a microsecond, so batches grow as far as they may."""
    scene, ticks = Scene(nursery), count()
    command = scene.port.command

    def record(ref: Any, op: int, *arguments: Any, **options: Any) -> Any:
        scene.commands.append(op)
        return command(ref, op, *arguments, **options)

    monkeypatch.setattr(scene.port, "command", record)
    monkeypatch.setattr(scene.port, "_read_stopwatch", lambda: next(ticks) / 1e6)
    return scene


@pytest.mark.parametrize("to", [None, "a"])
@pytest.mark.parametrize("level", [LEVEL_MIN, LEVEL])
async def test_each_message_is_answered_once_in_order(
    scene: Scene, autojump_clock: MockClock, level: int, to: str | None
) -> None:
    scene.raft_group.entry_level = level
    member = await scene.group.join("a")
    await scene.send(range(150), to)
    await scene.start(member)
    await scene.send(range(150, 152), to)
    assert scene.handled == list(range(152))
    assert scene.replies == {number: Reply("a", -number) for number in range(152)}
    if level == LEVEL:
        assert len(scene.commands) < 15
    else:
        assert set(scene.commands) == {Op.JOIN, Op.RECEIVE, Op.ACKNOWLEDGE}
    await member.leave()


async def test_a_stuck_handler_delays_neither_earlier_replies_nor_later_messages(
    scene: Scene, autojump_clock: MockClock
) -> None:
    async def stick(message: Message) -> None:
        if message.value == 20:
            await trio.sleep_forever()

    await scene.send(range(40))
    await scene.start(await scene.group.join("a"), stick)
    await scene.start(await scene.other.join("b"))
    await trio.sleep(2 * HOLD_SECONDS)
    assert {number: reply.id for number, reply in scene.replies.items() if reply} == {
        number: "a" if number < 20 else "b" for number in range(40) if number != 20
    }
    assert sorted(scene.handled) == list(range(21, 40))


async def test_a_handler_that_computes_for_long_gives_the_rest_of_its_batch_to_others(
    scene: Scene, autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    now = 0.0
    monkeypatch.setattr(scene.port, "_read_stopwatch", lambda: now)

    async def compute(message: Message) -> None:
        nonlocal now
        if message.value == 20:
            await scene.start(await scene.other.join("b"))
            now += 2 * HOLD_SECONDS

    await scene.send(range(30))
    scene.nursery.start_soon((await scene.group.join("a")).serve, compute)
    await trio.sleep(HOLD_SECONDS / 2)
    assert len(scene.replies) == 30 and scene.replies[21] == Reply("b", -21)


async def test_slow_handlers_take_nothing_ahead(
    scene: Scene, autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def work(message: Message) -> None:
        await trio.sleep(0.03)

    monkeypatch.setattr(scene.port, "_read_stopwatch", trio.current_time)
    await scene.send(range(10))
    await scene.start(await scene.group.join("a"), work)
    await trio.sleep(1)
    assert scene.commands == [Op.JOIN] + [Op.RECEIVE_MANY] * 11


@pytest.mark.parametrize("end", ["until", "error", "cancellation"])
async def test_a_call_that_ends_sends_its_replies_and_returns_the_rest(
    scene: Scene, autojump_clock: MockClock, end: str
) -> None:
    member, stop = await scene.group.join("a"), trio.Event()

    async def handle(message: Message) -> int:
        if message.value == 20:
            if end == "error":
                raise KeyError
            stop.set() if end == "until" else scope.cancel()
            await trio.sleep(HOLD_SECONDS / 2)
        return await scene.negate(message)

    await scene.send(range(40), "a")
    with trio.CancelScope() as scope:
        if end == "error":
            with pytest.raises(KeyError):
                await member.serve(handle, until=stop.wait)
        else:
            await member.serve(handle, until=stop.wait)
    await wait_all_tasks_blocked()
    assert sorted(scene.replies) == list(range(21 if end == "until" else 20))
    await scene.start(member)
    assert scene.handled == list(range(40)) and len(scene.replies) == 40


async def test_an_idle_call_returns_when_it_is_stopped_or_the_member_leaves(
    scene: Scene, autojump_clock: MockClock
) -> None:
    member = await scene.group.join("a")
    await member.serve(scene.negate, until=wait_all_tasks_blocked)
    await scene.send(range(1))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(lambda: member.serve(scene.negate, until=trio.sleep_forever))
        await wait_all_tasks_blocked()
        await member.leave()
    assert scene.replies == {0: Reply("a", 0)}


async def test_a_lost_member_starts_no_further_message_and_a_registration_continues(
    scene: Scene, autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    losses = {20, 35}
    monkeypatch.setattr(scene.port, "_warn", [].append)

    async def lose(message: Message) -> int:
        if message.value in losses:
            losses.remove(message.value)
            scene.port.lose()
        return await scene.negate(message)

    await scene.send(range(40))
    with pytest.raises(SessionLost):
        await (await scene.group.join("a")).serve(lose)
    assert scene.handled == list(range(21))
    async with scene.group.register("a") as registration:
        await scene.start(registration, lose)
        await trio.sleep(10)
    assert scene.replies == {number: Reply("a", -number) for number in range(40)}


async def test_large_replies_fit_into_their_commands(scene: Scene, autojump_clock: MockClock) -> None:
    async def inflate(message: Message) -> bytes:
        scene.handled.append(message.value)
        return bytes(DATA_BYTES_MAX - 10)

    await scene.send(range(70))
    await scene.start(await scene.group.join("a"), inflate)
    assert scene.handled == list(range(70)) and len(scene.replies) == 70
