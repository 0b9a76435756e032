"""The journal of an older release is migrated once its processes have stopped. Release 1.3 need not stop."""

import lzma
import signal
import subprocess
import sys
from contextlib import closing

import pytest

import quorate.blocking
from quorate.bench.verify.postgres.neighbours import Neighbours
from quorate.bench.verify.postgres.writing import Writes, check_cluster
from quorate.primitives.levels import LEVEL, LEVEL_MIN
from quorate.shards.storage.database.journal import FORMAT, Report
from tests.compat.former import ON_DATABASE, VERSIONS, take_former_release
from tests.fixtures import make_journal_of_1_2 as recorded
from tests.helpers.databases import a_cluster, a_server
from tests.helpers.devprocess import environment, free_port
from tests.helpers.devprocess import quorate as command
from tests.helpers.waiting import GUARD_S, wait_until
from tests.postgres.journals import Journals, dump_of, load_dump

pytestmark = [pytest.mark.cluster, pytest.mark.slow]
OLDER = pytest.mark.parametrize("release", [VERSIONS["1.2"], ON_DATABASE], ids=["1.2", "format 1"])
MISSING_CLASS = "version 1 of the machine Visits"
ADDING = """
import os, sys, quorate.blocking
with quorate.blocking.connect(sys.argv[1]) as client:
    for _ in range(50):
        client.counter("counter").add(1)
    os.kill(int(sys.argv[2]), int(sys.argv[3]))
    os._exit(0)
"""


def add_fifty(cluster, code, then):
    """Adds with the client of an older release. The active process gets the signal ``then`` right after the
    last answer, so its rows lack the last additions."""
    pid = cluster.running[cluster.active()].process.pid
    program = [sys.executable, "-P", "-c", ADDING, cluster.url, str(pid), str(int(then))]
    subprocess.run(program, env=environment(PYTHONPATH=str(code)), check=True, timeout=GUARD_S)


def read_counter(cluster):
    with quorate.blocking.connect(cluster.url) as client:
        return client.counter("counter").get()


def read_level(cluster):
    with quorate.blocking.connect(cluster.url) as client:
        return client.admin("cluster")["level"]


def last_words(cluster, number):
    """The last line of a process that exits by itself with code 1."""
    process = cluster.running[number]
    assert process.process.wait(GUARD_S) == 1, process.said()
    cluster.end(number, signal.SIGKILL)
    return process.last_words()


def describe_journal(server, schema):
    """The journal's format, and how many writers it has had."""
    return server.sql(f"SELECT {schema}.journal_format(), count(DISTINCT writer) FROM {schema}.journal")


@pytest.fixture
def killed(server, tmp_path, monkeypatch):
    """A cluster whose process of release 1.2 was killed. All writes are in the tails of its logs."""
    load_dump(server, lzma.decompress(recorded.DUMP.read_bytes()).decode(), as_original=True)
    server.sql("DELETE FROM quorate.processes")  # Spares the wait for that process.
    monkeypatch.chdir(recorded.DUMP.parents[2])
    with a_cluster(server.url, tmp_path, schema="quorate") as cluster:
        yield cluster


@pytest.mark.long("releases", but_first=True)
@OLDER
def test_a_process_refuses_until_all_older_ones_have_stopped_and_then_loses_nothing(
    server, cluster, tmp_path, release
):
    code = take_former_release(tmp_path / "former", release)
    for number in (0, 1):
        cluster.launch(number, code=code).wait_until_ready()
    before = describe_journal(server, cluster.schema)
    cluster.launch(2)
    assert "older processes still run (p0, p1): save a backup, stop them all" in last_words(cluster, 2)
    assert describe_journal(server, cluster.schema) == before
    assert server.sql(f"SELECT count(*) FROM {cluster.schema}.processes") == "2"

    cluster.end(1)
    add_fifty(cluster, code, signal.SIGKILL)
    cluster.end(0, signal.SIGKILL)
    for process in [cluster.launch(number) for number in (0, 1)]:
        process.wait_until_ready()
    assert (read_counter(cluster), read_level(cluster)) == (50, LEVEL_MIN)
    cluster.end(cluster.active(), signal.SIGKILL)
    assert read_counter(cluster) == 50
    cluster.launch(2, code=code)
    assert "use the release of Quorate that wrote it, or a later one" in last_words(cluster, 2)


