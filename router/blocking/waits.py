"""Waits that an interrupt always ends."""

from __future__ import annotations

import math
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import trio

from quorate.primitives.runtime.checks import check_futures, works
from quorate.primitives.runtime.interrupting import is_interrupted_in_future, place_in_future
from quorate.router.clocks import steady_seconds

_SECONDS: Final = 1.0
"""The longest time without a look for interrupts."""
CHECK_SECONDS: Final = 0.25
_STUCK_SECONDS: Final = 0.5


def get_own_thread() -> threading.Thread:
    """Returns the caller's thread. On the main thread, ``threading.current_thread`` would swallow a
    ``KeyError`` that a signal's handler raises in it, and take that thread for a foreign one ever after."""
    main = threading.main_thread()
    return main if main.ident == threading.get_ident() else threading.current_thread()


class _Thread(threading.local):
    check: Callable[[], object] | None = None
    """While it is set, the thread's waits call it every ``CHECK_SECONDS``. It ends them by raising."""


this_thread: Final = _Thread()


class SteadyClock(trio.abc.Clock):
    """The clock of the client's thread, which has to renew leases whatever a test does to the time."""

    def start_clock(self) -> None:
        """It runs already."""

    def current_time(self) -> float:
        return steady_seconds()

    def deadline_to_sleep_time(self, deadline: float) -> float:
        return deadline - steady_seconds()


class Wakeups(trio.abc.Instrument):
    """Wakes callers at the end of a pass of trio's loop, when the client's thread gives up the GIL. A caller
    that woke earlier would sleep again until it gets the GIL."""

    def __init__(self) -> None:
        self.due: Final[deque[threading.Lock]] = deque()
        """The locks that callers wait for."""

    def before_io_wait(self, timeout: float) -> None:
        while self.due:
            self.due.popleft().release()

    def after_run(self) -> None:
        self.before_io_wait(0)


class Flag:
    """Like ``threading.Event``, but no thread ever holds a lock of it. So a signal's handler can wait for it
    while the interrupted code does."""

    def __init__(self) -> None:
        self._is_set = False
        self._waiters: Final[list[threading.Lock]] = []

    def set(self) -> None:
        """Ends all waits."""
        self._is_set = True
        with suppress(IndexError):  # Other threads may empty the list, too.
            while True:
                self._waiters.pop().release()

    def wait(self, seconds: float = -1) -> bool:
        """Returns whether it is set, after ``seconds`` at most."""
        waiter = threading.Lock()
        waiter.acquire()
        self._waiters.append(waiter)
        return self._is_set or waiter.acquire(timeout=seconds)


def holds_up(thread: threading.Thread) -> bool:
    """Whether the calling thread was interrupted inside a future, and ``thread`` is stuck in one."""
    if not works(check_futures):
        return False
    place = place_in_future(thread.ident or 0) if is_interrupted_in_future() else None
    if place is None:
        return False
    time.sleep(_STUCK_SECONDS)
    return place_in_future(thread.ident or 0) is place


def reached(wait: Callable[[float], bool], seconds: float | None) -> bool:
    """Calls ``wait`` with a number of seconds until it returns True. Returns False after ``seconds``.

    An interrupt does not end a wait of the main thread if it arrived just before that began, or at another
    thread: Python raises it only afterwards. So a long wait consists of short ones.
    """
    left = math.inf if seconds is None else seconds
    deadline = steady_seconds() + left
    pause = CHECK_SECONDS
    while not wait(min(left, pause)):
        left = deadline - steady_seconds()
        if left <= 0:
            return False
        if this_thread.check is None:
            pause = _SECONDS
        else:
            this_thread.check()
    return True
