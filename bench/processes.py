"""``python -m quorate.bench.processes --minutes 60``: runs episodes of faults on real nodes, one after the
other, and writes a report.

Each episode starts a new cluster, injects faults under load, and heals them. Then writes must work in all
partitions, all replicas must have equal hashes, and the checker must find no violation. Otherwise the program
exits with code 1, and keeps the episode's logs and data.

``python -m quorate.bench.processes gap``: how long writes pause when a leader's node is killed.
``python -m quorate.bench.processes grow``: the effect on calls while the cluster grows and shrinks.
``python -m quorate.bench.processes distance``: elections and pauses of nodes that are far apart.
"""

from __future__ import annotations

import argparse
import shutil
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from quorate.bench.harness.arguments import make_list_parser, minutes, show
from quorate.bench.harness.program import Program
from quorate.bench.verify.processes import distance, gap, growing
from quorate.bench.verify.processes.client import RUNNABLE
from quorate.bench.verify.processes.episode import Plan, play
from quorate.bench.verify.processes.faults import REGISTRY
from quorate.bench.verify.processes.network import CannotRun, Network, create_network
from quorate.bench.verify.processes.planning import FAULT_NAMES, SECONDS, generate_plans, supported_faults
from quorate.bench.verify.processes.report import Run, write_report
from quorate.bench.verify.processes.runner import Outcome, conclude, removed_if_aborted, workloads

NODES_MAX: Final = 7


def sizes(text: str) -> list[int]:
    """Parses numbers of nodes, separated by commas. Raises argparse.ArgumentTypeError."""
    try:
        counts = [int(part) for part in text.split(",")]
    except ValueError:
        raise argparse.ArgumentTypeError(f"{text!r} is not a list of numbers of nodes like 3,5") from None
    if not all(3 <= number <= NODES_MAX for number in counts):
        raise argparse.ArgumentTypeError(f"a cluster has 3 to {NODES_MAX} nodes here")
    return counts


def seconds(text: str) -> tuple[float, float]:
    """Parses a number of seconds between 5 and 600, and returns it as the range ``(seconds, seconds)``.
    Raises argparse.ArgumentTypeError."""
    try:
        duration = float(text)
    except ValueError:
        raise argparse.ArgumentTypeError(f"{text!r} is not a number of seconds") from None
    if not 5 <= duration <= 600:
        raise argparse.ArgumentTypeError("the seconds must be from 5 to 600")
    return duration, duration


def parser() -> Program:
    """The parser of the command that runs episodes."""
    program = Program(
        "processes",
        __doc__,
        epilog="Also: `python -m quorate.bench.processes gap --help` and `grow --help`. All need root.",
    )
    program.add_argument("--minutes", type=minutes, default=10.0, help="start no episode later (default 10)")
    program.add_argument("--episodes", type=int, default=None, help="run at most this many episodes")
    program.add_argument("--nodes", type=sizes, default=[3, 5], metavar="N,N", help="in turn (default 3,5)")
    program.add_argument(
        "--faults",
        type=make_list_parser(FAULT_NAMES, "fault"),
        default=None,
        metavar="NAME,…",
        help=f"of {', '.join(FAULT_NAMES)} (default: all)",
    )
    program.add_argument(
        "--workloads", type=workloads, default=RUNNABLE, metavar="NAME,…", help="default: all"
    )
    program.add_argument(
        "--seconds",
        type=seconds,
        default=None,
        metavar="N",
        help="of load in each episode, roughly (default: 60 to 110)",
    )
    program.add_argument("--seed", type=int, default=1, help="decides faults and calls, but not their timing")
    program.add_argument(
        "--report",
        type=Path,
        default=Path("processes-report"),
        metavar="DIR",
        help="for the report and files of failed episodes (default %(default)s)",
    )
    return program


def run(arguments: argparse.Namespace) -> int:
    """Runs episodes until the time is over. Returns the exit code."""
    report: Path = arguments.report
    try:
        report.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise CannotRun(f"--report {report}: {error.strerror}") from error
    kinds = [REGISTRY[name] for name in _select_faults(arguments.faults)]
    results = Run.begin(seed=arguments.seed, minutes=arguments.minutes)
    length = arguments.seconds or SECONDS
    until = time.monotonic() + arguments.minutes * 60
    # Create one extra node, which can join the cluster later.
    with create_network([f"n{number}" for number in range(1, max(arguments.nodes) + 2)]) as network:
        for plan in generate_plans(arguments.seed, arguments.nodes, kinds, arguments.workloads, length):
            is_over = time.monotonic() >= until
            if is_over or (arguments.episodes is not None and plan.number > arguments.episodes):
                break
            results.outcomes.append(_run_episode(plan, network, report, until))
            write_report(results, report)
    failed = [outcome for outcome in results.outcomes if not outcome.is_good]
    show(f"{len(results.outcomes)} episodes, {len(failed)} failed; the report is {report / 'report.html'}")
    return 1 if failed else 0


def _select_faults(names: Sequence[str] | None) -> list[str]:
    """Returns the requested faults. By default, returns all faults that this host supports, and prints the
    names of the others. Raises :class:`CannotRun` if a requested fault is unsupported."""
    supported = supported_faults()
    absent = [name for name in names or FAULT_NAMES if name not in supported]
    if absent and names is not None:
        raise CannotRun(f"{', '.join(absent)}: needs /dev/fuse, and pyfuse3 from requirements/faults.lock")
    if absent:
        show(f"without {', '.join(absent)}: there is no /dev/fuse, or no pyfuse3 (requirements/faults.lock)")
    return list(names or supported)


def _run_episode(plan: Plan, network: Network, report: Path, until: float) -> Outcome:
    minutes_left = max(0.0, until - time.monotonic()) / 60
    names = ", ".join(kind.NAME for kind in plan.faults)
    show(f"episode {plan.number} ({minutes_left:.0f} min left): {plan.nodes} nodes; {names}")
    directory = report / f"episode-{plan.number}"
    if directory.exists():
        shutil.rmtree(directory)
    directory.mkdir()
    with removed_if_aborted(directory):
        outcome = play(plan, network, directory)
    with (report / "episodes.jsonl").open("a" if plan.number > 1 else "w", encoding="utf-8") as file:
        file.write(outcome.to_json() + "\n")
    conclude(outcome, directory)
    if outcome.is_good:
        writes = sum(sample["writes"] for sample in outcome.samples)
        verdicts = ", ".join(sorted({verdict["verdict"] for verdict in outcome.verdicts.values()}))
        show(f"  good: {writes} writes, progress {outcome.progress_seconds:.1f} s after healing; {verdicts}")
    return outcome


def main() -> None:
    """The command line."""
    commands = {
        "gap": (gap.parser, gap.run),
        "grow": (growing.parser, growing.run),
        "distance": (distance.parser, distance.run),
    }
    words = sys.argv[1:]
    program, body = commands[words.pop(0)] if words and words[0] in commands else (parser, run)
    with program().running(words) as arguments:
        code = body(arguments)
    raise SystemExit(code)


if __name__ == "__main__":
    main()
