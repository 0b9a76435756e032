"""Export and import stream their entries. ``QUORATE_TEST_ENTRIES`` sets how many."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from quorate.testing import Node
from tests.helpers.devprocess import COMMAND, environment

pytestmark = [pytest.mark.cluster, pytest.mark.long("scenarios")]

ENTRIES = int(os.environ.get("QUORATE_TEST_ENTRIES", "1000000"))
# A child's peak includes its parent's memory at the fork, so a small process starts the command.
MEASURE = """
import resource, subprocess, sys
with open(sys.argv[1], "wb") as output:
    subprocess.run(sys.argv[2:], stdout=output, check=True)
print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss >> (20 if sys.platform == "darwin" else 10))
"""


def test_a_million_entries_move_in_under_200_mib(node: Node, tmp_path: Path) -> None:
    def peak_mib(*arguments: str) -> int:
        command = [sys.executable, "-c", MEASURE, "output", *COMMAND, *arguments]
        peak = int(subprocess.check_output(command, cwd=tmp_path, env=environment(QUORATE_URL=node.url)))
        print(f"quorate {' '.join(arguments)}: {peak} MiB")
        return peak

    with (tmp_path / "input").open("w") as file:
        file.write('{"format": "quorate-export", "version": 1}\n{"primitive": "users", "type": "map"}\n')
        file.writelines(f'{{"key": "user{at}", "value": "{at:0100}"}}\n' for at in range(ENTRIES))
        file.write('{"end": true}\n')
    assert peak_mib("import", "input") < 200
    peak_mib("snapshot", "save", "backup")
    for options in ((), ("--snapshot", "backup")):
        assert peak_mib("export", *options) < 200
        with (tmp_path / "output").open() as file:
            assert sum(int(json.loads(line).get("value", 0)) for line in file) == sum(range(ENTRIES))
