"""``quorate check perf --database``: what it says of real servers, and that it leaves nothing in them."""

import contextlib
import json
import signal
import subprocess
import sys
from dataclasses import replace

import pytest

from quorate.bench.verify.postgres.server import OWNER, PASSWORD, url_of
from quorate.ops.cli import app
from quorate.ops.nodes import database_trial
from quorate.ops.nodes.database_fitness import Commits, Database, Receiver, rate_database
from quorate.shards.storage.database.connection import DatabaseConnection
from quorate.shards.storage.database.journal import Record, run_blocking
from quorate.shards.storage.database.postgres import PostgresJournal
from tests.helpers.databases import a_server
from tests.helpers.devprocess import environment, free_port, program
from tests.helpers.waiting import GUARD_S, wait_until

SETTINGS = {
    "server_version": "15.4 (Debian)",
    "fsync": "on",
    "full_page_writes": "on",
    "synchronous_commit": "on",
    "synchronous_standby_names": "a",
    "autovacuum": "on",
    "track_counts": "on",
}
QUICK = Commits(small_ms=[1.0] * 200, large_ms=[10.0] * 32)
GOOD = Database(
    settings=SETTINGS, receivers=[Receiver("a")], round_trips_ms=[0.2] * 9, commits=QUICK, has_schema=True
)
SCRATCH = f"SELECT count(*) FROM pg_namespace WHERE nspname LIKE '{database_trial.SCRATCH_SCHEMA_PREFIX}%'"
LOSSLESS = "lossless failover"


def with_settings(**settings):
    return {"settings": {**SETTINGS, **settings}}


def test_a_good_database_is_fit_without_remarks():
    assert {(one.verdict, one.reason) for one in rate_database(GOOD, 2.0)} == {("fit", "")}


@pytest.mark.parametrize(
    ("measured", "verdicts"),
    [
        ({"round_trips_ms": [30.0]}, {"round trip": "weak"}),
        (with_settings(autovacuum="off"), {"autovacuum": "weak"}),
        ({"commits": replace(QUICK, small_ms=[1.0] * 90 + [30.0] * 10)}, {"commit": "weak"}),
        ({"commits": replace(QUICK, small_ms=[300.0] * 7)}, {"commit": "unfit"}),
        ({"commits": replace(QUICK, small_ms=[1.0] * 200 + [600.0])}, {"longest commit": "weak"}),
        ({"commits": replace(QUICK, large_ms=[10.0] * 31 + [1100.0])}, {"longest commit": "unfit"}),
        ({"commits": replace(QUICK, large_ms=[200.0])}, {"large records": "weak"}),
        (
            {"commits": replace(QUICK, large_ms=[1500.0])},
            {"longest commit": "unfit", "large records": "unfit"},
        ),
        ({"commits": Commits(failure="no space left")}, {"commit": "unfit"}),
        (with_settings(fsync="off"), {"fsync": "unfit"}),
        (with_settings(full_page_writes="off"), {"full_page_writes": "weak"}),
        (with_settings(synchronous_commit="off"), {}),
        (with_settings(synchronous_commit="remote_write"), {"synchronous_commit": "weak", LOSSLESS: "weak"}),
    ],
)
def test_each_weakness_is_named_with_its_reason(measured, verdicts):
    found = [one for one in rate_database(replace(GOOD, **measured), 2.0) if one.verdict != "fit"]
    assert {one.check: one.verdict for one in found} == verdicts
    assert all(one.reason for one in found)


def test_a_longer_takeover_time_allows_longer_commits():
    stalling = replace(GOOD, commits=replace(QUICK, small_ms=[1.0] * 200 + [1500.0]))
    assert {one.verdict for one in rate_database(stalling, 10.0)} == {"fit"}


@pytest.mark.parametrize(
    ("setting", "receivers", "replication"),
    [
        ("", [], "no replica"),
        ("", ["pg_basebackup", Receiver("cdc", is_logical=True)], "no replica"),
        ("", ["a"], "asynchronous to a"),
        ("*", ["a"], "synchronous to a"),
        ("A, b", ["a"], "synchronous to a"),
        ("first", ["first"], "synchronous to first"),
        ('FIRST 2 ("db-1", "x, y")', ["DB-1", "x, y"], "synchronous to DB-1, x, y"),
        ("2(a,b)", ["a", "b"], "synchronous to a, b"),
        ("a, b", ["a", "b"], "partly asynchronous to a, b"),
        ("a", ["a", "a"], "partly asynchronous to a, a"),
        ("a", ["a", "b"], "partly asynchronous to a, b"),
        ("ANY 1 (*)", ["a", "b"], "partly asynchronous to a, b"),
        ("*", ["a", Receiver("cdc", is_logical=True)], "partly asynchronous to a"),
        ("pg_receivewal", ["a", "pg_receivewal"], "asynchronous to a"),
        ("any 2 (a, b)", ["a", "c"], "1 of 2 synchronous replicas connected"),
    ],
)
def test_lossless_is_justified_only_if_every_replica_confirms_every_commit(setting, receivers, replication):
    rows = [Receiver(one) if isinstance(one, str) else one for one in receivers]
    measured = replace(GOOD, receivers=rows, **with_settings(synchronous_standby_names=setting))
    found = {one.check: one.found for one in rate_database(measured, 2.0)}
    assert found["replication"] == replication
    assert found[LOSSLESS].startswith("justified") == replication.startswith("synchronous")


