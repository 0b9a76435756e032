"""Fuzzing targets: frames and sections for a whole node, and commands for its machines.

No input of a client or another node may stop the engine. It refuses the input, closes the connection, or
reports the peer. Consensus messages are not included: valid ones may contradict committed entries, which must
stop a node.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import cache
from typing import Any, Final

from quorate.bench.verify.world.clock import Heap, Seed, Trace
from quorate.bench.verify.world.cluster import Cluster
from quorate.primitives.errors import Code
from quorate.primitives.levels import LEVEL
from quorate.primitives.registry import machines
from quorate.primitives.wire.codec import pack, unpack
from quorate.primitives.wire.ids import GroupId, NodeId, PrimitiveId, Revision, SlotId
from quorate.primitives.wire.records import CommandBatch, Register, Type, encode_batch, encode_register
from quorate.router.wire.connection import Connection, Role, Welcome, encode_hello, encode_welcome
from quorate.router.wire.frames import HEADER_BYTES, VERSION, FrameKind, encode_control, encode_requests
from quorate.router.wire.watchframes import WatchRequest, encode_watch
from quorate.shards.engine.access.audit import Caller
from quorate.shards.replica.messages.wire import (
    SectionKind,
    encode_answer_section,
    encode_forward_section,
    encode_read_ask,
    encode_read_reply,
    encode_section,
)
from tests.fuzz.target import Misread, target
from tests.helpers.local_group import Group, Session, create

_NODE: Final = NodeId(1)
_PEER: Final = NodeId(2)
_GROUP: Final = GroupId(1)
_CONSENSUS: Final = frozenset((SectionKind.RAFT, SectionKind.HEARTBEATS, SectionKind.SNAPSHOT))
_CASES_MAX: Final = 500
_TRUSTED: Final = Caller("test", is_trusted=True)
_ELSEWHERE: Final = GroupId(2)
"""A group without a replica on the node."""
_TO_CONNECTIONS: Final = frozenset((SectionKind.ANSWER, SectionKind.KEEPALIVE_REPLY))
"""Sections whose first 8 bytes name a connection of the node."""
NONCE: Final = b"n" * 28
"""Stands for the nonce of the current marker."""

_REGISTER: Final = encode_register(Register(b"t" * 16, 1, 5000))
_BATCH: Final = encode_batch(
    CommandBatch(
        b"s" * 16,
        7,
        SlotId(3),
        1,
        1,
        0,
        PrimitiveId(SlotId(3), Revision(9)),
        0,
        17,
        2,
        (),
        [[1], [2]],
        [b"", b""],
    )
)
_PASSED_ON: Final = encode_requests([(4, _ELSEWHERE, _REGISTER)])[HEADER_BYTES:]
_HASHES: Final = encode_control(FrameKind.STATUS_REQUEST, [1, True])[HEADER_BYTES:]


class Stage:
    """Three nodes that have formed a cluster, and a client of the first."""

    def __init__(self) -> None:
        self.heap = Heap()
        self.cluster = Cluster(
            self.heap, Trace(self.heap), Seed(3), nodes=3, groups=2, replicas=2, machines={"Tally": [1]}
        )
        for node in self.cluster.nodes:
            self.cluster.restart(node)
        if not self.heap.run_until(60_000, self._is_ready):
            raise Misread("the stage has not formed a cluster")
        self.node = self.cluster.up[_NODE]
        self.node.clients = self
        self.connection = 0
        self.received: list[bytes] = []
        """The frames that the client has received."""
        self.begin()

    def _is_ready(self) -> bool:
        return self.cluster.has_formed() and all(one.engine.ready for one in self.cluster.up.values())

    def begin(self, caller: Caller = _TRUSTED) -> None:
        """Connects the client again."""
        self.node.engine.client_closed(self.connection)
        self.connection += 1
        self.node.engine.client_opened(self.connection, caller)
        self.received.clear()
        self._end = Connection(Role.NODE)
        for _ in self._end.receive(encode_hello("someone")):
            self._end.prepare_send(encode_welcome(Welcome(VERSION, bytes(16), 1, bytes(16), 1)))

    def frame(self, kind: int, payload: bytes) -> None:
        """Sends a frame of the client."""
        self.node.engine.client_frame(self.connection, kind, payload)
        self.node.wake(0)

    def section(self, kind: int, payload: bytes) -> None:
        """Sends a section of a peer."""
        self.node.engine.peer_sections(_PEER, encode_section(kind, payload))
        self.node.wake(0)

    def run(self, length_ms: int) -> None:
        """Advances the time."""
        self.heap.run_until(self.heap.now_ms + length_ms)

    def to_client(self, connection: int, frames: Sequence[bytes]) -> None:
        """Acts like the server: checks that a node may send each frame, and drops those after a refusal."""
        if connection == self.connection:
            self.received += [self._end.prepare_send(frame) for frame in frames if self._end.is_open]

    def close_client(self, connection: int) -> None:
        """Closes the client's connection."""

    @property
    def nonce(self) -> bytes:
        """The nonce of the node's current marker."""
        engine = self.node.engine
        return struct.pack(">I16sQ", self.node.node, engine.boot_id, engine._jobs.state_hashes._last_number)


