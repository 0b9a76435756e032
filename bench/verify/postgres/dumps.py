"""Runs ``pg_dump`` and stalls it for as long as the caller wants. Also checks that the dumps can be
restored."""

from __future__ import annotations

import shutil
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

from quorate.bench.harness.launcher import COMMAND, run, wait_until
from quorate.bench.verify.postgres.processes import Processes
from quorate.bench.verify.postgres.relay import Relay
from quorate.bench.verify.postgres.server import OWNER, Postgres, url_of
from quorate.bench.verify.postgres.writing import check_cluster

_LOCKS: Final = """
SELECT 1 FROM pg_locks JOIN pg_stat_activity USING (pid) JOIN pg_class ON pg_class.oid = relation
WHERE application_name = 'pg_dump' AND relname = 'journal'
"""


@contextmanager
def stalled_dump(server: Postgres, name: str, jobs: int) -> Iterator[Path]:
    """Runs a dump that stalls once it has locked the journal, and continues when the ``with`` block ends.
    Yields its directory. Raises RuntimeError."""
    path = server.folder / name
    with ThreadPoolExecutor(1) as pool, closing(Relay(server.port)) as relay:
        options = "-Fd", "-Z0", "--no-sync", f"--jobs={jobs}", "-f", str(path), "-d", url_of(relay.port)
        dump_future = pool.submit(server.run, "pg_dump", *options)
        wait_until(lambda: dump_future.done() or server.sql(_LOCKS), "pg_dump has locked the journal")
        relay.hold()
        if not server.sql(_LOCKS):
            relay.heal()
            dump_future.result()
            raise RuntimeError("pg_dump has ended before it could be held up: choose a larger --store")
        yield path
        relay.heal()
        dump_future.result()


def check_restore(
    dump: Path, acknowledged: Mapping[int, int], server: Postgres, port: int, folder: Path
) -> None:
    """Restores a dump into a spare server, and runs ``quorate recover`` on it. Then starts a Quorate process
    at ``port``, and checks that it has every write that was acknowledged before the dump began. Deletes the
    dump. Raises RuntimeError."""
    server.sql(f"DROP DATABASE {OWNER} (FORCE); CREATE DATABASE {OWNER} OWNER {OWNER}", database="postgres")
    server.run("pg_restore", "--exit-on-error", "-d", server.url, str(dump))
    shutil.rmtree(dump)
    run(
        [*COMMAND, "recover", "--database", server.url, "--lock-wait=0", "--yes"],
        f"the recovery of {dump.name}",
    )
    processes = Processes(server.url, folder, port, count=1)
    try:
        processes.start(0)
        check_cluster(processes.url, acknowledged)
    finally:
        processes.stop()
