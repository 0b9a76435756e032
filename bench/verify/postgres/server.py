"""A PostgreSQL server in a temporary directory, on loopback."""

from __future__ import annotations

import os
import pwd
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from quorate.bench.harness.launcher import Child, run

VARIABLE: Final = "QUORATE_POSTGRES_BIN"
"""The environment variable that names the folder with PostgreSQL's programs."""
MISSING: Final = f"no PostgreSQL server is installed: apt-get install postgresql, or set {VARIABLE}"
OWNER: Final = "app"
"""The name of an unprivileged role. The role owns the database of the same name."""
PASSWORD: Final = "pa55-of-the-app"


def programs() -> Path | None:
    """Returns the folder with ``initdb`` and the other PostgreSQL programs, or None if there is none."""
    if chosen := os.environ.get(VARIABLE):
        return Path(chosen)
    debian = sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"), key=lambda path: float(path.parts[-3]))
    initdb = debian[-1] if debian else shutil.which("initdb")
    return None if initdb is None else Path(initdb).resolve().parent


def unprivileged_options() -> dict[str, Any]:
    """Returns the ``Popen`` arguments that run a program as the user ``nobody`` if this process is root.
    PostgreSQL refuses to run as root."""
    if os.geteuid():
        return {}
    user = pwd.getpwnam("nobody")
    return {"user": user.pw_uid, "group": user.pw_gid, "extra_groups": []}


class Daemon(Child):
    """A server process that runs unprivileged. A watcher shell cleans up if the parent process exits first,
    even by SIGKILL. The shell then gets EOF on its input, stops the server and deletes the server's
    folder."""

    def __init__(self, command: Sequence[str], log: Path) -> None:
        super().__init__(command, log, cwd=log.parent, env=env_without_pg(), **unprivileged_options())
        script = 'read _; kill -QUIT "$1"; sleep 1; rm -rf "$2"'
        self._watcher: Final = subprocess.Popen(
            ["sh", "-c", script, "sh", str(self.process.pid), str(log.parent)],
            stdin=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )

    def end(self, number: signal.Signals = signal.SIGTERM) -> int:
        """Stops the server, but keeps its folder. The watcher shell is killed first, so that it does not
        delete the folder."""
        self._watcher.kill()
        self._watcher.communicate()
        return super().end(number)


class Postgres:
    """One server. :meth:`close` stops it and deletes its files."""

    def __init__(
        self,
        port: int,
        settings: Mapping[str, str] | None = None,
        *,
        primary: Postgres | None = None,
        parent: Path | None = None,
    ) -> None:
        """Creates and starts a server. It is a replica of ``primary`` if that is given. Otherwise it is a new
        server with a role and a database named ``OWNER``. Its folder is created in ``parent``, or by default
        in the temporary directory. Raises RuntimeError."""
        bin_folder = programs()
        if bin_folder is None:
            raise RuntimeError(MISSING)
        self.bin: Final = bin_folder
        self.port = port
        self.settings: Final = dict(settings or {})
        self.folder: Final = Path(tempfile.mkdtemp(prefix="quorate-postgres-", dir=parent))
        self.data: Final = self.folder / "data"
        self.log: Final = self.folder / "log"
        self.daemon: Daemon | None = None
        if user := unprivileged_options():
            os.chown(self.folder, user["user"], user["group"])
        try:
            if primary is None:
                self._create()
            else:
                self.run("pg_basebackup", *primary.as_superuser, "-D", str(self.data), "-RN", "-cfast")
                self.start()
        except BaseException:
            self.close()
            raise

    def _create(self) -> None:
        self.run("initdb", "-D", str(self.data), "-U", "postgres", "-N", "-E", "UTF8", "--locale=C")
        (self.data / "pg_hba.conf").write_text(
            "host all postgres 127.0.0.1/32 trust\nhost replication postgres 127.0.0.1/32 trust\n"
            "host all all 127.0.0.1/32 scram-sha-256\n"
        )
        with (self.data / "postgresql.conf").open("a") as settings:
            settings.write("password_encryption = scram-sha-256\n")  # PostgreSQL 13 has another default.
        self.start()
        self.sql(f"CREATE ROLE {OWNER} LOGIN PASSWORD '{PASSWORD}'", database="postgres")
        self.sql(f"CREATE DATABASE {OWNER} OWNER {OWNER}", database="postgres")

    @property
    def url(self) -> str:
        """The URL of the database that the role ``OWNER`` owns."""
        return url_of(self.port)

    @property
    def as_superuser(self) -> Sequence[str]:
        """Command-line options that connect PostgreSQL's programs to this server as the superuser."""
        return "-h", "127.0.0.1", "-p", str(self.port), "-U", "postgres"

    def run(self, program: str, *arguments: str, stdin: str = "") -> str:
        """Runs one of PostgreSQL's programs, and returns its output. Raises RuntimeError."""
        command = [str(self.bin / program), *arguments]
        return run(
            command, program, input=stdin, cwd=self.folder, env=env_without_pg(), **unprivileged_options()
        )

    def sql(self, statements: str, *, database: str = OWNER) -> str:
        """Runs statements as the superuser, and returns their rows. Raises RuntimeError."""
        options = "-XAtq", "-v", "ON_ERROR_STOP=1", "-d", database
        return self.run("psql", *self.as_superuser, *options, stdin=statements).strip()

    def start(self) -> None:
        """Starts the server, and waits until it accepts connections. Raises RuntimeError."""
        settings = {
            "port": str(self.port),
            "listen_addresses": "127.0.0.1",
            "unix_socket_directories": "",
            **self.settings,
        }
        options = [word for name, value in settings.items() for word in ("-c", f"{name}={value}")]
        daemon = self.daemon = Daemon([str(self.bin / "postgres"), "-D", str(self.data), *options], self.log)
        daemon.wait_until(lambda: self._is_ready(daemon.process.pid), "PostgreSQL")

    def _is_ready(self, pid: int) -> bool:
        try:
            lines = (self.data / "postmaster.pid").read_text().split()
        except FileNotFoundError:
            return False
        # Check the pid too, because after a crash the file from the previous start still says `ready`.
        return lines[:1] == [str(pid)] and lines[-1] in ("ready", "standby") and self._answers()

    def _answers(self) -> bool:
        ready = [str(self.bin / "pg_isready"), *self.as_superuser, "-q"]
        return subprocess.run(ready, check=False, env=env_without_pg()).returncode == 0

    def said(self) -> str:
        """Reads and returns the server's log."""
        return self.log.read_text(errors="replace")

    def stop(self, number: signal.Signals = signal.SIGINT) -> None:
        """Stops the server. SIGQUIT simulates a crash: the server writes nothing more, and runs recovery at
        its next start."""
        if self.daemon is not None:
            self.daemon.end(number)
            self.daemon = None

    def promote(self) -> None:
        """Makes a replica a primary, on a new timeline."""
        self.sql("SELECT pg_promote()")

    def close(self) -> None:
        """Stops the server, and deletes its files."""
        self.stop(signal.SIGQUIT)
        shutil.rmtree(self.folder, ignore_errors=True)


def url_of(*ports: int) -> str:
    """Returns a URL for the database ``OWNER`` that lists a loopback server at each of these ports."""
    hosts = ",".join(f"127.0.0.1:{port}" for port in ports)
    return f"postgresql://{OWNER}:{PASSWORD}@{hosts}/{OWNER}"


def env_without_pg() -> dict[str, str]:
    """The environment without the user's own ``PG*`` variables."""
    return {name: value for name, value in os.environ.items() if not name.startswith("PG")}
