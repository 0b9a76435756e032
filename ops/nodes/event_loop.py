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
    """Runs ``main`` like ``trio.run``, but on Linux as a trio guest of the engine's own loop. In guest mode
    each trio iteration costs more, so plain trio is used where its work outweighs the engine's: with the etcd
    API, and with PostgreSQL, whose standbys run no engine rounds."""
    if sys.platform != "linux" or options.etcd or options.database:
        return trio.run(main)
    return Host(may_pace=options.grpc is None).run(main)  # No pacing with gRPC: trio tasks serve it.
