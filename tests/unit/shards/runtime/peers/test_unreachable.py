"""Unreachable nodes: the client, the command line and the log of a node report each address with the
reason."""

from __future__ import annotations

import logging
import os
import random
import socket
import stat
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, ExitStack
from pathlib import Path
from typing import Any, cast

import pytest
import structlog
import trio
from trio.testing import MockClock

import quorate
from quorate.ops.cli import app
from quorate.ops.commands.cluster.survey import Survey
from quorate.router.client.outages import Outage, Outages, log_outage
from quorate.router.clocks import boottime_ms
from quorate.router.links.dialing import NO_ANSWER
from quorate.router.links.network import open_stream
from quorate.shards.engine.health.rates import build_frame
from quorate.shards.runtime.peers.mux import Mux, MuxTiming
from quorate.shards.runtime.process.config import Address
from tests.helpers.devprocess import COMMAND, environment, free_port
from tests.helpers.replicas import configs, members
from tests.helpers.router_model import ModelCluster
from tests.helpers.router_server import ModelServer, until
from tests.helpers.waiting import GUARD_S
from tests.unit.shards.runtime.peers.mux_places import Owner

Silent = Callable[[str], int]


@pytest.fixture
def closed_port() -> int:
    """A free port on loopback."""
    return free_port(1)


@pytest.fixture
def silent_port() -> Iterator[Silent]:
    """A port with a full backlog: the kernel drops connection attempts like a firewall."""
    with ExitStack() as sockets:

        def make(host: str = "127.0.0.1") -> int:
            listener = sockets.enter_context(socket.socket())
            listener.bind((host, 0))
            listener.listen(0)
            for _ in range(3):
                one = sockets.enter_context(socket.socket())
                one.setblocking(False)
                one.connect_ex(listener.getsockname())
            port: int = listener.getsockname()[1]
            return port

        yield make


@pytest.fixture(autouse=True)
def _no_name_server(monkeypatch: pytest.MonkeyPatch) -> None:
    """``nowhere.invalid`` is unknown at once. The computer's name server may take any time to say so."""
    resolve = socket.getaddrinfo

    def without_asking(host: Any, *args: Any, **options: Any) -> Any:
        if host in ("nowhere.invalid", b"nowhere.invalid"):
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return resolve(host, *args, **options)

    monkeypatch.setattr(socket, "getaddrinfo", without_asking)


async def listening(port: int = 0) -> trio.SocketListener:
    """A listener on loopback."""
    [listener] = await trio.open_tcp_listeners(port, host="127.0.0.1")
    return listener


async def speak(listener: trio.SocketListener, greeting: bytes) -> None:
    """A server of another protocol: sends ``greeting`` to each connection and closes it."""
    async with listener:
        while True:
            async with await listener.accept() as stream:
                if greeting:
                    await stream.send_all(greeting)


async def test_each_address_has_its_own_reason_and_a_call_that_does_not_wait_has_them_all(
    nursery: trio.Nursery, closed_port: int
) -> None:
    ports = []
    for greeting in (b"SSH-2.0-OpenSSH_9.6\r\n", b""):
        listener = await listening()
        ports.append(listener.socket.getsockname()[1])
        nursery.start_soon(speak, listener, greeting)
    refused, ssh, closing = (f"127.0.0.1:{port}" for port in (closed_port, *ports))
    async with quorate.connect(f"quorate://{refused},{ssh},{closing},nowhere.invalid") as client:
        with pytest.raises(quorate.Unavailable) as caught, trio.fail_after(GUARD_S):
            await client.reach()
        reasons = client.failures
    assert list(reasons) == [refused, ssh, closing, "nowhere.invalid:7400"]
    assert reasons[refused] == "connection refused"
    assert reasons[ssh].startswith("it cannot serve this client: ")
    assert "closed the connection without a greeting" in reasons[closing]
    assert reasons["nowhere.invalid:7400"]
    for address, reason in reasons.items():
        assert f"{address}: {reason}" in str(caught.value)


async def test_a_node_that_dies_while_a_client_connects_is_not_taken_for_another_program(
    nursery: trio.Nursery,
) -> None:
    listener = await listening()
    address = f"127.0.0.1:{listener.socket.getsockname()[1]}"

    async def die() -> None:
        async with await listener.accept() as stream, listener:
            await stream.receive_some()

    nursery.start_soon(die)
    async with quorate.connect(f"quorate://{address}") as client:
        with pytest.raises(quorate.Unavailable) as caught, trio.fail_after(GUARD_S):
            await client.reach()
    assert str(caught.value) == f"no node can be reached: {address}: connection refused"


