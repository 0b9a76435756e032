"""A cached map has its client's own writes, also after the map was deleted, and only whole writes."""

from __future__ import annotations

from collections.abc import Callable

import pytest

import quorate
import quorate.blocking
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster


@pytest.mark.parametrize("is_own", [True, False], ids=["by itself", "by another client"])
async def test_writes_after_a_deletion_are_there_at_once(quorate_url: str, is_own: bool) -> None:
    async with (
        quorate.connect(quorate_url, session_timeout=GUARD_S) as client,
        quorate.connect(quorate_url, session_timeout=GUARD_S) as other,
    ):
        settings = client.map("settings")
        await settings.put("old", 0)
        async with settings.cached() as entries:
            for number in range(6):
                deleter = client if is_own else other
                await deleter.map("settings").delete()
                expected = {f"new {number}": number}
                if number % 2:  # The next map has other partitions.
                    await deleter.map("settings", partitions=number).put("theirs", number)
                    await settings.remove("theirs")
                await settings.put(f"new {number}", number)
                assert entries == expected


@pytest.mark.parametrize("size", [1, 30_000], ids=["in one frame", "in several frames"])
def test_threads_see_all_of_a_write_or_none(quorate_client: quorate.blocking.Client, size: int) -> None:
    settings = quorate_client.map("settings", pinned=True)
    transact: Callable[..., object] = quorate_client.transact
    before: dict[int, bytes] = {}
    with settings.cached() as entries:
        for version in range(10):
            after = {30 * version + number: bytes(size) for number in range(30)}
            removals = [(settings.remove, key) for key in before]
            puts = [(settings.put, key, value) for key, value in after.items()]
            written = quorate_client.submit(transact, *removals, *puts)
            while (seen := entries.copy().keys()) != after.keys():
                assert seen == before.keys()
                assert len(entries) in (len(before), len(after))
                assert not written.done() or written.result()
            before = after
