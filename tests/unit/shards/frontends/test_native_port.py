"""The server for clients over real sockets: which clients it serves and which it refuses."""

from __future__ import annotations

import os
import resource
import socket
import struct
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, closing, suppress
from functools import partial

import pytest
import trio
import trio.testing

from quorate.ops.nodes.new_tokens import new_token
from quorate.primitives.errors import Code
from quorate.primitives.wire.codec import pack
from quorate.primitives.wire.ids import SLOTS, NodeId
from quorate.primitives.wire.limits import CLIENT_FRAME_BYTES_MAX, UNAUTHENTICATED_FRAME_BYTES_MAX
from quorate.router.links.link import LinkLost
from quorate.router.links.poller import SystemPoller
from quorate.router.shardmap import ShardMap
from quorate.router.wire.connection import (
    CAPABILITIES,
    Capabilities,
    Negotiated,
    State,
    accept_welcome,
    decode_refused,
    decode_welcome,
    encode_hello,
    with_spare,
)
from quorate.router.wire.frames import (
    VERSION,
    FrameKind,
    encode_answers,
    encode_control,
    encode_frame,
    encode_requests,
)
from quorate.shards.engine.access.audit import Audit, Caller
from quorate.shards.frontends.gate import gate as gating
from quorate.shards.frontends.gate.cluster_news import ClusterNews
from quorate.shards.frontends.gate.connection_limits import UNREAD_BYTES_MAX, ClientLimits
from quorate.shards.frontends.gate.door import Door
from quorate.shards.frontends.gate.gate import NO_NEWS, Gate
from quorate.shards.frontends.native import ClientServer
from quorate.shards.replica.system.access import NO_ACCESS, Access, Token
from quorate.shards.replica.system.timing import DEFAULT_TIMING
from tests.helpers.frame_stream import FrameStream, Witness
from tests.helpers.router_server import until
from tests.helpers.waiting import GUARD_S

A_MAP = ShardMap(3, b"c" * 16, b"salt", {}, {}, [0] * SLOTS, [1] * SLOTS)
BOOT_ID = b"b" * 16


class FakeEngine(Witness):
    """Records the frames."""

    def __init__(self) -> None:
        super().__init__()
        self.shard_map: ShardMap | None = A_MAP
        self.frames: list[tuple[int, int, bytes]] = []
        self.closed: list[int] = []
        self.congestion: list[tuple[int, bool]] = []
        self.callers: dict[int, Caller] = {}
        self.code = Code.OK
        """The answer to requests of the node itself."""

    def propose(self, record: bytes, answered: Callable[[int, bytes], object]) -> None:
        answered(self.code, b"")

    def client_opened(self, connection: int, caller: Caller) -> None:
        self.callers[connection] = caller

    def client_frame(self, connection: int, kind: int, payload: bytes) -> None:
        self.frames.append((connection, kind, payload))

    def client_congested(self, connection: int, is_congested: bool) -> None:
        self.congestion.append((connection, is_congested))

    def client_closed(self, connection: int) -> None:
        self.closed.append(connection)


class Client(FrameStream):
    """A client whose frames the test sends itself."""

    async def refusal(self) -> tuple[str, str]:
        """The next frame, which must be a refusal and the last one."""
        found = await self.next()
        assert found is not None
        assert found[0] == FrameKind.REFUSED
        assert await self.next() is None
        return decode_refused(found[1])

    async def greet(self) -> None:
        await self.stream.send_all(encode_hello("test"))
        found = await self.next()
        assert found is not None
        assert found[0] == FrameKind.WELCOME


class Rig:
    def __init__(self, server: ClientServer, engine: FakeEngine, port: int, stop: Callable[[], None]) -> None:
        self.server, self.engine, self.port, self.stop = server, engine, port, stop
        self.clients: list[Client] = []

    async def client(self) -> Client:
        self.clients.append(Client(await trio.open_tcp_stream("127.0.0.1", self.port)))
        return self.clients[-1]

    async def greeted(self) -> Client:
        client = await self.client()
        await client.greet()
        return client


