"""Greetings: groups at rest make their leader known to a node that has returned.

After a restart a node knows the leader of none of its groups. If thousands of them woke together, heartbeats
would arrive faster than that node can answer them. So the groups take turns.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import islice
from typing import Final

from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.shards.engine.throttle import Turns
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.group.groups import Groups


class Greetings:
    """The groups at rest that are led here and have to greet a node."""

    def __init__(self, groups: Groups, wake: Callable[[int, GroupDriver], None]) -> None:
        self._groups: Final = groups
        self._wake: Final = wake
        self._waiting: Final[dict[tuple[GroupId, NodeId], None]] = {}
        self._turns: Final = Turns()

    @property
    def is_idle(self) -> bool:
        """Whether nothing is left to do."""
        return not self._waiting and not self._turns.running

    def add(self, group: GroupId, node: NodeId) -> None:
        """Lets the group greet the node soon."""
        self._waiting[group, node] = None

    def closed(self, group: GroupId) -> None:
        """The group has no replica here any more."""
        self._turns.running.pop(group, None)

    def round(self, now_ms: int) -> None:
        """Sends the next greetings if others were answered."""
        free = self._turns.free(now_ms)
        for group, node in list(islice(self._waiting, free)):
            del self._waiting[group, node]
            driver = self._groups.all.get(group)
            if driver is not None and driver.leads:
                self._wake(now_ms, driver)
                driver.leadership.greet(node)
                self._groups.touch(driver)
                self._turns.begin(now_ms, driver, node)
