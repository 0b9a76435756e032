"""Decides when an engine's ticks are due, and which of them the node may sleep through.

A tick is the unit of the groups' timeouts. An idle node has nothing to do but heartbeats. If it leads a
group, it wakes up only to send them. Otherwise it wakes up when it expects them. The ticks in between are
then handled together.
"""

from __future__ import annotations

from typing import Final

SLEPT_TICKS_MAX: Final = 3
"""The maximum number of ticks that a node sleeps through, so that its sleep is not mistaken for a pause of
the process."""


class Ticks:
    """The engine's tick clock. It says when a tick is due, and lets an idle node sleep through several ticks
    and handle them together."""

    __slots__ = ("_next_tick_ms", "_tick_ms", "_ticks_to_skip", "has_new_ticks", "heartbeat_ticks", "number")

    def __init__(self, now_ms: int, tick_ms: int, heartbeat_ticks: int) -> None:
        self._tick_ms: Final = tick_ms
        self.heartbeat_ticks = heartbeat_ticks
        self._next_tick_ms = now_ms + tick_ms
        self._ticks_to_skip = 0
        """How many of the next ticks the node sleeps through."""
        self.number = 0
        """The number of the next tick. All groups that this node leads send their heartbeats at the same tick
        numbers, so each peer gets them in one section."""
        self.has_new_ticks = False
        """Whether a tick has passed since :meth:`plan_sleep`."""

    def take_due(self, now_ms: int) -> int:
        """Returns how many ticks have become due since the last call, and schedules the next tick."""
        if now_ms < self._next_tick_ms:
            return 0
        ticks = (now_ms - self._next_tick_ms) // self._tick_ms + 1
        self._next_tick_ms += ticks * self._tick_ms
        self._ticks_to_skip = 0
        self.has_new_ticks = True
        return ticks

    def count(self) -> None:
        """Increments the tick counter. Call it after all groups have handled a tick."""
        self.number += 1

    def plan_sleep(self, *, is_idle: bool, leads: bool) -> None:
        """Decides how many ticks the node may sleep through. Call it after the round that handled the last
        ticks. ``is_idle`` says that there is nothing to do but heartbeats. ``leads`` says that this node
        leads a group, and so must wake to send heartbeats. A node that leads no group wakes only if expected
        heartbeats do not arrive."""
        self.has_new_ticks = False
        self._ticks_to_skip = 0
        if is_idle:
            since_heartbeat = self.number % self.heartbeat_ticks
            ticks = self.heartbeat_ticks - 1 - since_heartbeat if leads else self.heartbeat_ticks + 1
            self._ticks_to_skip = min(ticks, SLEPT_TICKS_MAX)

    def end_sleep(self) -> None:
        """Cancels an idle node's plan to sleep through some ticks, because new work has arrived. The node
        will wake up for the next tick."""
        self._ticks_to_skip = 0

    @property
    def is_sleeping(self) -> bool:
        """Whether the node is idle, and has planned not to wake up for the next tick. It handles the skipped
        ticks later."""
        return self._ticks_to_skip > 0

    @property
    def wake_ms(self) -> int:
        """The time of the next tick for which the node must wake up, even if no event arrives."""
        return self._next_tick_ms + self._ticks_to_skip * self._tick_ms