Serving = Callable[..., AbstractAsyncContextManager[Rig]]


@asynccontextmanager
async def _serving(
    poller: SystemPoller | None,
    *,
    clients_max: int = 10,
    handshake_s: float = 2 * GUARD_S,
    capabilities: Capabilities = CAPABILITIES,
    per_address_max: int | None = None,
    per_user_max: int | None = None,
    audit: Audit | None = None,
    unread_s: float = 2 * GUARD_S,
    access: Callable[[], Access] = lambda: NO_ACCESS,
) -> AsyncIterator[Rig]:
    engine = FakeEngine()
    gate = Gate(access, news=ClusterNews(engine.propose, engine.wake, lambda: DEFAULT_TIMING), audit=audit)
    door = Door(gate, "this node", ClientLimits(clients_max, per_address_max, per_user_max), handshake_s)
    server = ClientServer(
        engine,
        door,
        node=NodeId(2),
        boot_id=BOOT_ID,
        wake=engine.wake,
        capabilities=capabilities,
        unread_s=unread_s,
        poller=poller,
    )
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    scope = trio.CancelScope()
    rig = Rig(server, engine, listener.socket.getsockname()[1], scope.cancel)

    async def run() -> None:
        with scope:
            await server.run([listener])

    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(run)
            nursery.start_soon(gate.run)
            if poller is not None:
                nursery.start_soon(_poll, poller)
            yield rig
            nursery.cancel_scope.cancel()
    finally:
        for client in rig.clients:
            client.stream.socket.close()


async def _poll(poller: SystemPoller) -> None:
    while True:
        await poller.wait()
        poller.run_callbacks()


@pytest.fixture(params=["with the node's poller", "without"])
def serving(request: pytest.FixtureRequest) -> Iterator[Serving]:
    if request.param == "without":
        yield partial(_serving, None)
        return
    with closing(SystemPoller()) as poller:
        yield partial(_serving, poller)


async def test_a_welcome_names_the_node(serving: Serving) -> None:
    async with serving() as rig:
        client = await rig.client()
        await client.stream.send_all(encode_hello("test"))
        found = await client.next()
        assert found is not None
        assert decode_welcome(found[1]) == (VERSION, b"c" * 16, 2, BOOT_ID, 3, CAPABILITIES)


@pytest.mark.cluster
@pytest.mark.skipif(not hasattr(socket, "TCP_USER_TIMEOUT"), reason="this system has no TCP_USER_TIMEOUT")
async def test_a_vanished_client_is_disconnected_after_40_seconds(serving: Serving) -> None:
    async with serving() as rig:
        client = await rig.greeted()
        with socket.socket(fileno=os.dup(rig.server._open_clients[0].link.fileno())) as served:
            assert served.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) == 40_000
            assert served.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY) == 1
            assert served.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE) == 1
            keepalive = (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_KEEPCNT)
            assert [served.getsockopt(socket.IPPROTO_TCP, option) for option in keepalive] == [20, 5, 4]
        await client.stream.aclose()


async def test_a_connection_uses_the_highest_version_and_features_of_both_ends(serving: Serving) -> None:
    later = Capabilities(2, 4, ("one", "two"))
    async with serving(capabilities=later) as rig:
        client = await rig.client()
        await client.stream.send_all(encode_hello("test", Capabilities(2, 3, ("two", "three"))))
        found = await client.next()
        assert found is not None
        welcome = decode_welcome(found[1])
        assert (welcome.version, welcome.capabilities) == (3, later)
        assert accept_welcome(welcome, Capabilities(2, 3, ("two", "three"))) == Negotiated(3, ("two",))


