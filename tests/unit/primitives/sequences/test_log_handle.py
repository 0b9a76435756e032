"""The log's handle over a group in the process: readers, consumers and what they missed."""

from __future__ import annotations

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from quorate.primitives.levels import LEVEL, LEVEL_MIN
from quorate.primitives.types.log.handle import SAVE_EVERY, EntriesMissed, Log, LogEntry, LogInfo
from tests.helpers.local_group import Group
from tests.helpers.local_port import LocalPort


class Pair:
    """Two clients of one log."""

    def __init__(self) -> None:
        self.group = Group()
        self.log = Log(LocalPort(self.group), "", "l")
        self.other = Log(LocalPort(self.group), "", "l")


@pytest.fixture
def pair() -> Pair:
    return Pair()


async def consumed(log: Log, count: int, consumer: str = "c") -> list[object]:
    """The next values that a consumer gets before it stops."""
    found: list[object] = []
    async for entry in log.consume(consumer):
        if len(found) == count:
            break
        found.append(entry.value)
    return found


async def test_a_log_that_was_never_written_is_empty(pair: Pair) -> None:
    assert [entry async for entry in pair.log.read()] == []
    assert (await pair.log.info(), await pair.log.size(), await pair.log.get(0)) == (LogInfo(), 0, None)
    assert await pair.log.saved("c") is None
    assert not await pair.log.exists()


async def test_entries_are_read_from_any_index(pair: Pair) -> None:
    assert await pair.log.append_many(range(1234)) == list(range(1234))
    assert await pair.other.append({"last": True}) == 1234
    assert [entry.value async for entry in pair.other.read()] == [*range(1234), {"last": True}]
    assert [entry.index async for entry in pair.log.read(1233)] == [1233, 1234]
    found = await pair.log.get(7)
    assert found == LogEntry(7, 7, found.revision if found else 0)
    await pair.log.trim(1234)
    assert await pair.log.get(7) is None
    assert await pair.log.size() == 1
    await pair.log.clear()
    assert await pair.log.append("next") == 1235


async def test_a_tail_goes_on_with_each_new_entry(pair: Pair) -> None:
    await pair.log.append_many(["a", "b"])
    found: list[object] = []

    async def read() -> None:
        async for entry in pair.other.tail(1):
            found.append((entry.index, entry.value))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(read)
        await wait_all_tasks_blocked()
        await pair.log.append("c")
        await wait_all_tasks_blocked()
        await pair.log.append_many(["d", "e"])
        await wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    assert found == [(1, "b"), (2, "c"), (3, "d"), (4, "e")]


async def test_a_consumer_goes_on_where_it_stopped(pair: Pair) -> None:
    await pair.log.append_many(range(3 * SAVE_EVERY))
    first = await consumed(pair.log, SAVE_EVERY + 10)
    assert first == list(range(SAVE_EVERY + 10))
    assert await consumed(pair.other, 5) == list(range(SAVE_EVERY, SAVE_EVERY + 5)), "at most 100 again"
    await pair.log.save("c", 250)
    assert await consumed(pair.other, 2) == [250, 251]
    await pair.log.save("c", 7, back=True)
    assert await consumed(pair.other, 1) == [7]
    assert [one async for one in pair.log.consumers()] == [("c", 7)]
    assert await pair.log.forget("c")


async def test_a_consumer_that_waits_has_saved_its_position(pair: Pair) -> None:
    await pair.log.append_many(range(5))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(consumed, pair.log, 9)
        await wait_all_tasks_blocked()
        assert await pair.log.saved("c") == 5
        await pair.other.append(5)
        await wait_all_tasks_blocked()
        assert await pair.log.saved("c") == 6
        nursery.cancel_scope.cancel()


async def test_a_slow_consumer_is_told_once_what_it_missed(pair: Pair) -> None:
    await pair.log.append_many(range(10))
    assert await consumed(pair.log, 2) == [0, 1]
    await pair.log.save("c", 2)
    await pair.log.retain(entries=3)
    with pytest.raises(EntriesMissed, match="5 entries of the log 'l' were removed") as error:
        await consumed(pair.log, 1)
    assert (error.value.missed, error.value.first) == (5, 7)
    assert await consumed(pair.log, 2) == [7, 8]
    assert await consumed(pair.log, 1, "new") == [7], "a new consumer has missed nothing"


async def test_a_consumer_is_told_even_if_nothing_is_left(pair: Pair) -> None:
    await pair.log.append_many(range(10))
    await pair.log.save("c", 4)
    await pair.log.clear()
    with pytest.raises(EntriesMissed) as error:
        await consumed(pair.log, 1)
    assert (error.value.missed, error.value.first) == (6, 10)


@pytest.mark.parametrize("level", [LEVEL_MIN, LEVEL])
@pytest.mark.parametrize("new", [7, None])
@pytest.mark.parametrize("name", ["entries", "size", "age"])
async def test_retain_keeps_the_limits_that_it_does_not_name(
    pair: Pair, level: int, name: str, new: int | None
) -> None:
    pair.group.entry_level = level
    limits = {"entries": 5, "size": 1000, "age": 60}
    await pair.log.retain(**limits)
    await pair.other.retain(**{name: new})
    info = await pair.log.info()
    assert {"entries": info.max_entries, "size": info.max_bytes, "age": info.max_age} == {**limits, name: new}


async def test_limits_are_shown_and_checked(pair: Pair) -> None:
    await pair.log.retain(entries=5, size=1000, age=1.5)
    info = await pair.other.info()
    assert (info.max_entries, info.max_bytes, info.max_age) == (5, 1000, 1.5)
    with pytest.raises(ValueError, match="retain names no limit"):
        await pair.log.retain()
    await pair.log.retain(entries=None, size=None, age=None)
    assert await pair.other.info() == LogInfo()
    with pytest.raises(ValueError, match="a limit is above 0"):
        await pair.log.retain(entries=0)
    with pytest.raises(ValueError, match="an index is not negative"):
        pair.log.read(-1)


async def test_a_tail_sends_no_query_for_an_entry_of_the_page_that_it_has(monkeypatch) -> None:
    port = LocalPort(Group())
    log = Log(port, "", "l")
    await log.append_many(range(SAVE_EVERY + 50))
    entries = log.tail(SAVE_EVERY)
    assert (await anext(entries)).value == SAVE_EVERY
    monkeypatch.setattr(LocalPort, "query", lambda *_, **__: pytest.fail("it sent a query"))
    assert (await anext(entries)).value == SAVE_EVERY + 1
