"""Takes a node out of its groups while its disk hangs, and brings it back afterwards.

Heartbeats need no disk, so they say nothing about it. The node therefore times how long its writes take to
become durable. Its *lag* is the longest latency among the pending write and the two writes before it. A node
with a noticeable lag reports it to its peers, and they probe their own disks, which may be just as slow but
idle.

After a wait of ``HUNG_MS``, the node *sidelines* each replica whose group has a quorum of other voters with
much faster disks. A sidelined replica resigns, gets no ticks and drops all messages. To its group it looks
like a replica behind a cut link, so consensus needs no new rule, and the disk is not touched. The node
forwards that group's requests as if it had no replica.

For example, the syncs of n1 stop, and n2 and n3 report no lag. After 2 s, n1 resigns in all groups, and the
others elect leaders at once. If n2 dies later, n1 rejoins: a slow majority is better than none. Otherwise it
rejoins after two quick syncs in a row.

A fixed latency limit alone would not work. When all disks are slow, all nodes would resign, and elections
need syncs too. So the rule compares disks, and a group that depends on a slow disk gives its elections more
time.

A write that blocks the engine's own thread needs none of this: the node falls silent, and its peers replace
it (``presence.py``).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from quorate.primitives.wire.ids import SYSTEM_GROUP, NodeId
from quorate.raftgroup.quorum import joint_index
from quorate.raftgroup.types import Index, Message, MessageKind, ReplicaId, Term
from quorate.shards.engine.context import NodeContext
from quorate.shards.engine.presence import NO_REPLICA
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.interfaces.effects import Priority
from quorate.shards.replica.interfaces.surroundings import NEVER_MS, Shortage
from quorate.shards.replica.messages.wire import SectionKind, encode_heartbeat, encode_section
from quorate.shards.replica.system.timing import Timing
from quorate.shards.storage.store.store_writer import StoreWriter

HUNG_MS: Final = 2000
"""A disk counts as hung if a write waits this long. If two election timeouts are longer, they are the limit
instead."""
NOTICEABLE_MS: Final = 500
"""A node reports its disk's lag only if the lag is at least this long. While any node reports a lag, idle
disks are also probed at this interval."""
SLOWDOWN_FACTOR: Final = 3
"""A replica is sidelined only if its disk is this many times slower than those of a quorum."""
ELECTION_SYNCS: Final = 3
"""The number of consecutive syncs that an election waits for: those of the vote request, the vote, and the
leader's first entry."""
LAG_REPORT_REPLICA: Final = ReplicaId(0xFFFF_FFFF)
"""A reserved replica id for reports of disk lag. A heartbeat to this id carries the sender's lag in ``hint``,
and sets ``reject`` if the sender has sidelined replicas."""


class WriteTimer:
    """Measures the disk's latency: how long a write takes until the store has accepted it and made it
    durable. It times one write at a time."""

    def __init__(self, writer: StoreWriter) -> None:
        self._writer: Final = writer
        self._last_round = self._awaited_round = -1
        """The timed write is complete once ``writer.written >= _last_round`` and
        ``writer.synced_round >= _awaited_round``."""
        self._is_timing = False
        self.wait_ms = 0
        """How long the timed write has waited."""
        self._last_latencies_ms = (0, 0)
        self._synced_round = -1
        self.idle_ms = 0
        """How long the disk has been idle, with no write pending."""

    @property
    def lag_ms(self) -> int:
        """The disk's lag: the longest latency among the pending write and the last two timed writes."""
        return max(self.wait_ms, self._last_latencies_ms[0], self._last_latencies_ms[1])

    def _is_waiting(self) -> bool:
        return self._writer.written < self._last_round or self._writer.synced_round < self._awaited_round

    def tick(self, elapsed_ms: int) -> None:
        """Adds ``elapsed_ms`` to the timed write's latency. If that write is complete, it starts timing the
        newest write instead."""
        writer = self._writer
        if self._is_waiting():
            self.wait_ms += elapsed_ms
            return
        # Also count a quick sync that began and ended between two ticks, and so was never timed.
        if self._is_timing or writer.synced_round > self._synced_round:
            self._last_latencies_ms = (self._last_latencies_ms[1], self.wait_ms)
            self.wait_ms = self.idle_ms = 0
        self._synced_round = writer.synced_round
        self._last_round, self._awaited_round = writer.next_round - 1, writer.awaited_round
        self._is_timing = self._is_waiting()
        self.idle_ms = 0 if self._is_timing else self.idle_ms + elapsed_ms


