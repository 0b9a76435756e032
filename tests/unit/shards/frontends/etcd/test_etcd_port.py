"""The port for clients of etcd, over sockets, with a client of the package h2."""

from __future__ import annotations

import ssl
from pathlib import Path

import h11
import pytest
import trio
from structlog.testing import capture_logs

from quorate.ops.nodes.issuing import create_ca, create_client, create_node
from quorate.router.tls.certificates import Credentials, Tls
from quorate.shards.frontends.gate.connection_limits import UNREAD_BYTES_MAX, ClientLimits
from quorate.shards.frontends.grpc import port as port_module
from quorate.shards.frontends.grpc.wire.status import Status
from tests.helpers.grpcclient import GrpcClient, Reply
from tests.unit.shards.frontends.etcd_port import Dialed, Stage, serving


@pytest.mark.parametrize("polled", [False, True])
async def test_methods_of_all_kinds_answer(polled: bool) -> None:
    async with serving(polled=polled) as stage:
        dialed = await stage.dial()
        for method in ("echo", "direct"):
            for message in (b"hello", b"", bytes(1_500_000)):
                reply = await dialed.call(method, message)
                assert (reply.messages, reply.status) == ([message], 0)
        assert (await dialed.call("direct", b"later")).messages == [b"later"]
        assert (await dialed.call("chat", b"hello")).messages == [b"hello", b"hello"]


async def test_a_stream_goes_on_until_the_client_ends_it() -> None:
    async with serving() as stage:
        dialed = await stage.dial()
        stream = dialed.client.begin("/test/chat")
        reply = dialed.client.replies[stream]
        for count in range(1, 4):
            dialed.client.send(stream, b"%d" % count)
            await dialed.until(lambda wanted=2 * count: len(reply.messages) == wanted)
        dialed.client.send_raw(stream, b"", is_end=True)
        await dialed.until(lambda: reply.has_ended)
        assert (reply.messages, reply.status) == ([b"1", b"1", b"2", b"2", b"3", b"3"], 0)


async def test_an_error_in_one_call_ends_only_that_call() -> None:
    async with serving() as stage:
        dialed = await stage.dial()
        chat = dialed.client.begin("/test/chat")
        for method in ("echo", "direct"):
            reply = await dialed.call(method, b"refuse")
            assert (reply.status, reply.text) == (Status.NOT_FOUND, "etcdserver: no such thing")
            with capture_logs() as logs:
                reply = await dialed.call(method, b"fail")
            assert reply.status == Status.INTERNAL
            assert "a bug" not in reply.text
            assert [line["log_level"] for line in logs] == ["error"]
        assert (await dialed.call("echo", b"refuse in a nursery")).status == Status.ABORTED
        reply = await dialed.call("nothing", b"")
        assert (reply.status, reply.text) == (Status.UNIMPLEMENTED, "unknown method nothing for service test")
        dialed.client.send(chat, b"still here")
        await dialed.until(lambda: dialed.client.replies[chat].messages)


async def test_an_error_while_sending_ends_only_that_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    async with serving() as stage:
        dialed = await stage.dial()
        await dialed.call("echo", b"")
        [link] = stage.port._open
        with monkeypatch.context() as patch, capture_logs() as logs:
            patch.setattr(type(link), "push", lambda link: 1 / 0)
            stage.port.send_soon(link)
            await dialed.until_closed()
        assert [line["log_level"] for line in logs] == ["error"]
        assert (await (await stage.dial()).call("echo", b"still here")).status == Status.OK


async def test_a_call_ends_when_its_client_gives_up() -> None:
    """By its time limit, by cancelling the call, or by closing the connection."""
    async with serving() as stage:
        dialed = await stage.dial()
        assert (await dialed.call("wait", b"", grpc_timeout="50m")).status == Status.DEADLINE_EXCEEDED
        await stage.service.until_running(0)
        first, _ = dialed.client.call("/test/wait", b""), dialed.client.begin("/test/chat")
        dialed.client.call("/test/wait", b"")
        await dialed.send()
        await stage.service.until_running(2)
        dialed.client.http.reset_stream(first)
        await dialed.send()
        await stage.service.until_running(1)
        await dialed.stream.aclose()
        await stage.service.until_running(0)


