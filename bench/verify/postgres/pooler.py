"""pgbouncer in transaction mode, on loopback."""

from __future__ import annotations

import os
import shutil
import signal
import socket
import subprocess
import time
from typing import Final

from quorate.bench.verify.postgres.server import (
    OWNER,
    PASSWORD,
    START_S,
    Postgres,
    end_with_this_process,
    stop,
    unprivileged,
)

MISSING: Final = "pgbouncer is not installed: apt-get install pgbouncer"
POOL: Final = 2
"""Fewer connections to the server than there are processes, so each serves several of them in turn."""
_PAUSE_S: Final = 0.02


def program() -> str | None:
    """The path of pgbouncer; None if it is not installed."""
    return shutil.which("pgbouncer", path=f"{os.environ.get('PATH', '')}{os.pathsep}/usr/sbin")


class Pooler:
    """One pgbouncer before a server. It resets the session after each transaction, so nothing can rely on
    the session's state."""

    def __init__(self, server: Postgres, port: int) -> None:
        """Starts it, with its files in the server's folder. Raises RuntimeError."""
        self.port: Final = port
        self._folder: Final = server.folder
        self._running: tuple[subprocess.Popen[bytes], subprocess.Popen[bytes]] | None = None
        (self._folder / "users.txt").write_text(f'"{OWNER}" "{PASSWORD}"\n')
        (self._folder / "pgbouncer.ini").write_text(
            f"[databases]\n{OWNER} = host=127.0.0.1 port={server.port}\n"
            f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n"
            "auth_type = scram-sha-256\nauth_file = users.txt\n"
            f"pool_mode = transaction\ndefault_pool_size = {POOL}\nserver_round_robin = 1\n"
            "server_reset_query_always = 1\nserver_login_retry = 1\n"
        )
        self.start()

    def start(self) -> None:
        """Starts it, and waits until it listens. Raises RuntimeError."""
        found = program()
        if found is None:
            raise RuntimeError(MISSING)
        path = self._folder / "pgbouncer.log"
        with path.open("ab") as log:
            process = subprocess.Popen(
                [found, "pgbouncer.ini"], stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=self._folder,
                **unprivileged(),
            )
        self._running = process, end_with_this_process(process, self._folder)
        deadline = time.monotonic() + START_S
        while not self._listens():
            if process.poll() is not None or time.monotonic() > deadline:
                self.close()
                raise RuntimeError(f"pgbouncer does not start: {path.read_text(errors='replace')[-1000:]}")
            time.sleep(_PAUSE_S)

    def _listens(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def close(self) -> None:
        """Kills it. :meth:`start` starts it again."""
        if self._running is not None:
            stop(*self._running, signal.SIGKILL)
            self._running = None
