"""Builds, installs and runs Quorate as a user does, outside the checkout."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from importlib.metadata import Distribution, PathDistribution, distribution
from pathlib import Path
from zipfile import Path as ZipPath

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests.helpers.devprocess import ROOT, free_port

FOLDERS = ("quorate", "ops", "bench", "shards", "router", "raftgroup", "primitives")
CLIENT = "ops/deploy/quorate-client"
"""The folder from which pip builds the light client."""


def _environment() -> dict[str, str]:
    return {name: value for name, value in os.environ.items() if not name.startswith(("PYTHON", "QUORATE"))}


def call(*command: str | Path, cwd: Path) -> str:
    """Runs a command as in a user's shell; its standard output."""
    done = subprocess.run(
        [str(part) for part in command],
        cwd=cwd,
        env=_environment(),
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
    )
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout


def copy_sources(place: Path) -> None:
    """The copy lacks the links in ``quorate/``, as some archives of the repository do."""
    unwanted = shutil.ignore_patterns("__pycache__")
    for name in FOLDERS:
        shutil.copytree(ROOT / name, place / name, symlinks=True, ignore=unwanted)
    for name in FOLDERS[1:]:
        (place / "quorate" / name).unlink()
    for name in ("pyproject.toml", "setup.py", "README.md"):
        shutil.copy(ROOT / name, place)


def build_wheel(place: Path, project: str) -> Path:
    """Builds the folder ``project`` in a copy of the sources in ``place``."""
    copy_sources(place)
    build = ("-m", "pip", "wheel", "--quiet", "--no-index", "--no-deps", "--no-build-isolation")
    call(sys.executable, *build, "--wheel-dir", place / "dist", place / project, cwd=place)
    (found,) = (place / "dist").glob("*.whl")
    return found


def metadata_of(wheel: Path) -> Distribution:
    (folder,) = (one for one in ZipPath(wheel).iterdir() if one.name.endswith(".dist-info"))
    return PathDistribution(folder)


def needed_by(package: Distribution, *extras: str) -> set[str]:
    """The names of all packages that pip installs with ``package``."""
    names = set()
    for needed in map(Requirement, package.requires or ()):
        if needed.marker is None or any(needed.marker.evaluate({"extra": one}) for one in ("", *extras)):
            names |= {canonicalize_name(needed.name), *needed_by(distribution(needed.name), *needed.extras)}
    return names


def install(wheel: Path, place: Path, *extras: str) -> Path:
    """Installs a wheel into an empty environment in ``place``, and returns the folder of its programs. The
    packages that it needs are copied from this environment, with their bytecode, so no network is needed."""
    call(sys.executable, "-m", "venv", "--without-pip", "env", cwd=place)
    (packages,) = place.glob("env/lib/python*/site-packages")
    for name in needed_by(metadata_of(wheel), *extras):
        for file in distribution(name).files or ():
            if ".." not in file.parts:
                target = packages / file
                target.parent.mkdir(parents=True, exist_ok=True)
                shutil.copy2(file.locate(), target)
    options = ("--quiet", "--disable-pip-version-check", "--no-compile", "--no-index")
    call(sys.executable, "-m", "pip", "--python", "env/bin/python", "install", *options, wheel, cwd=place)
    return place / "env/bin"


@contextmanager
def dev_cluster(programs: Path, cwd: Path, *options: str) -> Iterator[str]:
    """Runs a cluster of the installation with these programs, and yields the address of a node."""
    port = free_port(3)
    command = [
        str(programs / "quorate"),
        "dev",
        "--nodes",
        "3",
        "--groups",
        "4",
        "--port",
        str(port),
        *options,
    ]
    with subprocess.Popen(command, cwd=cwd, env=_environment(), stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        try:
            assert any(line.startswith("ready:") for line in process.stdout)
            yield f"127.0.0.1:{port}"
        finally:
            process.terminate()
            process.stdout.read()
