"""Runs a cluster of any system on loopback: starts its servers, restarts those that get killed, and stops
them all."""

from __future__ import annotations

import atexit
import shlex
import signal
import subprocess
import threading
import time
import urllib.request
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import msgspec

from quorate.bench.harness.launcher import WAIT_SECONDS, Child, last_words

STOP_SECONDS: Final = 20.0
"""How long a server may take to exit before it is killed."""
LOG_TAIL_LINES: Final = 6
"""How many lines of a server's output the error message quotes if the server does not start."""


class Servers:
    """The processes of one cluster. Their output goes to ``NAME.log`` beside their data."""

    def __init__(
        self,
        directory: Path,
        leads: Callable[[str], bool] = lambda address: False,
        stop_seconds: float = STOP_SECONDS,
    ) -> None:
        """``leads`` returns whether the server at an address is the leader. It may raise OSError."""
        self._stop_seconds: Final = stop_seconds
        self.directory: Final = directory
        self.addresses: Sequence[str] = ()
        """The addresses for clients: one for each node, or just one if only that node accepts clients."""
        self._is_leader: Final = leads
        self._children: Final[dict[str, Child]] = {}
        self._commands: Final[dict[str, tuple[Sequence[str], Mapping[str, str] | None]]] = {}
        self._lock: Final = threading.Lock()
        self._is_stopped = False
        atexit.register(self.stop)

    @property
    def pids(self) -> list[int]:
        """The servers' process ids, in the order in which they were started."""
        return [child.process.pid for child in self._children.values()]

    @property
    def target(self) -> str:
        """The servers' addresses, separated by commas. The current leader's address comes first."""
        return ",".join(address for address, _ in self.placed())

    def placed(self) -> list[tuple[str, int | None]]:
        """Returns pairs of address and process id, with the current leader first. The ids are None unless
        there is one address for each process."""
        pids = self.pids if len(self.addresses) == len(self._children) else [None] * len(self.addresses)
        return sorted(zip(self.addresses, pids, strict=True), key=self._is_follower)

    def _is_follower(self, address_and_pid: tuple[str, int | None]) -> bool:
        try:
            return not self._is_leader(address_and_pid[0])
        except OSError:
            return True

    def start(self, name: str, command: Sequence[str], environment: Mapping[str, str] | None = None) -> None:
        """Starts a server without waiting for it. If it cannot be started, stops the other servers and raises
        RuntimeError."""
        self._commands[name] = command, environment
        self._log(name).write_text(f"$ {shlex.join(command)}\n")
        try:
            self.restart(name)
        except OSError as error:
            self.stop()
            raise RuntimeError(f"{name} cannot be started: {error}") from error

    def restart(self, name: str) -> None:
        """Starts a server that is not running."""
        command, environment = self._commands[name]
        # A separate process group keeps Ctrl-C from reaching the server. A separate session would too, but it
        # would change scheduling: the kernel divides CPU time among sessions first, and then among processes.
        self._children[name] = Child(
            command, self._log(name), env=environment, cwd=self.directory, process_group=0
        )

    def send_signal(self, name: str, number: signal.Signals) -> None:
        """Sends a signal to a server, unless it has exited. After SIGKILL, waits for it to exit."""
        self._children[name].process.send_signal(number)
        if number == signal.SIGKILL:
            self._children[name].process.wait()

    def keep(self, codes: Collection[int] = (-signal.SIGKILL,)) -> None:
        """From now on, restarts every server that exits with one of ``codes``. By default, it restarts the
        servers that SIGKILL kills."""
        for name in self._children:
            threading.Thread(target=self._keep, args=(name, codes), daemon=True).start()

    def _keep(self, name: str, codes: Collection[int]) -> None:
        while self._children[name].process.wait() in codes:
            with self._lock:  # Otherwise a server could start after `stop`, and outlive the program.
                if self._is_stopped:
                    return
                self.restart(name)

    def wait(self, is_ready: Callable[[], bool], seconds: float = WAIT_SECONDS) -> None:
        """Polls ``is_ready`` until it returns True; an OSError from it counts as not ready. Stops all servers
        and raises RuntimeError if a server exits, or after ``seconds``."""
        deadline = time.monotonic() + seconds
        reason = f"not all of {', '.join(self._children)} served within {seconds:.0f} s"
        while time.monotonic() < deadline:
            if exited := self._exited_names():
                code = self._children[exited[0]].process.returncode
                reason = f"{exited[0]} exited with code {code} instead of serving"
                break
            with suppress(OSError):  # The server does not listen yet.
                if is_ready():
                    return
            time.sleep(0.05)
        log_tails = self.last_words()
        self.stop()
        raise RuntimeError(f"{reason}\n{log_tails}")

    def stop(self) -> None:
        """Stops the servers, and waits for them. An interrupt during the wait kills them. Safe to call
        repeatedly."""
        with self._lock:
            self._is_stopped = True
        try:
            for child in self._children.values():
                child.process.terminate()
            deadline = time.monotonic() + self._stop_seconds
            for child in self._children.values():
                with suppress(subprocess.TimeoutExpired):
                    child.wait(max(deadline - time.monotonic(), 0.1))
        except KeyboardInterrupt:
            for child in self._children.values():
                child.end(signal.SIGKILL)
            raise
        finally:
            atexit.unregister(self.stop)

    def _exited_names(self) -> list[str]:
        return [name for name, child in self._children.items() if child.process.poll() is not None]

    def _log(self, name: str) -> Path:
        return self.directory / f"{name}.log"

    def last_words(self) -> str:
        """Returns the last lines of output of the servers that have exited, or of all servers if none has."""
        names = self._exited_names() or self._children
        return "\n".join(f"{name}:\n{last_words(self._log(name), lines=LOG_TAIL_LINES)}" for name in names)


