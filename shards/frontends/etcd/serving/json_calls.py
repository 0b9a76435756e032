"""Serves etcd's interface as JSON, as etcd's own gateway does, for clients without gRPC such as Patroni and
APISIX. Each request is converted to a protobuf message, and passed to the same handler that serves gRPC
clients. This module treats HTTP/1, HTTP/2 and WebSockets alike.

Each message of a WebSocket is one JSON object, so a client can send further requests to a running watch."""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Awaitable, Callable, Iterator, Mapping
from functools import partial
from http import HTTPStatus
from typing import Any, Final, NamedTuple

import trio

from quorate.shards.frontends.etcd.services.unserved import UNSERVED
from quorate.shards.frontends.etcd.serving.plain_requests import PlainRequest
from quorate.shards.frontends.etcd.wire.json_writer import JsonWriter
from quorate.shards.frontends.etcd.wire.refusals import CAUSE, STOPPED
from quorate.shards.frontends.grpc.call_limits import CallLimits
from quorate.shards.frontends.grpc.calls import Failure, failure_in
from quorate.shards.frontends.grpc.link import FAILED, Link
from quorate.shards.frontends.grpc.methods import Drain, Pace, Streaming, Unary
from quorate.shards.frontends.grpc.wire.connection import Call
from quorate.shards.frontends.grpc.wire.status import Status
from quorate.shards.runtime.process.faults import ErrorBoundary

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
/v3/maintenance/snapshot      etcdserverpb.Maintenance/Snapshot    Snapshot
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
    """The method's path in gRPC."""
    request: str
    response: str


def _iter_methods() -> Iterator[tuple[str, _Method]]:
    for line in _PATHS.split("\n")[1:-1]:
        path, method, name = line.split()
        yield path, _Method(f"/{method}".encode(), f"{name}Request", f"{name}Response")
    for unserved in UNSERVED:  # These always fail, so their message types do not matter.
        yield unserved.json_path, _Method(unserved.path, "StatusRequest", "StatusResponse")


_METHODS: Final[Mapping[str, _Method]] = dict(_iter_methods())
_STATUSES: Final = {
    Status.CANCELLED: 408,
    Status.INVALID_ARGUMENT: 400,
    Status.DEADLINE_EXCEEDED: 504,
    Status.NOT_FOUND: 404,
    Status.PERMISSION_DENIED: 403,
    Status.RESOURCE_EXHAUSTED: 429,
    Status.FAILED_PRECONDITION: 400,
    Status.OUT_OF_RANGE: 400,
    Status.UNIMPLEMENTED: 501,
    Status.UNAVAILABLE: 503,
    Status.UNAUTHENTICATED: 401,
}
"""Maps gRPC status codes to HTTP status codes. Any other gRPC code becomes 500."""
_BATCH_BYTES: Final = 32 * 1024
"""A stream writes this many bytes, and then waits for its client to read them."""


class _JsonExchange:
    """A streaming call in which both sides send their messages as JSON objects."""

    def __init__(
        self, request: PlainRequest, limits: CallLimits, method: _Method, first: bytes | None
    ) -> None:
        self.peer: Final = request.peer
        self._request: Final = request
        self._limits: Final = limits
        self._method: Final = method
        self._first_message = first
        self._pace: Final = Pace()
        self._unwritten: Final[deque[bytes]] = deque()
        self._unwritten_bytes = 0
        self._is_over = False
        self._writer: Final = trio.lowlevel.ParkingLot()
        self._drain: Final = Drain()

    async def receive(self) -> bytes | None:
        await self._pace.throttle(self)
        first, self._first_message = self._first_message, None
        return await self._request.receive(self._method.request) if first is None else first

    def send(self, message: bytes) -> None:
        self._unwritten.append(message)
        self._unwritten_bytes += len(message) + 1
        self._writer.unpark()

    @property
    def unsent_bytes(self) -> int:
        return self._limits.blocking_bytes(self._request.call) or self._own_unsent_bytes()

    def _own_unsent_bytes(self) -> int:
        return self._unwritten_bytes + self._request.call.unsent_bytes

    async def wait_drained(self) -> None:
        await self._drain.wait(self._own_unsent_bytes)
        await self._limits.wait_for_room(self._request.call)

    def close(self) -> None:
        """Marks the end of the responses: :meth:`write_all` returns once it has written the queued
        messages."""
        self._is_over = True
        self._writer.unpark()

    async def write_all(self) -> None:
        """Writes the queued messages as fast as the client reads them. Returns once the exchange is closed
        and the queue is empty."""
        request = self._request
        while self._unwritten or not self._is_over:
            if not self._unwritten:
                self._drain.wake()
                await self._writer.park()
                continue
            parts = await _as_json(self._method.response, self._unwritten[0])
            request.send_object([b'{"result":', *parts, b"}"])
            self._unwritten_bytes -= len(self._unwritten.popleft()) + 1
            if not self._unwritten or request.call.unsent_bytes >= _BATCH_BYTES:
                await request.drained()