@pytest.mark.parametrize("level", [LEVEL_MIN - 1, LEVEL_MIN])
def test_an_older_standby_alone_prevents_the_migration(server, killed, level):
    before = describe_journal(server, "quorate")
    with Journals(server) as journals:
        journals.schema = "quorate"
        pen = journals.pen()
        standby = Report(pen.id, "p9", "127.0.0.1:1", "standby", "", level, pen.look().head.cluster, 0, 0)
        pen.look(standby)
        process = killed.launch(0, "--machine", recorded.MODULE).process
        wait_until(lambda: pen.look(standby) and process.poll() is not None)
    assert "older processes still run (p9)" in last_words(killed, 0)
    assert describe_journal(server, "quorate") == before


@pytest.mark.long("releases")
@OLDER
def test_an_older_process_that_was_frozen_during_the_migration_exits(cluster, tmp_path, release):
    code = take_former_release(tmp_path / "former", release)
    frozen = cluster.launch(0, code=code)
    frozen.wait_until_ready()
    add_fifty(cluster, code, signal.SIGSTOP)
    cluster.start(1)
    with quorate.blocking.connect(f"quorate://{cluster.addresses[1]}") as client:
        assert client.counter("counter").add(1) == 51
        frozen.process.send_signal(signal.SIGCONT)
        assert "use the release of Quorate that wrote it, or a later one" in last_words(cluster, 0)
        assert client.counter("counter").add(1) == 52


def test_a_missing_class_stops_the_migration_before_it_writes(server, killed):
    before = describe_journal(server, "quorate")
    killed.launch(0)
    assert MISSING_CLASS in last_words(killed, 0)
    assert describe_journal(server, "quorate") == before
    killed.start(0, "--machine", recorded.MODULE)
    recorded.check(killed.url)


def test_a_recovery_replays_the_tails_and_can_be_repeated_with_a_missing_class(killed):
    recover = "recover", *killed.place, "--lock-wait=0", "--yes"
    failed = command(*recover)
    assert (failed.returncode, MISSING_CLASS in failed.stderr) == (1, True)
    recovered = command(*recover, "--machine", recorded.MODULE)
    assert recovered.returncode == 0, recovered.stderr
    killed.start(0, "--machine", recorded.MODULE)
    recorded.check(killed.url)


def interrupt_migration(server, cluster, records):
    """Starts a process, of which the database accepts only some records. Returns the last one's number."""
    last = int(server.sql("SELECT max(seq) FROM quorate.journal")) + records
    server.sql(f"ALTER TABLE quorate.journal ADD CONSTRAINT no_more CHECK (seq <= {last})")
    cluster.launch(0, "--machine", recorded.MODULE)
    cluster.wait_for_log(0, "no_more")
    return last


@pytest.mark.parametrize("records", [0, 2], ids=["at the takeover", "within the message"])
def test_a_migration_that_meets_an_error_of_the_database_reaches_the_journal_whole(server, killed, records):
    interrupt_migration(server, killed, records)
    server.sql("ALTER TABLE quorate.journal DROP CONSTRAINT no_more")
    recorded.check(killed.url)
    killed.end(0)
    killed.start(0, "--machine", recorded.MODULE)
    recorded.check(killed.url)


@pytest.mark.long("releases", but_first=True)
@pytest.mark.parametrize("records", [2, 0, 1, 3, 4])
def test_a_migration_that_is_killed_after_some_records_is_repeated(server, killed, tmp_path, records):
    last = interrupt_migration(server, killed, records)
    killed.end(0, signal.SIGKILL)
    server.sql("ALTER TABLE quorate.journal DROP CONSTRAINT no_more")
    if records == 2:  # The takeover, and the first part of the message. The older release still serves.
        assert server.sql(f"SELECT get_byte(body, 0) FROM quorate.journal WHERE seq = {last}") == "1"
        code = take_former_release(tmp_path / "former", VERSIONS["1.2"])
        killed.launch(0, "--machine", recorded.MODULE, code=code).wait_until_ready()
        killed.end(0, signal.SIGKILL)
    killed.start(0, "--machine", recorded.MODULE)
    recorded.check(killed.url)


def test_offline_commands_leave_format_1_alone_unless_a_recovery_is_confirmed(server, cluster, tmp_path):
    backup = str(tmp_path / "backup")
    cluster.start(0)
    assert command("snapshot", "save", backup, url=cluster.url).returncode == 0
    load_dump(server, dump_of(1))
    assert command("recover", "--database", server.url, stdin="no\n").returncode != 0
    restore = "snapshot", "restore", backup, "--database", server.url, "--lock-wait=0"
    refusal = command(*restore).stderr
    assert "has a cluster of an older release already" in refusal
    assert server.sql("SELECT quorate.journal_format()") == "1"
    server.sql(refusal.partition("delete it with ")[2])
    assert command(*restore).returncode == 0


