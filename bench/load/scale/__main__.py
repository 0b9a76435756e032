"""How writes grow with the number of nodes: ``python -m quorate.bench.scale``.

A control group holds each server to the same small share of a core, so that one computer stands for many, and
has time left for the load. Needs root.
"""

from __future__ import annotations

import argparse
from contextlib import ExitStack
from statistics import median

from quorate.bench.harness.nodes.limits import ProcessorLimit
from quorate.bench.harness.programs.arguments import count, counts, number, option, say
from quorate.bench.harness.programs.ending import end_by_term, failing_in_one_line
from quorate.bench.load.runs.registry import SUBJECTS
from quorate.bench.load.runs.results import Shape
from quorate.bench.load.runs.runner import OVERTIME_SECONDS, Costs, run_load
from quorate.bench.load.runs.scratch import a_directory
from quorate.bench.load.runs.subjects import Subject

WARM_UP_SECONDS = 5.0
"""Slow nodes take long to open the sessions."""


def measure(subject: Subject, shape: Shape, share: float, seconds: float) -> float:
    """Writes a second of a new cluster. Raises RuntimeError and OSError."""
    with a_directory(None) as directory, ExitStack() as limits:
        cluster = subject.start(directory, shape.nodes, shape.groups)
        try:
            for pid in cluster.pids:
                limit = ProcessorLimit(f"quorate-{pid}", share)
                limits.callback(limit.close)
                limit.add(pid)
            command = subject.load(cluster, shape, seconds, WARM_UP_SECONDS)
            limit_s = seconds + WARM_UP_SECONDS + OVERTIME_SECONDS
            load = run_load(command, limit_s, Costs(cluster), cluster.pids)
        finally:
            cluster.stop()
    if load.errors:
        say(f"{subject.name}, {shape.nodes} nodes: {load.errors} calls failed")
    return load.operations / load.seconds


def main() -> None:
    """Measures, and prints a table."""
    parser = argparse.ArgumentParser(prog="python -m quorate.bench.scale", description=__doc__)
    option(parser, "--subjects", "as for quorate bench run", default="quorate,etcd-native")
    option(parser, "--nodes", "sizes of the clusters", type=counts, default="3,6,9")
    option(parser, "--share", "of a core, for each server", type=number, default=0.1)
    option(parser, "--callers", "for each three nodes", type=count, default=128)
    option(parser, "--groups", "of Quorate", type=count, default=18)
    option(parser, "--seconds", "of each load", type=number, default=10)
    option(parser, "--repeats", "of which the median counts", type=count, default=3)
    given = parser.parse_args()
    end_by_term()
    subjects = []
    for name in given.subjects.split(","):
        if name not in SUBJECTS or "write" not in SUBJECTS[name].workloads:
            parser.error(f"--subjects {name}: expected some of {', '.join(SUBJECTS)}")
        if reason := SUBJECTS[name].missing():
            say(f"without {name}: {reason}")
        else:
            subjects.append(SUBJECTS[name])
    found: dict[Subject, dict[int, list[float]]] = {subject: {} for subject in subjects}
    with failing_in_one_line("quorate.bench.scale"):
        for _ in range(given.repeats):
            for nodes in given.nodes:
                callers = max(1, given.callers * nodes // 3)
                shape = Shape(workload="write", callers=callers, groups=given.groups, nodes=nodes)
                for subject in subjects:
                    rate = measure(subject, shape, given.share, given.seconds)
                    found[subject].setdefault(nodes, []).append(rate)
                    say(f"{subject.name}, {nodes} nodes: {rate:,.0f} writes a second")
    print(f"Writes a second, with {given.share:g} of a core for each server")
    for subject, by_nodes in found.items():
        rates = {nodes: median(rates) for nodes, rates in by_nodes.items()}
        first = rates[given.nodes[0]] or float("nan")
        cells = (f"{nodes} nodes {rate:,.0f} ({rate / first:.1f}×)" for nodes, rate in rates.items())
        print(f"{subject.name} ({subject.version()}): {', '.join(cells)}")


if __name__ == "__main__":
    main()
