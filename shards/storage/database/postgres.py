"""The journal in a schema of PostgreSQL. ``tables.sql`` and ``schema.sql`` define it."""

from __future__ import annotations

import json
import struct
from collections.abc import Callable, Sequence
from importlib import resources
from typing import Any, Final

from quorate.shards.logs import log
from quorate.shards.storage.database.connection import PRIMARY_SEARCH_AFTER_S, DatabaseConnection, Rows
from quorate.shards.storage.database.journal import (
    ACTIVE,
    FORMAT,
    UNFINISHED,
    Incompatible,
    JournalError,
    JournalState,
    NoJournal,
    OutdatedFormat,
    Record,
    Refused,
    Report,
    find_takeover_obstacle,
)

_I64: Final = struct.Struct(">q")
_I32: Final = struct.Struct(">i")
_FIND_SCHEMA_SQL: Final = b"""
SELECT n.oid IS NOT NULL,
    EXISTS (SELECT FROM pg_proc WHERE pronamespace = n.oid AND proname = 'journal_format'),
    EXISTS (SELECT FROM pg_class WHERE relnamespace = n.oid AND relname IN ('journal', 'processes'))
FROM (SELECT) one LEFT JOIN pg_namespace n ON n.nspname = $1::text
"""
_FIND_CASE_VARIANT_SQL: Final = b"""
SELECT nspname FROM pg_namespace n JOIN pg_proc ON pronamespace = n.oid
WHERE lower(nspname) = $1::text AND proname = 'journal_format' AND nspname <> $1::text
"""
_ROUTINES: Final = ("format", "begin", "first", "append", "since", "look")
"""The names of the journal's SQL routines, without the prefix ``journal_``."""
_MISSING_GRANTS_SQL: Final = b"""
WITH place AS (SELECT oid FROM pg_namespace WHERE nspname = $1::text),
tables AS (
    SELECT c.oid, relname FROM pg_class c, place
    WHERE relnamespace = place.oid AND relname IN ('journal', 'processes'))
SELECT format('GRANT USAGE ON SCHEMA %I TO %I', $1::text, current_user) FROM place
WHERE NOT has_schema_privilege(oid, 'USAGE')
UNION ALL
SELECT format('GRANT %s ON %I.%I TO %I', string_agg(one, ', '), $1::text, relname, current_user)
FROM tables, unnest('{SELECT,INSERT,UPDATE,DELETE}'::text[]) one WHERE NOT has_table_privilege(oid, one)
GROUP BY relname
UNION ALL
SELECT format('ALTER TABLE %I.%I DISABLE ROW LEVEL SECURITY', $1::text, relname) FROM tables
WHERE row_security_active(oid)
UNION ALL
SELECT format('GRANT EXECUTE ON ROUTINE %s TO %I',
    string_agg(pronamespace::regnamespace || '.' || proname, ', '), current_user)
FROM pg_proc p, place
WHERE (pronamespace = place.oid AND proname ~ '^journal_(format|begin|first|append|since|look)$'
    OR p.oid = 'pg_current_xact_id'::regproc) AND NOT has_function_privilege(p.oid, 'EXECUTE')
HAVING count(*) > 0
"""
"""A query that finds the privileges that the current role lacks. It returns the SQL statements that would
grant them."""
_CALLS: Final = {
    "append": "CALL {schema}.journal_append({path}, $1, $2, $3, $4, $5, $6, $7, $8)",
    "since": "SELECT * FROM {schema}.journal_since({path}, $1)",
    "look": "CALL {schema}.journal_look({path}, $1, $2, NULL)",
}
"""The SQL that calls each of the journal's routines."""
_SQL_TRUE: Final = b"\1"


