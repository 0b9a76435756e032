"""A journal of format 1 gets today's format without a loss, and without stopping its neighbours."""

import random
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress

import pytest

import quorate.blocking
from quorate.bench.verify.postgres.neighbours import Neighbours
from quorate.bench.verify.postgres.server import OWNER, PASSWORD
from quorate.bench.verify.postgres.writing import Writes, check_cluster
from quorate.primitives.levels import LEVEL
from quorate.shards.storage.database.journal import FORMAT, JournalError, Refused, Report, run_blocking
from tests.compat.former import ON_DATABASE, take_former_release
from tests.fixtures.make_journal import OPTIONS
from tests.helpers.chance import SEED
from tests.helpers.databases import a_cluster, a_server
from tests.helpers.devprocess import free_port
from tests.helpers.devprocess import quorate as command
from tests.helpers.nodeprocess import refused
from tests.helpers.waiting import GUARD_S, wait_until
from tests.postgres.journals import WAITING, Journals, dump_of


@pytest.fixture
def former(server):
    """The journal of the dump of format 1, in the schema ``quorate``."""
    server.sql("DROP SCHEMA IF EXISTS quorate CASCADE")
    server.run("psql", "-Xq", "-v", "ON_ERROR_STOP=1", "-d", server.url, stdin=dump_of(1))
    with Journals(server) as journals:
        journals.created, journals.schema = journals.schema, "quorate"
        yield journals


def definition(server, schema):
    lines = server.run("pg_dump", "--schema-only", "-n", schema, "-d", server.url).splitlines()
    # PostgreSQL 18 names the constraints NOT NULL after the partition.
    return [
        line.replace(schema, "").partition(" CONSTRAINT journal_")[0].partition(" NOT NULL")[0].rstrip(",")
        for line in lines
        if not line.startswith(("\\", "--"))
    ]


def test_a_converted_schema_is_defined_and_owned_as_a_new_one(former, server):
    server.sql(f"CREATE ROLE member LOGIN PASSWORD '{PASSWORD}' IN ROLE {OWNER}")
    assert former.pen(server.url.replace(f"//{OWNER}:", "//member:")).journal.migrate()
    assert definition(server, "quorate") == definition(server, former.created)


@pytest.mark.parametrize("interrupted", [0, 1, 3])
def test_the_conversion_keeps_all_records_from_the_last_whole_copy_on(former, interrupted):
    pen, follower, chance = former.pen(), former.pen(), random.Random(SEED)
    pen.look()
    base = pen.copy()
    for turns in [False, *[True, False] * interrupted]:
        pen.append(chance.randbytes(10_000), turns=turns)
    before = run_blocking(follower.journal.read_since(base))
    assert pen.journal.migrate()
    assert run_blocking(follower.journal.read_since(base)) == before
    state = follower.look()
    assert (state.format, state.is_copy, state.head.seq) == (FORMAT, False, pen.last.seq)
    *_, kept, last = (pen.copy() for _ in range(2))
    assert pen.seqs() == list(range(kept, last + 2))


def test_the_conversion_waits_for_a_dump_and_keeps_the_rights_of_other_roles(former, server):
    server.sql(f"CREATE ROLE reader LOGIN PASSWORD '{PASSWORD}'; GRANT USAGE ON SCHEMA quorate TO reader")
    server.sql("GRANT SELECT, INSERT, UPDATE, DELETE ON quorate.journal, quorate.processes TO reader")
    pen, other = former.pen(), former.pen(server.url.replace(f"//{OWNER}:", "//reader:"))
    with pytest.raises(Refused, match="must own the schema and its tables"):
        other.look()
    for dump in (former.pin, lambda: former.session("pg_dump")):
        with closing(dump()):
            assert not pen.journal.migrate()
            assert pen.look().format == 1
    wait_until(pen.journal.migrate)
    other.look()
    other.append()


def test_an_old_dump_that_is_restored_over_todays_format_is_converted_again(former, server):
    server.run("pg_dump", "-Fc", "-n", "quorate", "-f", "old.dump", "-d", server.url)
    assert former.pen().journal.migrate()
    with pytest.raises(RuntimeError, match="cannot drop schema"):
        server.run("pg_restore", "--clean", "--if-exists", "-d", server.url, "old.dump")
    pen = former.pen()
    assert (pen.look().format, pen.journal.migrate(), pen.look().is_copy) == (1, True, True)


def test_a_report_that_has_waited_for_the_conversion_has_a_size(former):
    pen, waiting, watcher = former.pen(), former.pen(), former.session()
    waiting.look()
    pen.sql("BEGIN")
    assert pen.journal.migrate()
    with ThreadPoolExecutor(1) as pool:
        looked = pool.submit(waiting.look)
        wait_until(lambda: looked.done() or watcher.execute(WAITING).rowcount)
        pen.sql("COMMIT")
        with suppress(JournalError):  # It waits for a second at most.
            assert looked.result().size >= 0


