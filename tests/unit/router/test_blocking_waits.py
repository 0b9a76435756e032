"""Waits of threads, which interrupts and time limits end."""

from __future__ import annotations

import signal
import threading

import pytest

from quorate.router.blocking.waits import wait_interruptibly

pytestmark = pytest.mark.usefixtures("interrupts_heeded")


@pytest.mark.parametrize("limit", [None, 3600])
def test_an_interrupt_that_another_thread_receives_ends_a_wait(limit: float | None) -> None:
    never = threading.Event()
    timers = [threading.Timer(0.1, signal.raise_signal, (signal.SIGINT,))]

    def wait(seconds: float) -> bool:
        if timers:  # The interrupt must not come before the wait begins.
            timers.pop().start()
        return never.wait(seconds)

    with pytest.raises(KeyboardInterrupt):
        wait_interruptibly(wait, limit)


@pytest.mark.parametrize("limit", [0.0, 0.3, 1.0, 2.5])
def test_the_parts_of_a_wait_are_as_long_as_its_limit(limit: float, monkeypatch: pytest.MonkeyPatch) -> None:
    now, parts = 100.0, []

    def wait(seconds: float) -> bool:
        nonlocal now
        parts.append(seconds)
        now += seconds
        return False

    monkeypatch.setattr("quorate.router.blocking.waits.steady_seconds", lambda: now)
    assert not wait_interruptibly(wait, limit)
    assert sum(parts) == pytest.approx(limit)
    assert max(parts) <= 1.0


def test_a_wait_ends_when_it_is_reached() -> None:
    answers = iter([False, False, True])
    assert wait_interruptibly(lambda _: next(answers), None)
    assert wait_interruptibly(lambda _: True, 0.0)
