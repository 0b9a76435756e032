"""etcd's messages as JSON, and the requests of HTTP/1 that carry them."""

from __future__ import annotations

import json
from base64 import encodebytes
from random import Random
from typing import Any

import pytest
from google.protobuf.json_format import MessageToDict

from quorate.primitives.types.etcd.wire import Refusal
from quorate.shards.frontends.etcd.wire import json_messages, json_writer
from quorate.shards.frontends.etcd.wire.json_messages import JsonReader
from quorate.shards.frontends.etcd.wire.json_writer import JsonWriter
from quorate.shards.frontends.etcd.wire.messages import CLASSES, ENUMERATIONS, FIELDS, decode, encode
from quorate.shards.frontends.etcd.wire.translation import transaction_of
from quorate.shards.frontends.etcd.wire.weights import PARTS_MAX
from quorate.shards.frontends.grpc.calls import Failure
from quorate.shards.frontends.grpc.plain_http import JSON_CONTENT_TYPE, STEPS_PER_SLICE, PlainHttp
from quorate.shards.frontends.grpc.wire.connection import BODY_BYTES_MAX, Call
from quorate.shards.frontends.grpc.wire.status import Status
from tests.helpers.etcd_json import read_messages

POST = b"POST /v3/kv/range HTTP/1.1\r\nhost: x\r\nauthorization: me\r\ncontent-length: 2\r\n\r\n{}"
GET = b"GET /health HTTP/1.1\r\nhost: x\r\n\r\n"


def slices(kind: str, data: bytes) -> list[bytes]:
    writer, found = JsonWriter(kind, data), []
    while not writer.is_done:
        found.append(writer.next())
    return found


def to_json(kind: str, data: bytes) -> Any:
    return json.loads(b"".join(slices(kind, data)))


def test_requests_may_name_fields_and_numbers_in_both_ways() -> None:
    schema = "RangeRequest"
    whole = {
        "key": b"a",
        "range_end": b"\xff",
        "limit": 7,
        "revision": 1 << 62,
        "sort_order": 2,
        "keys_only": True,
    }
    for told in (
        {
            "key": "YQ==",
            "range_end": "/w==",
            "limit": "7",
            "revision": str(1 << 62),
            "sort_order": "DESCEND",
            "keys_only": True,
            "of_a_later_release": [1],
        },
        {
            "key": "YQ==",
            "rangeEnd": "/w==",
            "limit": 7,
            "revision": 1 << 62,
            "sortOrder": 2,
            "keysOnly": True,
        },
    ):
        assert read_messages(schema, json.dumps(told).encode()) == [encode(schema, whole)]


def test_answers_leave_out_what_has_no_value_and_tell_large_numbers_as_texts() -> None:
    schema = "WatchResponse"
    entry = {"key": b"k", "mod_revision": 1 << 60}
    sent = {"header": {"revision": 3}, "events": [{"kv": entry}, {"type": 1, "kv": entry}]}
    shown = {"key": "aw==", "mod_revision": str(1 << 60)}
    assert to_json(schema, CLASSES[schema](**sent).SerializeToString()) == {
        "header": {"revision": "3"},
        "events": [{"kv": shown}, {"type": "DELETE", "kv": shown}],
    }


def test_base64_may_have_several_lines() -> None:
    schema = "PutRequest"
    body = json.dumps({"key": "YQ==\r\n", "value": encodebytes(bytes(100)).decode()}).encode()
    assert read_messages(schema, body) == [encode(schema, {"key": b"a", "value": bytes(100)})]


def test_base64_and_numbers_may_have_every_form_that_etcd_takes() -> None:
    body = b'{"key":"YQ","range_end":"-_-_","limit":10.0,"revision":1e3,"minModRevision":9007199254740993.0}'
    fields = {"key": b"a", "range_end": b"\xfb\xff\xbf", "limit": 10, "revision": 1000}
    expected = encode("RangeRequest", {**fields, "min_mod_revision": (1 << 53) + 1})
    assert read_messages("RangeRequest", body) == [expected]


@pytest.mark.parametrize("number", [b"1.5", b'"NaN"', b"1e-999999999", b"1e999999999", b"1e" + b"9" * 25])
def test_a_number_that_is_not_whole_or_too_large_is_refused(number: bytes) -> None:
    with pytest.raises(Failure, match="limit has no such value"):
        read_messages("RangeRequest", b'{"limit":%b}' % number)


@pytest.mark.parametrize(
    "fields",
    [
        {"compare": [{"key": b"a", "target": 9}]},
        {"compare": [{"key": b"a", "result": -1}]},
        {"success": [{"request_range": {"key": b"a", "sort_order": 9}}]},
        {"failure": [{"request_range": {"key": b"a", "sort_target": 5}}]},
    ],
)
def test_unknown_members_of_enumerations_are_refused(fields: Any) -> None:
    with pytest.raises(Failure, match=r"no compare has|invalid sort option") as caught:
        transaction_of(CLASSES["TxnRequest"](**fields))
    assert caught.value.code == Status.INVALID_ARGUMENT


def test_a_stream_may_have_several_requests() -> None:
    schema = "LeaseKeepAliveRequest"
    found = read_messages(schema, b' {"ID":"7"}\n{"ID":-8} ')
    assert [decode(schema, one).ID for one in found] == [7, -8]


@pytest.mark.parametrize(
    "body",
    [
        b"[]",
        b"{",
        b"\xff",
        b'{"key":"?"}',
        b'{"key":7}',
        b'{"limit":"x"}',
        b'{"limit":1e400}',
        b'{"limit":[]}',
        b'{"keys_only":1}',
        b'{"sort_order":"UP"}',
        b'{"limit":%d}' % (1 << 64),
        b'{"key":' * 100_000,
    ],
)
def test_other_requests_are_refused(body: bytes) -> None:
    with pytest.raises(Failure) as refused:
        read_messages("RangeRequest", body)
    assert refused.value.code == Status.INVALID_ARGUMENT