async def test_a_client_without_a_version_range_gets_its_own_version_and_no_range(serving: Serving) -> None:
    async with serving(capabilities=Capabilities(2, 4, ("one",))) as rig:
        client = await rig.client()
        await client.stream.send_all(encode_control(FrameKind.HELLO, [2, "older"]))
        found = await client.next()
        assert found is not None
        assert found[1] == encode_control(FrameKind.WELCOME, [2, b"c" * 16, 2, BOOT_ID, 3])[8:]


@pytest.mark.parametrize(
    ("hello", "text"),
    [
        (
            encode_control(FrameKind.HELLO, [2, "older"]),
            "the client speaks protocol version 2, the node versions 3 to 4: upgrade the client",
        ),
        (
            encode_hello("newer", Capabilities(5, 5)),
            "the client speaks protocol version 5, the node versions 3 to 4: upgrade the node",
        ),
    ],
)
async def test_a_client_without_a_common_version_gets_both_ranges_and_what_to_upgrade(
    serving: Serving, hello: bytes, text: str
) -> None:
    async with serving(capabilities=Capabilities(3, 4)) as rig:
        client = await rig.client()
        await client.stream.send_all(hello)
        assert await client.refusal() == ("version", text)


async def test_a_client_that_follows_slots_without_joining_is_told_to_upgrade(serving: Serving) -> None:
    async with serving() as rig:
        client = await rig.client()
        await client.stream.send_all(encode_hello("older", Capabilities(2, 2, ("moves", "traces"))))
        code, text = await client.refusal()
        assert code == "version" and text.endswith("upgrade the client to release 1.3 or later")


async def test_frames_reach_the_engine_in_order_even_together_with_the_hello(serving: Serving) -> None:
    async with serving() as rig:
        client = await rig.client()
        requests = [encode_requests([(number, 1, b"record")]) for number in range(5)]
        await client.stream.send_all(encode_hello("test") + b"".join(requests))
        await rig.engine.until(lambda: len(rig.engine.frames) == 5)
        assert rig.engine.frames == [(0, FrameKind.OPS, request[8:]) for request in requests]


async def test_frames_behind_a_greeting_wait_until_its_token_is_checked(serving: Serving) -> None:
    access = NO_ACCESS._replace(tokens={"0123": Token("0123", "alice", "a hash that nothing fits", 0)})
    async with serving(access=lambda: access) as rig:
        client = await rig.client()
        request = encode_requests([(1, 1, b"record")])
        await client.stream.send_all(encode_hello("test", token="quorate_0123_secret") + request)
        await rig.engine.until(lambda: len(rig.engine.frames) == 1)
        assert rig.engine.frames == [(0, FrameKind.OPS, request[8:])]


async def test_a_node_without_news_of_the_cluster_refuses_no_token_and_serves_nobody(
    serving: Serving,
) -> None:
    """It may have missed the token, or that access control was switched on."""
    text, token = new_token("alice")
    known = [NO_ACCESS]
    async with serving(access=lambda: known[0]) as rig:
        rig.engine.code = Code.UNAVAILABLE
        client = await rig.client()  # There are no users, as far as it knows.
        await client.stream.send_all(encode_hello("test"))
        assert await client.refusal() == ("unavailable", NO_NEWS.text)
        known[0] = NO_ACCESS._replace(users={"alice": ()})
        for shown in ("", text):
            client = await rig.client()
            await client.stream.send_all(encode_hello("test", token=shown))
            assert await client.refusal() == ("unavailable", NO_NEWS.text)
        rig.engine.code = Code.OK
        await rig.greeted()
        rig.engine.code = Code.UNAVAILABLE  # From now on, only an unknown token needs news.
        await rig.greeted()
        client = await rig.client()
        await client.stream.send_all(encode_hello("test", token=text))
        assert (await client.refusal())[0] == "unavailable"
        known[0] = NO_ACCESS._replace(is_on=True, users={"alice": ()}, tokens={token.id: token})
        client = await rig.client()
        await client.stream.send_all(encode_hello("test", token=text))
        await rig.engine.until(lambda: Caller("127.0.0.1", "alice", token.id) in rig.engine.callers.values())
        rig.engine.code = Code.OK
        client = await rig.client()
        await client.stream.send_all(encode_hello("test", token=new_token("alice")[0]))
        assert (await client.refusal())[0] == "denied"


