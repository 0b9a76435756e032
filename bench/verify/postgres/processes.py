"""Processes of ``quorate serve --database`` on loopback, numbered from 0."""

from __future__ import annotations

import signal
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from quorate.bench.harness.launcher import CODE, WAIT_SECONDS
from quorate.bench.harness.nodes.process import START_SECONDS, NodeProcess

LINGERS: Final = "for the database before it stops"
"""A stopping process logs this when it cannot use the database."""
_PAUSE_S: Final = 0.02


class Processes:
    """The processes of one cluster. Process ``n`` listens at ``port + n``."""

    def __init__(self, database: str, folder: Path, port: int, *options: str, count: int = 3) -> None:
        """The processes write their logs to ``folder``. All of them get the command-line ``options``."""
        self.database: Final = database
        self.folder: Final = folder
        self.addresses: Final = [f"127.0.0.1:{port + number}" for number in range(count)]
        self._options: Final = options
        self.running: Final[dict[int, NodeProcess]] = {}

    @property
    def url(self) -> str:
        """The URL with which clients connect to the cluster."""
        return f"quorate://{','.join(self.addresses)}"

    def launch(
        self, number: int, *options: str, database: str | None = None, code: Path = CODE
    ) -> NodeProcess:
        """Starts a process without waiting for it. Pass ``code`` to run the packages of another release."""
        arguments: Sequence[str] = [
            "--database",
            database or self.database,
            "--name",
            f"p{number}",
            "--listen",
            self.addresses[number],
            *self._options,
            *options,
        ]
        process = NodeProcess(arguments, self.folder / f"p{number}.log", log_level="info", code=code)
        self.running[number] = process
        return process

    def start(self, number: int, *options: str, database: str | None = None) -> NodeProcess:
        """Starts a process, and waits until it serves or stands by. Raises RuntimeError."""
        process = self.launch(number, *options, database=database)
        process.wait_until_ready()
        return process

    def cache(self, number: int) -> tuple[str, str]:
        """Returns the ``--data`` option that lets process ``number`` keep its cache across restarts."""
        return "--data", str(self.folder / f"cache-{number}")

    def active(self, *, besides: int | None = None) -> int:
        """Waits until a process reports that it is serving, and returns that process's number. The process
        ``besides`` is ignored. Raises RuntimeError."""
        deadline = time.monotonic() + START_SECONDS
        while time.monotonic() < deadline:
            for number in self.running:
                if number != besides and self._serves(number):
                    return number
            time.sleep(_PAUSE_S)
        raise RuntimeError(f"no process serves: {self.last_words()}")

    def last_words(self) -> dict[int, str]:
        """The last line in the log of each process."""
        return {number: process.last_words() for number, process in self.running.items()}

    def end(self, number: int, stop_signal: signal.Signals = signal.SIGTERM) -> int:
        """Stops a process, even a frozen one, and returns its exit code."""
        process = self.running.pop(number)
        if stop_signal != signal.SIGKILL:
            process.process.send_signal(signal.SIGCONT)
        return process.end(stop_signal)

    def stop(self) -> None:
        """Stops all processes. The standbys are stopped first, so that none of them takes over. A process
        that begins to wait for its database is killed."""
        for number in sorted(self.running, key=self._serves):
            node, deadline = self.running[number], time.monotonic() + WAIT_SECONDS
            node.process.send_signal(signal.SIGCONT)
            node.process.terminate()
            while node.process.poll() is None and LINGERS not in node.said() and time.monotonic() < deadline:
                time.sleep(_PAUSE_S)
            self.end(number, signal.SIGKILL)

    def _serves(self, number: int) -> bool:
        return self.running[number].last_line().startswith("ready:")