async def test_a_call_fails_where_every_address_speaks_another_protocol(nursery: trio.Nursery) -> None:
    addresses = []
    for _ in range(2):
        listener = await listening()
        addresses.append(f"127.0.0.1:{listener.socket.getsockname()[1]}")
        nursery.start_soon(speak, listener, b"SSH-2.0-OpenSSH_9.6\r\n")
    async with quorate.connect(f"quorate://{','.join(addresses)}") as client:
        with pytest.raises(quorate.ProtocolError) as caught, trio.fail_after(GUARD_S):
            await client.counter("c").increment()
    for address in addresses:
        assert f"{address} cannot serve this client: " in str(caught.value)


async def test_a_timeout_error_has_a_note_that_says_why(
    closed_port: int, caplog: pytest.LogCaptureFixture
) -> None:
    why = f"no node can be reached: 127.0.0.1:{closed_port}: connection refused"
    with pytest.raises(trio.TooSlowError) as caught:
        async with quorate.connect(f"quorate://127.0.0.1:{closed_port}") as client:
            with pytest.raises(quorate.Unavailable), trio.fail_after(GUARD_S):
                await client.reach()  # Now the client knows the reason.
            with trio.fail_after(0.5):
                await client.map("m").put("k", 1)
    assert caught.value.__notes__ == [why]
    # Reported once, although there were several failures.
    assert [record.getMessage() for record in caplog.records] == [f"quorate: {why}; trying again"]


async def test_an_outage_is_logged_when_it_begins_and_when_it_is_over(
    caplog: pytest.LogCaptureFixture,
) -> None:
    caplog.set_level(logging.INFO, "quorate")
    server = ModelServer(ModelCluster(nodes=1))
    async with trio.open_nursery() as nursery:
        await nursery.start(server.run)
        url, port = server.url, int(server.addresses[1].rpartition(":")[2])
        nursery.cancel_scope.cancel()
    async with quorate.connect(url) as client:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(client.counter("c").increment)
            await until(lambda: caplog.records)
            nursery.cancel_scope.cancel()
        [begun] = caplog.records
        assert begun.levelname == "WARNING"
        async with trio.open_nursery() as nursery:
            nursery.start_soon(server.listen, 1, port)
            server.cluster.now_ms = boottime_ms()
            with trio.fail_after(GUARD_S):
                await client.reach()
            assert not client.failures
            nursery.cancel_scope.cancel()
        assert "a node can be reached again" in caplog.records[1].getMessage()


def test_an_outage_is_reported_soon_and_then_rarely() -> None:
    reported: list[Outage] = []
    outages = Outages(reported.append)
    outages.begin(0)
    for now_ms in range(0, 120_000, 500):
        outages.on_connection_failed(now_ms, {"a:1": NO_ANSWER}, is_refused=False)
    assert [outage.seconds for outage in reported] == [2, 62]
    outages.on_connected(121_000)
    outages.on_connected(122_000)
    assert (len(reported), reported[2].failures) == (3, {})


def test_a_program_with_structlog_gets_the_reasons_as_a_field() -> None:
    with structlog.testing.capture_logs() as logged:
        log_outage(Outage({"a:1": "connection refused"}, 0, False))
        log_outage(Outage({}, 3, False))
    assert logged[0] == {
        "event": "no node can be reached",
        "log_level": "warning",
        "failures": {"a:1": "connection refused"},
    }
    assert logged[1]["log_level"] == "info"


class Names(trio.abc.HostnameResolver):
    """A name server that knows one name with several addresses."""

    def __init__(self, *addresses: str) -> None:
        self._addresses = addresses

    async def getaddrinfo(self, host, port, family=0, type=0, proto=0, flags=0):  # type: ignore[no-untyped-def]
        if host != b"db.test":
            await trio.sleep_forever()  # Other names get no answer.
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (one, port)) for one in self._addresses]

    async def getnameinfo(self, sockaddr, flags):  # type: ignore[no-untyped-def]
        raise NotImplementedError


async def test_an_invalid_host_name_is_an_ordinary_connection_failure() -> None:
    with pytest.raises(ValueError, match=r"'db\.\.test' is not a host name"):
        quorate.connect("quorate://127.0.0.1,db..test")
    for host, port in (("db..test", 7400), ("x" * 64 + ".test", 7400), ("127.0.0.1", 65536 + 7400)):
        with pytest.raises(OSError, match=r"not a host name|no port"):  # A node may advertise any of these.
            await open_stream(host, port, GUARD_S)


