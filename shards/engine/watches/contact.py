"""Finds the replicas that serve watches although they are cut off from their groups.

Knowing a leader proves nothing. A follower may get heartbeats but no entries, because the leader does not
hear it. A quiesced follower may trust a previous leader, because it does not hear the new one. So a replica
must show one of three signs of contact in time:

- It has applied an entry.
- It is quiesced, and its node hears all nodes of the group. Any leader's next message would wake it.
- The leader has confirmed its commit index with a majority, and the replica has applied that index.

A replica asks for the third sign only if it lacks the others. So idle groups of a healthy cluster stay quiet.
"""

from __future__ import annotations

from collections.abc import Container, Iterable
from typing import Final

from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.group.groups import Groups
from quorate.shards.replica.messages.outbox import Outbox

ASK_TIMEOUTS: Final = 2
"""After this many election timeouts without a sign of contact, a replica asks its leader for one."""
CUT_OFF_TIMEOUTS: Final = 6
"""After this many election timeouts without a sign of contact, a replica counts as cut off. An ordinary
election ends sooner."""


class _Signs:
    """The last signs of contact of one replica."""

    __slots__ = ("applied", "proven_ms", "timeouts")

    def __init__(self) -> None:
        self.applied = -1
        self.proven_ms: int | None = None
        self.timeouts = 0
        """The election timeouts that have passed since the last sign."""


class Contact:
    """Tracks whether the watched replicas of a node are in contact with their groups."""

    def __init__(self, groups: Groups, outbox: Outbox, present: Container[NodeId]) -> None:
        """``present`` is the set of this node and the peers that are up. The caller keeps it up to date."""
        self._groups: Final = groups
        self._outbox: Final = outbox
        self._present: Final = present
        self._signs: dict[GroupId, _Signs] = {}
        self._ticks = 0

    def is_cut_off(self, driver: GroupDriver) -> bool:
        """Whether the replica must refuse a new watch."""
        signs = self._signs.get(driver.group)
        if signs is not None and signs.timeouts >= CUT_OFF_TIMEOUTS and not self._take_sign(driver, signs):
            return True
        if driver.replica.has_leader:
            return False
        # Nothing is known about a replica without watches. Its node may see that no election can succeed.
        voters, nodes = driver.replica.membership.incoming, driver.leadership.nodes
        return 2 * sum(voter in nodes and nodes[voter] in self._present for voter in voters) <= len(voters)

    def tick(self, now_ms: int, ticks: int, election_ticks: int, watched: Iterable[GroupId]) -> list[GroupId]:
        """Advances the time by ``ticks``. Once in each election timeout, checks the ``watched`` groups and
        returns those that are cut off. Such a group is checked until it has contact again, also without
        watches."""
        self._ticks += ticks
        if self._ticks < election_ticks:
            return []
        self._ticks = 0
        checked = {group: signs for group, signs in self._signs.items() if signs.timeouts >= ASK_TIMEOUTS}
        for group in watched:
            checked[group] = self._signs.get(group) or _Signs()
        self._signs = {group: signs for group, signs in checked.items() if group in self._groups.all}
        for group, signs in self._signs.items():
            driver = self._groups.all[group]
            if not self._take_sign(driver, signs):
                signs.timeouts += 1
                if signs.timeouts >= ASK_TIMEOUTS and driver.replica.has_leader and not driver.is_sidelined:
                    driver.reads.ask_for_proof(now_ms, self._outbox)
                    self._groups.touch(driver)
        return [group for group, signs in self._signs.items() if signs.timeouts >= CUT_OFF_TIMEOUTS]

    def _take_sign(self, driver: GroupDriver, signs: _Signs) -> bool:
        """Records and returns whether the replica has shown a sign of contact since the last call."""
        applied = driver.applying.applied
        proven_ms = driver.reads.follower.find_proven_ms(applied)
        if (
            applied == signs.applied
            and proven_ms == signs.proven_ms
            and not (
                all(node in self._present for node in driver.leadership.nodes.values())
                and driver.may_quiesce(self._present)
            )
        ):
            return False
        signs.applied, signs.proven_ms, signs.timeouts = applied, proven_ms, 0
        return True
