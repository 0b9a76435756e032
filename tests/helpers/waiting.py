"""Waiting for what other processes do, which no event of this one reports."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import trio

GUARD_S = 60.0
"""The guard against hangs, for every wait on a real clock that is meant to succeed. It says nothing about
speed: a busy computer must never reach it."""
EXPIRY_S = 10.0
"""The timeout of a session that must last until the test ends it, and whose expiry the test then awaits."""
PAUSE_S = 0.05
"""Between two checks. Without it, the test takes the CPU from the processes that it waits for."""
_TESTS = str(Path(__file__).parents[1])


def wait_until(
    holds: Callable[[], object],
    seconds: float = GUARD_S,
    state: Callable[[], object] = lambda: "",
    *,
    pause_s: float = PAUSE_S,
) -> Any:
    """Returns the first true result of ``holds``. Fails after ``seconds``, with the ``state`` it found."""
    deadline = time.monotonic() + seconds
    while not (result := holds()):
        assert time.monotonic() < deadline, state()
        time.sleep(pause_s)
    return result


async def wait_for_count(count: Callable[[], int], goal: int) -> None:
    """Waits until ``count`` reaches ``goal``. Fails if it does not rise for ``GUARD_S``."""
    while (reached := count()) < goal:
        with trio.fail_after(GUARD_S):
            while count() <= reached:  # noqa: ASYNC110
                await trio.sleep(0.01)


@contextmanager
def guard_each_wait(seconds: float = GUARD_S) -> Iterator[None]:
    """Like ``trio.fail_after``, for bulk work: the time starts again whenever a task of the test resumes.

    The product's background tasks do not count. A polling loop does, so give it its own ``fail_after``."""
    owner = trio.lowlevel.current_task()

    class Renewal(trio.abc.Instrument):
        def before_task_step(self, task: trio.lowlevel.Task) -> None:
            code = getattr(task.coro, "cr_code", None)  # Compiled coroutines have none.
            if task is owner or (code is not None and code.co_filename.startswith(_TESTS)):
                scope.relative_deadline = seconds

    with trio.fail_after(seconds) as scope:
        trio.lowlevel.add_instrument(renewal := Renewal())
        try:
            yield
        finally:
            trio.lowlevel.remove_instrument(renewal)
