"""What the documentation shows is run: programs and commands marked as runnable, against a real node.

A ``python`` block is a program of its own. In a ``console`` block, each command's output must match the lines
below it, where ``...`` stands for any text. The address ``127.0.0.1:7400`` becomes that of the test cluster.
"""

from __future__ import annotations

import ast
import os
import shlex
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.testing import Node
from tests.helpers.devprocess import ROOT, environment, loaded_command, program
from tests.helpers.page_examples import BLOCK, MARK, Example, commands, from_page, matches
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster

PAGES = [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))]
PACKAGES = ("quorate", "ops", "bench", "shards", "router", "raftgroup", "primitives")


def from_docstrings(path: Path) -> Iterator[Example]:
    """Blocks in docstrings, written as on the pages."""
    text = path.read_text(encoding="utf-8")
    if "<!-- runnable -->" not in text:
        return  # Parsing all sources would take seconds.
    documented = ast.Module | ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef
    for node in ast.walk(ast.parse(text)):
        if isinstance(node, documented) and (text := ast.get_docstring(node)):
            for match in BLOCK.finditer(text):
                name = getattr(node, "name", "module")
                yield Example(f"{path.relative_to(ROOT)}:{name}", match[1], match[2])


EXAMPLES = [example for page in PAGES for example in from_page(page)] + [
    example
    for package in PACKAGES
    for path in sorted((ROOT / package).rglob("*.py"))
    for example in from_docstrings(path)
]


@pytest.fixture
def place(node: Node, tmp_path: Path) -> tuple[Path, dict[str, str]]:
    """A directory to run in, and an environment where ``quorate`` is a command and finds the node."""
    command = tmp_path / "bin" / "quorate"
    command.parent.mkdir()
    command.write_text(f'#!/bin/sh\nexec {shlex.join(loaded_command())} "$@"\n')
    command.chmod(0o755)
    path = f"{command.parent}:{os.environ['PATH']}"
    return tmp_path, environment(QUORATE_URL=f"quorate://{node.address}", PATH=path)


@pytest.mark.parametrize("example", [pytest.param(one, id=one.where) for one in EXAMPLES])
def test_example_does_what_it_shows(node: Node, place: tuple[Path, dict[str, str]], example: Example) -> None:
    directory, env = place
    text = example.text.replace("127.0.0.1:7400", node.address)
    if example.language == "python":
        command = program(text)
        if "def test_" in text:
            (directory / "test_example.py").write_text(text)
            options = ["-p", "no:trio", "-o", "asyncio_default_fixture_loop_scope=function"]
            command = [sys.executable, "-W", "error", "-m", "pytest", *options]
        done = subprocess.run(
            command, cwd=directory, env=env, capture_output=True, text=True, timeout=2 * GUARD_S, check=False
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return
    assert example.language == "console", "only python and console blocks can be run"
    steps = commands(text)
    script = "".join(f"{command}\necho '{MARK}'\n" for command, _ in steps)
    done = subprocess.run(
        ["bash", "-c", f"exec 2>&1\n{script}"],
        cwd=directory,
        env=env,
        capture_output=True,
        text=True,
        timeout=2 * GUARD_S,
        check=False,
        stdin=subprocess.DEVNULL,
    )
    outputs = done.stdout.split(f"{MARK}\n")
    for (command, shown), seen in zip(steps, outputs, strict=False):
        assert matches(shown, seen), f"{command}shows\n{shown}but printed\n{seen}"
    assert len(outputs) == len(steps) + 1


def test_there_are_examples_in_readme_and_pages() -> None:
    assert {"README.md", "docs/reference/cli.md"} <= {one.where.partition(":")[0] for one in EXAMPLES}


def test_a_wrong_output_would_be_noticed() -> None:
    assert matches('"revision": ...\n', '"revision": 7\n')
    assert matches("done\n", "1 of 2 seeds, 249 an hour, 0 failed\ndone\n")
    assert not matches("grey\n", "blue\n")
    assert not matches("...\n", "a\nb\n")
