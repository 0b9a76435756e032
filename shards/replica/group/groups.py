"""Tracks the groups that have a replica on this node, and which of those groups have work to do.

Code that iterates over groups in each round uses ``awake``, since thousands of groups may be quiesced.
"""

from __future__ import annotations

from typing import Final

from quorate.primitives.wire.ids import GroupId
from quorate.shards.replica.group.group_driver import GroupDriver


class Groups:
    """The replicas on a node, by group."""

    __slots__ = ("active", "all", "awake")

    def __init__(self) -> None:
        self.all: Final[dict[GroupId, GroupDriver]] = {}
        self.awake: Final[dict[GroupId, GroupDriver]] = {}
        """The groups that get ticks. The others are quiesced until an event concerns them."""
        self.active: dict[GroupId, GroupDriver] = {}
        """The groups that have work to do. A group that is added after its turn in this round is handled in
        the next round."""

    def touch(self, driver: GroupDriver) -> None:
        """Marks a group as having work, so that the engine processes it in this round or, if its turn has
        passed, in the next round. Does nothing if ``driver`` is no longer the group's current driver."""
        if self.all.get(driver.group) is driver:
            self.active[driver.group] = driver
