"""Throttles elections. After a start, or when a node is lost, thousands of groups need a leader at once.

If all of them stood for election together, an engine round would take longer than the election timeout. Most
new leaders would time out again, and the elections would never end. So a node runs a limited number of
elections at once, and starts another when one ends. It lowers that limit if elections take long. The other
groups get no ticks and cost nothing, but their replicas still vote. The work for each group thus stays the
same, however many groups there are and however slow the nodes are.

In each group, one node campaigns: the first node in the group's placement that is up. A node whose log is
ahead of this candidate's campaigns as well. If no group gets a leader for some time, all nodes campaign. If
only a few groups lack a leader, they are not throttled, and have the usual timeouts.

A drained node is the last choice as a candidate. It also waits for one more election timeout before it
campaigns.
"""

from __future__ import annotations

from itertools import islice
from typing import Final

from quorate.primitives.wire.ids import SYSTEM_GROUP, GroupId, NodeId
from quorate.shards.engine.context import NodeContext
from quorate.shards.engine.throttle import Throttle
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.system.drains import drained_nodes
from quorate.shards.replica.system.state import ClusterState

UNTHROTTLED_MAX: Final = 16
"""Elections are throttled only if more than this many groups lack a leader."""
CHECK_TIMEOUTS: Final = 4
"""If no group gets a leader within this many election timeouts, the running elections are moved to the end of
the queue, so that waiting groups get a turn."""
PREFERRED_MS: Final = 1500
"""How long the first replica of a new group tries to become its leader. It asks for pre-votes like any
candidate, so it cannot depose an existing leader."""


