"""Paces the checks of ``holds.py``, so that no user or silent group can stall the checks of others."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final

RUNNING_MAX: Final = 1024
RUNNING_PER_GROUP_MAX: Final = 32
"""The limits on the checks that a node runs at the same time. ``RUNNING_MAX`` is the total, and
``RUNNING_PER_GROUP_MAX`` is the limit for one group."""

Start = Callable[[], object]
"""A function that starts one check."""


class CheckQueue:
    """A queue of the permission checks that wait to start. Groups are served round-robin, and so are the
    users within each group."""

    def __init__(self) -> None:
        self._queued: Final[dict[int, dict[str, deque[Start]]]] = {}
        """The waiting checks, by group and then by user. In both dicts, the first key has the next turn."""
        self._running: Final[dict[int, int]] = {}
        """The number of running checks, by group."""
        self._running_total = 0

    def add(self, group: int, user: str, start: Start, *, is_urgent: bool) -> None:
        """Queues a check. An urgent check goes before the user's other checks for that group."""
        user_queue = self._queued.setdefault(group, {}).setdefault(user, deque())
        if is_urgent:
            user_queue.appendleft(start)
        else:
            user_queue.append(start)

    def start(self, count: int) -> None:
        """Starts up to ``count`` checks. Each must call :meth:`on_finished` once, even if it fails."""
        group_turns = deque(self._queued)
        while group_turns and count and self._running_total < RUNNING_MAX:
            group = group_turns.popleft()
            running_count = self._running.get(group, 0)
            if running_count >= RUNNING_PER_GROUP_MAX:
                continue
            users = self._queued.pop(group)
            user = next(iter(users))
            user_queue = users.pop(user)
            start = user_queue.popleft()
            if user_queue:
                users[user] = user_queue
            if users:
                self._queued[group] = users
                group_turns.append(group)
            self._running[group] = running_count + 1
            self._running_total += 1
            count -= 1
            start()

    def on_finished(self, group: int) -> None:
        """Records that a running check of ``group`` has finished, so that another check may start."""
        self._running[group] -= 1
        self._running_total -= 1
