"""``python -m quorate.bench.streams --seed N [--verbose]``: runs seeds and prints how to repeat a failure."""

from __future__ import annotations

import argparse
import os
import sys
import time
from pathlib import Path

from quorate.bench.harness.arguments import seeds
from quorate.bench.verify.streams.faults import KINDS
from quorate.bench.verify.streams.run import Setting, World, repeat_command
from quorate.bench.verify.world.run import VIOLATIONS

TRACE_LINES_SHOWN = 60


def _parse_names(text: str) -> tuple[str, ...]:
    return () if text in ("", "none") else tuple(text.split(","))


def _parse_numbers(text: str) -> tuple[int, ...]:
    try:
        return tuple(int(part) for part in text.split(","))
    except ValueError:
        raise argparse.ArgumentTypeError(f"{text!r} is not a list of numbers like 1000,2000") from None


def _parser() -> argparse.ArgumentParser:
    default = Setting()
    parser = argparse.ArgumentParser(
        prog="python -m quorate.bench.streams",
        description="Runs whole clusters on trio over simulated streams.",
    )
    which = parser.add_mutually_exclusive_group(required=True)
    which.add_argument("--seed", dest="seeds", type=seeds, metavar="N", help="run this seed")
    which.add_argument(
        "--seeds", type=seeds, metavar="FIRST-LAST", help="run these seeds up to the first failure"
    )
    parser.add_argument("--verbose", action="store_true", help="print every line of the trace")
    parser.add_argument("--twice", action="store_true", help="run each twice and compare the traces")
    parser.add_argument(
        "--history", type=Path, metavar="FILE", help="write the history of the last seed to FILE"
    )
    parser.add_argument("--nodes", type=int, default=default.nodes)
    parser.add_argument("--groups", type=int, default=default.groups, help="data groups")
    parser.add_argument("--replicas", type=int, default=default.replicas)
    parser.add_argument("--clients", type=int, default=default.clients)
    parser.add_argument("--callers", type=int, default=default.callers, help="callers per client")
    parser.add_argument("--fault-ms", type=int, default=default.fault_ms, help="length of the safety phase")
    parser.add_argument(
        "--workloads", type=_parse_names, default=default.workloads, help="workloads, separated by commas"
    )
    parser.add_argument(
        "--sessions-ms",
        type=_parse_numbers,
        default=default.sessions_ms,
        help="session timeouts to draw from, separated by commas",
    )
    parser.add_argument("--faults", type=_parse_names, default=default.faults, help=f"of {','.join(KINDS)}")
    return parser


def _run(number: int, setting: Setting, *, verbose: bool, history: Path | None = None) -> str | None:
    """Runs a seed. Returns the digest of its trace, or prints the failure and returns None."""
    began = time.process_time()
    world = World(number, setting, print if verbose else None)
    try:
        world.run()
    except (Exception, *VIOLATIONS) as violation:
        if not verbose:
            print("\n".join(list(world.trace.tail)[-TRACE_LINES_SHOWN:]))
        print(f"seed {number} failed: {type(violation).__name__}: {violation}")
        print(f"repeat it with: {repeat_command(number, setting)} --verbose")
        return None
    finally:
        if history is not None:
            history.write_text("".join(world.history), encoding="utf-8")
    took = time.process_time() - began
    digest = world.trace.digest()
    print(
        f"seed {number}: {world.calls} calls, {world.ended_ms} ms, {world.trace.count} lines, "
        f"trace {digest}, {took:.2f} s of CPU time",
        flush=True,
    )
    return digest


def main() -> int:
    """The command line. Returns 0 if every seed passes, else 1."""
    parser = _parser()
    arguments = parser.parse_args()
    if arguments.history is not None and not os.access(arguments.history.absolute().parent, os.W_OK):
        parser.error(f"--history: cannot write to the directory {arguments.history.parent}")
    setting = Setting(
        nodes=arguments.nodes,
        groups=arguments.groups,
        replicas=arguments.replicas,
        clients=arguments.clients,
        callers=arguments.callers,
        fault_ms=arguments.fault_ms,
        workloads=arguments.workloads,
        sessions_ms=arguments.sessions_ms,
        faults=arguments.faults,
    )
    try:
        setting.check()
    except ValueError as error:
        parser.error(str(error))
    began, began_cpu = time.perf_counter(), time.process_time()
    for number in arguments.seeds:
        digest = _run(number, setting, verbose=arguments.verbose, history=arguments.history)
        if digest is None:
            return 1
        if arguments.twice and _run(number, setting, verbose=False) != digest:
            print(f"seed {number} failed: two runs left different traces")
            print(f"repeat it with: {repeat_command(number, setting)} --twice")
            return 1
    took, count = time.process_time() - began_cpu, len(arguments.seeds) * (1 + arguments.twice)
    print(
        f"{count} runs hold, in {time.perf_counter() - began:.1f} s: {took:.1f} s of CPU time, "
        f"{count / took * 3600:.0f} an hour"
    )
    return 0


if __name__ == "__main__":
    sys.exit(main())
