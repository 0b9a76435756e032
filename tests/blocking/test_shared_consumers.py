"""Threads or tasks that share one ``consume`` save no position past an entry that one of them works on."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from itertools import islice

import pytest

import quorate
import quorate.blocking
from quorate.primitives.types.log.handle import SAVE_EVERY, UNSAVED_LAG_WARNING
from tests.helpers.waiting import wait_until

pytestmark = pytest.mark.cluster

PAST = SAVE_EVERY + 10


@pytest.mark.parametrize("way", ["next", "future"])
def test_a_thread_holds_the_position_back_until_it_asks_again(quorate_url, way):
    with quorate.blocking.connect(quorate_url) as client, ThreadPoolExecutor(1) as slow:
        log = client.log("l")
        log.append_many(range(2 * PAST))
        entries = log.consume("c")
        take = entries.next if way == "next" else lambda: client.submit(entries.next).result()
        assert slow.submit(take).result().index == 0
        for _ in range(PAST):
            take()
        assert log.saved("c") == 0
        slow.submit(take).result()
        assert log.saved("c") == PAST


def test_an_entry_that_is_never_finished_is_reported_once(quorate_url, caplog):
    with quorate.blocking.connect(quorate_url) as client, ThreadPoolExecutor(1) as slow:
        log = client.log("l")
        log.append_many(range(UNSAVED_LAG_WARNING + 5))
        entries = log.consume("c")
        slow.submit(next, entries).result()
        list(islice(entries, UNSAVED_LAG_WARNING + 4))
        wait_until(lambda: caplog.records)  # The client's thread lets another thread log.
        assert caplog.text.count("cannot save a position past the entry 0") == 1


@pytest.mark.parametrize("way", ["failed", "wait_for", "task"])
def test_only_a_task_that_has_not_finished_its_entry_holds_the_position_back(quorate_url, way):
    async def fail(entries):
        await anext(entries)
        raise LookupError

    async def main():
        async with quorate.connect(quorate_url) as client:
            log = client.log("l")
            await log.append_many(range(2 * PAST))
            entries = log.consume("c")
            if way == "failed":
                with pytest.raises(LookupError):
                    await asyncio.create_task(fail(entries))
            for _ in range(PAST):
                taking = anext(entries)
                await (asyncio.create_task(taking) if way == "task" else asyncio.wait_for(taking, 60))
            return await log.saved("c")

    assert asyncio.run(main()) == (0 if way == "failed" else SAVE_EVERY)