async def test_the_service_knows_who_calls() -> None:
    async with serving() as stage:
        first, second = await stage.dial(), await stage.dial()
        await first.call("echo", b"")
        await first.call("echo", b"", token="secret")
        await first.call("echo", b"")
        await second.call("echo", b"")
        peers = stage.service.peers
        assert [peer.token for peer in peers] == ["", "secret", "", ""]
        assert {peer.caller.address for peer in peers} == {"127.0.0.1"}
        assert peers[0].connection == peers[2].connection != peers[3].connection


async def test_the_service_knows_the_metadata_of_a_call() -> None:
    async with serving() as stage:
        dialed = await stage.dial()
        await dialed.call("echo", b"", authorization="second", hasleader="true")
        await dialed.call("echo", b"", authorization="second", token="first")
        await dialed.call("echo", b"", authorization="Bearer third", hasleader="false")
        found = [(peer.token, peer.needs_leader) for peer in stage.service.peers]
        assert found == [("second", True), ("first", False), ("third", False)]


@pytest.mark.parametrize("polled", [False, True])
async def test_a_client_that_does_not_read_fills_no_memory(polled: bool) -> None:
    """It neither reads its socket nor grants more than the protocol's default."""
    async with serving(polled=polled) as stage:
        dialed = await stage.dial(GrpcClient(window=(1 << 31) - 1))
        dialed.client.http.increment_flow_control_window(1 << 30)
        dialed.client.call("/test/pour", b"")
        await dialed.send()
        await stage.service.until_running(1)
        sent = -1
        while sent != stage.service.sent:
            sent = stage.service.sent
            await trio.sleep(0.1)
        (link,) = stage.port._open
        assert link.wire.queued_bytes + link.connection.queued_bytes < UNREAD_BYTES_MAX
        other = await stage.dial()
        assert (await other.call("echo", b"hello")).messages == [b"hello"]
        reply = dialed.client.replies[1]  # It goes on once it reads.
        await dialed.until(lambda: len(reply.messages) * 10_000 > sent + 1_000_000)


async def test_all_senders_of_a_stream_take_turns() -> None:
    async with serving() as stage:
        dialed = await stage.dial()
        reply = await dialed.call("crowd", b"")
        senders = [message[0] for message in reply.messages]
        assert (sorted(senders), reply.status) == (sorted([*range(10)] * 3), 0)
        assert set(senders[:12]) == set(range(10))


async def test_a_client_that_reads_nothing_for_long_is_disconnected() -> None:
    async with serving(unread_s=0.2) as stage:
        dialed = await stage.dial(GrpcClient(window=(1 << 31) - 1))
        dialed.client.http.increment_flow_control_window(1 << 30)
        dialed.client.call("/test/pour", b"")
        with capture_logs() as logs:
            await dialed.send()
            await stage.service.until_running(1)
            await stage.service.until_running(0)
        assert "the client has read none of" in logs[0]["reason"]


async def test_a_client_that_breaks_the_protocol_is_told_so_and_disconnected() -> None:
    async with serving() as stage:
        dialed, other = await stage.dial(), await stage.dial()
        dialed.client.call("/test/wait", b"")
        await dialed.send()
        await stage.service.until_running(1)
        await dialed.stream.send_all(b"\0\0\1\6\0\0\0\0\0x")
        await dialed.until_closed()
        assert dialed.client.goodbye is not None
        assert (await other.call("echo", b"hello")).messages == [b"hello"]


# --- Plain HTTP ---------------------------------------------------------------------------------------------


async def ask(stage: Stage, text: str) -> tuple[int, str]:
    """The status and the body of what the port answers to a request of HTTP/1."""
    stream, http = await stage.connect(), h11.Connection(h11.CLIENT)
    http.send(h11.Request(method="GET", target="/", headers=[("host", "x")]))
    http.send(h11.EndOfMessage())
    await stream.send_all(text.replace("\n", "\r\n").encode())
    status, body = 0, b""
    while not isinstance(event := http.next_event(), h11.EndOfMessage):
        if event is h11.NEED_DATA:
            http.receive_data(await stream.receive_some(65536))
        elif isinstance(event, h11.Response):
            status = event.status_code
        elif isinstance(event, h11.Data):
            body += event.data
    return status, body.decode()


