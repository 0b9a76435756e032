"""The commands of ``docs/run/postgres.md`` run in their order on an empty database, and print what it
shows."""

import re

import pytest

from quorate.bench.verify.postgres.server import PASSWORD
from tests.docs.page_shell import Shell
from tests.helpers.databases import a_server
from tests.helpers.devprocess import ROOT, free_port
from tests.helpers.page_examples import BLOCKS, FILES, commands, matches

pytestmark = pytest.mark.cluster
PAGE = (ROOT / "docs" / "run" / "postgres.md").read_text(encoding="utf-8")


def test_a_reader_gets_from_an_empty_database_to_a_kill_that_no_program_notices(tmp_path):
    for name, text in FILES.findall(PAGE):
        (tmp_path / name).write_text(text, encoding="utf-8")
    with a_server() as server:
        first = free_port(2)
        ports = {"5432": server.port, "7400": first, "7401": first + 1}
        page = re.sub(r"\b(5432|740[01])\b", lambda port: str(ports[port[0]]), PAGE)
        steps = [step for _, block in BLOCKS.findall(page) for step in commands(block)]
        assert len(steps) > 10
        shell = Shell(tmp_path, "")
        try:
            shell.run(f"export PGPASSWORD={PASSWORD} TMPDIR={tmp_path}")
            for command, shown in steps:
                # The shell reports the kill whenever it next looks at its jobs.
                seen = re.sub(r"(?m)^.* Killed .*\n", "", shell.run(command.rstrip("\n")))
                assert matches(shown, seen), f"{command}shows\n{shown}but printed\n{seen}"
        finally:
            shell.end()
