"""A peer's send queue: ordered by priority and bounded, and it only drops what Raft sends again."""

from __future__ import annotations

import pytest

from quorate.primitives.errors import InvariantViolation
from quorate.primitives.wire.limits import PEER_FRAME_BYTES_MAX
from quorate.router.wire.frames import Splitter
from quorate.shards.replica.interfaces.effects import Priority
from quorate.shards.replica.messages.wire import PeerFrameKind, SectionKind, encode_section, split_sections
from quorate.shards.runtime.peers.queue import PeerQueue
from quorate.shards.runtime.peers.window import Window


class Wire:
    """A connection that takes everything, or nothing."""

    def __init__(self) -> None:
        self.queued_bytes = 0
        self.full = False
        self.frames: list[list[tuple[int, bytes]]] = []
        self._splitter = Splitter(PEER_FRAME_BYTES_MAX)

    def send(self, data: bytes) -> bool:
        self._splitter.push(data)
        while (found := self._splitter.pop()) is not None:
            assert found[0] == PeerFrameKind.SECTIONS
            self.frames.append(list(split_sections(found[1])))
        if self.full:
            self.queued_bytes = len(data)
        return True

    @property
    def payloads(self) -> list[bytes]:
        return [payload for frame in self.frames for _, payload in frame]


def new_queue(wire: Wire, **limits: int) -> PeerQueue:
    return PeerQueue(wire, Window(lambda: 0.0), **limits)


def control(text: str) -> tuple[int, bytes]:
    return Priority.CONTROL, encode_section(SectionKind.RAFT, text.encode())


def log(text: str, size: int = 0) -> tuple[int, bytes]:
    return Priority.LOG, encode_section(SectionKind.RAFT, text.encode().ljust(size))


def bulk(text: str) -> tuple[int, bytes]:
    return Priority.BULK, encode_section(SectionKind.RAFT, text.encode())


def forward(text: str) -> tuple[int, bytes]:
    return Priority.LOG, encode_section(SectionKind.FORWARD, text.encode())


def test_a_round_leaves_as_one_frame_most_urgent_first_and_otherwise_in_order() -> None:
    wire = Wire()
    new_queue(wire).put([bulk("s"), log("a"), control("h"), log("b"), control("v")])
    assert len(wire.frames) == 1
    assert wire.payloads == [b"h", b"v", b"a", b"b", b"s"]


def test_heartbeats_overtake_queued_sections() -> None:
    wire = Wire()
    queue = new_queue(wire)
    wire.full = True
    queue.put([log("first")])
    queue.put([bulk("snapshot"), log("second")])
    queue.put([control("heartbeat")])
    assert wire.payloads == [b"first"]
    wire.full, wire.queued_bytes = False, 0
    queue.pump()
    assert wire.payloads == [b"first", b"heartbeat", b"second", b"snapshot"]
    assert queue.is_empty


def test_a_backlog_drops_appends_but_neither_heartbeats_nor_operations() -> None:
    wire = Wire()
    queue = new_queue(wire, drop_bytes=100)
    wire.full = True
    queue.put([log("sent")])
    queue.put([log("kept", 400)])
    queue.put([log("dropped"), bulk("dropped"), control("heartbeat"), forward("operation")])
    assert queue.statistics().dropped_sections == 2
    wire.full, wire.queued_bytes = False, 0
    queue.pump()
    assert [payload.strip() for payload in wire.payloads] == [b"sent", b"heartbeat", b"kept", b"operation"]


def test_a_queue_above_its_limit_is_overflowing() -> None:
    wire = Wire()
    queue = new_queue(wire, drop_bytes=100, queued_bytes_max=1000)
    wire.full = True
    queue.put([log("sent")])
    for _ in range(100):
        queue.put([forward("operation")])
    assert queue.is_overflowing


def test_a_section_that_is_too_large_for_a_frame_is_an_invariant_violation() -> None:
    with pytest.raises(InvariantViolation):
        new_queue(Wire()).put([log("x", PEER_FRAME_BYTES_MAX)])
