"""A cluster that looks after itself, on real processes.

Under a checked load, a cluster with `groups = "auto"` grows from 3 to 9 nodes in three zones. Then one node
gets a tenth of a CPU until the end, and another is lost for good. No command changes the cluster meanwhile.

The run exits with code 1, and keeps its logs, unless all of this holds:

- The starved node leads nothing after 60 s.
- The cluster ends with 12 groups, balanced, each with a live replica in every zone.
- After that, no slot, replica or leadership moves.
- No held lock is lost, and the checker finds every history valid.

It needs Linux, and takes about 40 minutes with the defaults.
"""

from __future__ import annotations

import argparse
import os
import shutil
import sys
import tempfile
from importlib.util import find_spec
from pathlib import Path

import trio


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.scenarios.unattended",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--wait", type=int, help="seconds for grow-after and copy-after (default: not set)")
    parser.add_argument("--calm", type=int, default=600, help="seconds without a move (default: 600)")
    parser.add_argument("--ordering", choices=("raft", "nopaxos"), default="raft")
    options = parser.parse_args()
    for name in [name for name in os.environ if name.startswith("QUORATE_")]:
        del os.environ[name]  # It may name another cluster.
    if find_spec("quorate__mypyc") is not None:  # The checkout's sources must not hide the compiled wheel.
        root = Path(__file__).resolve().parents[3]
        sys.path.sort(key=lambda entry: Path(entry).resolve() == root)

    from quorate.bench.harness.program import interrupt_on_sigterm
    from tests.scenarios.unattended.scenario import Scenario

    interrupt_on_sigterm()
    folder = Path(tempfile.mkdtemp(prefix="quorate-unattended-"))
    scenario = Scenario(folder, options.ordering, wait_s=options.wait, calm_s=options.calm)
    trio.run(scenario.run)
    if scenario.findings.problems:
        print(f"FAILED: the logs and histories are in {folder}")
        return 1
    shutil.rmtree(folder)
    print("passed")
    return 0


if __name__ == "__main__":
    sys.exit(main())
