"""Serves etcd's interface as JSON over HTTP/1, as etcd's own gateway does, for clients without gRPC such as
Patroni and APISIX. Each request becomes a message for the method that serves it to clients of gRPC, too."""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Iterator, Mapping
from functools import partial
from http import HTTPStatus
from typing import Any, Final, NamedTuple

import trio

from quorate.router.grpc.status import Status
from quorate.shards.etcd.calls import Failure, Peer, failure_in
from quorate.shards.etcd.json_messages import read_messages, to_json
from quorate.shards.etcd.link import FAILED, Link
from quorate.shards.etcd.messages import Malformed
from quorate.shards.etcd.methods import Drain, Streaming, Unary
from quorate.shards.etcd.plain_http import PlainCall, PlainHttp
from quorate.shards.etcd.refusals import STOPPED
from quorate.shards.etcd.unserved import UNSERVED
from quorate.shards.process.faults import Contained

_PATHS: Final = """
/v3/kv/range                  etcdserverpb.KV/Range                Range
/v3/kv/put                    etcdserverpb.KV/Put                  Put
/v3/kv/deleterange            etcdserverpb.KV/DeleteRange          DeleteRange
/v3/kv/txn                    etcdserverpb.KV/Txn                  Txn
/v3/kv/compaction             etcdserverpb.KV/Compact              Compaction
/v3/watch                     etcdserverpb.Watch/Watch             Watch
/v3/lease/grant               etcdserverpb.Lease/LeaseGrant        LeaseGrant
/v3/lease/revoke              etcdserverpb.Lease/LeaseRevoke       LeaseRevoke
/v3/kv/lease/revoke           etcdserverpb.Lease/LeaseRevoke       LeaseRevoke
/v3/lease/keepalive           etcdserverpb.Lease/LeaseKeepAlive    LeaseKeepAlive
/v3/lease/timetolive          etcdserverpb.Lease/LeaseTimeToLive   LeaseTimeToLive
/v3/kv/lease/timetolive       etcdserverpb.Lease/LeaseTimeToLive   LeaseTimeToLive
/v3/lease/leases              etcdserverpb.Lease/LeaseLeases       LeaseLeases
/v3/kv/lease/leases           etcdserverpb.Lease/LeaseLeases       LeaseLeases
/v3/cluster/member/list       etcdserverpb.Cluster/MemberList      MemberList
/v3/maintenance/status        etcdserverpb.Maintenance/Status      Status
/v3/maintenance/alarm         etcdserverpb.Maintenance/Alarm       Alarm
/v3/maintenance/defragment    etcdserverpb.Maintenance/Defragment  Defragment
/v3/maintenance/hash          etcdserverpb.Maintenance/Hash        Hash
/v3/maintenance/hashkv        etcdserverpb.Maintenance/HashKV      HashKV
/v3/auth/authenticate         etcdserverpb.Auth/Authenticate       Authenticate
/v3/auth/status               etcdserverpb.Auth/AuthStatus         AuthStatus
/v3/lock/lock                 v3lockpb.Lock/Lock                   Lock
/v3/lock/unlock               v3lockpb.Lock/Unlock                 Unlock
/v3/election/campaign         v3electionpb.Election/Campaign       Campaign
/v3/election/proclaim         v3electionpb.Election/Proclaim       Proclaim
/v3/election/leader           v3electionpb.Election/Leader         Leader
/v3/election/observe          v3electionpb.Election/Observe        Leader
/v3/election/resign           v3electionpb.Election/Resign         Resign
"""


class _Method(NamedTuple):
    path: bytes
    """That of gRPC."""
    request: str
    response: str


def _methods() -> Iterator[tuple[str, _Method]]:
    for line in _PATHS.split("\n")[1:-1]:
        path, method, name = line.split()
        yield path, _Method(f"/{method}".encode(), f"{name}Request", f"{name}Response")
    for refused in UNSERVED:  # They say so, whatever the request says.
        yield refused.json_path, _Method(refused.path, "StatusRequest", "StatusResponse")


_METHODS: Final[Mapping[str, _Method]] = dict(_methods())
_STATUSES: Final = {
    Status.CANCELLED: 408, Status.INVALID_ARGUMENT: 400, Status.DEADLINE_EXCEEDED: 504, Status.NOT_FOUND: 404,
    Status.PERMISSION_DENIED: 403, Status.RESOURCE_EXHAUSTED: 429, Status.FAILED_PRECONDITION: 400,
    Status.OUT_OF_RANGE: 400, Status.UNIMPLEMENTED: 501, Status.UNAVAILABLE: 503, Status.UNAUTHENTICATED: 401,
}  # fmt: skip
"""HTTP's status for each of gRPC's. For others it is 500."""


