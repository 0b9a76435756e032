"""Measures how write throughput grows with the number of nodes: ``python -m quorate.bench.scale``.

A cgroup limits each server to the same small share of a core, so that one host can simulate many hosts and
still have CPU time for the load generator. Needs root.
"""

from __future__ import annotations

import argparse
from contextlib import ExitStack
from statistics import median

from quorate.bench.harness.arguments import count, counts, number, option, say
from quorate.bench.harness.launcher import temporary_directory
from quorate.bench.harness.program import Program, require_module
from quorate.bench.load.runs.registry import SUBJECTS
from quorate.bench.load.runs.results import Shape
from quorate.bench.load.runs.runner import OVERTIME_SECONDS, CostObserver, run_load
from quorate.bench.load.runs.subjects import Subject
from quorate.bench.load.scenario.limits import CpuLimit

WARM_UP_SECONDS = 5.0
"""The warm-up is long because throttled nodes are slow to open the sessions."""


def measure(subject: Subject, shape: Shape, share: float, seconds: float) -> float:
    """Starts a cluster whose servers each get ``share`` of a core, and returns its writes per second. Raises
    RuntimeError and OSError."""
    with temporary_directory() as directory, ExitStack() as limits:
        cluster = subject.start(directory, shape.nodes, shape.groups)
        try:
            for pid in cluster.pids:
                limit = CpuLimit(f"quorate-{pid}", share)
                limits.callback(limit.close)
                limit.add(pid)
            command = subject.load(cluster, shape, seconds, WARM_UP_SECONDS)
            limit_s = seconds + WARM_UP_SECONDS + OVERTIME_SECONDS
            load = run_load(command, limit_s, CostObserver(cluster), cluster.pids)
        finally:
            cluster.stop()
    if load.errors:
        say(f"{subject.name}, {shape.nodes} nodes: {load.errors} calls failed")
    return load.operations / load.seconds


def main() -> None:
    """Measures, and prints a table."""
    require_module("scale", "hdrh", "bench")
    program = Program("scale", __doc__)
    option(program, "--subjects", "as for quorate bench run", default="quorate,etcd-native")
    option(program, "--nodes", "sizes of the clusters", type=counts, default="3,6,9")
    option(program, "--share", "share of a core for each server", type=number, default=0.1)
    option(program, "--callers", "callers for every three nodes", type=count, default=128)
    option(program, "--groups", "of Quorate", type=count, default=18)
    option(program, "--seconds", "of each load", type=number, default=10)
    option(program, "--repeats", "repeats, of which the median counts", type=count, default=3)
    with program.running() as arguments:
        _compare(_select_subjects(program, arguments.subjects), arguments)


def _select_subjects(program: Program, names: str) -> list[Subject]:
    subjects = []
    for name in names.split(","):
        if name not in SUBJECTS or "write" not in SUBJECTS[name].workloads:
            program.error(f"--subjects {name}: expected some of {', '.join(SUBJECTS)}")
        if reason := SUBJECTS[name].why_unavailable():
            say(f"without {name}: {reason}")
        else:
            subjects.append(SUBJECTS[name])
    return subjects


def _compare(subjects: list[Subject], arguments: argparse.Namespace) -> None:
    measured_rates: dict[Subject, dict[int, list[float]]] = {subject: {} for subject in subjects}
    for _ in range(arguments.repeats):
        for nodes in arguments.nodes:
            callers = max(1, arguments.callers * nodes // 3)
            shape = Shape(workload="write", callers=callers, groups=arguments.groups, nodes=nodes)
            for subject in subjects:
                rate = measure(subject, shape, arguments.share, arguments.seconds)
                measured_rates[subject].setdefault(nodes, []).append(rate)
                say(f"{subject.name}, {nodes} nodes: {rate:,.0f} writes a second")
    print(f"Writes a second, with {arguments.share:g} of a core for each server")
    for subject, by_nodes in measured_rates.items():
        rates = {nodes: median(rates) for nodes, rates in by_nodes.items()}
        base_rate = rates[arguments.nodes[0]] or float("nan")
        cells = (f"{nodes} nodes {rate:,.0f} ({rate / base_rate:.1f}×)" for nodes, rate in rates.items())
        print(f"{subject.name} ({subject.version()}): {', '.join(cells)}")


if __name__ == "__main__":
    main()
