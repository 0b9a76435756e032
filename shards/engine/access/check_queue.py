"""Paces the checks of ``holds.py``, so that no user or silent group can stall the checks of others."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final

RUNNING_MAX: Final = 1024
RUNNING_A_GROUP_MAX: Final = 32
"""The maximum number of checks that a node has started and not finished: in total, and for one group."""

Start = Callable[[], object]
"""A function that starts one check."""


class CheckQueue:
    """The checks that wait to start. Groups take turns, and so do the users within each group."""

    def __init__(self) -> None:
        self._queued: Final[dict[int, dict[str, deque[Start]]]] = {}
        """The waiting checks, by group and then by user. In both dicts, the first key has the next turn."""
        self._running: Final[dict[int, int]] = {}
        """The number of running checks, by group."""
        self._running_total = 0

    def length(self, group: int, user: str) -> int:
        """Returns how many checks of this user wait for this group."""
        users = self._queued.get(group)
        return len(users[user]) if users is not None and user in users else 0

    def add(self, group: int, user: str, start: Start, *, is_urgent: bool) -> None:
        """Queues a check. An urgent check goes before the user's other checks for that group."""
        queued = self._queued.setdefault(group, {}).setdefault(user, deque())
        if is_urgent:
            queued.appendleft(start)
        else:
            queued.append(start)

    def start(self, count: int) -> None:
        """Starts up to ``count`` checks. Each must call :meth:`finished` once, even if it fails."""
        turns = deque(self._queued)
        while turns and count and self._running_total < RUNNING_MAX:
            group = turns.popleft()
            running = self._running.get(group, 0)
            if running >= RUNNING_A_GROUP_MAX:
                continue
            users = self._queued.pop(group)
            user = next(iter(users))
            queued = users.pop(user)
            start = queued.popleft()
            if queued:
                users[user] = queued
            if users:
                self._queued[group] = users
                turns.append(group)
            self._running[group] = running + 1
            self._running_total += 1
            count -= 1
            start()

    def finished(self, group: int) -> None:
        """Records that a running check of ``group`` has finished, so that another check may start."""
        self._running[group] -= 1
        self._running_total -= 1
