"""Data moves between Raft and a database, and a database that has lost writes hands out no old tokens."""

import signal
import time

import pytest

import quorate.blocking
import quorate.testing
from quorate.bench.harness.nodes.process import NodeProcess
from quorate.bench.verify.postgres.server import OWNER
from quorate.bench.verify.workloads.machine import Tally
from quorate.ops.backups import databases
from quorate.ops.cli.exits import Failure
from tests.helpers.databases import a_cluster, a_server
from tests.helpers.devprocess import quorate as command
from tests.helpers.lock_wait import on_sleep
from tests.helpers.waiting import GUARD_S, wait_until
from tests.postgres.restored_databases import DiskSnapshot, done, next_token

pytestmark = pytest.mark.cluster
RECOVER = "run `quorate recover --database URL --database-schema "


@pytest.mark.long("scenarios")
def test_a_cluster_moves_from_raft_into_a_database_and_back(cluster, tmp_path):
    entries = {f"key {number}": bytes([number]) * 300_000 for number in range(12)}
    with quorate.testing.cluster(1) as raft, quorate.blocking.connect(raft.url) as client:
        for key, value in entries.items():
            client.map("large").put(key, value)
        first = next_token(client)
        done("snapshot", "save", str(tmp_path / "raft"), url=raft.url)
    done("snapshot", "restore", "--lock-wait=0", str(tmp_path / "raft"), *cluster.place)
    again = command("snapshot", "restore", str(tmp_path / "raft"), *cluster.place)
    assert (again.returncode, "has cluster" in again.stderr) == (1, True)

    cluster.start(0)
    with quorate.blocking.connect(cluster.url) as client:
        assert dict(client.map("large").items()) == entries
        second = next_token(client)
        client.map("large").put("more", 1)
        done("snapshot", "save", str(tmp_path / "database"), url=cluster.url)
    cluster.stop()

    done(
        "snapshot",
        "restore",
        "--lock-wait=0",
        str(tmp_path / "database"),
        str(tmp_path / "n1"),
        "--name",
        "n1",
    )
    flags = ["--name", "n1", "--data", str(tmp_path / "n1"), "--listen", cluster.addresses[0]]
    node = NodeProcess(flags, tmp_path / "log")
    try:
        node.wait_until_ready()
        with quorate.blocking.connect(cluster.url) as client:
            assert dict(client.map("large").items()) == {**entries, "more": 1}
            assert first < second < next_token(client)
    finally:
        node.end()


def test_a_restored_dump_serves_only_after_recover_and_then_with_higher_tokens(cluster, server):
    cluster.start(0)
    with quorate.blocking.connect(cluster.url) as client:
        client.map("users").put("early", 1)
        dump = server.run("pg_dump", *server.as_superuser, "-n", cluster.schema, "app")
        client.map("users").put("late", 1)
        token = max(next_token(client) for _ in range(5))
        refusal = command("recover", *cluster.place, "--yes")
        assert (refusal.returncode, "a process is active" in refusal.stderr) == (1, True)
        cluster.stop()
        server.sql(f"DROP SCHEMA {cluster.schema} CASCADE;\n{dump}")

        cluster.launch(1, "--database-failover", "lossless")
        cluster.wait_for_log(1, "restored from a dump")
        assert command("recover", *cluster.place, stdin="no\n").returncode == 1
        assert not cluster.running[1].last_line().startswith("ready:")
        done("recover", *cluster.place, "--lock-wait=0", stdin="yes\n")
        assert dict(client.map("users").items()) == {"early": 1}
        assert next_token(client) > token


@pytest.mark.long("faults")
def test_a_process_of_a_recovered_copy_does_not_stop_the_original(cluster, server, tmp_path):
    cache, staging = ("--data", str(tmp_path / "staging")), f"{cluster.schema}_staging"
    cluster.start(0)
    done("counter", "add", "visits", "1", url=cluster.url)
    dump = server.run("pg_dump", *server.as_superuser, "-n", cluster.schema, "app")
    server.sql(dump.replace(cluster.schema, staging))
    databases.recover(server.url, staging, lambda: True, lock_wait_s=0)
    (tmp_path / "copy").mkdir()
    with a_cluster(server.url, tmp_path / "copy", schema=staging) as copy:
        copy.start(1, *cache)
        copy.end(1)

    stray = cluster.launch(1, *cache)
    cluster.wait_for_log(1, "belongs to its recovered copy")
    assert stray.process.wait(GUARD_S) == 1
    cluster.end(1)
    assert server.sql(f"SELECT name FROM {cluster.schema}.processes") == "p0"
    assert "no longer active" not in cluster.running[0].said()

    # Beside a silent journal, the same cache may be the witness of a restore.
    cluster.end(0)
    cluster.launch(1, *cache)
    cluster.wait_for_log(1, "p1 belongs to a copy of this database")
    cluster.end(1)
    cluster.launch(0)
    cluster.wait_for_log(0, "delete its rows from the table `processes`")
    server.sql(f"DELETE FROM {cluster.schema}.processes WHERE name = 'p1'")
    cluster.wait_for_log(0, "this process is active")


