"""Measures a PostgreSQL database for ``quorate check perf --database``. This module loads the driver.

To measure commits, it appends to a real journal in a scratch schema. Those commits wait for disks and
replicas, as a cluster's commits do. The statements that create and drop the schema do not wait for replicas,
so they work even if a replica is missing.
"""

from __future__ import annotations

import secrets
import signal
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from typing import Final

from quorate.ops.cli.exits import Failure, reported_as
from quorate.ops.cli.signals import handle_signals
from quorate.ops.nodes.database_fitness import SETTINGS, Commits, Database, Receiver
from quorate.shards.storage.database.connection import DatabaseConnection
from quorate.shards.storage.database.journal import JournalError, Record, Refused, run_blocking
from quorate.shards.storage.database.postgres import PostgresJournal, publishes_all_tables

SCRATCH_SCHEMA_PREFIX: Final = "quorate_check_"
"""The prefix of the scratch schema's name."""
_STATEMENT_TIMEOUT_S: Final = 5.0
"""The timeout of an SQL statement, in seconds. If the takeover time is longer, that is used instead."""
_ROUND_TRIPS_S: Final = 0.5
_SMALL_S: Final = 2.0
_LARGE_S: Final = 1.5
_SMALL_BYTES: Final = 1 << 10
_LARGE_BYTES: Final = 1 << 20
_SMALL_MAX: Final = 10_000
_LARGE_MAX: Final = 32
"""The maximum numbers of small and large test records. They bound the data that replicas and WAL archives
receive."""
_DROP_ATTEMPTS: Final = 5
_PRIVILEGES_SQL: Final = b"""
SELECT has_database_privilege(current_database(), 'CREATE'),
    EXISTS (SELECT FROM pg_namespace WHERE nspname !~ '^pg_' AND has_schema_privilege(oid, 'CREATE'))
    OR EXISTS (SELECT FROM pg_class WHERE relname = 'journal' AND has_table_privilege(oid, 'INSERT'))
"""
_RECEIVERS_SQL: Final = b"""
SELECT application_name,
    EXISTS (SELECT FROM pg_replication_slots WHERE active_pid = r.pid AND slot_type = 'logical')
FROM pg_stat_replication r
"""
_LOCAL_COMMIT_SQL: Final = "SET LOCAL synchronous_commit = local; SET LOCAL client_min_messages = error;"
_CANCEL_SYNC_WAIT_SQL: Final = """
SELECT pg_cancel_backend(pid) FROM pg_stat_activity
WHERE usename = session_user AND wait_event = 'SyncRep' AND pid IN (
    SELECT pid FROM pg_locks, pg_namespace n WHERE n.nspname = '{schema}' AND (
        classid = 'pg_namespace'::regclass AND objid = n.oid
        OR relation IN (SELECT oid FROM pg_class WHERE relnamespace = n.oid)
    ) AND database = (SELECT oid FROM pg_database WHERE datname = current_database()))
"""
"""Cancels this check's own commit if it is waiting for a synchronous replica. The commit keeps its locks on
the scratch schema for as long as it waits, even after its client has disconnected."""
_PG_TRUE: Final = b"t"


def measure(url: str, takeover_s: float) -> Database:
    """Measures a database. Blocks for a few seconds. Raises Failure."""
    timeout_s = max(_STATEMENT_TIMEOUT_S, takeover_s)
    with reported_as(Failure, JournalError), closing(DatabaseConnection(url, timeout_s)) as connection:
        [rights] = connection.run(_PRIVILEGES_SQL)
        may_create, has_schema = (one == _PG_TRUE for one in rights)
        setting_columns = ", ".join(f"current_setting('{name}')" for name in SETTINGS)
        [values] = connection.run(f"SELECT {setting_columns}".encode())
        publishes = publishes_all_tables(connection)
        return Database(
            settings=dict(zip(SETTINGS, map(bytes.decode, values), strict=True)),
            receivers=_query_receivers(connection),
            has_schema=has_schema,
            round_trips_ms=_time_calls(lambda: connection.run(b"SELECT 1"), _ROUND_TRIPS_S, _SMALL_MAX),
            commits=_measure_commits(connection) if may_create and not publishes else None,
            publishes=publishes,
        )


def _query_receivers(connection: DatabaseConnection) -> list[Receiver] | None:
    try:
        rows = connection.run(_RECEIVERS_SQL)
    except Refused:
        return None
    return [Receiver(name.decode(), is_logical == _PG_TRUE) for name, is_logical in rows]


def _time_calls(
    call: Callable[[], object], seconds: float, max_calls: int, signals: Sequence[int] = ()
) -> list[float]:
    """Repeats ``call`` for ``seconds``, at most ``max_calls`` times, and returns each call's duration in ms.
    Stops early once ``signals`` is not empty."""
    durations_ms: list[float] = []
    end = time.monotonic() + seconds
    while not signals and len(durations_ms) < max_calls and (not durations_ms or time.monotonic() < end):
        started_at = time.monotonic()
        call()
        durations_ms.append(1000 * (time.monotonic() - started_at))
    return durations_ms


def _measure_commits(connection: DatabaseConnection) -> Commits:
    schema = SCRATCH_SCHEMA_PREFIX + secrets.token_hex(8)
    with _deferred_signals() as signals:
        try:
            connection.run(f"{_LOCAL_COMMIT_SQL} CREATE SCHEMA {schema}".encode())
            return _measure_appends(PostgresJournal(connection, schema), signals)
        except JournalError as error:
            return Commits(failure=str(error))
        finally:
            _drop(connection, schema)


def _measure_appends(journal: PostgresJournal, signals: Sequence[int]) -> Commits:
    last = Record(1, secrets.token_bytes(16), secrets.token_bytes(16), 1, 1)
    run_blocking(journal.create(last))
    timeline = run_blocking(journal.look()).timeline

    def append(body: bytes) -> None:
        nonlocal last
        last = last._replace(seq=last.seq + 1, timeline=timeline, body=body)
        run_blocking(journal.append(last, last.writer, timeline))

    # Random bytes, so that nothing can compress them.
    small, large = map(secrets.token_bytes, (_SMALL_BYTES, _LARGE_BYTES))
    return Commits(
        small_ms=_time_calls(lambda: append(small), _SMALL_S, _SMALL_MAX, signals),
        large_ms=_time_calls(lambda: append(large), _LARGE_S, _LARGE_MAX, signals),
    )


def _drop(connection: DatabaseConnection, schema: str) -> None:
    """Drops the scratch schema, with retries. Raises Failure if the schema may still exist."""
    drop = f"DROP SCHEMA IF EXISTS {schema} CASCADE"
    for attempt in range(1, _DROP_ATTEMPTS + 1):
        try:
            connection.run(_CANCEL_SYNC_WAIT_SQL.format(schema=schema).encode())
            connection.run(f"{_LOCAL_COMMIT_SQL} SET LOCAL lock_timeout = '1s'; {drop}".encode())
            return
        except JournalError as error:
            if attempt == _DROP_ATTEMPTS:
                raise Failure(f"{error}; the scratch schema may be left: delete it with {drop}") from None


@contextmanager
def _deferred_signals() -> Iterator[Sequence[int]]:
    """Defers INT, TERM and HUP during the block, so that they cannot interrupt its cleanup. Yields the list
    of signals received so far. Raises KeyboardInterrupt at the end if any arrived."""
    signals: list[int] = []
    with handle_signals(
        lambda number, _: signals.append(number), signal.SIGINT, signal.SIGTERM, signal.SIGHUP
    ):
        yield signals
    if signals:
        raise KeyboardInterrupt
