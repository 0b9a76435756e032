"""Batches on their way through a node: they count as one record in entries, among waiting requests, and when
forwarded."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from quorate.bench.load.micro.steps import GROUP, SingleNode
from quorate.primitives.errors import Code
from quorate.primitives.types.lock.machine import LockMachine, Op
from quorate.primitives.wire.ids import NodeId, PrimitiveId
from quorate.primitives.wire.limits import BATCH_COMMANDS_MAX
from quorate.primitives.wire.records import (
    CommandBatch,
    Kind,
    Register,
    count_answers,
    decode_answer,
    decode_batch,
    decode_entry,
    encode_answer,
    encode_batch,
    encode_batch_answer,
    encode_register,
)
from quorate.router.wire.frames import HEADER_BYTES, FrameKind, decode_answers, encode_requests
from quorate.shards.replica.group.proposals import ENTRY_BYTES_MAX, ENTRY_COMMANDS_MAX, Proposals, Waiters
from quorate.shards.replica.interfaces.effects import Effects
from quorate.shards.replica.interfaces.requests import Origin
from quorate.shards.replica.messages.outbox import Outbox
from tests.helpers.forwarded_calls import EPOCH, SLOT, Caller
from tests.helpers.local_group import answers_of
from tests.helpers.stepped_engines import GROUP as FORWARDED
from tests.helpers.stepped_engines import Engines

NODE = NodeId(1)


def batch(count: int, body: bytes = b"") -> CommandBatch:
    return CommandBatch(
        b"s" * 16,
        1,
        SLOT,
        1,
        1,
        0,
        PrimitiveId(SLOT, 9),
        0,
        17,
        2,
        (),
        [[1]] * count,
        [body] * count,  # type: ignore[arg-type]  # a number
    )


def entries_of(records: list[Any]) -> list[list[int]]:
    """The number of commands in each record of each entry that a leader proposed."""
    proposals, waiters = Proposals(), Waiters()
    entries: list[bytes] = []

    def propose(data: bytes) -> int:
        entries.append(data)
        return len(entries)

    for at, record in enumerate(records):
        data = encode_batch(record) if isinstance(record, CommandBatch) else encode_register(record)
        proposals.add(data, record, Origin(NODE, 5, at))
    replica: Any = SimpleNamespace(term=3, propose=propose, uncommitted_bytes=0)
    proposals.propose_queued(replica, 0, waiters)
    assert not len(proposals)
    found = []
    for index, entry in enumerate(entries, 1):
        parts = decode_entry(entry)[1]
        pending = waiters.pop(index)  # type: ignore[arg-type]  # an index
        assert pending is not None and len(pending.records) == len(pending.origins) == len(parts)
        found.append([len(decode_batch(part).bodies) if part[0] == Kind.BATCH else 1 for part in parts])
    return found


SINGLE = Register(b"s" * 16, 1, 1000)


@pytest.mark.interpreted
def test_an_entry_has_limited_commands_but_at_least_one_record() -> None:
    assert ENTRY_COMMANDS_MAX == BATCH_COMMANDS_MAX == 64
    assert entries_of([batch(64), batch(64)]) == [[64], [64]]
    assert entries_of([SINGLE, batch(64), SINGLE]) == [[1], [64], [1]]
    assert entries_of([batch(30), batch(34), batch(1), batch(63), batch(2)]) == [[30, 34], [1, 63], [2]]
    assert entries_of([batch(40), batch(40), SINGLE, batch(23), SINGLE]) == [[40], [40, 1, 23], [1]]
    assert entries_of([SINGLE] * 130) == [[1] * 64, [1] * 64, [1] * 2]


@pytest.mark.interpreted
def test_an_entry_has_limited_bytes_but_at_least_one_record() -> None:
    large = batch(2, b"x" * (ENTRY_BYTES_MAX // 4))
    huge = batch(2, b"x" * ENTRY_BYTES_MAX)
    assert entries_of([large, large, SINGLE, large]) == [[2], [2, 1], [2]]
    assert entries_of([SINGLE, huge, SINGLE]) == [[1], [2], [1]]


@pytest.mark.parametrize("size", [2, 16, 64])
def test_early_answers_count_each_command_of_a_batch(size: int) -> None:
    out = Outbox(NODE, 64)
    early: list[Effects] = []
    out.send = early.append
    part = encode_answer(Code.OK, 9)
    for at in range(64 // size):
        assert not early
        out.answer(Origin(NODE, 5, at), encode_batch_answer([part] * size))
        out.answer_early()
    assert len(early) == 1
    assert not out.take().clients


@pytest.mark.parametrize(("groups", "parts"), [(0, 1), (1, 1), (3, 3), (4, 4), (16, 4), (19, 4), (64, 16)])
def test_more_answering_groups_mean_larger_early_parts(groups: int, parts: int) -> None:
    out = Outbox(NODE, 2)
    early: list[Effects] = []
    out.send = early.append
    out.expect_answers(groups)
    for at in range(2 * parts):
        assert not early
        out.answer(Origin(NODE, 5, at), encode_answer(Code.OK, 9))
        out.answer_early()
    assert len(early) == 1


def test_a_batch_refused_as_a_whole_counts_as_one_answer() -> None:
    out = Outbox(NODE, 2)
    early: list[Effects] = []
    out.send = early.append
    out.answer(Origin(NODE, 5, 1), encode_answer(Code.NOT_LEADER, 0))
    out.answer_early()
    assert not early


def test_a_node_answers_batches_as_it_answers_their_commands() -> None:
    joined, single = SingleNode(), SingleNode()
    sessions = [node.session() for node in (joined, single)]
    found = joined.ask(sessions[0].encode_put_batches(200, 16))
    assert [count_answers(answer) for answer in found] == [16] * 12 + [8]
    alone = single.ask(sessions[1].encode_puts(200))
    parts = [decode_answer(part) for answer in found for part in answers_of(answer)]
    assert parts == [decode_answer(answer) for answer in alone]
    assert {answer.code for answer in parts} == {Code.OK}


def test_a_batch_for_a_missing_primitive_is_answered_after_the_lookup() -> None:
    node = SingleNode()
    session = node.session()
    data = decode_batch(session.encode_put_batches(3, 3)[0])
    nothing = data._replace(primitive=PrimitiveId(data.slot, 1))  # type: ignore[arg-type]  # a number
    requests = encode_requests(
        [(900, GROUP, encode_batch(nothing)), (903, GROUP, session.encode_put_batches(2, 2)[0])]
    )
    node.engine.client_frame(1, FrameKind.OPS, requests[HEADER_BYTES:])
    given: list[Effects] = []
    for _ in range(50):
        node._now_ms += 10
        given.append(node.round(given.append))
    frames = [frame for effects in given for frame in effects.clients.get(1, [])]
    by_request = dict(pair for frame in frames for pair in decode_answers(frame[HEADER_BYTES:]))
    parts = [decode_answer(part).code for part in answers_of(by_request[900])]
    assert parts == [Code.UNKNOWN_PRIMITIVE] * 3
    assert [decode_answer(part).code for part in answers_of(by_request[903])] == [Code.OK] * 2


def test_a_malformed_batch_is_refused() -> None:
    node = SingleNode()
    session = node.session()
    good = session.encode_put_batches(4, 2)
    bad = node.ask([good[0][:-1], bytes((Kind.BATCH,))])
    assert [decode_answer(answer).code for answer in bad] == [Code.BAD_REQUEST] * 2
    assert [len(answers_of(answer)) for answer in node.ask(good)] == [2, 2]


@pytest.mark.parametrize("leads", [True, False])
def test_a_forwarded_batch_is_answered_under_its_request(leads: bool) -> None:
    engines = Engines()
    leader = engines.leader.node
    node = leader if leads else next(node for node in engines.up if node != leader)
    caller = Caller(engines, 1, leader)
    lock = caller.create(leader, "lock")

    def send(request: int, record: bytes) -> bytes:
        frame = encode_requests([(request, FORWARDED, record)])
        engines.client_frame(node, 7, frame[4], frame[HEADER_BYTES:])
        engines.run(50)
        return next(
            answer
            for frame in engines.to_clients[node, 7]
            if frame[4] == FrameKind.ANSWERS
            for at, answer in decode_answers(frame[HEADER_BYTES:])
            if at == request
        )

    releases = CommandBatch(
        caller.id,
        caller.number,
        SLOT,
        EPOCH,
        caller.sequence + 1,
        0,
        lock,
        0,
        LockMachine.TYPE,
        Op.RELEASE,
        (),
        [[1], [2], [3]],
        [b""] * 3,
    )
    first = send(1, encode_batch(releases))
    parts = answers_of(first)
    assert len(parts) == 3
    assert [decode_answer(part).revision for part in parts] == [
        decode_answer(parts[0]).revision + at for at in range(3)
    ]
    assert send(5, encode_batch(releases)) == first
    assert send(9, encode_batch(releases._replace(epoch=9)))[0] == Code.WRONG_SLOT
    assert send(13, encode_batch(releases._replace(number=1 << 40)))[0] == Code.SESSION_LOST
    engines.run(100)  # until followers have heard of the last commit, and all have written their state
    assert engines.have_met()