@pytest.mark.long("faults")
def test_a_recovery_that_another_one_overtakes_says_so(cluster, server):
    def recover(is_confirmed):
        return databases.recover(server.url, cluster.schema, is_confirmed, lock_wait_s=0)

    cluster.start(0)
    done("counter", "add", "visits", "1", url=cluster.url)
    cluster.stop()
    with pytest.raises(Failure, match="another `quorate recover`"):
        recover(lambda: recover(lambda: True))


@pytest.mark.long("scenarios")
def test_the_advice_to_delete_a_cluster_spares_the_other_tables_of_its_schema(cluster, server, tmp_path):
    cluster.start(0)
    done("snapshot", "save", str(tmp_path / "backup"), url=cluster.url)
    cluster.stop()
    server.sql(f"CREATE TABLE {cluster.schema}.orders AS SELECT 1")
    refusal = command("snapshot", "restore", str(tmp_path / "backup"), *cluster.place)
    server.sql(refusal.stderr.rpartition("delete it with ")[2])
    done("snapshot", "restore", "--lock-wait=0", str(tmp_path / "backup"), *cluster.place)
    assert server.sql(f"TABLE {cluster.schema}.orders") == "1"


@pytest.mark.long("faults")
def test_no_process_serves_while_a_backup_is_read_or_old_locks_last(cluster, server, tmp_path, monkeypatch):
    backup, waits, fill = tmp_path / "backup", [], databases.fill_store
    with quorate.testing.cluster(1) as raft, quorate.blocking.connect(raft.url, session_timeout=70) as client:
        client.lock("nightly").acquire()
        client.map("users").put("saved", 1)
        done("snapshot", "save", str(backup), url=raft.url)

    def fill_beside_a_process(*arguments, **options):
        cluster.launch(0)
        cluster.wait_for_log(0, "is under way")
        return fill(*arguments, **options)

    def sleep(seconds):
        waits.append(seconds)
        assert server.sql(f"SELECT timeline FROM {cluster.schema}.journal ORDER BY seq DESC LIMIT 1") == "0"

    monkeypatch.setattr(databases, "fill_store", fill_beside_a_process)
    on_sleep(monkeypatch, sleep)
    databases.restore(backup, server.url, cluster.schema, None, lock_wait_s=None)
    with quorate.blocking.connect(cluster.url, session_timeout=80) as client:
        assert client.map("users").get("saved") == 1
        client.lock("nightly").acquire()
        cluster.end(0, signal.SIGKILL)
    databases.recover(server.url, cluster.schema, lambda: True, lock_wait_s=None)
    assert waits == [70, 80]


@pytest.mark.long("faults")
def test_restore_and_recover_work_on_a_server_that_closes_idle_connections(
    cluster, server, tmp_path, monkeypatch
):
    sleep = time.sleep

    def pause(seconds=0):
        server.sql(f"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '{OWNER}'")
        sleep(databases.IDLE_S)
        return True

    cluster.start(0)
    done("counter", "add", "visits", "1", url=cluster.url)
    done("snapshot", "save", str(tmp_path / "backup"), url=cluster.url)
    cluster.stop()
    on_sleep(monkeypatch, pause)
    databases.restore(tmp_path / "backup", server.url, f"{cluster.schema}_copy", None, lock_wait_s=None)
    assert databases.recover(server.url, cluster.schema, pause, lock_wait_s=None)


@pytest.mark.long("faults")
def test_an_interrupted_recovery_lets_no_process_serve(cluster, server):
    cluster.start(0)
    with quorate.blocking.connect(cluster.url) as client:
        token = next_token(client)
    cluster.stop()
    server.sql(
        "CREATE FUNCTION public.fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'no space'; END $$;"
        f"CREATE TRIGGER at_the_end BEFORE INSERT ON {cluster.schema}.journal FOR EACH ROW "
        "WHEN (NEW.timeline > 0) EXECUTE FUNCTION public.fail()"
    )
    assert "no space" in command("recover", *cluster.place, "--lock-wait=0", "--yes").stderr
    server.sql("DROP FUNCTION public.fail CASCADE")
    cluster.launch(0, "--database-failover", "lossless")
    cluster.wait_for_log(0, "run it again")
    done("recover", *cluster.place, "--lock-wait=0", "--yes")
    with quorate.blocking.connect(cluster.url) as client:
        assert next_token(client) > token


@pytest.mark.long("faults")
def test_recover_applies_the_last_calls_of_a_users_machine(cluster):
    machine = "--machine", Tally.__module__
    cluster.start(0, *machine)
    with quorate.blocking.connect(cluster.url) as client:
        client.machine("tally", kind=Tally).call("add", 3)
        cluster.end(0, signal.SIGKILL)  # Usually before the state is written.
        without = command("recover", *cluster.place, "--lock-wait=0", "--yes")
        assert without.returncode == 0 or "again, with the nodes' --machine" in without.stderr
        done("recover", *cluster.place, *machine, "--lock-wait=0", "--yes")
        cluster.start(0, *machine)
    with quorate.blocking.connect(cluster.url) as client:
        assert client.machine("tally", kind=Tally).call("add", 4) == 7