@cache
def _kept() -> list[Stage]:
    return []


@contextmanager
def _stage() -> Iterator[Stage]:
    """Reuses a stage until a case fails."""
    kept = _kept()
    if not kept or kept[0].connection > _CASES_MAX:
        kept[:] = [Stage()]
    stage = kept[0]
    stage.begin()
    try:
        yield stage
    except BaseException:
        kept.clear()
        raise


def pieces(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Splits the input into pieces: a kind, a length of two bytes and a payload."""
    at = 0
    while at + 3 <= len(data):
        end = at + 3 + int.from_bytes(data[at + 1 : at + 3], "big")
        yield data[at], data[at + 3 : end]
        at = end


def piece(kind: int, payload: bytes) -> bytes:
    """Encodes one piece."""
    return bytes((kind,)) + len(payload).to_bytes(2, "big") + payload


def _of_section(data: bytes) -> bytes:
    return piece(data[0], data[5:])


@target(
    "node-sections",
    "sections of a peer, but for consensus, as a whole node takes them",
    (
        _of_section(encode_forward_section(3, 4, _GROUP, encode_register(Register(b"s" * 16, 1, 5000))))
        + _of_section(encode_answer_section(-3, 4, b"answer")),
        _of_section(encode_read_ask(_GROUP, 5)) + _of_section(encode_read_reply(_GROUP, 5, 9)),  # type: ignore[arg-type]  # an int stands for an Index
        piece(SectionKind.KEEPALIVE, pack([5, 1, b"s" * 16, [[1, 9]]])),
        piece(SectionKind.KEEPALIVE_REPLY, bytes(8) + encode_control(FrameKind.KEEPALIVE_REPLY, [1, []])),
        piece(SectionKind.HASH, pack([NONCE, 1, 2, 9, b"d" * 16, 3])),
        piece(SectionKind.ADMIN, pack([5, "session-end", 1, b"s" * 16])),
        piece(SectionKind.ADMIN, pack([5, "sessions", 1, 0, 10])),
        piece(SectionKind.ADMIN_REPLY, pack([5, 0, "", b"\xf6"])),
        piece(SectionKind.SNAPSHOT_REPLY, bytes(29) + b"no"),
        piece(99, b""),
    ),
)
def node_sections(data: bytes) -> None:
    """No sections stop the engine, even while it waits for the answer to a forwarded request and for
    hashes."""
    found = [(kind, payload) for kind, payload in pieces(data) if kind not in _CONSENSUS]
    kinds = {kind for kind, _ in found}
    with _stage() as stage:
        if SectionKind.ANSWER in kinds:
            stage.frame(FrameKind.OPS, _PASSED_ON)
        if SectionKind.HASH in kinds:
            stage.frame(FrameKind.STATUS_REQUEST, _HASHES)
        stage.run(0)
        number = stage.node.engine.forwarding.external_number(stage.connection)
        outside = number.to_bytes(8, "big", signed=True)
        for kind, payload in found:
            if kind in _TO_CONNECTIONS:
                payload = outside + payload[8:]
            stage.section(kind, payload.replace(NONCE, stage.nonce))
        stage.run(30)


@target(
    "node-frames",
    "frames of a client, as a whole node takes them",
    (
        piece(FrameKind.OPS, encode_requests([(1, 1, encode_register(Register(b"s" * 16, 1, 5000)))])[8:]),
        *(
            piece(kind, encode_control(kind, items)[HEADER_BYTES:])
            for kind, items in (
                (FrameKind.MAP_REQUEST, []),
                (FrameKind.KEEPALIVE, [1, b"s" * 16, [[1, 7], [2, 8]]]),
                (FrameKind.STATUS_REQUEST, [1, True]),
                (FrameKind.STATUS_REQUEST, [2, False]),
                (FrameKind.CREDIT, [7, 100]),
                (FrameKind.UNWATCH, [7]),
                (FrameKind.ADMIN, [1, "replicas"]),
                (FrameKind.ADMIN, [1, "sessions", 1, 0, 10]),
                (FrameKind.ADMIN, [1, "group", 1]),
                (FrameKind.ADMIN, [1, "session", 1, b"s" * 16]),
                (FrameKind.ADMIN, [1, "group-transfer", 1, "n2"]),
            )
        ),
        piece(FrameKind.OPS, encode_requests([(1, 1, _BATCH), (3, 2, _BATCH)])[8:]),
        piece(FrameKind.WATCH, encode_watch(WatchRequest(7, 1, 5, 1, 5, 9, 0, 20, 0, 3, b"", 99))[8:]),
    ),
)
def node_frames(data: bytes) -> None:
    """No frames stop the engine, and its answers follow the protocol."""
    with _stage() as stage:
        for kind, payload in pieces(data):
            stage.frame(kind, payload)
        stage.run(30)


class _Open:
    """A group with a primitive of each type."""

    def __init__(self) -> None:
        self.group = Group()
        self.group.entry_level = LEVEL
        self.session = Session(self.group)
        self.at: dict[int, tuple[SlotId, PrimitiveId]] = {
            type_: create(self.session, f"of {type_}", type_) for type_ in _TYPES
        }


_TYPES: Final = [type_ for type_ in sorted(machines()) if type_ > Type.SYSTEM]


def _command(type_: int, op: int, args: list[Any], body: bytes = b"") -> bytes:
    return bytes((type_, op, len(body))) + body + pack(args)


def _commands() -> Iterator[bytes]:
    args: tuple[list[Any], ...] = ([], [1], [b"key"], [b"k", 1], [b"k", 1, 2], [b"k", None, 0, 5])
    for type_ in _TYPES:
        for op in range(1, 9):
            yield _command(type_, op, args[(type_ + op) % len(args)], b"body")


@target("commands", "commands and queries of every type, as its machine takes them", _commands())
def commands(data: bytes) -> None:
    """Machines refuse invalid commands and never raise. The input has type, operation, length of the body,
    body and arguments."""
    if len(data) < 3:
        return
    body, args = data[3 : 3 + data[2]], data[3 + data[2] :]
    try:
        items = unpack(args)
    except ValueError:
        return
    type_ = data[0] if data[0] in _TYPES else _TYPES[data[0] % len(_TYPES)]
    if type_ != Type.MACHINE or items:  # Otherwise the body stands for effects, which only a leader can log.
        _run_command(type_, data[1], items, body)


def _run_command(type_: int, op: int, items: list[Any], body: bytes) -> None:
    opened = _Open()
    slot, primitive = opened.at[type_]
    session = opened.session
    for _ in range(2):
        at = session.send(slot, primitive, 0, type_, op, items, body)
        answer = session.answers.get((slot, at))
        if answer is not None and answer.code == Code.MACHINE_FAILED:
            raise Misread(f"the machine of type {type_} failed at command {op} with {items!r}")
    answer = opened.group.query(slot, primitive, 0, type_, op, items, body)
    if answer.code == Code.MACHINE_FAILED:
        raise Misread(f"the machine of type {type_} failed at query {op} with {items!r}")
