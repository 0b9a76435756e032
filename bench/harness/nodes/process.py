"""A process of ``quorate serve``."""

from __future__ import annotations

import os
import select
import signal
import subprocess
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import IO, Final, cast

from quorate.bench.harness.launcher import CODE, COMMAND, Child, child_environment

START_SECONDS: Final = 60.0
"""How long to wait for a node to start serving. It is long enough for a busy host."""


class NodeProcess(Child):
    """A ``quorate serve`` process. A restart of the node needs a new instance."""

    def __init__(
        self,
        arguments: Sequence[str],
        log: Path,
        *,
        until_eof: bool = True,
        code: Path = CODE,
        folder: Path | None = None,
        log_level: str = "error",
        variables: Mapping[str, str] | None = None,
    ) -> None:
        """Starts the node. With ``until_eof``, the node exits when its parent process does, even if the
        parent is killed. ``code`` is the folder from which the node imports Quorate, and ``folder`` is its
        working directory. ``variables`` are added to its environment.
        """
        self._output = b""
        eof_flags = ["--until-eof"] if until_eof else []
        super().__init__(
            [*COMMAND, "serve", *arguments, "--log-level", log_level, *eof_flags],
            log,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env={**child_environment(code), **(variables or {})},
            cwd=folder,
        )

    def wait_until_ready(self, seconds: float = START_SECONDS) -> str:
        """Waits until the node is serving, and returns the line that the node prints when it is ready. If the
        node exits or the wait times out, raises RuntimeError with the node's last log line."""
        stdout = cast(IO[bytes], self.process.stdout)
        deadline = time.monotonic() + seconds
        while not self._output.endswith(b"\n"):
            seconds_left = max(deadline - time.monotonic(), 0)
            is_silent = not select.select([stdout], [], [], seconds_left)[0]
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

    def end(self, number: signal.Signals = signal.SIGTERM) -> int:
        """Stops the node, and returns its exit code. The pipes are closed only after the node has exited,
        because a node with ``until_eof`` stops when its input is closed."""
        try:
            return super().end(number)
        finally:
            for pipe in (self.process.stdin, self.process.stdout):
                if pipe is not None:
                    pipe.close()
