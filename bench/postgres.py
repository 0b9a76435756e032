"""Injects faults into ``quorate serve --database``, and measures it. This program starts the PostgreSQL
servers itself."""

from __future__ import annotations

import argparse
import tempfile
import time
from collections import Counter
from collections.abc import Sequence
from itertools import cycle
from pathlib import Path

from quorate.bench.harness.arguments import count, make_list_parser, minutes, number, option, show
from quorate.bench.harness.launcher import temporary_directory
from quorate.bench.harness.program import Program, require_module
from quorate.bench.verify.postgres import bound, failover, pooler, server, takeover
from quorate.bench.verify.postgres.episode import play
from quorate.bench.verify.postgres.faults import THEMES
from quorate.bench.verify.postgres.writing import NUMBER_BYTES
from quorate.bench.verify.processes.client import RUNNABLE
from quorate.bench.verify.processes.runner import conclude, removed_if_aborted, workloads
from quorate.primitives.wire.limits import VALUE_BYTES_MAX
from quorate.shards.storage.database.journal import JournalError


def run_faults(arguments: argparse.Namespace) -> None:
    """Runs fault episodes until the time is up and each fault has run at least once. Raises RuntimeError."""
    names = arguments.faults or list(THEMES)
    if "pgbouncer" in names and pooler.program() is None:
        if arguments.faults:
            raise RuntimeError(pooler.MISSING)
        show(f"without the fault pgbouncer: {pooler.MISSING}")
        names.remove("pgbouncer")
    until, total, failed = time.monotonic() + arguments.minutes * 60, Counter[str](), 0
    for index, name in enumerate(cycle(names)):
        if index >= len(names) and time.monotonic() >= until:
            break
        folder = Path(tempfile.mkdtemp(prefix=f"quorate-{name}-"))
        seed = f"{arguments.seed}/{name}/{index // len(names)}"
        with removed_if_aborted(folder):
            result = play(THEMES[name], arguments.workloads, seed, arguments.seconds, folder)
        show(f"{name}: {_format_counts(result.counts)}")
        conclude(result, folder)
        total.update({"episodes": 1, **result.counts})
        failed += not result.is_good
    show(f"in all: {_format_counts(total)}")
    if failed:
        raise RuntimeError(f"{failed} of {total['episodes']} episodes failed")


def _format_counts(counts: Counter[str]) -> str:
    return ", ".join(f"{number} {what}" for what, number in counts.items())


def run_bound(arguments: argparse.Namespace) -> None:
    """Measures the journal's size. Raises RuntimeError."""
    with temporary_directory() as folder:
        peaks = bound.measure(
            arguments.dumps,
            arguments.minutes * 60,
            folder,
            store_bytes=int(arguments.store * bound.MIB),
            value_bytes=arguments.value_bytes,
            bytes_a_second=arguments.rate * bound.MIB,
        )
    worst = max(peaks, key=lambda peak: peak.share)
    if worst.share > 1:
        raise RuntimeError(f"the journal has exceeded its bound; {worst}")
    show(f"the journal stayed within its bound, at {worst.share:.0%} of it or less")


def run_takeover(arguments: argparse.Namespace) -> None:
    """Measures takeovers. Raises RuntimeError."""
    require_module("postgres", "hdrh", "bench")
    with temporary_directory() as folder:
        takeover.measure(arguments.trials, arguments.callers, folder)


def run_failover(arguments: argparse.Namespace) -> None:
    """Measures failovers. Raises RuntimeError."""
    with temporary_directory() as folder:
        failover.measure(arguments.trials, folder)


def _parse_value_bytes(text: str) -> int:
    most = VALUE_BYTES_MAX - NUMBER_BYTES
    if not NUMBER_BYTES <= count(text) <= most:
        raise argparse.ArgumentTypeError(f"{text!r}: expected {NUMBER_BYTES} to {most}")
    return int(text)


def parser() -> Program:
    """The parser of all commands."""
    epilog = f"{server.VARIABLE} names the folder with the programs of another PostgreSQL."
    program = Program("postgres", __doc__, epilog)
    commands = program.add_subparsers(required=True, metavar="COMMAND", parser_class=argparse.ArgumentParser)

    def command(name: str, text: str, run: object) -> argparse.ArgumentParser:
        subparser = commands.add_parser(name, help=text, description=text)
        subparser.set_defaults(run=run)
        return subparser

    subcommand = command("faults", "run the workloads under faults, and check their histories", run_faults)
    option(
        subcommand, "--minutes", "how long to start episodes; each fault gets one", type=minutes, default=10
    )
    option(subcommand, "--seconds", "of faults in an episode", type=number, default=30)
    option(subcommand, "--seed", "decides faults and calls, but not their timing", type=int, default=1)
    option(
        subcommand,
        "--faults",
        f"of {', '.join(THEMES)} (all)",
        metavar="NAME,…",
        type=make_list_parser(THEMES, "fault"),
    )
    subcommand.add_argument("--workloads", type=workloads, default=RUNNABLE, metavar="NAME,…", help="(all)")

    subcommand = command("bound", "compare the journal's size with its bound, also during pg_dump", run_bound)
    option(subcommand, "--minutes", "how long to start dumps; each kind gets one", type=minutes, default=10)
    option(
        subcommand,
        "--dumps",
        f"of {', '.join(bound.PHASES)}",
        default=bound.DEFAULT_PHASES,
        metavar="NAME,…",
        type=make_list_parser(bound.PHASES, "kind of dump"),
    )
    option(subcommand, "--store", "MiB of entries", type=number, default=32)
    option(subcommand, "--value-bytes", "size of a value", type=_parse_value_bytes, default=32 << 10)
    option(subcommand, "--rate", "MiB of values to write a second, at most", type=number, default=8)

    subcommand = command(
        "takeover", "measure how long a lock's holder waits after KILL and TERM", run_takeover
    )
    option(subcommand, "--trials", "for each signal and load", type=count, default=5)
    option(subcommand, "--callers", "of the load", type=count, default=64)

    subcommand = command("failover", "measure what Quorate adds to the outage of a database", run_failover)
    option(subcommand, "--trials", "for each kind", type=count, default=3)
    return program


def main(words: Sequence[str] | None = None) -> None:
    """Runs the command line."""
    program = parser()
    with program.running(words) as arguments, program.exit_on_failure(JournalError):
        require_module("postgres", "psycopg", "postgres")
        programs = server.programs()
        if programs is None:
            raise RuntimeError(server.MISSING)
        show(f"PostgreSQL in {programs}")
        arguments.run(arguments)


if __name__ == "__main__":
    main()
