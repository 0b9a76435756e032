"""Checks whether the other systems are installed, and tells the user how to install what is missing."""

from __future__ import annotations

from collections.abc import Callable
from importlib import metadata, util
from pathlib import Path
from typing import Final

from quorate.bench.harness.launcher import find_program

INSTALL_SERVERS_HINT: Final = "run `make install-peers` as root"
INSTALL_CLIENTS_HINT: Final = "run `make install-peers`"

InstallCheck = Callable[[], str | None]
"""A function that checks a prerequisite. It returns None if the prerequisite is met, and otherwise a message
that says what to install."""


def make_program_check(name: str, package: str) -> InstallCheck:
    """Returns a check that the server program ``name`` is installed. ``package`` is its Debian package."""
    reason = f"{name} is not installed: {INSTALL_SERVERS_HINT}, or `apt-get install {package}`"
    return lambda: reason if find_program(name) is None else None


def make_module_check(name: str, package: str) -> InstallCheck:
    """Returns a check that the Python module ``name`` is installed. The check does not import it."""
    reason = f"the Python package {package} is not installed: {INSTALL_CLIENTS_HINT}"
    return lambda: reason if util.find_spec(name) is None else None


def make_file_check(path: Path, what: str, how: str = INSTALL_CLIENTS_HINT) -> InstallCheck:
    """Returns a check that the file ``path`` exists. If the file is missing, the check's message is made from
    ``what``, the problem, and ``how``, the remedy."""
    return lambda: None if path.exists() else f"{what} ({path}): {how}"


def first(*all_missing: InstallCheck) -> InstallCheck:
    """Returns a check that runs the given checks in order, and reports the first problem, if any."""
    return lambda: next((reason for check in all_missing if (reason := check()) is not None), None)


def make_version_getter(server: Callable[[], str], *packages: str) -> Callable[[], str]:
    """Returns a function that lists the versions of a server and of Python packages: ``etcd 3.4.23, aetcd
    1.0.0``."""
    return lambda: ", ".join(filter(None, [server(), *map(_package_version, packages)]))


def _package_version(package: str) -> str:
    try:
        return f"{package} {metadata.version(package)}"
    except metadata.PackageNotFoundError:
        return package
