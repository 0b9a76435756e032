"""Checks that RocksDB is installed and that the system is Linux. Nodes and some tools need these, but clients
do not."""

from __future__ import annotations

import sys
from importlib.util import find_spec


def require_rocksdb() -> None:
    """Raises ModuleNotFoundError, with advice on how to install it, if the package rocksdict is missing.

    This function runs when the store's module is imported. A process that starts nodes without importing the
    store also calls it.
    """
    if find_spec("rocksdict") is None:
        raise ModuleNotFoundError(
            "nodes and their tools need the package rocksdict, which is not installed for this Python "
            f"{sys.version_info.major}.{sys.version_info.minor}; install Quorate with Python 3.14 to "
            "run them. Clients work without it",
            name="rocksdict",
        ) from None


def require_linux(feature: str) -> None:
    """Raises OSError unless the system is Linux. ``feature`` names the feature that needs Linux, for the
    error message."""
    if sys.platform != "linux":
        raise OSError(f"{feature} needs Linux, not {sys.platform}; run it on a Linux host or in a container")