class Elections:
    """Queues this node's leaderless groups and limits how many hold an election at once, so that mass
    elections do not overload the node."""

    def __init__(self, context: NodeContext, up_nodes: set[NodeId]) -> None:
        """``up_nodes`` is the set of this node and the peers that are up. The caller keeps it up to date."""
        self._node: Final = context.node
        self._groups: Final = context.groups
        self._election_ticks = context.settings.raft.election_ticks
        self._up_nodes: Final = up_nodes
        self._own_queue: dict[GroupId, GroupDriver] = {}
        """The waiting groups in which this node will campaign."""
        self._others_queue: dict[GroupId, GroupDriver] = {}
        """The waiting groups in which another node is expected to campaign."""
        self._throttle: Final = Throttle()
        """Tracks and limits the elections in which this node is campaigning now."""
        self._campaigns_for_others = False
        """Whether this node also campaigns in the groups of ``_others_queue``, because elections have
        stalled."""
        self._are_queues_current = True
        """Whether the split of groups into ``_own_queue`` and ``_others_queue`` reflects which nodes are up
        now."""
        self._quiet_ticks = self._election_ticks
        """The ticks that remain of a delay after startup. During that delay, this node does not campaign in
        groups that it loaded from its store, so that existing leaders can announce themselves."""
        self._ticks = 0
        self._leaderless_count = 0
        """The number of groups without a leader at the last progress check."""
        self._drained: dict[NodeId, str] = {}

    @property
    def is_idle(self) -> bool:
        """Whether no throttled election is running or queued."""
        return not (self._throttle.running or self._own_queue or self._others_queue)

    @property
    def has_queued(self) -> bool:
        """Whether any group without a leader is queued for an election. Only a limited number of elections
        run at once."""
        return bool(self._own_queue or self._others_queue)

    def set_election_timeout(self, election_ticks: int) -> None:
        """Sets a new election timeout."""
        self._election_ticks = election_ticks
        if self._quiet_ticks:
            self._quiet_ticks = election_ticks

    def on_nodes_changed(self) -> None:
        """Makes the next tick choose each group's candidate again, because nodes or placements have
        changed."""
        self._are_queues_current = False

    def on_state_changed(self, state: ClusterState | None) -> None:
        """Handles a new cluster state, which may change which node should campaign in each group. While this
        node is drained (marked as a node that should not lead), its replicas delay their campaigns, so that
        other nodes win."""
        self.on_nodes_changed()
        was_drained, self._drained = self._node in self._drained, drained_nodes(state)
        if was_drained != (self._node in self._drained):
            for driver in self._groups.all.values():
                driver.replica.defer_campaigns(not was_drained)

    def on_replica_opened(self, driver: GroupDriver) -> None:
        """Makes a newly opened replica delay its election campaigns if this node is drained, that is, marked
        as a node that should not lead."""
        driver.replica.defer_campaigns(self._node in self._drained)

    def add(self, driver: GroupDriver) -> None:
        """Queues an election for a quiesced group whose leader's node has stopped sending. The group is not
        woken yet, since that node may just be slow."""
        self._enqueue(driver)

    def discard_group(self, group: GroupId) -> None:
        """Removes a group from the election queues, because its replica here is gone or its leader is
        back."""
        self._own_queue.pop(group, None)
        self._others_queue.pop(group, None)
        self._throttle.running.pop(group, None)

    def tick(self, now_ms: int, ticks: int) -> None:
        """If many groups lack a leader, queues them, so that only a limited number hold an election at once.
        ``ticks`` is the number of ticks that have passed. Call it before groups quiesce and before they are
        ticked, since queued groups get no ticks."""
        if self._quiet_ticks:
            self._quiet_ticks = max(0, self._quiet_ticks - ticks)
            self._are_queues_current = self._are_queues_current and self._quiet_ticks > 0
        running = self._throttle.running
        mine, others = self._own_queue, self._others_queue
        leaderless: list[GroupDriver] = []
        # Only an awake group can have gained or lost a leader.
        for group, driver in self._groups.awake.items():
            if driver.replica.has_leader or driver.is_sidelined:
                if mine or others:
                    mine.pop(group, None)
                    others.pop(group, None)
            elif group not in running and group != SYSTEM_GROUP and driver.is_idle(now_ms):
                leaderless.append(driver)
        if len(leaderless) <= UNTHROTTLED_MAX and self.is_idle:
            self._leaderless_count = 0
            return
        for driver in leaderless:
            del self._groups.awake[driver.group]
            driver.quiesce(now_ms)
            self._enqueue(driver)
        if not self._are_queues_current:
            self._requeue_all()
        self._ticks += ticks
        if self._ticks >= CHECK_TIMEOUTS * self._election_ticks:
            self._check_progress()
        if len(self._own_queue) + len(self._others_queue) + len(running) <= UNTHROTTLED_MAX:
            for driver in (*self._own_queue.values(), *self._others_queue.values()):
                self._groups.touch(driver)  # Wakes the group, so that it gets ticks again.
            self._own_queue, self._others_queue = {}, {}
            running.clear()

    def _enqueue(self, driver: GroupDriver) -> None:
        """Queues a leaderless group for an election: in ``_own_queue`` if this node should be the candidate,
        and otherwise in ``_others_queue``. A replica that does not vote is not queued: it just waits for a
        leader's message."""
        if driver.replica.is_voter:
            mine, others = self._own_queue, self._others_queue
            if not self._should_campaign(driver):
                mine, others = others, mine
            mine[driver.group] = driver
            others.pop(driver.group, None)

    def _requeue_all(self) -> None:
        waiting = (*self._own_queue.values(), *self._others_queue.values())
        self._own_queue, self._others_queue = {}, {}
        for driver in waiting:
            self._enqueue(driver)
        self._are_queues_current = True
        self._campaigns_for_others = False
        self._ticks = self._leaderless_count = 0

    def _should_campaign(self, driver: GroupDriver) -> bool:
        """Whether this node should campaign in the group's election."""
        if driver.replica.is_ahead:
            return True
        if self._quiet_ticks and not driver.preferred_until_ms:
            return False
        voters = driver.replica.membership.incoming
        nodes = [node for member, node in driver.leadership.nodes.items() if member in voters]
        candidates = [node for node in nodes if node in self._up_nodes]
        candidates = [node for node in candidates if node not in self._drained] or candidates
        if not candidates or candidates[0] == nodes[0]:
            return self._node in nodes[:1]
        # The first voter is down or drained, so spread its groups over the other candidates.
        return candidates[driver.group // len(nodes) % len(candidates)] == self._node

    def _check_progress(self) -> None:
        """Checks whether the number of leaderless groups has dropped since the last check. If not, moves the
        stalled elections to the end of the queue. This node then also campaigns in groups where another node
        should have been the candidate."""
        stuck = [
            ticket.driver
            for ticket in self._throttle.running.values()
            if not ticket.driver.replica.has_leader
        ]
        leaderless_count = len(self._own_queue) + len(self._others_queue) + len(stuck)
        if self._leaderless_count and leaderless_count >= self._leaderless_count:
            self._campaigns_for_others = True
            for driver in stuck:
                del self._throttle.running[driver.group]
                self._own_queue[driver.group] = driver
        self._leaderless_count = leaderless_count
        self._ticks = 0

    def round(self, now_ms: int) -> None:
        """Starts as many queued elections as the throttle allows."""
        capacity = self._throttle.release_finished(now_ms)
        queue = self._others_queue if self._campaigns_for_others and not self._own_queue else self._own_queue
        for group in list(islice(queue, capacity)):
            driver = queue.pop(group)
            if self._groups.all.get(group) is driver and not (
                driver.replica.has_leader or driver.is_sidelined
            ):
                self._throttle.begin(now_ms, driver)
                driver.replica.campaign(repeats=False)
                self._groups.touch(driver)
