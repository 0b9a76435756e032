"""The latency of other clients while a node catches up by snapshot: ``python -m quorate.bench.catchup``.

It stops one of three nodes, writes many entries, and starts the node again. A few callers write all the time,
and their latencies are printed for each phase. Then it compares the hashes of all replicas.
"""

from __future__ import annotations

import argparse
import time

from quorate.bench.harness.arguments import option, show
from quorate.bench.harness.background import BackgroundWriters
from quorate.bench.harness.program import Program, require_module
from quorate.bench.load.scenario.nodes import (
    ABSENT_NODE,
    ALLOWED_LAG,
    REMAINING_NODES,
    SETTLE_SECONDS,
    compare_hashes,
    put_all,
    start_nodes,
    wait_for_catch_up,
)


def run(arguments: argparse.Namespace) -> None:
    """Runs the measurement. Raises RuntimeError."""
    with start_nodes(arguments.port, arguments.groups) as cluster:
        others_url = cluster.url(*REMAINING_NODES)
        with BackgroundWriters(others_url, arguments.callers, arguments.pause_ms / 1000) as writers:
            time.sleep(SETTLE_SECONDS)  # Keeps the writers' start out of the measurement.
            show(f"usual: {writers.measure(arguments.seconds)}")
            cluster.end(ABSENT_NODE)
            began = time.monotonic()
            cluster.run(put_all, others_url, arguments.entries, arguments.value_bytes, arguments.keys)
            show(f"{arguments.entries} entries written in {time.monotonic() - began:.1f} s")
            time.sleep(SETTLE_SECONDS)  # Keeps the after-effects of the bulk writes out of the measurement.
            show(f"one node away: {writers.measure(arguments.seconds)}")
            began = time.monotonic()
            ready_s = cluster.serve(ABSENT_NODE)
            snapshot_count = cluster.run(wait_for_catch_up, cluster, ALLOWED_LAG)
            show(f"while it catches up: {writers.take()}")
            show(
                f"ready after {ready_s:.1f} s, caught up after {time.monotonic() - began:.1f} s "
                f"with {snapshot_count} snapshots"
            )
            show(f"afterwards: {writers.measure(arguments.seconds)}")
        missing = cluster.run(compare_hashes, others_url)
        show(f"{missing} replicas did not send their hashes" if missing else "hashes are equal")


def main() -> None:
    """Runs the command line."""
    require_module("catchup", "hdrh", "bench")
    program = Program("catchup", __doc__)
    option(program, "--entries", "entries written while the node is away", type=int, default=200_000)
    option(program, "--value-bytes", "size of their values", type=int, default=500)
    option(program, "--keys", "different keys among them", type=int, default=100_000)
    option(program, "--groups", "data groups", type=int, default=4)
    option(program, "--callers", "callers that write all the time", type=int, default=8)
    option(program, "--pause-ms", "pause of a caller after each write", type=float, default=5)
    option(program, "--seconds", "length of the phases", type=float, default=10)
    option(program, "--port", "port of the first node", type=int, default=30100)
    with program.running() as arguments:
        run(arguments)


if __name__ == "__main__":
    main()
