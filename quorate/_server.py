"""Tells whether the server is there: ``quorate-client`` lacks it, and it does not run on Windows."""

from __future__ import annotations

import sys
from importlib.util import find_spec
from typing import Final

_IS_WINDOWS: Final = sys.platform == "win32"
HAS_SERVER: Final = not _IS_WINDOWS and find_spec("quorate.shards") is not None
CAN_RUN_NODES: Final = HAS_SERVER and find_spec("rocksdict") is not None


def require_server(name: str) -> None:
    """Raises ModuleNotFoundError with the remedy if there is no server. ``name`` needs it."""
    if not HAS_SERVER:
        remedy = (
            "which runs only on Linux and macOS; on Windows, run it in WSL 2 or in a container"
            if _IS_WINDOWS
            else "but only the client is installed; run pip uninstall quorate-client, "
            "and then install the complete Quorate: pip install PATH-TO-THE-REPOSITORY"
        )
        raise ModuleNotFoundError(f"{name} needs the server, {remedy}", name="quorate.shards")
