"""etcd's interface as JSON is the same over HTTP/1, HTTP/2 and WebSockets."""

from __future__ import annotations

import json
from base64 import b64encode
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import h11
import pytest
import trio
import wsproto
from wsproto import events

from quorate.shards.frontends.etcd.wire.messages import CLASSES, decode, encode
from quorate.shards.frontends.gate.host_names import OwnHosts
from quorate.shards.frontends.grpc.calls import Failure, Peer
from quorate.shards.frontends.grpc.methods import Exchange
from quorate.shards.frontends.grpc.wire.status import Status
from tests.helpers.grpcclient import GrpcClient, Reply
from tests.unit.shards.frontends.etcd_port import Dialed, Service, Stage, serving

Headers = list[tuple[bytes, bytes]]


class Keys(Service):
    """A range has ``limit`` entries with its key. A watch request gets ``watch_id`` answers with its key."""

    async def range(self, peer: Peer, data: bytes) -> bytes:
        self.peers.append(peer)
        request = decode("RangeRequest", data)
        entry = CLASSES["KeyValue"](key=request.key).SerializeToString()
        return encode("RangeResponse", {"kvs": [entry] * request.limit})

    async def watch(self, exchange: Exchange) -> None:
        async def send(key: bytes) -> None:
            await exchange.wait_drained()
            event = CLASSES["Event"](kv={"key": key}).SerializeToString()
            exchange.send(encode("WatchResponse", {"events": [event]}))

        self.peers.append(exchange.peer)
        with self.counted():
            async with trio.open_nursery() as nursery:
                while (data := await exchange.receive()) is not None:
                    request = decode("WatchRequest", data).create_request
                    if not request.key:
                        raise Failure(Status.UNAVAILABLE, "etcdserver: no leader")
                    for _ in range(request.watch_id):
                        nursery.start_soon(send, request.key)


@asynccontextmanager
async def serving_keys(*, polled: bool = True) -> AsyncIterator[tuple[Stage, Keys]]:
    keys = Keys()
    async with serving(
        polled=polled,
        unary={b"/etcdserverpb.KV/Range": keys.range},
        streaming={b"/etcdserverpb.Watch/Watch": keys.watch},
    ) as stage:
        yield stage, keys


class Http1:
    """A client with one request at a time, whose body it sends in pieces."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self.stream = stream
        self.http = h11.Connection(h11.CLIENT)
        self.status = 0

    async def begin(self, path: str, headers: Headers) -> None:
        if self.status:
            self.http.start_next_cycle()
        headers = [(b"host", b"x"), (b"transfer-encoding", b"chunked"), *headers]
        await self._send(h11.Request(method="POST", target=path, headers=headers))

    async def _send(self, event: h11.Event) -> None:
        await self.stream.send_all(self.http.send(event) or b"")

    async def send(self, data: bytes, *, is_end: bool = False) -> None:
        await self._send(h11.Data(data))
        if is_end:
            await self._send(h11.EndOfMessage())

    async def next(self) -> Any:
        """The next object of the answer; None at its end."""
        body = b""
        while self.http.their_state is not h11.DONE and not body.endswith(b"\n"):
            event = self.http.next_event()
            if event is h11.NEED_DATA:
                self.http.receive_data(await self.stream.receive_some(1 << 20))
            elif isinstance(event, h11.Response):
                self.status = event.status_code
            elif isinstance(event, h11.Data):
                body += event.data
        return json.loads(body) if body else None


class Http2:
    """The same over HTTP/2."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self.stream = stream
        self.dialed = Dialed(stream, GrpcClient())
        self.number, self.reply = 0, Reply()

    @property
    def status(self) -> int:
        return int(self.reply.headers[b":status"])

    async def begin(self, path: str, headers: Headers) -> None:
        client = self.dialed.client
        self.number = client.http.get_next_available_stream_id()
        first = [(b":method", b"POST"), (b":scheme", b"http"), (b":path", path.encode())]
        client.http.send_headers(self.number, [*first, (b":authority", b"x"), *headers])
        self.reply = client.replies[self.number] = Reply()

    async def send(self, data: bytes, *, is_end: bool = False) -> None:
        self.dialed.client.send_raw(self.number, data, is_end=is_end)

    async def next(self) -> Any:
        await self.dialed.until(lambda: self.reply.has_ended or b"\n" in self.reply.body)
        line, _, self.reply.body = self.reply.body.partition(b"\n")
        return json.loads(line) if line else None


