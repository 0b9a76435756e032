"""Watches and follower reads of the client, over sockets, against a model cluster."""

from __future__ import annotations

import anyio
import pytest

import quorate
from quorate.primitives.errors import BadPosition, Unavailable
from quorate.primitives.handles.handle import SEQUENTIAL, Causal
from tests.helpers.loops import both_loops
from tests.helpers.router_model import ModelCluster
from tests.helpers.router_server import serving, until
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.slow


@both_loops
async def test_a_watch_gets_every_change_across_broken_connections() -> None:
    cluster = ModelCluster()
    async with serving(cluster) as server, quorate.connect(server.url) as client:
        users = client.map("users")
        await users.put("a", 0)
        with anyio.fail_after(GUARD_S):
            async with users.watch(previous=True) as events:
                for at in range(1, 60):
                    await users.put("a", at)
                    event = await events.__anext__()
                    assert (event.kind, event.key, event.value, event.previous) == ("put", "a", at, at - 1)
                    if at % 20 == 0:
                        server.cut()
            position = events.position
            await users.remove("a")
            async with users.watch(position=position) as events:
                assert (await events.__anext__()).kind == "removed"
        await until(lambda: not cluster.streams.streams)


@both_loops
async def test_a_watch_from_the_position_of_a_listing_misses_nothing() -> None:
    async with serving(ModelCluster()) as server, quorate.connect(server.url) as client:
        users = client.map("users")
        await users.put_many({f"k{at}": at for at in range(100)})
        with anyio.fail_after(GUARD_S):
            found = {}
            async with users.watch(initial=True, progress=True) as events:
                async for event in events:
                    if event.kind == "progress":
                        break
                    found[event.key] = event.value
                await users.put("more", 1)
                while (event := await anext(events)).kind == "progress":
                    pass  # One may come each second.
                assert event.key == "more"
        assert found == {f"k{at}": at for at in range(100)}


@both_loops
async def test_a_waiting_watch_can_be_cancelled_and_fails_when_the_client_closes() -> None:
    async with serving(ModelCluster()) as server:
        async with quorate.connect(server.url) as client, client.map("users").watch() as events:
            with anyio.move_on_after(0.05) as scope:
                await events.__anext__()
            assert scope.cancelled_caught
        async with anyio.create_task_group() as group:
            begun, ended = anyio.Event(), anyio.Event()

            async def wait(client: quorate.Client) -> None:
                with pytest.raises(Unavailable, match="closed"):
                    async with client.map("users").watch() as events:
                        begun.set()
                        await events.__anext__()
                ended.set()

            async with quorate.connect(server.url) as client:
                group.start_soon(wait, client)
                await until(begun.is_set)
            with anyio.fail_after(GUARD_S):
                await ended.wait()
        with pytest.raises(Unavailable):
            async with client.map("users").watch():
                pass


@both_loops
async def test_a_watch_is_for_one_block_and_for_one_task() -> None:
    async with serving(ModelCluster()) as server, quorate.connect(server.url) as client:
        for initial in (False, True):
            with pytest.raises(RuntimeError, match="write `async with"):
                async for _ in client.map("users").watch(initial=initial):
                    pass
        async with client.map("users").watch() as watch, anyio.create_task_group() as tasks:
            with pytest.raises(RuntimeError, match="for one block: call watch"):
                await watch.__aenter__()
            tasks.start_soon(anext, watch)
            await anyio.wait_all_tasks_blocked()
            with pytest.raises(RuntimeError, match="another task waits for this watch's events"):
                await anext(watch)
            tasks.cancel_scope.cancel()


@both_loops
async def test_reads_at_every_level_and_positions_between_clients() -> None:
    cluster = ModelCluster()
    async with (
        serving(cluster) as server,
        quorate.connect(server.url) as one,
        quorate.connect(server.url) as other,
    ):
        mine, theirs = one.map("users"), other.map("users", read=SEQUENTIAL)
        assert await mine.position() is None
        for at in range(20):
            key = f"k{at}"  # In all groups, so that no client prefers every group's leader.
            await mine.put(key, at)
            position = quorate.Position.parse(str(await mine.position()))
            assert await theirs.get(key, read=Causal(position)) == at
            assert await theirs.get(key) == at
            assert await mine.get(key, read=quorate.Stale(5)) == at
        await one.counter("c").add(1)
        with pytest.raises(BadPosition):
            await one.counter("c").get(read=Causal(position))
        assert sum(cluster.served.values()) > 10
