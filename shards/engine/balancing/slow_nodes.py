"""Detects slow nodes, for both ``status`` and the balancer. Also plans to drain a slow node's host, so that
the host leads no groups. Only one host is drained at a time.

A node is slow if it was far worse than the median node of the other hosts in nearly all recent periods
(``delays.py``). So a short pause does not count, and if all nodes are equally slow, none is flagged.

A drained node has less to do, so it may look healthy even if it is not. It therefore stays drained until it
has not been slow for ``HOLD_S``, and that time doubles with each drain. No other host is drained meanwhile. A
new leader of group 0 restarts that timer.
"""

from __future__ import annotations

from collections.abc import Container, Mapping, Sequence
from typing import Final

from quorate.primitives.wire.ids import NodeId
from quorate.shards.engine.balancing.delays import PERIOD_MS, PERIODS, Period
from quorate.shards.engine.balancing.steps import Observations, Step
from quorate.shards.replica.system.drains import SlowMark, drained_nodes, nodes_on_same_hosts, read_slow_mark
from quorate.shards.replica.system.hosts import host_of_node
from quorate.shards.replica.system.records import setting_record
from quorate.shards.replica.system.state import ClusterState, NodeState, Setting

SLOW_PERIODS_MIN: Final = PERIODS - 1
SLOWDOWN_FACTOR: Final = 5
SYNC_MS_MIN: Final = 50
WAITING_MIN: Final = 400
"""The threshold for CPU starvation, in thousandths of the elapsed time. A node counts as starved only if it
spends at least this share of its time waiting for a CPU."""
HOLD_S: Final = 600
DOUBLINGS_MAX: Final = 4
FORGET_S: Final = 86_400
"""If no host was drained for this long, the duration of a drain is reset to ``HOLD_S``. Otherwise it doubles
with each drain."""
_REPORT_VALID_MS: Final = 3 * PERIOD_MS


class SlowNodes:
    """Collects the nodes' disk and CPU latency reports on the leader of group 0, and decides which nodes are
    slow."""

    def __init__(self) -> None:
        self._reports: Final[dict[NodeId, tuple[int, list[Period]]]] = {}
        self._mark: SlowMark | None = None
        self._calm_since_ms = 0
        self._drained: list[NodeId] = []
        self._judged_from_ms: Final[dict[NodeId, int]] = {}
        """Maps each node whose drain has ended to the time from which it may count as slow again. Until then,
        its reports still include periods from before the drain ended."""
        self.causes: dict[NodeId, str] = {}
        """Why each slow node is slow."""
        self.calm_s = 0.0
        """The seconds since a host was last drained or undrained, or since the drained host was last slow."""

    def on_report(self, now_ms: int, node: NodeId, periods: list[Period]) -> None:
        """Stores a node's latest disk and CPU latency report."""
        self._reports[node] = (now_ms, periods)

    def forget(self) -> None:
        """Drops all reports and results. Call it when this node stops leading group 0."""
        self._reports.clear()
        self._mark, self.causes, self.calm_s = None, {}, 0.0

    def detect_ended_drain(self, now_ms: int, state: ClusterState) -> None:
        """Detects that the balancer has stopped draining a slow node, so that the node may lead groups again.
        The node's latency measurements from before that time are then ignored. Every node calls this
        regularly, since the end of a drain may make it the leader of group 0."""
        drained = nodes_on_same_hosts(state, [read_slow_mark(state).node])
        for node in self._drained:
            if node not in drained:
                self._judged_from_ms[node] = now_ms + PERIODS * PERIOD_MS
        self._drained = drained

    def update_slow_nodes(self, now_ms: int, state: ClusterState, away: Container[NodeId]) -> None:
        """Decides from the recent latency reports which nodes are slow, ignoring the disconnected nodes in
        ``away``. Stores an explanation for each slow node in :attr:`causes`. Also updates :attr:`calm_s`, the
        timer that decides when a host that was slow may lead again."""
        nodes = _list_serving_nodes(state, away)
        hosts = {node: host_of_node(state.shard_map.nodes[node].name) for node in nodes}
        reports = {
            node: periods
            for node, (at_ms, periods) in self._reports.items()
            if node in hosts and now_ms - at_ms <= _REPORT_VALID_MS
        }
        mark = read_slow_mark(state)
        self.detect_ended_drain(now_ms, state)
        self.causes = {
            node: cause
            for node, cause in find_slow(hosts, reports).items()
            if now_ms >= self._judged_from_ms.get(node, now_ms)
        }
        if mark != self._mark or any(node in self.causes for node in nodes_on_same_hosts(state, [mark.node])):
            self._mark, self._calm_since_ms = mark, now_ms
        self.calm_s = (now_ms - self._calm_since_ms) / 1000


