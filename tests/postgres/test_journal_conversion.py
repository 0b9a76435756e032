"""A journal of format 1 gets today's format without a loss, and without disturbing its neighbours."""

import random
from contextlib import closing, suppress

import pytest
from structlog.testing import capture_logs

from quorate.bench.verify.postgres.server import OWNER, PASSWORD
from quorate.shards.storage.database.journal import FORMAT, JournalError, OutdatedFormat, Refused
from quorate.shards.storage.migrations.journal import JournalMigration
from tests.helpers.chance import SEED
from tests.helpers.waiting import wait_until
from tests.postgres.journals import CLUSTER, Journals, dump_of, load_dump


@pytest.fixture
def former(server):
    """The journal of the dump of format 1, in the schema ``quorate``."""
    load_dump(server, dump_of(1))
    server.sql("DELETE FROM quorate.processes")
    with Journals(server) as journals:
        journals.created, journals.schema = journals.schema, "quorate"
        yield journals


def converting_pen(journals, url=None):
    pen = journals.pen(url)
    pen.journal.convert = JournalMigration(pen.journal).convert
    return pen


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
    converting_pen(former, server.url.replace(f"//{OWNER}:", "//member:")).look()
    assert definition(server, "quorate") == definition(server, former.created)


@pytest.mark.parametrize("interrupted", [0, 1, 3])
def test_the_conversion_keeps_all_records_from_the_last_whole_copy_on(former, interrupted):
    session, chance = former.session(), random.Random(SEED)
    session.execute(f"SET ROLE {OWNER}")

    def append(*, turns=False, base=None):
        """Appends through the function of format 1, for which ``turns`` begins another partition."""
        [(seq, writer, last_base)] = session.execute(
            "SELECT seq, writer, base FROM quorate.journal ORDER BY seq DESC LIMIT 1"
        )
        values = seq + 1, writer, CLUSTER, base or last_base, chance.randbytes(10_000), turns, writer
        session.execute("SELECT quorate.journal_append(%s, %s, %s, %s, 1, %s, %s, %s, 1)", values)
        return seq + 1

    base = append(turns=True)
    append(base=base)
    for turns in [False, *[True, False] * interrupted]:
        append(turns=turns)
    before = session.execute("SELECT * FROM quorate.journal_since(%s)", [base - 1]).fetchall()
    before = [row for row in before if row[0] >= base]
    pen = converting_pen(former)
    state = pen.look()
    assert (state.is_copy, state.head.seq) == (False, before[-1][0])
    assert [record[:6] for record in pen.records() if record.seq >= base] == before
    *_, kept, last = (pen.copy() for _ in range(2))
    assert pen.seqs() == list(range(kept, last + 2))


def test_the_conversion_waits_for_a_dump_and_keeps_the_rights_of_other_roles(former, server):
    server.sql(f"CREATE ROLE reader LOGIN PASSWORD '{PASSWORD}'; GRANT USAGE ON SCHEMA quorate TO reader")
    server.sql("GRANT SELECT, INSERT, UPDATE, DELETE ON quorate.journal, quorate.processes TO reader")
    pen = converting_pen(former)
    other = converting_pen(former, server.url.replace(f"//{OWNER}:", "//reader:"))
    with pytest.raises(Refused, match="must own the schema and its tables"):
        other.look()
    for dump in (former.pin, lambda: former.session("pg_dump")):
        with closing(dump()):
            with pytest.raises(JournalError, match="while a dump or a transaction uses it"):
                pen.look()
            assert pen.journal.read_format() == 1

    def is_converted():
        with suppress(JournalError):  # The server ends a closed session a little later.
            pen.look()
        return pen.journal.read_format() == FORMAT

    wait_until(is_converted)
    other.look()
    other.append()


def test_an_old_dump_that_is_restored_over_todays_format_is_converted_again(former, server):
    server.run("pg_dump", "-Fc", "-n", "quorate", "-f", "old.dump", "-d", server.url)
    converting_pen(former).look()
    with pytest.raises(RuntimeError, match="cannot drop schema"):
        server.run("pg_restore", "--clean", "--if-exists", "-d", server.url, "old.dump")
    with pytest.raises(OutdatedFormat):
        former.pen().look()
    assert converting_pen(former).look().is_copy


def test_a_conversion_that_fails_changes_nothing_and_succeeds_once_its_advice_is_followed(former, server):
    server.sql("CREATE VIEW quorate.v AS SELECT seq FROM quorate.journal")
    before, pen = definition(server, "quorate"), converting_pen(former)
    with pytest.raises(JournalError, match="a view depends on the table journal: drop it"):
        pen.look()
    assert definition(server, "quorate") == before
    server.sql("DROP VIEW quorate.v")
    pen.look()


def test_subscribers_get_the_statements_that_delete_all_of_format_1(former, server):
    server.sql("CREATE PUBLICATION everything FOR ALL TABLES")
    with capture_logs() as lines:
        converting_pen(former).look()
    server.sql("DROP PUBLICATION everything")
    [warning] = (line["event"] for line in lines if "subscribers" in line["event"])
    load_dump(server, dump_of(1))
    server.sql(f"{warning.split('`')[1]}; DROP SCHEMA quorate")
