"""Migrates a cluster whose data is in PostgreSQL. There are two steps, and each is atomic:

1. ``journal_format_1.sql`` converts the tables of journal format 1, in one transaction.
2. The process that takes over migrates its cache like the directory of a single node. It appends all those
   writes to the journal as one message, which counts only once it is whole.

Both steps refuse while an older process runs, so that a rolling upgrade does not stop the cluster. Safety
does not depend on that check. The takeover fences the previous writer, and a release that does not know the
new format or the new level exits when it reads it.
"""

from __future__ import annotations

import sys
import time
from importlib import resources
from typing import Final

from quorate.primitives.levels import LEVEL_MIN
from quorate.shards.logs import log
from quorate.shards.storage.database.journal import FORMAT, Incompatible, JournalError, Refused
from quorate.shards.storage.database.postgres import PostgresJournal, read_sql_file
from quorate.shards.storage.database.roles import GONE_MIN_MS, RETRY_MS
from quorate.shards.storage.database.shipping import Cache, Message, ShippingStore
from quorate.shards.storage.migrations.directory import migrate

_OWNS_FORMAT_1_SQL: Final = b"""
SELECT FROM pg_namespace n
WHERE nspname = $1::text AND has_schema_privilege(n.oid, 'CREATE') AND NOT EXISTS (
    SELECT FROM pg_class WHERE relnamespace = n.oid AND relname ~ '^(journal(_[0-9]+)?|processes)$'
    AND NOT pg_has_role(relowner, 'USAGE'))
"""
"""A query that returns a row if the role may change the schema and all tables of format 1."""
_OLDER_PROCESSES_SQL: Final = f"""
SELECT name, (extract(epoch FROM clock_timestamp() - reported) * 1000)::bigint FROM {{schema}}.processes
WHERE level <= {LEVEL_MIN}
"""
"""A query for the name of each older process, and the age of its report in milliseconds. It does not call the
journal's routines, because those of format 1 fail in a renamed schema."""


class JournalMigration:
    """The migration of one journal. Its methods block."""

    def __init__(self, journal: PostgresJournal) -> None:
        self._journal: Final = journal
        self._watching_since_s: float | None = None

    @property
    def drop_statements(self) -> str:
        """The SQL statements that delete the tables and routines of format 1."""
        schema = self._journal.quoted_schema
        routines = ", ".join(f"{schema}.journal_{name}" for name in ("free", "add_part", "timeline"))
        return f"{self._journal.drop_statements}; DROP ROUTINE IF EXISTS {routines}"

    def convert(self) -> None:
        """Converts a journal of format 1. Raises :class:`Incompatible` while an older process runs, and
        :class:`JournalError`."""
        journal = self._journal
        if not journal.connection.run(_OWNS_FORMAT_1_SQL, [journal.schema.encode()]):
            raise Refused(
                f"{journal.location} has format 1, and the role must own the schema and its tables to "
                "convert it: run this command once as their owner"
            )
        self._require_older_stopped("has format 1")
        script = resources.files(__package__).joinpath("journal_format_1.sql").read_text(encoding="utf-8")
        journal.run_script(script.replace("@schema.sql@", read_sql_file("schema.sql")))
        if journal.read_format() < FORMAT:
            raise JournalError(
                f"{journal.location} has format 1, and cannot be converted while a dump or a transaction "
                "uses it: let that end"
            )
        log.info(f"the journal now has format {FORMAT}")
        journal.warn_of_subscribers(f"there, run `{self.drop_statements}`, drop the empty schema, and load")

    def check(self, cache: Cache) -> None:
        """Raises :class:`Incompatible` if the cluster's level is too low, and an older process still runs.
        Raises :class:`JournalError`."""
        if cache.identity.level < LEVEL_MIN:
            self._require_older_stopped(f"has a cluster of level {cache.identity.level}")

    def _require_older_stopped(self, finding: str) -> None:
        """A killed process leaves its report behind, and after an outage of the database all reports are old.
        So only a new report shows that a process runs, and only a wait shows that it does not."""
        journal = self._journal
        query = _OLDER_PROCESSES_SQL.format(schema=journal.quoted_schema).encode()
        while True:
            now_s = time.monotonic()
            reports = journal.connection.run(query)
            if self._watching_since_s is None:
                self._watching_since_s = now_s
            watched_ms = (now_s - self._watching_since_s) * 1000
            if not reports:
                return
            ages_ms = [(name.decode(), int(age_ms)) for name, age_ms in reports]
            # A report from the future comes from a dump of a server whose clock was ahead.
            if any(0 <= age_ms < watched_ms for _, age_ms in ages_ms):
                names = sorted({name for name, age_ms in ages_ms if age_ms < max(watched_ms, GONE_MIN_MS)})
                raise Incompatible(
                    f"{journal.location} {finding}, and older processes still run ({', '.join(names)}): "
                    "save a backup, stop them all, and run this command again, which migrates the data; to "
                    "avoid the downtime, first upgrade them to release 1.3, run `quorate cluster upgrade`, "
                    "and wait until `quorate status` shows no warning about the journal"
                )
            if watched_ms > GONE_MIN_MS:
                return
            time.sleep(RETRY_MS / 1000)


def migrate_cache(cache: Cache) -> list[Message]:
    """Migrates the store of a process that is about to take over. Returns the writes for the journal: one
    message, or none if there was nothing to do."""
    cache.store.load()
    store = ShippingStore(cache, turn_bytes=sys.maxsize)  # A copy of the store would begin a second message.
    store.raise_level(LEVEL_MIN)
    migrate(store, store)
    return store.take()
