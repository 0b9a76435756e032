"""The cost of single steps of a command, without network, disk and consensus.

``python -m quorate.bench.micro`` prints microseconds of CPU time per command, taking the best of several
runs. ``--instructions`` counts instructions with valgrind instead; other programs on the host do not affect
that count.
"""

from __future__ import annotations

import argparse
import gc
import os
import re
import shutil
import subprocess
import sys
import time
import traceback
from collections.abc import Callable, Sequence
from functools import partial
from itertools import product
from typing import Final

from rich.console import Console
from rich.table import Table

from quorate.bench.harness.arguments import count
from quorate.bench.load.micro.rounds import ROUNDS
from quorate.bench.load.micro.steps import STEPS as SINGLE
from quorate.bench.load.runs.recording import tune_process

STEPS: Final = {**SINGLE, **ROUNDS}
COMMAND_COUNTS: Final = (500, 1500)
"""The numbers of commands in the two runs under valgrind. Subtracting one run from the other removes the
fixed cost of a run."""
_INSTRUCTION_COUNT: Final = re.compile(r"I\s+refs:\s+([\d,]+)")


def measure_microseconds(step: str, count: int, repeats: int) -> float:
    """Returns the microseconds of CPU time per command, as the minimum of ``repeats`` runs."""
    timings = []
    for _ in range(repeats):
        sample = STEPS[step](count)
        gc.collect()
        began = time.process_time()
        sample.run()
        timings.append((time.process_time() - began) / sample.commands)
        sample.close()
    return min(timings) * 1e6


def instructions(steps: Sequence[str]) -> list[float]:
    """Returns the instructions per command for each of ``steps``, as counted by valgrind."""
    command = [
        "valgrind",
        "--tool=cachegrind",
        "--cache-sim=no",
        "--cachegrind-out-file=/dev/null",
        sys.executable,
        *(["-P"] if sys.flags.safe_path else []),
        "-m",
        "quorate.bench.micro",
        "--forks",
        *(f"--only={step}" for step in steps),
    ]
    environment = {**os.environ, "PYTHONHASHSEED": "0"}
    result = subprocess.run(command, capture_output=True, text=True, check=False, env=environment)
    counts = [int(digits.replace(",", "")) for digits in _INSTRUCTION_COUNT.findall(result.stderr)]
    if result.returncode or len(counts) != 6 * len(steps) + 1:
        raise SystemExit(f"valgrind did not count every step: {result.stderr[-2000:]}")
    # Each run has three counts: before it, after it, and after cleaning up.
    runs = [counts[index + 1] - counts[index] for index in range(0, 6 * len(steps), 3)]
    return [
        (many - few) / (COMMAND_COUNTS[1] - COMMAND_COUNTS[0])
        for few, many in zip(runs[::2], runs[1::2], strict=True)
    ]


def _run_forks(steps: Sequence[str]) -> None:
    """Runs each step, and forks a short-lived process before and after each run. valgrind prints an
    instruction count when a process exits, and that count includes the parent's instructions up to the fork.
    So the forks act as checkpoints, and Python has to start only once. Starting it takes half a minute under
    valgrind."""
    for step, commands in product(steps, COMMAND_COUNTS):
        if _run_in_fork(partial(_run_between_forks, step, commands)):
            raise SystemExit(f"the step {step!r} failed")


def _run_between_forks(step: str, commands: int) -> None:
    sample = STEPS[step](commands)
    _run_in_fork(lambda: None)
    sample.run()
    _run_in_fork(lambda: None)
    sample.close()


def _run_in_fork(work: Callable[[], None]) -> int:
    """Calls ``work`` in a child process. Returns the wait status, which is 0 unless ``work`` raised an
    exception."""
    child = os.fork()
    if child:
        return os.waitpid(child, 0)[1]
    try:
        work()
    except BaseException:
        traceback.print_exc()
        os._exit(1)
    os._exit(0)


def _build_parser() -> argparse.ArgumentParser:
    description = "Measure what the steps of a command cost."
    parser = argparse.ArgumentParser(prog="python -m quorate.bench.micro", description=description)
    parser.add_argument("--only", choices=list(STEPS), action="append", help="measure this step; repeatable")
    parser.add_argument("--count", type=count, default=20_000, help="commands in each run (20,000)")
    parser.add_argument("--repeats", type=count, default=5, help="runs, of which the best counts (5)")
    parser.add_argument("--instructions", action="store_true", help="count instructions with valgrind")
    parser.add_argument("--forks", action="store_true", help=argparse.SUPPRESS)
    return parser


def main() -> None:
    """Runs the command line."""
    parser = _build_parser()
    arguments = parser.parse_args()
    steps = arguments.only or list(STEPS)
    if arguments.forks:
        tune_process()
        _run_forks(steps)
        return
    if arguments.instructions and shutil.which("valgrind") is None:
        parser.error("--instructions needs valgrind, which is not installed")
    tune_process()
    unit = "instructions" if arguments.instructions else "µs"
    table = Table("step", unit, title="each command")
    table.columns[1].justify = "right"
    costs = (
        [f"{count:,.0f}" for count in instructions(steps)]
        if arguments.instructions
        else [f"{measure_microseconds(step, arguments.count, arguments.repeats):.2f}" for step in steps]
    )
    for step, cost in zip(steps, costs, strict=True):
        table.add_row(step, cost)
    Console().print(table)


if __name__ == "__main__":
    main()
