"""etcd's messages as JSON, and the requests of HTTP/1 that carry them."""

from __future__ import annotations

import json
from base64 import encodebytes

import h11
import pytest

from quorate.shards.etcd.json_messages import read_messages, to_json
from quorate.shards.etcd.messages import CLASSES, Malformed, decode, encode
from quorate.shards.etcd.plain_http import BODY_BYTES_MAX, PlainHttp

POST = b"POST /v3/kv/range HTTP/1.1\r\nhost: x\r\nauthorization: me\r\ncontent-length: 2\r\n\r\n{}"
GET = b"GET /health HTTP/1.1\r\nhost: x\r\n\r\n"


def test_requests_may_name_fields_and_numbers_in_both_ways() -> None:
    schema = "RangeRequest"
    whole = {
        "key": b"a", "range_end": b"\xff", "limit": 7, "revision": 1 << 62, "sort_order": 2, "keys_only": True
    }  # fmt: skip
    for told in (
        {"key": "YQ==", "range_end": "/w==", "limit": "7", "revision": str(1 << 62), "sort_order": "DESCEND",
         "keys_only": True, "of_a_later_release": [1]},
        {"key": "YQ==", "rangeEnd": "/w==", "limit": 7, "revision": 1 << 62, "sortOrder": 2,
         "keysOnly": True},
    ):  # fmt: skip
        assert read_messages(schema, json.dumps(told).encode()) == [encode(schema, whole)]


def test_answers_leave_out_what_has_no_value_and_tell_large_numbers_as_texts() -> None:
    schema = "WatchResponse"
    entry = {"key": b"k", "mod_revision": 1 << 60}
    sent = {"header": {"revision": 3}, "events": [{"kv": entry}, {"type": 1, "kv": entry}]}
    shown = {"key": "aw==", "mod_revision": str(1 << 60)}
    assert to_json(schema, CLASSES[schema](**sent).SerializeToString()) == {
        "header": {"revision": "3"}, "events": [{"kv": shown}, {"type": "DELETE", "kv": shown}]
    }  # fmt: skip


def test_base64_may_have_several_lines() -> None:
    schema = "PutRequest"
    body = json.dumps({"key": "YQ==\r\n", "value": encodebytes(bytes(100)).decode()}).encode()
    assert read_messages(schema, body) == [encode(schema, {"key": b"a", "value": bytes(100)})]


def test_a_stream_may_have_several_requests() -> None:
    schema = "LeaseKeepAliveRequest"
    found = read_messages(schema, b' {"ID":"7"}\n{"ID":-8} ')
    assert [decode(schema, one).ID for one in found] == [7, -8]


@pytest.mark.parametrize("body", [
    b"[]", b"{", b"\xff", b'{"key":"?"}', b'{"key":7}', b'{"limit":"x"}', b'{"limit":1e400}', b'{"limit":[]}',
    b'{"keys_only":1}', b'{"sort_order":"UP"}', b'{"limit":%d}' % (1 << 64), b'{"key":' * 100_000,
])  # fmt: skip
def test_other_requests_are_refused(body: bytes) -> None:
    with pytest.raises(Malformed):
        read_messages("RangeRequest", body)


def test_later_requests_wait_for_the_answer_to_the_first() -> None:
    http = PlainHttp(lambda path: (200, path.encode()))
    assert http.receive(POST[:30]) == b""
    assert http.receive(POST[30:] + GET) == b""
    call = http.call
    assert call is not None
    assert (call.path, call.body, call.token) == ("/v3/kv/range", b"{}", "me")
    sent = http.answer(200, b"first")
    assert http.call is None and http.is_open
    assert sent.index(b"first") < sent.index(b"/health")


def test_the_answer_to_head_has_no_body() -> None:
    http = PlainHttp(lambda path: (200, b"well"))
    sent = http.receive(GET.replace(b"GET", b"HEAD"))
    assert sent.startswith(b"HTTP/1.1 405 ") and sent.endswith(b"\r\n\r\n")
    assert http.receive(GET).endswith(b"well")
    sent = http.receive(b"HEAD / HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\n\r\nno size\r\n")
    assert sent.startswith(b"HTTP/1.1 400 ") and sent.endswith(b"\r\n\r\n")


def test_an_answer_in_parts_can_be_read_as_it_comes() -> None:
    http = PlainHttp(None)
    http.receive(POST)
    client = h11.Connection(h11.CLIENT)
    client.send(h11.Request(method="POST", target="/", headers=[("host", "x"), ("content-length", "0")]))
    client.send(h11.EndOfMessage())
    client.receive_data(http.begin(200) + http.part(b"one\n"))
    assert isinstance(client.next_event(), h11.Response)
    event = client.next_event()
    assert isinstance(event, h11.Data) and bytes(event.data) == b"one\n"
    client.receive_data(http.end())
    assert isinstance(client.next_event(), h11.EndOfMessage)


def test_a_client_that_sends_too_much_is_cut_off() -> None:
    http = PlainHttp(None)
    http.receive(POST)
    http.receive(POST * 300)
    assert not http.is_open
    http = PlainHttp(None)
    http.receive(POST[:-3].replace(b"length: 2", b"length: %d" % (BODY_BYTES_MAX + 1)) + b"\n\r\n")
    sent = b"".join(http.receive(bytes(1 << 20)) for _ in range(4))
    assert b" 413 " in sent and not http.is_open
