"""In NOPaxos groups, keeps the role of sequencer away from nodes that are unfit to lead.

Every write passes through its group's sequencer, so a slow sequencer does as much harm as a slow leader.
``leader_balancer.py`` decides which nodes are *unfit* to lead. Each replica is told which members of its
group are on unfit nodes, since any voter may begin the next view. That voter then chooses the view's
sequencer among the other members.

A leader whose sequencer becomes unfit begins a new view. One view is enough, because a leader that finds no
fit follower is its own sequencer. The role does not move back when the node is fit again.
"""

from __future__ import annotations

from collections.abc import Container
from typing import Final

from quorate.primitives.wire.ids import NodeId
from quorate.raftgroup.quorum import Vote, joint_vote
from quorate.shards.engine.context import NodeContext
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.interfaces.surroundings import Shortage


class Sequencers:
    """Tells this node's replicas which members must not become NOPaxos sequencers. In the groups that this
    node leads, it also replaces sequencers that are on nodes unfit to lead."""

    def __init__(self, context: NodeContext) -> None:
        self._node: Final = context.node
        self._groups: Final = context.groups
        self._working_peers: Final = context.working_peers
        self._disk: Final = context.disk
        self._unfit_nodes: frozenset[NodeId] = frozenset()

    def avoid(self, unfit: frozenset[NodeId]) -> None:
        """Prevents the nodes in ``unfit`` from becoming sequencers. Call it regularly, since groups get new
        members."""
        if unfit or self._unfit_nodes:
            self._unfit_nodes = unfit
            for driver in self._groups.all.values():
                self.update_replica(driver)

    def update_replica(self, driver: GroupDriver) -> None:
        """Tells a replica which members of its group must not become the sequencer, because their nodes are
        unfit to lead."""
        members = [member for member, node in driver.leadership.nodes.items() if node in self._unfit_nodes]
        driver.replica.avoid_sequencers(frozenset(members))

    def replace(self, count: int, exempt_nodes: Container[NodeId]) -> None:
        """Replaces the sequencer in up to ``count`` groups that this node leads, by beginning a new view. A
        sequencer is replaced if it is on another node, and that node is unfit to lead. Sequencers on the
        nodes in ``exempt_nodes`` keep their role."""
        if not self._unfit_nodes:
            return
        for driver in self._groups.all.values():
            node = driver.leadership.sequencer_node
            if node is None or node == self._node or node not in self._unfit_nodes or node in exempt_nodes:
                continue
            if count and self._may_change_view(driver):
                driver.replica.replace_sequencer()
                self._groups.touch(driver)
                count -= 1

    def leave(self) -> None:
        """Asks the groups' leaders to choose another sequencer than this node, because this node is about to
        stop."""
        for driver in self._groups.all.values():
            if not driver.leads and not driver.is_sidelined:
                driver.replica.give_up_sequencing()
                self._groups.touch(driver)

    def _may_change_view(self, driver: GroupDriver) -> bool:
        """Whether a group that this node leads can begin a new view now. A new view serves nothing, not even
        reads, until the leader and a majority have logged its first entry. So these replicas must be able to
        write to their logs. A view change is also put off while requests wait for a slot move, because it
        would delay them further."""
        replica, leadership = driver.replica, driver.leadership
        if replica.is_handing_over or driver.intake.held.slots or self._disk.shortage == Shortage.SEVERE:
            return False
        can_log = {
            member: node in self._working_peers
            and self._disk.peer_shortages.get(node) != Shortage.SEVERE
            and leadership.is_caught_up(node)
            for member, node in leadership.nodes.items()
        }
        can_log[replica.id] = True
        return joint_vote(replica.membership, can_log) == Vote.WON
