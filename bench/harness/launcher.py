"""Starts child processes, waits for them, and stops them. This module starts every server and load generator
of ``bench``.

A child's standard error goes to a file, never to a pipe: nothing reads it while the child runs, and a full
pipe would block the child. The file's last line explains most failures, so error messages quote it.
``launcher_async.py`` has the equivalent functions for trio tasks.
"""

from __future__ import annotations

import os
import shlex
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from importlib.resources import files
from importlib.util import find_spec
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

from quorate.primitives.version import VERSION

CODE: Final = Path(str(files("quorate"))).parent
"""The folder with this process's ``quorate`` package: a checkout, or ``site-packages``."""
COMMAND: Final = (sys.executable, "-P", "-m", "quorate")
"""The command that runs Quorate's CLI. ``-P`` keeps the working directory off ``sys.path``, so that source
files there cannot shadow the compiled core."""
WAIT_SECONDS: Final = 60.0
"""The timeout for waiting on a child process. It is long enough even for a busy host."""
_POLL_SECONDS: Final = 0.02


def bench_command(module: str, *arguments: str) -> list[str]:
    """The command line of ``python -m quorate.bench.MODULE``."""
    return [sys.executable, "-P", "-m", f"quorate.bench.{module}", *arguments]


def child_environment(code: Path = CODE) -> dict[str, str]:
    """Returns the environment for a child process. The child imports Quorate from ``code``, and has no
    ``QUORATE_URL``, so it cannot reach the user's cluster by mistake."""
    inherited = {name: value for name, value in os.environ.items() if name != "QUORATE_URL"}
    return {**inherited, "PYTHONPATH": str(code)}


def describe_version() -> str:
    """Quorate's version, and whether its core is compiled."""
    core = find_spec("quorate.raftgroup.replica")
    compiled = core is not None and core.origin is not None and not core.origin.endswith(".py")
    return VERSION + (", core compiled" if compiled else ", interpreted")


def find_program(name: str) -> str | None:
    """Returns the path of a program, or None. Also searches ``/usr/sbin``, where Debian installs servers,
    because only root has that directory in ``PATH``."""
    return shutil.which(name) or shutil.which(name, path="/usr/sbin")


@contextmanager
def temporary_directory(parent: Path | None = None) -> Iterator[Path]:
    """Yields a new temporary directory, and removes it when the block exits."""
    with TemporaryDirectory(prefix="quorate-bench-", dir=parent, ignore_cleanup_errors=True) as name:
        yield Path(name)


def run(command: Sequence[str], what: str = "", *, input: str = "", **options: Any) -> str:
    """Runs a command to completion, and returns its output. Raises RuntimeError if it fails. The error
    message names the command by ``what``, or by its command line if ``what`` is empty. ``options`` are passed
    to ``Popen``."""
    options.setdefault("env", child_environment())
    result = subprocess.run(command, input=input, capture_output=True, text=True, check=False, **options)
    if result.returncode:
        raise RuntimeError(f"{what or shlex.join(command)} failed: {result.stderr.strip()}")
    return str(result.stdout)


def wait_until(holds: Callable[[], object], what: str, poll_seconds: float = 0.05) -> None:
    """Polls a condition until it is true. On timeout, raises RuntimeError with ``what`` in its message."""
    deadline = time.monotonic() + WAIT_SECONDS
    while not holds():
        if time.monotonic() > deadline:
            raise RuntimeError(f"timed out after {WAIT_SECONDS:g} s while waiting until {what}")
        time.sleep(poll_seconds)  # The condition is about another process, which sends no event.


def last_words(log: Path, start: int = 0, lines: int = 1) -> str:
    """Returns the last ``lines`` lines of a log, ignoring everything before the byte offset ``start``."""
    text = log.read_bytes()[start:].decode(errors="replace")
    return "\n".join(text.strip().splitlines()[-lines:]) or "no message"


class Child:
    """A child process whose output is appended to a log file. A restart needs a new instance."""

    def __init__(self, command: Sequence[str], log: Path, **options: Any) -> None:
        """Starts the program, and appends its output to ``log``, which may also hold the output of earlier
        runs. ``options`` are passed to ``Popen``. Raises OSError."""
        self._log: Final = log
        with log.open("ab") as file:
            self._log_start: Final = file.tell()
            options = {"stdin": subprocess.DEVNULL, "stdout": file, "env": child_environment(), **options}
            self.process: Final[subprocess.Popen[bytes]] = subprocess.Popen(command, stderr=file, **options)

    def said(self) -> str:
        """Returns everything that this process has logged."""
        with self._log.open("rb") as log:
            log.seek(self._log_start)
            return log.read().decode(errors="replace")

    def last_words(self) -> str:
        """Returns the last line that this process has logged."""
        return last_words(self._log, self._log_start)

    def wait_until(self, is_ready: Callable[[], bool], name: str) -> None:
        """Polls until a server is ready. Raises RuntimeError if it exits first, or takes too long."""
        deadline = time.monotonic() + WAIT_SECONDS
        while not is_ready():
            if self.process.poll() is not None or time.monotonic() > deadline:
                raise RuntimeError(f"{name} does not start: {self.said()[-1000:]}")
            time.sleep(_POLL_SECONDS)  # A server does not signal that it is ready.

    def wait(self, seconds: float) -> int:
        """Waits for the process, and returns its exit code. If the process still runs after ``seconds``,
        kills it and raises subprocess.TimeoutExpired."""
        try:
            return self.process.wait(seconds)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
            raise

    def end(self, number: signal.Signals = signal.SIGTERM) -> int:
        """Sends a signal unless the process has exited, and then calls :meth:`wait`."""
        self.process.send_signal(number)
        return self.wait(WAIT_SECONDS)
