"""The journal in a schema of PostgreSQL. ``schema.sql`` has its tables and functions."""

from __future__ import annotations

import json
import struct
from collections.abc import Sequence
from importlib import resources
from typing import Any, Final

from quorate.shards.database.connection import Connection, Rows
from quorate.shards.database.journal import UNFINISHED, Incompatible, Look, NoJournal, Record, Report

FORMAT: Final = 1
"""The version of the schema and of ``steps.py``. ``journal_format()`` returns it. Changes that only a new
feature level writes need no new version, since the level enters the journal first."""
_I64: Final = struct.Struct(">q")
_I32: Final = struct.Struct(">i")
_FIND: Final = b"""
SELECT n.oid IS NOT NULL,
    EXISTS (SELECT FROM pg_proc WHERE pronamespace = n.oid AND proname = 'journal_format'),
    EXISTS (SELECT FROM pg_class WHERE relnamespace = n.oid AND relname IN ('journal', 'processes'))
FROM (SELECT) one LEFT JOIN pg_namespace n ON n.nspname = $1::text
"""
_YES: Final = b"\1"


class PostgresJournal:
    """See :class:`quorate.shards.database.journal.Journal`. Its methods block."""

    def __init__(self, connection: Connection, schema: str) -> None:
        """``schema`` has only letters, digits, ``_`` and ``-``."""
        self.connection: Final = connection
        self.schema: Final = schema
        self._quoted: Final = f'"{schema}"'
        self._append: Final = self._call("journal_append($1, $2, $3, $4, $5, $6, $7, $8, $9)")
        self._since: Final = self._call("journal_since($1)")
        self._look: Final = self._call("journal_look($1, $2)")

    def _call(self, function: str) -> bytes:
        return f"SELECT * FROM {self._quoted}.{function}".encode()

    def _run(self, sql: bytes, values: Sequence[bytes]) -> Rows:
        if not self.connection.is_connected:
            try:
                self._check_format()
            except (NoJournal, Incompatible):
                self.connection.disconnect()
                raise
        return self.connection.run(sql, values)

    def _check_format(self) -> None:
        [[_, has_format, has_tables]] = self.connection.run(_FIND, [self.schema.encode()])
        where = f"the schema {self.schema} of database {self.connection.place}"
        if has_format != _YES:
            if has_tables == _YES:
                raise Incompatible(f"{where} has tables of another program: choose another --database-schema")
            raise NoJournal(f"{where} has no journal")
        [[found]] = self.connection.run(self._call("journal_format()"), [])
        if found != _I32.pack(FORMAT):
            raise Incompatible(
                f"{where} has format {int.from_bytes(found, 'big')}, but this release reads format {FORMAT}: "
                "use the release of Quorate that wrote it, or a later one"
            )

    async def create(self, first: Record) -> None:
        """Creates the schema unless it exists, so a role that may not create schemas can use its own. The
        record gets the present timeline, unless it is unfinished. If another process is quicker, its journal
        stays."""
        run, schema = self.connection.run, self._quoted
        tables = resources.files(__package__).joinpath("schema.sql").read_text(encoding="utf-8")
        timeline = str(UNFINISHED) if first.timeline == UNFINISHED else f"{schema}.journal_timeline()"
        writer, cluster, body = (f"decode('{one.hex()}', 'hex')" for one in (first[1], first[2], first.body))
        run(b"BEGIN ISOLATION LEVEL READ COMMITTED")
        run(b"SELECT pg_advisory_xact_lock(hashtext($1::text))", [schema.encode()])
        [[has_schema, has_format, _]] = run(_FIND, [self.schema.encode()])
        if has_format != _YES:
            run("".join([
                "" if has_schema == _YES else f"CREATE SCHEMA {schema};",
                tables.replace("@schema@", schema),
                f"INSERT INTO {schema}.journal (seq, base, part, timeline, writer, cluster, body) "
                f"VALUES ({first.seq}, {first.base}, 0, {timeline}, {writer}, {cluster}, {body})",
            ]).encode())
        run(b"COMMIT")

    async def look(self, report: Report | None = None, forget: Sequence[bytes] = ()) -> Look:
        if report is not None and report.ports:
            report = report._replace(address=f"{report.address} {report.ports}", ports="")
        values = [json.dumps(one, default=bytes.hex).encode() for one in (report, list(forget))]
        [[answer]] = self._run(self._look, values)
        seq, writer, cluster, base, written_on, age_ms, timeline, is_copy, size, reports = json.loads(answer)
        head = Record(seq, bytes.fromhex(writer), bytes.fromhex(cluster), base, written_on)
        return Look(head, age_ms, timeline, is_copy, size, [_report(one) for one in reports])

    async def since(self, seq: int) -> Sequence[Record]:
        return [
            Record(_I64.unpack(number)[0], writer, cluster, _I64.unpack(base)[0], _I32.unpack(line)[0], body)
            for number, writer, cluster, base, line, body in self._run(self._since, [_I64.pack(seq)])
        ]

    async def append(self, record: Record, former: bytes, timeline: int) -> None:
        seq, writer, cluster, base, written_on, body, turns = record
        self._run(self._append, [
            _I64.pack(seq), writer, cluster, _I64.pack(base), _I32.pack(written_on), body,
            _YES if turns else b"\0", former, _I32.pack(timeline),
        ])


def _report(fields: list[Any]) -> Report:
    fields[0], fields[6] = bytes.fromhex(fields[0]), bytes.fromhex(fields[6])
    fields[2], _, ports = fields[2].partition(" ")
    return Report(*fields)._replace(ports=ports)
