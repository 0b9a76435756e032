"""The controller's parts, each against an API server on loopback."""

from __future__ import annotations

import gc
import json
import signal
import socket
import ssl
import subprocess
import sys
import threading
import warnings
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from contextlib import aclosing, asynccontextmanager
from datetime import UTC, datetime, timedelta
from functools import partial
from http.client import HTTPConnection
from ipaddress import IPv4Address
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest
import trio.testing
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import NameOID

from quorate.ops.cli.exits import Failure, UsageError
from quorate.ops.commands.cluster import kubernetes
from quorate.ops.kubernetes import leading
from quorate.ops.kubernetes.api import Api, ApiError, Unreachable, path_of
from quorate.ops.kubernetes.clusters import ClusterReconciler
from quorate.ops.kubernetes.leading import Lease
from quorate.ops.kubernetes.leaving import is_scaled_away
from quorate.ops.kubernetes.objects import EVICTION_POLICY, VERSION
from quorate.ops.kubernetes.pods import PodIdentity
from quorate.ops.kubernetes.scaling import ObservedState, Step, next_step
from quorate.ops.kubernetes.starting import NodeStartup, Volume, read_volume
from quorate.ops.kubernetes.watching import Informer
from quorate.ops.nodes.issuing import create_ca, create_node
from quorate.ops.nodes.options import Options
from quorate.router.links.dialing import set_dead_peer_timeout
from quorate.router.tls.certificates import Tls
from quorate.shards.storage.store.directory import StoreDirectory
from tests.helpers.devprocess import environment
from tests.helpers.fake_kubernetes import FakeKubernetes, Refused, refusing
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.long("kubernetes")
MAPS = path_of("v1", "configmaps", "default")


@pytest.fixture
def api() -> Iterator[FakeKubernetes]:
    with FakeKubernetes().serving() as api:
        yield api


def config_map(api: FakeKubernetes, name: str, value: str) -> None:
    api.put(f"{MAPS}/{name}", {"metadata": {"name": name}, "data": {"value": value}})


async def until(holds: Any) -> None:
    with trio.fail_after(GUARD_S):
        while True:
            if holds():
                return
            await trio.sleep(0.01)


WATCH_HEAD = b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n"
EMPTY_ANSWER = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}"


def chunk(data: bytes) -> bytes:
    return b"%x\r\n%s\r\n" % (len(data), data)


class Scripted:
    """A server that answers each request with the same bytes, and then waits for the client to hang up."""

    def __init__(self, answer: bytes, hangs_up: bool) -> None:
        self.answer, self.hangs_up = answer, hangs_up
        self.url = ""
        self.requests: list[bytes] = []
        self.connections = 0

    async def serve(self, stream: trio.SocketStream) -> None:
        self.connections += 1
        self.requests.append(bytes(await stream.receive_some()))
        await stream.send_all(self.answer)
        if not self.hangs_up:
            assert await stream.receive_some() == b""
        self.connections -= 1


@asynccontextmanager
async def scripted(
    answer: bytes, *, hangs_up: bool = False, host: str = "127.0.0.1"
) -> AsyncIterator[Scripted]:
    """Serves during the block. At its end, the client must have closed all connections."""
    server = Scripted(answer, hangs_up)
    async with trio.open_nursery() as nursery:
        [listener] = await nursery.start(partial(trio.serve_tcp, server.serve, 0, host=host))
        server.url = f"http://{f'[{host}]' if ':' in host else host}:{listener.socket.getsockname()[1]}"
        yield server
        await until(lambda: not server.connections)
        nursery.cancel_scope.cancel()


# --- Requests -----------------------------------------------------------------------------------------------


async def test_a_refusal_has_the_servers_words(api: FakeKubernetes) -> None:
    client = Api(api.url)
    assert await client.find(f"{MAPS}/none") is None
    with pytest.raises(ApiError, match="configmaps 'none' not found"):
        await client.request("GET", f"{MAPS}/none")
    config_map(api, "one", "1")
    found = await client.request("GET", f"{MAPS}/one")
    config_map(api, "one", "2")
    with pytest.raises(ApiError, match="one has been modified") as conflict:
        await client.request("PUT", f"{MAPS}/one", found)
    assert conflict.value.status == 409
    await client.delete(f"{MAPS}/one")
    await client.delete(f"{MAPS}/one")


