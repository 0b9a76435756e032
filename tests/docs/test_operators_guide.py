"""The operator's pages: their commands run in their order, and print what the pages show."""

from __future__ import annotations

import os
import re
import shlex
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from quorate.testing import cluster
from tests.docs.test_examples import MARK, commands, matches
from tests.helpers.devprocess import ROOT, environment, loaded_command

pytestmark = pytest.mark.cluster

STEP = re.compile(
    r"<!-- (?P<lost>n\d) is lost -->|<!-- runnable on three nodes -->\n```console\n(?P<block>.*?)^```$",
    re.MULTILINE | re.DOTALL,
)
PAGES = [ROOT / "docs" / "run" / f"{name}.md" for name in ("cluster", "change", "upgrade", "backup")]
"""Each continues with the cluster that the previous one leaves."""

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


def follow(page: Path, run: Callable[[str], str], lose: Callable[[str], None]) -> int:
    """Runs a page's commands, and loses nodes where it says so. Returns the number of commands."""
    count = 0
    for step in STEP.finditer(page.read_text(encoding="utf-8")):
        if step["lost"]:
            lose(step["lost"])
            continue
        for command, shown in commands(step["block"]):
            seen = run(command.rstrip("\n"))
            assert matches(shown, seen), f"{command}shows\n{shown}but printed\n{seen}"
            count += 1
    return count


def test_the_guides_commands_do_what_it_shows(tmp_path: Path) -> None:
    with cluster(3) as running:
        shell = Shell(tmp_path, running.url)
        nodes = {node.name: node for node in running.nodes}
        try:
            assert sum(follow(page, shell.run, lambda name: nodes[name].kill()) for page in PAGES) > 20
        finally:
            shell.end()
            nodes["n3"].kill()  # It has left the cluster, and so has ended by itself.


def test_every_block_for_three_nodes_is_followed() -> None:
    texts = {page: page.read_text(encoding="utf-8") for page in (ROOT / "docs").rglob("*.md")}
    marked = {page: text.count("<!-- runnable on three nodes -->\n") for page, text in texts.items()}
    followed = {page: sum(bool(step["block"]) for step in STEP.finditer(texts[page])) for page in PAGES}
    assert {page: count for page, count in marked.items() if count} == followed
