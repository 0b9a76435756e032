"""Shared parts of all load generators: the command line, the pace of calls, latencies, and the result.

A load generator is a process that reads :class:`LoaderArguments`, makes calls when a :class:`Pace` says so,
and prints a :class:`~quorate.bench.load.runs.results.Load` as its last line.
"""

from __future__ import annotations

import argparse
import gc
import resource
import signal
import sys
from array import array
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import lru_cache
from itertools import count, pairwise
from typing import Final, NamedTuple

import msgspec

from quorate.bench.harness.arguments import say, show
from quorate.bench.harness.program import EXIT_INTERRUPTED
from quorate.bench.load.runs.histograms import INTERVAL_DIGITS, histogram_of, latency_fields
from quorate.bench.load.runs.options import (
    DEFAULTS,
    DISTRIBUTIONS,
    OPTIONS,
    check_options,
    find_unsupported_flags,
    option_words,
)
from quorate.bench.load.runs.progress import SAMPLE_MAX, Tick
from quorate.bench.load.runs.results import Calls, Interval, Load, Shape
from quorate.bench.load.runs.workloads import WORKLOADS, check_clients
from quorate.primitives.exception_groups import first_leaf_error, leaf_errors

OPERATIONS_MAX: Final = 4_000_000
"""A measurement ends after this many calls, even if time is left."""
REASONS_MAX: Final = 20
"""The maximum number of distinct failure reasons to record. Beyond this limit, a new reason is recorded only
as the name of the error's class. The limit is needed because an error message may differ for each key."""
INTERRUPTED_WARNING: Final = "the measurement was interrupted"
"""The warning in the result of a load that SIGINT ended early."""
LATE_SECONDS: Final = 5.0
"""A call that is due is dropped if it has still not begun this long after the end of the schedule."""
CALLERS_MAX: Final = 10_000
BATCH_KEYS: Final = 100
"""The maximum number of keys in one request that writes a load's initial data. etcd accepts at most 128."""
KEY_BYTES: Final = 64
"""An upper bound on the bytes that a key adds to a request, besides its value."""
BEGUN_LINE: Final = "measuring"
"""The line that a load generator prints when its warm-up is over."""
ENDED_LINE: Final = "measured"
"""The line that a load generator may print when its measurement is over, before it closes its clients."""


def key_name(number: int) -> str:
    """The name of a key, like ``key000007``."""
    return f"key{number:06}"


@lru_cache(1)
def key_names(count: int) -> Sequence[str]:
    """The names of all keys. They are cached, so that formatting them is not part of the measurement."""
    return [key_name(number) for number in range(count)]


