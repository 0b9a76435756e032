"""``python -m tests.scenarios.operators --seeds 0-99 [--real]``: runs the operator, up to the first
failure.

Every third seed has small disks, which no copy may fill.
"""

from __future__ import annotations

import argparse
import shutil
import sys
import tempfile
import time
from pathlib import Path

from quorate.bench.harness.arguments import count, directory, option, say, seeds
from quorate.bench.harness.program import interrupt_on_sigterm
from tests.scenarios.operators.run import Setting, run_seed
from tests.scenarios.operators.site import Broken
from tests.scenarios.operators.steps import REAL, SIMULATED


def main() -> int:
    """Returns 0 if every seed holds, else 1."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.scenarios.operators",
        description="Changes and damages clusters, and does what `quorate status` advises.",
    )
    option(parser, "--seeds", "such as 7 or 0-99; odd ones run NOPaxos", type=seeds, required=True)
    option(parser, "--count", "steps for each seed", type=count, default=Setting().count)
    option(parser, "--steps", f"only these kinds, of {','.join({**SIMULATED, **REAL})}")
    option(parser, "--founders", "hosts at the start; default: drawn", type=count)
    option(parser, "--former", "with --real: the packages of a release to upgrade from", type=directory)
    parser.add_argument("--real", action="store_true", help="run processes instead of the simulator")
    parser.add_argument("--verbose", action="store_true", help="print what the operator does")
    given = parser.parse_args()
    steps, known = tuple(given.steps.split(",")) if given.steps else (), REAL if given.real else SIMULATED
    if unknown := [name for name in steps if name not in known]:
        parser.error(f"--steps {unknown[0]}: expected some of {','.join(known)}")
    if given.former and not given.real:
        parser.error("--former needs --real")
    interrupt_on_sigterm()
    former = given.former and given.former.resolve()
    setting = Setting(given.real, given.count, steps, given.founders or 0, former)
    for number in given.seeds:
        folder, began = Path(tempfile.mkdtemp(prefix="quorate-operator-")), time.monotonic()
        try:
            run_seed(number, setting, folder, say if given.verbose else None)
        except Broken as broken:
            story = [] if given.verbose else broken.__notes__
            print(*story, f"seed {number} failed: {broken}", f"the logs are in {folder}", sep="\n")
            return 1
        shutil.rmtree(folder)
        print(f"seed {number} holds, after {time.monotonic() - began:.0f} s", flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
