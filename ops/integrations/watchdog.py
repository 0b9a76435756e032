"""Stops a function of this process before its lock passes on."""

from __future__ import annotations

import os
import signal
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from types import FrameType
from typing import Any, Final

from quorate.primitives.errors import SessionLost
from quorate.primitives.handles.grace import GRACE_S, LEASE_CHECK_S, compute_spare_s
from quorate.router.blocking.handles_generated import Grant


class Stopped(BaseException):
    """Interrupts a function whose lock is about to pass on. ``except Exception`` does not catch it."""


class Watchdog:
    """Runs one function under a grant, whose lease must cover ``GRACE_S``.

    When the grant is lost, or its lease leaves just the grace period, the function is interrupted with
    :class:`Stopped`. Python allows that only in the main thread, and only on Unix. If the function still runs
    after the grace period, the process exits with code 1.
    """

    def __init__(self, grant: Grant, description: str) -> None:
        self._grant: Final = grant
        self._description: Final = description
        self._ended: Final = threading.Event()
        self._is_running = self._is_stopping = False
        self._previous_handler: Any = None

    def run[T](self, function: Callable[[], T]) -> T:
        """Returns the function's result. Raises SessionLost if the function had to stop."""
        if compute_spare_s(self._grant.remaining(), GRACE_S) <= 0:
            raise SessionLost(f"the lease of {self._description} is about to end")
        can_interrupt = sys.platform != "win32" and threading.current_thread() is threading.main_thread()
        if can_interrupt:
            # Servers and commands have their own uses for TERM, ALRM, USR1 and USR2. A late URG is ignored.
            self._previous_handler = signal.signal(signal.SIGURG, self._on_signal)
        try:
            try:
                self._is_running = True
                threading.Thread(target=self._watch, args=(can_interrupt,), daemon=True).start()
                result = function()
            finally:
                self._is_running = False
        except* Stopped:
            if not self._is_stopping:  # It is meant for an outer function.
                raise
        finally:
            self._ended.set()
            if can_interrupt:
                signal.signal(signal.SIGURG, self._previous_handler or signal.SIG_DFL)
        if self._is_stopping:
            raise SessionLost(f"the lease of {self._description} was about to end")
        return result

    def _on_signal(self, number: int, frame: FrameType | None) -> None:
        if self._is_stopping and self._is_running:
            self._is_running = False  # Interrupt only once, so that the function can clean up.
            raise Stopped
        if callable(self._previous_handler):
            self._previous_handler(number, frame)

    def _watch(self, can_interrupt: bool) -> None:
        while (spare_s := compute_spare_s(self._grant.remaining(), GRACE_S)) > 0:
            if self._ended.wait(min(spare_s, LEASE_CHECK_S)):
                return
        if self._ended.is_set():
            return
        self._is_stopping = True
        if can_interrupt:
            signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGURG)
        if not self._ended.wait(GRACE_S):
            text = f"lost {self._description}, and the command has not ended within {GRACE_S:g} s; exiting\n"
            with suppress(OSError):
                os.write(2, text.encode())  # The function may hold the lock of sys.stderr.
            os._exit(1)
