"""What other clients notice while a node catches up by snapshot: ``python -m quorate.bench.catchup``.

It stops one of three nodes, writes many entries, and starts the node again. A few callers write all the time,
and their latencies are printed for each phase. Then it compares the hashes of all replicas.
"""

from __future__ import annotations

import argparse
import time

from quorate.bench.harness.nodes.beside import Beside
from quorate.bench.harness.nodes.measured import SETTLE_SECONDS, nodes
from quorate.bench.harness.nodes.missed import AWAY, STAYED, UNDER_WAY, catch_up, compare_hashes, put_all
from quorate.bench.harness.programs.arguments import option
from quorate.bench.harness.programs.ending import end_by_term, failing_in_one_line


def run(arguments: argparse.Namespace) -> None:
    """Runs the measurement. Raises RuntimeError."""
    with nodes(arguments.port, arguments.groups) as cluster:
        others = cluster.url(*STAYED)
        with Beside(others, arguments.callers, arguments.pause_ms / 1000) as beside:
            time.sleep(SETTLE_SECONDS)
            print(f"usual: {beside.measure(arguments.seconds)}", flush=True)
            cluster.end(AWAY)
            began = time.monotonic()
            cluster.run(put_all, others, arguments.entries, arguments.value_bytes, arguments.keys)
            print(f"{arguments.entries} entries written in {time.monotonic() - began:.1f} s", flush=True)
            time.sleep(SETTLE_SECONDS)
            print(f"one node away: {beside.measure(arguments.seconds)}", flush=True)
            began = time.monotonic()
            ready_s = cluster.serve(AWAY)
            installed = cluster.run(catch_up, cluster, UNDER_WAY)
            print(f"while it catches up: {beside.take()}", flush=True)
            print(f"ready after {ready_s:.1f} s, caught up after {time.monotonic() - began:.1f} s "
                  f"with {installed} snapshots", flush=True)
            print(f"afterwards: {beside.measure(arguments.seconds)}", flush=True)
        missing = cluster.run(compare_hashes, others)
        print(f"{missing} replicas did not send their hashes" if missing else "hashes are equal", flush=True)


def main() -> None:
    """Runs the command line."""
    parser = argparse.ArgumentParser(prog="python -m quorate.bench.catchup", description=__doc__)
    option(parser, "--entries", "entries written while the node is away", type=int, default=200_000)
    option(parser, "--value-bytes", "size of their values", type=int, default=500)
    option(parser, "--keys", "different keys among them", type=int, default=100_000)
    option(parser, "--groups", "data groups", type=int, default=4)
    option(parser, "--callers", "callers that write all the time", type=int, default=8)
    option(parser, "--pause-ms", "pause of a caller after each write", type=float, default=5)
    option(parser, "--seconds", "length of the phases", type=float, default=10)
    option(parser, "--port", "port of the first node", type=int, default=30100)
    arguments = parser.parse_args()
    with failing_in_one_line("quorate.bench.catchup"):
        run(arguments)


if __name__ == "__main__":
    end_by_term()
    main()