class PostgresJournal:
    """The journal in a PostgreSQL schema. Implements
    :class:`quorate.shards.storage.database.journal.Journal`, with methods that block."""

    def __init__(self, connection: DatabaseConnection, schema: str) -> None:
        """``schema`` has only letters, digits, ``_`` and ``-``."""
        self.connection: Final = connection
        self.schema: Final = schema
        self.quoted_schema: Final = f'"{schema}"'
        self.convert: Callable[[], None] | None = None
        """Converts a journal of an earlier format. If it is None, :class:`OutdatedFormat` is raised."""
        self._is_checked = False
        """Whether the schema was checked on this connection."""
        # List pg_temp last. Behind a connection pooler, another program's temporary table could otherwise
        # hide one of the journal's tables.
        path = f"'{self.quoted_schema}, pg_temp'"
        self._calls: Final = {
            name: call.format(schema=self.quoted_schema, path=path).encode() for name, call in _CALLS.items()
        }

    @property
    def location(self) -> str:
        """The schema and its database, for messages."""
        return f"the schema {self.schema} of database {self.connection.place}"

    @property
    def drop_statements(self) -> str:
        """The SQL statements that delete the cluster's tables and routines, and leave the rest of the schema
        alone."""
        routines = ", ".join(f"{self.quoted_schema}.journal_{name}" for name in _ROUTINES)
        tables = f"{self.quoted_schema}.journal, {self.quoted_schema}.processes"
        return f"DROP TABLE {tables}; DROP ROUTINE IF EXISTS {routines}"

    def _call_routine(self, name: str, values: Sequence[bytes]) -> Rows:
        if not (self._is_checked and self.connection.is_connected):
            self._is_checked = False
            self._check_schema()
            self._is_checked = True
        return self.connection.run(self._calls[name], values)

    def _query_schema(self, sql: bytes) -> Rows:
        return self.connection.run(sql, [self.schema.encode()])

    def read_format(self) -> int:
        """Returns the number of the schema's format."""
        [[format_number]] = self.connection.run(f"SELECT {self.quoted_schema}.journal_format()".encode())
        return int(format_number)

    def _check_schema(self) -> None:
        """Checks the schema, its format and the role's rights."""
        [[_, has_format, has_tables]] = self._query_schema(_FIND_SCHEMA_SQL)
        if has_format != _SQL_TRUE:
            if has_tables == _SQL_TRUE:
                raise Incompatible(
                    f"{self.location} has tables of another program: choose another --database-schema"
                )
            for [name] in self._query_schema(_FIND_CASE_VARIANT_SQL):
                raise Incompatible(
                    f"{self.location} has no journal, but {name.decode()} has one, "
                    "and --database-schema counts in lower case: "
                    f'run ALTER SCHEMA "{name.decode()}" RENAME TO {self.quoted_schema}'
                )
            raise NoJournal(f"{self.location} has no journal")
        if missing_grants := self._query_schema(_MISSING_GRANTS_SQL):
            remedy = "; ".join(statement.decode() for [statement] in missing_grants)
            raise Refused(f"the role lacks rights in {self.location}; as its owner, run: {remedy}")
        format_number = self.read_format()
        if format_number > FORMAT:
            raise Incompatible(
                f"{self.location} has format {format_number}, but this release reads formats "
                f"up to {FORMAT}: use the release of Quorate that wrote it, or a later one"
            )
        if format_number < FORMAT:
            if self.convert is None:
                raise OutdatedFormat(f"{self.location} has format {format_number}")
            self.convert()
            self._check_schema()

    def run_script(self, sql: str) -> None:
        """Runs SQL statements in the journal's schema, as one transaction. They are sent in a single message,
        so the commit does not have to wait for another message from this process."""
        settings = f"SET LOCAL search_path = {self.quoted_schema}, pg_temp; SET LOCAL lock_timeout = '1s'"
        self.connection.run(f"SET TRANSACTION ISOLATION LEVEL READ COMMITTED; {settings}; {sql}".encode())

    def warn_of_subscribers(self, remedy: str) -> None:
        """Logs a warning if a publication includes the journal's new tables."""
        publication_query = f"SELECT 1 FROM pg_publication_tables WHERE schemaname = '{self.schema}'"
        if self.connection.run(f"{publication_query} AND tablename = 'journal'".encode()):
            log.warning(
                f"{self.location} has new tables, which its subscribers need: {remedy} "
                f"the output of `pg_dump --schema-only --schema {self.schema}`"
            )

    async def create(self, first: Record) -> None:
        """Creates the journal with its first record. The schema is created only if it is missing, so a role
        that may not create schemas can use an existing one. The record gets the current timeline, unless it
        is marked as unfinished. If another process creates the journal first, that journal is kept."""
        timeline = str(UNFINISHED) if first.timeline == UNFINISHED else "journal_begin()"
        writer, cluster, body = (
            f"decode('{value.hex()}', 'hex')" for value in (first[1], first[2], first.body)
        )
        [[has_schema, has_format, _]] = self._query_schema(_FIND_SCHEMA_SQL)
        if has_format == _SQL_TRUE:
            return
        try:
            self.run_script(
                "".join(
                    [
                        "" if has_schema == _SQL_TRUE else f"CREATE SCHEMA {self.quoted_schema};",
                        # This statement fails if the role may not use the schema. Without it, the search path
                        # would fall through to pg_temp, and temporary tables would be created.
                        f"SELECT to_regclass('{self.quoted_schema}.journal');",
                        read_sql_file("tables.sql"),
                        read_sql_file("schema.sql"),
                        "INSERT INTO journal (seq, base, timeline, writer, cluster, body) "
                        f"VALUES ({first.seq}, {first.base}, {timeline}, {writer}, {cluster}, {body})",
                    ]
                )
            )
        except Refused as error:
            raise Refused(
                f"{error}; to create {self.location}, the role must own the schema, "
                "or be allowed to create it"
            ) from None
        except JournalError:
            if self._query_schema(_FIND_SCHEMA_SQL)[0][1] != _SQL_TRUE:
                raise
            return
        self.warn_of_subscribers("there, load")

    async def look(self, report: Report | None = None, forget: Sequence[bytes] = ()) -> JournalState:
        ports = "" if report is None else report.ports
        if report is not None and ports:
            report = report._replace(address=f"{report.address} {ports}", ports="")
        values = [json.dumps(value, default=bytes.hex).encode() for value in (report, list(forget))]
        [[answer]] = self._call_routine("look", values)
        seq, writer, cluster, base, record_timeline, age_ms, timeline, is_copy, size, reports = json.loads(
            answer
        )
        head = Record(seq, bytes.fromhex(writer), bytes.fromhex(cluster), base, record_timeline)
        state = JournalState(
            head,
            head_age_ms=age_ms,
            timeline=timeline,
            is_copy=is_copy,
            size=size,
            reports=[_decode_report(fields) for fields in reports],
        )
        self.seek(0 if report is None or report.role == ACTIVE else _standby_search_timeline(state))
        if report is not None and any(row.id == report.id and row.ports != ports for row in state.reports):
            self._store_address(report)
        return state

    def _store_address(self, report: Report) -> None:
        """Updates the address column of a process's report. The column also holds the process's ports, which
        can change, but ``journal_look`` writes it only once. The update does not wait for locked rows or for
        replicas, because the next poll repeats a lost update."""
        address = f"convert_from(decode('{report.address.encode().hex()}', 'hex'), 'UTF8')"
        row = f"SELECT id FROM processes WHERE id = decode('{report.id.hex()}', 'hex') FOR UPDATE SKIP LOCKED"
        update = f"UPDATE processes SET address = {address} WHERE id IN ({row})"
        self.run_script(f"SET LOCAL synchronous_commit = off; {update}")

    def seek(self, timeline: int) -> None:
        self.connection.seek(timeline)

    async def read_since(self, seq: int) -> Sequence[Record]:
        return [
            Record(
                _I64.unpack(number)[0], writer, cluster, _I64.unpack(base)[0], _I32.unpack(timeline)[0], body
            )
            for number, writer, cluster, base, timeline, body in self._call_routine("since", [_I64.pack(seq)])
        ]

    async def append(self, record: Record, former: bytes, timeline: int) -> None:
        seq, writer, cluster, base, record_timeline, body, _ = record
        values = _I64.pack(seq), writer, cluster, _I64.pack(base), _I32.pack(record_timeline), body
        self._call_routine("append", [*values, former, _I32.pack(timeline)])