@pytest.mark.interpreted
async def test_an_expired_token_is_refused_while_the_clock_says_so(
    serving: Serving, monkeypatch: pytest.MonkeyPatch
) -> None:
    text, token = new_token("alice")
    now_s = [1000.0]
    monkeypatch.setattr(gating.time, "time", lambda: now_s[0])
    monkeypatch.setattr(gating, "CHECK_S", 0.01)
    access = NO_ACCESS._replace(
        is_on=True, users={"alice": ()}, tokens={token.id: token}, expires={token.id: 2000}
    )
    async with serving(access=lambda: access) as rig:

        async def connected() -> Client:
            client = await rig.client()
            await client.stream.send_all(encode_hello("test", token=text))
            return client

        async def served() -> Client:
            client = await connected()
            found = await client.next()
            assert found is not None and found[0] == FrameKind.WELCOME
            return client

        client = await served()
        now_s[0] = 2000.0
        assert (await client.refusal())[0] == "denied"
        assert (await (await connected()).refusal())[0] == "denied"
        now_s[0] = 1999.0
        await served()


async def test_connections_with_tokens_of_a_user_are_limited_together(serving: Serving) -> None:
    made = [new_token(user) for user in ("alice", "alice", "bob")]
    access = NO_ACCESS._replace(tokens={token.id: token for _, token in made})
    async with serving(access=lambda: access, per_user_max=2) as rig:

        async def connected(text: str) -> Client:
            client = await rig.client()
            await client.stream.send_all(encode_hello("test", token=text))
            return client

        served = [await connected(text) for text, _ in made]
        await rig.engine.until(lambda: len(rig.engine.callers) == 3)
        code, said = await (await connected(made[0][0])).refusal()
        assert (code, said) == ("overloaded", "'alice' already has 2 connections to this node")
        await served[0].stream.aclose()
        await rig.engine.until(lambda: bool(rig.engine.closed))
        await connected(made[1][0])
        await rig.engine.until(lambda: len(rig.engine.callers) == 4)


async def test_an_idle_connection_has_no_task() -> None:
    with closing(SystemPoller()) as poller:
        async with _serving(poller) as rig:
            await rig.greeted()
            before = trio.lowlevel.current_statistics().tasks_living
            for _ in range(5):
                await rig.greeted()
            assert trio.lowlevel.current_statistics().tasks_living == before


async def test_a_node_without_free_descriptors_serves_once_there_are_some(
    serving: Serving, capsys: pytest.CaptureFixture[str]
) -> None:
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    async with serving() as rig:
        await rig.greeted()
        waiting = trio.socket.socket()
        client = Client(trio.SocketStream(waiting))
        rig.clients.append(client)
        with socket.socket() as free:
            lowest = free.fileno()
        resource.setrlimit(resource.RLIMIT_NOFILE, (lowest, limits[1]))
        try:
            await waiting.connect(("127.0.0.1", rig.port))
            await client.stream.send_all(encode_hello("test"))
            await until(lambda: "client connections cannot be accepted now" in capsys.readouterr().err)
            with trio.move_on_after(0.1) as waited:
                await client.next()
            assert waited.cancelled_caught
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, limits)
        found = await client.next()
        assert found is not None
        assert found[0] == FrameKind.WELCOME


