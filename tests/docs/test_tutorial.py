"""The commands of the tutorial run in their order, and print what it shows."""

from __future__ import annotations

import pytest

from tests.docs.page_shell import Shell
from tests.helpers.devprocess import ROOT, Dev
from tests.helpers.page_examples import BLOCKS, FILES, commands
from tests.helpers.waiting import wait_until

pytestmark = pytest.mark.cluster

PAGE = (ROOT / "docs" / "start" / "tutorial.md").read_text(encoding="utf-8")
URL = "quorate://127.0.0.1:7400,127.0.0.1:7401,127.0.0.1:7402"


def check(shell: Shell, command: str, shown: str) -> None:
    """The page has its reader repeat the commands that read a log."""
    if command.startswith(("cat ", "tail ")):
        wait_until(lambda: shell.run(command) == shown, state=lambda: shell.run(command))
    else:
        assert shell.run(command) == shown, command


def test_each_order_gets_one_invoice_although_a_node_and_the_leader_are_killed(tmp_path) -> None:
    with Dev(nodes=3) as dev:
        dev.wait_until_ready()
        for name, text in FILES.findall(PAGE):
            (tmp_path / name).write_text(text.replace(URL, dev.url), encoding="utf-8")
        shell = Shell(tmp_path, dev.url)
        try:
            shell.run('PYTHONPATH="$PYTHONPATH:."')  # The shell's Python runs with -P.
            for command, shown in (step for _, block in BLOCKS.findall(PAGE) for step in commands(block)):
                typed = command.rstrip("\n").replace("4711", str(dev.pids["n1"]))
                # Otherwise the shell reports the job that the page kills.
                typed = typed.replace("FIRST=$!", "FIRST=$!; disown")
                check(shell, typed, shown)
        finally:
            shell.end()
        dev.wait_for("node: n1 pid=")
