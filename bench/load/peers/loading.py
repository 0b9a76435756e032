"""Shared parts of the load generators for other systems. Each system's client runs on asyncio or on threads,
whichever is usual for that client."""

from __future__ import annotations

import threading
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import count
from time import perf_counter
from typing import Final

import anyio

from quorate.bench.load.runs import fanout, recovery
from quorate.bench.load.runs.choices import make_recorder
from quorate.bench.load.runs.loops import GRACE_SECONDS, Failures, Operation
from quorate.bench.load.runs.recording import CallTally, LoaderArguments, LoadFailed, Pace, print_begun
from quorate.bench.load.runs.results import Load

Call = Callable[[], object]
"""The call that one caller repeats on its thread."""
THREAD_START_SECONDS: Final = 0.001
"""In a fixed-rate load, the first call is delayed by this much per thread, so that starting the threads does
not count as latency."""


def measure_threads(
    arguments: LoaderArguments, calls: Sequence[Call], failures: Failures, begun: Callable[[], None]
) -> Load:
    """Repeats each call on its own thread, first to warm up and then to measure. Calls ``begun`` when the
    measurement begins. Raises LoadFailed."""
    if arguments.warm_up:
        _drive_threads(calls, arguments.shape.rate, arguments.warm_up, failures)
    begun()
    return _drive_threads(calls, arguments.shape.rate, arguments.seconds, failures).to_load()


def _drive_threads(
    calls: Sequence[Call], rate: float | None, seconds: float, failures: Failures
) -> CallTally:
    start_delay = 0.0 if rate is None else THREAD_START_SECONDS * len(calls)
    cpu, began = time.process_time(), perf_counter() + start_delay
    tally, pace, thread_errors = CallTally(), Pace(rate, began, seconds), list[BaseException]()

    def repeat(call: Call) -> None:
        try:
            _repeat(call, pace, tally, failures)
        except BaseException as error:
            thread_errors.append(error)

    threads = [threading.Thread(target=repeat, args=(call,), daemon=True) for call in calls]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(max(pace.end + GRACE_SECONDS - perf_counter(), 0.0))
    if thread_errors:
        raise thread_errors[0]
    if any(thread.is_alive() for thread in threads):
        raise LoadFailed(f"calls were not answered within {GRACE_SECONDS:.0f} s after the measurement")
    tally.seconds, tally.cpu_seconds = perf_counter() - began, time.process_time() - cpu
    tally.given_up = pace.given_up
    return tally


def _repeat(call: Call, pace: Pace, tally: CallTally, failures: Failures) -> None:
    record, now = make_recorder(call, tally), perf_counter()
    while (due := pace.next(now)) is not None:
        if due > now:
            time.sleep(due - now)
            tally.delays.record(max(perf_counter() - due, 0.0))
        elif pace.give_up_if_late(now):
            continue
        try:
            call()
        except failures as error:
            tally.record_failure(error)
            now = perf_counter()
        else:
            now = perf_counter()
            record(now - due)


def make_board(arguments: LoaderArguments) -> fanout.Board:
    """Returns a ``Board``, which records the changes that the watchers receive. Raises LoadFailed if there
    are several writers, because the board identifies a change only by its sequence number."""
    if arguments.shape.callers != 1:
        raise LoadFailed("fanout takes one caller here")
    return fanout.Board(arguments.shape.watchers)


async def measure_fanout(arguments: LoaderArguments, board: fanout.Board, put: Operation) -> Load:
    """Measures the ``fanout`` workload: one caller repeats ``put``, and the watchers on ``board`` receive the
    changes. Raises LoadFailed or TimeoutError."""
    numbers = count()

    async def write(caller: int) -> int:
        await put()
        return next(numbers)

    return await fanout.measure(board, write, arguments, print_begun)


@dataclass(frozen=True, slots=True)
class RecoveryHooks:
    """The system-specific functions of the ``recovery`` workload. The addresses passed to these functions
    come from ``--target``."""

    put: Callable[[int], Awaitable[object]]
    """Writes the key that has the given number."""
    leads: Callable[[str], bool]
    """Returns whether the server at an address is the leader. Raises OSError if it does not answer."""
    serves: Callable[[str], bool]
    """Returns whether the server at an address is serving. Raises OSError if it does not answer."""
    failures: Failures


async def measure_recovery(arguments: LoaderArguments, hooks: RecoveryHooks) -> Load:
    """Kills the leader while one caller writes, and measures the recovery. Raises LoadFailed if the server
    does not come back."""
    addresses, pids = arguments.target.split(","), arguments.pids
    if len(pids) != len(addresses):
        raise LoadFailed(f"recovery needs --pids, one for each of {len(addresses)} servers, not {len(pids)}")

    async def is_serving(index: int) -> bool:
        return await anyio.to_thread.run_sync(probe_server, hooks.serves, addresses[index])

    leader = partial(find_leader, hooks.leads, addresses)
    system = recovery.System(hooks.put, leader, is_serving, hooks.failures)
    return await recovery.measure(system, arguments, print_begun)


async def find_leader(leads: Callable[[str], bool], addresses: Sequence[str]) -> int:
    """Returns the index of the leader's address in ``addresses``. Raises LoadFailed if there is no leader."""
    for index, address in enumerate(addresses):
        if await anyio.to_thread.run_sync(probe_server, leads, address):
            return index
    raise LoadFailed(f"none of {', '.join(addresses)} leads")


def probe_server(predicate: Callable[[str], bool], address: str) -> bool:
    """Returns ``predicate(address)``, or False if the server at that address is unreachable."""
    try:
        return predicate(address)
    except OSError:
        return False