async def test_a_server_that_is_gone_is_unreachable() -> None:
    with refusing() as address, pytest.raises(Unreachable, match=address):
        await Api(f"http://{address}").request("GET", MAPS)


async def test_a_pod_shows_its_present_token_to_the_server_that_its_ca_has_signed(tmp_path: Path) -> None:
    for name in ("account", "other"):
        create_ca(tmp_path / name, 1)
        (tmp_path / name / "token").write_text("first\n")
    create_node(tmp_path / "account", "server", (), 1)
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(tmp_path / "account" / "server.crt", tmp_path / "account" / "server.key")
    with FakeKubernetes().serving(tls) as api:
        client = Api(api.url, tmp_path / "account")
        assert await client.find(f"{MAPS}/none") is None
        (tmp_path / "account" / "token").write_text("second\n")
        assert await client.find(f"{MAPS}/none") is None
        assert api.tokens == ["Bearer first", "Bearer second"]
        with pytest.raises(Unreachable, match="certificate verify failed"):
            await Api(api.url, tmp_path / "other").find(f"{MAPS}/none")
    assert len(api.tokens) == 2


async def test_a_pod_trusts_the_ca_of_the_moment(tmp_path: Path) -> None:
    for name in ("account", "other"):
        create_ca(tmp_path / name, 1)
    create_node(tmp_path / "other", "server", (), 1)
    (tmp_path / "account" / "token").write_text("token\n")
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(tmp_path / "other" / "server.crt", tmp_path / "other" / "server.key")
    with FakeKubernetes().serving(tls) as api:
        client = Api(api.url, tmp_path / "account")
        with pytest.raises(Unreachable, match="certificate verify failed"):
            await client.find(f"{MAPS}/none")
        (tmp_path / "account" / "ca.crt").write_bytes((tmp_path / "other" / "ca.crt").read_bytes())
        assert await client.find(f"{MAPS}/none") is None
        (tmp_path / "account" / "ca.crt").unlink()
        with pytest.raises(Unreachable, match=r"ca\.crt"):
            await client.find(f"{MAPS}/none")


@pytest.mark.parametrize("status", [429, 500, 503])
async def test_a_busy_server_is_asked_again_when_it_says(api: FakeKubernetes, status: int) -> None:
    config_map(api, "one", "1")
    refusals = [Refused(status, "", "too many requests", retry_s=0) for _ in range(2)]

    def refuse(method: str, path: str) -> None:
        if refusals:
            raise refusals.pop()

    api.before = refuse
    assert (await Api(api.url).request("GET", f"{MAPS}/one"))["data"] == {"value": "1"}
    assert not refusals