class _JsonExchange:
    """A call in which the node sends many messages, each as a line of JSON."""

    def __init__(
        self, link: Link, plain: PlainHttp, call: PlainCall, method: _Method, received: list[bytes]
    ) -> None:
        self.peer: Final[Peer] = link.peer_with(call.token, call.needs_leader)
        self._link: Final = link
        self._plain: Final = plain
        self._method: Final = method
        self._received: Final = deque(received)
        self._drain: Final = Drain()
        call.drained = self._drain.wake
        self.has_begun = False

    async def receive(self) -> bytes | None:
        await trio.lowlevel.checkpoint()
        return self._received.popleft() if self._received else None

    def send(self, message: bytes) -> None:
        self.tell({"result": to_json(self._method.response, message)})

    def tell(self, line: Any, status: int = 200) -> None:
        """Sends a line."""
        begin = b"" if self.has_begun else self._plain.begin(status)
        self.has_begun = True
        self._link.send_plain(begin + self._plain.part(_json(line) + b"\n"))

    @property
    def unsent_bytes(self) -> int:
        return self._link.wire.queued_bytes

    async def drained(self) -> None:
        await self._drain.wait(self)


class JsonCalls:
    """Answers requests with JSON by the methods for gRPC."""

    def __init__(self, unary: Mapping[bytes, Unary], streaming: Mapping[bytes, Streaming]) -> None:
        self._unary: Final = unary
        self._streaming: Final = streaming

    async def serve(self, link: Link, plain: PlainHttp, call: PlainCall) -> None:
        """Answers a request. An error ends only this call."""
        method = _METHODS.get(_usual(call.path))
        if method is None:
            link.send_plain(plain.answer(*_error(Failure(Status.NOT_FOUND, "Not Found"), 404)))
            return
        try:
            messages = read_messages(method.request, call.body)
        except Malformed as error:
            link.send_plain(plain.answer(*_error(Failure(Status.INVALID_ARGUMENT, str(error)))))
            return
        streaming = self._streaming.get(method.path)
        if streaming is not None:
            exchange = _JsonExchange(link, plain, call, method, messages)
            with trio.CancelScope() as scope:
                call.leave = scope.cancel
                await self._converse(exchange, streaming, call)
            if scope.cancelled_caught:
                _fail(exchange, Failure(Status.UNAVAILABLE, STOPPED))
            link.send_plain(plain.end() if exchange.has_begun else plain.answer(200, b""))
            return
        answered: list[tuple[int, bytes]] = []
        with Contained(_name(call), partial(answered.append, _error(Failure(Status.INTERNAL, FAILED)))):
            peer = link.peer_with(call.token, call.needs_leader)
            answered.append(await self._answer(peer, method, messages))
        link.send_plain(plain.answer(*answered[0]))

    async def _answer(self, peer: Peer, method: _Method, messages: list[bytes]) -> tuple[int, bytes]:
        try:
            answer = await self._unary[method.path](peer, messages[0] if messages else b"")
        except Exception as error:
            failure = failure_in(error)
            if failure is None:
                raise
            return _error(failure)
        return 200, _json(to_json(method.response, answer))

    @staticmethod
    async def _converse(exchange: _JsonExchange, streaming: Streaming, call: PlainCall) -> None:
        with Contained(_name(call), partial(_fail, exchange, Failure(Status.INTERNAL, FAILED))):
            try:
                await streaming(exchange)
            except Exception as error:
                failure = failure_in(error)
                if failure is None:
                    raise
                _fail(exchange, failure)


def _usual(path: str) -> str:
    """The path without a query, and with ``/v3`` for ``/v3beta``, which older clients use."""
    return path.partition("?")[0].replace("/v3beta/", "/v3/", 1)


def _name(call: PlainCall) -> str:
    return f"the call {call.path}"


def _fail(exchange: _JsonExchange, failure: Failure) -> None:
    """Ends a stream with an error, as etcd's gateway tells it."""
    status = _STATUSES.get(failure.code, 500)
    told = {
        "grpc_code": failure.code, "http_code": status, "message": failure.text,
        "http_status": HTTPStatus(status).phrase,
    }  # fmt: skip
    exchange.tell({"error": told}, status)


def _error(failure: Failure, status: int = 0) -> tuple[int, bytes]:
    told = {"error": failure.text, "code": failure.code, "message": failure.text}
    return status or _STATUSES.get(failure.code, 500), _json(told)


def _json(told: Any) -> bytes:
    return json.dumps(told, separators=(",", ":")).encode()
