"""Wherever psql can write, a process reaches the primary and commits."""

import signal
import socket
import subprocess
import threading
from contextlib import closing

import pytest

import quorate.blocking
from quorate.bench.verify.postgres import pooler
from quorate.bench.verify.postgres.relay import Relay
from quorate.bench.verify.postgres.server import OWNER, PASSWORD, unprivileged_options, url_of
from quorate.shards.storage.database.connection import DatabaseConnection
from quorate.shards.storage.database.journal import JournalError, Refused
from tests.helpers.databases import a_cluster, a_server
from tests.helpers.devprocess import free_port
from tests.helpers.waiting import GUARD_S, wait_until
from tests.postgres.journals import Journals

pytestmark = pytest.mark.long("faults")
FOR_EVER = f"?connect_timeout={10 * GUARD_S:.0f}"
"""With this limit, and that of :func:`connect`, a test hangs if it waits for a silent host."""


def connect(url):
    return closing(DatabaseConnection(url, 10 * GUARD_S))


def port_of(connection):
    return int(connection.run(b"SHOW port")[0][0])


@pytest.fixture
def pair():
    with a_server() as primary, a_server(primary) as replica:
        yield primary, replica


@pytest.mark.parametrize("hosts", ["both", "a floating address"])
def test_a_statement_at_a_silent_host_ends_once_its_successor_answers(pair, hosts):
    primary, replica = pair
    with closing(Relay(primary.port)) as relay:
        url = url_of(relay.port, replica.port) if hosts == "both" else url_of(relay.port)
        with connect(url + FOR_EVER) as connection:
            assert port_of(connection) == primary.port
            replica.promote()
            if hosts == "both":
                relay.hold()
            else:
                relay.lose_answers(then_end=False)
                relay.target = replica.port
            with pytest.raises(JournalError, match="a new primary answers"):
                port_of(connection)
            assert port_of(connection) == replica.port


def test_a_former_primary_is_avoided_even_while_its_successor_is_slow_or_down(pair):
    former, present = pair
    present.promote()
    with closing(Relay(present.port)) as relay, connect(url_of(former.port, relay.port)) as connection:
        relay.hold()
        threading.Timer(1, relay.heal).start()  # The length of the fault.
        assert port_of(connection) == present.port
        relay.drop()
        with pytest.raises(JournalError):
            port_of(connection)
        with pytest.raises(JournalError, match=r"may be a previous primary.*then restart this process"):
            port_of(connection)
        relay.heal()
        assert port_of(connection) == present.port


def test_of_two_primaries_on_one_timeline_the_last_one_used_is_chosen(pair):
    first, former = pair
    with a_server(first) as present, closing(Relay(former.port)) as relay:
        former.promote()
        present.promote()
        relay.drop()
        with connect(url_of(relay.port, present.port)) as connection:
            assert port_of(connection) == present.port
            relay.heal()
            with pytest.raises(JournalError):
                connection.run(b"SELECT pg_terminate_backend(pg_backend_pid())")
            assert port_of(connection) == present.port


@pytest.mark.parametrize("order", [1, -1])
def test_the_addresses_of_one_name_are_compared_by_timeline(pair, monkeypatch, order):
    former, present = pair
    present.promote()
    present.stop()
    with (present.data / "pg_hba.conf").open("a") as rules:
        rules.write("host all all 127.0.0.0/8 scram-sha-256\n")
    present.port, present.settings["listen_addresses"] = former.port, "127.0.0.2"
    present.start()
    both = [*socket.getaddrinfo("127.0.0.1", None), *socket.getaddrinfo("127.0.0.2", None)][::order]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: both)
    with connect(former.url.replace("127.0.0.1", "db")) as connection:
        assert connection.run(b"SHOW listen_addresses") == [[b"127.0.0.2"]]


def test_a_silent_address_does_not_count_once_its_name_has_moved(server, monkeypatch):
    monkeypatch.setattr("quorate.shards.storage.database.primary.CONNECT_TIMEOUT_S", 10 * GUARD_S)
    answers = [socket.getaddrinfo(one, None) for one in ("127.0.0.2", "127.0.0.1")]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: answers.pop(0) if answers[1:] else answers[0])
    url = server.url.replace("127.0.0.1", "db") + FOR_EVER
    with socket.create_server(("127.0.0.2", server.port)), connect(url) as connection:
        assert port_of(connection) == server.port


def test_a_slow_statement_goes_on_while_its_server_has_no_successor(pair):
    with connect(url_of(*(one.port for one in pair))) as connection:
        assert connection.run(b"SELECT 1 FROM pg_sleep(2)") == [[b"1"]]


