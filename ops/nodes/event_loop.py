"""Chooses the event loop of a node's process."""

from __future__ import annotations

import sys
from collections.abc import Awaitable, Callable
from typing import TypeVar

import trio

from quorate.ops.nodes.options import Options
from quorate.shards.node.hosting import Host

T = TypeVar("T")


def run_process(options: Options, main: Callable[[], Awaitable[T]]) -> T:
    """Like ``trio.run``. A guest's passes cost more, so trio stays in charge where they outweigh the rounds:
    with the etcd API under load, and in the standbys on PostgreSQL, which run no rounds."""
    if sys.platform != "linux" or options.etcd or options.database:
        return trio.run(main)
    return Host(may_pace=options.grpc is None).run(main)  # Tasks serve the gRPC API.
