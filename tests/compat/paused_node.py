"""Runs a node that keeps a fixture's rows and log entries apart, however slow the host is.

The node writes its state to the store only for ``status --hashes``, so the next start must replay all later
entries. It also leaves unfinished transactions to the next start. Both only delay what a node does anyway.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import replace
from functools import partial
from unittest.mock import patch

from quorate.bench.harness.nodes import process
from quorate.ops.cli.main import main
from quorate.ops.nodes import config
from quorate.ops.nodes.options import Options
from quorate.shards.engine.jobs.transaction_resolver import TransactionResolver
from quorate.shards.runtime.process.config import NodeConfig


def pause_new_nodes() -> AbstractContextManager[object]:
    """Makes each ``NodeProcess`` that starts within the block such a node."""
    return patch.object(process, "COMMAND", (sys.executable, "-P", __file__))


def _delay_flushes(build: Callable[[Options], NodeConfig], options: Options) -> NodeConfig:
    node = build(options)
    return replace(node, engine=replace(node.engine, flush_interval_ms=3_600_000, flush_bytes=1 << 30))


if __name__ == "__main__":
    with (
        patch.object(config, "_build_node_config", partial(_delay_flushes, config._build_node_config)),
        patch.object(TransactionResolver, "take", lambda _, driver: driver.applier.two_phase.due.clear()),
    ):
        main()
