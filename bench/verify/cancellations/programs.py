"""Test programs whose calls are interrupted at random moments. There is one program each for threads, trio
and asyncio.

Each program stores a call's result in the same statement that makes the call. Python raises a signal's
exception only between function calls, so a program gets either the result or the exception.
"""

from __future__ import annotations

import asyncio
import signal
import sys
import threading
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from itertools import count
from random import Random
from types import FrameType
from typing import Any, Final

import anyio
import trio

from quorate.bench.verify.cancellations.takes import KINDS, Supply
from quorate.primitives.errors import QuorateError
from quorate.primitives.handles.holding import Held
from quorate.primitives.types.group.handle import Message
from quorate.primitives.types.work_queue.handle import Task
from quorate.router.blocking.client import connect as connect_blocking
from quorate.router.client.client import connect

SHORTEST_SECONDS: Final = 0.002
LONGEST_SECONDS: Final = 1.0
"""The upper bound for the maximum delay before a call is interrupted. The maximum delay starts at
``SHORTEST_SECONDS``, and grows until a third of the calls complete. This way, calls are interrupted at every
stage even on a slow host."""
GROWTH: Final = 1.1
INTERRUPTIONS_PER_PROGRAM: Final = 200
"""After this many interruptions, a new program continues with new primitives."""
CLOSE_ONE_IN: Final = 10
"""On average, one in this many interruptions closes the client."""


class TimeLimit(Exception):
    """Raised by a signal's handler, as by Celery's soft time limit."""


def _make_signal_profiler(step: int, files: str) -> Callable[[FrameType, str, object], None]:
    """Returns a profile function that raises ``SIGALRM`` when the main thread enters a function. It skips the
    first ``step`` function entries. It counts only functions whose file path contains ``files``."""
    entries_to_skip = iter(range(step))

    def on_profile_event(frame: FrameType, event: str, _: object) -> None:
        code = frame.f_code
        # Count only fresh calls: Python runs no signal handler at the point where a coroutine resumes.
        is_fresh_call = event == "call" and frame.f_lineno == code.co_firstlineno
        if is_fresh_call and files in code.co_filename and next(entries_to_skip, None) is None:
            sys.setprofile(None)
            signal.raise_signal(signal.SIGALRM)

    return on_profile_event


class Program:
    """The base class of the test programs whose calls are interrupted. It has one subclass each for threads,
    trio and asyncio."""

    FILES = "/blocking/"
    """A path fragment that selects source files. The functions in those files pass a call's result back to
    the program."""
    STEPS = 16
    """The approximate number of functions in ``FILES`` that run during one call."""

    def __init__(self, supply: Supply, url: str, interruptions: int, seed: int) -> None:
        self.supply: Final = supply
        self.url: Final = url
        self.interruptions: Final = interruptions
        self.dice: Final = Random(seed)
        self.results: Final[dict[int, Any]] = {}
        """The result of each call that completed, by the call's number."""
        self.numbers: Final = count()
        self._max_delay = SHORTEST_SECONDS

    def is_over(self) -> bool:
        return self.supply.interrupted.total() >= self.interruptions

    def random_delay(self) -> float:
        """Returns a random delay after which to interrupt a call."""
        return max(1e-5, self.dice.random() * self._max_delay)

    def schedule_signal(self) -> None:
        """Schedules ``SIGALRM`` after a random delay, or at a random function entry of the next call. A timer
        alone would rarely hit the short moment in which a result is handed to the program."""
        if self.dice.random() < 0.5:
            signal.setitimer(signal.ITIMER_REAL, self.random_delay())
        else:
            sys.setprofile(_make_signal_profiler(self.dice.randrange(self.STEPS), self.FILES))

    def calls(self, client: Any, member: Any) -> dict[str, Callable[[], Any]]:
        """Returns the calls that take something, by kind. They use ``client`` and the group member
        ``member``."""
        name = self.supply.name
        elements, tasks = client.queue(name + " elements"), client.work_queue(name + " tasks")
        lock, pool = client.lock(name + " lock"), client.semaphore(name + " permits")
        calls = (elements.take, elements.poll, member.receive, tasks.take, pool.acquire, lock.acquire)
        return dict(zip(KINDS, calls, strict=True))

    def record_result(self, number: int) -> Any:
        """Handles the outcome of call ``number``, and adapts the interruption delay. If the result is a queue
        element, records it and returns None. Any other result is returned, and the caller must release it."""
        if number in self.results:
            self._max_delay = max(self._max_delay / GROWTH**2, SHORTEST_SECONDS)
        else:
            self._max_delay = min(self._max_delay * GROWTH, LONGEST_SECONDS)
        result = self.results.pop(number, None)
        if type(result) is int:
            self.supply.taken[number] = result
            return None
        return result


