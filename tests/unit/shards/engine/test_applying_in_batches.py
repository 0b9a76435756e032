"""A follower applies a stream of entries in batches, unless something waits for them."""

import pytest

from quorate.bench.load.micro.rounds import NODES, TURN_MS, ThreeNodes
from quorate.bench.load.micro.steps import VALUE
from quorate.primitives.types.map.machine import MapMachine
from quorate.primitives.wire.ids import GroupId
from quorate.primitives.wire.records import Read, decode_query, encode_query
from quorate.router.wire.frames import HEADER_BYTES, FrameKind, encode_requests
from quorate.router.wire.watchframes import FROM_NOW, WatchRequest, encode_watch
from quorate.shards.engine.access.audit import Caller
from quorate.shards.replica.group.group_driver import GATHERED_COST_MAX
from quorate.shards.replica.interfaces.settings import EngineSettings

GROUP = GroupId(1)
CREDIT = 1 << 30
TURNS_A_TICK = EngineSettings().tick_ms // TURN_MS + 1


class Stream(ThreeNodes):
    """A client writes to one group, and the test looks at a follower."""

    def __init__(self):
        super().__init__()
        self.session, self.node = self.sessions[0], self.nodes[NODES[1]]
        self.follower = self.node.engine.groups[GROUP]
        self.node.put("client_opened", 2, Caller("test"))

    @property
    def unapplied(self):
        return self.follower.replica.commit - self.follower.applying.applied

    def write(self, turns, commands=1):
        """Returns the most entries that were committed and not applied after a turn."""
        most = 0
        for _ in range(turns):
            self.put([(GROUP, record) for record in self.session.encode_puts(commands)])
            self.turn()
            most = max(most, self.unapplied)
        return most

    def fall_behind(self):
        while self.write(1) < 3:
            pass


@pytest.fixture
def stream():
    return Stream()


def test_entries_wait_for_the_next_tick_at_most(stream):
    assert TURNS_A_TICK // 2 < stream.write(4 * TURNS_A_TICK) <= TURNS_A_TICK


def test_large_entries_do_not_pile_up(stream):
    entry_bytes = 40 * len(VALUE)
    assert stream.write(2 * TURNS_A_TICK, commands=40) <= GATHERED_COST_MAX // entry_bytes


def test_the_last_entries_of_a_stream_are_applied_without_another_message(stream):
    stream.fall_behind()
    for _ in range(TURNS_A_TICK):
        stream._clock.now_ms += TURN_MS
        stream.node.round()
    assert not stream.unapplied


def test_a_read_at_the_follower_ends_the_wait(stream):
    stream.fall_behind()
    query = decode_query(stream.session.encode_gets(1)[0])._replace(read=Read.SEQUENTIAL)
    frame = encode_requests([(1, GROUP, encode_query(query))])
    stream.node.put("client_frame", 2, FrameKind.OPS, frame[HEADER_BYTES:])
    assert not stream.write(1)


def test_a_watch_at_the_follower_allows_no_wait(stream):
    primitive = stream.session.map
    place = GROUP, primitive.slot, 1, *primitive, 0
    request = WatchRequest(1, *place, MapMachine.TYPE, FROM_NOW, 0, b"", CREDIT)
    stream.write(TURNS_A_TICK)
    stream.node.put("client_frame", 2, FrameKind.WATCH, encode_watch(request)[HEADER_BYTES:])
    assert not stream.write(2 * TURNS_A_TICK)


def test_a_follower_that_is_to_take_over_waits_for_no_tick(stream):
    stream.fall_behind()
    leader = stream.nodes[NODES[0]].engine
    assert leader.groups[GROUP].transfer(stream.node.id)
    leader.local_groups.touch(leader.groups[GROUP])
    for _ in range(8):  # The clock stands still.
        for node in stream.nodes.values():
            node.round()
    assert stream.follower.leads
