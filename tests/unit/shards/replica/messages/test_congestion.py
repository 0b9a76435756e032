"""Reads wait for a congested connection, and only for their own."""

from quorate.shards.replica.interfaces.requests import Origin
from quorate.shards.replica.messages.congestion import PEER, RESUMED_PER_ROUND, Congestion


def test_a_clients_connection_blocks_only_its_reads_and_a_peers_all_of_that_peer():
    congestion = Congestion(1)
    congestion.set_congested(1, 7, True)
    congestion.set_congested(2, PEER, True)
    origins = [Origin(node, connection, 0) for node in (1, 2, 3) for connection in (7, 8)]
    assert [congestion.blocks(origin) for origin in origins] == [True, False, True, True, False, False]


def test_the_clients_of_a_peer_take_turns_and_each_read_resumes_once():
    congestion = Congestion(1)
    congestion.set_congested(2, PEER, True)
    origins = [*(Origin(2, 7, request) for request in range(3 * RESUMED_PER_ROUND)), Origin(2, 8, 0)]
    for origin in origins:
        congestion.defer(origin, 5, b"read")
    assert not congestion.may_resume and not congestion.pop_resumable()
    congestion.set_congested(2, PEER, False)
    resumed = []
    while congestion.may_resume:
        resumed += [origin for origin, _, _ in congestion.pop_resumable()]
    assert resumed == [origins[0], origins[-1], *origins[1:-1]]


def test_the_reads_of_a_closed_connection_are_dropped():
    congestion = Congestion(1)
    congestion.set_congested(1, 7, True)
    congestion.defer(Origin(1, 7, 0), 5, b"read")
    congestion.on_closed(1, 7)
    assert not congestion.may_resume and not congestion.congested