def find_slow(hosts: Mapping[NodeId, str], reports: Mapping[NodeId, Sequence[Period]]) -> dict[NodeId, str]:
    """Finds the slow nodes. A node is slow if it waits far longer for its disk or for a CPU than the nodes on
    other hosts do. Returns an explanation for operators for each slow node. ``hosts`` maps every node that
    should have reported to its host's name. ``reports`` has each node's recent measurements."""
    medians = {node: _median(periods) for node, periods in reports.items()}
    causes: dict[NodeId, str] = {}
    for node, median in medians.items():
        if median.sync_ms < SYNC_MS_MIN and median.waiting < WAITING_MIN:
            continue
        others = [other for other, host in hosts.items() if host != hosts[node]]
        other_medians = [medians[other] for other in others if other in medians]
        if 2 * len(other_medians) <= len(others):
            continue
        baseline = _median(other_medians)
        sync_limit_ms = max(SYNC_MS_MIN, SLOWDOWN_FACTOR * baseline.sync_ms)
        if sum(_is_starved(period, baseline) for period in reports[node]) >= SLOW_PERIODS_MIN:
            causes[node] = (
                f"it waits for a CPU {median.waiting // 10} % of the time, "
                f"other nodes {baseline.waiting // 10} %"
            )
        elif sum(period.sync_ms >= sync_limit_ms for period in reports[node]) >= SLOW_PERIODS_MIN:
            causes[node] = f"its disk takes {median.sync_ms} ms for a sync, other disks {baseline.sync_ms} ms"
    return causes


def _median(periods: Sequence[Period]) -> Period:
    middle = len(periods) // 2
    return Period(
        sorted([period.sync_ms for period in periods])[middle],
        sorted([period.waiting for period in periods])[middle],
        sorted([period.running for period in periods])[middle],
    )


def _is_starved(period: Period, baseline: Period) -> bool:
    """Returns whether a node is starved of CPU. ``period`` has the node's measurements, and ``baseline`` has
    the median of the other nodes. A long wait alone proves little: if all nodes compete for CPUs, the busiest
    node waits longest. So a starved node must also wait far longer than the others for each second of CPU
    time that it gets."""
    if period.waiting < max(WAITING_MIN, 2 * period.running, 3 * baseline.waiting // 2):
        return False
    return period.waiting * max(1, baseline.running) >= SLOWDOWN_FACTOR * baseline.waiting * max(
        1, period.running
    )


def _list_serving_nodes(state: ClusterState, away: Container[NodeId]) -> list[NodeId]:
    return [
        node
        for node, member in state.members.items()
        if member.state == NodeState.ACTIVE and node not in away
    ]


def plan_drain(state: ClusterState, observations: Observations) -> list[Step]:
    """Returns a balancer step that drains a slow host (moves its leaderships away), or that lets a recovered
    host lead again. The list is empty if neither is due."""
    mark, infos = read_slow_mark(state), state.shard_map.nodes
    if nodes_on_same_hosts(state, [mark.node]):
        hold_s = HOLD_S << min(mark.times - 1, DOUBLINGS_MAX)
        if observations.calm_s < hold_s:
            return []
        host = host_of_node(infos[NodeId(mark.node)].name)
        reason = f"{host} may lead again: it has not been slow for {hold_s // 60} minutes"
        return [Step(setting_record(Setting.SLOW, [0, mark.times]), reason)]
    drained = drained_nodes(state)
    eligible_leaders = {
        node for node in _list_serving_nodes(state, observations.away_s) if node not in drained
    }
    for node, cause in sorted(observations.slow.items()):
        if node in eligible_leaders and eligible_leaders.difference(
            nodes_on_same_hosts(state, observations.slow)
        ):
            drain_count = 1 if observations.calm_s >= FORGET_S else mark.times + 1
            reason = f"{host_of_node(infos[node].name)} is drained of its leaderships: {cause}"
            return [Step(setting_record(Setting.SLOW, [node, drain_count]), reason)]
    return []
