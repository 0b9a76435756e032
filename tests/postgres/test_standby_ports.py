"""A standby passes clients on to the active process, and keeps them waiting for a takeover."""

import signal
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from functools import partial

import pytest

import quorate.blocking
from quorate.bench.verify.postgres.relay import Relay
from quorate.bench.verify.postgres.server import url_of
from quorate.bench.verify.workloads.machine import Tally
from quorate.ops.cli import app
from quorate.router.wire.connection import encode_hello
from quorate.router.wire.frames import FrameKind
from tests.helpers.databases import a_cluster, a_server
from tests.helpers.devprocess import free_port
from tests.helpers.waiting import GUARD_S, wait_until
from tests.languages.api import Api
from tests.postgres.etcd_requests import KEY, etcd

pytestmark = pytest.mark.cluster
slow = pytest.mark.long("faults")


def dial(address):
    """A connection, or None if the port refuses."""
    host, port = address.split(":")
    try:
        return socket.create_connection((host, int(port)), GUARD_S)
    except ConnectionRefusedError:
        return None


def listens(address):
    connection = dial(address)
    if connection is not None:
        connection.close()
    return connection is not None


@contextmanager
def through(cluster, number):
    """A client that is given one address, and has connected to it."""
    wait_until(lambda: listens(cluster.addresses[number]))
    with quorate.blocking.connect(f"quorate://{cluster.addresses[number]}") as client:
        client.status()
        yield client


def test_each_port_of_a_standby_leads_to_the_active_process_and_serves_after_its_death(cluster):
    port, large = free_port(4), bytes(range(250)) * 4000
    for number in range(2):
        ports = "--etcd", f"127.0.0.1:{port + number}", "--grpc", f"127.0.0.1:{port + 2 + number}"
        cluster.start(number, *ports)
    wait_until(lambda: all(listens(f"127.0.0.1:{one}") for one in (port + 1, port + 3)))
    with through(cluster, 1) as client:
        assert client.status()["database"]["name"] == "p0"
        client.value("large").set(large)
        assert client.value("large").get() == large
    etcd(port + 1, "kv/put", {"key": KEY, "value": KEY})
    with Api(f"127.0.0.1:{port + 3}", "").open() as api:
        api.call("Map.Put", "users", key=b"ak", value=b"\x01")

    def members(port=port):
        return {one["name"]: one["clientURLs"] for one in etcd(port, "cluster/member/list", {})["members"]}

    wait_until(lambda: members() == {f"p{one}": [f"http://127.0.0.1:{port + one}"] for one in range(2)})

    cluster.end(0, signal.SIGKILL)
    with ThreadPoolExecutor() as pool, Api(f"127.0.0.1:{port + 3}", "").open() as api:  # One try each.
        ranged = pool.submit(etcd, port + 1, "kv/range", {"key": KEY})
        listed = pool.submit(members, port + 1)
        assert api.call("Map.Get", "users", key=b"ak") == b"\x01"
        assert ranged.result()["kvs"][0]["value"] == KEY
        assert listed.result()["p1"] == [f"http://127.0.0.1:{port + 1}"]


@slow
def test_a_client_behind_a_standby_counts_for_its_own_address_and_displaces_silent_ones(cluster):
    for number in range(2):
        cluster.start(number, "--clients-per-address", "1")
    wait_until(lambda: listens(cluster.addresses[1]))

    def answer(connection):
        connection.sendall(encode_hello("test"))
        return connection.recv(4096)

    host, port = cluster.addresses[1].split(":")
    connect = partial(socket.create_connection, (host, int(port)), GUARD_S)
    with connect(("127.0.0.8", 0)) as other, connect(("127.0.0.9", 0)) as silent:
        assert answer(other)[4] == FrameKind.WELCOME
        with connect(("127.0.0.9", 0)) as user:
            assert b"closes the oldest" in silent.recv(4096)
            assert answer(user)[4] == FrameKind.WELCOME
            with connect(("127.0.0.9", 0)) as surplus:
                assert b"127.0.0.9 already has 1 connections" in surplus.recv(4096)


@slow
def test_a_command_that_starts_during_a_takeover_waits_for_it(cluster):
    cluster.start(0)
    cluster.start(1)
    wait_until(lambda: listens(cluster.addresses[1]))
    cluster.end(0, signal.SIGKILL)
    assert app.run(["counter", "add", "visits", "1", "--url", cluster.url]) == 0