# --- Threads ------------------------------------------------------------------------------------------


class ThreadsProgram(Program):
    """A blocking program. It is interrupted in three ways: a signal handler raises an exception in the main
    thread, a future is cancelled, or another thread closes the client."""

    is_armed = False
    """Whether the signal handler should raise an exception now."""

    def run(self) -> None:
        with self._install_alarm_handler():
            while not self.is_over():
                with connect_blocking(self.url) as client:
                    name = f"member {next(self.numbers)}"
                    with suppress(QuorateError):  # ``_close`` closes the client on purpose.
                        member = client.group(self.supply.name + " members").join(name)
                        while not self.is_over() and self.dice.randrange(CLOSE_ONE_IN):
                            self._interrupt(client, self.calls(client, member), member)
                        self._close(client, self.calls(client, member))

    @contextmanager
    def _install_alarm_handler(self) -> Iterator[None]:
        def handle(*_: object) -> None:
            if self.is_armed:
                self.is_armed = False
                raise self.dice.choice((KeyboardInterrupt, TimeLimit))

        previous = signal.signal(signal.SIGALRM, handle)
        try:
            yield
        finally:
            signal.signal(signal.SIGALRM, previous)

    def _interrupt(self, client: Any, calls: dict[str, Callable[[], Any]], member: Any) -> None:
        kind, number = self.dice.choice(KINDS), next(self.numbers)
        if self.dice.random() < 0.5:
            future = client.submit(calls[kind])
            time.sleep(self.random_delay())
            if future.cancel():
                self.supply.interrupted[f"future of {kind}"] += 1
            else:
                self.results[number] = future.result()
        else:
            call = calls[kind]
            self.schedule_signal()
            try:
                self.is_armed = True
                self.results[number] = call()
                self.is_armed = False
            except KeyboardInterrupt, TimeLimit:
                self.supply.interrupted[kind] += 1
            finally:
                sys.setprofile(None)
        result = self.record_result(number)
        if isinstance(result, Message):
            member.acknowledge(result, result.value)
        elif result is not None:
            result.complete() if hasattr(result, "complete") else result.release()

    def _close(self, client: Any, calls: dict[str, Callable[[], Any]]) -> None:
        """Closes the client while the main thread waits."""
        close_timer = threading.Timer(self.random_delay(), client.close)
        close_timer.start()
        number = next(self.numbers)
        try:
            self.results[number] = calls[self.dice.choice(KINDS[:2])]()
        except QuorateError:
            self.supply.interrupted["closed"] += 1
        close_timer.join()
        self.record_result(number)


# --- Event loops --------------------------------------------------------------------------------------


