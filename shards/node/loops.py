"""The two loops that decide when the engine's driver runs a round.

Both sleep until a packet arrives, until :meth:`Loop.wake` is called, or until the time that the last round
asked for. They then collect everything that has arrived, so that one round handles it all. They poll all
sockets of the node themselves, so no other task has to wake up for a packet.

One pass of trio's event loop costs as much as a small round. :class:`TrioLoop` pays that cost for each round.
:class:`GuestLoop` avoids the cost, but it blocks its thread, so it needs trio in guest mode (``hosting.py``).
"""

from __future__ import annotations

import select
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from functools import partial
from typing import Final, NoReturn

import trio

from quorate.router.links.network import Poller
from quorate.router.links.poller import SystemPoller
from quorate.shards.node.hosting import HOST, Host
from quorate.shards.runtime.process.faults import ErrorBoundary
from quorate.shards.runtime.process.round_pacing import RoundPacer

HOLD_MS: Final = 5
"""The longest time that the next round waits for a running disk sync to finish. Entries that arrive meanwhile
have to wait for the next sync anyway. Running one round per sync, instead of one per packet, saves CPU
time."""
DEADLINE_SLACK_S: Final = 0.001
"""A sleep reuses the timer's existing deadline if that deadline is within this many seconds of the desired
deadline. Moving the deadline costs more CPU time than the rest of the sleep call."""

Step = Callable[[], tuple[int, bool]]
"""Runs a round. Returns the longest time in ms to sleep until the next round, and whether that sleep is
*held*.

A sleep ends early when :meth:`Loop.wake` is called or a socket is readable. A held sleep ignores both. It
ends after ``HOLD_MS`` at most, or when another thread wakes the poller, which normally means that a sync is
done."""


class Loop(ABC):
    """Calls a :data:`Step` whenever a round is needed."""

    def __init__(self) -> None:
        self._is_woken = False
        self._is_running = False
        """Whether this loop's own code is executing right now, rather than one of trio's other tasks."""
        self._callbacks: dict[Callable[[], object], None] = {}
        """The callbacks that :meth:`call_soon` has queued, as an ordered set."""

    @abstractmethod
    async def run(self, step: Step) -> NoReturn:
        """Calls ``step`` until cancelled. All input that has arrived is handled before each call."""

    def wake(self) -> None:
        """Wakes the loop, or skips its next sleep. It is cheap. Call it only on the event loop's thread."""
        self._is_woken = True

    def clear(self) -> None:
        """Clears pending wake-ups, at the start of the round that handles them."""
        self._is_woken = False

    def call_soon(self, work: Callable[[], object]) -> bool:
        """Queues ``work`` for the driver, which calls it before it sleeps or runs another round. For clients
        in this process, this avoids extra iterations of trio's event loop. A callback that is already queued
        runs once.

        Returns False, and queues nothing, if it is called from a task other than the driver. Such a caller
        can wake another task to do the work.
        """
        if self._is_running:
            self._callbacks[work] = None
        return self._is_running

    def run_callbacks(self) -> None:
        """Calls the callbacks that :meth:`call_soon` has queued."""
        while self._callbacks:
            callbacks, self._callbacks = self._callbacks, {}
            for callback in callbacks:
                with ErrorBoundary("the work of a client within the node"):
                    callback()


class TrioLoop(Loop):
    """A task that yields to trio after each round."""

    def __init__(self, poller: Poller) -> None:
        super().__init__()
        self._poller: Final = poller
        self._awaits_input = False
        """Whether the task is in a sleep that input or :meth:`wake` can interrupt. It is False while the task
        waits for a disk sync."""

    def wake(self) -> None:
        self._is_woken = True
        if self._awaits_input:
            self._awaits_input = False
            self._poller.wake()

    async def run(self, step: Step) -> NoReturn:
        try:
            while True:
                # Consecutive sleeps share one cancel scope and move its deadline. A new scope is created only
                # after a sleep has reached the deadline. Creating a scope for each sleep would cost far more.
                with trio.CancelScope() as timer:
                    while True:
                        self._is_running = True
                        self._poller.run_callbacks()
                        wait_ms, held = step()
                        self._is_running = False
                        await self._sleep(timer, wait_ms, held)
        finally:
            self._is_running = False

    async def _sleep(self, timer: trio.CancelScope, wait_ms: int, held: bool) -> None:
        """Sleeps until the next round is needed. If ``held``, only the timeout or a wake-up from another
        thread ends the sleep. Always yields to other tasks, even if it does not sleep."""
        if wait_ms <= 0 or (self._is_woken and not held):
            await trio.lowlevel.checkpoint()
            return
        due = trio.current_time() + (min(wait_ms, HOLD_MS) if held else wait_ms) / 1000
        if abs(due - timer.deadline) > DEADLINE_SLACK_S:
            timer.deadline = due
        self._awaits_input = not held
        try:
            await (self._poller.wait_for_wake() if held else self._poller.wait())
        finally:
            self._awaits_input = False


