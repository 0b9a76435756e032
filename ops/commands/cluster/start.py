"""``quorate serve`` and ``quorate dev``: run nodes. ``ops/nodes/options.py`` says how to add an option."""

from __future__ import annotations

import os
from pathlib import Path

from quorate.ops.cli import logs
from quorate.ops.cli.arguments import Flag
from quorate.ops.cli.exits import Failure, UsageError, reported_as
from quorate.ops.nodes.config import etcd_settings, with_environment
from quorate.ops.nodes.config_file import read_file
from quorate.ops.nodes.dev import NODES_MAX, DevOptions, run
from quorate.ops.nodes.options import GROUPS_MAX, Options, merge, up_to


async def serve(*, options: Options, config: Path | None = None, until_eof: Flag = False) -> int:
    """Run one node of a cluster until interrupted.

    It prints "ready: HOST:PORT" when all groups have leaders and the node serves clients. With --database,
    one process serves; each other one prints "standby: HOST:PORT" when it could take over.

    Parameters
    ----------
    config
        TOML file with the names of these options as keys; options on the command line win.
    until_eof
        Also stop when standard input ends, so that the node does not outlive its parent process.
    """
    from quorate.ops.nodes.host_processes import Plan

    try:
        file = None if config is None else read_file(config, with_data=options.data is None)
        plan = Plan(with_environment(merge(options, file)))
    except Failure as error:
        # A service manager must not try the same file again.
        if config is None or "NOTIFY_SOCKET" in os.environ:
            raise UsageError(str(error)) from None
        raise
    logs.configure(plan.settings.log_level)
    return await plan.run(until_eof=until_eof)


async def dev(*, options: DevOptions) -> int:
    """Run a cluster on this host until interrupted, each node in its own process.

    It prints a line for each node, "ready: quorate://…" when the cluster serves clients, and a first command
    to try. A node that dies is started again after two seconds.
    """
    with reported_as(UsageError, Failure):
        up_to(NODES_MAX)(options.nodes, "nodes")
        up_to(GROUPS_MAX)(options.groups, "groups")
        if options.replicas is not None and not 1 <= options.replicas <= options.nodes:
            raise Failure(
                f"--replicas {options.replicas}: expected a number from 1 to {options.nodes}, "
                "the number of nodes"
            )
        etcd_settings(options.shared())
    logs.configure(options.log_level)
    return await run(options)
