"""``python -m quorate.bench.processes --minutes 60``: runs episodes of faults on real nodes, one after the
other, and writes a report.

``python -m quorate.bench.processes gap``: how long writes pause when a leader's node is killed.
``python -m quorate.bench.processes grow``: what calls notice while the cluster grows and shrinks.
``python -m quorate.bench.processes distance``: elections and pauses of nodes that are far apart.
"""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import trio

from quorate.bench.harness.programs.ending import end_by_term
from quorate.bench.verify.processes import distance, gap, growing
from quorate.bench.verify.processes.client import RECORDED
from quorate.bench.verify.processes.episode import Outcome, Plan, play
from quorate.bench.verify.processes.faults import REGISTRY
from quorate.bench.verify.processes.faults_all import LOADED, possible
from quorate.bench.verify.processes.judging import judge
from quorate.bench.verify.processes.network import CannotRun, Network, a_network
from quorate.bench.verify.processes.nodes import remove
from quorate.bench.verify.processes.planning import SECONDS, plans
from quorate.bench.verify.processes.report import Run, write_report

NODES_MAX: Final = 7


def listed(text: str, known: Sequence[str], what: str) -> list[str]:
    """Parses known names, separated by commas. Raises argparse.ArgumentTypeError."""
    names = text.split(",")
    for name in names:
        if name not in known:
            raise argparse.ArgumentTypeError(f"unknown {what} {name!r}: one of {', '.join(known)}")
    return names


def workloads(text: str) -> list[str]:
    """Parses names of workloads. ``map`` also stands for ``register``, which uses the entries of maps."""
    found = listed(text, [*RECORDED, "map"], "workload")
    return list(dict.fromkeys("register" if name == "map" else name for name in found))


def sizes(text: str) -> list[int]:
    """Parses numbers of nodes, separated by commas. Raises argparse.ArgumentTypeError."""
    try:
        found = [int(part) for part in text.split(",")]
    except ValueError:
        raise argparse.ArgumentTypeError(f"{text!r} is not a list of numbers of nodes like 3,5") from None
    if not all(3 <= number <= NODES_MAX for number in found):
        raise argparse.ArgumentTypeError(f"a cluster has 3 to {NODES_MAX} nodes here")
    return found


def minutes(text: str) -> float:
    """Parses a number of minutes: above 0, and at most a day. Raises argparse.ArgumentTypeError."""
    try:
        found = float(text)
    except ValueError:
        raise argparse.ArgumentTypeError(f"{text!r} is not a number of minutes") from None
    if not 0 < found <= 24 * 60:
        raise argparse.ArgumentTypeError("the minutes must be above 0 and at most 1440")
    return found


def seconds(text: str) -> tuple[float, float]:
    """Parses a number of seconds, 5 to 600, as a range. Raises argparse.ArgumentTypeError."""
    try:
        found = float(text)
    except ValueError:
        raise argparse.ArgumentTypeError(f"{text!r} is not a number of seconds") from None
    if not 5 <= found <= 600:
        raise argparse.ArgumentTypeError("the seconds must be from 5 to 600")
    return found, found


def parser() -> argparse.ArgumentParser:
    """The parser of the command that runs episodes."""
    made = argparse.ArgumentParser(
        prog="python -m quorate.bench.processes", description=__doc__,
        epilog="Also: `python -m quorate.bench.processes gap --help` and `grow --help`. All need root.",
    )
    made.add_argument("--minutes", type=minutes, default=10.0, help="start no episode later (default 10)")
    made.add_argument("--episodes", type=int, default=None, help="run at most this many episodes")
    made.add_argument("--nodes", type=sizes, default=[3, 5], metavar="N,N", help="in turn (default 3,5)")
    made.add_argument("--faults", type=lambda text: listed(text, LOADED, "fault"), default=None,
                      metavar="NAME,…", help=f"of {', '.join(LOADED)} (default: all)")
    made.add_argument("--workloads", type=workloads, default=RECORDED, metavar="NAME,…",
                      help="default: all")
    made.add_argument("--seconds", type=seconds, default=None, metavar="N",
                      help="of load in each episode, roughly (default: 60 to 110)")
    made.add_argument("--seed", type=int, default=1, help="decides faults and calls, but not their timing")
    made.add_argument("--report", type=Path, default=Path("processes-report"), metavar="DIR",
                      help="for the report and files of failed episodes (default %(default)s)")
    return made


