"""Slots move between the groups of three processes while clients count, lock and watch, and a node dies."""

from __future__ import annotations

import random
from collections.abc import Iterator, Mapping
from contextlib import nullcontext
from functools import partial
from typing import Any

import pytest
import trio

import quorate
from quorate.bench.holding import change_groups
from quorate.bench.verify.holding.holders import Holders
from quorate.ops.cli.common import administer
from quorate.router.session.settings import SessionSettings
from quorate.router.slots import slot_of_name
from quorate.testing import cluster
from tests.helpers.chance import SEED
from tests.helpers.waiting import GUARD_S, guard_each_wait, wait_until

pytestmark = pytest.mark.cluster
GROUPS = 4
CALLERS = 4
NAMES = 20


class Stage:
    """Clients at work until :attr:`is_over`."""

    def __init__(self, url: str) -> None:
        self.url = url
        self.is_over = False
        self.tokens: list[int] = []
        self.seen: list[int] = []
        self.written = 0
        self._holders = 0

    async def count(self, number: int) -> None:
        """Increments a counter, and expects each number once."""
        async with quorate.connect(self.url) as client:
            counter, expected = client.counter(f"counter-{number}"), 0
            while not self.is_over:
                expected += 1
                assert await counter.increment() == expected
            assert await counter.get() == expected

    async def lock(self) -> None:
        """Takes a lock that others want, too."""
        async with quorate.connect(self.url) as client:
            while not self.is_over:
                async with client.lock("shared") as grant:
                    assert self._holders == 0
                    self._holders += 1
                    self.tokens.append(grant.token)
                    await trio.sleep(0.01)
                    self._holders -= 1

    async def list_names(self) -> None:
        """Expects every list of names to be complete, and none twice."""
        async with quorate.connect(self.url) as client:
            names = sorted(f"name-{number}" for number in range(NAMES))
            for name in names:
                await client.counter(name).increment()
            while not self.is_over:
                assert [one.name async for one in client.primitives("name-")] == names

    async def watch(self, task_status: trio.TaskStatus[None]) -> None:
        """Watches what :meth:`write` writes, up to the last event."""
        async with quorate.connect(self.url) as client, client.map("events").watch() as events:
            task_status.started()
            async for event in events:
                if event.value == "end":
                    return
                self.seen.append(event.value)

    async def write(self) -> None:
        """Writes ascending numbers."""
        async with quorate.connect(self.url) as client:
            events = client.map("events")
            while not self.is_over:
                self.written += 1
                await events.put("key", self.written)
            await events.put("key", "end")


async def wait_for_moves(client: quorate.Client) -> None:
    """Returns once no slot is on its way."""
    while (await administer(client, "cluster"))["moves"]:
        await trio.sleep(0.05)


def hashes_agree(status: Mapping[str, Any]) -> bool:
    """Whether all replicas of each group have the same state."""
    by_group: dict[int, set[tuple[int, str]]] = {}
    for one in status["hashes"]:
        by_group.setdefault(one["group"], set()).add((one["revision"], one["hash"]))
    return status["hashes_missing"] == [] and all(len(found) == 1 for found in by_group.values())


async def test_clients_notice_nothing_while_all_slots_change_their_groups() -> None:
    async with cluster(groups=GROUPS) as running:
        stage = Stage(running.url)
        with guard_each_wait(2 * GUARD_S):
            async with trio.open_nursery() as nursery:
                await nursery.start(stage.watch)
                nursery.start_soon(stage.write)
                nursery.start_soon(stage.list_names)
                for number in range(CALLERS):
                    nursery.start_soon(stage.count, number)
                    nursery.start_soon(stage.lock)
                async with quorate.connect(running.url) as client:
                    for target in (1, 2, 3):
                        await administer(client, "slot-move", target, 0, 2047)
                        if target == 2:
                            running.nodes[0].kill()
                            await running.nodes[0].start()
                        await wait_for_moves(client)
                    stage.is_over = True
            async with quorate.connect(running.url) as client:
                assert hashes_agree(await client.status(hashes=True))
        assert stage.seen == list(range(1, stage.written + 1))
        assert stage.tokens == sorted(set(stage.tokens))


@pytest.mark.parametrize("has_used_both_groups", [False, True])
async def test_a_client_keeps_its_lock_when_a_slot_returns_in_which_its_session_has_expired(
    monkeypatch: pytest.MonkeyPatch, has_used_both_groups: bool
) -> None:
    """New groups give their first client the same number, so the slot may meet its own number abroad."""
    soon_idle = partial(SessionSettings, idle_ms=2000)
    monkeypatch.setattr("quorate.router.client.client.SessionSettings", soon_idle)
    async with cluster(1, groups=2) as running, quorate.connect(running.url, session_timeout=5) as client:
        home, away = 1, 2
        shard_map = await client.shard_map()

        def names_in(group: int) -> Iterator[tuple[int, str]]:
            """Names that lie in the group, each in another slot."""
            found = {slot_of_name(shard_map.salt, "", f"name-{at}"): f"name-{at}" for at in range(100)}
            return ((slot, name) for slot, name in found.items() if shard_map.group(slot) == group)

        async def move(group: int) -> None:
            await administer(client, "slot-move", group, slot, slot)
            await wait_for_moves(client)

        async def numbers() -> dict[int, int]:
            """The client's number in each group where it has a session."""
            await lock.holder()  # The client stays registered where the lock is.
            rows = await administer(client, "session", client.session.id)
            return {row["group"]: row["number"] for row in rows}

        with guard_each_wait(2 * GUARD_S):
            await client.admin("pause", True)
            (_, of_lock), (slot, of_counter), *_ = names_in(home)
            lock, counter = client.lock(of_lock), client.counter(of_counter)
            await (await lock.acquire()).release()
            await counter.increment()
            abroad = client.lock(next(names_in(away))[1])
            async with abroad if has_used_both_groups else nullcontext():
                found = await numbers()
                assert found.get(away) == (found[home] if has_used_both_groups else None)
                await move(away)
                assert await counter.get() == 1  # The client has followed the slot.
            with trio.fail_after(2 * GUARD_S):
                while away in await numbers():
                    await trio.sleep(0.05)
            async with lock as grant:
                await move(home)
                assert [await counter.increment() for _ in range(3)] == [2, 3, 4]
                assert not grant.lost


def test_clients_of_all_styles_keep_all_kinds_of_things_while_a_group_comes_and_goes() -> None:
    with cluster(1, groups=2) as running:
        holders = Holders(running.url, clients=3, things=24, names=300, session_timeout=GUARD_S)
        dice = random.Random(SEED)
        with holders.running():
            for turn in range(2):
                change_groups(running.url, turn, dice)
            calls = holders.calls
            wait_until(lambda: holders.check() or holders.calls > calls + 10)
