"""The client's tests pass on each Python that is installed, with the newest trio and anyio.

A Python that cannot run a node passes the ordinary tests, against nodes on this Python.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from tests.cluster.test_refinements import CLIENT_TESTS
from tests.helpers.devprocess import ROOT
from tests.time_limit import allow

pytestmark = [pytest.mark.cluster, pytest.mark.long("pythons")]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
PYTHONS = re.findall(r"Python :: (3\.\d+)", " ".join(PROJECT["classifiers"]))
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
    "tests/cluster/test_threads_in_blocks.py",
    "tests/unit/primitives/test_typed_codec.py",
}
"""The tests of blocks, and the others that depend most on the interpreter and the event loops."""
CLIENT_PYTHONS = ("3.15",)
CLIENT_OPTIONS = (
    "--ordinary",
    *("-p", "tests.packaging.node_python", f"--node-python={sys.executable}"),
    *("-k", "not an_embedded_node and not a_replicas_block"),  # Their nodes run in the client's process.
)
OPTIONS = (
    "--part=all,scenarios",
    *("-p", "no:quorate", "-p", "quorate.ops.testing.plugin"),  # Only some checkouts have its entry point.
    *("-W", "ignore:It looks like `register_random`"),  # On 3.14, Hypothesis warns of its own generator.
    *("-W", "ignore:This process:DeprecationWarning"),  # Tests fork beside threads on purpose.
)


def installed(version):
    """An interpreter on the PATH or of pyenv. The shims of pyenv exist for versions that they do not run."""
    pyenv = Path(os.environ.get("PYENV_ROOT", Path.home() / ".pyenv"))
    for python in (shutil.which(f"python{version}"), *pyenv.glob(f"versions/{version}.*/bin/python")):
        if python and subprocess.run([python, "-c", ""], capture_output=True, check=False).returncode == 0:
            return python
    return pytest.skip(f"needs python{version}")


@pytest.mark.parametrize("version", PYTHONS)
def test_the_client_works_with_the_newest_packages(version, tmp_path):
    allow(2)
    subprocess.run([installed(version), "-m", "venv", tmp_path / "venv"], check=True)
    python = tmp_path / "venv/bin/python"
    subprocess.run([python, "-m", "pip", "install", "--quiet", *PROJECT["dependencies"], *TOOLS], check=True)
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
