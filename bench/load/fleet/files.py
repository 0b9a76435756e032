"""Checks that the open-file limits of the load generator and the servers are high enough for a given number
of clients."""

from __future__ import annotations

import resource
from collections.abc import Iterable
from typing import Final

from quorate.bench.load.runs.fanout import ensure_open_file_limit
from quorate.bench.load.runs.recording import LoadFailed

_OTHER_FILES: Final = 200
"""The number of files that a load generator needs besides its clients' connections."""
_SERVER_FILES: Final = 1024
"""The number of files that a server needs for its store and its peers."""


def raise_limit_for_clients(count: int, connections: int = 3) -> None:
    """Increases this process's open-file limit to allow ``connections`` for each of ``count`` clients. Raises
    LoadFailed if that is not permitted."""
    ensure_open_file_limit(count * connections + _OTHER_FILES)


def check_servers(pids: Iterable[int], clients: int, flag: str = "--clients") -> None:
    """Raises LoadFailed if a server's open-file limit is too low for one connection from each client. Without
    this check, refused clients would wait forever."""
    # All clients share one IP address, and a Quorate node lets a single address use at most 90% of its
    # connections. If its open-file limit is low, a node reserves three quarters of the limit for its own
    # files.
    connections = clients + clients // 9 + 1
    needed = min(connections + _SERVER_FILES, 4 * connections)
    for pid in pids:
        allowed, _ = resource.prlimit(pid, resource.RLIMIT_NOFILE)
        if allowed != resource.RLIM_INFINITY and allowed < needed:
            raise LoadFailed(
                f"{flag} {clients}: each server needs {needed} open files, and {allowed} are allowed; "
                "raise ulimit -Hn, or choose fewer clients"
            )
