"""Callers that repeat their calls, in a closed loop or at a rate. It runs on trio and on asyncio."""

from __future__ import annotations

import ctypes
import os
import time
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from contextlib import closing
from typing import Final

import anyio

from quorate.bench.load.runs.recording import LoaderArguments, Pace, Seen
from quorate.bench.load.runs.results import Load
from quorate.primitives.errors import QuorateError

Operation = Callable[[], Awaitable[object]]
"""The call that one caller repeats."""
Failures = tuple[type[Exception], ...]
"""Errors that count as a failed call. Any other error ends the load."""
GRACE_SECONDS: Final = 60.0
"""For the last calls of a measurement to be answered."""
_CLOCK_MONOTONIC: Final = 1
"""Linux's number of the clock that ``time.perf_counter`` reads."""


async def measure(
    operations: Sequence[Operation],
    arguments: LoaderArguments,
    begun: Callable[[], None],
    failures: Failures = (QuorateError,),
) -> Load:
    """Repeats the operations for the warm-up, calls ``begun``, and measures. Raises LoadFailed or
    TimeoutError."""
    with anyio.fail_after(arguments.warm_up + arguments.seconds + GRACE_SECONDS):
        if arguments.warm_up:
            await drive(operations, arguments.shape.rate, arguments.warm_up, failures)
        begun()
        return (await drive(operations, arguments.shape.rate, arguments.seconds, failures)).load()


async def drive(
    operations: Sequence[Operation], rate: float | None, seconds: float, failures: Failures = (QuorateError,)
) -> Seen:
    """Repeats each of the operations, with one caller for each, and waits for their last answers.

    At a rate, a call begins when it is due, whether earlier ones were answered or not. Any idle caller makes
    it. Its latency counts from when it was due, so it includes the wait for an idle caller.
    """
    seen = Seen()
    cpu, began = time.process_time(), time.perf_counter()
    pace = Pace(rate, began, seconds)
    async with anyio.create_task_group() as tasks:
        if rate is None:
            for operation in operations:
                tasks.start_soon(_repeat, operation, pace, seen, failures)
        else:
            due = DueCalls(pace)
            for operation in operations:
                tasks.start_soon(due.call, operation, seen, failures)
            await due.schedule()
    seen.seconds, seen.cpu_seconds = time.perf_counter() - began, time.process_time() - cpu
    seen.given_up = pace.given_up
    return seen


async def _repeat(operation: Operation, pace: Pace, seen: Seen, failures: Failures) -> None:
    clock, record, end = time.perf_counter, seen.latencies.record, pace.end
    began = clock()
    for _ in pace.turns:
        if began >= end:
            return
        try:
            await operation()
        except failures as error:
            seen.fail(error)
            began = clock()
        else:
            now = clock()
            record(now - began)
            began = now


class DueCalls:
    """Hands each call to an idle caller when it is due, or to the first that becomes idle."""

    def __init__(self, pace: Pace) -> None:
        self._pace: Final = pace
        self._due: Final[deque[float]] = deque()
        self._idle: Final[deque[anyio.Event]] = deque()
        self._is_over = False

    async def schedule(self) -> None:
        """Runs until the last call was due."""
        with closing(Alarm()) as alarm:
            while (due := self._pace.next(time.perf_counter())) is not None:
                if alarm.set(due):
                    await anyio.wait_readable(alarm)
                    alarm.clear()
                self._due.append(due)
                if self._idle:
                    self._idle.popleft().set()
        self._is_over = True
        for event in self._idle:
            event.set()

    async def call(self, operation: Operation, seen: Seen, failures: Failures) -> None:
        """Runs one caller."""
        clock, record, pace = time.perf_counter, seen.latencies.record, self._pace
        while (due := await self._take()) is not None:
            if pace.gives_up(clock()):
                continue
            try:
                await operation()
            except failures as error:
                seen.fail(error)
            else:
                record(clock() - due)

    async def _take(self) -> float | None:
        """When the next call was due. Waits until there is one; None after the last."""
        while not self._due:
            if self._is_over:
                return None
            event = anyio.Event()
            self._idle.append(event)
            await event.wait()
        return self._due.popleft()


class _Timespec(ctypes.Structure):
    _fields_ = (("seconds", ctypes.c_long), ("nanoseconds", ctypes.c_long))


class _Timer(ctypes.Structure):
    _fields_ = (("interval", _Timespec), ("first", _Timespec))


class Alarm:
    """A file descriptor that becomes readable at a given time, to within tens of microseconds.

    The timers of event loops are rounded up to whole milliseconds, which would add to every latency. Raises
    OSError where the system has no such timers.
    """

    def __init__(self) -> None:
        self._libc: Final = ctypes.CDLL(None, use_errno=True)
        made = self._libc.timerfd_create(_CLOCK_MONOTONIC, os.O_CLOEXEC | os.O_NONBLOCK)
        self._fd: Final = self._checked(made)

    def set(self, moment: float) -> bool:
        """Sets it to a time of ``time.perf_counter``. Returns False if that has passed."""
        left_ns = round((moment - time.perf_counter()) * 1e9)
        if left_ns <= 0:  # The kernel would take 0 for "no alarm".
            return False
        timer = _Timer(_Timespec(0, 0), _Timespec(*divmod(left_ns, 1_000_000_000)))
        self._checked(self._libc.timerfd_settime(self._fd, 0, ctypes.byref(timer), None))
        return True

    def clear(self) -> None:
        """Makes it ready to be set again."""
        os.read(self._fd, 8)

    def fileno(self) -> int:
        """The descriptor."""
        return self._fd

    def close(self) -> None:
        """Closes the descriptor."""
        os.close(self._fd)

    def _checked(self, result: int) -> int:
        if result < 0:
            number = ctypes.get_errno()
            raise OSError(number, os.strerror(number))
        return result
