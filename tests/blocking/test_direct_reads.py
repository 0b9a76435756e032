"""Reads in the calling thread keep every promise of reads through the session."""

from __future__ import annotations

import json
import random
import signal
import socket
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from itertools import count

import pytest
import trio

import quorate.blocking
from quorate.bench.harness.nodes.cluster import NAMES
from quorate.ops.nodes.issuing import create_ca, create_client, create_node
from quorate.primitives.errors import ClientClosed, OutcomeUnknown, PermissionDenied
from quorate.router.blocking import client_thread, direct, read_connection
from quorate.router.wire.connection import CAPABILITIES
from tests.blocking.client_programs import finish, start
from tests.blocking.direct_reads import MANY, directly, port, run
from tests.helpers.checker_story import UNKNOWN, Story
from tests.helpers.nodeprocess import a_cluster
from tests.helpers.steady import steady_cluster
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster


@pytest.fixture(autouse=True)
def patience(monkeypatch):
    """A busy host must not send the reads through the session."""
    monkeypatch.setattr(direct, "DIRECT_READ_SECONDS", 1.0)


def warm(client, name):
    value = client.value(name)
    value.set(0)
    assert directly(client, value.get) == 0
    return value


@pytest.mark.parametrize("has_inbox", [client_thread.has_inbox, lambda: False], ids=["here", "without epoll"])
def test_both_ways_give_the_same_results(node, monkeypatch, has_inbox) -> None:
    monkeypatch.setattr(client_thread, "has_inbox", has_inbox)
    with node.blocking_client(namespace="both-ways") as client:
        table, value, counter, log = client.map("m"), client.value("v"), client.counter("c"), client.log("l")
        table.put("k", b"x" * 100_000)
        value.set([1])
        counter.add(3)
        calls = [(read, key) for read in (table.get, table.entry, table.contains) for key in ("k", "absent")]
        for read, *given in [*calls, (value.get,), (value.entry,), (counter.get,), (log.get, log.append(1))]:
            assert directly(client, partial(read, *given)) == client.submit(read, *given).result(GUARD_S)


def test_a_read_follows_a_name_that_another_client_has_recreated(node, client) -> None:
    value = warm(client, "direct recreated")
    with node.blocking_client() as other:
        other.value(value.name).delete()
        other.value(value.name).set(1)
    assert value.get() == directly(client, value.get) == 1


def test_a_read_overtakes_no_submitted_write(client) -> None:
    value = warm(client, "direct futures")
    for number in range(1, 6):
        future = client.submit(value.set, number)
        assert (value.get(), future.done()) == (number, True)
        directly(client, value.get)


def test_reads_go_through_the_session_while_a_watch_is_open(client) -> None:
    value = warm(client, "direct watched")
    with value.watch() as events:
        before = port(client).answered_count
        value.set(1)
        assert {value.get() for _ in range(MANY)} == {next(events).value} == {1}
        assert port(client).answered_count == before
    assert directly(client, value.get) == 1


def test_a_connection_that_the_node_does_not_know_as_spare_is_closed(client, monkeypatch) -> None:
    monkeypatch.setattr(
        read_connection, "_CAPABILITIES", CAPABILITIES
    )  # The node then answers like an older one.
    value = client.value("direct older")
    value.set(1)
    assert {value.get() for _ in range(MANY)} == {1}
    wait_until(lambda: not port(client)._dialling)
    assert (port(client).answered_count, port(client)._connections, len(port(client)._redials)) == (0, {}, 1)


def test_a_slow_greeting_delays_no_read_and_its_connection_is_kept(client, monkeypatch) -> None:
    dial, may_open, dials = read_connection.ReadConnection.open, threading.Event(), []

    async def slow_open(self, *arguments):
        dials.append(threading.current_thread().name)
        await trio.to_thread.run_sync(may_open.wait, GUARD_S)
        return await dial(self, *arguments)

    monkeypatch.setattr(read_connection.ReadConnection, "open", slow_open)
    value = client.value("direct distant")
    value.set(1)
    assert {value.get() for _ in range(MANY)} == {1}
    may_open.set()
    assert directly(client, value.get) == 1
    assert dials == ["quorate client"]


