"""The admin endpoint: its pages, and whom it refuses."""

from __future__ import annotations

import json
import re
import tarfile
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing, suppress
from pathlib import Path
from typing import Any, cast

import h2.connection
import pytest
import trio
import trio.lowlevel
import trio.testing
from h2.connection import H2Connection
from h2.events import ResponseReceived
from h2.settings import SettingCodes
from prometheus_client.parser import text_string_to_metric_families
from structlog.testing import capture_logs

import quorate
from quorate.ops.cli.common import CommonOptions
from quorate.ops.commands.tools.support_bundle import support_bundle
from quorate.ops.nodes.issuing import create_ca, create_node
from quorate.router.tls.certificates import Credentials
from quorate.shards.frontends.gate.gate import Gate
from quorate.shards.frontends.monitoring import http_port
from quorate.shards.frontends.monitoring.http_port import HttpPort
from quorate.shards.runtime.process.audit_file import AuditFile
from tests.helpers.admin_requests import ask
from tests.helpers.devprocess import ROOT, free_port
from tests.helpers.pki import CLIENT, SERVER, Signed
from tests.helpers.waiting import GUARD_S

ROW = re.compile(r"^- \*\*`(quorate_\w+)`\*\* \((\w+)([^)]*)\)", re.MULTILINE)
"""The name, type and labels of a metric in the reference."""


def hold_up() -> None:
    """Makes everything on this event loop slow, the node included."""
    time.sleep(0.002)


@pytest.mark.cluster
async def test_a_node_tells_what_the_manual_says_and_nothing_of_its_users(tmp_path: Path) -> None:
    port = free_port(1)
    config = quorate.ReplicaConfig(
        name="n1",
        data=tmp_path / "n1",
        listen=f"127.0.0.1:{port}",
        admin=f"127.0.0.1:{port + 200}",
        groups=2,
        slow_ms=1,
    )
    with trio.fail_after(60), capture_logs() as logged:
        async with quorate.Replica(config) as replica, replica.client() as client:
            await replica.ready()
            await client.map("secret-name").put("secret-key", "secret-value")
            assert await client.map("secret-name").get("secret-key") == "secret-value"
            await client.counter("secret-counter").increment()
            async with client.lock("secret-lock"):
                status, text = await ask(port + 200, "/metrics")
            assert await ask(port + 200, "/livez") == (200, "ok\n")
            assert await ask(port + 200, "/readyz") == (200, "ok\n")
            assert (await ask(port + 200, "/readyz?verbose"))[1].endswith("[+] replicas: ok\nready\n")
            assert (await ask(port + 200, "/other"))[0] == 404
            async with await trio.open_tcp_stream("127.0.0.1", port + 200) as scraper:
                await scraper.send_all(b"GET /metrics HTTP/1.0\r\nAccept: text/plain;version=0.0.4\r\n\r\n")
                assert b"text/plain; version=0.0.4" in b"".join([piece async for piece in scraper])
            bundle = tmp_path / "report.tar.gz"
            assert await support_bundle(bundle, common=CommonOptions(url=f"quorate://127.0.0.1:{port}")) == 0
            while not any(line["event"] == "slow call" for line in logged):
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(client.map("secret-name").put, "secret-key", "secret-value")
                    for _ in range(10):
                        hold_up()
                        await trio.lowlevel.checkpoint()
    with tarfile.open(bundle) as archive:
        contents = {name: cast(Any, archive.extractfile(name)).read().decode() for name in archive.getnames()}
    assert "secret" not in str(contents)
    assert json.loads(contents["report/problems.json"]) == {}
    assert json.loads(contents["report/nodes/n1/status.json"])["ready"]
    assert json.loads(contents["report/nodes/n1/report.json"])["settings"]["groups"] == 2
    assert "quorate_ready 1.0" in contents["report/nodes/n1/metrics.txt"]
    assert status == 200
    assert "secret" not in text + str(logged)
    families = {family.name: family for family in text_string_to_metric_families(text)}
    page = (
        (ROOT / "docs" / "reference" / "metrics.generated.md")
        .read_text(encoding="utf-8")
        .partition("## On PostgreSQL")[0]
    )
    documented = {name.removesuffix("_total"): (type_, labels) for name, type_, labels in ROW.findall(page)}
    assert {name for name in families if name.startswith("quorate_")} == set(documented)
    for name, (type_, labels) in documented.items():
        assert families[name].type == type_
        for sample in families[name].samples:
            assert set(sample.labels) - {"le"} == set(re.findall(r"`(\w+)`", labels)), name
    calls = {
        (sample.labels["type"], sample.labels["kind"], sample.labels["outcome"]): sample.value
        for sample in families["quorate_calls"].samples
    }
    assert calls["map", "command", "ok"] == calls["map", "query", "ok"] == 1
    assert calls["counter", "command", "ok"] == 1


