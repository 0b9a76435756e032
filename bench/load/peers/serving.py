"""Starts the servers of other systems on loopback, waits for them, and makes sure that they end."""

from __future__ import annotations

import atexit
import shlex
import shutil
import signal
import subprocess
import threading
import time
import urllib.request
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import msgspec

from quorate.bench.load.runs.scratch import free_port

START_SECONDS: Final = 60.0
"""For all servers of a cluster to serve."""
STOP_SECONDS: Final = 20.0
"""For a server to end before it is killed."""
WORDS_LINES: Final = 6
"""Lines of a server's output in the error when it does not start."""


class Servers:
    """The processes of one cluster; see :class:`quorate.bench.load.runs.subjects.Cluster`. Their output goes
    to ``NAME.log`` beside their data."""

    def __init__(
        self, directory: Path, leads: Callable[[str], bool] = lambda address: False,
        stop_seconds: float = STOP_SECONDS,
    ) -> None:
        """``leads``: whether the server at an address leads. It may raise OSError."""
        self._stop_seconds: Final = stop_seconds
        self.directory: Final = directory
        self.addresses: Sequence[str] = ()
        """For clients: of each node, or only of the one that accepts them."""
        self._leads: Final = leads
        self._processes: Final[dict[str, subprocess.Popen[bytes]]] = {}
        self._commands: Final[dict[str, tuple[Sequence[str], Mapping[str, str] | None]]] = {}
        self._lock: Final = threading.Lock()
        self._is_stopped = False
        atexit.register(self.stop)

    @property
    def pids(self) -> list[int]:
        """The processes, in the order in which they were started."""
        return [process.pid for process in self._processes.values()]

    @property
    def target(self) -> str:
        """The addresses separated by commas, the current leader's first."""
        return ",".join(address for address, _ in self.placed())

    def placed(self) -> list[tuple[str, int | None]]:
        """Addresses with their processes, if each has one. The current leader comes first."""
        pids = self.pids if len(self.addresses) == len(self._processes) else [None] * len(self.addresses)
        return sorted(zip(self.addresses, pids, strict=True), key=self._follows)

    def _follows(self, placed: tuple[str, int | None]) -> bool:
        try:
            return not self._leads(placed[0])
        except OSError:
            return True

    def start(self, name: str, command: Sequence[str], environment: Mapping[str, str] | None = None) -> None:
        """Starts a server, and does not wait for it. Raises RuntimeError after it has stopped the others."""
        self._commands[name] = command, environment
        self._log(name).write_text(f"$ {shlex.join(command)}\n")
        try:
            self._spawn(name)
        except OSError as error:
            self.stop()
            raise RuntimeError(f"{name} cannot be started: {error}") from error

    def restart(self, name: str) -> None:
        """Starts a server again that has ended."""
        self._spawn(name)

    def _spawn(self, name: str) -> None:
        command, environment = self._commands[name]
        with self._log(name).open("ab") as log:
            # A process group of its own keeps Ctrl-C away from the server. So would a session, but the kernel
            # shares processor time among sessions before it shares it among processes.
            self._processes[name] = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment,
                cwd=self.directory, process_group=0,
            )

    def send_signal(self, name: str, number: signal.Signals) -> None:
        """Sends a signal to a server, unless it has ended. After SIGKILL, waits until it has."""
        self._processes[name].send_signal(number)
        if number == signal.SIGKILL:
            self._processes[name].wait()

    def keep(self, codes: Collection[int] = (-signal.SIGKILL,)) -> None:
        """Restarts servers that exit with one of ``codes`` from now on: by default those killed by
        SIGKILL."""
        for name in self._processes:
            threading.Thread(target=self._keep, args=(name, codes), daemon=True).start()

    def _keep(self, name: str, codes: Collection[int]) -> None:
        while self._processes[name].wait() in codes:
            with self._lock:
                if self._is_stopped:
                    return
                self._spawn(name)

    def wait(self, is_ready: Callable[[], bool], seconds: float = START_SECONDS) -> None:
        """Waits until ``is_ready`` returns True. It may raise OSError until then. Stops all servers and
        raises RuntimeError if one ends, or after ``seconds``."""
        deadline = time.monotonic() + seconds
        why = f"not all of {', '.join(self._processes)} served within {seconds:.0f} s"
        while time.monotonic() < deadline:
            ended = [name for name, process in self._processes.items() if process.poll() is not None]
            if ended:
                code = self._processes[ended[0]].returncode
                why = f"{ended[0]} ended with code {code} instead of serving"
                break
            try:
                if is_ready():
                    return
            except OSError:
                pass  # The server does not listen yet.
            time.sleep(0.05)
        said = self.last_words()
        self.stop()
        raise RuntimeError(f"{why}\n{said}")

    def stop(self) -> None:
        """Stops the servers, and waits for them. An interrupt meanwhile kills them. Safe to repeat."""
        with self._lock:
            self._is_stopped = True
        try:
            self._end()
        except KeyboardInterrupt:
            for process in self._processes.values():
                process.kill()
                process.wait()
            raise
        finally:
            atexit.unregister(self.stop)

    def _end(self) -> None:
        for process in self._processes.values():
            if process.poll() is None:
                process.terminate()
        deadline = time.monotonic() + self._stop_seconds
        for process in self._processes.values():
            try:
                process.wait(max(deadline - time.monotonic(), 0.1))
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()

    def _log(self, name: str) -> Path:
        return self.directory / f"{name}.log"

    def last_words(self) -> str:
        """The last output of servers that have ended, or of all servers if none has."""
        ended = [name for name, process in self._processes.items() if process.poll() is not None]
        return "\n".join(f"{name}:\n{self._end_of_log(name)}" for name in ended or self._processes)

    def _end_of_log(self, name: str) -> str:
        lines = self._log(name).read_text(errors="replace").strip().splitlines()
        return "\n".join(f"  {line}" for line in lines[-WORDS_LINES:])


