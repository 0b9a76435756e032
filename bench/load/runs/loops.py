"""Callers that repeat their calls, in a closed loop or at a fixed rate. The module works with both trio and
asyncio."""

from __future__ import annotations

import ctypes
import os
import time
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

import anyio
import anyio.lowlevel

from quorate.bench.load.runs.choices import make_recorder
from quorate.bench.load.runs.progress import Tick, print_progress
from quorate.bench.load.runs.recording import (
    INTERRUPTED_WARNING,
    CallTally,
    LoaderArguments,
    Pace,
    on_interrupt,
)
from quorate.bench.load.runs.results import Load
from quorate.bench.load.runs.workers import send_tick, wait_for_the_others
from quorate.primitives.errors import QuorateError

Operation = Callable[[], Awaitable[object]]
"""The call that one caller repeats."""
Failures = tuple[type[Exception], ...]
"""Errors that count as a failed call. Any other error ends the load."""
GRACE_SECONDS: Final = 60.0
"""How long to wait for the outstanding calls after a measurement ends."""
SILENCE_SECONDS: Final = 10.0
"""If no outstanding call completes for this long, the calls are abandoned without waiting for
``GRACE_SECONDS``."""
INTERRUPT_SECONDS: Final = 2.0
"""How long to wait for the outstanding calls after an interrupt."""
BUSY_SHARE: Final = 0.9
"""The threshold at which a load generator counts as the bottleneck. It applies to the share of the time that
the generator runs on a CPU or waits for one."""
BUSY_WARNING: Final = (
    f"the load may be the bottleneck: its process used or awaited a CPU over {BUSY_SHARE:.0%} of the time;"
    " give it more CPUs, with --processes or on other hosts"
)
FEW_CALLERS_WARNING: Final = (
    "over 1% of the calls waited for a free caller; unless the cluster is saturated, raise --callers"
)
_CHECKS_PER_SECOND: Final = 4
"""How often a load checks for an interrupt."""
_CLOCK_MONOTONIC: Final = 1
"""The Linux id of the clock that ``time.perf_counter`` reads."""


async def measure(
    operations: Sequence[Operation],
    arguments: LoaderArguments,
    begun: Callable[[], None],
    failures: Failures = (QuorateError,),
    *,
    ended: Callable[[], None] = lambda: None,
) -> Load:
    """Runs the operations repeatedly, first to warm up and then to measure. Calls ``begun`` before the
    measurement, and ``ended`` after it. SIGINT ends the measurement early. Raises LoadFailed."""
    shape, worker = arguments.shape, arguments.worker
    rate = None if shape.rate is None else shape.rate / shape.processes
    # Stagger the worker processes' schedules, or else their calls would arrive in bursts.
    delay = worker / shape.rate if worker and shape.rate else 0.0
    warm_up, measurement = (CallerPool(operations, rate, failures) for _ in range(2))
    if worker is not None:
        await wait_for_the_others()
    if arguments.warm_up:
        tally = await warm_up.run(arguments.warm_up)
        for reason, _ in tally.reasons.most_common(1):
            measurement.seen.warnings.append(f"{tally.errors:,} calls failed in the warm-up: {reason}")
    if worker is not None:
        await wait_for_the_others()
    with on_interrupt(measurement.interrupt):
        begun()
        tally = await measurement.run(arguments.seconds, _print_tick if worker is None else send_tick, delay)
        ended()
        # Computing the results can take seconds. Do it in a thread, so that the clients can keep renewing
        # their sessions.
        return await anyio.to_thread.run_sync(tally.to_load)


def _print_tick(tick: Tick) -> None:
    print_progress([tick])


async def drive_callers(
    operations: Sequence[Operation], rate: float | None, seconds: float, failures: Failures = (QuorateError,)
) -> CallTally:
    """Repeats each of the operations, with one caller for each, and waits for their last answers.

    At a fixed rate, a call begins when it is due, whether or not earlier calls have been answered. Any idle
    caller may make the call. Its latency counts from when it was due, so it includes the wait for an idle
    caller.
    """
    return await CallerPool(operations, rate, failures).run(seconds)


