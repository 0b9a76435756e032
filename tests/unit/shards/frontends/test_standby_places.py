"""A full standby makes room by closing the connections whose clients do not read."""

import pytest
import trio
from trio.testing import lockstep_stream_one_way_pair

from quorate.shards.frontends.standby_relay import SLOW_S, RelayedConnections


async def pass_on_unread(places, host, ended):
    with trio.CancelScope() as scope:
        assert places.take(scope, host)
        await places.send(scope, lockstep_stream_one_way_pair()[0], b"an answer")
    places.release(scope)
    ended.append(host)


@pytest.mark.parametrize("limit", ["all", "host"])
async def test_the_slowest_reader_loses_its_place_and_a_resting_client_keeps_it(
    limit, nursery, autojump_clock
):
    places, ended, resting = RelayedConnections(10), [], [trio.CancelScope() for _ in range(8)]
    assert all(places.take(scope, "a") for scope in resting)
    for host in "ba":
        nursery.start_soon(pass_on_unread, places, host, ended)
        await trio.sleep(SLOW_S / 10)

    def enter():
        return places.has_room() if limit == "all" else places.take(trio.CancelScope(), "a")

    assert not enter()
    await trio.sleep(SLOW_S)
    assert enter()
    await trio.sleep(SLOW_S)
    assert ended == ["b" if limit == "all" else "a"]
    assert not any(scope.cancel_called for scope in resting)
