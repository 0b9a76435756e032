"""Times each feature through each interface, in CPU time, as a multiple of a map's put or get.

It starts three nodes, fills primitives of each size, and then times the reads and the writes. Values have 128
bytes. In a row that ends with "each", an operation is one entry. A feature whose cost for each operation
rises with the size grows faster than its job.

Each row is one short sample, so repeat a surprising one with --match and a higher --cpu. To time another
call, add a line to bench/load/wide/features.py.
"""

from __future__ import annotations

import argparse
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Final

from quorate.bench.harness.arguments import count, counts, make_list_parser, number, option, say, show
from quorate.bench.harness.launcher import temporary_directory
from quorate.bench.harness.ports import HOST, free_node_port
from quorate.bench.harness.program import Program
from quorate.bench.load.scenario.nodes import Nodes
from quorate.bench.load.wide import machine
from quorate.bench.load.wide.commands import COMMANDS
from quorate.bench.load.wide.etcd_api import ETCD_API, HTTP
from quorate.bench.load.wide.features import BASELINES
from quorate.bench.load.wide.grpc_api import GRPC
from quorate.bench.load.wide.meter import Cost, Meter
from quorate.bench.load.wide.python_clients import ASYNC, BLOCKING, call_async, connect_async
from quorate.bench.load.wide.results import ABOUT, Row, Wide, build_sections
from quorate.bench.load.wide.subjects import MAP, Subject
from quorate.bench.load.wide.trials import Like, Target, Trial
from quorate.router.client.client import Client

INTERFACES: Final = {
    "async": ASYNC,
    "blocking": BLOCKING,
    "cli": COMMANDS,
    "grpc": GRPC,
    "etcd": ETCD_API,
    "http": HTTP,
}
BASELINE_KEYS: Final = 1000
_NODES: Final = 3


@contextmanager
def start_cluster(parent: Path | None, groups: int) -> Iterator[tuple[Nodes, Target]]:
    """Starts three nodes. The first leads all groups, so that no row depends on where a name's group lies.
    The last serves the other APIs, because they would give the leader a slower event loop."""
    offsets = range(_NODES, _NODES + 3)
    port = free_node_port(_NODES, *offsets)
    grpc, etcd, admin = (f"{HOST}:{port + offset}" for offset in offsets)
    flags = ["--leaders", "together", "--machine", machine.__name__]
    with temporary_directory(parent) as data:
        cluster = Nodes(data, port, groups, _NODES, flags)
        try:
            *others, last = cluster.names
            cluster.start(last, more=[*flags, "--grpc", grpc, "--etcd", etcd, "--admin", admin])
            cluster.serve(*others)
            cluster.wait_until_ready(last)
            yield cluster, Target(cluster.target, grpc, etcd, admin, data)
        finally:
            cluster.close()


class Run:
    """Times the chosen trials, and appends a row for each to ``rows``."""

    def __init__(self, target: Target, meter: Meter, arguments: argparse.Namespace, rows: list[Row]) -> None:
        self._target: Final = target
        self._meter: Final = meter
        self._sizes: Final[list[int]] = arguments.sizes
        self._trials: Final = choose_trials(arguments)
        self._rows: Final = rows
        self._baselines: dict[Like, Cost] = {}

    async def run(self) -> None:
        """Fills the primitives, and times all reads before any write has changed a size."""
        async with connect_async(self._target) as client:
            await _fill(MAP, client, BASELINE_KEYS)
            await self._time_fills(client)
            for is_read in True, False:
                for interface, trials in self._trials.items():
                    if chosen := [trial for trial in trials if trial.like.is_read == is_read]:
                        await self._time_baselines(client, {trial.like for trial in chosen})
                        await self._time_trials(interface, chosen)

    async def _time_baselines(self, client: Client, likes: set[Like]) -> None:
        """Times the map's calls anew, since a host's speed drifts."""
        await self._meter.settle()
        for like in likes:
            job = partial(call_async, BASELINES[like], client, BASELINE_KEYS)
            self._baselines[like] = await self._meter.repeat(job)

    async def _time_fills(self, client: Client) -> None:
        await self._time_baselines(client, {Like.PUT})
        subjects = dict.fromkeys(trial.subject for trials in self._trials.values() for trial in trials)
        for subject in [subject for subject in subjects if subject.fill is not None]:
            for size in self._sizes:
                cost, _ = await self._meter.measure(partial(_fill, subject, client, size))
                self._add_row("async", f"{subject.label} fill, each", Like.PUT, size, cost)
            await self._meter.settle()

    async def _time_trials(self, interface: str, trials: Sequence[Trial]) -> None:
        async with INTERFACES[interface].connect(self._target) as connection:
            for trial in trials:
                for size in self._sizes[: None if trial.subject.fill else 1]:
                    cost = await self._meter.repeat(partial(trial.job, connection, size))
                    self._add_row(interface, trial.name, trial.like, size, cost)

    def _add_row(self, interface: str, name: str, like: Like, size: int, cost: Cost) -> None:
        baseline = self._baselines[like]
        if not INTERFACES[interface].has_own_client:
            cost, baseline = Cost(0, cost.nodes), Cost(0, baseline.nodes)
        multiple = cost.total / baseline.total
        self._rows.append(
            Row(interface=interface, name=name, size=size, like=like.value, cost=cost, multiple=multiple)
        )
        say(f"{interface} {name}, at {size:,}: {multiple:,.2f} × {like.value}")


async def _fill(subject: Subject, client: Client, size: int) -> int:
    assert subject.fill is not None
    await subject.fill(subject.open(client, size), size)
    return size


def choose_trials(arguments: argparse.Namespace) -> dict[str, list[Trial]]:
    """Returns the trials that the options select, by interface."""
    return {
        name: [trial for trial in INTERFACES[name].trials if arguments.match.search(trial.name)]
        for name in arguments.interfaces
    }


def _parse_pattern(text: str) -> re.Pattern[str]:
    try:
        return re.compile(text)
    except re.PatternError as error:
        raise argparse.ArgumentTypeError(f"{text!r} is not a regular expression: {error}") from None


def main(argv: Sequence[str] | None = None) -> None:
    """Runs the command line."""
    # Imported late, so that the package `wide` can first name the extra that the plots need.
    from quorate.bench.load.scenario.reports import add_file_options, describe_run, publish

    program = Program("wide", __doc__)
    option(program, "--sizes", "entries in a primitive, with commas", type=counts, default="100,30000")
    option(program, "--match", "only calls whose names match this regex", type=_parse_pattern, default=".")
    interfaces = make_list_parser(INTERFACES, "interface")
    option(program, "--interfaces", "with commas", type=interfaces, default=",".join(INTERFACES))
    option(program, "--cpu", "CPU seconds for each call at each size", type=number, default=0.15)
    option(program, "--groups", "data groups", type=count, default=16)
    add_file_options(program)
    with program.running(argv) as arguments:
        arguments.sizes = sorted(set(arguments.sizes))
        if not any(choose_trials(arguments).values()):
            program.error(f"no call of these interfaces matches {arguments.match.pattern!r}")
        results = Wide(**describe_run("wide", arguments.data))
        say(f"Quorate {results.product}")
        with start_cluster(arguments.data, arguments.groups) as (cluster, target):
            cluster.run(Run(target, Meter(cluster.pids, arguments.cpu), arguments, results.rows).run)
        show(f"{ABOUT}\n")
        sections = build_sections(results.rows, arguments.sizes)
        publish(
            "The cost of each feature", ABOUT, sections, results, json=arguments.json, report=arguments.report
        )


if __name__ == "__main__":
    main()
