"""The gRPC API sends a listing's items together, and keeps only a few unsent."""

from __future__ import annotations

from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from quorate.shards.frontends.api.service import LISTING_BYTES_MAX, _serve_listing

ITEMS = 200


class SlowExchange:
    """Sends nothing until the call waits for it."""

    def __init__(self) -> None:
        self.unsent_bytes = 0
        self.writes: list[int] = []

    def send(self, message: bytes) -> None:
        self.unsent_bytes += len(message)

    async def wait_drained(self) -> None:
        self.writes.append(self.unsent_bytes)
        self.unsent_bytes = 0


@pytest.mark.parametrize("item_bytes", [200, 2 * LISTING_BYTES_MAX])
def test_a_listing_waits_only_when_it_has_enough_for_a_write(item_bytes: int) -> None:
    async def items(*_: object) -> AsyncIterator[bytes]:
        for _number in range(ITEMS):
            yield bytes(item_bytes)

    invoker: Any = SimpleNamespace(kind="listing", call=items, response=lambda _, item: item)
    exchange = SlowExchange()
    trio.run(_serve_listing, invoker, None, None, exchange)
    assert sum(exchange.writes) + exchange.unsent_bytes == ITEMS * item_bytes
    assert exchange.writes
    assert all(LISTING_BYTES_MAX < size <= LISTING_BYTES_MAX + item_bytes for size in exchange.writes)
