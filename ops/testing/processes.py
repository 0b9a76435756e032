"""The test program's side of running nodes: starts their processes, and controls them."""

from __future__ import annotations

import atexit
import os
import select
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

import msgspec

from quorate.ops.cli.signals import describe_exit
from quorate.ops.testing.requests import Flags, Request, Signal, Start, Wait
from quorate.shards.requirements import require_rocksdb
from quorate.shards.runtime.process.config import SALT_VARIABLE, StartError
from quorate.shards.storage.store.forks import cancel_close_in_children, close_in_children

_LOG_LINES: Final = 20
"""The number of lines from the end of a node's log that an error message includes."""


class Launcher:
    """The test program's connection to the launcher process, which starts its nodes; see
    :mod:`quorate.ops.testing.launcher`."""

    def __init__(self) -> None:
        require_rocksdb()
        self._lock: Final = threading.Lock()
        self._control, child_socket = socket.socketpair()
        self._errors: Final = tempfile.TemporaryFile()  # noqa: SIM115  # open as long as the process
        with child_socket:
            self._process: Final = subprocess.Popen(
                [sys.executable, "-P", "-m", "quorate.ops.testing.launcher"],
                stdin=child_socket.fileno(),
                stdout=self._errors,
                stderr=self._errors,
                process_group=0,  # Ctrl-C at the terminal is for the tests.
            )
        self._request_number = 0
        """The sequence number of the last request."""
        close_in_children(self._control.close)

    @property
    def has_ended(self) -> bool:
        return self._process.poll() is not None

    def ask(self, request: Request, channel: socket.socket | None = None) -> int:
        """Sends a request to the launcher process, and returns the answer. If ``channel`` is given, passes
        that socket along for the new node."""
        if self._control.fileno() < 0:
            raise RuntimeError("a test cluster belongs to the process that started it, not to its forks")
        with self._lock:
            self._request_number += 1
            line = b"%d %s\n" % (self._request_number, msgspec.json.encode(request))
            descriptors = [] if channel is None else [channel.fileno()]
            try:
                socket.send_fds(self._control, [line], descriptors)
                with self._control.makefile("rb", buffering=0) as answers:
                    for answer in answers:
                        number, _, value = answer.partition(b" ")
                        if (
                            int(number) == self._request_number
                        ):  # Ctrl-C may have left answers to earlier requests.
                            return int(value)
            except ConnectionError:
                pass  # The launcher has exited; report why below.
        self._process.wait()
        self._errors.seek(0)
        output = self._errors.read().decode(errors="replace").strip()
        raise RuntimeError(
            f"the process that starts nodes {describe_exit(self._process.returncode)}: {output}"
        )

    def close(self) -> None:
        """Stops the launcher process and all nodes that it started, and waits until the launcher has
        exited."""
        cancel_close_in_children(self._control.close)
        self._control.close()
        self._process.wait()
        self._errors.close()


_launcher: Launcher | None = None
_launcher_lock: Final = threading.Lock()


def launcher() -> Launcher:
    """Returns this program's launcher process, and starts it if needed. Later clusters reuse the launcher. It
    exits when the program does, even if the program is killed."""
    global _launcher  # noqa: PLW0603
    with _launcher_lock:
        if _launcher is None or _launcher.has_ended:
            _launcher = Launcher()
            atexit.register(_launcher.close)
            close_in_children(_forget_launcher)
        return _launcher


def _forget_launcher() -> None:
    """Drops the inherited launcher in a forked child, which then starts its own when it needs one."""
    global _launcher  # noqa: PLW0603
    _launcher = None


