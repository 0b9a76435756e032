"""Turns: if thousands of groups need something from other nodes, some have their turn at a time.

The next group has its turn when another one is done. The time that this takes decides how many have it
together. So rounds stay short even on slow nodes, which must hear one another between them.
"""

from __future__ import annotations

from typing import Final

from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.shards.replica.group.group_driver import GroupDriver

TOGETHER_AT_FIRST: Final = 16
TOGETHER_MIN: Final = 16
TOGETHER_MAX: Final = 256
"""Groups that have their turn together, at most."""
SLOW_MS: Final = 300
"""If a group needs longer, fewer have their turn together. An election takes about eight rounds, so these
stay far below the time in which a node must be heard."""
REST_MS: Final = 500
"""A turn ends when the group rests, or so long after the group got what it needs."""


class Turn:
    """One group's turn."""

    __slots__ = ("began_ms", "driver", "node", "served_ms")

    def __init__(self, driver: GroupDriver, node: NodeId | None, began_ms: int) -> None:
        self.driver: Final = driver
        self.node: Final = node
        """The node that must answer; None: the group needs a leader."""
        self.began_ms: Final = began_ms
        self.served_ms = 0
        """When the group had what it needs."""

    def is_served(self) -> bool:
        """Whether the group has what it needs."""
        driver = self.driver
        if self.node is not None:
            return driver.leadership.has_answered(self.node)
        return driver.applied_inherited


class Turns:
    """The groups that have their turn."""

    __slots__ = ("_changed_ms", "_together", "running")

    def __init__(self) -> None:
        self.running: Final[dict[GroupId, Turn]] = {}
        self._together = TOGETHER_AT_FIRST
        self._changed_ms = 0
        """When ``_together`` was last changed."""

    def begin(self, now_ms: int, driver: GroupDriver, node: NodeId | None = None) -> None:
        """The group has its turn."""
        self.running[driver.group] = Turn(driver, node, now_ms)

    def free(self, now_ms: int) -> int:
        """Ends the turns that are over. Returns how many other groups may have theirs."""
        is_full = len(self.running) >= self._together
        for turn in list(self.running.values()):
            if self._is_over(now_ms, turn, is_full=is_full):
                del self.running[turn.driver.group]
        return max(0, self._together - len(self.running))

    def _is_over(self, now_ms: int, turn: Turn, *, is_full: bool) -> bool:
        driver = turn.driver
        if not driver.leads:
            return driver.replica.leader != 0 or turn.node is not None
        if not turn.served_ms and turn.is_served():
            turn.served_ms = now_ms
            self._pace(now_ms, turn, is_full=is_full)
        if turn.node is not None and now_ms >= turn.began_ms + REST_MS:
            return True  # The node may be gone again, or needs a snapshot.
        return driver.is_resting or (turn.served_ms > 0 and now_ms >= turn.served_ms + REST_MS)

    def _pace(self, now_ms: int, turn: Turn, *, is_full: bool) -> None:
        """Takes the time that a group needed. Turns that began before the last change tell nothing new."""
        if turn.began_ms < self._changed_ms:
            return
        if now_ms - turn.began_ms > SLOW_MS:
            self._together = max(self._together // 2, TOGETHER_MIN)
        elif is_full:
            self._together = min(self._together * 2, TOGETHER_MAX)
        else:
            return
        self._changed_ms = now_ms
