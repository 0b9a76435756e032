"""Tells the complete distribution from ``quorate-client``, which lacks the server."""

from __future__ import annotations

from importlib.util import find_spec
from typing import Final

HAS_SERVER: Final = find_spec("quorate.shards") is not None
CAN_RUN_NODES: Final = HAS_SERVER and find_spec("rocksdict") is not None


def require_server(name: str) -> None:
    """Raises ModuleNotFoundError with the remedy in ``quorate-client``. ``name`` needs the server."""
    if not HAS_SERVER:
        raise ModuleNotFoundError(
            f"{name} needs the server, but only the client is installed; run pip uninstall quorate-client, "
            "and then install the complete Quorate: pip install PATH-TO-THE-REPOSITORY",
            name="quorate.shards",
        )
