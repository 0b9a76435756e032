"""Decoders that read bytes by their offsets give back every field that a struct has packed, at any size.

Compiled, they compute in 64 bits, so the largest numbers take another way.
"""

from __future__ import annotations

import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.primitives.wire.binary import u16_at, u32_at, u64_at
from quorate.primitives.wire.ids import PrimitiveId
from quorate.primitives.wire.records import (
    BadRecord,
    Command,
    CommandBatch,
    Query,
    decode_query,
    decode_record,
    encode_answer,
    encode_batch,
    encode_command,
    encode_query,
)
from quorate.raftgroup.types import Entry, Message, MessageKind
from quorate.router.session.calls import Call, CallKind, QueryEncoder
from quorate.router.wire.frames import (
    HEADER_BYTES,
    AnswerReader,
    AnswerWriter,
    decode_requests,
    encode_requests,
)
from quorate.shards.replica.messages import log_record, wire


def number(bits):
    edges = [edge for edge in (0, 2**31, 2**32, 2**62 - 1, 2**62, 2**63, 2**bits - 1) if edge < 2**bits]
    return st.sampled_from(edges) | st.integers(0, 2**bits - 1)


U8, U16, U32, U64 = map(number, (8, 16, 32, 64))
PRIMITIVES = st.builds(PrimitiveId, U16, U64)
ARGUMENTS = st.lists(st.binary(max_size=30) | st.integers(0, 1000), max_size=3)
BODIES = st.binary(max_size=300)
HEADERS = st.tuples(
    st.binary(min_size=16, max_size=16),
    U64,
    U16,
    U32,
    U64,
    U64,
    PRIMITIVES,
    U16,
    st.integers(3, 255),
    U8,
    st.lists(U64, max_size=3).map(tuple),
)
MESSAGE_FIELDS = (
    "kind",
    "sender",
    "receiver",
    "term",
    "index",
    "log_term",
    "commit",
    "reject",
    "hint",
    "context",
    "clock",
)


@pytest.mark.parametrize(("read", "size"), [(u16_at, 2), (u32_at, 4), (u64_at, 8)])
@given(st.data(), st.binary(max_size=5))
def test_a_number_is_read_at_any_offset_and_not_beyond_the_end(read, size, data, before):
    value = data.draw(number(8 * size))
    encoded = before + value.to_bytes(size, "big")
    assert read(encoded, len(before)) == value
    with pytest.raises((IndexError, struct.error)):
        read(encoded[:-1], len(before))


@given(HEADERS, ARGUMENTS, BODIES)
def test_a_command_keeps_every_field(header, args, body):
    command = Command(*header, args, body)
    assert decode_record(encode_command(command)) == command


@given(HEADERS, st.lists(st.tuples(ARGUMENTS, BODIES), min_size=1, max_size=4), st.data())
def test_a_batch_keeps_every_field_and_is_refused_if_it_is_cut(header, parts, data):
    batch = CommandBatch(*header, [args for args, _ in parts], [body for _, body in parts])
    encoded = encode_batch(batch)
    assert decode_record(encoded) == batch
    with pytest.raises(BadRecord):
        decode_record(encoded[: data.draw(st.integers(1, len(encoded) - 1))])


@given(st.builds(Query, U16, U32, PRIMITIVES, U16, U8, U8, U8, U64, ARGUMENTS, BODIES))
def test_a_query_keeps_every_field(query):
    assert decode_query(encode_query(query)) == query


@given(st.lists(st.tuples(st.integers(0, 9), st.integers(0, 2)), max_size=40))
def test_a_query_never_gets_the_header_of_the_one_before_it_if_a_field_differs(changes):
    encoder, fields, primitives = QueryEncoder(), [0] * 10, [PrimitiveId(n // 2, n % 2) for n in range(3)]
    for at, value in changes:
        fields[at] = value
        slot, epoch, primitive, partition, type_, op, read, bound, key_bytes, body_bytes = fields
        args, body = [bytes(key_bytes)], bytes(body_bytes)
        call = Call(CallKind.QUERY, type_, op, bytes((0x81, 0x40 + key_bytes)) + args[0], body)
        call.slot, call.primitive, call.partition, call.read = slot, primitives[primitive], partition, read
        query = Query(slot, epoch, call.primitive, partition, type_, op, read, bound, args, body)
        assert encoder.encode(call, epoch, bound) == encode_query(query)


@given(st.lists(st.tuples(U64, U32, BODIES), max_size=4))
def test_requests_keep_every_field(requests):
    assert list(decode_requests(encode_requests(requests)[HEADER_BYTES:])) == requests


@given(st.lists(st.tuples(U64, st.integers(0, 1), U64, BODIES), min_size=1, max_size=4))
def test_answers_keep_every_field(answers):
    writer = AnswerWriter()
    for request, *answer in answers:
        writer.add(request, encode_answer(*answer))
    (frame,) = writer.frames()
    reader, found = AnswerReader(frame[HEADER_BYTES:]), []
    while reader.next():
        found.append((reader.request, *reader.answer()))
    assert found == answers


@given(U32, st.tuples(*[U64] * 6), st.booleans(), st.tuples(U64, U64, U64))
def test_a_message_between_replicas_keeps_every_field(group, first, reject, last):
    sent = Message(MessageKind.HEARTBEAT, *first, (), reject, *last)
    alone = wire.decode_raft(wire.encode_raft(group, sent)[wire.SECTION_HEADER_BYTES :])
    for found_group, found in (alone, *wire.decode_heartbeats(wire.encode_heartbeat(group, sent) * 2)):
        assert found_group == group
        assert all(getattr(found, name) == getattr(sent, name) for name in MESSAGE_FIELDS)


@given(U64, U64, st.integers(0, 2), BODIES)
def test_a_log_record_keeps_every_field(term, index, kind, data):
    found = log_record.decode_record(log_record.encode_record(Entry(term, index, kind, data)))
    assert (found.term, found.index, found.kind, found.data) == (term, index, kind, data)