class HungDisks:
    """Compares this node's disk latency with that of its peers. While the disk hangs, it sidelines this
    node's replicas: they stop taking part in the groups that have a faster majority."""

    def __init__(
        self,
        context: NodeContext,
        writer: StoreWriter,
        present: set[NodeId],
        *,
        peer_sidelined: Callable[[NodeId, bool], None],
    ) -> None:
        """``present`` contains this node and the peers that are up. ``peer_sidelined`` is a callback with two
        arguments: a peer, and whether that peer has taken replicas out of their groups because its disk
        hangs."""
        self._node: Final = context.node
        self._groups: Final = context.groups
        self._connected: Final = context.connected_peers
        self._outbox: Final = context.outbox
        self._disk: Final = context.disk
        self._tick_ms: Final = context.settings.tick_ms
        self._has_own_disk: Final = not context.settings.shares_store
        self._writer: Final = writer
        self._up_nodes: Final = present
        self._on_peer_sidelined: Final = peer_sidelined
        self._timer: Final = WriteTimer(writer)
        self._running_time_ms = 0
        """A clock that advances only while the process runs, so that a pause of the process is not blamed on
        the disk."""
        self._due_ms = 0
        self._reported_lag_ms = 0
        self._reports: Final[dict[NodeId, tuple[int, int]]] = {}
        """For each peer that has reported a slow disk: its latency in ms, and ``_running_time_ms`` at the
        time of the report."""
        self._extended_drivers: list[GroupDriver] = []
        """The replicas whose election timeouts are extended because of slow disks."""
        self.hung_ms = 0
        """The lag of this node's disk if it hangs; otherwise 0."""
        self.is_sidelined = False
        """Whether any replica on this node is sidelined."""

    def probe(self, idle_ms: int) -> None:
        """Writes and syncs an empty batch to measure the disk's latency, if the disk has been idle for
        ``idle_ms``."""
        if self._timer.idle_ms >= idle_ms:
            self._timer.idle_ms = 0
            self._writer.probe()

    def on_lag_report(self, node: NodeId, report: Message) -> None:
        """Records a peer's report of its disk latency, and of whether it has sidelined replicas because its
        disk hangs. ``report`` is a heartbeat message to the reserved replica id :data:`LAG_REPORT_REPLICA`,
        which marks such reports."""
        self._reports[node] = (int(report.hint), self._running_time_ms)
        self._on_peer_sidelined(node, report.reject)

    def tick(self, elapsed_ms: int, timing: Timing) -> None:
        """Measures the disk's lag. While any node's disk lags, this method does two more things once per
        heartbeat interval: it reports the lag to peers, and it decides which replicas to sideline (take out
        of their groups)."""
        if not self._has_own_disk:
            return
        self._running_time_ms += elapsed_ms
        self._timer.tick(elapsed_ms)
        lag_ms = self._timer.lag_ms if self._timer.lag_ms >= NOTICEABLE_MS else 0
        if not (lag_ms or self._reported_lag_ms or self._reports) or self._running_time_ms < self._due_ms:
            return
        self._due_ms = self._running_time_ms + timing.heartbeat_ms
        limit_ms = max(HUNG_MS, 2 * timing.election_ms)
        for node, (peer_lag_ms, reported_at_ms) in list(self._reports.items()):
            if not peer_lag_ms or self._running_time_ms > reported_at_ms + limit_ms:
                del self._reports[node]
                self._on_peer_sidelined(node, False)
        self.probe(NOTICEABLE_MS)
        self._set_hung_ms(lag_ms if lag_ms >= limit_ms else 0)
        lags = self._collect_peer_lags()
        if self.hung_ms or self.is_sidelined:
            self._update_sidelining(lags, limit_ms)
        self._extend_elections({**lags, self._node: lag_ms})
        if lag_ms or self._reported_lag_ms:
            self._send_lag_report(lag_ms)

    def _set_hung_ms(self, hung_ms: int) -> None:
        if hung_ms and not self.hung_ms:
            self._outbox.log_warning(
                f"the disk hangs: a write has waited for {hung_ms // 1000} s; nodes with working disks take "
                "over if they have a majority"
            )
        elif self.hung_ms and not hung_ms:
            self._outbox.log_warning("the disk works again")
        self.hung_ms = hung_ms

    def _collect_peer_lags(self) -> dict[NodeId, int]:
        """Returns the disk lag of each peer that is up and has disk space for log entries."""
        return {
            node: self._reports.get(node, (0, 0))[0]
            for node in self._up_nodes
            if node != self._node and self._disk.peer_shortages.get(node) != Shortage.SEVERE
        }

    def _update_sidelining(self, lags: dict[NodeId, int], limit_ms: int) -> None:
        """Decides for each replica whether to sideline it (take it out of its group) or to let it rejoin. A
        replica is sidelined if the pending write has waited for ``limit_ms``, and a quorum of peers has much
        faster disks. ``lags`` has each peer's disk latency. A replica rejoins only when the last two writes
        were quick too, so that a slow disk does not flap."""
        self.is_sidelined = False
        for driver in self._groups.all.values():
            own_lag_ms = self._timer.lag_ms if driver.is_sidelined else self._timer.wait_ms
            is_sidelined = own_lag_ms >= limit_ms and own_lag_ms // SLOWDOWN_FACTOR >= _quorum_lag_ms(
                lags, driver
            )
            self.is_sidelined = self.is_sidelined or is_sidelined
            if is_sidelined != driver.is_sidelined:
                driver.is_sidelined = is_sidelined
                if is_sidelined:
                    driver.replica.resign()
                self._groups.touch(driver)

    def _extend_elections(self, lags: dict[NodeId, int]) -> None:
        while self._extended_drivers:
            self._extended_drivers.pop().replica.expect_slow_syncs(0)
        if any(lags.values()):
            for driver in self._groups.awake.values():
                lag_ms = _quorum_lag_ms(lags, driver)
                if 0 < lag_ms < NEVER_MS:
                    driver.replica.expect_slow_syncs(ELECTION_SYNCS * lag_ms // self._tick_ms)
                    self._extended_drivers.append(driver)

    def _send_lag_report(self, lag_ms: int) -> None:
        self._reported_lag_ms = lag_ms
        heartbeat = Message(
            MessageKind.HEARTBEAT,
            NO_REPLICA,
            LAG_REPORT_REPLICA,
            Term(0),
            hint=Index(lag_ms),
            reject=self.is_sidelined,
        )
        report = encode_section(SectionKind.HEARTBEATS, encode_heartbeat(SYSTEM_GROUP, heartbeat))
        for node in self._connected:
            self._outbox.peer(node, Priority.CONTROL, report)


def _quorum_lag_ms(lags: dict[NodeId, int], driver: GroupDriver) -> int:
    """Returns how long a commit in the group must wait for disks. A commit needs only the fastest majority of
    voters, so this is the highest disk latency in that majority. ``lags`` has the disk latency of each usable
    node. Returns ``NEVER_MS`` if the usable nodes do not form a majority."""
    membership, nodes = driver.replica.membership, driver.leadership.nodes
    if not membership.incoming:  # A new replica, which knows no voters yet.
        return NEVER_MS
    # Negate the lags, because joint_index() treats higher values as better.
    speeds = {replica: -lags[node] for replica, node in nodes.items() if node in lags}
    return -joint_index(
        [speeds.get(voter, -NEVER_MS) for voter in membership.incoming],
        [speeds.get(voter, -NEVER_MS) for voter in membership.outgoing],
    )