@pytest.mark.parametrize(
    ("flags", "reason"),
    [
        (["--takeover", "3s"], "--takeover needs --database"),
        (["--database", "URL", "."], "leave them out with --database"),
        (["--database", "URL", "--groups", "2"], "leave them out with --database"),
        (["--database", "URL", "--takeover", "200ms"], "expected at least 1s"),
        (["--database", ""], "--database is empty"),
        (["--database", "mysql://app:s3cret@127.0.0.1/app"], "expected postgresql://"),
        (["URL"], "name a database with --database URL"),
    ],
)
def test_options_that_do_not_fit_are_refused(flags, reason, capsys):
    url = "postgresql://app:s3cret@127.0.0.1:1/app"
    assert app.run(["check", "perf", *(url if one == "URL" else one for one in flags)]) == 2
    said = capsys.readouterr().err
    assert reason in said
    assert "s3cret" not in said


def test_a_check_of_the_computer_loads_no_driver(tmp_path):
    text = (
        "import sys; from quorate.ops.cli.app import run; from quorate.ops.nodes import fitness\n"
        "fitness._SYNC_TEST_S = fitness._PAUSE_TEST_S = 0.01; run(['check', 'perf'])\n"
        "print([name for name in sys.modules if 'psycopg' in name])"
    )
    done = subprocess.run(
        program(text),
        capture_output=True,
        text=True,
        timeout=GUARD_S,
        check=True,
        cwd=tmp_path,
        env=environment(QUORATE_DATABASE="postgresql://127.0.0.1:1/app"),
    )
    assert "disk sync" in done.stdout
    assert done.stdout.endswith("[]\n")


# --- Real servers -----------------------------------------------------------------------------------------


@pytest.fixture
def check(capsys, monkeypatch):
    """Runs a short check. Returns its findings by name."""
    for name in ("_ROUND_TRIPS_S", "_SMALL_S", "_LARGE_S"):
        monkeypatch.setattr(database_trial, name, 0.02)
    monkeypatch.setattr(database_trial, "_STATEMENT_TIMEOUT_S", GUARD_S)

    def run(url):
        code = app.run(["check", "perf", "--database", url, "-w", "json"])
        out, err = capsys.readouterr()
        assert PASSWORD not in out + err
        assert out, err
        result = json.loads(out)
        assert code == (0 if result["fit"] else 1)
        assert result["fit"] == all(one["verdict"] != "unfit" for one in result["findings"])
        return {one["check"]: one for one in result["findings"]}

    return run


def error_of(url, capsys):
    assert app.run(["check", "perf", "--database", url]) == 1
    out, err = capsys.readouterr()
    assert (out, len(err.splitlines())) == ("", 1)
    assert PASSWORD not in err
    return err


def wait_for(server, names):
    """Sets ``synchronous_standby_names``, and waits until new sessions have it."""
    server.sql(f"ALTER SYSTEM SET synchronous_standby_names = '{names}'; SELECT pg_reload_conf()")
    wait_until(lambda: server.sql("SHOW synchronous_standby_names") == names)


@pytest.mark.cluster
def test_a_check_measures_commits_and_leaves_the_clusters_schema_alone(server, check):
    with contextlib.closing(DatabaseConnection(server.url, GUARD_S)) as connection:
        run_blocking(PostgresJournal(connection, "quorate").create(Record(1, bytes(16), bytes(16), 1, 1)))
    state = "SELECT nspname FROM pg_namespace ORDER BY 1; TABLE quorate.journal; TABLE quorate.processes"
    before = server.sql(state)
    found = check(server.url)
    assert server.sql(state) == before
    assert list(found) == [one.check for one in rate_database(GOOD, 2.0)]
    assert found["version"]["found"] == "PostgreSQL " + server.sql("SHOW server_version").split()[0]
    assert found["fsync"]["verdict"] == "unfit", "the servers of tests do not sync"
    assert (found["replication"]["found"], found[LOSSLESS]["found"]) == ("no replica", "not justified")


