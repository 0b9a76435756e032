"""The pytest plugin recognizes a plain fixture by the name that pytest-trio gives its task."""

from __future__ import annotations

import threading

import pytest
import trio

from quorate.ops.testing.either import can_await


@pytest.fixture
async def own_thread() -> threading.Thread:
    """An async fixture, so that pytest-trio runs the plain fixtures that use it in tasks, too."""
    return threading.current_thread()


@pytest.fixture
def plain(own_thread: threading.Thread) -> tuple[str, bool]:
    return trio.lowlevel.current_task().name, can_await(own_thread, ["plain"])


async def test_a_plain_fixture_in_a_task_of_pytest_trio_cannot_await(
    plain: tuple[str, bool], own_thread: threading.Thread
) -> None:
    task_name, could_await = plain
    assert not could_await, f"pytest-trio names the task {task_name!r}: change ops/testing/either.py"
    assert can_await(own_thread, ["plain"])
