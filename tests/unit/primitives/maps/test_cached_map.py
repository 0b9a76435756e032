"""A map's entries in the process: they are those of the map, whatever happens to it."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest
import trio
import trio.testing

from quorate.primitives.errors import (
    ClientClosed,
    Compacted,
    Deleted,
    QuorateError,
    Unavailable,
    WatchOverflow,
)
from quorate.primitives.handles.keeping import PAUSE_SECONDS
from quorate.primitives.handles.watch import Event
from quorate.primitives.handles.watching import BUFFER_BYTES_MAX, Watch
from quorate.primitives.types.map.handle import Map
from quorate.primitives.wire.unreadable import Unreadable
from tests.helpers.local_group import Group
from tests.helpers.local_port import LocalPort


@pytest.fixture
def port() -> LocalPort:
    return LocalPort(Group())


async def test_the_clients_own_changes_are_there_at_once(port: LocalPort) -> None:
    of, dice = Map(port, "", "m"), Random(3)
    await of.put_many({number: number for number in range(2000)})
    async with of.cached() as entries:
        assert entries == {number: number for number in range(2000)}
        for step in range(300):
            key = dice.randrange(20)
            if step == 150:
                await of.clear()
                assert len(entries) == 0
            elif dice.random() < 0.7:
                await of.put(key, step)
                assert entries[key] == step
            else:
                await of.remove(key)
                assert key not in entries
        assert entries == dict([item async for item in of.items()])


async def test_changes_of_others_arrive_without_a_read(port: LocalPort) -> None:
    of, other = Map(port, "", "m"), Map(LocalPort(port.group), "", "m")
    async with of.cached(prefix="a") as entries:
        assert not entries, "the map does not exist yet"
        await other.put("a1", 1, ttl=1)
        await other.put("b1", 2)
        await trio.testing.wait_all_tasks_blocked()
        assert entries._entries == {"a1": 1}
        port.group.advance(1100)
        assert entries == {}


@pytest.mark.parametrize("reason", [WatchOverflow, Compacted, Deleted, Unavailable])
async def test_the_map_is_listed_again_when_its_watch_ends(
    port: LocalPort,
    monkeypatch: pytest.MonkeyPatch,
    reason: type[QuorateError],
    autojump_clock: trio.testing.MockClock,
) -> None:
    of = Map(port, "", "m")
    await of.put_many({"a": 1, "gone": 1})
    async with of.cached() as entries:
        following = Watch.__anext__
        reasons = [reason("it has ended")]

        async def end(watch: Watch) -> Event:
            if reasons:
                raise reasons.pop()
            return await following(watch)

        monkeypatch.setattr(Watch, "__anext__", end)
        await of.put("a", 2)
        await of.remove("gone")
        await trio.sleep(2 * PAUSE_SECONDS)
        assert not reasons
        await of.put("b", 3)
        assert entries == {"a": 2, "b": 3}


async def test_the_blocks_own_error_comes_out_as_it_is(port: LocalPort) -> None:
    with pytest.raises(KeyError, match="missing"):
        async with Map(port, "", "m").cached() as entries:
            entries["missing"]
    with trio.move_on_after(0) as scope:
        async with Map(port, "", "m").cached():
            await trio.sleep_forever()
    assert scope.cancelled_caught


async def test_a_closed_client_ends_the_block_and_its_reads(
    port: LocalPort, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def closed(watch: Watch) -> None:
        raise ClientClosed("the client is closed")

    of = Map(port, "", "m")
    with pytest.raises(ClientClosed):
        async with of.cached() as entries:
            monkeypatch.setattr(Watch, "__anext__", closed)
            await of.put("a", 1)
            await trio.sleep_forever()
    with pytest.raises(ClientClosed):  # A thread that reads them learns of it, too.
        entries.get("a")
    with pytest.raises(ClientClosed):
        async with of.cached():
            pytest.fail("it cannot begin")


async def test_the_watch_has_room_for_a_burst(port: LocalPort, monkeypatch: pytest.MonkeyPatch) -> None:
    """After an overflow, answers would not wait for the copy."""
    sizes, watch = [], LocalPort.watch

    def noted(*arguments: Any, **options: Any) -> Any:
        sizes.append(options["buffer_bytes"])
        return watch(*arguments, **options)

    monkeypatch.setattr(LocalPort, "watch", noted)
    async with Map(port, "", "m").cached():
        assert sizes == [BUFFER_BYTES_MAX]


async def test_reading_an_invalid_value_raises_and_listing_it_does_not(port: LocalPort) -> None:
    async with Map(port, "", "m", type=bool).cached() as flags:
        await Map(port, "", "m").put("closed", "False")
        for read in (flags.get, flags.__getitem__):
            with pytest.raises(Unreadable, match="'closed' in the map 'm'"):
                read("closed")
        assert "closed" in flags
        assert [type(value).__name__ for value in flags.values()] == ["Unreadable"]
