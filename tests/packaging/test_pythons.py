"""The client's tests pass on each Python that is installed, with the newest trio and anyio."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import tomllib
from pathlib import Path

import pytest

from tests.helpers.devprocess import ROOT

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
FILES = (
    "tests/blocking/test_interrupted_calls.py",
    "tests/blocking/test_neighbours.py",
    "tests/blocking/test_processes.py",
    "tests/cluster/test_blocks_left_elsewhere.py",
    "tests/cluster/test_lost_blocks.py",
    "tests/unit/primitives/test_typed_codec.py",
    "tests/unit/router/test_client_asyncio.py",
)
"""Those that depend most on the interpreter and the event loops."""
QUIET = ("-W", "ignore:It looks like `register_random`")
"""On Python 3.14, Hypothesis warns of its own generator."""


def installed(version):
    """An interpreter on the PATH or of pyenv. The shims of pyenv exist for versions that they do not run."""
    pyenv = Path(os.environ.get("PYENV_ROOT", Path.home() / ".pyenv"))
    for python in (shutil.which(f"python{version}"), *pyenv.glob(f"versions/{version}.*/bin/python")):
        if python and subprocess.run([python, "-c", ""], capture_output=True, check=False).returncode == 0:
            return python
    return pytest.skip(f"needs python{version}")


@pytest.mark.parametrize("version", PYTHONS)
def test_the_client_works_with_the_newest_packages(version, tmp_path):
    subprocess.run([installed(version), "-m", "venv", tmp_path / "venv"], check=True)
    python = tmp_path / "venv/bin/python"
    subprocess.run([python, "-m", "pip", "install", "--quiet", *PROJECT["dependencies"], *TOOLS], check=True)
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(("PY", "QUORATE"))}
    done = subprocess.run(
        [python, "-m", "pytest", "-p", "no:cacheprovider", "--tb=short", "--part=all", *FILES, *QUIET],
        cwd=ROOT,
        env={**inherited, "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout[-8000:] + done.stderr[-2000:]
