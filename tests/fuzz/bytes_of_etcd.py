"""Fuzzing targets: what clients of etcd send within gRPC, and as JSON."""

from __future__ import annotations

from quorate.shards.etcd.json_messages import read_messages
from quorate.shards.etcd.messages import Malformed, decode
from quorate.shards.etcd.plain_http import PlainHttp
from tests.fuzz.target import read, same, target

_JSON = b"""{"compare":[{"key":"YQ==","target":"CREATE","create_revision":"0"}],
"success":[{"request_txn":{"success":[{"request_put":{"key":"YQ==","value":"MQ==","lease":"-7"}}]}}]}"""


@target("etcd-messages", "transactions of etcd's clients", tuple(read_messages("TxnRequest", _JSON)))
def etcd_messages(data: bytes) -> None:
    """Bytes are a message, which stays the same when it is encoded anew, or the documented error."""
    message = read(lambda given: decode("TxnRequest", given), data, Malformed)
    if message is not None:
        same(decode("TxnRequest", message.SerializeToString()), message, "encoded anew")


@target(
    "etcd-json", "a connection of HTTP/1 with requests as JSON",
    (b"POST /v3/kv/txn HTTP/1.1\r\nhost: x\r\ncontent-length: %d\r\n\r\n" % len(_JSON) + _JSON,
     b"GET /health HTTP/1.1\r\nhost: x\r\n\r\n" * 2),
)  # fmt: skip
def etcd_json(data: bytes) -> None:
    """Requests are read or refused, and never raise anything else."""
    http = PlainHttp(None)
    if data:
        http.receive(data)
    while http.call is not None:
        read(lambda given: read_messages("TxnRequest", given), http.call.body, Malformed)
        http.answer(200, b"{}")
