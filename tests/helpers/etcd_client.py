"""etcd's interface for tests: each call is one request, and nothing is tried again."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from quorate.bench.verify.etcd_api.client import EtcdConnection, Stream
from quorate.bench.verify.etcd_api.requests import fields_of
from quorate.shards.frontends.etcd.wire.messages import Fields, encode

PATHS = {
    "Put": "etcdserverpb.KV",
    "Range": "etcdserverpb.KV",
    "DeleteRange": "etcdserverpb.KV",
    "Txn": "etcdserverpb.KV",
    "LeaseGrant": "etcdserverpb.Lease",
    "LeaseRevoke": "etcdserverpb.Lease",
    "Status": "etcdserverpb.Maintenance",
    "MemberList": "etcdserverpb.Cluster",
    "Alarm": "etcdserverpb.Maintenance",
    "LeaseKeepAlive": "etcdserverpb.Lease",
    "Watch": "etcdserverpb.Watch",
    "Authenticate": "etcdserverpb.Auth",
    "Lock": "v3lockpb.Lock",
    "Unlock": "v3lockpb.Lock",
    "Campaign": "v3electionpb.Election",
    "Proclaim": "v3electionpb.Election",
}
"""The services of the methods."""


def path_of(method: str) -> str:
    """``Put`` as gRPC names it."""
    return f"/{PATHS[method]}/{method}"


def request_of(method: str, fields: Fields) -> bytes:
    """The encoded request of a method."""
    return encode(f"{method}Request", fields)


class Refused(Exception):
    """The server has refused a call, or failed."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(status, text)
        self.status, self.text = status, text


class EtcdClient(EtcdConnection):
    """A client of one server."""

    def ask(self, method: str, **fields: Any) -> Fields:
        """Makes a call. Raises Refused."""
        status, text, answer = self.call(path_of(method), request_of(method, fields))
        if status:
            raise Refused(status, text)
        return fields_of(f"{method}Response", answer)

    def values(self, key: bytes, end: bytes = b"") -> list[bytes]:
        """The values of a key, or of a range."""
        return [entry["value"] for entry in self.ask("Range", key=key, range_end=end)["kvs"]]

    def watch(self, key: bytes, **fields: Any) -> EtcdWatch:
        """Begins a watch, and waits until the server has it."""
        return EtcdWatch(self.begin("/etcdserverpb.Watch/Watch"), key, fields)


class EtcdWatch:
    """The only watch on its stream."""

    def __init__(self, stream: Stream, key: bytes, fields: Fields) -> None:
        self._stream = stream
        stream.send(encode("WatchRequest", {"create_request": {"key": key, **fields}}))
        self._messages = stream.messages()
        first = next(self._messages, None)
        if first is None:
            raise Refused(stream.status, stream.text)
        created = fields_of("WatchResponse", first)
        assert created["created"] and not created["canceled"], created

    def events(self) -> Iterator[Fields]:
        """The events. Raises Refused when the server ends the stream."""
        for message in self._messages:
            answer = fields_of("WatchResponse", message)
            assert not answer["canceled"], answer
            yield from answer["events"]
        raise Refused(self._stream.status, self._stream.text)

    def compacted(self) -> int:
        """Returns the revision with which the watch can begin again if its first answer ends it, or 0."""
        answer = fields_of("WatchResponse", next(self._messages))
        assert answer["canceled"] is not bool(answer["events"]), answer
        revision: int = answer["compact_revision"]
        return revision