@pytest.mark.long("faults")
@pytest.mark.parametrize("witness", ["client", "standby", "cache", "late cache"])
def test_a_client_or_process_that_has_seen_more_than_a_disk_snapshot_says_so(witness, tmp_path):
    cache = "--data", str(tmp_path / "cache")
    with a_server() as server, a_cluster(server.url, tmp_path) as cluster:
        cluster.start(0, *cache)
        with quorate.blocking.connect(cluster.url, session_timeout=GUARD_S) as client:
            next_token(client)
            cluster.end(0)
            snapshot = DiskSnapshot(server)
            cluster.start(0, *cache)
            token = max(next_token(client) for _ in range(5))
            if witness == "standby":
                cluster.start(1)
                cluster.running[1].process.send_signal(signal.SIGSTOP)
            cluster.end(0)
            if witness != "client":
                client.close()
            snapshot.restore()

            if witness == "client":
                cluster.start(1)
                cluster.wait_for_log(1, RECOVER)
                wait_until(lambda: RECOVER in "".join(client.failures.values()))
                with quorate.blocking.connect(cluster.url) as other:
                    assert RECOVER in other.status()["database"]["lost_writes"]
                cluster.end(1)
            elif witness == "late cache":
                cluster.start(2)
                cluster.launch(0, *cache)
                cluster.wait_for_log(2, "no longer active: the database has lost records that p0 has seen")
            else:
                number = 1 if witness == "standby" else 0
                if witness == "standby":
                    cluster.running[1].process.send_signal(signal.SIGCONT)
                else:
                    cluster.launch(0, *cache)
                cluster.wait_for_log(number, RECOVER)
                cluster.end(number)
                cluster.launch(2)  # It knows nothing itself.
                cluster.wait_for_log(2, f"lost records that p{number} has seen")
        done("recover", *cluster.place, "--lock-wait=0", "--yes")
        if not cluster.running:
            cluster.start(2)
        with quorate.blocking.connect(cluster.url) as client:
            assert next_token(client) > token


@pytest.mark.long("faults")
def test_tokens_keep_rising_after_a_restore_that_nothing_shows(tmp_path):
    def highest_token(count):
        cluster.start(0)
        with quorate.blocking.connect(cluster.url) as client:
            token = max(next_token(client) for _ in range(count))
        cluster.stop()
        return token

    with a_server() as server, a_cluster(server.url, tmp_path) as cluster:
        highest_token(1)
        snapshot = DiskSnapshot(server)
        lost_token = highest_token(5)
        snapshot.restore()
        assert highest_token(1) > lost_token


@pytest.mark.long("faults")
def test_a_dump_that_is_restored_twice_repeats_no_id(cluster, server):
    def next_id():
        cluster.start(0)
        with quorate.blocking.connect(cluster.url) as client:
            found = client.id_generator("orders").next()
        cluster.stop()
        return found

    ids = [next_id()]
    dump = server.run("pg_dump", *server.as_superuser, "-n", cluster.schema, "app")
    for _ in range(2):
        server.sql(f"DROP SCHEMA {cluster.schema} CASCADE;\n{dump}")
        done("recover", *cluster.place, "--lock-wait=0", "--yes")
        ids.append(next_id())
    assert ids[0] < ids[1] < ids[2]


@pytest.mark.long("faults")
def test_a_gap_in_the_journal_is_named_and_its_advice_saves_the_data(cluster, server, tmp_path):
    cluster.start(0)
    with quorate.blocking.connect(cluster.url) as client:
        client.counter("visits").add(3)
    journal = f"{cluster.schema}.journal"
    server.sql(f"DELETE FROM {journal} WHERE seq = (SELECT max(seq) - 1 FROM {journal})")
    cluster.launch(1)
    cluster.wait_for_log(1, "keep it running, run `quorate snapshot save`")
    done("snapshot", "save", str(tmp_path / "backup"), url=cluster.url)
    cluster.stop()
    refused = command("recover", *cluster.place, "--yes")
    assert refused.returncode == 1
    assert "the database is damaged" in refused.stderr
    with a_cluster(server.url, tmp_path) as other:
        done("snapshot", "restore", str(tmp_path / "backup"), *other.place, "--lock-wait=0")
        other.start(0)
        with quorate.blocking.connect(other.url) as client:
            assert client.counter("visits").get() == 3


@pytest.mark.long("faults")
def test_a_recovery_revokes_short_leases(cluster):
    cluster.start(0)
    with quorate.blocking.connect(cluster.url) as client:
        client.etcd().put("leader", "a", lease=client.etcd().grant(300))
    cluster.stop()
    done("recover", *cluster.place, "--lock-wait=0", "--yes")
    cluster.start(0)
    with quorate.blocking.connect(cluster.url) as client:
        assert client.etcd().get("leader") is None