async def test_answers_go_to_their_connection_and_to_no_other(serving: Serving) -> None:
    async with serving() as rig:
        one, two = await rig.greeted(), await rig.greeted()
        rig.server.send(1, [encode_answers([(1, b"to two")]), encode_control(FrameKind.LEADERS, [[1, 2]])])
        rig.server.send(0, [encode_answers([(2, b"to one")])])
        rig.server.send(99, [encode_answers([(2, b"to nobody")])])
        assert ((await two.next()) or (0, b""))[1].endswith(b"to two")
        assert ((await two.next()) or (0,))[0] == FrameKind.LEADERS
        assert ((await one.next()) or (0, b""))[1].endswith(b"to one")


async def test_clients_are_refused_before_the_cluster_has_formed(serving: Serving) -> None:
    async with serving() as rig:
        rig.engine.shard_map = None
        client = await rig.client()
        await client.stream.send_all(encode_hello("test"))
        assert await client.refusal() == ("unavailable", "the cluster has not formed yet")
        rig.engine.shard_map = A_MAP
        await rig.greeted()


GARBAGE = {
    "text": b"GET / HTTP/1.1\r\nHost: x\r\n\r\n",
    "bytes": bytes(range(255, 0, -1)),
    "oversized before the greeting": struct.pack(
        ">IBBH", UNAUTHENTICATED_FRAME_BYTES_MAX + 1, FrameKind.HELLO, 0, 0
    ),
    "operations before the greeting": encode_requests([(1, 1, b"x")]),
    "a greeting that cannot be read": encode_frame(FrameKind.HELLO, b"\xff" * 8),
    "versions that cannot be read": encode_control(FrameKind.HELLO, [VERSION, "x"], b"\xff"),
    "versions of another form": encode_control(FrameKind.HELLO, [VERSION, "x"], pack([3, 2, []])),
    "a node's frame": encode_control(FrameKind.GOODBYE, ["x"]),
}


@pytest.mark.parametrize("what", GARBAGE)
async def test_invalid_input_affects_only_its_own_connection(serving: Serving, what: str) -> None:
    async with serving() as rig:
        good, bad = await rig.greeted(), await rig.client()
        await bad.stream.send_all(GARBAGE[what])
        code, text = await bad.refusal()
        assert code == "protocol"
        assert text
        rig.server.send(0, [encode_answers([(1, b"still")])])
        assert ((await good.next()) or (0, b""))[1].endswith(b"still")
        assert rig.engine.frames == []


async def test_an_oversized_frame_is_refused_from_its_header_alone(serving: Serving) -> None:
    async with serving() as rig:
        client = await rig.greeted()
        await client.stream.send_all(struct.pack(">IBBH", CLIENT_FRAME_BYTES_MAX + 1, FrameKind.OPS, 0, 0))
        assert "the limit is" in (await client.refusal())[1]
        await rig.engine.until(lambda: rig.engine.closed == [0])


async def test_a_client_that_sends_no_hello_is_disconnected(serving: Serving) -> None:
    async with serving(handshake_s=0.2) as rig:
        client = await rig.client()
        await client.stream.send_all(b"\0\0")
        assert await client.refusal() == ("unavailable", "the client sent no greeting within 0.2 s")
        assert rig.server.refused.failed == 1


async def test_the_number_of_client_connections_is_limited(serving: Serving) -> None:
    async with serving(clients_max=2) as rig:
        first = await rig.greeted()
        await rig.greeted()
        code, text = await (await rig.client()).refusal()
        assert (code, text) == ("overloaded", "this node already has 2 clients")
        await first.stream.aclose()
        await rig.engine.until(lambda: rig.engine.closed == [0])
        await rig.greeted()


@pytest.mark.parametrize("limit", ["clients_max", "per_address_max", "per_user_max"])
async def test_spare_connections_are_gone_before_any_limit_is_reached(serving: Serving, limit: str) -> None:
    hello = encode_hello("test", with_spare(CAPABILITIES))
    async with serving(**{"clients_max": 100, limit: 8}) as rig:
        for _ in range(4):
            spare = await rig.client()
            await spare.stream.send_all(hello)
            assert decode_welcome((await spare.next())[1]).capabilities == with_spare(CAPABILITIES)
        late = await rig.client()
        await late.stream.send_all(hello)
        assert (await late.refusal())[0] == "overloaded"
        assert rig.engine.closed == [4]
        for _ in range(8):
            await rig.greeted()
        assert [(await spare.refusal())[0] for spare in rig.clients[:4]] == ["overloaded"] * 4
        assert (rig.server.door.connections, rig.server.refused.over_limit) == (8, 0)