class JsonCalls:
    """Serves JSON requests by calling the handlers of the gRPC methods."""

    def __init__(self, unary: Mapping[bytes, Unary], streaming: Mapping[bytes, Streaming]) -> None:
        self._unary: Final = unary
        self._streaming: Final = streaming

    def begin(self, link: Link, call: Call, limits: CallLimits) -> Callable[[], Awaitable[None]]:
        """Accepts a new HTTP request that is not gRPC, and returns the async function that serves it. See
        :data:`~quorate.shards.frontends.grpc.port.Plain`."""
        return partial(self.serve, PlainRequest(link, call), limits)

    async def serve(self, request: PlainRequest, limits: CallLimits) -> None:
        """Answers a request. An error ends only this call."""
        path = request.call.path.decode("latin-1").partition("?")[0]
        method = _METHODS.get(path.replace("/v3beta/", "/v3/", 1))  # Older clients use /v3beta.
        streaming = None if method is None else self._streaming.get(method.path)
        try:
            if method is None:
                raise Failure(Status.NOT_FOUND, "Not Found")
            first = await request.receive(method.request)
        except Failure as failure:
            if streaming is None:
                await request.discard_body()
            _refuse(request, failure)
            return
        if streaming is not None:
            exchange = _JsonExchange(request, limits, method, first)
            await _serve_stream(request, f"the call {path}", exchange, streaming)
            return
        await request.discard_body()
        with ErrorBoundary(f"the call {path}", partial(_refuse, request, Failure(Status.INTERNAL, FAILED))):
            try:
                await self._answer(request, limits, method, first or b"")
            except Exception as error:
                mapped_failure = failure_in(error)
                if mapped_failure is None:
                    raise
                _refuse(request, mapped_failure)

    async def _answer(
        self, request: PlainRequest, limits: CallLimits, method: _Method, message: bytes
    ) -> None:
        with await limits.enter(method.path, message):
            unary = self._unary[method.path]
            request.reply(200, await _as_json(method.response, await unary(request.peer, message)))
            if request.call.unsent_bytes >= _BATCH_BYTES:
                await request.drained()
            request.end()


async def _serve_stream(
    request: PlainRequest, name: str, exchange: _JsonExchange, streaming: Streaming
) -> None:
    failures: list[Failure] = []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(exchange.write_all)
        with ErrorBoundary(name, partial(failures.append, Failure(Status.INTERNAL, FAILED))):
            try:
                with trio.CancelScope() as scope:
                    request.call.leave = scope.cancel
                    await streaming(exchange)
                if scope.cancelled_caught:
                    raise Failure(Status.UNAVAILABLE, STOPPED)
            except Exception as error:
                failure = failure_in(error)
                if failure is None:
                    raise
                failures.append(failure)
        exchange.close()
    if failures:
        _send_stream_error(request, failures[0])
    elif not request.call.has_begun:
        request.reply(200, [])
    request.end()


async def _as_json(kind: str, message: bytes) -> list[bytes]:
    """Converts an encoded message of type ``kind`` to JSON, and returns the JSON in parts. Other tasks can
    run between the parts."""
    writer = JsonWriter(kind, message)
    parts = [writer.next()]
    while not writer.is_done:
        await trio.lowlevel.checkpoint()
        parts.append(writer.next())
    return parts


def _send_stream_error(request: PlainRequest, failure: Failure) -> None:
    """Sends the error object that ends a stream, in the format of etcd's gateway."""
    status = _STATUSES.get(failure.code, 500)
    error_fields = {
        "grpc_code": failure.code,
        "http_code": status,
        "message": failure.text,
        "http_status": HTTPStatus(status).phrase,
        **_cause_field(failure),
    }
    request.send_object([_encode_json({"error": error_fields})], status)


def _refuse(request: PlainRequest, failure: Failure) -> None:
    body = {"error": failure.text, "code": failure.code, "message": failure.text, **_cause_field(failure)}
    request.reply(_STATUSES.get(failure.code, 500), [_encode_json(body)])
    request.end()


def _cause_field(failure: Failure) -> dict[str, str]:
    cause = dict(failure.trailers or ()).get(CAUSE)
    return {} if cause is None else {"cause": cause.decode()}


def _encode_json(value: Any) -> bytes:
    return json.dumps(value, separators=(",", ":")).encode()
