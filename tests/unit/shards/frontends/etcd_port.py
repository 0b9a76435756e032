"""A port for clients of etcd with methods of the tests' own, and clients of it over sockets."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from typing import Any

import trio

from quorate.router.links.poller import SystemPoller
from quorate.router.tls.certificates import Credentials
from quorate.shards.frontends.etcd.gateway import ETCD
from quorate.shards.frontends.etcd.serving.json_calls import JsonCalls
from quorate.shards.frontends.gate.connection_limits import GREETING_S, ClientLimits
from quorate.shards.frontends.gate.door import Door
from quorate.shards.frontends.gate.gate import Gate
from quorate.shards.frontends.grpc.calls import Failure, Peer
from quorate.shards.frontends.grpc.link import Direct, Link
from quorate.shards.frontends.grpc.methods import Exchange, Streaming, Unary
from quorate.shards.frontends.grpc.port import Port
from quorate.shards.frontends.grpc.wire.connection import Call
from quorate.shards.frontends.grpc.wire.status import Status
from tests.helpers.grpcclient import GrpcClient, Reply
from tests.helpers.waiting import GUARD_S


class Service:
    """Methods that show what the port does."""

    def __init__(self) -> None:
        self.peers: list[Peer] = []
        self.running = 0
        self.sent = 0
        self.changed = trio.Event()

    async def echo(self, peer: Peer, message: bytes) -> bytes:
        self.peers.append(peer)
        await trio.lowlevel.checkpoint()
        if message == b"refuse":
            raise Failure(Status.NOT_FOUND, "etcdserver: no such thing")
        if message == b"refuse in a nursery":
            async with trio.open_nursery():
                raise Failure(Status.ABORTED, "etcdserver: aborted")
        if message == b"fail":
            raise ZeroDivisionError("a bug")
        return message

    async def wait(self, peer: Peer, message: bytes) -> bytes:
        with self.counted():
            await trio.sleep_forever()
        return message

    def counted(self) -> Any:
        service = self

        class Counted:
            def __enter__(self) -> None:
                service.count(1)

            def __exit__(self, *_: object) -> None:
                service.count(-1)

        return Counted()

    def count(self, change: int) -> None:
        self.running += change
        self.changed.set()
        self.changed = trio.Event()

    async def until_running(self, number: int) -> None:
        while self.running != number:
            await self.changed.wait()

    async def chat(self, exchange: Exchange) -> None:
        """Sends every message back, twice."""
        with self.counted():
            while (message := await exchange.receive()) is not None:
                exchange.send(message)
                exchange.send(message)

    async def pour(self, exchange: Exchange) -> None:
        """Sends for ever, as fast as the client takes it."""
        with self.counted():
            while True:
                exchange.send(bytes(10_000))
                self.sent += 10_000
                await exchange.wait_drained()

    async def crowd(self, exchange: Exchange) -> None:
        """Has ten tasks send three messages each, which are larger than the client's window."""

        async def send(number: int) -> None:
            for _ in range(3):
                await exchange.wait_drained()
                exchange.send(bytes([number]) * 70_000)

        async with trio.open_nursery() as nursery:
            for number in range(10):
                nursery.start_soon(send, number)


def direct(link: Link, call: Call, message: bytes) -> None:
    if message == b"refuse":
        raise Failure(Status.NOT_FOUND, "etcdserver: no such thing")
    if message == b"fail":
        raise ZeroDivisionError("a bug")

    def answer() -> None:
        link.connection.answer(call, message)
        link.flush()

    if message == b"later":
        trio.lowlevel.current_trio_token().run_sync_soon(answer)
    else:
        answer()


def page(path: str) -> tuple[int, bytes] | None:
    return (200, b'{"etcdserver":"3"}') if path in ("/version", "/version?x=1") else None


class Dialed:
    """A client and its socket."""

    def __init__(self, stream: trio.abc.Stream, client: GrpcClient) -> None:
        self.stream = stream
        self.client = client

    async def send(self) -> None:
        if data := self.client.take():
            await self.stream.send_all(data)

    async def until(self, is_done: Callable[[], object]) -> None:
        """Speaks with the port until then."""
        while not is_done():
            await self.send()
            data = await self.stream.receive_some(65536)
            assert data, "the port has closed the connection"
            self.client.receive(data)
        await self.send()

    async def call(self, method: str, message: bytes, **more: str) -> Reply:
        """Returns the reply to a call."""
        fields = [(name.replace("_", "-").encode(), value.encode()) for name, value in more.items()]
        reply = self.client.replies[self.client.call(f"/test/{method}", message, fields)]
        await self.until(lambda: reply.has_ended)
        return reply

    async def until_closed(self) -> None:
        """Reads until the port closes the connection."""
        try:
            while data := await self.stream.receive_some(65536):
                self.client.receive(data)
        except trio.BrokenResourceError:
            return


class Stage:
    """A running port."""

    def __init__(self, port: Port, service: Service, number: int, nursery: trio.Nursery) -> None:
        self.port = port
        self.service = service
        self.number = number
        self.nursery = nursery
        self.streams: list[trio.SocketStream] = []

    async def connect(self) -> trio.SocketStream:
        self.streams.append(await trio.open_tcp_stream("127.0.0.1", self.number))
        return self.streams[-1]

    async def dial(self, client: GrpcClient | None = None) -> Dialed:
        return Dialed(await self.connect(), client or GrpcClient())


async def _poll(poller: SystemPoller) -> None:
    while True:
        await poller.wait()
        poller.run_callbacks()


@asynccontextmanager
async def serving(
    *,
    polled: bool = False,
    unary: Mapping[bytes, Unary] | None = None,
    streaming: Mapping[bytes, Streaming] | None = None,
    directly: Mapping[bytes, Direct] | None = None,
    credentials: Credentials | None = None,
    limits: ClientLimits | None = None,
    greeting_s: float = GREETING_S,
    gate: Gate | None = None,
    **settings: Any,
) -> AsyncIterator[Stage]:
    """A port with the methods of :class:`Service`, or with the given ones."""
    settings.setdefault("unread_s", 2 * GUARD_S)
    service = Service()
    poller = SystemPoller() if polled else None
    unary = unary or {b"/test/echo": service.echo, b"/test/wait": service.wait}
    streaming = streaming or {
        b"/test/chat": service.chat,
        b"/test/pour": service.pour,
        b"/test/crowd": service.crowd,
    }
    door = Door(gate or Gate(credentials=credentials), "the port", limits or ClientLimits(10_000), greeting_s)
    port = Port(
        ETCD,
        door,
        unary,
        streaming,
        direct=directly or {b"/test/direct": direct},
        http=page,
        poller=poller,
        plain=JsonCalls(unary, streaming).begin,
        **settings,
    )
    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    number = listeners[0].socket.getsockname()[1]
    try:
        with trio.fail_after(GUARD_S):
            async with trio.open_nursery() as nursery:
                if poller is not None:
                    nursery.start_soon(_poll, poller)
                await nursery.start(port.run, listeners)
                stage = Stage(port, service, number, nursery)
                try:
                    yield stage
                finally:
                    for stream in stage.streams:
                        stream.socket.close()
                nursery.cancel_scope.cancel()
    finally:
        if poller is not None:
            poller.close()
    assert port.door.connections == 0
    assert service.running == 0