async def test_the_error_for_a_host_explains_each_of_its_addresses(
    silent_port: Silent, autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    autojump_clock.autojump_threshold = 0.02  # Time passes only while no socket has news.
    monkeypatch.setattr(random, "shuffle", lambda _: None)  # The silent address comes first.
    port = silent_port("127.0.0.1")
    trio.socket.set_custom_hostname_resolver(Names("127.0.0.1", "127.0.0.2"))
    with pytest.raises(TimeoutError) as caught:
        await open_stream("db.test", port, 0.5)
    assert caught.value.strerror == f"127.0.0.1: {NO_ANSWER}, 127.0.0.2: connection refused"
    with pytest.raises(TimeoutError, match="the name server does not answer"):
        await open_stream("other.test", port, 0.1)


async def test_every_address_of_a_host_gets_its_turn() -> None:
    """The first one may accept connections although it cannot serve."""
    addresses = ("127.0.0.1", "127.0.0.2", "127.0.0.3")
    trio.socket.set_custom_hostname_resolver(Names(*addresses))
    found: set[str] = set()
    async with AsyncExitStack() as listening:
        port = 0
        for address in addresses:
            [listener] = await trio.open_tcp_listeners(port, host=address)
            port = listener.socket.getsockname()[1]
            await listening.enter_async_context(listener)
        while len(found) < len(addresses):
            async with await open_stream("db.test", port, GUARD_S) as stream:
                found.add(stream.socket.getpeername()[0])


async def test_an_address_that_refuses_does_not_keep_a_client_from_the_others(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    trio.socket.set_custom_hostname_resolver(Names("127.0.0.1", "127.0.0.2"))
    monkeypatch.setattr(random, "shuffle", lambda _: None)  # The address that refuses comes first.
    with socket.socket() as refusing:  # It holds the port, so that no other test listens there.
        refusing.bind(("127.0.0.1", 0))
        port = refusing.getsockname()[1]
        [listener] = await trio.open_tcp_listeners(port, host="127.0.0.2")
        async with listener, await open_stream("db.test", port, GUARD_S) as stream:
            assert stream.socket.getpeername() == ("127.0.0.2", port)


# --- Nodes ------------------------------------------------------------------------------------------------


async def test_a_nodes_log_names_each_peer_that_is_missing_once(closed_port: int) -> None:
    """Includes peers that the node does not dial itself, and one with an invalid host name."""
    cluster: dict[str, Address] = {
        "n1": ("127.0.0.1", closed_port),
        "n2": ("127.0.0.1", 1),
        "n3": ("db..test", 7500),
    }
    owner = Owner("n2", cluster, bytes(16))
    mux = Mux("n2", cluster, owner, random.Random(1), MuxTiming(pause_s_max=0.05, missing_s=0.1))
    with structlog.testing.capture_logs() as logged:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(mux.run, [await listening()])
            await until(lambda: len(logged) >= 2)
            await trio.sleep(0.3)  # Further attempts fail, and add no line.
            nursery.cancel_scope.cancel()
    assert {line["peer"]: line["reason"] for line in logged} == {
        "n1": f"cannot reach n1 at 127.0.0.1:{closed_port}: connection refused",
        "n3": "cannot reach n3 at db..test:7500: not a host name",
    }
    assert len(logged) == 2


@pytest.mark.cluster
@pytest.mark.skipif(sys.platform != "linux", reason="the option has another name elsewhere")
async def test_both_ends_of_every_connection_give_up_a_machine_that_vanished(tmp_path: Path) -> None:
    """Also with unacknowledged data, for which the kernel alone would wait 15 minutes."""
    chosen = configs(tmp_path, "n1", "n2")
    async with members(chosen), quorate.connect(f"quorate://{chosen['n1'].listen}") as client:
        with trio.fail_after(60):
            await client.counter("c").increment()
        addresses = [*(one.listen for one in chosen.values()), *chosen["n1"].cluster.values()]
        ports = {int(str(address).rpartition(":")[2]) for address in addresses}
        with ExitStack() as stack:
            standing = [stack.enter_context(one) for one in _connected(ports)]
            assert len(standing) >= 4  # two between the nodes, two of the client
            for one in standing:
                assert one.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
                assert one.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) == 40_000


def _connected(ports: set[int]) -> Iterator[socket.socket]:
    """Copies of this process's sockets that are connected to one of these ports, or from it."""
    for name in os.listdir("/proc/self/fd"):
        try:
            copied = os.dup(int(name))
        except OSError:  # The list itself had this one.
            continue
        if not stat.S_ISSOCK(os.fstat(copied).st_mode):
            os.close(copied)
            continue
        one = socket.socket(fileno=copied)
        try:
            is_meant = one.family == socket.AF_INET and {one.getsockname()[1], one.getpeername()[1]} & ports
        except OSError:  # It listens.
            is_meant = False
        if is_meant:
            yield one
        else:
            one.close()


@pytest.mark.cluster
async def test_a_client_of_a_cluster_that_is_forming_says_so(tmp_path: Path) -> None:
    config = configs(tmp_path, "n1", "n2")["n1"]
    async with quorate.Replica(config), quorate.connect(f"quorate://{config.listen}") as client:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(client.reach)
            await until(lambda: client.failures == {config.listen: "the cluster has not formed yet"})
            await trio.sleep(0.1)
            assert nursery.child_tasks, "the node exists, so the call waits"
            nursery.cancel_scope.cancel()
        assert client.failures == {config.listen: "the cluster has not formed yet"}


# --- The command line -------------------------------------------------------------------------------------


def test_a_command_says_at_once_that_every_address_refuses(
    closed_port: int, capsys: pytest.CaptureFixture[str]
) -> None:
    url = f"quorate://127.0.0.1:{closed_port},nowhere.invalid"
    for words in ("map get m k", "status", "map watch m", "lock show l", "top"):
        code = app.run([*words.split(), "--url", url, "--timeout", f"{GUARD_S:g}s"])
        out, err = capsys.readouterr()
        assert "within" not in err, "the command has waited for its time limit"
        assert (code, out, err.count("\n")) == (5, "", 1)
        assert f"127.0.0.1:{closed_port}: connection refused; nowhere.invalid:7400: " in err
        assert "--wait" in err


def test_a_command_names_silent_addresses_once_its_time_is_over(
    silent_port: Silent, capsys: pytest.CaptureFixture[str]
) -> None:
    address = f"127.0.0.1:{silent_port()}"
    assert app.run(["map", "get", "m", "k", "--url", f"quorate://{address}", "--timeout", "300ms"]) == 5
    assert capsys.readouterr().err == f"quorate: no node answered within 0.3 s: {address}: no answer yet\n"


async def test_top_shows_a_cluster_that_went_down_as_down(
    nursery: trio.Nursery, closed_port: int, caplog: pytest.LogCaptureFixture, autojump_clock: MockClock
) -> None:
    class Client:
        """Reaches a node once, and then none."""

        asked = 0

        async def status(self) -> dict[str, Any]:
            self.asked += 1
            if self.asked > 1:
                await trio.sleep_forever()
            return {"nodes": [{"node": 1, "name": "n1", "client": f"127.0.0.1:{closed_port}"}]}

    autojump_clock.autojump_threshold = 0.02  # Time passes only while no socket has news.
    survey = Survey(cast(quorate.Client, Client()))
    nursery.start_soon(survey.run)
    for _ in range(2):
        with trio.fail_after(GUARD_S):
            nodes, answers = await survey.ask(0.1)
        shown = build_frame(nodes, answers, None, 0)
        assert [(node["name"], node["up"]) for node in shown["nodes"]] == [("n1", False)]
    assert not caplog.records


def test_an_impossible_host_name_is_a_usage_error(capsys: pytest.CaptureFixture[str]) -> None:
    assert app.run(["map", "get", "m", "k", "--url", "quorate://db..test"]) == 2
    assert "'db..test' is not a host name" in capsys.readouterr().err


async def test_a_command_waits_for_a_cluster_that_is_yet_to_start(closed_port: int) -> None:
    """The time limit starts when a node answers."""
    server = ModelServer(ModelCluster(nodes=1))
    async with trio.open_nursery() as nursery:
        await nursery.start(server.run)
        command = await trio.lowlevel.open_process(
            [
                *COMMAND,
                "counter",
                "add",
                "c",
                "--wait",
                "60s",
                "--timeout",
                "60s",
                "--url",
                f"quorate://127.0.0.1:{closed_port}",
            ],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env=environment(),
        )
        assert command.stdout is not None
        assert command.stderr is not None
        async with command.stdout, command.stderr:
            said = await command.stderr.receive_some()
            assert f"127.0.0.1:{closed_port}: connection refused; waiting for up to 60 s" in said.decode()
            nursery.start_soon(server.listen, 1, closed_port)
            assert await command.stdout.receive_some() == b"1\n"
            assert await command.stderr.receive_some() == b""
            assert await command.wait() == 0
        nursery.cancel_scope.cancel()
