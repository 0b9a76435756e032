"""A process of ``quorate serve``."""

from __future__ import annotations

import os
import select
import signal
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path
from typing import IO, Final, cast

from quorate.bench.load.runs.scratch import CODE, COMMAND, environment

START_SECONDS: Final = 60.0
"""For a node to serve, on a computer that has much else to do."""
END_SECONDS: Final = 60.0


class NodeProcess:
    """One start of a node."""

    def __init__(
        self, arguments: Sequence[str], log: Path, *, until_eof: bool = True, code: Path = CODE,
        folder: Path | None = None, log_level: str = "error",
    ) -> None:
        """``log``: its standard error is appended there. ``until_eof``: it ends with this process, however
        that ends. ``code``: where the packages are that it runs. ``folder``: its working directory."""
        self._log: Final = log
        self._output = b""
        more = ["--until-eof"] if until_eof else []
        with log.open("ab") as errors:
            self._log_start: Final = errors.tell()
            self.process: Final = subprocess.Popen(
                [*COMMAND, "serve", *arguments, "--log-level", log_level, *more],
                stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors, env=environment(code),
                cwd=folder,
            )

    def wait_until_ready(self, seconds: float = START_SECONDS) -> str:
        """Waits until the node serves, and returns the line that says so. Raises RuntimeError with its errors
        if it does not."""
        stdout = cast(IO[bytes], self.process.stdout)
        deadline = time.monotonic() + seconds
        while not self._output.endswith(b"\n"):
            left = max(deadline - time.monotonic(), 0)
            is_silent = not select.select([stdout], [], [], left)[0]
            data = b"" if is_silent else os.read(stdout.fileno(), 4096)
            if not data:
                reason = f"does not serve after {seconds:g} s" if is_silent else "ended instead of serving"
                raise RuntimeError(f"the node {reason}: {self.last_words()}")
            self._output += data
        return self._output.decode()

    def last_line(self) -> str:
        """The last whole line that the node has printed so far; empty if there is none."""
        stdout = cast(IO[bytes], self.process.stdout)
        while select.select([stdout], [], [], 0)[0] and (data := os.read(stdout.fileno(), 4096)):
            self._output += data
        return self._output.rpartition(b"\n")[0].rpartition(b"\n")[2].decode()

    def said(self) -> str:
        """Its standard error so far."""
        with self._log.open("rb") as log:
            log.seek(self._log_start)
            return log.read().decode(errors="replace")

    def last_words(self) -> str:
        """The last line of that."""
        lines = self.said().strip().splitlines()
        return lines[-1] if lines else "no message"

    def end(self, number: signal.Signals = signal.SIGTERM) -> int:
        """Sends a signal, unless the node has ended. Returns the exit code. Raises subprocess.TimeoutExpired
        after it has killed a node that did not end."""
        if self.process.poll() is None:
            self.process.send_signal(number)
        try:
            return self.process.wait(END_SECONDS)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
            raise
        finally:
            for pipe in (self.process.stdin, self.process.stdout):
                if pipe is not None:
                    pipe.close()