@pytest.mark.cluster
async def test_health_checks_need_no_certificate_where_everything_else_does(tmp_path: Path) -> None:
    create_ca(tmp_path, 1)
    create_node(tmp_path, "n1", (), 1)
    port = free_port(1)
    config = quorate.ReplicaConfig(
        name="n1",
        data=tmp_path / "n1",
        listen=f"127.0.0.1:{port}",
        health=f"127.0.0.1:{port + 200}",
        groups=1,
        tls=quorate.Tls(tmp_path / "ca.crt", tmp_path / "n1.crt", tmp_path / "n1.key"),
    )
    with trio.fail_after(60):
        async with quorate.Replica(config) as replica:
            await replica.ready()
            assert await ask(port + 200, "/livez") == (200, "ok\n")
            assert await ask(port + 200, "/readyz") == (200, "ok\n")
            assert (await ask(port + 200, "/metrics"))[0] == 404


@asynccontextmanager
async def served(*hosts: str, credentials: Credentials | None = None, audit=None) -> AsyncIterator[int]:
    """A port whose node nobody asks about."""
    async with trio.open_nursery() as nursery:
        listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
        port = HttpPort(
            None, hosts, Gate(credentials=credentials, audit=audit), needs_tls=credentials is not None
        )
        nursery.start_soon(port.run, listeners)
        yield cast(Any, listeners[0]).socket.getsockname()[1]
        nursery.cancel_scope.cancel()


async def test_requests_for_other_hosts_and_with_large_bodies_are_refused() -> None:
    async with served("n1", "Node.Example.org") as port:
        for host in ("localhost:7600", "[::1]:7600", "10.0.0.1", "n1", "node.example.org:80"):
            assert (await ask(port, "/livez", host=host))[0] == 200
        for host in ("evil.example", "n1.evil.example:7600", "127.0.0.1.evil.example", ""):
            assert (await ask(port, "/livez", host=host))[0] == 421
        assert (await ask(port, "/livez", "content-length: 1000000"))[0] == 413
        assert (await ask(port, "/livez", "transfer-encoding: chunked"))[0] == 411
        assert (await ask(port, "/livez", "x-long: " + "x" * 100_000))[0] in (400, 431)


async def test_a_body_over_http_2_needs_a_length_too() -> None:
    client = h2.connection.H2Connection()
    client.initiate_connection()
    client.send_headers(1, [(":method", "POST"), (":scheme", "http"), (":path", "/"), (":authority", "n1")])
    answers = []
    async with served("n1") as port, await trio.open_tcp_stream("127.0.0.1", port) as stream:
        await stream.send_all(client.data_to_send())
        async for data in stream:
            if answers := [one for one in client.receive_data(data) if hasattr(one, "headers")]:
                break
    assert dict(answers[0].headers)[b":status"] == b"411"


async def test_a_load_balancers_check_needs_no_host() -> None:
    """HAProxy's plain check speaks HTTP 1.0."""
    async with served("n1") as port:
        stream = await trio.open_tcp_stream("127.0.0.1", port)
        async with stream:
            await stream.send_all(b"GET /livez HTTP/1.0\r\n\r\n")
            answer = b"".join([part async for part in stream])
        assert answer.split()[1] == b"200"
        assert answer.endswith(b"\r\n\r\nok\n")


async def test_with_certificates_the_port_takes_only_clients_that_have_one(tmp_path: Path) -> None:
    create_ca(tmp_path, 1)
    create_node(tmp_path, "n1", ("127.0.0.1",), 1)
    ca = tmp_path / "ca.crt"
    credentials = Credentials(quorate.Tls(ca, tmp_path / "n1.crt", tmp_path / "n1.key"))
    stranger = Credentials(quorate.Tls(ca))
    async with served(credentials=credentials) as port:
        for known, answer in ((credentials, b"HTTP/1.1 200"), (stranger, b"")):
            stream = await trio.open_ssl_over_tcp_stream(
                "127.0.0.1", port, https_compatible=True, ssl_context=known.dialling
            )
            async with stream:
                found = b""
                with suppress(trio.BrokenResourceError):
                    await stream.send_all(b"GET /livez HTTP/1.1\r\nhost: localhost\r\n\r\n")
                    found = await stream.receive_some()
            assert found[:12] == answer


