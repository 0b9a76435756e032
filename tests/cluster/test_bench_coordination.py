"""The loads on watches and work queues, on real servers."""

from __future__ import annotations

from functools import partial

import pytest
import trio

from quorate.bench.load.runs.fanout import Board
from quorate.bench.load.runs.scenarios import FANOUT, _watch, _watch_request
from quorate.bench.load.targets.connections import Dialer
from quorate.router.addresses import parse_url
from quorate.router.client.client import connect
from quorate.testing import Node
from tests.helpers.waiting import GUARD_S

pytestmark = [pytest.mark.cluster, pytest.mark.long("laboratory")]


async def test_a_watcher_begins_after_the_preparation_whatever_its_replica_has_applied(node: Node) -> None:
    board, (address,) = Board(1), parse_url(node.url).addresses
    async with connect(node.url) as client, trio.open_nursery() as nursery:
        request = await _watch_request(client, FANOUT)
        await client.map(FANOUT, pinned=True).put(0, "before the watcher connects")
        await nursery.start(_watch, Dialer(node.url), address, request, partial(board.receive, 0))
        with trio.fail_after(GUARD_S):
            await board.until(1)
        nursery.cancel_scope.cancel()
