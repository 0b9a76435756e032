"""Moves leaderships between nodes: back to their preferred nodes after failures, and away before a planned
stop.

Each group prefers the first voter of its placement, which spreads leaders evenly. If another node leads, it
hands the group over once the preferred node has been up for some seconds and has a nearly up-to-date replica.
A node hands over one group a second, or a 64th of its groups if that is more. It hands no group to a node
that is receiving a snapshot. If a group's leadership keeps coming back, the wait before each new transfer
grows. A new leader keeps the group for two intervals, so that an administrator who has moved the leadership
sees it arrive.

While the balancer is paused, leaderships stay where they are, except in the following cases.

A node that is being removed is never the preferred node. It hands over several groups a second, to any other
voter. A node whose disk is full does the same. A node with a cut link hands over to better connected nodes. A
drained node hands over to nodes that would not pass the group on. Other nodes choose a drained node last as a
target. A node that the balancer has drained, unlike one that an administrator has drained, hands nothing over
during a pause. With NOPaxos, all these nodes also lose the role of sequencer (``sequencers.py``).

Before a planned stop, ``Driver.hand_over`` (``shards/node/driver.py``) calls :meth:`LeaderBalancer.leave`,
and waits until no group is left to hand over, at most for ``HAND_OVER_S``. Rounds continue meanwhile. Peers
are not told of the stop, so their balancers would return the groups to this node if it kept running.
"""

from __future__ import annotations

from collections.abc import Callable, Container
from typing import Final

from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.shards.engine.context import NodeContext
from quorate.shards.engine.jobs.sequencers import Sequencers
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.system.drains import MANUAL, SLOW, drained_nodes
from quorate.shards.replica.system.orderings import NOPAXOS, ordering_of
from quorate.shards.replica.system.state import NodeState, ReplicaRole, Setting

_BACKOFF_MS: Final = 10_000
_BACKOFF_DOUBLINGS_MAX: Final = 5
"""The backoff between a group's leadership transfers doubles with each transfer, up to this many times."""
_BACKOFF_RESET_MS: Final = 600_000
_CUT_REPORT_VALID_MS: Final = 15_000
"""How long a peer's report of a cut link stays valid. The peer repeats the report within this time, unless it
has over a hundred peers."""
_NEW_LEADER_GRACE_PASSES: Final = 2
GROUPS_DIVISOR: Final = 64
"""Limits the rate of leadership transfers. In one interval, a node hands over at most its number of groups
divided by this value. The limit is never below one group."""
_FULL_SCAN_EVERY_PASSES: Final = 10
LEAVING_TRANSFERS: Final = 16
"""The lowest per-interval limit on leadership transfers for a node that must give up all its leaderships. A
node with very many groups gets a higher limit."""


