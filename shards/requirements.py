"""Checks for RocksDB and Linux, which nodes and some tools need but clients do not."""

from __future__ import annotations

import sys
from importlib.util import find_spec


def require_rocksdb() -> None:
    """Raises ModuleNotFoundError, with advice on how to install it, if the package rocksdict is missing.

    Importing the store calls this. So does a process that starts nodes without importing the store itself.
    """
    if find_spec("rocksdict") is None:
        raise ModuleNotFoundError(
            "nodes and their tools need the package rocksdict, which is not installed for this Python "
            f"{sys.version_info.major}.{sys.version_info.minor}; install Quorate with Python 3.11 to 3.14 to "
            "run them. Clients work without it",
            name="rocksdict",
        ) from None


def require_linux(feature: str) -> None:
    """Raises OSError unless the system is Linux. ``feature`` names the feature that needs Linux, for the
    error message."""
    if sys.platform != "linux":
        raise OSError(f"{feature} needs Linux, not {sys.platform}; run it on a Linux host or in a container")
