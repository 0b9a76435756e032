"""Ages one node with writes and removals, and prints its latency, disk and memory at each age.

``python -m quorate.bench.ageing --writes 1000000,10000000``

In each round, a new client writes and removes elements of every type, and then reads each type. An
element counts as two writes. The table has one column for each age, which is a number of writes. A column
shows the median latencies and the mean disk and memory use, over the second half of the rounds up to that
age. Exits with code 1 if the last column exceeds the first by more than --factor. Linux only.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from statistics import fmean, median
from typing import Final

from quorate.bench.harness.arguments import count, counts, option, say, show
from quorate.bench.harness.program import Program
from quorate.bench.load.ageing.uses import TYPE_WORKLOADS, fill
from quorate.bench.load.scenario.nodes import Nodes, start_nodes
from quorate.bench.names import SESSION_TIMEOUT_S, anonymous_mib
from quorate.router.client.client import connect

ROUND_WRITES: Final = 2 * sum(use.elements for use in TYPE_WORKLOADS.values())


def disk_mib(directory: Path) -> float:
    """The size of the store's tables and write-ahead log."""
    size = 0
    for path in (*directory.rglob("*.sst"), *directory.rglob("[0-9]*.log")):
        with suppress(FileNotFoundError):  # The node has just deleted it.
            size += path.stat().st_size
    return size / (1 << 20)


async def _run_round(cluster: Nodes, number: int) -> dict[str, float]:
    async with connect(cluster.target, session_timeout=SESSION_TIMEOUT_S) as client:
        if not number:
            await fill(client)
        began = time.perf_counter()
        for use in TYPE_WORKLOADS.values():
            await use.churn(client, range(number * use.elements, (number + 1) * use.elements))
        timings = {"1,000 writes, ms": 1e6 * (time.perf_counter() - began) / ROUND_WRITES}
        for kind, use in TYPE_WORKLOADS.items():
            began = time.perf_counter()
            await use.read(client)
            timings[f"read {kind}, ms"] = 1e3 * (time.perf_counter() - began)
    return {**timings, "disk, MiB": disk_mib(cluster.data), "memory, MiB": anonymous_mib(cluster.pids[0])}


async def measure(cluster: Nodes, ages: Sequence[int]) -> dict[str, list[float]]:
    """Ages the node, and returns each metric's values at the ascending ``ages``. An age is a number of
    writes."""
    rounds: list[dict[str, float]] = []
    table: dict[str, list[float]] = {}
    for age in ages:
        while len(rounds) * ROUND_WRITES < age:
            rounds.append(await _run_round(cluster, len(rounds)))
        say(f"{age:,} writes are done")
        for name in rounds[0]:
            values = [one[name] for one in rounds[len(rounds) // 2 :]]
            table.setdefault(name, []).append(median(values) if name.endswith("ms") else fmean(values))
    return table


def main(argv: Sequence[str] | None = None) -> None:
    """Runs the command line."""
    program = Program("ageing", __doc__)
    option(program, "--writes", "ages in writes, with commas", type=counts, default="1000000,10000000")
    option(program, "--groups", "data groups", type=count, default=1)
    option(program, "--factor", "the largest growth factor that passes", type=float, default=1.5)
    with program.running(argv) as arguments:
        ages = sorted(arguments.writes)
        with start_nodes(None, arguments.groups, count=1) as cluster:
            table = cluster.run(measure, cluster, ages)
        show(f"{'writes':20}" + "".join(f"{age:12,}" for age in ages) + "  factor")
        for name, row in table.items():
            show(f"{name:20}" + "".join(f"{value:12.2f}" for value in row) + f"{row[-1] / row[0]:8.2f}")
        if grown_metrics := [name for name, row in table.items() if row[-1] > arguments.factor * row[0]]:
            raise RuntimeError(f"these grew more than {arguments.factor} times: {'; '.join(grown_metrics)}")


if __name__ == "__main__":
    main()
