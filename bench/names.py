"""Keeps using new primitive names on one node, one type at a time, and prints the memory of node and client.

``python -m quorate.bench.names --types lock --names 1000000 --groups 16,200``

Each name is used once, and none is deleted. Memory is the process's resident memory without mapped files.
Linux only.
"""

from __future__ import annotations

import argparse
import os
import time
from collections.abc import Iterator, Sequence
from typing import Any, Final

import psutil
import trio

from quorate.bench.harness.arguments import count, counts, make_list_parser, option, show
from quorate.bench.harness.program import Program
from quorate.bench.load.names.uses import USES
from quorate.bench.load.scenario.nodes import Nodes, start_nodes
from quorate.router.client.client import Client, connect

CALLERS: Final = 200
SESSION_TIMEOUT_S: Final = 60.0
_ROW_FORMAT: Final = "{:>6}  {:15}  {:>10}  {:>8}  {:>10}  {:>7}"


def anonymous_mib(pid: int) -> int:
    """The anonymous resident memory of a process."""
    memory: Any = psutil.Process(pid).memory_info()  # Only Linux has the field `shared`.
    return int(memory.rss - memory.shared) >> 20


async def _use_names(client: Client, kind: str, numbers: Iterator[int]) -> None:
    for number in numbers:
        await USES[kind](client, f"{kind}-{number}")


async def measure(cluster: Nodes, groups: int, arguments: argparse.Namespace) -> None:
    """Uses new names of each type, and prints the memory use. Prints a table row at the start, after every
    ``--step`` names, and after each type."""
    began, names_used = time.monotonic(), 0

    def report(kind: str) -> None:
        node, client = anonymous_mib(cluster.pids[0]), anonymous_mib(os.getpid())
        show(_ROW_FORMAT.format(groups, kind, names_used, node, client, round(time.monotonic() - began)))

    async with connect(cluster.target, session_timeout=SESSION_TIMEOUT_S) as client:
        report("none")
        for kind in dict.fromkeys(arguments.types):
            for first in range(0, arguments.names, arguments.step):
                step = range(first, min(first + arguments.step, arguments.names))
                numbers = iter(step)
                async with trio.open_nursery() as nursery:
                    for _ in range(CALLERS):
                        nursery.start_soon(_use_names, client, kind, numbers)
                names_used += len(step)
                report(kind)


def main(argv: Sequence[str] | None = None) -> None:
    """Runs the command line."""
    program = Program("names", __doc__)
    option(
        program, "--types", "types, with commas", type=make_list_parser(USES, "type"), default=",".join(USES)
    )
    option(program, "--names", "names of each type", type=count, default=5000)
    option(program, "--step", "names between two lines", type=count, default=20_000)
    option(program, "--groups", "data groups, with commas; each on a new node", type=counts, default="16,200")
    option(program, "--cache-mib", "as for quorate serve", type=count)
    with program.running(argv) as arguments:
        flags = [] if arguments.cache_mib is None else ["--cache-mib", str(arguments.cache_mib)]
        show(_ROW_FORMAT.format("groups", "type", "all names", "node MiB", "client MiB", "seconds"))
        for groups in arguments.groups:
            with start_nodes(None, groups, count=1, flags=flags) as cluster:
                cluster.run(measure, cluster, groups, arguments)


if __name__ == "__main__":
    main()
