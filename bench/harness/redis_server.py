"""Runs Redis on loopback, for comparisons."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from importlib.util import find_spec
from pathlib import Path

from quorate.bench.harness.launcher import find_program
from quorate.bench.harness.ports import find_free_ports, is_listening
from quorate.bench.harness.servers import Servers


@contextmanager
def run_redis_server(directory: Path, otherwise: str) -> Iterator[str]:
    """Runs one Redis server without persistence, and yields its URL. Raises RuntimeError if the server or its
    Python client is not installed. ``otherwise`` ends the error message, and tells the user how to run
    without Redis."""
    if find_spec("redis") is None:
        raise RuntimeError(f"the client for Redis is missing; run pip install redis, or {otherwise}")
    program = find_program("redis-server")
    if program is None:
        raise RuntimeError(f"redis-server is not on the PATH; install redis-server, or {otherwise}")
    (port,), servers = find_free_ports(1), Servers(directory)
    try:
        servers.start("redis", [program, "--bind", "127.0.0.1", "--port", str(port), "--save", ""])
        servers.wait(lambda: is_listening(port))
        yield f"redis://127.0.0.1:{port}"
    finally:
        servers.stop()
