"""Breaks down the CPU time of one write by step, in the client, the leading node and the other nodes.

``python -m quorate.bench.budget`` starts three nodes, loads them with 16, 64 and 256 callers, and prints a
table. It needs py-spy to break the user time down into steps.

Each load runs twice. The first run reads every thread's CPU time from the kernel. The second run uses
py-spy's samples to split the main thread's time into steps.
"""

from __future__ import annotations

import argparse
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Final

import trio

from quorate.bench.harness.arguments import count, counts, number, option, say
from quorate.bench.harness.program import Program
from quorate.bench.load.budget.profile import CannotProfile, SpyRecorder, count_steps, find_spy
from quorate.bench.load.budget.results import (
    ALL_STEPS,
    CLIENT,
    KERNEL,
    LEADER,
    OTHER,
    ROCKSDB,
    SYNC,
    Budget,
    CpuAccountant,
    Loaded,
    Part,
    sum_accounts,
)
from quorate.bench.load.runs.plots import Axis, Bar, Panel, plot_bars
from quorate.bench.load.runs.results import Load, Shape
from quorate.bench.load.runs.summary import format_figure
from quorate.bench.load.scenario.nodes import Nodes, start_nodes
from quorate.bench.load.scenario.reports import Section, add_file_options, describe_run, publish
from quorate.router.addresses import parse_url
from quorate.router.client.client import connect

SPY_START_SECONDS: Final = 2.0
"""The extra seconds that a load runs when it is profiled, because py-spy takes a while to start."""


def main(argv: Sequence[str] | None = None) -> None:
    """Runs the command line."""
    program = Program("budget", __doc__)
    add = partial(option, program)
    add("--callers", "callers of each load, separated by commas", type=counts, default="16,64,256")
    add("--seconds", "length of each load, which is repeated for each profile", type=number, default=5.0)
    add("--groups", "data groups", type=count, default=16)
    add("--nodes", "nodes", type=count, default=3)
    add("--profiler", "the profiler", choices=("auto", "py-spy", "perf", "none"), default="auto")
    add_file_options(program)
    add("--flame", "write py-spy's flame graphs to this directory", type=Path, metavar="DIR")
    with program.running(argv) as arguments:
        _choose_profiler(program, arguments)
        budget = _measure_all(arguments)
        description = f"{budget.product}. Three nodes and their client on one host."
        publish(
            "One write",
            description,
            [build_section(budget)],
            budget,
            json=arguments.json,
            report=arguments.report,
        )


def _choose_profiler(program: Program, arguments: argparse.Namespace) -> None:
    if arguments.profiler == "perf":
        say("budget: py-spy tells the steps apart, with the kernel's part; perf is not used")
        arguments.profiler = "py-spy"
    if arguments.flame or arguments.profiler != "none":
        try:
            find_spy()
        except CannotProfile as error:
            if arguments.flame or arguments.profiler == "py-spy":
                program.error(str(error))
            arguments.profiler = "none"
            say(f"without the steps within the program: {error}")


# --- Measuring ----------------------------------------------------------------------------------------


def _measure_all(arguments: argparse.Namespace) -> Budget:
    profiled = arguments.profiler != "none"
    budget = Budget(**describe_run("budget", arguments.data), profiler="py-spy" if profiled else "")
    if arguments.flame is not None:
        arguments.flame.mkdir(parents=True, exist_ok=True)
    with start_nodes(None, arguments.groups, arguments.nodes, arguments.data, "together") as cluster:
        pids = _pids_by_leadership(cluster)
        for callers in arguments.callers:
            say(f"{callers} callers for {arguments.seconds:g} s")
            shape = Shape(workload="write", callers=callers, groups=arguments.groups, nodes=arguments.nodes)
            profile = partial(_profile, cluster, shape, arguments.seconds, pids)
            samples: dict[str, dict[str, int]] = {}
            accounting = CpuAccountant(pids)
            load = cluster.load(shape, arguments.seconds, accounting)
            if profiled:
                files = profile(format="raw", directory=cluster.data)
                samples = {
                    process: count_steps(file.read_text(), client=process == CLIENT)
                    for process, file in files.items()
                }
            if arguments.flame is not None:
                profile(format="flamegraph", directory=arguments.flame)
            budget.loads.append(_build_load_result(callers, load, accounting, samples))
    return budget


