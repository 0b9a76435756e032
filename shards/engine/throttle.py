"""Limits how many groups hold an election, or announce their leader to a returning node, at the same time.

A group needs a ticket to start. At the limit, it must wait until another group returns its ticket. The limit
doubles while groups finish quickly, and halves when they do not. So rounds stay short even on slow nodes,
which must exchange heartbeats between rounds.
"""

from __future__ import annotations

from typing import Final

from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.shards.replica.group.group_driver import GroupDriver

INITIAL_LIMIT: Final = 16
LIMIT_MIN: Final = 16
LIMIT_MAX: Final = 256
"""The upper bound of the adaptive limit on concurrent elections or leader announcements."""
SLOW_MS: Final = 300
"""If a group's election or leader announcement takes longer than this, the limit halves. An election takes
about eight engine rounds, so this threshold keeps each round far shorter than the election timeout."""
LINGER_MS: Final = 500
"""A group stops counting toward the limit when it quiesces, or this long after its election or leader
announcement has completed."""


class Ticket:
    """A group's permit to hold an election, or to announce its leader to a node."""

    __slots__ = ("began_ms", "completed_ms", "driver", "node")

    def __init__(self, driver: GroupDriver, node: NodeId | None, began_ms: int) -> None:
        self.driver: Final = driver
        self.node: Final = node
        """The node to which the group has announced its leader, and whose reply it awaits; None for an
        election."""
        self.began_ms: Final = began_ms
        self.completed_ms = 0
        """When the election or leader announcement completed; 0 until then."""

    def is_complete(self) -> bool:
        """Whether the group's election or leader announcement is complete. An election is complete once the
        new leader has applied its predecessors' entries. An announcement is complete once the addressed node
        has replied."""
        driver = self.driver
        if self.node is not None:
            return driver.leadership.is_caught_up(self.node)
        return driver.has_applied_inherited


class Throttle:
    """Limits how many groups hold an election or announce their leader at once, and adapts the limit to how
    quickly they finish."""

    __slots__ = ("_changed_ms", "_limit", "running")

    def __init__(self) -> None:
        self.running: Final[dict[GroupId, Ticket]] = {}
        self._limit = INITIAL_LIMIT
        self._changed_ms = 0
        """When ``_limit`` was last changed."""

    def begin(self, now_ms: int, driver: GroupDriver, node: NodeId | None = None) -> None:
        """Counts a group toward the concurrency limit, because it starts an election or announces its leader
        to ``node``."""
        self.running[driver.group] = Ticket(driver, node, now_ms)

    def release_finished(self, now_ms: int) -> int:
        """Stops counting the elections or leader announcements that are over, and returns how many more may
        start now."""
        is_full = len(self.running) >= self._limit
        for ticket in list(self.running.values()):
            if self._is_over(now_ms, ticket, is_full=is_full):
                del self.running[ticket.driver.group]
        return max(0, self._limit - len(self.running))

    def _is_over(self, now_ms: int, ticket: Ticket, *, is_full: bool) -> bool:
        driver = ticket.driver
        if not driver.leads:
            return driver.replica.leader != 0 or ticket.node is not None
        if not ticket.completed_ms and ticket.is_complete():
            ticket.completed_ms = now_ms
            self._adjust_limit(now_ms, ticket, is_full=is_full)
        if ticket.node is not None and now_ms >= ticket.began_ms + LINGER_MS:
            return True  # The node may be down again, or may need a snapshot.
        return driver.is_quiesced or (ticket.completed_ms > 0 and now_ms >= ticket.completed_ms + LINGER_MS)

    def _adjust_limit(self, now_ms: int, ticket: Ticket, *, is_full: bool) -> None:
        """Halves the concurrency limit if the election or leader announcement of ``ticket`` was slow. Doubles
        it if that work was quick and the limit was reached (``is_full``). Ignores work that began before the
        limit last changed."""
        if ticket.began_ms < self._changed_ms:
            return
        if now_ms - ticket.began_ms > SLOW_MS:
            self._limit = max(self._limit // 2, LIMIT_MIN)
        elif is_full:
            self._limit = min(self._limit * 2, LIMIT_MAX)
        else:
            return
        self._changed_ms = now_ms