class CallerPool:
    """Runs the callers of one warm-up or measurement, as :func:`drive_callers` describes. The run ends even
    if calls are never answered."""

    def __init__(self, operations: Sequence[Operation], rate: float | None, failures: Failures) -> None:
        self._operations: Final = operations
        self._rate: Final = rate
        self._failures: Final = failures
        self._due_calls: Final = DueCalls(len(operations))
        self._pace = Pace(rate, 0.0, 0.0)
        """The schedule of the calls. This placeholder is replaced when the run starts."""
        self._calls_begun = 0
        """The number of calls started so far."""
        self._is_interrupted = False
        self.seen: Final = CallTally()

    def interrupt(self) -> None:
        """Ends the run early. A signal handler may call it."""
        self._is_interrupted = True

    async def run(
        self, seconds: float, report: Callable[[Tick], None] = lambda tick: None, delay: float = 0.0
    ) -> CallTally:
        """Makes the calls, and calls ``report`` each second. The first call is due after ``delay``."""
        seen, due_calls = self.seen, self._due_calls
        async with anyio.create_task_group() as tasks:
            # At a fixed rate, callers start before the first call and exit after the last answer. Starting or
            # ending a thousand tasks takes tens of milliseconds, which would otherwise count as latency.
            if self._rate is not None:
                for operation in self._operations:
                    tasks.start_soon(self._call_when_due, operation)
                await due_calls.wait_until_idle()
            seen.began_at = datetime.now(UTC).timestamp()
            busy_before, cpu_before, began = _busy_seconds(), time.process_time(), time.perf_counter()
            pace = self._pace = Pace(self._rate, began + delay, seconds - delay)
            tasks.start_soon(self._supervise, pace, began, report, tasks.cancel_scope)
            if self._rate is None:
                async with anyio.create_task_group() as callers:
                    for operation in self._operations:
                        callers.start_soon(self._repeat, operation, pace)
            else:
                await due_calls.schedule(pace, lambda: seen.ended + len(self._operations), seen.delays.record)
                await due_calls.wait_until_idle()
            seen.seconds = time.perf_counter() - began
            due_calls.close()
            tasks.cancel_scope.cancel()
        seen.cpu_seconds = time.process_time() - cpu_before
        seen.given_up = pace.given_up + len(due_calls.waiting)
        if unanswered := self._calls_begun - seen.ended:
            seen.record_failure(TimeoutError("still no answer after the load had ended"), unanswered)
        warnings = {
            INTERRUPTED_WARNING: self._is_interrupted,
            BUSY_WARNING: _busy_seconds() - busy_before > BUSY_SHARE * max(time.perf_counter() - began, 0.5),
            FEW_CALLERS_WARNING: due_calls.delayed > self._calls_begun / 100 and not unanswered,
        }
        seen.warnings += [warning for warning, applies in warnings.items() if applies]
        return seen

    async def _supervise(
        self, pace: Pace, began: float, report: Callable[[Tick], None], scope: anyio.CancelScope
    ) -> None:
        """Reports progress once a second, handles interrupts, and cancels calls that stay unanswered."""
        tally, step = self.seen, 1 / _CHECKS_PER_SECOND
        reported_second, calls_ended, active_at = 0, 0, began
        while True:
            await anyio.sleep(max(step - (time.perf_counter() - began) % step, 0.001))
            now = time.perf_counter()
            if int(now - began) > reported_second:
                reported_second = int(now - began)
                report(tally.tick(now - began))
            if self._is_interrupted:
                pace.end = min(pace.end, now)
                self._due_calls.scheduling.cancel()
            if tally.ended > calls_ended:
                calls_ended, active_at = tally.ended, now
            active_at = max(active_at, min(now, pace.end))
            grace = INTERRUPT_SECONDS if self._is_interrupted else GRACE_SECONDS
            if now >= min(pace.end + grace, active_at + SILENCE_SECONDS):
                # Time spent waiting for answers that never came is not measured.
                tally.seconds = active_at - began
                scope.cancel()
                return

    async def _repeat(self, operation: Operation, pace: Pace) -> None:
        clock, record = time.perf_counter, make_recorder(operation, self.seen)
        began = clock()
        for _ in pace.call_numbers:
            if began >= pace.end:
                return
            self._calls_begun += 1
            try:
                await operation()
            except self._failures as error:
                await self._record_failure(error)
                began = clock()
            else:
                now = clock()
                record(now - began)
                began = now

    async def _call_when_due(self, operation: Operation) -> None:
        clock, record = time.perf_counter, make_recorder(operation, self.seen)
        while (due := await self._due_calls.take()) is not None:
            if self._is_interrupted or self._pace.give_up_if_late(clock()):
                continue
            self._calls_begun += 1
            try:
                await operation()
            except self._failures as error:
                await self._record_failure(error)
            else:
                record(clock() - due)

    async def _record_failure(self, error: Exception) -> None:
        self.seen.record_failure(error)
        await anyio.lowlevel.checkpoint()  # Calls that fail at once must not starve the other tasks.


