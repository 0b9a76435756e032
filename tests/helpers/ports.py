"""Reserves loopback ports for servers that tests start, stop and start again.

A reservation is a bound UDP socket. It excludes other workers and other test runs, leaves the TCP port to the
server, and ends with the process. All ports are above those of ``make dev``, and below those of the
last release's tests, of the benchmarks and of outgoing connections.
"""

from __future__ import annotations

import atexit
import errno
import os
import socket
from contextlib import ExitStack
from itertools import cycle, islice, product

_HOST = "127.0.0.1"
_WIDTH = 10
"""Consecutive ports that one socket reserves, at each of the offsets."""
_OFFSETS = (0, 100, 200, 300)
"""For clients, for peers, and two more for other endpoints."""
_FIRST_PORTS = [block + step for step in range(0, 100, _WIDTH) for block in range(11000, 19800, 400)]

_candidates = islice(cycle(_FIRST_PORTS), os.getpid() % len(_FIRST_PORTS), None)
_reservations = ExitStack()


def free_port(count: int) -> int:
    """Reserves ``count`` consecutive ports, at least nine, until the test file ends. Returns the first.

    The ports 100, 200 and 300 above each of them are reserved, too. A test must use no others."""
    for first in islice(_candidates, len(_FIRST_PORTS)):
        port = first + 1  # `quorate dev` serves its dashboard just below the first peer port.
        if port % 100 + count <= 100 and _reserve(range(first, port + count, _WIDTH)):
            return port
    raise OSError(f"no {count} consecutive ports are free; run fewer tests at once")


def free_ports(count: int) -> list[int]:
    """Like :func:`free_port`, but returns all ``count`` ports."""
    first = free_port(count)
    return list(range(first, first + count))


@atexit.register
def release_ports() -> None:
    """Ends this process's reservations. :func:`free_port` still skips ports where a server listens."""
    _reservations.close()


def _reserve(first_ports: range) -> bool:
    with ExitStack() as held:
        try:
            for first in first_ports:
                held.enter_context(socket.socket(type=socket.SOCK_DGRAM)).bind((_HOST, first))
            for first, offset, step in product(first_ports, _OFFSETS, range(_WIDTH)):
                with socket.socket() as probe:
                    probe.bind((_HOST, first + offset + step))
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise
            return False
        _reservations.push(held.pop_all())
    return True
