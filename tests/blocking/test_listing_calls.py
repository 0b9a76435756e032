"""A listing costs one call into the client's thread for each page, and reads no page far ahead."""

from __future__ import annotations

import pytest

from quorate.blocking import Client
from quorate.primitives.handles.ranges import Items
from quorate.primitives.wire.limits import PAGE_ROWS_MAX
from quorate.router.blocking.calls import Call
from quorate.router.blocking.client_thread import ClientThread

pytestmark = pytest.mark.cluster


@pytest.mark.parametrize(("size", "calls_max"), [(0, 1), (10, 1), (3 * PAGE_ROWS_MAX, 4)])
def test_a_listing_needs_one_call_for_each_page(
    client: Client, monkeypatch: pytest.MonkeyPatch, size: int, calls_max: int
) -> None:
    entries = client.sorted_map(f"listed {size}")
    entries.put_many(dict.fromkeys(range(size), 0))
    calls, wait = [], ClientThread.wait

    def count(thread: ClientThread, call: Call) -> object:
        calls.append(call)
        return wait(thread, call)

    monkeypatch.setattr(ClientThread, "wait", count)
    assert [key for key, _ in entries.range()] == list(range(size))
    assert len(calls) <= calls_max


def test_an_unread_listing_fetches_no_further_page(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    entries = client.sorted_map("unread")
    entries.put_many(dict.fromkeys(range(3 * PAGE_ROWS_MAX), 0))
    fetches, fetch = [], Items._fetch_page

    async def count(items: Items[object]) -> None:
        fetches.append(items)
        await fetch(items)

    monkeypatch.setattr(Items, "_fetch_page", count)
    listing = entries.range()
    next(listing)
    entries.put(0, 1)  # The feed would have begun its next fetch before this call.
    assert len(fetches) == 1