@pytest.mark.long("releases")
def test_an_upgrade_goes_by_the_reports_as_they_are_when_it_is_requested(server, cluster, tmp_path):
    cluster.launch(0, code=take_former_release(tmp_path / "1.3", VERSIONS["1.3"])).wait_until_ready()
    cluster.end(0)
    cluster.start(0)
    with Journals(server) as journals, quorate.blocking.connect(cluster.url) as client:
        journals.schema = cluster.schema
        pen = journals.pen()
        older = Report(pen.id, "p9", "127.0.0.1:1", "standby", "", LEVEL - 1, pen.look().head.cluster, 0, 0)
        client.status()
        pen.look(older)
        with pytest.raises(quorate.QuorateError, match="p9 runs a release that does not know level"):
            client.admin("upgrade", LEVEL)
        pen.look(None, [older.id])
        assert client.admin("upgrade", LEVEL)["level"] == LEVEL


@pytest.mark.long("releases")
def test_format_1_at_level_16_is_converted_once_release_1_3_has_stopped(server, cluster, tmp_path):
    first = take_former_release(tmp_path / "first", ON_DATABASE)
    code = take_former_release(tmp_path / "1.3", VERSIONS["1.3"])
    cluster.launch(0, code=first).wait_until_ready()
    cluster.end(0)
    # The view keeps release 1.3 from converting the journal.
    server.sql(f"CREATE VIEW {cluster.schema}.v AS SELECT seq FROM {cluster.schema}.journal")
    cluster.launch(0, code=code).wait_until_ready()
    assert command("cluster", "upgrade", url=cluster.url, code=code).stdout == "level 16\n"
    cluster.launch(1)
    assert "has format 1, and older processes still run (p0)" in last_words(cluster, 1)
    add_fifty(cluster, code, signal.SIGKILL)
    cluster.end(0, signal.SIGKILL)
    cluster.launch(1)
    cluster.wait_for_log(1, "a view depends on the table journal: drop it")
    server.sql(f"DROP VIEW {cluster.schema}.v")
    cluster.wait_for_log(1, f"the journal now has format {FORMAT}")
    assert read_counter(cluster) == 50


@pytest.mark.long("releases")
def test_release_1_3_is_upgraded_and_rolled_back_under_load_beside_a_subscriber(tmp_path):
    first, code = (take_former_release(tmp_path / name, VERSIONS[name]) for name in ("1.2", "1.3"))
    with (
        a_server(wal_level="logical") as server,
        a_cluster(server.url, tmp_path) as cluster,
        closing(Neighbours(free_port(2))) as neighbours,
    ):
        cluster.launch(0, code=first).wait_until_ready()  # Leaves entries of level 15 in the logs.
        add_fifty(cluster, first, signal.SIGTERM)
        cluster.end(0)
        neighbours.begin(server, dumps=False)
        for number in range(3):
            cluster.launch(number, code=code).wait_until_ready()
        assert command("cluster", "upgrade", url=cluster.url, code=code).stdout == "level 16\n"
        with (
            Writes(cluster.url, 16, 200_000, 3_000_000).running() as writes,
            quorate.blocking.connect(cluster.url, session_timeout=GUARD_S) as client,
            client.lock("held"),
        ):

            def goes_on():
                count = writes.count
                wait_until(lambda: writes.check() or writes.count > count + 20)

            def restart(number, **release):
                cluster.end(number)
                cluster.launch(number, **release).wait_until_ready()
                goes_on()

            active = cluster.active()
            standbys = sorted({0, 1, 2} - {active})
            for number in (*standbys, active):
                restart(number)
            active = cluster.active()
            standbys = sorted({0, 1, 2} - {active})
            for number in standbys:  # The way back is still open.
                restart(number, code=code)
            refusal = command("cluster", "upgrade", url=cluster.url)
            assert (refusal.returncode, f"does not know level {LEVEL}" in refusal.stderr) == (1, True)
            cluster.end(active)
            goes_on()
            cluster.start(active)
            for number in standbys:
                restart(number)
            assert command("cluster", "upgrade", url=cluster.url).stdout == f"level {LEVEL}\n"
            goes_on()
            standby = min({0, 1, 2} - {cluster.active()})
            cluster.end(standby)
            cluster.launch(standby, code=code)
            assert f"the cluster has level {LEVEL}" in last_words(cluster, standby)
            cluster.end(cluster.active(), signal.SIGKILL)
            goes_on()
        cluster.stop()
        cluster.start(0)
        check_cluster(cluster.url, writes.acknowledged)
        assert read_counter(cluster) == 50
        assert neighbours.finish()