@pytest.mark.cluster
def test_a_role_that_may_not_create_a_schema_is_told_so(server, check):
    server.sql(f"CREATE ROLE guest LOGIN PASSWORD '{PASSWORD}'; REVOKE CREATE ON SCHEMA public FROM PUBLIC")
    url = server.url.replace(f"//{OWNER}:", "//guest:")
    assert check(url)["commit"]["verdict"] == "unfit"
    server.sql("CREATE SCHEMA lent AUTHORIZATION guest")
    found = check(url)
    assert (found["commit"]["found"], found["commit"]["verdict"]) == ("not measured", "weak")
    assert found["replication"]["found"] == "no replica"
    assert server.sql("SELECT count(*) FROM pg_class WHERE relnamespace = 'lent'::regnamespace") == "0"


@pytest.mark.cluster
def test_a_check_writes_no_table_that_subscribers_would_get(server, check):
    server.sql("CREATE PUBLICATION everything FOR ALL TABLES")
    try:
        assert "would stop its subscribers" in check(server.url)["commit"]["reason"]
    finally:
        server.sql("DROP PUBLICATION everything")


@pytest.mark.cluster
def test_replication_that_the_role_cannot_see_is_not_taken_for_none(server, check):
    server.sql("REVOKE SELECT ON pg_stat_replication FROM PUBLIC")
    try:
        assert check(server.url)["replication"]["found"].startswith("cannot be seen")
    finally:
        server.sql("GRANT SELECT ON pg_stat_replication TO PUBLIC")


@pytest.mark.cluster
def test_a_wrong_password_and_an_unreachable_server_are_errors_of_one_line(server, capsys):
    said = error_of(server.url.replace(PASSWORD, "wr0ng-one"), capsys)
    assert "password authentication failed" in said
    assert "wr0ng-one" not in said
    assert "Connection refused" in error_of(url_of(free_port(1)), capsys)


@pytest.mark.cluster
@pytest.mark.long("faults")
def test_asynchronous_replicas_are_told_from_synchronous_ones(check, capsys):
    with a_server() as primary, a_server(primary, cluster_name="one") as replica:
        streaming = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'"
        wait_until(lambda: primary.sql(streaming) == "1")
        found = check(primary.url)
        assert found["replication"]["found"] == "asynchronous to one"
        assert "can lose acknowledged writes" in found["replication"]["reason"]
        assert found[LOSSLESS]["found"] == "not justified"
        for url in (replica.url, f"{replica.url}?target_session_attrs=any"):
            assert "read-only" in error_of(url, capsys)

        wait_for(primary, "ANY 1 (One, two)")
        found = check(url_of(replica.port, primary.port))
        assert found["replication"]["found"] == "synchronous to one"
        assert found[LOSSLESS]["found"] == "justified if failovers promote only one"

        with a_server(primary, cluster_name="two"):
            wait_until(lambda: primary.sql(streaming) == "2")
            found = check(primary.url)
        assert found["replication"]["found"] == "partly asynchronous to one, two"
        assert found[LOSSLESS]["found"] == "not justified"
        assert primary.sql(SCRATCH) == "0"


@pytest.mark.cluster
@pytest.mark.long("faults")
@pytest.mark.parametrize("lost_at", ["create", "append"])
def test_a_commit_that_waits_for_a_missing_replica_leaves_no_schema(lost_at, check, monkeypatch):
    monkeypatch.setattr(database_trial, "_STATEMENT_TIMEOUT_S", 3.0)
    real = getattr(PostgresJournal, lost_at)

    def without_replica(*arguments):
        wait_for(primary, "gone")
        primary.sql("CHECKPOINT")  # Commits wait only once the checkpointer has read the setting.
        return real(*arguments)

    with a_server() as primary:
        monkeypatch.setattr(PostgresJournal, lost_at, without_replica)
        found = check(primary.url)["commit"]
        assert (found["found"], found["verdict"]) == ("failed", "unfit")
        assert "no answer within" in found["reason"]
        assert primary.sql(SCRATCH) == "0"
        assert primary.sql("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'") == "0"


@pytest.mark.cluster
@pytest.mark.long("faults")
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_an_interrupted_check_drops_its_schema(server, number):
    text = (
        "import signal, sys; from quorate.ops.cli.app import run\n"
        "from quorate.ops.nodes import database_trial as trial\n"
        f"signal.signal({int(number)}, signal.SIG_DFL); trial._SMALL_S = {GUARD_S}\n"
        "trial._SMALL_BYTES, trial._SMALL_MAX = 1, 1_000_000\n"
        f"sys.exit(run(['check', 'perf', '--database', '{server.url}']))"
    )
    with subprocess.Popen([sys.executable, "-c", text], env=environment(), stdout=subprocess.PIPE) as process:
        wait_until(lambda: server.sql(SCRATCH) == "1")
        process.send_signal(number)
        assert process.communicate(timeout=GUARD_S)[0] == b""
    assert process.returncode == 130
    assert server.sql(SCRATCH) == "0"