@pytest.mark.cluster
@pytest.mark.long("releases")
def test_an_upgrade_goes_by_the_reports_as_they_are_when_it_is_requested(server, tmp_path):
    code = take_former_release(tmp_path / "former", ON_DATABASE)
    with a_cluster(server.url, tmp_path) as cluster, Journals(server) as journals:
        cluster.launch(0, code=code).wait_until_ready()
        cluster.end(0)
        cluster.start(0)
        journals.schema = cluster.schema
        pen = journals.pen()
        older = Report(pen.id, "p9", "127.0.0.1:1", "standby", "", LEVEL - 1, pen.look().head.cluster, 0, 0)
        with quorate.blocking.connect(cluster.url) as client:
            client.status()
            pen.look(older)
            with pytest.raises(quorate.QuorateError, match="p9 runs a release that does not know level"):
                client.admin("upgrade", LEVEL)
            pen.look(None, [older.id])
            assert client.admin("upgrade", LEVEL)["level"] == LEVEL


@pytest.mark.cluster
@pytest.mark.long("releases")
def test_processes_are_upgraded_one_by_one_under_load_beside_a_subscriber(tmp_path):
    code = take_former_release(tmp_path / "former", ON_DATABASE)
    with (
        a_server(wal_level="logical") as server,
        a_cluster(server.url, tmp_path) as cluster,
        closing(Neighbours(free_port(2))) as neighbours,
    ):
        cluster.launch(0, code=code).wait_until_ready()
        cluster.end(0)
        # Format 1 adds partitions after takeovers, at which the subscriber would stop unless it has them.
        server.sql(f"SET ROLE {OWNER}; SELECT {cluster.schema}.journal_add_part(generate_series(2, 9))")
        neighbours.begin(server, dumps=False)
        for number in range(3):
            cluster.launch(number, code=code).wait_until_ready()
        with (
            Writes(cluster.url, 16, 200_000, 3_000_000).running() as writes,
            quorate.blocking.connect(cluster.url, session_timeout=GUARD_S) as client,
            client.lock("held"),
        ):

            def goes_on_with(number):
                count = writes.count
                wait_until(lambda: writes.check() or writes.count > count + 20)
                assert client.status()["database"].get("journal_format", 1) == number

            for number in (1, 0, 2):
                cluster.end(number)
                cluster.start(number)
                goes_on_with(1)
            cluster.end(2)
            cluster.launch(2, code=code).wait_until_ready()  # The way back is still open.
            assert command("cluster", "upgrade", url=cluster.url).returncode != 0
            cluster.end(2)
            wait_until(lambda: command("cluster", "upgrade", url=cluster.url).returncode == 0)
            cluster.wait_for_log(cluster.active(), f"the journal now has format {FORMAT}")
            goes_on_with(FORMAT)
            assert f"has format {FORMAT}" in refused(cluster.launch(2, code=code))
            del cluster.running[2]
            cluster.end(cluster.active(), signal.SIGKILL)
            goes_on_with(FORMAT)
        cluster.stop()
        cluster.start(0)
        check_cluster(cluster.url, writes.acknowledged)
        assert neighbours.finish()


@pytest.mark.cluster
@pytest.mark.long("scenarios")
def test_status_tells_that_the_conversion_has_failed(former, server, tmp_path):
    server.run(
        "psql", "-Xq", "-d", server.url, "-c", "CREATE VIEW quorate.v AS SELECT seq FROM quorate.journal"
    )
    with a_cluster(server.url, tmp_path, *OPTIONS[2:], schema="quorate") as cluster:
        assert command("recover", *cluster.place, "--lock-wait=0", "--yes").returncode == 0
        cluster.start(0)
        wait_until(lambda: "converting the journal has failed" in command("status", url=cluster.url).stdout)


@pytest.mark.cluster
@pytest.mark.long("releases")
def test_neither_the_upgrade_nor_the_next_status_hides_that_the_journal_is_not_converted(server, tmp_path):
    code = take_former_release(tmp_path / "former", ON_DATABASE)
    with a_cluster(server.url, tmp_path) as cluster:
        cluster.launch(0, code=code).wait_until_ready()
        cluster.end(0)
        server.sql(f"CREATE VIEW {cluster.schema}.v AS SELECT seq FROM {cluster.schema}.journal")
        cluster.start(0)
        assert "convert" not in command("status", url=cluster.url).stdout
        assert "converts the journal" in command("cluster", "upgrade", url=cluster.url).stderr
        assert "convert" in command("status", url=cluster.url).stdout
