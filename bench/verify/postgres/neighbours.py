"""Other users of Quorate's database: an application, a dump on a replica, and a logical subscriber."""

from __future__ import annotations

import subprocess
import threading
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, closing
from typing import Final

from quorate.bench.harness.launcher import WAIT_SECONDS, wait_until
from quorate.bench.verify.postgres.server import OWNER, Postgres, env_without_pg, unprivileged_options
from quorate.bench.verify.postgres.site import FAST_SETTINGS

_PAUSE_S: Final = 0.05
_ARCHIVE_ROWS: Final = 20_000
"""The number of rows in the table ``archive``: enough that its dump overflows a pipe's buffer."""
_TABLES: Final = f"""
SET ROLE {OWNER};
CREATE TABLE orders (number integer PRIMARY KEY);
CREATE TABLE archive AS SELECT md5(number::text) FROM generate_series(1, {_ARCHIVE_ROWS}) number;
"""
_REPLICA: Final = {"hot_standby_feedback": "on", "max_standby_streaming_delay": "0"}
"""Replica settings with which any recovery conflict cancels the dump immediately."""


class Neighbours:
    """Other users of the database. :meth:`begin` starts them. :meth:`finish` stops them, and checks that
    nothing has disturbed them."""

    def __init__(self, port: int) -> None:
        """The subscriber's server will listen on ``port``, and the replica on ``port + 1``."""
        self._port: Final = port
        self._stack: Final = ExitStack()
        self._running: tuple[Postgres, Postgres, subprocess.Popen[bytes] | None, Future[int]] | None = None
        self._is_over: Final = threading.Event()

    def begin(self, primary: Postgres, *, dumps: bool = True) -> None:
        """Starts the other users, unless they are already running. The primary needs ``wal_level=logical``.
        Raises RuntimeError."""
        if self._running is None:
            primary.sql(_TABLES)
            subscriber = self._subscribe(primary)
            dump = self._dump(primary) if dumps else None
            pool = self._stack.enter_context(ThreadPoolExecutor(1))
            self._is_over.clear()
            self._stack.callback(self._is_over.set)
            self._running = primary, subscriber, dump, pool.submit(self._insert_orders, primary.url)

    def _subscribe(self, primary: Postgres) -> Postgres:
        subscriber = self._stack.enter_context(closing(Postgres(self._port, FAST_SETTINGS)))
        subscriber.sql(primary.run("pg_dump", *primary.as_superuser, "--schema-only", OWNER))
        primary.sql("CREATE PUBLICATION everything FOR ALL TABLES")
        source = f"host=127.0.0.1 port={primary.port} user=postgres dbname={OWNER}"
        # Skip the initial data copy, which would only take time.
        subscriber.sql(
            f"CREATE SUBSCRIPTION everything CONNECTION '{source}' PUBLICATION everything "
            "WITH (copy_data = false)"
        )
        return subscriber

    def _dump(self, primary: Postgres) -> subprocess.Popen[bytes]:
        """Starts ``pg_dump`` on a new replica. Its output is not read yet, so the dump keeps running, as the
        dump of a large database would."""
        settings = {**primary.settings, **_REPLICA, "wal_receiver_status_interval": "1s"}
        replica = self._stack.enter_context(closing(Postgres(self._port + 1, settings, primary=primary)))
        written = primary.sql("SELECT pg_current_wal_lsn()")
        has_xmin = "SELECT 1 FROM pg_stat_replication WHERE backend_xmin IS NOT NULL"
        feeds_back = f"{has_xmin} AND replay_lsn >= '{written}'"
        wait_until(lambda: primary.sql(feeds_back), "the replica sends feedback")
        dump = self._stack.enter_context(
            subprocess.Popen(
                [str(replica.bin / "pg_dump"), *replica.as_superuser, OWNER],
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                cwd=replica.folder,
                env=env_without_pg(),
                **unprivileged_options(),
            )
        )
        self._stack.callback(dump.kill)
        copies = "SELECT 1 FROM pg_stat_activity WHERE query LIKE 'COPY %'"
        wait_until(lambda: dump.poll() is not None or replica.sql(copies), "the dump reads its tables")
        return dump

    def _insert_orders(self, url: str) -> int:
        from quorate.shards.storage.database.connection import (
            DatabaseConnection,  # Imported late, because it needs the ``postgres`` extra.
        )

        count = 0
        with closing(DatabaseConnection(url, WAIT_SECONDS)) as connection:
            while not (count and self._is_over.wait(_PAUSE_S)):
                count += 1
                connection.run(f"INSERT INTO orders VALUES ({count})".encode())
        return count

    def finish(self) -> int:
        """Stops the other users if they are running, and returns the number of orders that the application
        inserted. Raises RuntimeError if a user was disturbed, and ``JournalError`` if an insert failed."""
        if self._running is None:
            return 0
        (primary, subscriber, dump, orders_future), self._running = self._running, None
        with self._stack:
            self._is_over.set()
            count = orders_future.result()
            if dump is not None:
                errors = dump.communicate()[1].decode(errors="replace")
                if dump.returncode:
                    raise RuntimeError(f"the dump on the replica has failed: {errors.strip()}")

            def has_all() -> bool:
                for line in subscriber.said().splitlines():
                    if "ERROR" in line:
                        raise RuntimeError(f"the subscriber has failed: {line}")
                return subscriber.sql("SELECT count(*) FROM orders") == str(count)

            wait_until(has_all, "the subscriber has all orders")
            subscriber.sql("DROP SUBSCRIPTION everything")
        primary.sql("DROP PUBLICATION everything; DROP TABLE orders, archive")
        return count

    def close(self) -> None:
        """Stops the other users without checking them."""
        self._stack.close()