@pytest.mark.parametrize("polled", [False, True])
async def test_pages_are_served_by_plain_http(polled: bool) -> None:
    async with serving(polled=polled) as stage:
        found = await ask(stage, "GET /version?x=1 HTTP/1.1\nHost: x\n\n")
        assert found == (200, '{"etcdserver":"3"}')
        assert (await ask(stage, "GET /nothing HTTP/1.1\nHost: x\n\n"))[0] == 404
        dialed = await stage.dial()
        headers = [(":method", "GET"), (":scheme", "http"), (":path", "/version"), (":authority", "x")]
        dialed.client.http.send_headers(1, headers, end_stream=True)
        reply = dialed.client.replies[1] = Reply()
        await dialed.until(lambda: reply.has_ended)
        assert (reply.headers[b":status"], bytes(reply.body)) == (b"200", b'{"etcdserver":"3"}')


async def test_the_answer_to_head_has_no_body_in_http_2() -> None:
    async with serving() as stage:
        dialed = await stage.dial()
        headers = [(":method", "HEAD"), (":scheme", "http"), (":path", "/version"), (":authority", "x")]
        dialed.client.http.send_headers(1, headers, end_stream=True)
        reply = dialed.client.replies[1] = Reply()
        await dialed.until(lambda: reply.has_ended)
        assert (reply.headers[b":status"], bytes(reply.body)) == (b"405", b"")


async def test_a_connection_of_plain_http_can_be_used_again() -> None:
    async with serving() as stage:
        stream = await stage.connect()
        for _ in range(3):
            await stream.send_all(b"GET /version HTTP/1.1\r\nHost: x\r\n\r\n")
            assert b'{"etcdserver":"3"}' in await stream.receive_some(65536)


@pytest.mark.parametrize(
    "text", ["nonsense\n\n", "GET /version HTTP/1.1\n\n", f"GET /{'x' * 20_000} HTTP/1.1\nHost: x\n\n"]
)
async def test_nonsense_gets_an_error_and_no_more(text: str) -> None:
    async with serving() as stage:
        assert 400 <= (await ask(stage, text))[0] < 500


# --- Connections --------------------------------------------------------------------------------------------


async def test_a_node_that_leaves_lets_calls_end_and_streams_go_on_elsewhere() -> None:
    async with serving() as stage:
        dialed, idle = await stage.dial(), await stage.dial()
        await idle.call("echo", b"")
        chat = dialed.client.call("/test/wait", b""), dialed.client.begin("/test/chat")
        dialed.client.send(chat[1], b"hello")
        await dialed.until(lambda: dialed.client.replies[chat[1]].messages)
        await stage.service.until_running(2)
        stage.nursery.start_soon(stage.port.leave)
        await idle.until_closed()
        assert idle.client.goodbye is not None
        reply = dialed.client.replies[chat[1]]
        await dialed.until(lambda: reply.has_ended)
        assert (reply.status, reply.text) == (Status.UNAVAILABLE, "etcdserver: server stopped")
        assert dialed.client.replies[chat[0]].status is None
        late = await stage.connect()
        assert await late.receive_some() == b""


async def test_connections_have_limits() -> None:
    async with serving(limits=ClientLimits(3, 2)) as stage:
        with capture_logs() as logs:
            first, second = await stage.dial(), await stage.dial()
            await first.call("echo", b"")
            await second.call("echo", b"")
            third = await stage.connect()
            assert b"127.0.0.1 already has 2 connections" in await third.receive_some()
            assert await third.receive_some() == b""
            await first.stream.aclose()
            while stage.port.door.connections > 1:
                await trio.lowlevel.checkpoint()
            assert (await (await stage.dial()).call("echo", b"")).status == 0
        assert stage.port.door.refused.over_limit == 1
        assert len(logs) == 1


