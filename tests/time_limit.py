"""Fails a test that hangs, and shows where its threads and tasks are."""

from __future__ import annotations

import asyncio
import faulthandler
import signal
import sys
from collections.abc import Iterator
from contextlib import suppress
from types import FrameType
from typing import Final

import pytest
import trio

from tests.helpers.chance import setting

SECONDS: Final = setting("QUORATE_TEST_SECONDS", 600)
"""By default several times what the longest test takes on a slow computer."""
_END_SECONDS: Final = 30
"""If the end of the test hangs, too, that is ended after this time."""


def _tasks(task: trio.lowlevel.Task, depth: int = 0) -> Iterator[str]:
    """A line for each task, and for each step that it is in."""
    yield f"{'  ' * depth}task {task.name}"
    for frame, line in task.iter_await_frames():
        yield f"{'  ' * depth}  {frame.f_code.co_filename}:{line} in {frame.f_code.co_name}"
    for nursery in task.child_nurseries:
        for child in nursery.child_tasks:
            yield from _tasks(child, depth + 1)


def _fail(_number: int, _frame: FrameType | None) -> None:
    faulthandler.dump_traceback(sys.__stderr__)
    if trio.lowlevel.in_trio_run():
        root = trio.lowlevel.current_root_task()
        assert root is not None
        print("\n".join(_tasks(root)), file=sys.stderr)
    with suppress(RuntimeError):  # No asyncio loop runs.
        print("\n".join(map(asyncio.format_call_graph, asyncio.all_tasks())), file=sys.stderr)
    pytest.fail(f"it has run for more than {SECONDS} s")


def allow(times: int) -> None:
    """Gives the running test ``times`` the usual time, from now on."""
    signal.setitimer(signal.ITIMER_REAL, times * SECONDS, _END_SECONDS)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol() -> Iterator[None]:
    """Gives each test, with its fixtures, ``SECONDS``."""
    before = signal.signal(signal.SIGALRM, _fail)
    allow(1)
    try:
        return (yield)
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, before)
