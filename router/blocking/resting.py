"""Pauses the client's thread between calls in a uWSGI process that will fork workers.

At such a fork, a thread may neither run nor wait for a lock; see ``primitives/runtime/forks.py``. A client
that holds nothing has no lease to renew, so its thread can wait on a socket until the next call.
"""

from __future__ import annotations

import socket
from collections.abc import Callable
from contextlib import suppress
from functools import cache, partial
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


class ThreadParker:
    """Blocks the client's thread while it has nothing to do."""

    def __init__(self, run_soon: Callable[..., object], is_idle: Callable[[], bool]) -> None:
        """``run_soon`` schedules functions on the client's thread, which calls them in order."""
        self._run_soon: Final = run_soon
        self._is_idle: Final = is_idle
        self._wakers: Final[list[socket.socket]] = []

    def begin(self) -> None:
        """Asks the client's thread to pause. Returns once the thread is paused, or has found that it is not
        idle."""
        self.end()
        parked_lock = Lock()
        parked_lock.acquire()
        sleeper, waker = socket.socketpair()
        sleeper.settimeout(None)  # The program may have set a default.
        self._wakers.append(waker)
        with suppress(trio.RunFinishedError):
            self._run_soon(self._park_if_idle, parked_lock, sleeper)
            parked_lock.acquire(timeout=_WAIT_SECONDS)

    def end(self) -> None:
        """Wakes the paused thread. Call this after giving the thread work."""
        with suppress(IndexError):  # Other threads may empty the list, too.
            while True:
                # Closing is not enough, since workers have copies. macOS raises if the other end is closed.
                with self._wakers.pop() as waker, suppress(OSError):
                    waker.shutdown(socket.SHUT_WR)

    def _park_if_idle(self, parked_lock: Lock, sleeper: socket.socket) -> None:
        with sleeper:
            if self._is_idle():
                # Release the lock and begin to wait within a single call of C code. Then the caller gets the
                # GIL only after this thread has stopped competing for it.
                list(map(methodcaller("__call__"), (parked_lock.release, partial(sleeper.recv, 1))))
            else:
                warn_of_forks()
                parked_lock.release()