def _standby_search_timeline(state: JournalState) -> int:
    """Returns the lowest timeline that another primary must have for a standby to switch to it. Returns 0 if
    the standby should not search for another primary."""
    if find_takeover_obstacle(state, is_lossless=False):
        return state.timeline  # The active process may have chosen another server on this timeline.
    # If no records have arrived lately, this server may be a previous primary that still accepts writes. So
    # search on later timelines.
    return state.timeline + 1 if state.head_age_ms > 1000 * PRIMARY_SEARCH_AFTER_S else 0


def publishes_all_tables(connection: DatabaseConnection) -> bool:
    """Whether the database has a logical replication publication for all tables. Subscribers to such a
    publication get the rows of each new table, and their replication stops if they lack that table."""
    return bool(connection.run(b"SELECT 1 FROM pg_publication WHERE puballtables"))


def read_sql_file(name: str) -> str:
    """Returns the text of ``tables.sql`` or ``schema.sql``."""
    return resources.files(__package__).joinpath(name).read_text(encoding="utf-8")


def _decode_report(fields: list[Any]) -> Report:
    fields[0], fields[6] = bytes.fromhex(fields[0]), bytes.fromhex(fields[6])
    fields[2], _, ports = fields[2].partition(" ")
    return Report(*fields)._replace(ports=ports)