async def test_a_silent_connection_is_closed() -> None:
    async with serving(greeting_s=0.5) as stage:
        greeted, silent = await stage.dial(), await stage.connect()
        await greeted.call("echo", b"")
        assert await silent.receive_some() == b""
        assert (await greeted.call("echo", b"")).status == 0


async def test_unused_connections_make_room_when_there_are_many(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(port_module, "IDLE_S", 0.1)
    async with serving(limits=ClientLimits(2), greeting_s=0.5) as stage:
        busy, unused = await stage.dial(), await stage.dial()
        busy.client.call("/test/wait", b"")
        await busy.send()
        await unused.call("echo", b"")
        await unused.until_closed()
        assert unused.client.goodbye is not None
        assert (await busy.call("echo", b"")).status == 0


@pytest.fixture(scope="module")
def certs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("certs")
    create_ca(directory, 1)
    create_node(directory, "n1", ("n1.test",), 1)
    create_client(directory, "alice", 1)
    return directory


def context(certs: Path, *protocols: str, name: str | None = "alice") -> ssl.SSLContext:
    made = ssl.create_default_context(cafile=certs / "ca.crt")
    if name is not None:
        made.load_cert_chain(certs / f"{name}.crt", certs / f"{name}.key")
    if protocols:
        made.set_alpn_protocols(protocols)
    return made


@pytest.mark.parametrize("polled", [False, True])
async def test_tls_offers_http2_and_shows_the_user(certs: Path, polled: bool) -> None:
    files = Tls(certs / "ca.crt", certs / "n1.crt", certs / "n1.key")
    credentials = Credentials(files, accepts_tokens=True, protocols=("h2", "http/1.1"))
    async with serving(polled=polled, credentials=credentials) as stage:
        for name, protocols, chosen in (
            ("alice", ("h2",), "h2"),
            ("alice", ("h2", "http/1.1"), "h2"),
            ("alice", (), None),
            (None, ("h2",), "h2"),
        ):
            stream = trio.SSLStream(
                await stage.connect(), context(certs, *protocols, name=name), server_hostname="127.0.0.1"
            )
            message = bytes(300_000 if name else 100)  # Without a certificate or token, a call is small.
            assert (await Dialed(stream, GrpcClient()).call("echo", message)).messages == [message]
            assert stream.selected_alpn_protocol() == chosen
        callers = [peer.caller for peer in stage.service.peers]
        assert [(caller.user, caller.needs_token) for caller in callers] == [("alice", False)] * 3 + [
            ("", True)
        ]


async def test_tls_1_2_is_accepted_only_by_the_setting_and_only_from_clients_of_etcd(certs: Path) -> None:
    files = Tls(certs / "ca.crt", certs / "n1.crt", certs / "n1.key")
    old = context(certs, "h2")
    old.maximum_version = ssl.TLSVersion.TLSv1_2
    credentials = Credentials(files, protocols=("h2",), etcd_accepts_tls_1_2=True)
    others = credentials.dialling, credentials.accepting, credentials.accepting_clients
    assert {one.minimum_version for one in others} == {ssl.TLSVersion.TLSv1_3}
    async with serving(credentials=credentials, polled=True) as stage:
        stream = trio.SSLStream(await stage.connect(), old, server_hostname="127.0.0.1")
        assert (await Dialed(stream, GrpcClient()).call("echo", bytes(300_000))).status == 0
        assert (stream.version(), stage.service.peers[0].caller.user) == ("TLSv1.2", "alice")
    async with serving(credentials=Credentials(files, protocols=("h2",))) as stage:
        stream = trio.SSLStream(await stage.connect(), old, server_hostname="127.0.0.1")
        with capture_logs(), pytest.raises(trio.BrokenResourceError):
            await stream.do_handshake()


async def test_a_client_without_tls_is_told_what_is_missing(certs: Path) -> None:
    files = Tls(certs / "ca.crt", certs / "n1.crt", certs / "n1.key")
    async with serving(credentials=Credentials(files, protocols=("h2",))) as stage:
        dialed = await stage.dial()
        dialed.client.call("/test/echo", b"")
        with capture_logs():
            await dialed.send()
            await dialed.until_closed()
        assert b"TLS" in (dialed.client.goodbye or b"")
