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
    """Like ``trio.run``. A guest's passes cost more, so trio stays in charge where tasks serve the calls."""
    has_tasks = options.etcd or options.grpc or options.database
    return trio.run(main) if has_tasks or sys.platform != "linux" else Host().run(main)