def keys_per_batch(shape: Shape, bytes_max: int) -> int:
    """How many keys and their values fit into one request of at most ``bytes_max``."""
    return max(1, min(BATCH_KEYS, bytes_max // (shape.value_bytes + KEY_BYTES)))


def key_batches(shape: Shape, bytes_max: int) -> Iterator[Sequence[str]]:
    """The names of all keys, in batches of :func:`keys_per_batch`."""
    batch_size = keys_per_batch(shape, bytes_max)
    names = key_names(shape.keys)
    return (names[start : start + batch_size] for start in range(0, shape.keys, batch_size))


def value_of(shape: Shape) -> bytes:
    """Returns the value that a load of this shape writes: ``value_bytes`` repetitions of one letter."""
    return b"x" * shape.value_bytes


class LoadFailed(ValueError):
    """The load could not be measured. The message gives the reason."""


class Latencies:
    """Collects the latencies of calls. Recording is cheap; percentiles are computed at the end. Threads may
    share an instance."""

    def __init__(self) -> None:
        self.seconds: Final = array("d")
        self.record: Final = self.seconds.append
        """Records the latency of one call, in seconds."""

    def __len__(self) -> int:
        return len(self.seconds)

    def to_load(
        self,
        operations: int,
        seconds: float,
        errors: int = 0,
        cpu_seconds: float | None = None,
        extra: Mapping[str, float] | None = None,
    ) -> Load:
        """Builds the load's result from the recorded latencies. ``operations`` differs from the number of
        latencies if one call performs several operations. Raises LoadFailed if no call was answered."""
        if not self.seconds:
            raise LoadFailed(f"no call was answered, and {errors} failed")
        return Load(
            operations=operations,
            seconds=seconds,
            errors=errors,
            longest_ms=max(self.seconds) * 1e3,
            cpu_seconds=cpu_seconds,
            peak_mb=peak_mb(),
            extra=dict(extra or {}),
            **latency_fields(histogram_of(self.seconds), 90, 99.9),
        )


class _Totals(NamedTuple):
    """The cumulative numbers of answered and failed calls at one point of a measurement."""

    at_s: float
    operations: int
    errors: int


@dataclass(slots=True)
class CallTally:
    """Collects the latencies and errors of a load's calls."""

    latencies: Latencies = field(default_factory=Latencies)
    delays: Latencies = field(default_factory=Latencies)
    """In a fixed-rate load, how late the load generator noticed that each call was due."""
    errors: int = 0
    last_error: Exception | None = None
    seconds: float = 0.0
    cpu_seconds: float | None = None
    given_up: int = 0
    reasons: Counter[str] = field(default_factory=Counter)
    kinds: dict[str, Latencies] = field(default_factory=lambda: {"read": Latencies(), "write": Latencies()})
    warnings: list[str] = field(default_factory=list)
    began_at: float | None = None
    """The Unix time at which the measurement began. Only loads that call :meth:`tick` set it."""
    _totals: list[_Totals] = field(default_factory=lambda: [_Totals(0.0, 0, 0)])

    @property
    def ended(self) -> int:
        """The number of calls that were answered or failed."""
        return len(self.latencies) + self.errors

    def record_failure(self, error: Exception, calls: int = 1) -> None:
        """Counts calls that failed."""
        self.errors += calls
        self.last_error = error
        name = type(error).__name__
        reason = " ".join(f"{name}: {error}".split()).removesuffix(":")
        self.reasons[reason if reason in self.reasons or len(self.reasons) < REASONS_MAX else name] += calls

    def tick(self, at_s: float) -> Tick:
        """Ends the current interval of the time series, and returns its summary. The interval's histogram is
        built after the measurement, so that building it delays no call."""
        before = self._totals[-1]
        self._totals.append(_Totals(at_s, len(self.latencies), self.errors))
        calls = len(self.latencies) - before.operations
        return Tick(
            end_s=at_s,
            rate=calls / (at_s - before.at_s),
            errors=self.errors - before.errors,
            sample=self.latencies.seconds[before.operations :: calls // SAMPLE_MAX + 1].tolist(),
        )

    def _build_series(self) -> Iterator[Interval]:
        # A final interval of under half a second is merged into the previous one, since its rate would be
        # noise.
        inner = [totals for totals in self._totals[1:] if totals.at_s < self.seconds - 0.5]
        last = _Totals(self.seconds, len(self.latencies), self.errors)
        for before, after in pairwise([self._totals[0], *inner, last]):
            latencies = self.latencies.seconds[before.operations : after.operations]
            yield Interval(
                end_s=after.at_s,
                seconds=after.at_s - before.at_s,
                operations=len(latencies),
                errors=after.errors - before.errors,
                **latency_fields(histogram_of(latencies, INTERVAL_DIGITS)),
            )

    def to_load(self) -> Load:
        """Builds the load's result from the recorded calls. Raises LoadFailed if no call was answered."""
        if not len(self.latencies):
            failed = f"{self.errors} failed; the last error: {self.last_error!r}"
            raise LoadFailed(f"no call was answered, and {failed}")
        extra = {"given_up_calls": float(self.given_up)} if self.given_up else {}
        is_full = self.ended + self.given_up >= OPERATIONS_MAX
        limit_warnings = (
            [f"a load process stopped at its limit of {OPERATIONS_MAX:,} calls"] if is_full else []
        )
        delay_fields = latency_fields(histogram_of(self.delays.seconds)) if len(self.delays) else {}
        return msgspec.structs.replace(
            self.latencies.to_load(len(self.latencies), self.seconds, self.errors, self.cpu_seconds, extra),
            late_p50_ms=delay_fields.get("p50_ms"),
            late_p99_ms=delay_fields.get("p99_ms"),
            reasons=dict(self.reasons),
            kinds={
                kind: Calls(operations=len(latencies), **latency_fields(histogram_of(latencies.seconds)))
                for kind, latencies in self.kinds.items()
                if len(latencies)
            },
            series=[] if self.began_at is None else list(self._build_series()),
            warnings=self.warnings + limit_warnings,
            began_at=self.began_at,
        )


class Pace:
    """The schedule of a load's calls. In a closed loop, each call is due immediately. Otherwise the calls are
    due at a fixed rate. Times are ``time.perf_counter`` values. Threads may share an instance."""

    def __init__(self, rate: float | None, began: float, seconds: float) -> None:
        self._rate: Final = rate
        self._began: Final = began
        self.end = began + seconds
        """No call is due after this time. An interrupt moves it earlier."""
        self.call_numbers: Final = iter(range(OPERATIONS_MAX))
        """An iterator of call numbers. A caller takes one before each call."""
        self._given_up: Final = count()
        self.given_up = 0
        """The number of calls that were due but never begun, because all callers were busy."""

    def next(self, now: float) -> float | None:
        """Claims the next call of the schedule, and returns the time at which it is due. Returns None if
        there are no more calls.

        In a closed loop, the due time is ``now``. At a fixed rate, the due time may be in the future, and the
        caller then waits until that time. If it is in the past, the call's latency still counts from the due
        time.
        """
        number = next(self.call_numbers, None)
        if number is None:
            return None
        if self._rate is None:
            return now if now < self.end else None
        due = self._began + number / self._rate
        return due if due < self.end else None

    def give_up_if_late(self, now: float) -> bool:
        """Returns whether it is too late to begin a call that was due. If so, counts the call as given up."""
        if now < self.end + LATE_SECONDS:
            return False
        self.given_up = next(self._given_up) + 1
        return True


@dataclass(frozen=True, slots=True, kw_only=True)
class LoaderArguments:
    """The command line of a load generator."""

    target: str
    """The addresses of the servers, in the format of the measured system."""
    shape: Shape
    seconds: float
    warm_up: float
    """How many seconds the load runs before the measurement begins."""
    pids: tuple[int, ...] = ()
    """The servers' process ids, in the order of the nodes, for the workloads that kill a server."""
    health: tuple[str, ...] = ()
    """The addresses of the servers' health checks. Needed if some servers are standbys, which serve no
    clients themselves."""
    prefix: str = ""
    """The prefix of every name that the load uses."""
    paces_preparation: bool = False
    """Whether the rate limit also applies to the calls that write the initial data."""
    worker: int | None = None
    """The index of this worker process, or None if it is not one of several workers."""

    @property
    def needs_workers(self) -> bool:
        """Whether this process only starts worker processes, which then generate the load."""
        return self.shape.processes > 1 and self.worker is None

    @property
    def own_clients(self) -> dict[int, range]:
        """Maps the number of each client in this process to the numbers of that client's callers."""
        shape = self.shape
        clients = max(shape.clients, shape.processes)
        client_numbers = range(self.worker or 0, clients, shape.processes)
        return {client: range(client, shape.callers, clients) for client in client_numbers}

    @property
    def own_callers(self) -> list[tuple[int, int]]:
        """This process's callers, in order. Each item is a pair of the caller's number and the index of its
        client in :attr:`own_clients`."""
        return sorted(
            (caller, client_index)
            for client_index, callers in enumerate(self.own_clients.values())
            for caller in callers
        )

    def command(self, module: str) -> list[str]:
        """The command line for ``python -m module``."""
        shape = self.shape
        argv = [
            sys.executable,
            "-P",
            "-m",
            module,
            "--target",
            self.target,
            "--workload",
            shape.workload,
            "--callers",
            f"{shape.callers}",
            "--groups",
            f"{shape.groups}",
            "--nodes",
            f"{shape.nodes}",
            "--value-bytes",
            f"{shape.value_bytes}",
            "--keys",
            f"{shape.keys}",
            "--seconds",
            f"{self.seconds}",
            "--warm-up",
            f"{self.warm_up}",
            *option_words(shape),
        ]
        if shape.clients > 1:
            argv += ["--clients", f"{shape.clients}"]
        if shape.rate is not None:
            argv += ["--rate", f"{shape.rate}"]
        if self.pids:
            argv += ["--pids", ",".join(map(str, self.pids))]
        if self.prefix:
            argv += ["--prefix", self.prefix]
        if self.paces_preparation:
            argv.append("--limit-preparation")
        if self.health:
            argv += ["--health", ",".join(self.health)]
        return argv

    @classmethod
    def parse(
        cls,
        module: str,
        description: str,
        workloads: Iterable[str],
        arguments: Sequence[str] | None = None,
        *,
        spreads: bool = False,
        options: Collection[str] = (),
    ) -> LoaderArguments:
        """Reads the command line of ``python -m module``. Exits if it is wrong. ``spreads``: whether the load
        can spread its callers over several clients. ``options``: the entries of ``OPTIONS`` that this load
        generator supports."""
        parser = argparse.ArgumentParser(prog=f"python -m {module}", description=description)
        parser.add_argument("--target", required=True, help="address of the system")
        parser.add_argument("--workload", required=True, choices=sorted(workloads))
        parser.add_argument(
            "--callers", type=int, default=None, help="calls in flight (default: depends on the workload)"
        )
        parser.add_argument("--clients", type=int, help="clients over which the callers are spread (1)")
        parser.add_argument("--groups", type=int, default=16, help="data groups of the system (16)")
        parser.add_argument("--nodes", type=int, default=3, help="nodes of the system (3)")
        parser.add_argument("--value-bytes", type=int, default=128)
        parser.add_argument("--keys", type=int, default=1000)
        parser.add_argument("--rate", type=float, default=None, help="calls a second; default: a closed loop")
        parser.add_argument("--seconds", type=float, default=4.0, help="length of the measurement (4)")
        parser.add_argument(
            "--warm-up", type=float, default=1.0, help="seconds of the same load before it (1)"
        )
        parser.add_argument(
            "--pids", type=_parse_pids, default=(), help="processes of the nodes, separated by commas"
        )
        parser.add_argument("--health", default="", help="their addresses for /readyz, separated by commas")
        parser.add_argument("--prefix", default="", help="prefix of every name, on Quorate and etcd")
        parser.add_argument("--distribution", choices=DISTRIBUTIONS, default=DEFAULTS.distribution)
        parser.add_argument("--read-share", type=float, default=DEFAULTS.read_share, help="in mixed (0.9)")
        parser.add_argument("--incompressible", action="store_true", help="write random bytes")
        parser.add_argument("--processes", type=int, default=1, help="processes that share the load (1)")
        parser.add_argument("--leases", action="store_true", help="each client of etcd keeps a lease alive")
        parser.add_argument("--watchers", type=int, default=DEFAULTS.watchers, help="in fanout (1000)")
        parser.add_argument(
            "--idle-watchers", type=int, default=0, help="make no load, but keep so many watches open"
        )
        parser.add_argument("--limit-preparation", action="store_true", help=argparse.SUPPRESS)
        parser.add_argument("--worker", type=int, help=argparse.SUPPRESS)
        parsed = parser.parse_args(arguments)
        if parsed.clients is not None and not 1 <= parsed.clients <= CALLERS_MAX:
            parser.error(f"--clients {parsed.clients}: expected 1 to {CALLERS_MAX:,}")
        requested_counts = (
            [number] if number is not None else None for number in (parsed.callers, parsed.clients)
        )
        callers, clients = WORKLOADS[parsed.workload].caller_client_counts(*requested_counts)[-1]
        for number in (parsed.callers, callers):
            if number is not None and not 1 <= number <= CALLERS_MAX:
                parser.error(f"--callers {number}: expected 1 to {CALLERS_MAX:,}")
        if clients > 1 and not spreads:
            parser.error(f"--clients {clients}: this load has only one client; leave out --clients")
        for name in ("groups", "nodes", "value_bytes", "keys", "rate", "seconds"):
            number = getattr(parsed, name)
            if number is not None and number <= 0:
                parser.error(f"--{name.replace('_', '-')} {number}: expected a number above 0")
        shape = Shape(
            workload=parsed.workload,
            callers=callers,
            groups=parsed.groups,
            nodes=parsed.nodes,
            value_bytes=parsed.value_bytes,
            keys=parsed.keys,
            rate=parsed.rate,
            clients=clients,
            **{name: getattr(parsed, name) for name in OPTIONS},
        )
        for flag in find_unsupported_flags(shape, options):
            parser.error(f"this load does not support {flag}; leave it out")
        try:
            check_clients(parsed.workload, callers, clients)
            check_options(shape)
        except ValueError as error:
            parser.error(str(error))
        return cls(
            worker=parsed.worker,
            target=parsed.target,
            shape=shape,
            seconds=parsed.seconds,
            warm_up=max(parsed.warm_up, 0.0),
            pids=parsed.pids,
            prefix=parsed.prefix,
            paces_preparation=parsed.limit_preparation,
            health=tuple(filter(None, parsed.health.split(","))),
        )


def _parse_pids(text: str) -> tuple[int, ...]:
    return tuple(int(part) for part in text.split(","))


def peak_mb() -> float:
    """The largest resident memory that this process has had."""
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024


def print_begun() -> None:
    """Tells the harness that the measurement begins, so that the harness starts counting the servers'
    costs."""
    show(BEGUN_LINE)


def print_ended() -> None:
    """Tells the harness that the measurement is over, so that closing the clients does not count as a cost of
    the calls."""
    show(ENDED_LINE)


def print_load(load: Load) -> None:
    """Prints the result, as the last line of standard output."""
    show(msgspec.json.encode(load).decode())


def tune_process() -> None:
    """Sets the interpreter up for short tail latencies: rare garbage collections, a short switch interval."""
    # The harness stops a load with SIGINT, but a shell starts background commands with SIGINT ignored.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    sys.setswitchinterval(0.0005)
    gc.collect()
    gc.freeze()
    gc.set_threshold(50_000, 50, 50)


@contextmanager
def on_interrupt(action: Callable[[], object]) -> Iterator[None]:
    """Within the block, SIGINT calls ``action`` and raises no KeyboardInterrupt."""
    previous = signal.signal(signal.SIGINT, lambda number, frame: action())
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, previous)


def run_and_report(
    name: str, measure: Callable[[], Load], failures: tuple[type[BaseException], ...] = ()
) -> None:
    """Runs a load, and prints its result. On an expected failure, exits with a one-line message instead."""
    try:
        load = measure().with_pause_warnings()
    except BaseException as error:
        if any(isinstance(cause, KeyboardInterrupt) for cause in leaf_errors(error)):
            say(f"{name}: interrupted without a result")
            sys.exit(EXIT_INTERRUPTED)
        cause = first_leaf_error(error)
        if not isinstance(cause, (*failures, LoadFailed, OSError)):
            raise
        message = " ".join(str(cause).split())
        if isinstance(cause, TimeoutError):
            message = "the load did not end in time"
        sys.exit(f"{name}: {type(cause).__name__}{f': {message}' if message else ''}")
    for reason, calls in load.reasons.items():
        say(f"{name}: {calls:,} failed: {reason}")
    for warning in load.warnings:
        say(f"{name}: {warning}")
    print_load(load)
    if INTERRUPTED_WARNING in load.warnings:
        sys.exit(EXIT_INTERRUPTED)