class LeaderBalancer:
    """Hands the groups that this node leads to other nodes: to each group's preferred leader, or to any
    suitable voter if this node is stopping or should not lead."""

    def __init__(self, context: NodeContext, *, sends_snapshot_to: Callable[[NodeId], bool]) -> None:
        self._node: Final = context.node
        self._cluster: Final = context.cluster
        self._groups: Final = context.groups
        self._working_peers: Final = context.working_peers
        self._sends_snapshot_to: Final = sends_snapshot_to
        self._settings: Final = context.settings
        self._disk: Final = context.disk
        self._sequencers: Final = Sequencers(context)
        self._is_stopping = False
        self._now_ms = self._next_balance_ms = 0
        self._pass_number = 0
        self._misplaced_leaderships: dict[GroupId, tuple[int, int]] = {}
        """The groups that this node leads although another node is probably their preferred leader. The value
        is the group's term, and the number of the balancing pass that first noticed the group in that
        term."""
        self._up_since: dict[NodeId, tuple[bytes, int]] = {}
        """The boot id of each peer, and since when it has been up."""
        self._transfers: dict[GroupId, tuple[int, int]] = {}
        """For each group: the time at which this node last handed it over, and the number of its recent
        handovers."""
        self.better_connected: frozenset[NodeId] = frozenset()
        """The peers that are better connected than this node. Such a peer reaches every node that this node
        reaches, plus at least one more. This node hands its leaderships to these peers."""
        self._cut_until_ms: Final[dict[NodeId, int]] = {}
        self._drained: dict[NodeId, str] = {}
        self._drain_attempts: Final[dict[GroupId, tuple[int, int, int]]] = {}
        """For each group that this node is handing over because it is drained: the term, the number of
        transfers attempted in that term, and the time of the next attempt."""

    def note_cut(self, now_ms: int, node: NodeId) -> None:
        """Records that the peer ``node`` cannot reach some other node. For ``_CUT_REPORT_VALID_MS``, this
        node does not return leaderships to the peer, even where it is the preferred leader."""
        self._cut_until_ms[node] = now_ms + _CUT_REPORT_VALID_MS

    def on_replica_opened(self, driver: GroupDriver) -> None:
        """Tells a newly opened replica which members should not become its sequencer."""
        self._sequencers.update_replica(driver)

    def on_state_changed(self) -> None:
        """Handles a new cluster state, which may drain or remove nodes."""
        self._drained = drained_nodes(self._cluster.state)
        self._avoid_sequencers()

    def leave(self) -> None:
        """Prepares to stop: from now on the node hands over all its leaderships at once."""
        self._is_stopping = True
        if self._has_sequencers:
            self._avoid_sequencers()
            self._sequencers.leave()
        self._transfer_all()

    @property
    def is_stopping(self) -> bool:
        """Whether this node is preparing to stop."""
        return self._is_stopping

    @property
    def is_leaving(self) -> bool:
        """Whether this node is preparing to stop, and still leads a group that another node could lead."""
        return self._is_stopping and self.has_successors

    @property
    def has_successors(self) -> bool:
        """Whether this node leads a group that another node could lead."""
        return any(driver.leads and self._list_successors(driver) for driver in self._groups.all.values())

    def tick(self, now_ms: int) -> None:
        """Hands some leaderships to other nodes if this node should not lead, for example because it is
        stopping or its disk is full. Otherwise it periodically returns groups to their preferred leaders."""
        self._now_ms = now_ms
        if self._is_stopping:
            self._transfer_all()
        elif now_ms >= self._next_balance_ms:
            self._next_balance_ms = now_ms + self._settings.balance_interval_ms
            self._track_peer_uptimes(now_ms)
            self._avoid_sequencers()
            if self._is_being_removed:
                self._transfer_some(self._working_peers)
            elif self._disk.shortage:
                self._transfer_on_full_disk(now_ms)
            elif self.better_connected:
                self._transfer_some(self.better_connected)
            elif self._node in self._drained:
                if self._drained[self._node] == MANUAL or not self._is_paused:
                    self._drain(now_ms)
            elif not self._is_paused:
                self._transfer_to_preferred(now_ms)
            exempt_nodes = [
                node for node, reason in self._drained.items() if reason == SLOW and self._is_paused
            ]
            self._sequencers.replace(LEAVING_TRANSFERS, exempt_nodes)

    @property
    def _has_sequencers(self) -> bool:
        cluster = self._cluster.state
        return cluster is not None and ordering_of(cluster) == NOPAXOS

    def _avoid_sequencers(self) -> None:
        """Prevents unfit nodes from becoming NOPaxos sequencers. A node is unfit if it should not lead, for
        example because it is drained or its disk is full."""
        cluster = self._cluster.state
        if cluster is not None and self._has_sequencers:
            unfit_nodes = [
                node for node in cluster.members if not self._would_keep_leadership(self._now_ms, node)
            ]
            if self._is_stopping or self._disk.shortage or self.better_connected:
                unfit_nodes.append(self._node)
            self._sequencers.avoid(frozenset(unfit_nodes))

    @property
    def _is_paused(self) -> bool:
        """Whether an administrator wants leaderships to stay where they are."""
        cluster = self._cluster.state
        return cluster is not None and bool(cluster.settings.get(Setting.PAUSED))

    @property
    def _is_being_removed(self) -> bool:
        """Whether the cluster wants this node to leave."""
        return not self._may_lead(self._node)

    def _may_lead(self, node: NodeId) -> bool:
        cluster = self._cluster.state
        member = None if cluster is None else cluster.members.get(node)
        return member is None or member.state not in (NodeState.LEAVING, NodeState.LOST)

    def _find_preferred_leader(self, group: GroupId) -> NodeId | None:
        """Returns the node that should lead the group: the first voter in its placement that is not being
        removed, lost, or drained (marked as a node that should not lead). Returns None if there is no such
        voter."""
        cluster = self._cluster.state
        for replica in () if cluster is None else cluster.placements.get(group, ()):
            if (
                replica.role == ReplicaRole.VOTER
                and self._may_lead(replica.node)
                and replica.node not in self._drained
            ):
                return replica.node
        return None

    def _track_peer_uptimes(self, now_ms: int) -> None:
        shard_map = self._cluster.shard_map
        up_since: dict[NodeId, tuple[bytes, int]] = {}
        for node in () if shard_map is None else shard_map.nodes:
            boot_id = self._working_peers.get(node)
            if boot_id is not None:
                previous = self._up_since.get(node)
                up_since[node] = (
                    previous if previous is not None and previous[0] == boot_id else (boot_id, now_ms)
                )
        self._up_since = up_since

    def _find_misplaced_leaderships(self) -> None:
        """Finds the groups that this node leads although their preferred leader is another node. It checks
        quiesced groups only now and then, since leaders change only in groups that are awake."""
        groups = self._groups.awake if self._pass_number % _FULL_SCAN_EVERY_PASSES else self._groups.all
        self._pass_number += 1
        for group, driver in groups.items():
            if driver.leads and self._find_preferred_leader(group) not in (None, self._node):
                entry, term = self._misplaced_leaderships.get(group), int(driver.replica.term)
                if entry is None or entry[0] != term:
                    self._misplaced_leaderships[group] = (term, self._pass_number)

    def _transfer_to_preferred(self, now_ms: int) -> None:
        """Hands a limited number of the groups that this node leads to their preferred leaders. The preferred
        node must have been up for a while and have disk space, and its replica must be nearly up to date."""
        transfers_left = max(1, len(self._groups.all) // GROUPS_DIVISOR)
        settled_ms = now_ms - self._settings.balance_up_ms
        self._find_misplaced_leaderships()
        for group in list(self._misplaced_leaderships):
            driver = self._groups.all.get(group)
            preferred = None if driver is None or not driver.leads else self._find_preferred_leader(group)
            if driver is None or preferred is None or preferred == self._node:
                del self._misplaced_leaderships[group]
                continue
            is_new = self._pass_number < self._misplaced_leaderships[group][1] + _NEW_LEADER_GRACE_PASSES
            if is_new or now_ms < self._backoff_until_ms(group) or preferred in self._disk.peer_shortages:
                continue
            if now_ms < self._cut_until_ms.get(preferred, 0) or preferred not in self._up_since:
                continue
            _, up_since_ms = self._up_since[preferred]
            if up_since_ms > settled_ms or self._sends_snapshot_to(preferred):
                continue
            if driver.transfer(preferred):
                self._count_transfer(now_ms, group)
                self._groups.touch(driver)
                transfers_left -= 1
                if not transfers_left:
                    return

    def _backoff_until_ms(self, group: GroupId) -> int:
        transfer = self._transfers.get(group)
        return (
            0 if transfer is None else transfer[0] + (_BACKOFF_MS << min(transfer[1], _BACKOFF_DOUBLINGS_MAX))
        )

    def _transfer_all(self) -> None:
        for driver in self._groups.all.values():
            if driver.leads and not driver.replica.is_handing_over:
                self._transfer(driver, self._list_successors(driver))

    def _transfer_some(self, targets: Container[NodeId]) -> None:
        transfers_left = max(LEAVING_TRANSFERS, len(self._groups.all) // GROUPS_DIVISOR)
        for driver in self._groups.all.values():
            if transfers_left and driver.leads and not driver.replica.is_handing_over:
                candidates = [
                    node for node in self._list_successors(driver) if node in targets and self._may_lead(node)
                ]
                transfers_left -= self._transfer(driver, candidates)

    def _drain(self, now_ms: int) -> None:
        """Transfers leaderships away because this node is drained, that is, marked as a node that should not
        lead. A group's writes wait during a transfer, so a failed transfer is retried only after a growing
        pause, and with another target node."""
        transfers_left = max(LEAVING_TRANSFERS, len(self._groups.all) // GROUPS_DIVISOR)
        for group, driver in self._groups.all.items():
            if not transfers_left or not driver.leads or driver.replica.is_handing_over:
                continue
            term, attempts, due_ms = self._drain_attempts.get(group, (0, 0, 0))
            if term != driver.replica.term:
                term, attempts, due_ms = int(driver.replica.term), 0, 0
            nodes = [
                node for node in self._list_successors(driver) if self._would_keep_leadership(now_ms, node)
            ]
            first_index = attempts % max(1, len(nodes))
            if now_ms >= due_ms and self._transfer(driver, nodes[first_index:] + nodes[:first_index]):
                pause_ms = self._settings.balance_interval_ms << min(attempts, _BACKOFF_DOUBLINGS_MAX)
                self._drain_attempts[group] = (term, attempts + 1, now_ms + pause_ms)
                transfers_left -= 1

    def _would_keep_leadership(self, now_ms: int, node: NodeId) -> bool:
        """Whether the peer ``node`` would keep a leadership that it is given, rather than pass it on. A peer
        passes leaderships on if it lacks disk space, has a broken network link, is leaving the cluster, or is
        drained (marked not to lead)."""
        is_unfit = node in self._disk.peer_shortages or now_ms < self._cut_until_ms.get(node, 0)
        return not is_unfit and not self._rank_as_target(node)

    def _transfer_on_full_disk(self, now_ms: int) -> None:
        """Hands over this node's leaderships because its disk is full. A peer whose disk is also full does
        not take over. A group that no peer takes stays here, and is offered again after a backoff."""
        transfers_left = max(LEAVING_TRANSFERS, len(self._groups.all) // GROUPS_DIVISOR)
        for group, driver in self._groups.all.items():
            if transfers_left and driver.leads and now_ms >= self._backoff_until_ms(group):
                self._count_transfer(now_ms, group)
                transfers_left -= self._transfer(driver, self._list_successors(driver))

    def _count_transfer(self, now_ms: int, group: GroupId) -> None:
        last_ms, count = self._transfers.get(group, (now_ms, 0))
        self._transfers[group] = (now_ms, count + 1 if now_ms - last_ms < _BACKOFF_RESET_MS else 1)

    def _transfer(self, driver: GroupDriver, nodes: list[NodeId]) -> bool:
        """Starts transferring the group's leadership to the first of ``nodes`` whose replica is nearly up to
        date. Returns whether a transfer has started."""
        for node in nodes:
            if driver.transfer(node):
                self._groups.touch(driver)
                return True
        return False

    def _list_successors(self, driver: GroupDriver) -> list[NodeId]:
        """Returns the connected peers that have a voting replica of the group, in placement order. Nodes that
        are drained or leaving the cluster come last. Nodes with full disks are left out: they would ignore
        the transfer, and the group's writes would wait until it times out."""
        voters = driver.replica.membership.incoming
        nodes = [node for member, node in driver.leadership.nodes.items() if member in voters]
        peers = [node for node in nodes if node != self._node and node in self._working_peers]
        return sorted(
            [node for node in peers if node not in self._disk.peer_shortages], key=self._rank_as_target
        )

    def _rank_as_target(self, node: NodeId) -> int:
        """Ranks a node as the target of a leadership transfer; lower is better. Returns 2 if it is leaving
        the cluster, 1 if it is drained, and otherwise 0."""
        return int(node in self._drained) if self._may_lead(node) else 2
