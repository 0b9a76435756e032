"""PostgreSQL servers for tests, and Quorate's processes on them."""

from __future__ import annotations

import contextlib
import itertools

import pytest

from quorate.bench.verify.postgres.processes import Processes
from quorate.bench.verify.postgres.server import MISSING, Postgres, programs
from tests.helpers.devprocess import free_port
from tests.helpers.waiting import wait_until

QUICK = {"fsync": "off", "shared_buffers": "32MB"}
"""A crash of the server leaves the system's cache whole, so tests need not wait for the disk."""
_numbers = itertools.count()


@contextlib.contextmanager
def a_server(primary=None, **settings):
    """A server of its own, or a replica of ``primary``. Skips the test where none is installed."""
    if programs() is None:
        pytest.skip(MISSING)
    with contextlib.closing(Postgres(free_port(1), {**QUICK, **settings}, primary=primary)) as server:
        yield server


def new_schema():
    """A name that no other test of this process uses."""
    return f"cluster_{next(_numbers)}"


class Cluster(Processes):
    """Processes on a schema of their own."""

    def __init__(self, database, folder, *options, schema=None):
        self.schema = schema or new_schema()
        self.place = "--database", database, "--database-schema", self.schema
        super().__init__(database, folder, free_port(3), "--database-schema", self.schema, *options)

    def wait_for_log(self, number, text):
        """Waits until a process has logged ``text`` since its start."""
        wait_until(lambda: text in self.running[number].said(), state=self.running[number].said)


@contextlib.contextmanager
def a_cluster(database, folder, *options, schema=None):
    """Processes to be started, with few groups. Their temporary caches are in ``folder``."""
    cluster = Cluster(database, folder, "--groups", "2", *options, schema=schema)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TMPDIR", str(folder))
        try:
            yield cluster
        finally:
            cluster.stop()
