"""On a full link, bulk data delays only the sections that must stay behind it."""

from __future__ import annotations

import heapq
from collections import deque
from random import Random

import pytest

from quorate.primitives.errors import ProtocolError
from quorate.primitives.wire.ids import GroupId
from quorate.primitives.wire.limits import PEER_FRAME_BYTES_MAX
from quorate.router.wire.frames import Splitter
from quorate.shards.replica.interfaces.effects import Priority
from quorate.shards.replica.messages.wire import (
    PIECE_HEADER,
    PeerFrameKind,
    SectionKind,
    encode_answer_section,
    encode_forward_section,
    encode_peer_frame,
    encode_section,
    encode_traces_section,
    encode_withdrawn_section,
    lane_of,
    split_sections,
)
from quorate.shards.runtime.peers.link import SectionAssembler
from quorate.shards.runtime.peers.queue import QUEUED_BYTES_MAX, TURN_BYTES_MIN, PeerQueue
from quorate.shards.runtime.peers.window import QUEUE_DELAY_S, WINDOW_BYTES_MIN, Window

LARGE = bytes(1_000_000)
HEARTBEAT = encode_section(SectionKind.HEARTBEATS, b"")


class Link:
    """A link with an endless buffer and a simulated clock, and the peer at its end."""

    def __init__(self, rate: float = 2.5e6, round_trip_s: float = 0.001) -> None:
        self.rate, self.round_trip_s = rate, round_trip_s
        self.queued_bytes = self.told_us = 0
        self.now_s = self._free_s = 0.0
        self.window = Window(lambda: self.now_s)
        self.queue = PeerQueue(self, self.window)
        self.arrived: list[bytes] = []
        self.backlog_s = 0.0
        """The longest time that a heartbeat would have waited in the link's buffer."""
        self.frames: deque[tuple[float, int, bytes]] = deque()
        self._splitter, self._pieces = Splitter(PEER_FRAME_BYTES_MAX), SectionAssembler()

    def send(self, data: bytes) -> bool:
        self._splitter.push(data)
        while (found := self._splitter.pop()) is not None:
            self._free_s = max(self._free_s, self.now_s) + len(found[1]) / self.rate
            self.frames.append((self._free_s + self.round_trip_s, *found))
        self.backlog_s = max(self.backlog_s, self._free_s - self.now_s)
        return True

    def put(self, *data: bytes) -> None:
        self.queue.put([(Priority.CONTROL if one == HEARTBEAT else Priority.LOG, one) for one in data])

    def run(self, seconds: float = 1e9) -> list[bytes]:
        until_s = self.now_s + seconds
        while self.frames and self.frames[0][0] <= until_s:
            self.now_s, kind, payload = self.frames.popleft()
            if kind == PeerFrameKind.MARK:
                self.queue.on_receipt(self.told_us)
                self.queue.pump()
            else:
                whole = self._pieces.add(payload) if kind == PeerFrameKind.PIECE else payload
                self.arrived += [encode_section(*found) for found in split_sections(whole or b"")]
        return self.arrived


def of_group(group: int, data: bytes) -> bytes:
    return encode_section(SectionKind.RAFT, group.to_bytes(4, "big") + b"\x05" + data)


def request(connection: int, data: bytes) -> bytes:
    return encode_forward_section(connection, 1, GroupId(1), data)


BULK = {
    "entries": of_group(1, LARGE),
    "request": request(1, LARGE),
    "answer": encode_answer_section(1, 1, LARGE),
    "snapshot": encode_section(SectionKind.SNAPSHOT, LARGE),
}


@pytest.mark.parametrize("kind", BULK)
def test_heartbeats_and_calls_of_others_overtake_a_large_section_that_has_begun(kind: str) -> None:
    link = Link()
    link.put(BULK[kind])
    assert not link.run(0.1)
    small = [of_group(2, b"x"), request(2, b"x"), encode_answer_section(2, 1, b"x")]
    link.put(*small, HEARTBEAT)
    assert link.run() == [HEARTBEAT, *small, BULK[kind]]


def test_a_request_stays_between_its_traces_and_its_withdrawal() -> None:
    link = Link()
    traces = encode_traces_section(1, 1, b"")
    sent = [request(1, LARGE), traces, request(1, b"x"), encode_withdrawn_section(1)]
    link.put(*sent)
    assert link.run() == sent


def test_entries_do_not_starve_a_snapshot() -> None:
    link = Link()
    link.put(*[BULK["entries"]] * 4)
    link.queue.put([(Priority.BULK, BULK["snapshot"])])
    assert link.run().index(BULK["snapshot"]) <= 1


@pytest.mark.parametrize("seed", range(10))
def test_each_lane_arrives_whole_and_in_order(seed: int) -> None:
    random, link, sent = Random(seed), Link(), list[bytes]()
    for _ in range(40):
        sizes = [random.choice((1, 4086, 4087, 30_000, 200_000)) for _ in range(random.randint(1, 4))]
        sent += [of_group(random.randrange(5), random.randbytes(size)) for size in sizes]
        link.put(*sent[-len(sizes) :])
        link.run(random.random() / 10)
    assert sorted(link.run(), key=lane_of) == sorted(sent, key=lane_of)
    assert link.queue.is_empty


