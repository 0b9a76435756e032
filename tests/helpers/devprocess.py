"""A ``quorate dev`` for tests: real processes on free ports, always stopped at the end."""

from __future__ import annotations

import os
import queue
import re
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterable
from functools import cache
from pathlib import Path
from types import TracebackType

import quorate as quorate_package
from tests.helpers import loaded_command as loading
from tests.helpers.ports import free_port
from tests.helpers.progress import without_progress
from tests.helpers.waiting import GUARD_S, wait_until

ISOLATED = ("unshare", "--map-root-user", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh")
"""Runs the words after it in a network namespace of their own."""
ROOT = Path(__file__).resolve().parents[2]
CODE = Path(quorate_package.__file__).resolve().parents[1]
"""Where the tested package is: in this checkout, or where its compiled wheel is installed."""
COMMAND = [sys.executable, "-P", "-m", "quorate"]
Run = Callable[..., tuple[int, str, str]]
"""Runs a command line. Returns its exit code, standard output and standard error."""


def environment(**more: str) -> dict[str, str]:
    """An environment with the tested package and with ``tests``, but without the user's cluster."""
    inherited = {name: value for name, value in os.environ.items() if name != "QUORATE_URL"}
    return {**inherited, "PYTHONPATH": os.pathsep.join((str(CODE), str(ROOT))), **more}


def limit(time: str) -> tuple[str, ...]:
    """Options for a short time limit that is meant to pass. It counts from a node's answer, so a busy
    computer has time to connect."""
    return "--wait", "60s", "--timeout", time


class Dev:
    """A running ``quorate dev``."""

    def __init__(self, *arguments: str, nodes: int = 1, groups: int = 4, port: int | None = None) -> None:
        self.port = free_port(nodes) if port is None else port
        self.nodes = nodes
        self.process = subprocess.Popen(
            [
                *COMMAND,
                "dev",
                "--nodes",
                str(nodes),
                "--groups",
                str(groups),
                "--port",
                str(self.port),
                *arguments,
            ],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            env=environment(),
            start_new_session=True,
        )
        self._lines: queue.Queue[str | None] = queue.Queue()
        self.errors: list[str] = []
        self.seen: list[str] = []
        self.pids: dict[str, int] = {}
        """The latest pid of each node, by name."""
        self._readers = [threading.Thread(target=read) for read in (self._read_output, self._read_errors)]
        for reader in self._readers:
            reader.start()

    def _read_output(self) -> None:
        assert self.process.stdout is not None
        for line in self.process.stdout:
            self._lines.put(line.rstrip("\n"))
        self._lines.put(None)

    def _read_errors(self) -> None:
        assert self.process.stderr is not None
        self.errors.extend(line.rstrip("\n") for line in self.process.stderr)

    @property
    def url(self) -> str:
        """The URL of the cluster."""
        addresses = (f"127.0.0.1:{self.port + number}" for number in range(self.nodes))
        return f"quorate://{','.join(addresses)}"

    def wait_for(self, pattern: str, seconds: float = GUARD_S) -> re.Match[str]:
        """Waits for the next line of standard output that begins with ``pattern``."""
        deadline = time.monotonic() + seconds
        while True:
            line = self._lines.get(timeout=max(0.0, deadline - time.monotonic()))
            if line is None:
                self.process.wait()
                raise AssertionError(f"dev ended without {pattern!r}: {self.seen} {self.errors}")
            self.seen.append(line)
            if node := re.match(r"node: (\S+) pid=(\d+) ", line):
                self.pids[node[1]] = int(node[2])
            if match := re.match(pattern, line):
                return match

    def wait_until_ready(self) -> None:
        """Waits until the cluster serves clients."""
        self.wait_for("ready: ")

    def kill(self, name: str) -> None:
        """Kills a node's process with -9."""
        os.kill(self.pids[name], signal.SIGKILL)

    def stop(self, number: int = signal.SIGINT) -> int:
        """Stops the cluster with a signal. Returns the exit code."""
        if self.process.poll() is None:
            self.process.send_signal(number)
        try:
            code = self.process.wait(timeout=GUARD_S)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
            raise
        for reader in self._readers:
            reader.join()
        for pipe in (self.process.stdout, self.process.stderr):
            assert pipe is not None
            pipe.close()
        return code

    def __enter__(self) -> Dev:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.stop()


@cache
def loaded_command() -> list[str]:
    """Like ``COMMAND``, for commands that do not need to load the program anew. That needs ``pidfd_open``,
    which macOS and the Pythons of conda-forge lack."""
    return loading.start(environment(PYTHONPATH=str(CODE))) if hasattr(os, "pidfd_open") else COMMAND


def program(text: str) -> list[str]:
    """The command line of a program in Python, which makes errors of warnings."""
    command = [sys.executable, "-W", "error"] if loaded_command() is COMMAND else loaded_command()
    return [*command, "-c", text]


def quorate(
    *arguments: str,
    url: str | None = None,
    timeout: float = GUARD_S,
    stdin: str | None = None,
    code: Path = CODE,
) -> subprocess.CompletedProcess[str]:
    """Runs the command line in its own process, with the packages in the directory ``code``."""
    where = {} if url is None else {"QUORATE_URL": url}
    command = loaded_command() if code == CODE else COMMAND
    done = subprocess.run(
        [*command, *arguments],
        capture_output=True,
        text=True,
        timeout=timeout,
        check=False,
        input=stdin,
        env=environment(PYTHONPATH=str(code), **where),
    )
    done.stderr = without_progress(done.stderr)
    return done


def kill_and_wait(pids: Iterable[int]) -> None:
    """Kills processes that need not be children. Until they have ended, they hold locks and write files."""
    killed = list(dict.fromkeys(pids))
    for pid in killed:
        os.kill(pid, signal.SIGKILL)
    wait_until(lambda: all(map(gone, killed)))


def gone(pid: int) -> bool:
    """Whether the process has ended. A zombie counts as ended once its other threads have."""
    try:
        is_zombie = "Z" in Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
        return is_zombie and len(os.listdir(f"/proc/{pid}/task")) <= 1
    except FileNotFoundError, ProcessLookupError:
        return True
