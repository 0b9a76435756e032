"""Faults and measurements of ``quorate serve --database``, on PostgreSQL servers that this program starts."""

from __future__ import annotations

import argparse
import shutil
import tempfile
import time
from collections.abc import Sequence
from functools import partial
from itertools import cycle
from pathlib import Path
from typing import Final

from quorate.bench.harness.programs.arguments import count, number, option
from quorate.bench.harness.programs.ending import end_by_term, failing_in_one_line
from quorate.bench.harness.programs.extras import require
from quorate.bench.load.runs.scratch import a_directory
from quorate.bench.verify.postgres import bound, failover, pooler, server, takeover
from quorate.bench.verify.postgres.episode import Result, play
from quorate.bench.verify.postgres.faults import THEMES
from quorate.bench.verify.postgres.writing import NUMBER_BYTES
from quorate.bench.verify.processes.__main__ import listed, minutes, say, workloads
from quorate.bench.verify.processes.client import RECORDED
from quorate.primitives.wire.limits import VALUE_BYTES_MAX
from quorate.shards.storage.database.journal import JournalError

PROGRAM: Final = "quorate.bench.postgres"


def run_faults(arguments: argparse.Namespace) -> None:
    """Runs episodes until the time is over, and each fault at least once. Raises RuntimeError."""
    names = arguments.faults or list(THEMES)
    if "pgbouncer" in names and pooler.program() is None:
        if arguments.faults:
            raise RuntimeError(pooler.MISSING)
        say(f"without the fault pgbouncer: {pooler.MISSING}")
        names.remove("pgbouncer")
    until, total, failed = time.monotonic() + arguments.minutes * 60, Result(), 0
    for at, name in enumerate(cycle(names)):
        if at >= len(names) and time.monotonic() >= until:
            break
        folder = Path(tempfile.mkdtemp(prefix=f"quorate-{name}-"))
        seed = f"{arguments.seed}/{name}/{at // len(names)}"
        try:
            result = play(THEMES[name], arguments.workloads, seed, arguments.seconds, folder)
        except BaseException:
            shutil.rmtree(folder)
            raise
        say(f"{name}: {result}")
        total.counts.update({"episodes": 1, **result.counts})
        for problem in result.problems:
            say(f"  FAILED: {problem}")
        if result.problems:
            failed += 1
            say(f"  its logs and histories are in {folder}")
        else:
            shutil.rmtree(folder)
    say(f"in all: {total}")
    if failed:
        raise RuntimeError(f"{failed} of {total.counts['episodes']} episodes failed")


def run_bound(arguments: argparse.Namespace) -> None:
    """Measures the journal's size. Raises RuntimeError."""
    with a_directory(None) as folder:
        peaks = bound.measure(
            arguments.dumps, arguments.minutes * 60, int(arguments.store * bound.MIB), arguments.value_bytes,
            arguments.rate * bound.MIB, folder, say,
        )
    worst = max(peaks, key=lambda peak: peak.share)
    if worst.share > 1:
        raise RuntimeError(f"the journal has exceeded its bound; {worst}")
    say(f"the journal stayed within its bound, at {worst.share:.0%} of it or less")


def run_takeover(arguments: argparse.Namespace) -> None:
    """Measures takeovers. Raises RuntimeError."""
    require(PROGRAM, "hdrh", "bench")
    with a_directory(None) as folder:
        takeover.measure(arguments.trials, arguments.callers, folder, say)


def run_failover(arguments: argparse.Namespace) -> None:
    """Measures failovers. Raises RuntimeError."""
    with a_directory(None) as folder:
        failover.measure(arguments.trials, folder, say)


def _value_bytes(text: str) -> int:
    most = VALUE_BYTES_MAX - NUMBER_BYTES
    if not NUMBER_BYTES <= count(text) <= most:
        raise argparse.ArgumentTypeError(f"{text!r}: expected {NUMBER_BYTES} to {most}")
    return int(text)


def parser() -> argparse.ArgumentParser:
    """The parser of all commands."""
    made = argparse.ArgumentParser(
        prog=f"python -m {PROGRAM}", description=__doc__,
        epilog=f"{server.VARIABLE} names the folder with the programs of another PostgreSQL.",
    )
    commands = made.add_subparsers(required=True, metavar="COMMAND")

    def command(name: str, text: str, run: object) -> argparse.ArgumentParser:
        one = commands.add_parser(name, help=text, description=text)
        one.set_defaults(run=run)
        return one

    one = command("faults", "run the workloads under faults, and check their histories", run_faults)
    option(one, "--minutes", "start no episode later, once each fault had one", type=minutes, default=10)
    option(one, "--seconds", "of faults in an episode", type=number, default=30)
    option(one, "--seed", "decides faults and calls, but not their timing", type=int, default=1)
    option(one, "--faults", f"of {', '.join(THEMES)} (all)", metavar="NAME,…",
           type=partial(listed, known=list(THEMES), what="fault"))
    one.add_argument("--workloads", type=workloads, default=RECORDED, metavar="NAME,…", help="(all)")

    one = command("bound", "compare the journal's size with its bound, also during pg_dump", run_bound)
    option(one, "--minutes", "start no dump later, once each kind had one", type=minutes, default=10)
    option(one, "--dumps", f"of {', '.join(bound.PHASES)}", default=bound.USUAL, metavar="NAME,…",
           type=partial(listed, known=list(bound.PHASES), what="kind of dump"))
    option(one, "--store", "MiB of entries", type=number, default=32)
    option(one, "--value-bytes", "size of a value", type=_value_bytes, default=32 << 10)
    option(one, "--rate", "MiB of values to write a second, at most", type=number, default=8)

    one = command("takeover", "measure how long a lock's holder waits after KILL and TERM", run_takeover)
    option(one, "--trials", "for each signal and load", type=count, default=5)
    option(one, "--callers", "of the load", type=count, default=64)

    one = command("failover", "measure what Quorate adds to the outage of a database", run_failover)
    option(one, "--trials", "for each kind", type=count, default=3)
    return made


def main(words: Sequence[str] | None = None) -> None:
    """Runs the command line."""
    arguments = parser().parse_args(words)
    require(PROGRAM, "psycopg", "postgres")
    with failing_in_one_line(PROGRAM, JournalError):
        programs = server.programs()
        if programs is None:
            raise RuntimeError(server.MISSING)
        say(f"PostgreSQL in {programs}")
        arguments.run(arguments)


if __name__ == "__main__":
    end_by_term()
    main()
