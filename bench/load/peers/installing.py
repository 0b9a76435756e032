"""Checks which parts of the other systems are installed, and how to install the rest."""

from __future__ import annotations

from collections.abc import Callable
from importlib import metadata, util
from pathlib import Path
from typing import Final

from quorate.bench.harness.launcher import find_program

HOW: Final = "run `make install-peers` as root"
HOW_CLIENTS: Final = "run `make install-peers`"

Missing = Callable[[], str | None]
"""Why something cannot be used, and what to install; None if it can."""


def program(name: str, package: str) -> Missing:
    """A server's program."""
    reason = f"{name} is not installed: {HOW}, or `apt-get install {package}`"
    return lambda: reason if find_program(name) is None else None


def module(name: str, package: str) -> Missing:
    """A Python client. It is not imported."""
    reason = f"the Python package {package} is not installed: {HOW_CLIENTS}"
    return lambda: reason if util.find_spec(name) is None else None


def file(path: Path, what: str, how: str = HOW_CLIENTS) -> Missing:
    """Something that is built or packaged."""
    return lambda: None if path.exists() else f"{what} ({path}): {how}"


def first(*all_missing: Missing) -> Missing:
    """The first reason of several, if there is any."""
    return lambda: next((reason for one in all_missing if (reason := one()) is not None), None)


def versions(server: Callable[[], str], *packages: str) -> Callable[[], str]:
    """The versions of a server and of Python packages: ``etcd 3.4.23, aetcd 1.0.0``."""
    return lambda: ", ".join(filter(None, [server(), *map(_package_version, packages)]))


def _package_version(package: str) -> str:
    try:
        return f"{package} {metadata.version(package)}"
    except metadata.PackageNotFoundError:
        return package
