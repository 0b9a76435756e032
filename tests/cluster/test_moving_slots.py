"""Slots move between the groups of three processes while clients count, lock and watch, and a node dies."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from itertools import count
from typing import Any

import pytest
import trio

import quorate
from quorate.ops.common import administer
from quorate.router.session.settings import SessionSettings
from quorate.testing import cluster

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
        with trio.fail_after(120):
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


async def test_a_client_keeps_its_lock_when_a_slot_returns_in_which_its_session_has_expired(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    soon_idle = partial(SessionSettings, idle_ms=2000)
    monkeypatch.setattr("quorate.router.client.client.SessionSettings", soon_idle)
    async with cluster(1, groups=2) as running, quorate.connect(running.url, session_timeout=5) as client:

        async def place(name: str) -> Mapping[str, int]:
            return (await client.admin("primitive-info", name))["partitions"][0]

        async def move(name: str, group: int) -> None:
            slot = (await place(name))["slot"]
            await administer(client, "slot-move", group, slot, slot)
            await wait_for_moves(client)

        async def groups_with_session() -> set[int]:
            await lock.holder()  # The client stays registered where the lock is.
            return {one["group"] for one in await administer(client, "session", client.session.id)}

        with trio.fail_after(120):
            await client.admin("pause", True)
            lock = client.lock("held")
            await (await lock.acquire()).release()
            home = await place("held")
            for number in count():
                counter = client.counter(f"counter-{number}")
                await counter.increment()
                found = await place(counter.name)
                if found["group"] == home["group"] and found["slot"] != home["slot"]:
                    break
            away = 3 - home["group"]
            await move(counter.name, away)
            while away in await groups_with_session():
                await trio.sleep(0.05)
            async with lock as grant:
                await move(counter.name, home["group"])
                assert [await counter.increment() for _ in range(3)] == [2, 3, 4]
                assert not grant.lost