def _profile(
    cluster: Nodes, shape: Shape, seconds: float, pids: Sequence[int], *, format: str, directory: Path
) -> dict[str, Path]:
    """Repeats a load while py-spy profiles the client, the leading node and one other node. Returns the
    profile file of each process."""
    suffix = f"{shape.callers}.{'svg' if format == 'flamegraph' else 'txt'}"
    files = {name: directory / f"{name.split()[0]}-{suffix}" for name in (CLIENT, LEADER, OTHER)}
    nodes = dict(zip(pids, (files[LEADER], files[OTHER]), strict=False))
    profiling = SpyRecorder(nodes, files[CLIENT], seconds, format)
    try:
        cluster.load(shape, seconds + SPY_START_SECONDS, profiling)
        profiling.finish()
    finally:
        profiling.close()
    return {process: file for process, file in files.items() if file.exists()}


def _build_load_result(
    callers: int, load: Load, accounting: CpuAccountant, samples: Mapping[str, Mapping[str, int]]
) -> Loaded:
    leader, *others, client = accounting.accounts
    if load.cpu_seconds and client.total:
        # Leave out the CPU time that the client spent on computing percentiles after the measurement.
        client = sum_accounts([client], min(load.cpu_seconds / client.total, 1.0))
    accounts = {CLIENT: client, LEADER: leader}
    if others:
        accounts[OTHER] = sum_accounts(others, 1 / len(others))
    return Loaded(
        callers=callers,
        operations_per_second=load.operations / load.seconds,
        p50_ms=load.p50_ms,
        nodes=1 + len(others),
        parts=[
            Part(
                process=name,
                account=sum_accounts([account], 1e6 / load.operations),
                samples=dict(samples.get(name, {})),
            )
            for name, account in accounts.items()
        ],
    )


def _pids_by_leadership(cluster: Nodes) -> list[int]:
    """Returns the nodes' process ids, starting with the node that leads the most groups."""
    groups_led = trio.run(_count_groups_led, cluster.target)
    pids = dict(zip(parse_url(cluster.target).addresses, cluster.pids, strict=True))
    return [pids[address] for address in sorted(pids, key=lambda address: -groups_led[address])]


async def _count_groups_led(url: str) -> Counter[str]:
    """How many groups the node at each address leads."""
    async with connect(url) as client:
        status = await client.status()
    addresses = {node["node"]: node["client"] for node in status["nodes"]}
    return Counter(addresses[group["leader"]] for group in status["groups"] if group["leader"] in addresses)


# --- Showing ------------------------------------------------------------------------------------------


def build_section(budget: Budget) -> Section:
    """Builds the report section: a table of CPU time by step, and a plot for each load."""
    columns = [(load, part) for load in budget.loads for part in load.parts]
    steps = [part.steps() for _, part in columns]
    used_steps = [name for name in ALL_STEPS if any(step_times[name] >= 0.005 for step_times in steps)]
    rows = [[name, *(format_figure(step_times[name]) for step_times in steps)] for name in used_steps]
    rows.append(["together", *(format_figure(part.account.total) for _, part in columns)])
    method_note = (
        f"as {budget.profiler} saw it" if budget.profiler else "in one sum, since there was no profiler"
    )
    return Section(
        name="budget",
        title="Where the CPU time of one write goes",
        about=f"Microseconds for each write of 128 bytes. {KERNEL}, {SYNC} and {ROCKSDB}: as the kernel "
        f"counts them. Steps of the first thread within the program: {method_note}.",
        head=["µs a write", *(f"{load.callers}: {part.process}" for load, part in columns)],
        rows=rows,
        panels=list(_build_panels(budget)),
        legend=[(ALL_STEPS.index(name), name) for name in used_steps],
        notes=[
            f"{load.callers} callers: {load.operations_per_second:,.0f} writes a second, "
            f"p50 {format_figure(load.p50_ms)} ms; {load.nodes + 1} processes: "
            f"{format_figure(load.total_microseconds)} µs"
            for load in budget.loads
        ],
    )


def _build_panels(budget: Budget) -> Iterator[Panel]:
    """Yields a separate plot for each load, because the loads differ too much to share one scale."""
    for load in budget.loads:
        rows = []
        for part in load.parts:
            time_by_colour = {
                ALL_STEPS.index(name): amount for name, amount in part.steps().items() if amount
            }
            rows.append(Bar(part.process, 0, list(time_by_colour.values()), colours=list(time_by_colour)))
        title, description = f"{load.callers} callers", "microseconds of CPU time for each write"
        yield Panel(
            title,
            description,
            plot_bars(f"{title}: {description}", Axis("µs a write", format=format_figure), rows),
        )


if __name__ == "__main__":
    main()