class CountingServers(Servers):
    """Servers that report how many disk syncs they have made."""

    def __init__(self, directory: Path, leads: Callable[[str], bool], counts: Callable[[str], int]) -> None:
        """``counts`` returns the number of disk syncs of the server at an address since it started. It may
        raise OSError."""
        super().__init__(directory, leads)
        self._counts: Final = counts

    def syncs(self) -> int:
        """Returns the total number of disk syncs since the servers started. Raises RuntimeError if a server
        does not answer."""
        try:
            return sum(map(self._counts, self.addresses))
        except OSError as error:
            raise RuntimeError(f"a server does not report its syncs: {error}") from None


def node_names(nodes: int) -> list[str]:
    """Returns the names ``n1``, ``n2`` and so on, one for each node."""
    return [f"n{number + 1}" for number in range(nodes)]


def make_directory(parent: Path, name: str) -> Path:
    """Creates a node's directory, and returns its absolute path. Raises RuntimeError if it exists and is not
    empty."""
    path = parent / name
    path.mkdir(parents=True, exist_ok=True)
    if any(path.iterdir()):
        raise RuntimeError(f"{path} is not empty: a cluster needs a new directory")
    return path.resolve()


def said(command: Sequence[str]) -> str:
    """Runs a program, and returns its output. Returns an empty string if it cannot run or times out."""
    try:
        result = subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=30,
            check=False,
        )
    except OSError, subprocess.TimeoutExpired:
        return ""
    return result.stdout


def ask(url: str, body: object = None) -> Any:
    """Sends a GET, or a POST if ``body`` is given, and returns the decoded JSON response. Raises OSError."""
    return msgspec.json.decode(fetch_text(url, None if body is None else msgspec.json.encode(body)))


def fetch_text(url: str, body: bytes | None = None) -> str:
    """Sends a GET, or a POST if ``body`` is given, and returns the response as text. Raises OSError."""
    with urllib.request.urlopen(urllib.request.Request(url, data=body), timeout=5) as answer:
        text: str = answer.read().decode()
    return text