@slow
def test_both_standbys_end_their_connections_to_a_frozen_process(cluster):
    for number in range(3):
        cluster.start(number)
    for number in (1, 2):
        with through(cluster, number):  # From now on it passes connections on.
            pass
    frozen = cluster.running[0].process
    frozen.send_signal(signal.SIGSTOP)
    with closing(dial(cluster.addresses[1])) as first, closing(dial(cluster.addresses[2])) as second:
        assert first.recv(1) == second.recv(1) == b""
    active = cluster.active(besides=0)
    with through(cluster, 3 - active) as client:
        assert client.status()["database"]["name"] == f"p{active}"


@slow
def test_a_standby_that_cannot_reach_the_active_process_says_so_and_lets_nobody_wait_for_good(cluster):
    cluster.start(0, "--advertise", f"127.0.0.1:{free_port(1)}")
    cluster.start(1)
    wait_until(lambda: listens(cluster.addresses[1]))
    with closing(dial(cluster.addresses[1])) as connection:
        assert connection.recv(1) == b""
    cluster.wait_for_log(1, "cannot pass connections on")


@slow
def test_a_standby_without_its_database_refuses_new_clients_until_it_has_it_again(cluster, server):
    cluster.start(0)
    with closing(Relay(server.port)) as relay:
        cluster.start(1, database=url_of(relay.port))
        wait_until(lambda: listens(cluster.addresses[1]))
        with through(cluster, 1) as passed:
            relay.hold()
            wait_until(lambda: not listens(cluster.addresses[1]))
            assert passed.counter("passed").add(1) == 1
        relay.heal()
        with through(cluster, 1) as client:
            assert client.counter("visits").add(1) == 1


@slow
@pytest.mark.parametrize(
    ("hosts", "reason"),
    [
        (["127.0.0.1", "127.0.0.2"], None),
        (["127.0.0.1"], "its certificate does not name 127.0.0.2"),
        (None, "only one of the two uses TLS"),
        (["127.0.0.1", "127.0.0.2"], "--allow-plaintext"),
        (["127.0.0.1", "127.0.0.2"], "--allow-token-only"),
    ],
)
def test_with_tls_a_standby_passes_on_only_those_who_can_trust_the_active_process(
    cluster, tmp_path, hosts, reason
):
    def issue(*words):
        assert app.run(["cert", *words, "--dir", str(tmp_path)]) == 0
        return [str(tmp_path / name) for name in ("ca.crt", f"{words[-1]}.crt", f"{words[-1]}.key")]

    def flags(name, *named):
        files = issue("node", *(f"--host={host}" for host in named), name)
        return [f"--tls-{kind}={file}" for kind, file in zip(("ca", "cert", "key"), files, strict=True)]

    issue("ca")
    own = cluster.addresses[1]
    allows = [reason] if reason and reason.startswith("--") else []
    cluster.start(0, *(flags("first", *hosts) if hosts else ()), *allows)
    cluster.start(1, *flags("second", "127.0.0.2"), "--advertise", own.replace(".1:", ".2:"))
    if reason is not None:
        cluster.wait_for_log(1, reason)
        assert not listens(own)
        return
    wait_until(lambda: listens(own))
    with quorate.blocking.connect(f"quorates://{own}", tls=quorate.Tls(*issue("client", "root"))) as client:
        assert client.status()["database"]["name"] == "p0"


@slow
def test_a_standby_that_lacks_a_machine_says_so_and_does_not_call_itself_one(cluster):
    cluster.start(0, "--machine", Tally.__module__)
    lacking = cluster.launch(1)
    cluster.wait_for_log(1, "start it with --machine")
    assert not lacking.last_line().startswith("standby:")
    cluster.start(2, "--machine", Tally.__module__)


@slow
def test_a_process_on_a_copy_of_the_database_keeps_its_clients_from_the_original(tmp_path):
    for name in ("original", "copy"):
        (tmp_path / name).mkdir()
    with a_server() as primary, a_cluster(primary.url, tmp_path / "original") as original:
        original.start(0)
        with a_server(primary) as replica, a_cluster(replica.url, tmp_path / "copy") as copy:
            replica.promote()
            copy.start(1, "--database-failover", "lossless")
            with through(copy, 1) as client:
                assert client.status()["database"]["name"] == "p1"


@slow
def test_a_login_that_takes_too_long_names_the_remedy(tmp_path):
    with a_server() as server, closing(Relay(server.port)) as relay:
        relay.hold()
        with a_cluster(url_of(relay.port), tmp_path) as cluster:
            cluster.launch(0)
            cluster.wait_for_log(0, "raise connect_timeout")
