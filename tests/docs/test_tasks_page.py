"""The first steps of ``docs/use/task-queues.md`` work: all results arrive although a node is killed."""

from __future__ import annotations

import re

import pytest

from tests.docs.page_shell import Shell
from tests.helpers.devprocess import ROOT, Dev
from tests.helpers.page_examples import BLOCKS, FILES, commands, matches

pytestmark = pytest.mark.cluster

PAGE = (ROOT / "docs" / "use" / "task-queues.md").read_text(encoding="utf-8")


def test_a_worker_outlives_a_killed_node(tmp_path) -> None:
    ((name, program),), ((_, block),) = FILES.findall(PAGE), BLOCKS.findall(PAGE)
    with Dev(nodes=3) as dev:
        dev.wait_until_ready()
        (tmp_path / name).write_text(re.sub(r"quorate://127[\d.:,]+", dev.url, program), encoding="utf-8")
        shell = Shell(tmp_path, dev.url)
        try:
            shell.run('celery() { python -m celery "$@"; }')
            for command, shown in commands(block):
                seen = shell.run(command.rstrip("\n").replace("4711", str(dev.pids["n1"])))
                assert matches(shown, seen), f"{command}shows\n{shown}but printed\n{seen}"
        finally:
            shell.end()
        dev.wait_for("node: n1 pid=")