def test_a_node_that_always_answers_too_late_is_dialled_ever_more_rarely(client, monkeypatch) -> None:
    monkeypatch.setattr(direct, "DIRECT_READ_SECONDS", 0)
    value = client.value("direct too far")
    value.set(1)
    wait_until(lambda: value.get() and any(pause >= 2 for _, pause in port(client)._redials.values()))
    assert not port(client).answered_count


def test_a_connection_that_is_reset_sends_the_read_through_the_session(client) -> None:
    value = warm(client, "direct reset")
    (connection,) = port(client)._connections.values()
    connection._socket.shutdown(socket.SHUT_RDWR)
    assert value.get() == directly(client, value.get) == 0


def test_without_the_gil_no_read_is_direct(node, monkeypatch) -> None:
    monkeypatch.setattr(sys, "_is_gil_enabled", lambda: False, raising=False)
    with node.blocking_client() as client:
        assert (client.value("direct absent").get(), port(client)) == (None, None)


def test_closing_ends_a_reading_thread_and_its_connection(client) -> None:
    value = warm(client, "direct closed")
    with ThreadPoolExecutor(1) as pool:
        reading = pool.submit(lambda: any(value.get() for _ in count()))
        try:
            wait_until(lambda: port(client).answered_count > 10)
        finally:
            client.close()
        assert isinstance(reading.exception(GUARD_S), ClientClosed)
    assert not port(client)._connections


@pytest.mark.parametrize("error", [KeyboardInterrupt(), TimeoutError(), BrokenPipeError(32, "")], ids=repr)
def test_a_handlers_error_reaches_the_program_and_leaves_no_old_answer(node, client, monkeypatch, error):
    value, wait, waiting = (
        warm(client, "direct interrupted"),
        read_connection.ReadConnection._wait_readable,
        threading.Event(),
    )

    def handler(*_):
        raise error

    def interrupted_wait(self, until):
        if not waiting.is_set():
            waiting.set()
            signal.raise_signal(signal.SIGUSR1)
        wait(self, until)

    monkeypatch.setattr(read_connection.ReadConnection, "_wait_readable", interrupted_wait)
    previous = signal.signal(signal.SIGUSR1, handler)
    try:
        with pytest.raises(type(error)) as raised:
            value.get()
    finally:
        signal.signal(signal.SIGUSR1, previous)
    assert raised.value is error
    value.set(1)
    assert directly(client, value.get) == 1


READ_ON = """
def read_on(name, reads):
    value = client.value(name)
    value.set(name)
    direct = client._sessions.thread._direct
    goal = direct.answered_count + reads
    while direct.answered_count < goal:
        assert value.get() == name
"""


def test_ctrl_c_ends_a_loop_of_reads(node) -> None:
    program = """
for name in "abc":
    read_on(f"before {name}", 10)
    try:
        interrupt_soon()
        read_on(f"during {name}", 1 << 60)
    except KeyboardInterrupt:
        print(name, end="")
"""
    assert finish(start(node, READ_ON + program)) == "abc"


def test_a_process_that_forks_during_reads_shares_no_connection(node) -> None:
    program = """
read_on("parent", 10)
inherited = client._sessions.thread._direct
connections = set(inherited._driver.peers)
reader = threading.Thread(target=read_on, args=("parent", 500))
reader.start()
if not (child := os.fork()):
    read_on("child", 200)
    os._exit(len(inherited._connections))
reader.join()
print(os.waitpid(child, 0)[1])
read_on("parent", 10)
print(connections == set(inherited._driver.peers))
"""
    assert finish(start(node, READ_ON + program)).split() == ["0", "True"]


