"""Faults found by fuzzing whose inputs are too large for a corpus, or need a certain state of the node."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any, Final

import cbor2
import pytest

from quorate.primitives.errors import InvariantViolation
from quorate.primitives.wire.codec import pack
from quorate.primitives.wire.ids import GROUP_SLOT, SLOTS, GroupId, PrimitiveId, Revision, SlotId
from quorate.primitives.wire.limits import ENVELOPE_BYTES_MAX, INT_MAX, KEEPALIVE_LEASES_MAX
from quorate.primitives.wire.records import (
    Command,
    CommandBatch,
    Query,
    Register,
    encode_batch,
    encode_command,
    encode_query,
    encode_register,
)
from quorate.router.wire.frames import (
    HEADER_BYTES,
    VERSION,
    FrameKind,
    decode_control,
    encode_control,
    encode_requests,
)
from quorate.router.wire.watchframes import WatchRequest, encode_watch
from quorate.shards.engine.admin.admin import Administration
from quorate.shards.replica.messages.wire import SectionKind
from quorate.shards.storage.store.wal import BLOCK_BYTES, WalFault, read_wal
from tests.fuzz.stored_bytes import wal_record
from tests.fuzz.whole_nodes import NONCE, Stage, node_frames, node_sections, piece

SESSION: Final = b"s" * 16
LED: Final = 1
"""A group that the node leads."""
ELSEWHERE: Final = 2
"""A group without a replica on the node."""


def control(items: list[Any]) -> bytes:
    """Encodes the payload of a control frame, even if it is invalid."""
    envelope = cbor2.dumps(items, canonical=True)
    assert len(envelope) <= ENVELOPE_BYTES_MAX
    return len(envelope).to_bytes(4, "big") + envelope


@pytest.mark.parametrize(
    ("kind", "items"),
    [
        (FrameKind.ADMIN, [1, "session", ELSEWHERE, b"x" * (ENVELOPE_BYTES_MAX - 15)]),
        (FrameKind.ADMIN, [1, "\0" * 60_000]),
        (FrameKind.ADMIN, [1, "\0" * 60_000, LED]),
        (FrameKind.KEEPALIVE, [1, SESSION, [[ELSEWHERE, 8]] * 21_836]),
        (FrameKind.KEEPALIVE, [1, SESSION, [[LED, 8]] * 21_836]),
        (FrameKind.KEEPALIVE, [1, b"x" * (ENVELOPE_BYTES_MAX - 9), [[ELSEWHERE, 8]]]),
    ],
)
def test_an_envelope_at_its_limit_whose_answer_or_forwarding_is_larger_stops_nothing(
    kind: int, items: list[Any]
) -> None:
    stage = Stage()
    stage.frame(kind, control(items))
    stage.run(50)
    assert stage.node.engine.ready


@pytest.mark.parametrize("kind", [FrameKind.KEEPALIVE, FrameKind.WATCH, FrameKind.ADMIN])
def test_a_refusal_does_not_repeat_all_that_it_refuses(kind: int) -> None:
    key = cbor2.dumps("\0" * 30_000)
    envelope = b"\x81\xa2" + (key + b"\x01") * 2  # a map that has the key twice
    stage = Stage()
    stage.frame(kind, len(envelope).to_bytes(4, "big") + envelope)
    stage.run(50)
    [frame] = stage.received
    assert frame[4] == FrameKind.REFUSED
    assert len(frame) < 1000


def test_many_keepalives_of_one_session_are_confirmed_in_several_frames() -> None:
    stage = Stage()
    register = encode_register(Register(SESSION, 1, 5000))
    stage.frame(FrameKind.OPS, encode_requests([(1, LED, register)])[HEADER_BYTES:])
    stage.run(50)
    [(number, _, _)] = stage.node.engine.groups[LED].applier.sessions  # type: ignore[index]  # an int
    stage.received.clear()
    for _ in range(5):
        stage.frame(FrameKind.KEEPALIVE, control([7, SESSION, [[LED, number]] * KEEPALIVE_LEASES_MAX]))
    stage.run(50)
    answers = [decode_control(frame[HEADER_BYTES:])[0] for frame in stage.received]
    assert [answer[0] for answer in answers] == [7] * 5
    assert sum(len(answer[1]) for answer in answers) == 5 * KEEPALIVE_LEASES_MAX


def test_a_keepalive_for_too_many_sessions_is_refused() -> None:
    stage = Stage()
    stage.frame(FrameKind.KEEPALIVE, control([7, SESSION, [[LED, 1]] * (KEEPALIVE_LEASES_MAX + 1)]))
    stage.run(50)
    [frame] = stage.received
    assert frame[4] == FrameKind.REFUSED


def test_marks_of_as_many_watches_as_there_may_be_go_in_several_frames() -> None:
    stage = Stage()
    driver = stage.node.engine.groups[LED]  # type: ignore[index]  # an int
    slot = next(slot for slot in range(1 << 16) if driver.applier.owns(slot, 1))
    driver.applier._context.revision += 1 << 62  # type: ignore[misc]  # a cluster with another incarnation
    for watch in range(4096):
        request = WatchRequest((1 << 63) + watch, LED, slot, 1, slot, 9, 0, 20, -1, 0, b"", 1000)
        stage.frame(FrameKind.WATCH, encode_watch(request)[HEADER_BYTES:])
    stage.run(50)
    frames = [frame for frame in stage.received if frame[4] == FrameKind.MARKS]
    assert sum(len(decode_control(frame[HEADER_BYTES:])[0]) for frame in frames) >= 4096


@pytest.mark.parametrize(
    "payload",
    [
        pack(["5", 1, SESSION, [[LED, 9]]]),
        pack([1 << 63, 1, SESSION, [[LED, 9]]]),
        pack([None, 1, SESSION, [[LED, 9]]]),
        pack([]),
    ],
)
def test_a_keepalive_that_is_passed_on_for_no_connection_stops_nothing(payload: bytes) -> None:
    node_sections(piece(SectionKind.KEEPALIVE, payload))


@pytest.mark.parametrize(
    "frame", [b"", b"\0\0\0\0", encode_control(FrameKind.HELLO, [VERSION, "x"]), b"\0\0\0\x05\x09\0\0\0\0"]
)
def test_a_keepalives_reply_that_is_none_stops_nothing(frame: bytes) -> None:
    node_sections(piece(SectionKind.KEEPALIVE_REPLY, bytes(8) + frame))


@pytest.mark.parametrize("answer", [b"", b"\0", b"\0" * 8])
def test_an_answer_passed_back_that_is_too_short_stops_nothing(answer: bytes) -> None:
    node_sections(piece(SectionKind.ANSWER, bytes(8) + (4).to_bytes(8, "big") + answer))


@pytest.mark.parametrize(
    "report",
    [
        [NONCE + b"n", 1, 2, 9, b"d" * 16, 3],
        [NONCE[1:], 1, 2, 9, b"d" * 16, 3],
        [NONCE, 1, 2, 9, b"d" * 16, INT_MAX + 1],
        [NONCE, 1, 2, INT_MAX + 1, b"d" * 16, 3],
        [NONCE, 1, 2, 9, b"d" * 60_000, 3],
    ],
)
def test_a_hash_of_another_form_stops_nothing(report: list[Any]) -> None:
    replicas = [(group, node) for group in (0, 1, 2) for node in (1, 2, 3)]
    reports = [pack([report[0], group, node, *report[3:]]) for group, node in replicas]
    node_sections(b"".join(piece(SectionKind.HASH, payload) for payload in reports))


def read_in_linear_time(log_of: Callable[[int], bytes], size: int) -> list[Any]:
    """Reads a log of a size, and compares the CPU time with that for a sixteenth of the size. Linear work
    takes 16 times as much, and quadratic work 256 times. Differences below a second are noise."""
    seconds = []
    for file in (log_of(size // 16), log_of(size)):
        began = time.process_time()
        items = list(read_wal(file, 7))
        seconds.append(time.process_time() - began)
    assert seconds[1] < 64 * seconds[0] + 1
    return items


def test_a_number_without_an_end_in_the_stores_log_takes_no_time() -> None:
    def log_of(size: int) -> bytes:
        whole = bytes(12) + b"\x05" + b"\xff" * size
        room = BLOCK_BYTES - len(wal_record(1, b""))
        parts = [whole[at : at + room] for at in range(0, len(whole), room)]
        kinds = [2, *[3] * (len(parts) - 2), 4]
        return b"".join(wal_record(kind, part) for kind, part in zip(kinds, parts, strict=True))

    assert read_in_linear_time(log_of, 1_000_000) == [WalFault(0, "a batch without its round")]


def test_a_log_with_many_faults_is_read_in_linear_time() -> None:
    def log_of(faults: int) -> bytes:
        return (b"\xff" + wal_record(1, b"")) * faults + bytes(420 * faults)

    assert sum(isinstance(item, WalFault) for item in read_in_linear_time(log_of, 40_000)) >= 40_000


@pytest.mark.parametrize("slot", [SLOTS, GROUP_SLOT])
def test_operations_on_a_primitive_whose_name_has_no_slot_stop_nothing(slot: int) -> None:
    here, none = SlotId(3), PrimitiveId(SlotId(slot), Revision(9))
    for record in (
        encode_command(Command(SESSION, 7, here, 1, 1, 0, none, 0, 17, 2, (), [], b"")),
        encode_batch(CommandBatch(SESSION, 7, here, 1, 1, 0, none, 0, 17, 2, (), [[], []], [b"", b""])),
        encode_query(Query(here, 1, none, 0, 17, 2, 0, 0, [], b"")),
    ):
        operations = encode_requests([(1, GroupId(LED), record), (2, GroupId(ELSEWHERE), record)])
        node_frames(piece(FrameKind.OPS, operations[HEADER_BYTES:]))


@pytest.mark.interpreted
def test_the_targets_notice_a_request_that_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    def stop(*_: object) -> None:
        raise IndexError

    monkeypatch.setattr(Administration, "_count_and_check_limit", stop)
    with pytest.raises(InvariantViolation, match="IndexError"):
        node_frames(piece(FrameKind.ADMIN, encode_control(FrameKind.ADMIN, [1, "replicas"])[HEADER_BYTES:]))
