"""A *site* is a PostgreSQL server together with the Quorate processes that use it. Each process connects
through its own relay."""

from __future__ import annotations

import re
import shutil
import signal
from collections.abc import Mapping
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Final

from quorate.bench.harness.launcher import wait_until
from quorate.bench.harness.ports import HOST, reserve_ports
from quorate.bench.verify.postgres.pooler import Pooler
from quorate.bench.verify.postgres.processes import Processes
from quorate.bench.verify.postgres.relay import Relay
from quorate.bench.verify.postgres.server import Postgres, url_of

COUNT: Final = 3
"""The number of Quorate processes in a site."""
FAST_SETTINGS: Final = {"fsync": "off", "shared_buffers": "32MB"}
"""Fast settings for a test server. A PostgreSQL crash leaves the page cache intact, so the server needs no
fsync."""


def start_replica(primary: Postgres, port: int, link: Relay, *, is_synchronous: bool) -> Postgres:
    """Starts a replica that streams through ``link``, and waits until it has caught up with the primary.
    Raises RuntimeError."""
    source = f"host={HOST} port={link.port} user=postgres"
    replica = Postgres(port, {**primary.settings, "primary_conninfo": source}, primary=primary)
    try:
        if is_synchronous:
            primary.sql("ALTER SYSTEM SET synchronous_standby_names = '*'; SELECT pg_reload_conf()")
        state = "sync" if is_synchronous else "async"
        streams = f"SELECT 1 FROM pg_stat_replication WHERE state = 'streaming' AND sync_state = '{state}'"
        wait_until(lambda: primary.sql(streams), "the replica streams")
        written = primary.sql("SELECT pg_current_wal_flush_lsn()")
        wait_until(lambda: primary.sql(f"{streams} AND flush_lsn >= '{written}'"), "the replica caught up")
    except BaseException:
        replica.close()
        raise
    return replica


class Site:
    """A PostgreSQL server and the Quorate processes that use it. Faults are injected into a site. Each
    process reaches the current primary through its own relay, which acts as a floating address."""

    def __init__(self, stack: ExitStack, folder: Path, *options: str, is_pooled: bool = False) -> None:
        """Starts the server and the relays, and registers their cleanup with ``stack``. Logs and caches go to
        ``folder``. All processes get the command-line ``options``. Raises RuntimeError."""
        self._stack: Final = stack
        self._folder: Final = folder
        port = stack.enter_context(reserve_ports())
        settings: Mapping[str, str] = {**FAST_SETTINGS, "wal_keep_size": "512MB", "wal_level": "logical"}
        self.server = stack.enter_context(closing(Postgres(port + COUNT, settings)))
        stack.callback(self._save_server_log)
        self._spare_port = port + COUNT + 1
        self.free_port: Final = port + COUNT + 3
        """The first of two consecutive ports that the site leaves free."""
        self.pooler: Final = Pooler(self.server, port + COUNT + 2) if is_pooled else None
        if self.pooler is not None:
            stack.callback(self.pooler.close)
        target = (self.pooler or self.server).port
        self.relays: Final = [stack.enter_context(closing(Relay(target))) for _ in range(COUNT)]
        self.replication: Final = stack.enter_context(closing(Relay(self.server.port)))
        """The relay between the primary and its replica."""
        self.processes: Final = Processes(self.server.url, folder, port, *options, count=COUNT)
        stack.callback(self.processes.stop)

    def start(self, number: int) -> None:
        """Starts a process with the cache of its previous start, and does not wait for it."""
        self.processes.launch(
            number, *self.processes.cache(number), database=url_of(self.relays[number].port)
        )

    def settle(self) -> int:
        """Waits until one process serves and all others stand by, and returns the serving process's number.
        Raises RuntimeError."""
        roles: list[str] = []

        def is_settled() -> bool:
            roles.clear()
            for number, node in sorted(self.processes.running.items()):
                if (code := node.process.poll()) is not None:
                    raise RuntimeError(f"p{number} exited unexpectedly with code {code}: {node.last_words()}")
                roles.append(node.last_line().partition(":")[0])
            return sorted(roles) == ["ready", *["standby"] * (COUNT - 1)]

        wait_until(is_settled, "one process serves and the others stand by")
        return roles.index("ready")

    def logged(self, pattern: str) -> list[str]:
        """Returns the matches of a regular expression in the logs of all processes, across restarts."""
        logs = sorted(self._folder.glob("p?.log"))
        return [match for log in logs for match in re.findall(pattern, log.read_text(errors="replace"))]

    def add_replica(self, *, is_synchronous: bool) -> Postgres:
        """Starts a replica of the current primary. Raises RuntimeError."""
        replica = start_replica(
            self.server, self._spare_port, self.replication, is_synchronous=is_synchronous
        )
        self._stack.callback(replica.close)
        self._stack.callback(self._save_server_log)
        return replica

    def fail_over(self, replica: Postgres) -> None:
        """Crashes the primary and promotes its replica. Any data that the replica has not received is
        lost."""
        self.server.stop(signal.SIGQUIT)
        self.replication.drop()
        self._save_server_log()
        self.server.close()
        replica.promote()
        self.server, self._spare_port = replica, self.server.port
        for relay in (*self.relays, self.replication):
            relay.target = replica.port
        self.replication.heal()

    def _save_server_log(self) -> None:
        if self.server.log.exists():
            shutil.copy(self.server.log, self._folder / f"{self.server.folder.name}.log")