def test_a_revoked_token_reads_no_more(tmp_path) -> None:
    root, own = tmp_path / "root", tmp_path / "own"
    with steady_cluster(1) as cluster:
        run(cluster, "user", "set", "root", "admin")
        _, id = (run(cluster, "token", "create", "root", "--file", file) for file in (root, own))
        run(cluster, "access", "on", "--token-file", root)
        with quorate.blocking.connect(cluster.url, token=own) as client:
            value = warm(client, "v")
            run(cluster, "token", "revoke", id, "--token-file", root)
            with pytest.raises(PermissionDenied):
                value.get(timeout=GUARD_S)


def test_reads_use_the_sessions_certificate(tmp_path) -> None:
    certs = tmp_path / "certs"
    create_ca(certs, 1)
    create_client(certs, "root", 1)
    with a_cluster(tmp_path, groups=2) as cluster:
        for name in NAMES:
            create_node(certs, name, (), 1)
            files = [f"--tls-cert={certs}/{name}.crt", f"--tls-key={certs}/{name}.key"]
            cluster.start(name, more=[*files, f"--tls-ca={certs}/ca.crt"])
        cluster.wait_until_ready(*NAMES)
        tls = quorate.Tls(certs / "ca.crt", certs / "root.crt", certs / "root.key")
        with quorate.blocking.connect(cluster.url(), tls=tls) as client:
            value = warm(client, "v")
            value.set(b"x" * 100_000)
            assert directly(client, value.get) == b"x" * 100_000


@pytest.mark.long("faults")
def test_histories_are_linearizable_through_failovers_partitions_and_slot_moves(monkeypatch) -> None:
    monkeypatch.setattr(direct, "WARMUP_READS", 0)  # So reads stay direct in the middle of each fault.
    story, recording, over, numbers = Story("map"), threading.Lock(), threading.Event(), count()

    def work(client, seed):
        """Client 0 writes. The others only read, so that no write tells them of a new leader."""
        table, chance, process = client.map("x"), random.Random(seed), f"p{next(numbers)}"
        while not over.wait(0.001 if seed else 0.03):  # Bounds the history.
            key = chance.choice("abcd")
            op, *given = ("get", key) if seed else ("put", key, f"v{next(numbers)}")
            level = "sequential" if seed and chance.random() < 0.1 else None
            options = {"read": quorate.SEQUENTIAL} if level else {}
            with recording:
                story.begin(process, op, *given, read=level, session=f"s{seed}")
            try:
                result = getattr(table, op)(*given, timeout=GUARD_S, **options)
            except OutcomeUnknown:
                result = UNKNOWN
            with recording:
                story.end(process, result)
            if result is UNKNOWN:
                process = f"p{next(numbers)}"

    def read_on():
        for client, goal in [(client, port(client).answered_count + 50) for client in clients[1:]]:
            wait_until(lambda: port(client).answered_count > goal or any(one.done() for one in workers))  # noqa: B023

    with steady_cluster(3, groups=3) as cluster, ExitStack() as stack:
        clients = [stack.enter_context(cluster.blocking_client(session_timeout=GUARD_S)) for _ in range(4)]
        for client in clients:
            story.call("first", "put", "a", "v", gives=client.map("x").put("a", "v"))
        pool = stack.enter_context(ThreadPoolExecutor(len(clients)))
        stack.callback(over.set)
        workers = [pool.submit(work, client, seed) for seed, client in enumerate(clients)]
        read_on()
        for fault in ("cut_off", "freeze", "kill"):
            for node in cluster.nodes:  # So every leader meets every fault.
                getattr(node, fault)()
                read_on()
                cluster.heal().wait()
                read_on()
        for key in "abc":
            (place,) = json.loads(run(cluster, "locate", "x", key, "-w", "json"))
            other = min(set(clients[0].shard_map().owners) - {place["group"]})
            run(cluster, "slot", "move", place["slot"], other)
            read_on()
        over.set()
        for worker in workers:
            worker.result()
        assert sum(port(client).answered_count for client in clients) > 3000
    assert story.reason() == ""