class Socket:
    """The same over a WebSocket."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self.stream = stream
        self.socket = wsproto.WSConnection(wsproto.ConnectionType.CLIENT)

    async def begin(self, path: str, headers: Headers, *protocols: str) -> str | None:
        await self.tell(events.Request("x", path, extra_headers=headers, subprotocols=list(protocols)))
        accepted = await self.event()
        assert isinstance(accepted, events.AcceptConnection)
        return accepted.subprotocol

    async def tell(self, event: events.Event) -> None:
        await self.stream.send_all(self.socket.send(event))

    async def event(self) -> events.Event:
        while (event := next(self.socket.events(), None)) is None:
            self.socket.receive_data(await self.stream.receive_some(1 << 20) or None)
        return event

    async def send(self, data: bytes, *, is_end: bool = False) -> None:
        await self.tell(events.TextMessage(data.decode()))

    async def next(self) -> Any:
        text = ""
        while isinstance(event := await self.event(), events.TextMessage):
            text += event.data
            if event.message_finished:
                return json.loads(text)
        assert isinstance(event, events.CloseConnection) and event.code == 1000
        return None


def watch(key: bytes, answers: int = 1) -> bytes:
    return json.dumps({"create_request": {"key": b64encode(key).decode(), "watch_id": answers}}).encode()


def result(key: bytes) -> Any:
    return {"result": {"events": [{"kv": {"key": b64encode(key).decode()}}]}}


all_carriers = pytest.mark.parametrize("carrier", [Http1, Http2, Socket])


@all_carriers
async def test_a_large_request_gets_a_large_answer(carrier: Any) -> None:
    key = b64encode(bytes(300_000)).decode()
    async with serving_keys() as (stage, keys):
        client = carrier(await stage.connect())
        await client.begin("/v3/kv/range", [(b"authorization", b"me"), (b"grpc-metadata-hasleader", b"true")])
        await client.send(json.dumps({"key": key, "limit": 4}).encode(), is_end=True)
        assert await client.next() == {"kvs": [{"key": key}] * 4}
        assert await client.next() is None
        assert [(peer.token, peer.needs_leader) for peer in keys.peers] == [("me", True)]


@all_carriers
async def test_a_stream_takes_requests_while_it_answers_and_tells_its_failure(carrier: Any) -> None:
    async with serving_keys(polled=False) as (stage, _):
        client = carrier(await stage.connect())
        await client.begin("/v3/watch", [])
        for key, answers in ((b"a", 1), (bytes(100_000), 10), (b"b" * 200, 300)):
            await client.send(watch(key, answers))
            assert [await client.next() for _ in range(answers)] == [result(key)] * answers
        await client.send(watch(b""))
        assert (await client.next())["error"]["message"] == "etcdserver: no leader"
        assert await client.next() is None


@all_carriers
async def test_a_stream_ends_with_its_connection_or_when_the_node_leaves(carrier: Any) -> None:
    async with serving_keys() as (stage, keys):
        first, second = carrier(await stage.connect()), carrier(await stage.connect())
        for client in (first, second):
            await client.begin("/v3/watch", [])
            await client.send(watch(b"a"))
            assert await client.next() == result(b"a")
        await first.stream.aclose()
        await keys.until_running(1)
        stage.nursery.start_soon(stage.port.leave)
        assert (await second.next())["error"]["message"] == "etcdserver: server stopped"
        await keys.until_running(0)


@pytest.mark.parametrize("carrier", [Http1, Http2])
async def test_a_connection_goes_on_behind_any_body(carrier: Any) -> None:
    async with serving_keys() as (stage, keys):
        client = carrier(await stage.connect())
        for path, body, status in (
            ("/v3/kv/range", b'{"key":"%b"}' % (b"A" * (4 << 20)), 429),
            ("/v3/kv/range", b"{]", 400),
            ("/v3/nothing", bytes(200_000), 404),
            ("/v3/watch", b"[]", 400),
            ("/v3/kv/range", b" " * 100_000 + b"{}\n" * 300_000 + b"nonsense", 200),
        ):
            await client.begin(path, [])
            await client.send(body, is_end=True)
            await client.next()
            assert client.status == status
        assert len(keys.peers) == 1


@pytest.mark.parametrize("polled", [False, True])
async def test_requests_that_are_sent_ahead_are_answered_in_their_order(polled: bool) -> None:
    body = b'{"key":"YQ==","limit":1}' + b" " * 40_000
    post = b"POST /v3/kv/range HTTP/1.1\r\nhost: x\r\ncontent-length: %d\r\n\r\n%b" % (len(body), body)
    async with serving_keys(polled=polled) as (stage, _):
        stream = await stage.connect()
        last = b"HEAD /version HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n"
        await stream.send_all((post + b"GET /version HTTP/1.1\r\nhost: x\r\n\r\n") * 10 + last)
        answers = b"".join([data async for data in stream]).split(b"HTTP/1.1 ")[1:]
        bodies = [answer.partition(b"\r\n\r\n")[2] for answer in answers]
        assert bodies == [b'{"kvs":[{"key":"YQ=="}]}', b'{"etcdserver":"3"}'] * 10 + [b""]


@pytest.mark.parametrize("scheme", ["Bearer", "bEARER"])
async def test_a_socket_takes_a_token_as_subprotocol_and_answers_pings_and_the_end(scheme: str) -> None:
    async with serving_keys() as (stage, keys):
        client = Socket(await stage.connect())
        assert await client.begin("/v3/watch", [], scheme, "secret") == scheme
        await client.tell(events.BytesMessage(watch(b"a")[:9], message_finished=False))
        await client.tell(events.Ping(b"there?"))
        assert await client.event() == events.Pong(b"there?")
        await client.tell(events.BytesMessage(watch(b"a")[9:]))
        assert await client.next() == result(b"a")
        assert keys.peers[0].token == "secret"
        await client.tell(events.CloseConnection(1000))
        assert await client.next() is None
        await keys.until_running(0)


async def test_a_faulty_handshake_of_a_socket_is_refused() -> None:
    async with serving_keys() as (stage, _):
        stream = await stage.connect()
        await stream.send_all(b"GET /v3/watch HTTP/1.1\r\nhost: x\r\nupgrade: websocket\r\n\r\n")
        assert (await stream.receive_some()).startswith(b"HTTP/1.1 400 ")


async def status_of(carrier: Any, stream: trio.SocketStream, origin: bytes) -> int:
    """Asks for a watch at the host ``x``."""
    client, headers = carrier(stream), [(b"origin", origin)]
    if carrier is Socket:
        await client.tell(events.Request("x", "/v3/watch", extra_headers=headers))
        return int(getattr(await client.event(), "status_code", 200))
    await client.begin("/v3/watch", headers)
    await client.send(watch(b"key"))
    await client.next()
    return int(client.status)


@all_carriers
@pytest.mark.parametrize(
    ("origin", "own_name", "status"),
    [
        (b"http://X", "x", 200),
        (b"http://x", "n1", 403),  # The page's own name points to the node.
        (b"https://site.example", "x", 403),
        (b"http://x:8080", "x", 403),
        (b"null", "x", 403),
    ],
)
async def test_a_web_page_of_another_site_reaches_no_method(
    carrier: Any, origin: bytes, own_name: str, status: int
) -> None:
    keys = Keys()
    async with serving(streaming={b"/etcdserverpb.Watch/Watch": keys.watch}, hosts=[own_name]) as stage:
        assert await status_of(carrier, await stage.connect(), origin) == status
        assert status == 200 or not keys.peers


@pytest.mark.parametrize(
    ("host", "uses_tls", "is_served"),
    [
        ("127.0.0.1:2379", False, True),
        ("[::1]:2379", False, True),
        ("localhost:2379", False, True),
        ("balancer:2379", False, False),
        ("balancer:2379", True, True),
    ],
)
def test_a_library_may_send_the_nodes_address_as_its_origin(
    host: str, uses_tls: bool, is_served: bool
) -> None:
    assert (not OwnHosts().find_objection(f"http://{host}", host, uses_tls)) == is_served