class Blocker:
    """The clock and the blocking calls that a :class:`GuestLoop` uses. Tests replace this class."""

    def __init__(self, poller: SystemPoller) -> None:
        self.now: Final = time.monotonic
        self.sleep: Final = time.sleep  # Blocks on purpose: no input may end the pause between paced rounds.
        self.run_callbacks: Final = poller.run_callbacks
        self._wakeup_poll: Final = select.poll()
        self._wakeup_poll.register(poller.wakeup_read_fd, select.POLLIN)

    def wait_for_wake(self, wait_s: float) -> bool:
        """Waits until another thread wakes the poller, and ignores sockets. Returns False after a timeout."""
        return bool(self._wakeup_poll.poll(wait_s * 1000))


class GuestLoop(Loop):
    """Runs the engine's rounds outside of any task, between the iterations of trio's event loop in guest
    mode."""

    def __init__(self, poller: Poller, host: Host, blocker: Blocker, pacer: RoundPacer | None) -> None:
        super().__init__()
        self._poller: Final = poller
        self._host: Final = host
        self._blocker: Final = blocker
        self._pacer: Final = pacer
        self._due = 0.0
        """When the next round is due."""
        self._is_held = False

    async def run(self, step: Step) -> NoReturn:
        await self._host.serve_between_passes(self._poller, partial(self.serve, step))

    def serve(self, step: Step) -> None:
        """Runs rounds until trio's event loop has work to do. Checks for input at least once, so that busy
        tasks cannot starve the engine, unless the loop is waiting for a disk sync."""
        passes, blocker = self._host.passes, self._blocker
        now = blocker.now
        self._is_running = True
        try:
            while True:
                wait_s = 0.0 if passes else max(0.0, self._due - now())
                if self._is_held:
                    if not blocker.wait_for_wake(wait_s) and now() < self._due:
                        return
                    wait_s = 0.0
                blocker.run_callbacks(0.0 if self._is_woken else wait_s)
                began = now()
                if self._is_woken or self._callbacks or began >= self._due:
                    wait_ms, self._is_held = step()
                    self._due = now()
                    if wait_ms <= 0 or self._pace(began, self._due):
                        self._is_held = False
                    else:
                        self._due += (min(wait_ms, HOLD_MS) if self._is_held else wait_ms) / 1000
                if passes:
                    return
        finally:
            self._is_running = False

    def _pace(self, began: float, ended: float) -> bool:
        """Sleeps after a round that ran from ``began`` to ``ended``, so that more input accumulates for the
        next round. Returns False, without sleeping, if the pacer currently asks for no interval between
        rounds."""
        interval_s = 0.0 if self._pacer is None else self._pacer.interval_s(ended)
        left_s = interval_s - (ended - began)
        if left_s > 0:
            self._blocker.sleep(left_s)
        return interval_s > 0


def new_loop(poller: Poller) -> Loop:
    """Returns a :class:`GuestLoop` if trio runs in guest mode with the system's poller, else a
    :class:`TrioLoop`. ``run_process`` chooses guest mode for a node's own process."""
    host = HOST.get()
    if host is None or not isinstance(poller, SystemPoller):
        return TrioLoop(poller)
    blocker = Blocker(poller)
    pacer = RoundPacer(blocker.now(), poller.count_senders) if host.may_pace else None
    return GuestLoop(poller, host, blocker, pacer)