def _busy_seconds() -> float:
    """Returns how long this thread has run or waited for a CPU. Falls back to the process's CPU time if the
    kernel has no scheduler statistics."""
    try:
        running_ns, waiting_ns, _ = Path("/proc/thread-self/schedstat").read_text().split()
    except OSError:
        return time.process_time()
    return (int(running_ns) + int(waiting_ns)) / 1e9 or time.process_time()


class DueCalls:
    """Hands each due call to an idle caller. If all callers are busy, the call goes to the first caller that
    becomes idle."""

    def __init__(self, callers: int) -> None:
        self._callers: Final = callers
        self._all_idle: anyio.Event | None = None
        self.waiting: Final[deque[float]] = deque()
        """The due times of the calls that no caller has taken yet."""
        self.delayed = 0
        """The number of calls that became due while all callers were busy."""
        self.scheduling: Final = anyio.CancelScope()
        self._idle: Final[deque[anyio.Event]] = deque()
        self._is_over = False

    async def schedule(
        self, pace: Pace, capacity: Callable[[], int], record_delay: Callable[[float], None]
    ) -> None:
        """Queues each call of the schedule ``pace`` when it is due. ``capacity`` returns how many calls could
        have begun by now. For each call, ``record_delay`` receives how many seconds late it was queued."""
        scheduled = 0
        with self.scheduling, closing(Alarm()) as alarm:
            while (due := pace.next(time.perf_counter())) is not None:
                if alarm.set(due):
                    await anyio.wait_readable(alarm)
                    alarm.clear()
                record_delay(max(time.perf_counter() - due, 0.0))
                scheduled += 1
                self.delayed += scheduled > capacity()
                self.waiting.append(due)
                if self._idle:
                    self._idle.popleft().set()

    async def wait_until_idle(self) -> None:
        """Waits until all callers are idle."""
        if len(self._idle) < self._callers:
            self._all_idle = anyio.Event()
            await self._all_idle.wait()
            self._all_idle = None

    def close(self) -> None:
        """Lets the callers exit."""
        self._is_over = True
        for event in self._idle:
            event.set()

    async def take(self) -> float | None:
        """Waits for the next due call, and returns the time at which it was due. Returns None after the last
        call."""
        while not self.waiting:
            if self._is_over:
                return None
            event = anyio.Event()
            self._idle.append(event)
            if self._all_idle is not None and len(self._idle) == self._callers:
                self._all_idle.set()
            await event.wait()
        return self.waiting.popleft()


class _Timespec(ctypes.Structure):
    _fields_ = (("seconds", ctypes.c_long), ("nanoseconds", ctypes.c_long))


class _Timer(ctypes.Structure):
    _fields_ = (("interval", _Timespec), ("first", _Timespec))


class Alarm:
    """A file descriptor that becomes readable at a given time, to within tens of microseconds.

    It replaces the event loop's timers, which round up to whole milliseconds and would add to every latency.
    Raises OSError if the system does not support ``timerfd``.
    """

    def __init__(self) -> None:
        self._libc: Final = ctypes.CDLL(None, use_errno=True)
        descriptor = self._libc.timerfd_create(_CLOCK_MONOTONIC, os.O_CLOEXEC | os.O_NONBLOCK)
        self._fd: Final = self._check_result(descriptor)

    def set(self, moment: float) -> bool:
        """Sets the alarm to ``moment``, a ``time.perf_counter`` value. Returns False if that time has already
        passed."""
        left_ns = round((moment - time.perf_counter()) * 1e9)
        if left_ns <= 0:  # The kernel would take 0 for "no alarm".
            return False
        timer = _Timer(_Timespec(0, 0), _Timespec(*divmod(left_ns, 1_000_000_000)))
        self._check_result(self._libc.timerfd_settime(self._fd, 0, ctypes.byref(timer), None))
        return True

    def clear(self) -> None:
        """Consumes the alarm's expiry, so that it can be set again."""
        os.read(self._fd, 8)

    def fileno(self) -> int:
        """The descriptor."""
        return self._fd

    def close(self) -> None:
        """Closes the descriptor."""
        os.close(self._fd)

    def _check_result(self, result: int) -> int:
        if result < 0:
            error_code = ctypes.get_errno()
            raise OSError(error_code, os.strerror(error_code))
        return result
