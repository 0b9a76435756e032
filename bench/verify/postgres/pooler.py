"""pgbouncer in transaction mode, on loopback."""

from __future__ import annotations

import signal
from typing import Final

from quorate.bench.harness.launcher import find_program
from quorate.bench.harness.ports import is_listening
from quorate.bench.verify.postgres.server import OWNER, PASSWORD, Daemon, Postgres

MISSING: Final = "pgbouncer is not installed: apt-get install pgbouncer"
POOL_SIZE: Final = 2
"""pgbouncer's pool size. It is smaller than the number of Quorate processes, so they must share connections
to the server."""


def program() -> str | None:
    """The path of pgbouncer; None if it is not installed."""
    return find_program("pgbouncer")


class Pooler:
    """A pgbouncer in front of a PostgreSQL server. It resets the session after each transaction, so nothing
    can rely on the session's state."""

    def __init__(self, server: Postgres, port: int) -> None:
        """Starts pgbouncer, with its files in the server's folder. Raises RuntimeError."""
        self.port: Final = port
        self._folder: Final = server.folder
        self._daemon: Daemon | None = None
        (self._folder / "users.txt").write_text(f'"{OWNER}" "{PASSWORD}"\n')
        (self._folder / "pgbouncer.ini").write_text(
            f"[databases]\n{OWNER} = host=127.0.0.1 port={server.port}\n"
            f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n"
            "auth_type = scram-sha-256\nauth_file = users.txt\n"
            f"pool_mode = transaction\ndefault_pool_size = {POOL_SIZE}\nserver_round_robin = 1\n"
            "server_reset_query_always = 1\nserver_login_retry = 1\n"
        )
        self.start()

    def start(self) -> None:
        """Starts pgbouncer, and waits until it listens. Raises RuntimeError."""
        executable = program()
        if executable is None:
            raise RuntimeError(MISSING)
        self._daemon = Daemon([executable, "pgbouncer.ini"], self._folder / "pgbouncer.log")
        try:
            self._daemon.wait_until(lambda: is_listening(self.port), "pgbouncer")
        except RuntimeError:
            self.close()
            raise

    def close(self) -> None:
        """Kills pgbouncer. :meth:`start` starts it again."""
        if self._daemon is not None:
            self._daemon.end(signal.SIGKILL)
            self._daemon = None