class CountingServers(Servers):
    """Servers that count their syncs."""

    def __init__(self, directory: Path, leads: Callable[[str], bool], counts: Callable[[str], int]) -> None:
        """``counts``: the syncs of the server at an address since it started. It may raise OSError."""
        super().__init__(directory, leads)
        self._counts: Final = counts

    def syncs(self) -> int:
        """Syncs of all servers since they started. Raises RuntimeError if one does not answer."""
        try:
            return sum(map(self._counts, self.addresses))
        except OSError as error:
            raise RuntimeError(f"a server does not report its syncs: {error}") from None


def free_ports(count: int) -> list[int]:
    """Free ports in a row on loopback. Raises OSError."""
    low = free_port(range(count))
    return list(range(low, low + count))


def node_names(nodes: int) -> list[str]:
    """``n1``, ``n2``, ``n3``."""
    return [f"n{number + 1}" for number in range(nodes)]


def make_directory(parent: Path, name: str) -> Path:
    """A new directory for a node. Raises RuntimeError if it exists and is not empty."""
    path = parent / name
    path.mkdir(parents=True, exist_ok=True)
    if any(path.iterdir()):
        raise RuntimeError(f"{path} is not empty: a cluster needs a new directory")
    return path.resolve()


def find_program(name: str) -> str | None:
    """The path of a program. Debian keeps servers in a directory that only root has on its path."""
    return shutil.which(name) or shutil.which(name, path="/usr/sbin")


def said(command: Sequence[str]) -> str:
    """The output of a program. Empty if it cannot run."""
    try:
        done = subprocess.run(
            command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
            timeout=30, check=False,
        )
    except (OSError, subprocess.TimeoutExpired):
        return ""
    return done.stdout


def ask(url: str, body: object = None) -> Any:
    """The JSON answer to a GET, or to a POST of ``body``. Raises OSError."""
    return msgspec.json.decode(ask_text(url, None if body is None else msgspec.json.encode(body)))


def ask_text(url: str, body: bytes | None = None) -> str:
    """The answer to a GET, or to a POST of ``body``. Raises OSError."""
    with urllib.request.urlopen(urllib.request.Request(url, data=body), timeout=5) as answer:
        text: str = answer.read().decode()
    return text
