"""``python -m quorate.bench.etcd_api``: compares Quorate with etcd 3.6, each on new servers on loopback.

It sends the same single requests to both, and runs the same trials: large data (size), high concurrency
(crowd), operator tools (operating) and outages. It prints each difference that docs/use/etcd.md does not
list, and then exits with 1. It builds etcd with Go.

The seed chooses the sizes, and any 15 consecutive seeds cover every size. Only the answers are compared, not
their latency.

`make test-all` compares a node with recorded answers instead. After you change a trial, record them again
with `--record tests/fixtures/etcd_answers.gz --requests 800`.
"""

from __future__ import annotations

import argparse
import signal
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Final

from quorate.bench.harness.etcd import build_member
from quorate.bench.harness.launcher import temporary_directory
from quorate.bench.verify.etcd_api.client import EtcdConnection
from quorate.bench.verify.etcd_api.comparing import compare, conversation, narrow_difference
from quorate.bench.verify.etcd_api.known import find_documented_row, row_of_request
from quorate.bench.verify.etcd_api.recording import Recording, save
from quorate.bench.verify.etcd_api.scene import PATIENCE_S
from quorate.bench.verify.etcd_api.systems import Etcd, Quorate, System
from quorate.bench.verify.etcd_api.trials import (
    AXES,
    TRIALS,
    Result,
    mismatches,
    run_all,
    run_logins,
    run_outages,
)

_PARTS: Final = ("requests", *AXES, "logins", "outage")
_VALUE_CHARS_MAX: Final = 1500
"""The maximum number of characters of a value that the report prints."""


def _parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m quorate.bench.etcd_api", description=__doc__)
    parser.add_argument("--seeds", type=int, default=3, help="how many runs, each with new servers")
    parser.add_argument("--first", type=int, default=1, help="the seed of the first run")
    parser.add_argument("--requests", type=int, default=400, help="how many random requests in each run")
    parser.add_argument(
        "--only",
        nargs="+",
        choices=(*_PARTS, *TRIALS),
        default=_PARTS,
        metavar="NAME",
        help=f"only these parts ({', '.join(_PARTS)}) or trials ({', '.join(TRIALS)})",
    )
    parser.add_argument(
        "--members", type=int, choices=(1, 3), default=1, help="members per cluster; outage trials use 3"
    )
    parser.add_argument("--etcd", type=Path, help="etcd's server, instead of building it")
    parser.add_argument("--quorate", type=Path, help="the command `quorate` of another installation")
    parser.add_argument(
        "--record", type=Path, help="only ask etcd, with the smallest sizes, and save its answers here"
    )
    return parser.parse_args()


def main() -> int:
    """Runs the comparison. Returns 1 if something differs, and 2 if a server does not start."""
    arguments = _parse_arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # So that the servers are stopped.
    try:
        arguments.etcd = (arguments.etcd or build_member()).absolute()
        arguments.quorate = arguments.quorate and arguments.quorate.absolute()
        if arguments.record is not None:
            _record(arguments)
            return 0
        seeds = range(arguments.first, arguments.first + arguments.seeds)
        return 1 if sum(_compare(arguments, seed) for seed in seeds) else 0
    except RuntimeError as error:
        print(f"error: {error}", file=sys.stderr)
        return 2


@contextmanager
def _run_system(kind: type[Etcd | Quorate], members: int, program: Path | None) -> Iterator[System]:
    with temporary_directory() as directory:
        system = kind(directory / "members", members, program)
        try:
            yield system
        finally:
            system.stop()


@contextmanager
def _run_both_systems(arguments: argparse.Namespace, members: int) -> Iterator[tuple[System, System]]:
    with (
        _run_system(Etcd, members, arguments.etcd) as etcd,
        _run_system(Quorate, members, arguments.quorate) as ours,
    ):
        yield etcd, ours


def _record(arguments: argparse.Namespace) -> None:
    seed = arguments.first
    with _run_system(Etcd, 1, arguments.etcd) as etcd:
        with EtcdConnection(etcd.addresses[0], PATIENCE_S) as client:
            exchanges = list(conversation(client, seed, arguments.requests))
        results = run_all(TRIALS.values(), etcd.addresses[0], seed, is_short=True)
    save(arguments.record, Recording(seed, exchanges, results))


def _compare(arguments: argparse.Namespace, seed: int) -> int:
    """Runs one seed. Returns the number of differences."""
    only, difference_count = set(arguments.only), 0
    trials = [trial for axis in AXES for trial in AXES[axis] if only & {axis, trial.__name__}]
    if only - {"outage"}:
        with _run_both_systems(arguments, arguments.members) as systems:
            if "requests" in only:
                difference_count += _compare_requests(systems, seed, arguments.requests)
            difference_count += _compare_trials(
                systems, seed, lambda one: run_all(trials, one.addresses[0], seed)
            )
            if "logins" in only:
                difference_count += _compare_trials(systems, seed, lambda one: [run_logins(one, seed)])
    if "outage" in only:
        with _run_both_systems(arguments, 3) as systems:
            difference_count += _compare_trials(systems, seed, partial(run_outages, seed=seed))
    print(f"seed {seed}: {difference_count} differences", flush=True)
    return difference_count


def _compare_requests(systems: tuple[System, System], seed: int, count: int) -> int:
    with ExitStack() as stack:
        etcd, ours = (stack.enter_context(EtcdConnection(one.addresses[0], PATIENCE_S)) for one in systems)
        differences = list(compare(conversation(etcd, seed, count), ours))
    undocumented = 0
    for difference in differences:
        if row := row_of_request(difference.request.name, difference.expected, difference.got):
            print(f"seed {seed}, request {difference.number}: documented under {row!r}")
        else:
            undocumented += 1
            _report(
                f"seed {seed}, request {difference.number}: {difference.request}",
                difference.expected,
                difference.got,
            )
    return undocumented


def _compare_trials(systems: tuple[System, System], seed: int, run: Callable[[System], list[Result]]) -> int:
    """Runs trials on both systems concurrently, since outage trials mostly wait. Returns the number of
    undocumented differences."""
    pool = ThreadPoolExecutor()
    try:
        expected, actual = pool.map(run, systems)
    finally:
        pool.shutdown(wait=False)  # After an interrupt, trials end when their servers do.
    undocumented = 0
    for mismatch in mismatches(expected, actual):
        label = f"seed {seed}, {mismatch.trial} {mismatch.picked}: {mismatch.name}"
        if row := find_documented_row(mismatch):
            print(f"{label}: documented under {row!r}")
        else:
            undocumented += 1
            _report(label, mismatch.expected, mismatch.got)
    return undocumented


def _report(label: str, expected: object, actual: object) -> None:
    path, expected, actual = narrow_difference(expected, actual)
    print(f"{label:.{_VALUE_CHARS_MAX}} {path}")
    print(
        f"  etcd:    {expected!r:.{_VALUE_CHARS_MAX}}\n  quorate: {actual!r:.{_VALUE_CHARS_MAX}}", flush=True
    )


if __name__ == "__main__":
    sys.exit(main())