class NodeProcess:
    """One process of a node, from its start to its exit. Threads may share it."""

    def __init__(self, options: Flags, log: Path) -> None:
        """Starts the node's process, which appends its output to ``log``."""
        self._launcher: Final = launcher()
        self._name: Final = options["name"]
        self._log: Final = log
        self._log_start: Final = log.stat().st_size if log.exists() else 0
        self._channel, child_socket = socket.socketpair()
        folders = [os.path.abspath(folder) for folder in sys.path]
        start = Start(options, str(log), folders, os.environ.get(SALT_VARIABLE, ""))
        with child_socket:
            self.pid: Final = self._launcher.ask(start, child_socket)
        self._changed: Final = threading.Condition()
        self._has_reader = False
        """Whether a thread is currently reading the channel. Other threads wait for its results."""
        self._received = b""
        self._answers = 0
        """The number of "cut" and "reconnect" commands that the node has answered."""
        self._reason = ""
        """The reason that the node reported for failing to start or for stopping. Empty if it reported
        none."""
        self._is_ready = False
        """Whether the node has reported that it serves."""
        self._has_ended = False

    def signal(self, number: int) -> None:
        """Sends a signal, unless the process has ended."""
        self._launcher.ask(Signal(self.pid, number))

    def wait_ready(self, seconds: float) -> None:
        """Waits until the node serves. Raises StartError."""
        is_in_time = self._wait(lambda: self._is_ready or self._has_ended, seconds)
        if not self._is_ready:
            raise self.failure(None if is_in_time else f"does not serve after {seconds:g} s")

    def has_ended(self) -> bool:
        return self._wait(lambda: self._has_ended, 0.0)

    def wait_ended(self, seconds: float) -> int:
        """Waits until the process has ended, and returns its exit code. Kills it after ``seconds``."""
        if not self._wait(lambda: self._has_ended, seconds):
            self.signal(signal.SIGKILL)
            self._wait(lambda: self._has_ended, None)
        return self._launcher.ask(Wait(self.pid))

    def tell(self, word: str) -> None:
        """Sends the command ``cut`` or ``reconnect`` to the node, and waits until it has been carried out.
        Only one thread may call this at a time."""
        answers = self._answers
        if not self.has_ended():
            self._channel.sendall(f"{word}\n".encode())
            self._wait(lambda: self._answers > answers or self._has_ended, None)
        if self._has_ended:
            raise self.failure()

    def _wait(self, is_reached: Callable[[], bool], seconds: float | None) -> bool:
        """Waits until ``is_reached()`` is true. Returns False if that takes longer than ``seconds``. If
        several threads wait, only one of them reads from the node's socket."""
        deadline = None if seconds is None else time.monotonic() + seconds
        with self._changed:
            while not is_reached():
                seconds_left = None if deadline is None else max(0.0, deadline - time.monotonic())
                if self._has_reader:
                    if not self._changed.wait(seconds_left):
                        return False
                    continue
                self._has_reader = True
                self._changed.release()
                try:
                    data = self._read(seconds_left)
                finally:
                    self._changed.acquire()
                    self._has_reader = False
                    self._changed.notify_all()
                if data is None:
                    return False
                self._take(data)
            return True

    def _read(self, seconds: float | None) -> bytes | None:
        """Returns the next bytes from the node: empty if it has closed the channel, None if nothing arrives
        within ``seconds``."""
        poll = select.poll()
        poll.register(self._channel, select.POLLIN)
        if not poll.poll(None if seconds is None else seconds * 1000):
            return None
        try:
            return self._channel.recv(4096)
        except ConnectionResetError:  # The node exited before it read our last message.
            return b""

    def _take(self, data: bytes) -> None:
        """Parses bytes from the node into ``ready``, ``failed`` and command answers. Empty bytes mean that
        the node has exited."""
        if not data:
            self._has_ended = True
            self._channel.close()
            return
        *lines, self._received = (self._received + data).split(b"\n")
        for line in lines:
            word, _, rest = line.decode().partition(" ")
            if word == "ready":
                self._is_ready = True
            elif word == "failed":
                self._reason = rest
            else:
                self._answers += 1

    def failure(self, reason: str | None = None) -> StartError:
        """Returns the error to raise for a node that does not serve clients. The error includes the end of
        the node's log."""
        reason = reason or self._reason or describe_exit(self._launcher.ask(Wait(self.pid)))
        with self._log.open("rb") as log:
            log.seek(self._log_start)
            lines = log.read().decode(errors="replace").splitlines()[-_LOG_LINES:]
        return StartError("\n".join([f"{self._name}: {reason}", *(f"  {line}" for line in lines)]))