def run(arguments: argparse.Namespace) -> int:
    """Runs episodes until the time is over. Returns the exit code."""
    report: Path = arguments.report
    try:
        report.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise CannotRun(f"--report {report}: {error.strerror}") from error
    kinds = [REGISTRY[name] for name in _chosen(arguments.faults)]
    done = Run.begin(seed=arguments.seed, minutes=arguments.minutes)
    length = arguments.seconds or SECONDS
    until = time.monotonic() + arguments.minutes * 60
    # One more, which can join.
    with a_network([f"n{number}" for number in range(1, max(arguments.nodes) + 2)]) as network:
        for plan in plans(arguments.seed, arguments.nodes, kinds, arguments.workloads, length):
            is_over = time.monotonic() >= until
            if is_over or (arguments.episodes is not None and plan.number > arguments.episodes):
                break
            done.outcomes.append(_episode(plan, network, report, until))
            write_report(done, report)
    failed = [outcome for outcome in done.outcomes if not outcome.is_good]
    say(f"{len(done.outcomes)} episodes, {len(failed)} failed; the report is {report / 'report.html'}")
    return 1 if failed else 0


def _chosen(names: Sequence[str] | None) -> list[str]:
    """The requested faults, or all that are possible on this computer; prints which are not. Raises
    :class:`CannotRun`."""
    here = possible()
    absent = [name for name in names or LOADED if name not in here]
    if absent and names is not None:
        raise CannotRun(f"{', '.join(absent)}: needs /dev/fuse, and pyfuse3 from requirements/faults.lock")
    if absent:
        say(f"without {', '.join(absent)}: there is no /dev/fuse, or no pyfuse3 (requirements/faults.lock)")
    return list(names or here)


def _episode(plan: Plan, network: Network, report: Path, until: float) -> Outcome:
    left = max(0.0, until - time.monotonic()) / 60
    names = ", ".join(kind.NAME for kind in plan.faults)
    say(f"episode {plan.number} ({left:.0f} min left): {plan.nodes} nodes; {names}")
    directory = report / f"episode-{plan.number}"
    if directory.exists():
        remove(directory)
    directory.mkdir()
    try:
        outcome = trio.run(play, plan, network, directory)
    except BaseException:
        remove(directory)
        raise
    judge(outcome, directory)
    with (report / "episodes.jsonl").open("a" if plan.number > 1 else "w", encoding="utf-8") as file:
        file.write(outcome.to_json() + "\n")
    if outcome.is_good:
        remove(directory)
        writes = sum(sample["writes"] for sample in outcome.samples)
        verdicts = ", ".join(sorted({verdict["verdict"] for verdict in outcome.verdicts.values()}))
        say(f"  good: {writes} writes, progress {outcome.progress_seconds:.1f} s after healing; {verdicts}")
    else:
        outcome.kept = directory.name
        for problem in outcome.problems:
            say(f"  FAILED: {problem}")
        say(f"  all of it is kept in {directory}")
    return outcome


def say(line: str) -> None:
    """Prints a line of progress."""
    print(line, flush=True)


def _is_interrupt(error: BaseException) -> bool:
    """Whether the error is an interrupt, or a group with one."""
    if isinstance(error, BaseExceptionGroup):
        return any(_is_interrupt(part) for part in error.exceptions)
    return isinstance(error, KeyboardInterrupt)


def main() -> None:
    """The command line."""
    end_by_term()
    try:
        other = {"gap": gap, "grow": growing, "distance": distance}.get("".join(sys.argv[1:2]))
        if other is not None:
            code = other.run(other.parser().parse_args(sys.argv[2:]))
        else:
            code = run(parser().parse_args())
    except CannotRun as error:
        print(f"quorate.bench.processes: {error}", file=sys.stderr)
        code = 1
    except BaseException as error:
        if not _is_interrupt(error):
            raise
        print("quorate.bench.processes: interrupted; what was made is removed", file=sys.stderr)
        code = 130
    raise SystemExit(code)


if __name__ == "__main__":
    main()
