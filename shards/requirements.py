"""Checks for what nodes and some tools need, but clients do not: RocksDB and Linux."""

from __future__ import annotations

import sys
from importlib.util import find_spec


def require_rocksdb() -> None:
    """Raises ModuleNotFoundError with the remedy if rocksdict is missing.

    Importing the store calls this. So does a process that starts nodes without importing the store itself.
    """
    if find_spec("rocksdict") is None:
        raise ModuleNotFoundError(
            "nodes and their tools need the package rocksdict, which is not installed for this Python "
            f"{sys.version_info.major}.{sys.version_info.minor}; install Quorate with Python 3.11 to 3.14 to "
            "run them. Clients work without it",
            name="rocksdict",
        ) from None


def require_linux(what: str) -> None:
    """Raises OSError on other systems. ``what`` is the subject of its message."""
    if sys.platform != "linux":
        raise OSError(f"{what} needs Linux, not {sys.platform}; run it on a Linux host or in a container")