@pytest.mark.parametrize("round_trip_s", [0.001, 0.05])
@pytest.mark.parametrize("rate", [250_000, 2_500_000, 10_000_000])
def test_the_link_is_kept_busy_but_its_buffer_stays_short(rate: int, round_trip_s: float) -> None:
    link = Link(rate, round_trip_s)
    link.queue.measure_round_trip()
    count = max(4, rate // 250_000)
    link.put(*[request(1, LARGE)] * count)
    assert len(link.run()) == count
    assert link.now_s < 1.1 * count * len(LARGE) / rate
    assert link.backlog_s < 0.4


@pytest.mark.parametrize("rate", [500_000, 2_500_000])
def test_buffers_stay_short_while_receipts_wait_behind_the_other_direction(rate: int) -> None:
    ends = [Link(rate), Link(rate)]
    events: list[tuple[float, int, int, int]] = []
    for end in ends:
        end.window.start_measurement()
        end.window.on_receipt(0)
        end.put(*[request(1, LARGE)] * 20)
    number = 0
    while ends[0].now_s < 5:
        for at, end in enumerate(ends):
            while end.frames:
                number += 1
                due_s, kind, _ = end.frames.popleft()
                heapq.heappush(events, (due_s, number, 1 - at, kind))
        ends[0].now_s, _, at, kind = heapq.heappop(events)
        ends[1].now_s = ends[0].now_s
        if kind == PeerFrameKind.MARK:
            ends[at].send(encode_peer_frame(PeerFrameKind.RECEIPT, b""))
        elif kind == PeerFrameKind.RECEIPT:
            ends[at].queue.on_receipt(0)
            ends[at].queue.pump()
    for end in ends:
        assert end.backlog_s < 0.25
        assert end.queue.statistics().queued_bytes < 21 * len(LARGE) - 0.8 * 5 * rate


def test_the_window_of_a_fast_period_does_not_outlast_it() -> None:
    link = Link(1e9)
    link.put(*[BULK["entries"]] * 8)
    link.run()
    assert link.window.room > len(LARGE)
    link.now_s += 1
    link.rate = 2_500_000
    link.put(*[BULK["entries"]] * 8)
    link.run()
    assert link.backlog_s < 0.3


def test_the_window_follows_a_longer_route_after_a_quiet_time() -> None:
    link = Link(1e8)
    link.put(BULK["entries"])
    link.run()
    link.now_s, link.round_trip_s = link.now_s + 1, 0.4
    link.queue.measure_round_trip()
    link.run()
    link.put(*[BULK["entries"]] * 8)
    link.run()
    assert link.window.room > 30 * WINDOW_BYTES_MIN


def test_both_ends_use_the_shorter_round_trip() -> None:
    link = Link(round_trip_s=0.1)  # Its receipts wait behind the peer's data.
    link.told_us = 1000
    link.put(BULK["entries"])
    link.run()
    assert link.window.target_s == pytest.approx(QUEUE_DELAY_S + 0.002)


def test_a_long_queue_drops_only_the_messages_of_groups_with_a_backlog() -> None:
    link = Link()
    link.put(*[BULK["entries"]] * 20, of_group(2, b"x"))
    assert link.queue.statistics().dropped_sections == 3
    assert link.run()[0] == of_group(2, b"x")


def test_a_receipt_without_a_mark_is_refused() -> None:
    with pytest.raises(ProtocolError, match="without a MARK"):
        Link().queue.on_receipt(0)


def test_pieces_that_are_malformed_or_never_end_are_refused() -> None:
    for payload in (b"", PIECE_HEADER.pack(1, True), PIECE_HEADER.pack(1, False) + bytes(TURN_BYTES_MIN - 1)):
        with pytest.raises(ProtocolError):
            SectionAssembler().add(payload)
    for lanes in ([1] * 9, range(QUEUED_BYTES_MAX // len(LARGE) + 1)):
        pieces = SectionAssembler()
        for lane in lanes[:-1]:
            pieces.add(PIECE_HEADER.pack(lane, False) + LARGE)
        with pytest.raises(ProtocolError, match="too large"):
            pieces.add(PIECE_HEADER.pack(lanes[-1], False) + LARGE)


@pytest.mark.parametrize("trickled_bytes", [10_000, 30_000, 100_000])
def test_bytes_that_arrived_long_ago_do_not_fill_a_window_that_shrinks(trickled_bytes: int) -> None:
    now_s = 0.0
    window = Window(lambda: now_s)

    def send(size: int) -> None:
        nonlocal now_s
        if window.sent(size):
            window.record_mark()
            now_s += 0.001
            window.on_receipt(0)

    for _ in range(20):
        send(window.step)
    for _ in range(trickled_bytes // 1000):
        send(1000)
    now_s += 1
    window.shrink_to_recent_rate()
    assert window.room >= WINDOW_BYTES_MIN // 2
