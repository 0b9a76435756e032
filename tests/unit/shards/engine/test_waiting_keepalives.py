"""Keepalives that may wait share their confirmation, and wait no longer than their clients allow."""

from quorate.router.wire.frames import HEADER_BYTES, FrameKind, decode_control, encode_keepalive
from quorate.shards.engine.keepalives import WAITING_MAX
from tests.helpers.stepped_engines import GROUP, Engines

TRIP_MS = 5
"""A ReadIndex round takes no longer here."""


class Holders(Engines):
    """Connection ``n`` has the session ``n``."""

    def __init__(self):
        super().__init__()
        self.write(3)
        self.sleep(1000)
        self.node = self.leader.node
        self.sessions = sorted(self.leader.groups[GROUP].applier.sessions)

    def send(self, connection, patience_ms):
        number, session_id, _ = self.sessions[connection % 3]
        frame = encode_keepalive(1, session_id, [[GROUP, number]], patience_ms)
        self.client_frame(self.node, connection, FrameKind.KEEPALIVE, frame[HEADER_BYTES:])

    def confirmed(self):
        return {
            connection
            for (_, connection), frames in self.to_clients.items()
            if decode_control(frames[0][HEADER_BYTES:])[0][1]
        }


def test_all_that_wait_are_confirmed_when_the_first_may_wait_no_longer():
    holders = Holders()
    for connection, patience_ms in enumerate((200, 100, 200)):
        holders.send(connection, patience_ms)
        holders.sleep(30)
    holders.sleep(130 - 90 - 1)
    assert not holders.confirmed()
    holders.sleep(TRIP_MS)
    assert holders.confirmed() == {0, 1, 2}


def test_a_keepalive_without_patience_waits_for_no_other():
    holders = Holders()
    holders.send(0, 200)
    holders.send(1, 0)
    holders.sleep(TRIP_MS)
    assert holders.confirmed() == {1}


def test_a_crowd_does_not_wait():
    holders = Holders()
    for connection in range(WAITING_MAX):
        holders.send(connection, 200)
    holders.sleep(TRIP_MS)
    assert len(holders.confirmed()) == WAITING_MAX


def test_a_leader_that_is_cut_off_during_the_wait_confirms_nothing():
    holders = Holders()
    holders.send(0, 200)
    holders.sleep(100)
    holders.lost_sections = {(holders.node, other) for other in holders.up}
    holders.sleep(3000)
    assert not holders.confirmed()


def test_the_keepalive_of_a_connection_that_has_closed_is_dropped():
    holders = Holders()
    holders.send(0, 200)
    holders.send(1, 200)
    holders.sleep(100)
    holders.leader.client_closed(0)
    holders.sleep(100 + TRIP_MS)
    assert holders.confirmed() == {1}