async def test_one_address_cannot_take_all_connections(serving: Serving) -> None:
    async with serving(per_address_max=2) as rig:
        first = await rig.greeted()
        await rig.greeted()
        code, text = await (await rig.client()).refusal()
        assert (code, text) == ("overloaded", "127.0.0.1 already has 2 connections to this node")
        assert rig.server.refused.over_limit == 1
        local = rig.server.connect()
        assert local.send(encode_hello("in this process, which has no address"))
        await rig.engine.until(lambda: len(rig.engine.callers) == 3)
        assert [caller.address for caller in rig.engine.callers.values()] == ["127.0.0.1", "127.0.0.1", ""]
        await first.stream.aclose()
        await rig.engine.until(lambda: rig.engine.closed == [0])
        await rig.greeted()


async def test_a_finished_connection_gets_its_last_frames_and_is_no_longer_read(serving: Serving) -> None:
    async with serving() as rig:
        client = await rig.greeted()
        rig.server.send(0, [encode_control(FrameKind.REFUSED, ["protocol", "why"])])
        rig.server.finish(0)
        await client.stream.send_all(encode_requests([(1, 1, b"late")]))
        assert await client.refusal() == ("protocol", "why")
        await rig.engine.until(lambda: rig.engine.closed == [0])
        assert rig.engine.frames == []
        rig.server.finish(0)
        rig.server.send(0, [b""])


async def test_frames_after_a_refusal_are_dropped(serving: Serving) -> None:
    async with serving() as rig:
        client = await rig.greeted()
        refusal = encode_control(FrameKind.REFUSED, ["protocol", "no"])
        answers = encode_answers([(1, b"x" * 9)])
        rig.server.send(0, [refusal, refusal, answers])
        rig.server.send(0, [answers])
        rig.server.finish(0)
        assert await client.refusal() == ("protocol", "no")
        await rig.greeted()


async def test_answers_after_a_clients_protocol_error_are_dropped(serving: Serving) -> None:
    async with serving() as rig:
        client = await rig.greeted()
        rig.server._clients[0].protocol.state = State.CLOSED
        rig.server.send(0, [encode_answers([(1, b"x" * 9)])])
        await client.stream.send_all(b"\xff" * 8)
        assert (await client.refusal())[0] == "protocol"
        await rig.greeted()


async def test_a_client_that_does_not_read_its_answers_is_not_read_either(serving: Serving) -> None:
    async with serving() as rig:
        client = await rig.greeted()
        answer = encode_answers([(1, bytes(1 << 20))])
        for _ in range(20):
            rig.server.send(0, [answer])
        # The node may already wait for one frame. The next one stays in the socket.
        for number in range(2):
            await client.stream.send_all(encode_requests([(number, 1, b"x")]))
            await trio.testing.wait_all_tasks_blocked(0.02)
        assert len(rig.engine.frames) == 1
        assert UNREAD_BYTES_MAX < 20 << 20
        for _ in range(20):
            assert await client.next() is not None
        await rig.engine.until(lambda: len(rig.engine.frames) == 2)
        assert rig.engine.congestion == [(0, True), (0, False)]


