"""Ports, directories and the environment of servers that run only for a measurement."""

from __future__ import annotations

import os
import random
import socket
import sys
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from importlib.resources import files
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

CODE: Final = Path(str(files("quorate"))).parent
"""Where the packages of this process are: in a checkout, or where they are installed."""
COMMAND: Final = (sys.executable, "-P", "-m", "quorate")
PEER_PORTS: Final = 100
"""From a node's client port to its peer port."""
_CANDIDATES: Final = range(31000, 31900, 10)
"""Below the ports that the system gives to clients."""


def environment(code: Path = CODE) -> dict[str, str]:
    """The environment of all processes: they find the packages in ``code``, and have none of the user's
    settings of a cluster."""
    kept = {name: value for name, value in os.environ.items() if name != "QUORATE_URL"}
    return {**kept, "PYTHONPATH": str(code)}


def free_port(offsets: Collection[int]) -> int:
    """A port on loopback that is free now together with those at the given offsets from it. Raises
    OSError."""
    for port in random.sample(_CANDIDATES, len(_CANDIDATES)):
        if all(_is_free(port + offset) for offset in offsets):
            return port
    raise OSError(f"no free ports between {_CANDIDATES.start} and {_CANDIDATES.stop}")


def free_node_port(nodes: int, *more: int) -> int:
    """The client port of the first of some nodes, which take ports in a row. ``more``: other offsets from it.
    Raises OSError."""
    return free_port([*range(nodes), *range(PEER_PORTS, PEER_PORTS + nodes), *more])


def _is_free(port: int) -> bool:
    with socket.socket() as one:
        try:
            one.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


@contextmanager
def a_directory(parent: Path | None) -> Iterator[Path]:
    """A new directory that is removed at the end."""
    with TemporaryDirectory(prefix="quorate-bench-", dir=parent, ignore_cleanup_errors=True) as name:
        yield Path(name)
