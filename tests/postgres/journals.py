"""A journal in PostgreSQL as one writer uses it, and other sessions beside it."""

import contextlib
import lzma
import os
from pathlib import Path

import psycopg

from quorate.shards.storage.database.connection import DatabaseConnection
from quorate.shards.storage.database.journal import Record, run_blocking
from quorate.shards.storage.database.postgres import PostgresJournal
from tests.helpers.databases import new_schema
from tests.helpers.waiting import GUARD_S

WAITING = "SELECT FROM pg_locks WHERE NOT granted"
FIXTURES = Path(__file__).parents[1] / "fixtures"
CLUSTER = b"c" * 16
FOUNDER = b"f" * 16


class Pen:
    """A writer with a connection of its own. It appends behind the last record that it knows."""

    def __init__(self, journal):
        self.journal = journal
        self.id = os.urandom(16)
        self.last = Record(1, FOUNDER, CLUSTER, 1, 1)

    def look(self, *arguments):
        state = run_blocking(self.journal.look(*arguments))
        self.last = state.head
        return state

    def append(self, body=b"x", *, base=None):
        record = Record(self.last.seq + 1, self.id, CLUSTER, base or self.last.base, 1, body)
        run_blocking(self.journal.append(record, self.last.writer, 1))
        self.last = record
        return record.seq

    def copy(self):
        """Appends a whole copy of two records, and returns the number of the first."""
        began = self.append()
        self.append(base=began)
        return began

    def records(self):
        return run_blocking(self.journal.read_since(0))

    def seqs(self):
        return [record.seq for record in self.records()]

    def sql(self, statement):
        return self.journal.connection.run(statement.encode())


class Journals(contextlib.ExitStack):
    """A new journal with one record. Leaving it closes all connections."""

    def __init__(self, server):
        super().__init__()
        self.server = server
        self.schema = new_schema()
        founder = self.pen()
        run_blocking(founder.journal.create(founder.last._replace(body=b"first")))
        founder.journal.connection.disconnect()

    def pen(self, url=None, patience_s=GUARD_S):
        connection = self.enter_context(
            contextlib.closing(DatabaseConnection(url or self.server.url, patience_s))
        )
        return Pen(PostgresJournal(connection, self.schema))

    def session(self, name="test"):
        """A connection of the superuser."""
        place = {"host": "127.0.0.1", "port": self.server.port, "user": "postgres", "dbname": "app"}
        connection = psycopg.connect(**place, application_name=name, autocommit=True)
        return self.enter_context(contextlib.closing(connection))

    def pin(self):
        """Takes the locks that ``pg_dump`` takes, until ``ROLLBACK`` on the session that it returns."""
        session = self.session()
        session.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
        session.execute(f"LOCK {self.schema}.journal IN ACCESS SHARE MODE")
        return session

    def stall(self, pen, timing):
        """Makes the inserts of a pen wait ``BEFORE`` or ``AFTER`` they write their row. Returns a function
        that lets them go on."""
        holder = self.session()
        holder.execute(
            f"SELECT pg_advisory_lock(1); CREATE FUNCTION {self.schema}.stall() RETURNS trigger "
            "LANGUAGE plpgsql SET lock_timeout = 0 "
            "AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NEW; END';"
            f"CREATE TRIGGER stall {timing} INSERT ON {self.schema}.journal FOR EACH ROW "
            f"WHEN (NEW.writer = '\\x{pen.id.hex()}') EXECUTE FUNCTION {self.schema}.stall()"
        )
        return holder.close

    def set_for_the_role(self, setting):
        """New connections of the owner have a setting, until the journal is left."""
        session = self.session()
        session.execute(f"ALTER ROLE app SET {setting}")
        self.callback(session.execute, "ALTER ROLE app RESET ALL")


def load_dump(server, dump, *, as_original=False):
    """Replaces the schemas ``quorate`` and ``renamed`` with a plain dump. With ``as_original``, nothing shows
    that the records have been through a dump."""
    server.sql("DROP SCHEMA IF EXISTS quorate, renamed CASCADE")
    server.run("psql", "-Xq", "-v", "ON_ERROR_STOP=1", "-d", server.url, stdin=dump)
    if as_original:
        server.sql("UPDATE quorate.journal SET written_by = pg_current_xact_id()::xid")


def dump_of(number):
    return lzma.decompress((FIXTURES / f"journal_format_{number}.sql.xz").read_bytes()).decode()
