"""Fuzzing targets: what clients of etcd send within gRPC, and as JSON."""

from __future__ import annotations

from contextlib import suppress
from functools import partial

from quorate.shards.frontends.etcd.wire.messages import Malformed, decode
from quorate.shards.frontends.etcd.wire.weights import RequestCost
from quorate.shards.frontends.grpc.calls import Failure
from quorate.shards.frontends.grpc.plain_http import JSON_CONTENT_TYPE, PlainHttp
from tests.fuzz.target import read, same, target
from tests.helpers.etcd_json import read_messages

_JSON = b"""{"compare":[{"key":"YQ==","target":"CREATE","create_revision":"0"}],
"success":[{"request_txn":{"success":[{"request_put":{"key":"YQ==","value":"MQ==","lease":"-7"}}]}}]}"""


@target("etcd-messages", "transactions of etcd's clients", tuple(read_messages("TxnRequest", _JSON)))
def etcd_messages(data: bytes) -> None:
    """Bytes are a message, which stays the same when it is encoded anew, or the documented error."""
    with suppress(Failure, Malformed):
        RequestCost(b"/etcdserverpb.KV/Txn", data)
    message = read(lambda given: decode("TxnRequest", given), data, Malformed)
    if message is not None:
        same(decode("TxnRequest", message.SerializeToString()), message, "encoded anew")


@target(
    "etcd-json",
    "a connection of HTTP/1 with requests as JSON",
    (
        b"POST /v3/kv/txn HTTP/1.1\r\nhost: x\r\ncontent-length: %d\r\n\r\n" % len(_JSON) + _JSON,
        b"GET /health HTTP/1.1\r\nhost: x\r\n\r\n" * 2,
        b"GET /v3/watch HTTP/1.1\r\nhost: x\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\n"
        b"connection: upgrade\r\n"
        b"sec-websocket-key: a\r\n\r\n\x89\x80\0\0\0\0\x81\x82\0\0\0\0{}\x88\x80\0\0\0\0",
    ),
)
def etcd_json(data: bytes) -> None:
    """Requests are read or refused, and never raise anything else."""
    http, body = PlainHttp(), b""
    http.receive(data)
    while (events := http.advance()) or http.has_work:
        for call, piece, is_end in events:
            body += piece or b""
            if is_end or call.is_socket:
                read(partial(read_messages, "TxnRequest"), body, Failure)
            if is_end:
                body = b""
                http.begin_reply(call, 200, JSON_CONTENT_TYPE, 0)
                http.end(call)
        http.take()
