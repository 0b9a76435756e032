"""Finds the supported Pythons that are installed."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import tomllib
from pathlib import Path

import pytest

from tests.helpers.devprocess import ROOT

PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
PYTHONS = re.findall(r"Python :: (3\.\d+)", " ".join(PROJECT["classifiers"]))
CLIENT_PYTHONS = ("3.15",)
"""These cannot run a node."""


def installed(version):
    """An interpreter on the PATH or of pyenv. The shims of pyenv exist for versions that they do not run."""
    pyenv = Path(os.environ.get("PYENV_ROOT", Path.home() / ".pyenv"))
    for python in (shutil.which(f"python{version}"), *pyenv.glob(f"versions/{version}.*/bin/python")):
        if python and subprocess.run([python, "-c", ""], capture_output=True, check=False).returncode == 0:
            return python
    return pytest.skip(f"needs python{version}")


def with_dependencies(version, folder, *tools):
    """The interpreter of a new environment with the newest releases of the dependencies."""
    subprocess.run([installed(version), "-m", "venv", folder / "venv"], check=True)
    python = folder / "venv/bin/python"
    subprocess.run([python, "-m", "pip", "install", "--quiet", *PROJECT["dependencies"], *tools], check=True)
    return python
