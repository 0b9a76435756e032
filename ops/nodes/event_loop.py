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
    """Runs ``main`` like ``trio.run``. On Linux, trio runs in guest mode on top of the engine's own event
    loop, which makes each trio iteration more expensive. So a node uses plain trio if trio does most of its
    work. That is the case with the etcd API, and with PostgreSQL, where standbys do not run the engine."""
    if sys.platform != "linux" or options.etcd or options.database:
        return trio.run(main)
    return Host(may_pace=options.grpc is None).run(main)  # Pacing would delay the trio tasks that serve gRPC.