class AsyncProgram(Program):
    """An async program. The test interrupts its main task, and closes its client while other tasks are
    waiting."""

    async def main(self) -> None:
        while not self.is_over():
            async with anyio.create_task_group() as waiting:
                numbers = []
                async with connect(self.url) as client:
                    name = f"member {next(self.numbers)}"
                    member = await client.group(self.supply.name + " members").join(name)
                    calls = self.calls(client, member)
                    while not self.is_over() and self.dice.randrange(CLOSE_ONE_IN):
                        await self._interrupt(calls, member)
                    for kind in KINDS[:2]:
                        numbers.append(next(self.numbers))
                        waiting.start_soon(self._wait, numbers[-1], calls[kind])
                    await anyio.sleep(self.random_delay())
            for number in numbers:
                self.record_result(number)

    async def _wait(self, number: int, call: Callable[[], Awaitable[Any]]) -> None:
        try:
            self.results[number] = await call()
        except QuorateError:
            self.supply.interrupted["closed"] += 1

    async def _interrupt(self, calls: dict[str, Callable[[], Awaitable[Any]]], member: Any) -> None:
        kind, number = self.dice.choice(KINDS), next(self.numbers)
        if await self.call_or_interrupt(number, calls[kind]):
            self.supply.interrupted[kind] += 1
        result = self.record_result(number)
        if isinstance(result, Message):
            await member.acknowledge(result, result.value)
        elif isinstance(result, Task):
            await result.complete()
        elif isinstance(result, Held):
            await result.release()

    async def call_or_interrupt(self, number: int, call: Callable[[], Awaitable[Any]]) -> bool:
        """Makes a call, which may be interrupted, and stores its result. Returns whether the call was
        interrupted."""
        raise NotImplementedError


class TrioProgram(AsyncProgram):
    """A trio program that is interrupted by Ctrl-C, which trio raises in the main task."""

    FILES = "/primitives/"
    STEPS = 8

    def run(self) -> None:
        # As if the user pressed Ctrl-C when the timer expires.
        previous_sigalrm = signal.signal(signal.SIGALRM, lambda *_: signal.raise_signal(signal.SIGINT))
        # Programs that were started in the background ignore SIGINT, so restore its default handler.
        previous_sigint = signal.signal(signal.SIGINT, signal.default_int_handler)
        try:
            trio.run(trio.lowlevel.enable_ki_protection(self.main))
        finally:
            signal.signal(signal.SIGALRM, previous_sigalrm)
            signal.signal(signal.SIGINT, previous_sigint)

    async def call_or_interrupt(self, number: int, call: Callable[[], Awaitable[Any]]) -> bool:
        try:
            self.schedule_signal()
            await self._store(number, call)
            signal.setitimer(signal.ITIMER_REAL, 0)
            sys.setprofile(None)
            await trio.lowlevel.checkpoint()
        except KeyboardInterrupt:
            return True
        finally:
            sys.setprofile(None)
        return False

    @trio.lowlevel.disable_ki_protection
    async def _store(self, number: int, call: Callable[[], Awaitable[Any]]) -> None:
        self.results[number] = await call()


class AsyncioProgram(AsyncProgram):
    """An asyncio program that is interrupted by cancelling its main task, which is what Ctrl-C does on
    asyncio."""

    def run(self) -> None:
        asyncio.run(self.main())

    async def call_or_interrupt(self, number: int, call: Callable[[], Awaitable[Any]]) -> bool:
        task = asyncio.current_task()
        assert task is not None
        timer = asyncio.get_running_loop().call_later(self.random_delay(), task.cancel)
        try:
            self.results[number] = await call()
            timer.cancel()
            await asyncio.sleep(0)
        except asyncio.CancelledError:
            task.uncancel()
            return True
        return False


PROGRAMS: Final[dict[str, type[ThreadsProgram | TrioProgram | AsyncioProgram]]] = {
    "threads": ThreadsProgram,
    "trio": TrioProgram,
    "asyncio": AsyncioProgram,
}


def interrupt_randomly(url: str, interruptions: int, seed: int, style: str) -> tuple[Counter[str], int]:
    """Runs programs in the main thread until they have been interrupted ``interruptions`` times in total.
    Checks that no item was lost. Returns the interruption counts by kind, and the number of queue elements
    taken. Raises HistoryViolation or QuorateError."""
    interrupted: Counter[str] = Counter()
    taken = 0
    while interrupted.total() < interruptions:
        name = f"interrupted {seed} {style} {interrupted.total()}"
        with Supply(url, name, seed + taken) as supply:
            count = min(INTERRUPTIONS_PER_PROGRAM, interruptions - interrupted.total())
            PROGRAMS[style](supply, url, count, seed + taken).run()
        interrupted += supply.interrupted
        taken += len(supply.taken)
    return interrupted, taken