def any_fields(kind: str, random: Random, depth: int = 0) -> dict[str, Any]:
    """A message with some of its fields."""

    def value(of: str) -> Any:
        if of in FIELDS:
            return any_fields(of, random, depth + 1)
        return random.choice(
            {
                "int": (0, -1, 7, 1 << 62),
                "uint": (0, (1 << 64) - 1),
                "uint32": (0, (1 << 32) - 1),
                "bool": (False, True),
                "bytes": (b"", b"\xff\xfe", b"abc" * 50),
                "text": ("", 'ä"}\\', "\\\\{\n"),
            }.get(of)
            or range(len(ENUMERATIONS[of]) + 1)
        )

    return {
        field.name: [value(field.kind) for _ in range(random.randrange(4))]
        if field.is_list
        else value(field.kind)
        for field in FIELDS[kind]
        if random.random() < 0.8 - depth / 8
    }


@pytest.mark.parametrize("seed", range(3))
def test_all_messages_are_read_and_written_as_by_protobuf(seed: int) -> None:
    random = Random(seed)
    for kind in FIELDS:
        message = CLASSES[kind](**any_fields(kind, random))
        data, told = message.SerializeToString(), MessageToDict(message, preserving_proto_field_name=True)
        if kind.endswith("Response"):
            assert to_json(kind, data) == told
        assert read_messages(kind, json.dumps(told).encode() * 2, piece=1 + 3 * seed) == [data, data]


def test_a_large_answer_is_written_in_slices() -> None:
    for entries in ([{"key": b"k", "version": 1}] * 3000, [{"value": bytes(100_000)}] * 12):
        data = CLASSES["RangeResponse"](kvs=entries, count=len(entries)).SerializeToString()
        found = slices("RangeResponse", data)
        assert len(found) > 3 and max(map(len, found)) < 2 * json_writer.SLICE_BYTES
        assert len(json.loads(b"".join(found))["kvs"]) == len(entries)


def test_only_the_object_that_is_asked_for_is_read() -> None:
    reader = JsonReader()
    reader.unread.extend(b"{}\n" * 300_000)
    assert reader.step("RangeRequest") == b""
    assert len(reader.unread) == 900_000 - 2


def test_a_large_request_is_read_in_slices() -> None:
    reader, steps = JsonReader(), 1
    reader.unread.extend(b'{"success":[%b{}]}' % (b"{}," * 4999))
    while (message := reader.step("TxnRequest")) is None:
        steps += 1
    assert len(decode("TxnRequest", message).success) == 5000
    assert steps >= 5000 // json_messages.SLICE_PARTS


def test_a_request_is_refused_as_soon_as_it_has_too_many_parts() -> None:
    with pytest.raises(Failure, match=Refusal.TOO_MANY_STEPS):
        read_messages("TxnRequest", b'{"success":[' + b"{}," * (PARTS_MAX // 2))


@pytest.mark.parametrize("size", [BODY_BYTES_MAX - 100, BODY_BYTES_MAX])
def test_too_large_a_request_gets_the_error_of_grpc(size: int) -> None:
    with pytest.raises(Failure, match="received message larger than max") as refused:
        read_messages("PutRequest", b'{"value":"%b"}' % (b"A" * size))
    assert refused.value.code == Status.RESOURCE_EXHAUSTED


# --- HTTP/1 -------------------------------------------------------------------------------------------------


def sent(http: PlainHttp) -> bytes:
    return b"".join(iter(http.take, b""))


def begun(http: PlainHttp, data: bytes) -> Call:
    http.receive(data)
    return http.advance()[0][0]


def test_later_requests_wait_for_the_answer_to_the_first() -> None:
    http = PlainHttp()
    http.receive(POST[:30])
    assert http.advance() == []
    call = begun(http, POST[30:] + GET)
    assert (call.path, call.request.token, call.has_ended) == (b"/v3/kv/range", "me", True)
    assert http.advance() == []
    http.begin_reply(call, 200, JSON_CONTENT_TYPE, 0)
    http.end(call)
    assert http.has_work
    assert http.advance()[0][0].path == b"/health"


def test_a_faulty_request_of_the_method_head_gets_no_body() -> None:
    http = PlainHttp()
    http.receive(b"HEAD / HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\n\r\nno size\r\n")
    http.advance()
    told = sent(http)
    assert told.startswith(b"HTTP/1.1 400 ") and told.endswith(b"\r\n\r\n") and not http.is_open


def test_each_message_of_an_answer_is_one_chunk() -> None:
    http = PlainHttp()
    call = begun(http, POST)
    http.begin_reply(call, 200, JSON_CONTENT_TYPE, -1)
    http.write(call, [b"on", b"e\n"])
    assert sent(http).endswith(b"\r\n\r\n4\r\none\n\r\n")
    http.end(call)
    assert sent(http) == b"0\r\n\r\n"


def test_many_small_chunks_are_read_in_slices() -> None:
    http = PlainHttp()
    http.receive(b"POST / HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\n\r\n" + b"1\r\n \r\n" * 10_000)
    assert 0 < len(http.advance()) <= STEPS_PER_SLICE and http.has_work


def test_a_client_that_sends_ahead_is_left_unread() -> None:
    http = PlainHttp()
    begun(http, POST)
    http.receive(POST * 1000)
    assert http.advance() == [] and http.is_full and http.is_open
