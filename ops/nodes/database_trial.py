"""Measures a PostgreSQL database for ``quorate check perf --database``. This module loads the driver.

The commits are those of a real journal, in a scratch schema. They wait for disks and replicas as a cluster's
commits do. Creating and dropping the schema waits for no replica, so that it works even if a replica is
missing.
"""

from __future__ import annotations

import secrets
import signal
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from typing import Final

from quorate.ops.cli.exits import Failure, reported_as
from quorate.ops.cli.signals import handled
from quorate.ops.nodes.database_fitness import SETTINGS, Commits, Database, Receiver
from quorate.shards.storage.database.connection import DatabaseConnection
from quorate.shards.storage.database.journal import JournalError, Record, Refused, finish
from quorate.shards.storage.database.postgres import PostgresJournal, is_published

PREFIX: Final = "quorate_check_"
"""The prefix of the scratch schema's name."""
_PATIENCE_S: Final = 5.0
"""The timeout of a statement, unless the takeover time is longer."""
_ROUND_TRIPS_S: Final = 0.5
_SMALL_S: Final = 2.0
_LARGE_S: Final = 1.5
_SMALL_BYTES: Final = 1 << 10
_LARGE_BYTES: Final = 1 << 20
_SMALL_MAX: Final = 10_000
_LARGE_MAX: Final = 32
"""The maximum numbers of small and large test records. They bound the data that replicas and WAL archives
receive."""
_DROPS: Final = 5
_RIGHTS: Final = b"""
SELECT has_database_privilege(current_database(), 'CREATE'),
    EXISTS (SELECT FROM pg_namespace WHERE nspname !~ '^pg_' AND has_schema_privilege(oid, 'CREATE'))
    OR EXISTS (SELECT FROM pg_class WHERE relname = 'journal' AND has_table_privilege(oid, 'INSERT'))
"""
_RECEIVERS: Final = b"""
SELECT application_name,
    EXISTS (SELECT FROM pg_replication_slots WHERE active_pid = r.pid AND slot_type = 'logical')
FROM pg_stat_replication r
"""
_LOCALLY: Final = "SET LOCAL synchronous_commit = local; SET LOCAL client_min_messages = error;"
_RELEASE: Final = """
SELECT pg_cancel_backend(pid) FROM pg_stat_activity
WHERE usename = session_user AND wait_event = 'SyncRep' AND pid IN (
    SELECT pid FROM pg_locks, pg_namespace n WHERE n.nspname = '{schema}' AND (
        classid = 'pg_namespace'::regclass AND objid = n.oid
        OR relation IN (SELECT oid FROM pg_class WHERE relnamespace = n.oid)
    ) AND database = (SELECT oid FROM pg_database WHERE datname = current_database()))
"""
"""Cancels this check's own commit if it is waiting for a synchronous replica. The commit keeps its locks on
the scratch schema for as long as it waits, even after its client has disconnected."""
_YES: Final = b"t"


def measure(url: str, takeover_s: float) -> Database:
    """Measures a database. Blocks for a few seconds. Raises Failure."""
    patience_s = max(_PATIENCE_S, takeover_s)
    with reported_as(Failure, JournalError), closing(DatabaseConnection(url, patience_s)) as connection:
        [rights] = connection.run(_RIGHTS)
        may_create, has_schema = (one == _YES for one in rights)
        asked = ", ".join(f"current_setting('{name}')" for name in SETTINGS)
        [values] = connection.run(f"SELECT {asked}".encode())
        publishes = is_published(connection)
        return Database(
            settings=dict(zip(SETTINGS, map(bytes.decode, values), strict=True)),
            receivers=_receivers(connection),
            has_schema=has_schema,
            round_trips_ms=_times(lambda: connection.run(b"SELECT 1"), _ROUND_TRIPS_S, _SMALL_MAX),
            commits=_commits(connection) if may_create and not publishes else None,
            publishes=publishes,
        )


def _receivers(connection: DatabaseConnection) -> list[Receiver] | None:
    try:
        rows = connection.run(_RECEIVERS)
    except Refused:
        return None
    return [Receiver(name.decode(), is_logical == _YES) for name, is_logical in rows]


def _times(call: Callable[[], object], seconds: float, most: int, signals: Sequence[int] = ()) -> list[float]:
    """Repeats ``call`` for ``seconds``, at most ``most`` times, and returns each call's duration in ms. Stops
    early once ``signals`` is not empty."""
    found: list[float] = []
    end = time.monotonic() + seconds
    while not signals and len(found) < most and (not found or time.monotonic() < end):
        began = time.monotonic()
        call()
        found.append(1000 * (time.monotonic() - began))
    return found


def _commits(connection: DatabaseConnection) -> Commits:
    schema = PREFIX + secrets.token_hex(8)
    with _deferred_signals() as signals:
        try:
            connection.run(f"{_LOCALLY} CREATE SCHEMA {schema}".encode())
            return _appends(PostgresJournal(connection, schema), signals)
        except JournalError as error:
            return Commits(failure=str(error))
        finally:
            _drop(connection, schema)


def _appends(journal: PostgresJournal, signals: Sequence[int]) -> Commits:
    last = Record(1, secrets.token_bytes(16), secrets.token_bytes(16), 1, 1)
    finish(journal.create(last))
    timeline = finish(journal.look()).timeline

    def append(body: bytes) -> None:
        nonlocal last
        last = last._replace(seq=last.seq + 1, timeline=timeline, body=body)
        finish(journal.append(last, last.writer, timeline))

    # Random bytes, so that nothing can compress them.
    small, large = map(secrets.token_bytes, (_SMALL_BYTES, _LARGE_BYTES))
    return Commits(
        small_ms=_times(lambda: append(small), _SMALL_S, _SMALL_MAX, signals),
        large_ms=_times(lambda: append(large), _LARGE_S, _LARGE_MAX, signals),
    )


def _drop(connection: DatabaseConnection, schema: str) -> None:
    """Drops the scratch schema, with retries. Raises Failure if the schema may still exist."""
    drop = f"DROP SCHEMA IF EXISTS {schema} CASCADE"
    for attempt in range(1, _DROPS + 1):
        try:
            connection.run(_RELEASE.format(schema=schema).encode())
            connection.run(f"{_LOCALLY} SET LOCAL lock_timeout = '1s'; {drop}".encode())
            return
        except JournalError as error:
            if attempt == _DROPS:
                raise Failure(f"{error}; the scratch schema may be left: delete it with {drop}") from None


@contextmanager
def _deferred_signals() -> Iterator[Sequence[int]]:
    """Collects INT, TERM and HUP, and raises KeyboardInterrupt only at the end, so that none of them
    interrupts the cleanup."""
    signals: list[int] = []
    with handled(lambda number, _: signals.append(number), signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        yield signals
    if signals:
        raise KeyboardInterrupt