async def test_a_certificate_of_another_ca_is_audited(tmp_path: Path) -> None:
    ca, usage = Signed("CA"), (SERVER, CLIENT)
    own = Credentials(Signed("n1", ca, usage).save(tmp_path / "own", ca.pem))
    foreign = Credentials(Signed("n2", Signed("other"), usage).save(tmp_path / "foreign", ca.pem))
    with closing(AuditFile(tmp_path / "audit", "n1")) as audit:
        async with served(credentials=own, audit=audit) as port:
            stream = await trio.open_ssl_over_tcp_stream(
                "127.0.0.1", port, https_compatible=True, ssl_context=foreign.dialling
            )
            async with stream:
                with suppress(trio.BrokenResourceError):
                    await stream.receive_some()
    assert "not signed by the given CA" in (tmp_path / "audit").read_text()


async def test_clients_that_say_nothing_are_disconnected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http_port, "REQUEST_S", 0.05)
    async with served() as port:
        with trio.fail_after(GUARD_S):
            async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
                assert await stream.receive_some() == b""


@pytest.mark.parametrize("limit", ["SEND_S", "REQUEST_S"], ids=["it stays", "it leaves"])
async def test_no_work_stays_for_a_client_of_http_2_that_takes_no_answer(
    monkeypatch: pytest.MonkeyPatch, limit: str
) -> None:
    left, leave = trio.Event(), http_port.Door.leave
    monkeypatch.setattr(http_port.Door, "leave", lambda door, visit: (leave(door, visit), left.set()))
    monkeypatch.setattr(http_port, "SEND_S", 0.05 if limit == "SEND_S" else 10 * GUARD_S)
    client = H2Connection()
    client.initiate_connection()
    client.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: 0})
    request = {":method": "GET", ":scheme": "http", ":authority": "localhost", ":path": "/livez"}
    client.send_headers(1, request.items(), end_stream=True)
    async with served() as port, await trio.open_tcp_stream("127.0.0.1", port) as stream:
        with trio.fail_after(GUARD_S):
            await stream.send_all(client.data_to_send())
            if limit == "REQUEST_S":
                events: list[Any] = []
                while not any(isinstance(event, ResponseReceived) for event in events):
                    events = client.receive_data(await stream.receive_some())
                monkeypatch.setattr(http_port, limit, 0.05)
                await stream.aclose()
            await left.wait()


async def test_requests_that_a_client_has_reset_count_until_their_work_ends(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def never(port: HttpPort, request: object) -> None:
        await trio.sleep_forever()

    monkeypatch.setattr(HttpPort, "_serve_livez", never)
    client = H2Connection()
    client.initiate_connection()
    request = {":method": "GET", ":scheme": "http", ":authority": "localhost", ":path": "/livez"}
    async with served() as port, await trio.open_tcp_stream("127.0.0.1", port) as stream:
        with trio.fail_after(GUARD_S):
            for number in range(1, 2 * http_port.REQUESTS_MAX + 2, 2):
                if number > 1:
                    client.reset_stream(number - 2)
                client.send_headers(number, request.items(), end_stream=True)
                await stream.send_all(client.data_to_send())
                await trio.testing.wait_all_tasks_blocked(0.01)
            answers: list[Any] = []
            while not answers:
                events = client.receive_data(await stream.receive_some())
                answers = [event for event in events if isinstance(event, ResponseReceived)]
    assert (b":status", b"429") in answers[0].headers


async def test_a_port_that_is_full_serves_new_connections_before_those_that_rest(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(http_port, "CONNECTIONS_MAX", 2)

    async def ask_again(stream: trio.SocketStream) -> None:
        await stream.send_all(b"GET /livez HTTP/1.1\r\nhost: localhost\r\n\r\n")
        found = b""
        while not found.endswith(b"ok\n"):
            found += await stream.receive_some()

    async with served() as port:
        with trio.fail_after(GUARD_S):
            silent, asking = [await trio.open_tcp_stream("127.0.0.1", port) for _ in range(2)]
            await ask_again(asking)
            async with await trio.open_tcp_stream("127.0.0.1", port) as late:
                await ask_again(late)
                assert await silent.receive_some() == b""
                await ask_again(asking)
            await silent.aclose()
            await asking.aclose()
