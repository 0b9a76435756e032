"""Pauses the client's thread between calls in a uWSGI process that will fork workers.

uWSGI forks without taking the GIL. If another thread holds the GIL or waits for it at that moment, the forked
worker hangs. A client that holds nothing has no lease to renew, so its thread can pause until the next call.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from operator import methodcaller
from threading import Lock
from typing import Final

import trio

from quorate.router.client.outages import warn

_WAIT_SECONDS: Final = 2.0


@cache
def warn_of_forks() -> None:
    """Warns once that the client's thread cannot be paused before uWSGI forks."""
    warn(
        "the client holds, watches or submits something before uWSGI forks; if its thread still runs at a"
        " fork, that worker may hang: start uWSGI with --lazy-apps"
    )


def will_fork_unsafely() -> bool:
    """Whether this is the process from which uWSGI forks its workers."""
    uwsgi = sys.modules.get("uwsgi")
    if uwsgi is None or not hasattr(uwsgi, "masterpid"):
        return False
    return uwsgi.worker_id() == 0 and uwsgi.masterpid() in (0, os.getpid())


class ThreadParker:
    """Blocks the client's thread while it has nothing to do."""

    def __init__(self, run_soon: Callable[..., object], is_idle: Callable[[], bool]) -> None:
        """``run_soon`` schedules functions on the client's thread, which calls them in order."""
        self._run_soon: Final = run_soon
        self._is_idle: Final = is_idle
        self._wake_locks: Final[list[Lock]] = []

    def begin(self) -> None:
        """Asks the client's thread to pause. Returns once the thread is paused, or has found that it is not
        idle."""
        self.end()
        parked_lock, wake_lock = Lock(), Lock()
        parked_lock.acquire()
        wake_lock.acquire()
        self._wake_locks.append(wake_lock)
        with suppress(trio.RunFinishedError):
            self._run_soon(self._park_if_idle, parked_lock, wake_lock)
            parked_lock.acquire(timeout=_WAIT_SECONDS)

    def end(self) -> None:
        """Wakes the paused thread. Call this after giving the thread work."""
        with suppress(IndexError):  # Other threads may empty the list, too.
            while True:
                self._wake_locks.pop().release()

    def _park_if_idle(self, parked_lock: Lock, wake_lock: Lock) -> None:
        if self._is_idle():
            # Release one lock and acquire the other within a single call of C code. Then the caller gets the
            # GIL only after this thread has stopped competing for it.
            list(map(methodcaller("__call__"), (parked_lock.release, wake_lock.acquire)))
        else:
            warn_of_forks()
            parked_lock.release()