@pytest.mark.cluster
def test_a_process_that_starts_during_a_failover_waits_for_its_end(pair, tmp_path):
    primary, replica = pair
    primary.stop(signal.SIGQUIT)
    with a_cluster(url_of(primary.port, replica.port), tmp_path) as cluster:
        process = cluster.launch(0)
        cluster.wait_for_log(0, "it is read-only")
        replica.promote()
        assert process.wait_until_ready().startswith("ready:")


def test_a_name_for_a_replica_and_a_host_that_is_down_is_no_final_refusal(pair, monkeypatch):
    resolve = socket.getaddrinfo
    both = [*resolve("127.0.0.1", None), *resolve("127.0.0.2", None)]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: both)
    with connect(pair[1].url.replace("127.0.0.1", "db")) as connection, pytest.raises(JournalError) as failed:
        port_of(connection)
    assert not isinstance(failed.value, Refused)


@pytest.mark.parametrize(
    ("right", "wrong"),
    [
        (f"/{OWNER}:", "/nobody:"),
        (f":{PASSWORD}@", "@"),
        ("?", "x?"),
        ("?", "?sslmode=always"),
        ("?", "?options=-c%20colour%3Dred"),
        ("?", "?service=none"),
        ("?", "?sslmode=require"),
    ],
)
def test_what_only_an_operator_can_mend_is_a_final_refusal(server, right, wrong):
    with connect(f"{server.url}?".replace(right, wrong)) as connection, pytest.raises(Refused):
        port_of(connection)


def test_a_wrong_password_is_refused_even_if_another_host_is_down(server):
    url = url_of(free_port(1), server.port).replace(PASSWORD, "wr0ng")
    with connect(url) as connection, pytest.raises(Refused, match="check the password"):
        port_of(connection)


def test_the_hosts_of_a_service_file_are_searched_too(pair, tmp_path, monkeypatch):
    primary, replica = pair
    (tmp_path / "services").write_text(
        f"[shop]\nhost=localhost,localhost\nport={replica.port},{primary.port}\n"
        f"user={OWNER}\npassword={PASSWORD}\n"
    )
    monkeypatch.setenv("PGSERVICEFILE", str(tmp_path / "services"))
    with connect("service=shop") as connection:
        assert port_of(connection) == primary.port


@pytest.mark.skipif(pooler.program() is None, reason=pooler.MISSING)
def test_behind_pgbouncer_the_server_itself_says_whether_it_accepts_writes(pair):
    _, replica = pair
    with closing(pooler.Pooler(replica, free_port(1))) as bouncer:
        with connect(f"{url_of(bouncer.port)}?target_session_attrs=read-write") as connection:
            with pytest.raises(Refused, match="read-only"):
                port_of(connection)
            replica.promote()
            assert port_of(connection) == replica.port
        replica.stop()
        bouncer.close()
        bouncer.start()
        for _ in range(2):  # pgbouncer first waits for its server, and then remembers that it is away.
            with connect(url_of(bouncer.port)) as connection, pytest.raises(JournalError) as failed:
                port_of(connection)
            assert not isinstance(failed.value, Refused), "a process would not wait for the server"


def test_commits_count_while_the_server_warns_of_a_wraparound(tmp_path):
    with a_server(autovacuum="off", wal_level="logical") as server:
        server.sql("SELECT pg_create_logical_replication_slot('forgotten', 'pgoutput')", database="postgres")
        server.stop()
        xid = 2**31 - (8 << 20)
        server.run("pg_resetwal", "-x", str(xid), "-u", "400", str(server.data))
        page = f"of={server.data}/pg_xact/{xid >> 20:04X}"
        subprocess.run(
            ["dd", "if=/dev/zero", page, "bs=256k", "count=1"], check=True, **unprivileged_options()
        )
        server.start()
        with Journals(server) as journals:
            warned = server.said().count("must be vacuumed")
            assert journals.pen().append() == 2
            assert server.said().count("must be vacuumed") > warned


@pytest.mark.cluster
def test_a_standby_serves_after_the_active_process_and_its_database_fall_silent_together(pair, tmp_path):
    primary, replica = pair
    with closing(Relay(primary.port)) as relay:
        url = url_of(relay.port, replica.port) + FOR_EVER
        with a_cluster(url, tmp_path, "--database-failover", "lossless") as cluster:
            cluster.start(0)
            cluster.start(1)
            with quorate.blocking.connect(cluster.url, session_timeout=GUARD_S) as client, client.lock("a"):
                cluster.end(0, signal.SIGKILL)
                relay.hold()
                written = primary.sql("SELECT pg_current_wal_flush_lsn()")
                wait_until(lambda: replica.sql(f"SELECT pg_last_wal_receive_lsn() >= '{written}'") == "t")
                replica.promote()
                assert client.counter("visits").add(1) == 1
