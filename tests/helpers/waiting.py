"""Waiting for what other processes do, which no event of this one reports."""

from __future__ import annotations

import time
from collections.abc import Callable

GUARD_S = 60.0
"""The guard against hangs, for every wait on a real clock that is meant to succeed. It says nothing about
speed: a busy computer must never reach it."""
PAUSE_S = 0.05
"""Between two checks. Without it, the test takes the CPU from the processes that it waits for."""


def wait_until(
    holds: Callable[[], object], seconds: float = GUARD_S, state: Callable[[], object] = lambda: ""
) -> None:
    """Checks until the condition holds. Fails after ``seconds``, with the ``state`` that it found."""
    deadline = time.monotonic() + seconds
    while not holds():
        assert time.monotonic() < deadline, state()
        time.sleep(PAUSE_S)