async def test_a_server_that_stays_busy_is_given_up(
    api: FakeKubernetes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quorate.ops.kubernetes.api.REQUEST_TIMEOUT_S", 0.5)

    def refuse(method: str, path: str) -> None:
        raise Refused(429, "TooManyRequests", "too many requests", retry_s=3600)

    api.before = refuse
    with pytest.raises(ApiError, match="too many requests") as busy:
        await Api(api.url).request("GET", f"{MAPS}/one")
    assert busy.value.retry_s == 3600


async def test_an_answer_that_is_no_object_counts_as_none(
    api: FakeKubernetes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(api, "handle", lambda *arguments: ["hello"])
    with pytest.raises(Unreachable, match="does not answer like an API server"):
        await Api(api.url).request("GET", f"{MAPS}/one")


async def test_a_request_takes_no_proxy_from_the_environment_and_follows_no_redirect(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with scripted(EMPTY_ANSWER) as other:
        for name in ("http_proxy", "all_proxy"):
            monkeypatch.setenv(name, other.url)
        for name in ("no_proxy", "NO_PROXY"):
            monkeypatch.delenv(name, raising=False)
        redirect = f"HTTP/1.1 307 Moved\r\nlocation: {other.url}\r\ncontent-length: 0\r\n\r\n"
        async with scripted(redirect.encode()) as server:
            with pytest.raises(ApiError, match="status 307"):
                await Api(server.url).find(MAPS)
    assert other.requests == []


@pytest.mark.parametrize("name", [".", "..", "a/b?c"])
async def test_an_odd_name_never_addresses_another_object(name: str) -> None:
    path = path_of("v1", "configmaps", "default", name)
    async with scripted(EMPTY_ANSWER) as server:
        await Api(f"{server.url}/").find(path)
    assert server.requests[0].startswith(f"GET {path} HTTP/1.1".encode())


async def test_a_server_may_have_an_ipv6_address() -> None:
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError as error:
        pytest.skip(f"this host has no IPv6 loopback: {error}")
    async with scripted(EMPTY_ANSWER, host="::1") as server:
        assert await Api(server.url).find(MAPS) == {}
    assert f"host: {server.url.removeprefix('http://')}\r\n".encode() in server.requests[0].lower()


@pytest.mark.parametrize("answer", [b"", b"hello\r\n\r\n", EMPTY_ANSWER[:-1], WATCH_HEAD + chunk(b"{}")])
async def test_an_answer_that_is_cut_off_or_malformed_counts_as_none(answer: bytes) -> None:
    async with scripted(answer, hangs_up=True) as server:
        with pytest.raises(Unreachable, match=r"broke: \w"):
            await Api(server.url).find(MAPS)


async def test_a_tls_handshake_without_an_answer_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorate.ops.kubernetes.api._CONNECT_S", 0.2)
    async with scripted(b"") as server:
        with pytest.raises(Unreachable, match=r"no connection within 0\.2 s"):
            await Api(server.url.replace("http", "https")).find(MAPS)


async def test_a_connection_ends_when_the_servers_machine_has_vanished(
    api: FakeKubernetes, monkeypatch: pytest.MonkeyPatch
) -> None:
    sockets: list[Any] = []

    def record(connection: Any) -> None:
        sockets.append(connection)
        set_dead_peer_timeout(connection)

    monkeypatch.setattr("quorate.ops.kubernetes.api.set_dead_peer_timeout", record)
    async with aclosing(Api(api.url).watch(MAPS, {"resourceVersion": "100"})) as events:
        await anext(events)
        [stream] = sockets
        assert stream.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
        idle_s, interval_s, probes, unanswered_ms = (
            stream.getsockopt(socket.IPPROTO_TCP, option)
            for option in (
                socket.TCP_KEEPIDLE,
                socket.TCP_KEEPINTVL,
                socket.TCP_KEEPCNT,
                socket.TCP_USER_TIMEOUT,
            )
        )
        assert isinstance(idle_s, int) and isinstance(interval_s, int) and isinstance(probes, int)
        assert idle_s + interval_s * probes <= 40
        assert unanswered_ms == 40_000


def issue_without_extensions(folder: Path) -> ssl.SSLContext:
    """Writes a CA as old clusters have it. Returns the settings of a server whose certificate it signed."""
    keys = [ec.generate_private_key(ec.SECP256R1()) for _ in range(2)]
    now = datetime.now(UTC)
    issuer = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "kubernetes")])
    subjects = issuer, x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "apiserver")])
    address = x509.SubjectAlternativeName([x509.IPAddress(IPv4Address("127.0.0.1"))])
    extensions: tuple[x509.ExtensionType, ...] = x509.BasicConstraints(ca=True, path_length=None), address
    for name, key, subject, extension in zip(("ca", "server"), keys, subjects, extensions, strict=True):
        certificate = (
            x509.CertificateBuilder(issuer, subject, key.public_key(), x509.random_serial_number())
            .not_valid_before(now - timedelta(hours=1))
            .not_valid_after(now + timedelta(hours=1))
            .add_extension(extension, critical=name == "ca")
            .sign(keys[0], hashes.SHA256())
        )
        (folder / f"{name}.crt").write_bytes(certificate.public_bytes(Encoding.PEM))
        key_text = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
        (folder / f"{name}.key").write_bytes(key_text)
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(folder / "server.crt", folder / "server.key")
    return tls