async def test_a_client_that_reads_nothing_is_disconnected_and_a_slow_one_is_not(
    serving: Serving, mock_clock: trio.testing.MockClock
) -> None:
    async with serving(unread_s=1) as rig:
        slow, idle = await rig.greeted(), await rig.greeted()
        answer = encode_answers([(1, bytes(1 << 20))])
        for client, number in ((slow, 0), (idle, 1)):
            for _ in range(12):
                rig.server.send(number, [answer])
            await client.stream.send_all(encode_requests([(1, 1, b"x")]))
        for _ in range(12):
            await trio.testing.wait_all_tasks_blocked(0.005)
            mock_clock.jump(0.1)
            assert await slow.next() is not None
        with trio.fail_after(5):
            while 1 not in rig.engine.closed:
                await trio.testing.wait_all_tasks_blocked(0.005)
                mock_clock.jump(0.1)
        assert rig.engine.closed == [1]


async def test_a_client_that_is_disconnected_for_not_reading_is_told_so(serving: Serving) -> None:
    """Over a socket the node drops the frame with the unread answers, so this client is in the process."""
    async with serving(unread_s=0.01) as rig:
        await rig.greeted()
        local = rig.server.connect()
        assert local.send(encode_hello("reads nothing"))
        await rig.engine.until(lambda: 1 in rig.engine.callers)
        rig.server.send(1, 12 * [encode_answers([(1, bytes(1 << 20))])])
        await rig.engine.until(lambda: rig.engine.closed == [1])
        received = b""
        with suppress(LinkLost):
            while data := await local.receive():
                received += data
        assert b"the client has read none of" in received[-100:]


async def test_stopping_says_goodbye(serving: Serving) -> None:
    async with serving() as rig:
        client = await rig.greeted()
        rig.stop()
        found = await client.next()
        assert found is not None
        assert found[0] == FrameKind.GOODBYE
        assert await client.next() is None
        assert rig.engine.closed == [0]


async def test_a_connection_number_is_never_used_twice(serving: Serving) -> None:
    async with serving() as rig:
        for number in range(3):
            client = await rig.greeted()
            await client.stream.aclose()
            await rig.engine.until(lambda: len(rig.engine.closed) > number)  # noqa: B023  # at once
        assert rig.engine.closed == [0, 1, 2]


async def test_one_end_of_a_socket_pair_is_a_client(serving: Serving) -> None:
    async with serving() as rig:
        await rig.greeted()
        near, far = socket.socketpair()
        rig.server.serve(far)
        client = Client(trio.SocketStream(trio.socket.from_stdlib_socket(near)))
        rig.clients.append(client)
        await client.greet()
        await client.stream.send_all(encode_requests([(7, 1, b"x")]))
        await rig.engine.until(lambda: len(rig.engine.frames) == 1)
        rig.server.send(1, [encode_answers([(7, b"y")])])
        assert await client.next() is not None


async def test_a_stopped_server_refuses_a_socket_and_closes_it(serving: Serving) -> None:
    async with serving() as rig:
        await rig.greeted()
    near, far = socket.socketpair()
    with near, pytest.raises(ConnectionRefusedError):
        rig.server.serve(far)
    assert far.fileno() == -1


async def test_a_fleet_is_dismissed_in_parts_and_the_rest_is_served_meanwhile(
    serving: Serving, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quorate.shards.frontends.native.DISMISS_BATCH_SIZE", 2)
    async with serving() as rig:
        clients = [await rig.greeted() for _ in range(5)]
        await rig.server.dismiss()
        assert rig.engine.closed == [4, 3, 2, 1]
        for client in clients[1:]:
            assert (await client.next())[0] == FrameKind.GOODBYE
            assert await client.next() is None
        with pytest.raises(OSError, match="attempts to connect"):
            await rig.client()
        rig.server.send(0, [encode_control(FrameKind.LEADERS, [])])
        assert (await clients[0].next())[0] == FrameKind.LEADERS


async def test_a_few_clients_do_not_delay_a_stop(serving: Serving) -> None:
    async with serving() as rig:
        await rig.greeted()
        with trio.testing.assert_no_checkpoints():
            await rig.server.dismiss()
        assert rig.engine.closed == []
