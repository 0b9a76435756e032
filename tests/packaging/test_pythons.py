"""The client's tests pass on each Python that is installed, with the newest trio and anyio.

A Python that cannot run a node passes the ordinary tests, against nodes on this Python.
"""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from tests.cluster.calls.test_refinements import CLIENT_TESTS
from tests.helpers.devprocess import ROOT
from tests.packaging.pythons import CLIENT_PYTHONS, PYTHONS, with_dependencies
from tests.time_limit import allow

pytestmark = [pytest.mark.cluster, pytest.mark.long("pythons")]
TOOLS = (
    "pytest",
    "pytest-trio",
    "pytest-xdist",
    "hypothesis",
    "uvloop",
    "freezegun",
    "gevent",
    "pydantic",
    "attrs",
)
FILES = {
    *CLIENT_TESTS,
    "tests/blocking/test_neighbours.py",
    "tests/blocking/test_processes.py",
    "tests/cluster/locks/test_threads_in_blocks.py",
    "tests/unit/primitives/encoding/test_typed_codec.py",
}
"""The tests of blocks, and the others that depend most on the interpreter and the event loops."""
CLIENT_OPTIONS = (
    "--ordinary",
    *("-p", "tests.packaging.node_python", f"--node-python={sys.executable}"),
    *("-k", "not an_embedded_node and not a_replicas_block"),  # Their nodes run in the client's process.
)
OPTIONS = (
    "--part=all,scenarios",
    *("-p", "no:quorate", "-p", "quorate.ops.testing.plugin"),  # Only some checkouts have its entry point.
    *("-W", "ignore:This process:DeprecationWarning"),  # Tests fork beside threads on purpose.
)


@pytest.mark.parametrize("version", PYTHONS)
def test_the_client_works_with_the_newest_packages(version, tmp_path):
    allow(2)
    python = with_dependencies(version, tmp_path, *TOOLS)
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(("PY", "QUORATE"))}
    options = OPTIONS + (CLIENT_OPTIONS if version in CLIENT_PYTHONS else ())
    done = subprocess.run(
        [python, "-m", "pytest", "-p", "no:cacheprovider", "--tb=short", *options, *sorted(FILES)],
        cwd=ROOT,
        env={**inherited, "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        check=False,
    )
    print(done.stdout)
    assert done.returncode == 0, done.stderr[-2000:]
