"""Runs seeds, one after the other or in several processes, and reports their outcomes."""

from __future__ import annotations

import gc
import multiprocessing
import os
import re
import signal
import threading
import time
import traceback
from collections import Counter
from collections.abc import Callable, Generator, Iterable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ProcessPoolExecutor, wait
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Final

from quorate.bench.verify.checker.check import VIOLATION, check
from quorate.bench.verify.checker.record import parse
from quorate.bench.verify.workloads.histories import HistoryViolation
from quorate.bench.verify.world.nemesis import Plan
from quorate.bench.verify.world.run import VIOLATIONS, World
from quorate.bench.verify.world.setting import Setting

SEARCH_S: Final = 0.5
SEARCH_MB: Final = 512.0
"""The checker's memory limit for one run; ``SEARCH_S`` is its time limit. Parts of the history that exceed a
limit count as undecided."""
SEEDS_PER_WORKER: Final = 3
"""How many seeds are queued for each worker process."""
GC_THRESHOLD: Final = 200_000
"""The number of new objects that triggers a garbage collection during a run. The threshold is high because a
run has many objects, and few of them are garbage."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """The outcome of one seed."""

    number: int
    setting: Setting
    plan: Plan
    digest: str
    """The digest of the run's trace."""
    seconds: float
    steps: int
    simulated_ms: int
    calls: Counter[str] = field(default_factory=Counter)
    """The number of completed calls, by workload."""
    faults: Counter[str] = field(default_factory=Counter)
    """The number of faults that began, by kind."""
    points: Counter[str] = field(default_factory=Counter)
    """For each failpoint, how many times a process died there."""
    judged: Counter[str] = field(default_factory=Counter)
    """How many parts of the history got each verdict. A part is an object or a key."""
    violation: str | None = None
    """The description of the violation, or None if all checks passed."""
    tail: tuple[str, ...] = ()
    """The trace's last lines, after a violation."""
    events: Counter[str] = field(default_factory=Counter)
    """Counts of notable events in the PostgreSQL journal, such as takeovers and copies of the store."""

    @property
    def signature(self) -> str:
        """The violation's message with its numbers removed. Runs with the same signature probably show the
        same bug."""
        return re.sub(r"[\d\s'\[\](){}-]+", " ", (self.violation or "").partition("\n")[0])[:60]


def play(
    number: int,
    setting: Setting,
    *,
    echo: Callable[[str], None] | None = None,
    plan: Plan | None = None,
    twice: bool = False,
    history: list[str] | None = None,
) -> Outcome:
    """Runs a seed and judges its history. If ``twice`` is true, runs the seed again, and counts a different
    trace as a violation. If ``history`` is given, the lines of the history are appended to it."""
    began = time.perf_counter()
    lines: list[str] = [] if history is None else history
    world = World(number, setting, echo, plan, lines.append)
    with _reduce_gc():
        violation = _run_for_violation(world)
    judged: Counter[str] = Counter()
    if violation is None:
        judged, problem = check_history(lines)
        violation = problem and f"HistoryViolation: {problem}"
    if twice and violation is None:
        second_world = World(number, setting, None, plan)
        if (
            _run_for_violation(second_world) is not None
            or second_world.trace.digest() != world.trace.digest()
        ):
            violation = "two runs left different traces"
    return Outcome(
        number,
        setting,
        world.nemesis.plan,
        digest=world.trace.digest(),
        seconds=time.perf_counter() - began,
        steps=world.heap.steps,
        simulated_ms=world.heap.now_ms,
        calls=world.calls_of,
        faults=world.nemesis.begun,
        points=world.cluster.failpoints.kill_counts,
        judged=judged,
        violation=violation,
        tail=() if violation is None else tuple(world.trace.tail),
        events=world.cluster.events,
    )


def judge(number: int, setting: Setting) -> Outcome:
    """Runs a seed and judges its history. Raises HistoryViolation if any check failed."""
    outcome = play(number, setting)
    if outcome.violation is not None:
        raise HistoryViolation(outcome.violation)
    return outcome


def check_history(lines: Iterable[str]) -> tuple[Counter[str], str | None]:
    """Runs the checker on a history. Returns the number of parts by verdict, and a description of the
    violation or None."""
    verdict = check(parse(lines), seconds=SEARCH_S, memory_mb=SEARCH_MB)
    judged = Counter(one.outcome for one in verdict.judgements)
    worst = verdict.worst()
    if worst is None or worst.outcome != VIOLATION:
        return judged, None
    return judged, f"{worst.title}: {worst.reason}; {worst.blocked}"


@contextmanager
def _reduce_gc() -> Iterator[None]:
    thresholds = gc.get_threshold()
    gc.set_threshold(GC_THRESHOLD, *thresholds[1:])
    try:
        yield
    finally:
        gc.set_threshold(*thresholds)


def _run_for_violation(world: World) -> str | None:
    """Runs the world and returns the violation, if any. An unexpected error counts as a violation."""
    try:
        world.run()
    except VIOLATIONS as violation:
        return f"{type(violation).__name__}: {violation}"
    except Exception as error:
        frame = traceback.extract_tb(error.__traceback__)[-1]
        return f"{type(error).__name__} at {Path(frame.filename).name}:{frame.lineno}: {error}"
    return None


def play_many(
    numbers: Iterable[int], setting_of: Callable[[int], Setting], *, jobs: int = 1, twice: bool = False
) -> Generator[Outcome]:
    """Runs many seeds, and yields each outcome as soon as it is ready."""
    if jobs == 1:
        for number in numbers:
            yield play(number, setting_of(number), twice=twice)
        return
    waiting = iter(numbers)
    context = multiprocessing.get_context("spawn")
    with ProcessPoolExecutor(jobs, mp_context=context, initializer=_init_worker) as pool:
        running: set[Future[Outcome]] = set()
        try:
            while True:
                for number in islice(waiting, SEEDS_PER_WORKER * jobs - len(running)):
                    running.add(pool.submit(partial(play, number, setting_of(number), twice=twice)))
                if not running:
                    return
                done, running = wait(running, return_when=FIRST_COMPLETED)
                for future in done:
                    yield future.result()
        finally:
            pool.shutdown(wait=True, cancel_futures=True)


def _init_worker() -> None:
    """Prepares a worker process. The worker ignores interrupts, because its parent handles them. It exits
    when its parent exits."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    threading.Thread(target=_end_with_parent, daemon=True).start()


def _end_with_parent() -> None:
    parent = multiprocessing.parent_process()
    if parent is not None:
        parent.join()
        os._exit(1)