async def test_the_ca_of_an_old_cluster_is_accepted_whatever_python_demands(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    create = ssl.create_default_context

    def create_strict(*arguments: Any, **options: Any) -> ssl.SSLContext:
        """As Python 3.13 and later do."""
        context = create(*arguments, **options)
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        return context

    (tmp_path / "token").write_text("token\n")
    with FakeKubernetes().serving(issue_without_extensions(tmp_path)) as api:
        monkeypatch.setattr(ssl, "create_default_context", create_strict)
        assert await Api(api.url, tmp_path).find(f"{MAPS}/none") is None


@pytest.mark.parametrize("url", ["127.0.0.1:8001", "ftp://host", "http://host:port", "http://host/path"])
def test_the_servers_address_is_checked(url: str) -> None:
    with pytest.raises(UsageError, match="expected http://HOST:PORT"):
        Api(url)


# --- Watches ------------------------------------------------------------------------------------------------


async def test_events_arrive_whole_wherever_chunks_end() -> None:
    sent = [{"text": "a\x85b\u2028c"}, {"text": "x" * (3 << 20)}, {}]
    data = b"".join(json.dumps(event, ensure_ascii=False).encode() + b"\n" for event in sent)
    async with scripted(WATCH_HEAD + chunk(data[:12]) + chunk(data[12:]) + chunk(b"")) as server:
        assert [event async for event in Api(server.url).watch(MAPS, {})] == sent


@pytest.mark.parametrize("is_cancelled", [False, True])
@pytest.mark.parametrize("rest", [b"", chunk(b"{}\n"), chunk(b"")])
async def test_an_abandoned_watch_leaves_no_connection_and_no_generator(
    rest: bytes, is_cancelled: bool
) -> None:
    gc.collect()
    with warnings.catch_warnings(record=True, action="always", category=ResourceWarning) as caught:
        async with scripted(WATCH_HEAD + chunk(b"{}\n") + rest) as server:
            with trio.CancelScope() as scope:
                async with aclosing(Api(server.url).watch(MAPS, {})) as events:
                    await anext(events)
                    if is_cancelled:
                        scope.cancel()
        gc.collect()
    assert [str(warning.message) for warning in caught] == []


async def test_a_watch_misses_nothing_while_streams_end_and_versions_are_forgotten(
    api: FakeKubernetes,
) -> None:
    config_map(api, "old", "1")
    seen: list[str] = []
    watched = Informer(Api(api.url), MAPS, lambda item: seen.append(item["metadata"]["name"]))

    def value(name: str) -> str | None:
        return watched.objects.get(("default", name), {}).get("data", {}).get("value")

    async with trio.open_nursery() as nursery:
        nursery.start_soon(watched.run)
        await until(lambda: value("old") == "1")
        config_map(api, "new", "1")
        await until(lambda: value("new") == "1")
        assert api.requests.count(("GET", MAPS)) == 1

        api.end_watches()  # The next one begins where this one ended.
        config_map(api, "new", "2")
        await until(lambda: value("new") == "2")
        assert api.requests.count(("GET", MAPS)) == 1

        def gone(method: str, path: str) -> None:
            """Between two watches, another object changes and is forgotten."""
            api.before = lambda method, path: None
            config_map(api, "new", "3")
            api.remove(f"{MAPS}/old")
            api.forget()

        api.before = gone
        api.end_watches()
        await until(lambda: value("new") == "3")
        assert ("default", "old") not in watched.objects
        assert api.requests.count(("GET", MAPS)) == 2
        assert seen == ["old", "new", "new", "old", "new"] or seen == ["old", "new", "new", "new", "old"]
        nursery.cancel_scope.cancel()


async def test_a_watch_goes_on_after_the_server_has_refused_it(
    api: FakeKubernetes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quorate.ops.kubernetes.watching.PAUSE_S", 0.01)
    left = [3]

    def refuse(method: str, path: str) -> None:
        if left[0]:
            left[0] -= 1
            raise Refused(503, "ServiceUnavailable", "the server is starting")

    api.before = refuse
    config_map(api, "one", "1")
    watched = Informer(Api(api.url), MAPS, lambda item: None)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(watched.run)
        await until(lambda: ("default", "one") in watched.objects)
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("status", [None, 401, 410, 429, 500, 504])
async def test_watches_that_end_at_once_follow_in_growing_pauses_until_one_lasts(
    status: int | None, autojump_clock: trio.testing.MockClock
) -> None:
    begun: list[float] = []
    lists: list[float] = []
    lasting_s = [0.0]

    class Ending(Api):
        async def request(self, method: str, path: str, *others: Any, **options: Any) -> Any:
            lists.append(trio.current_time())
            return {"metadata": {"resourceVersion": "1"}, "items": []}

        async def watch(self, path: str, query: Any) -> AsyncGenerator[Any]:
            begun.append(trio.current_time())
            assert len(begun) < 100
            await trio.sleep(lasting_s[0])
            if status is not None:
                yield {"type": "ERROR", "object": {"kind": "Status", "code": status}}

    def pauses() -> list[float]:
        return [after - before for before, after in pairwise(begun)]

    async with trio.open_nursery() as nursery:
        nursery.start_soon(Informer(Ending("http://127.0.0.1:1"), MAPS, lambda item: None).run)
        await trio.sleep(100)
        assert pauses() == pytest.approx([1, 2, 4, 8, 16, 30, 30])
        assert len(lists) == (1 if status in (None, 429) else len(begun))

        lasting_s[0] = 60
        await trio.sleep(200)
        assert pauses()[-2:] == pytest.approx([60, 60])

        lasting_s[0] = 0
        await trio.sleep(90)
        last = max(at for at, pause in enumerate(pauses()) if pause > 50)
        assert pauses()[last + 1 :][:4] == pytest.approx([1, 2, 4, 8])
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    "sent",
    [
        b"",
        b"HTTP/1.1 200 OK\r\n",
        b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n",
        b"HTTP/1.1 503 Service Unavailable\r\ncontent-length: 10\r\n\r\n",
    ],
    ids=["nothing", "half the headers", "no event", "half a refusal"],
)
async def test_a_watch_ends_wherever_the_server_falls_silent(
    sent: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quorate.ops.kubernetes.api.REQUEST_TIMEOUT_S", 0.5)
    monkeypatch.setattr("quorate.ops.kubernetes.api.WATCH_TIMEOUT_S", 0.1)
    async with scripted(sent) as server:
        with trio.fail_after(GUARD_S), pytest.raises(Unreachable, match=r"did not answer|has gone silent"):
            await anext(Api(server.url).watch(MAPS, {}))


# --- The lease ----------------------------------------------------------------------------------------------


@pytest.fixture
def short_lease(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(leading, "LEASE_S", 1.5)
    monkeypatch.setattr(leading, "RENEW_S", 0.1)
    monkeypatch.setattr(leading, "GIVE_UP_S", 1.0)


async def test_one_controller_works_at_a_time(api: FakeKubernetes, short_lease: None) -> None:
    working: list[str] = []
    most = 0

    async def work(name: str) -> None:
        nonlocal most
        working.append(name)
        most = max(most, len(working))
        try:
            await trio.sleep_forever()
        finally:
            working.remove(name)

    scopes = {name: trio.CancelScope() for name in ("a", "b", "c")}

    async def run(name: str) -> None:
        with scopes[name]:
            await Lease(Api(api.url), "default", "leader", name).hold(partial(work, name))

    async with trio.open_nursery() as nursery:
        for name in scopes:
            nursery.start_soon(run, name)
        await until(lambda: len(working) == 1)
        [first] = working
        scopes[first].cancel()  # It gives the lease back.
        await until(lambda: working and working != [first])
        [second] = working

        def refuse(method: str, path: str) -> None:
            raise Refused(500, "InternalError", "broken")

        api.before = refuse  # Nobody can renew, so the leader stops before another one could begin.
        await until(lambda: not working)
        api.before = lambda method, path: None
        await until(lambda: working)
        nursery.cancel_scope.cancel()
    assert most == 1
    assert second != first
    lease = api.get(path_of("coordination.k8s.io/v1", "leases", "default", "leader"))
    assert lease["spec"]["holderIdentity"] == ""
    assert lease["spec"]["leaseTransitions"] >= 1


async def test_a_lease_that_nobody_has_held_can_be_taken(api: FakeKubernetes) -> None:
    path = path_of("coordination.k8s.io/v1", "leases", "default", "leader")
    api.put(path, {"metadata": {"name": "leader"}})  # Its spec is optional.
    working = trio.Event()

    async def work() -> None:
        working.set()
        await trio.sleep_forever()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(Lease(Api(api.url), "default", "leader", "a").hold, work)
        with trio.fail_after(GUARD_S):
            await working.wait()
        nursery.cancel_scope.cancel()


# --- Pods and steps -----------------------------------------------------------------------------------------


def test_a_pod_knows_its_place() -> None:
    place = PodIdentity("my-set-12", "{pod}.nodes")
    assert (place.stateful_set, place.ordinal, place.host(3)) == ("my-set", 12, "my-set-3.nodes")
    assert PodIdentity("q-1", "x{ordinal}").other_ordinals(3) == [0, 2]
    for pod, hosts in (("web", "{pod}"), ("web-01", "{pod}"), ("web-1", "host")):
        with pytest.raises(UsageError, match="expected"):
            PodIdentity(pod, hosts)


@pytest.mark.parametrize(
    ("replicas", "metadata", "leaves"),
    [(3, {}, True), (4, {}, False), (0, {}, False), (3, {"deletionTimestamp": "now"}, False)],
)
def test_only_a_pod_that_is_not_wanted_any_more_leaves(
    replicas: int, metadata: dict[str, str], leaves: bool
) -> None:
    assert is_scaled_away({"metadata": metadata, "spec": {"replicas": replicas}}, 3) is leaves
    assert not is_scaled_away(None, 3)


def seen(
    replicas: int, *, pods: int | None = None, nodes: int | None = None, down: int = -1, **more: Any
) -> ObservedState:
    cluster = {
        "nodes": [{"name": f"q-{at}", "connected": at != down} for at in range(nodes or replicas)],
        "paused": False,
        "changing_groups": 0,
        "balancing": False,
        **more,
    }
    running = replicas if pods is None else pods
    return ObservedState("q", replicas, running, running - (0 <= down < running), cluster)


@pytest.mark.parametrize(
    ("cluster", "wanted", "step"),
    [
        (seen(3), 3, Step(3)),
        (seen(3), 5, Step(4)),
        (seen(5), 3, Step(4)),
        (seen(3, down=1), 5, Step(3, "q-1 is not up")),
        (seen(5, down=1), 3, Step(5, "q-1 is not up")),
        (seen(5, down=4), 3, Step(4)),
        (seen(3, nodes=2), 5, Step(3, "q-2 is not up")),
        (seen(3, balancing=True), 5, Step(3, "replicas are on their way between nodes")),
        (seen(3, paused=True), 5, Step(3, "the balancer is paused: run `quorate resume`")),
        (seen(4, pods=5, nodes=5), 3, Step(4, "q-4 hands its data to other nodes; see its log")),
        (seen(4, pods=5, nodes=5), 4, Step(4, "q-4 hands its data to other nodes; see its log")),
        (seen(4, nodes=5, down=4), 3, Step(4, "q-4 is still leaving the cluster", "q-4")),
        (seen(3, nodes=4, down=3), 3, Step(3, "q-3 is still leaving the cluster", "q-3")),
        (ObservedState("q", 3, 3, 3, None), 4, Step(3, "no node answers")),
    ],
)
def test_a_cluster_changes_by_one_pod_and_only_while_it_is_healthy(
    cluster: ObservedState, wanted: int, step: Step
) -> None:
    assert next_step(cluster, wanted) == step


@pytest.mark.parametrize(
    "cluster",
    [
        seen(4, pods=5, nodes=5, paused=True),
        seen(4, pods=5, nodes=5, down=1),
        seen(4, nodes=5, down=4, paused=True),
        ObservedState("q", 4, 5, 2, None),
    ],
    ids=["paused", "another pod is down", "killed after stopSeconds", "no answer"],
)
def test_a_scale_down_is_undone_even_while_the_cluster_is_unhealthy(cluster: ObservedState) -> None:
    assert next_step(cluster, 5) == next_step(cluster, 7) == Step(5)


@pytest.mark.parametrize(
    ("cluster", "wanted", "step"),
    [
        (ObservedState("q", 1, 1, 0, None, pods_with_data=3), 3, Step(3)),
        (ObservedState("q", 2, 2, 0, None, pods_with_data=5), 7, Step(5)),
        (seen(3, nodes=5, down=4), 5, Step(5)),
        # A scale-down goes on, although a pod restarts.
        (ObservedState("q", 2, 2, 1, None, pods_with_data=3), 1, Step(2, "no node answers")),
        # New pods cannot join without a quorum.
        (ObservedState("q", 3, 3, 0, None, pods_with_data=3), 5, Step(3, "no node answers")),
        # Only the controller gets no answer.
        (ObservedState("q", 3, 3, 3, None, pods_with_data=5), 5, Step(3, "no node answers")),
    ],
)
def test_only_the_wanted_pods_of_members_return_without_a_quorum(
    cluster: ObservedState, wanted: int, step: Step
) -> None:
    assert next_step(cluster, wanted) == step


async def test_the_only_node_does_not_found_a_second_cluster_when_its_volume_is_lost(
    api: FakeKubernetes, tmp_path: Path
) -> None:
    api.put(path_of("apps/v1", "statefulsets", "default", "q"), {"metadata": {}, "spec": {"replicas": 1}})
    config_map(api, "q-founding", "")
    options = Options(data=str(tmp_path / "q"), listen="0.0.0.0:7400", peer="0.0.0.0:7500")
    start = NodeStartup(Api(api.url), "default", PodIdentity("q-0", "{pod}"), options, 1)
    assert (await start.options(None))["cluster"] == {"q-0": "q-0:7500"}
    await start.record()
    with pytest.raises(Failure, match="delete the config map q-founding to begin anew"):
        await start.options(None)


async def test_a_new_node_waits_for_a_busy_api_server(
    api: FakeKubernetes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quorate.ops.kubernetes.founding.PAUSE_S", 0.01)
    api.put(path_of("apps/v1", "statefulsets", "default", "q"), {"metadata": {}, "spec": {"replicas": 3}})
    config_map(api, "q-founding", "")
    refusals = [Refused(429, "TooManyRequests", "busy"), Refused(503, "ServiceUnavailable", "starting")]

    def refuse(method: str, path: str) -> None:
        if refusals:
            raise refusals.pop()

    api.before = refuse
    options = Options(data=str(tmp_path / "q"), listen="0.0.0.0:7400", peer="0.0.0.0:7500")
    start = NodeStartup(Api(api.url), "default", PodIdentity("q-0", "{pod}"), options, 3)
    assert set((await start.options(None))["cluster"]) == {"q-0", "q-1", "q-2"}


def page(port: int, path: str) -> int:
    """The status of a health check."""
    connection = HTTPConnection("127.0.0.1", port, timeout=GUARD_S)
    try:
        connection.request("GET", path)
        return connection.getresponse().status
    finally:
        connection.close()


async def test_a_pod_is_healthy_while_it_restores_a_backup(
    api: FakeKubernetes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    api.put(path_of("apps/v1", "statefulsets", "default", "q"), {"metadata": {}, "spec": {"replicas": 1}})
    config_map(api, "q-founding", "")
    begun, done = threading.Event(), threading.Event()

    def restore(start: NodeStartup, backup: Path, stateful_set: object) -> None:
        begun.set()
        assert done.wait(GUARD_S)

    monkeypatch.setattr(NodeStartup, "_restore", restore)
    with refusing() as address:
        port = int(address.rpartition(":")[2])
    options = Options(
        data=str(tmp_path / "q"), listen="0.0.0.0:7400", peer="0.0.0.0:7500", health=f"0.0.0.0:{port}"
    )
    start = NodeStartup(Api(api.url), "default", PodIdentity("q-0", "{pod}"), options, 1)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(start.options, tmp_path)
        await trio.to_thread.run_sync(begun.wait)
        try:
            assert await trio.to_thread.run_sync(page, port, "/livez") == 200
            assert await trio.to_thread.run_sync(page, port, "/readyz") == 503
        finally:
            done.set()
    listeners = await trio.open_tcp_listeners(port, host="0.0.0.0")  # The node can have the port now.
    await listeners[0].aclose()


_AS_FIRST = "import os; os.getpid = lambda: 1; from quorate.ops.cli.main import main; main()"


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_pod_that_waits_for_the_api_server_can_be_stopped(tmp_path: Path, number: signal.Signals) -> None:
    """In its container it is process 1, for which the system ignores signals without a handler."""
    (tmp_path / "q.toml").write_text('listen = "127.0.0.1:7400"\npeer = "127.0.0.1:7500"\n')
    with refusing() as address:
        pod = subprocess.Popen(
            [
                sys.executable,
                "-P",
                "-c",
                _AS_FIRST,
                "kubernetes",
                "node",
                "--hosts",
                "{pod}",
                "--pod",
                "q-0",
                "--config",
                str(tmp_path / "q.toml"),
                "--data",
                str(tmp_path / "data"),
                "--server",
                f"http://{address}",
            ],
            stderr=subprocess.PIPE,
            text=True,
            env=environment(),
        )
        with pod:
            assert pod.stderr is not None
            assert "cannot be reached" in pod.stderr.readline()
            pod.send_signal(number)
            pod.wait(GUARD_S)
            assert pod.returncode == 128 + number
            assert pod.stderr.read() == ""


@pytest.mark.parametrize(
    ("ipv4", "ipv6", "listen"),
    [
        ("10.0.0.1", "fd00::1", "[::]:7400"),
        ("127.0.0.1", "127.0.0.1", "0.0.0.0:7400"),
        ("127.0.0.1", "fd00::1", "[::]:7400"),
        (None, "fd00::1", "[::]:7400"),
    ],
)
def test_a_pod_listens_where_others_reach_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, ipv4: str | None, ipv6: str, listen: str
) -> None:
    monkeypatch.setattr(kubernetes, "find_own_address", lambda *, ipv6: six if ipv6 else ipv4)
    six = ipv6
    lines = 'listen = "0.0.0.0:7400"', 'peer = "0.0.0.0:7500"', 'admin = "127.0.0.1:7600"'
    (tmp_path / "q.toml").write_text("\n".join(lines))
    options = kubernetes._read_node_options(tmp_path / "q.toml", tmp_path, "")
    assert (options.listen, options.admin) == (listen, "127.0.0.1:7600")


def test_a_damaged_volume_is_reported_with_the_remedy(tmp_path: Path) -> None:
    assert read_volume(tmp_path / "none") == Volume()
    (tmp_path / "store").write_text("{}\n00000000\n")
    with pytest.raises(Failure, match=r"a leader for every group, delete .* otherwise keep the volume"):
        read_volume(tmp_path)


def start_at(api: FakeKubernetes, data: Path) -> NodeStartup:
    options = Options(data=str(data), listen="127.0.0.1:7400", peer="127.0.0.1:7500")
    return NodeStartup(Api(api.url), "default", PodIdentity("q-0", "{pod}"), options, 1)


@pytest.mark.parametrize("left", ["store", "rocks", "admission"])
async def test_a_volume_without_a_first_store_does_not_count_as_empty(
    api: FakeKubernetes, tmp_path: Path, left: str
) -> None:
    (tmp_path / "+2").mkdir()
    (tmp_path / "+2" / left).touch()
    with pytest.raises(Failure, match=r"\+2 may have the last copy"):
        await start_at(api, tmp_path).options(None)


async def test_a_removed_pod_keeps_the_stores_that_were_set_aside(
    api: FakeKubernetes, tmp_path: Path
) -> None:
    directory = StoreDirectory.open(tmp_path, "q-0")
    directory.mark_removed("q-0 was removed from the cluster")
    directory.close()
    for store in ("rocks", "set-aside-1/rocks"):
        (tmp_path / store).mkdir(parents=True)
    with pytest.raises(Failure, match="the API server refuses"):  # It has no stateful set.
        await start_at(api, tmp_path).options(None)
    assert [path.name for path in tmp_path.rglob("*")] == ["set-aside-1", "rocks"]  # noqa: ASYNC240
    StoreDirectory.open(tmp_path, "q-0").close()


@pytest.mark.interpreted
@pytest.mark.parametrize("is_known", [True, False])
async def test_a_disruption_budget_has_an_eviction_policy_where_kubernetes_knows_it(is_known: bool) -> None:
    budgets = []

    class Server:
        async def find(self, path: str) -> Any:
            return cluster if "/clusters/" in path else None

        async def create(self, path: str, wanted: Any) -> None:
            if wanted["kind"] == "PodDisruptionBudget":
                if EVICTION_POLICY in wanted["spec"] and not is_known:
                    raise ApiError(400, "BadRequest", f'unknown field "spec.{EVICTION_POLICY}"')
                budgets.append(wanted["spec"].get(EVICTION_POLICY))

    server: Any = Server()
    metadata = {"name": "shop", "namespace": "prod", "uid": "1"}
    cluster = {"apiVersion": VERSION, "kind": "Cluster", "metadata": metadata, "spec": {}}
    await ClusterReconciler(server, "prod", "quorate", Tls(), lambda _: [])._apply(cluster, 3)
    assert budgets == ["AlwaysAllow" if is_known else None]
