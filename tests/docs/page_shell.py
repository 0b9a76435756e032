"""Runs the commands of a page in a shell."""

from __future__ import annotations

import os
import shlex
import signal
import subprocess
import sys
from pathlib import Path

from tests.helpers.devprocess import environment, loaded_command
from tests.helpers.page_examples import MARK

LIMIT_S = 300
"""A page's commands end by then, though a client waits for ever for a cluster that has died."""


class Shell:
    """A shell that keeps its jobs between commands, in a session of its own."""

    def __init__(self, directory: Path, url: str, limit_s: int = LIMIT_S) -> None:
        binaries = directory / "bin"
        binaries.mkdir()
        python, loaded = f'exec "{sys.executable}" -P', shlex.join(loaded_command())
        for name, script in (
            # Nodes get the signals of the shell themselves.
            ("quorate", f'[ "$1" = serve ] || exec {loaded} "$@"\n{python} -m quorate "$@"\n'),
            ("python", f'{python} "$@"\n'),
        ):
            (binaries / name).write_text(f"#!/bin/sh\n{script}")
            (binaries / name).chmod(0o755)
        env = environment(QUORATE_URL=url, PATH=f"{binaries}:{os.environ['PATH']}")
        self.process = subprocess.Popen(
            ["timeout", str(limit_s), "bash", "-s"],
            cwd=directory,
            env=env,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        )

    def run(self, command: str) -> str:
        """Runs a command, and returns what it prints."""
        assert self.process.stdin is not None and self.process.stdout is not None
        self.process.stdin.write(f"{command}\necho '{MARK}'\n")
        self.process.stdin.flush()
        seen = ""
        while not seen.endswith(f"{MARK}\n"):
            line = self.process.stdout.readline()
            assert line, f"the shell ended after {seen}"
            seen += line
        return seen.removesuffix(f"{MARK}\n")

    def end(self) -> None:
        """Kills the shell and the nodes that it has started."""
        os.killpg(self.process.pid, signal.SIGKILL)
        self.process.communicate()
