"""Stops the client's thread between calls in a uWSGI process that will fork workers.

uWSGI forks without Python's lock, the GIL. If another thread holds it or waits for it at that moment, the
worker hangs. A client that holds nothing has no lease to renew, so its thread can rest until the next call.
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
    """Logs once that the thread cannot rest."""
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


class Rest:
    """Blocks the client's thread while it has nothing to do."""

    def __init__(self, soon: Callable[..., object], is_idle: Callable[[], bool]) -> None:
        """``soon`` calls functions on that thread, in their order."""
        self._soon: Final = soon
        self._is_idle: Final = is_idle
        self._wakes: Final[list[Lock]] = []

    def begin(self) -> None:
        """Returns when the thread rests, or has found that it cannot."""
        self.end()
        begun, woken = Lock(), Lock()
        begun.acquire()
        woken.acquire()
        self._wakes.append(woken)
        with suppress(trio.RunFinishedError):
            self._soon(self._rest, begun, woken)
            begun.acquire(timeout=_WAIT_SECONDS)

    def end(self) -> None:
        """Wakes the thread. Call it after giving it work."""
        with suppress(IndexError):  # Other threads may empty the list, too.
            while True:
                self._wakes.pop().release()

    def _rest(self, begun: Lock, woken: Lock) -> None:
        if self._is_idle():
            # One call of C code, so the caller gets the GIL only when this thread no longer wants it.
            list(map(methodcaller("__call__"), (begun.release, woken.acquire)))
        else:
            warn_of_forks()
            begun.release()
