"""Implements ``groups = "auto"``: doubles the number of groups once there have been more nodes than groups
for a while.

Doubling moves every second slot of each group to a new group. So the partitions of a map stay spread, and no
slot returns to a group that it has left. Groups never merge automatically, so their number cannot oscillate.

The leader of group 0 first logs the new number in ``Setting.AUTO_GROUPS``. All further steps follow from that
setting, so any later leader can finish the work. The leader requests an even spread of the slots, and then
creates the missing groups.

Backups and clients that cannot follow slot moves can delay the doubling, and only a group's leader knows of
them. So each node reports such reasons as an :class:`Obstacle`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from quorate.primitives.errors import ProtocolError
from quorate.primitives.levels import LEVEL
from quorate.primitives.wire.ids import SYSTEM_GROUP, GroupId, NodeId
from quorate.primitives.wire.records import FOLLOWS_MOVES
from quorate.shards.engine.balancing.nodes import absent_nodes
from quorate.shards.engine.balancing.planner import place_new_group
from quorate.shards.engine.balancing.slots import EVEN, count_missing_groups, get_groups_to_empty
from quorate.shards.engine.balancing.steps import Observations, Step, voters_sum
from quorate.shards.engine.context import NodeContext
from quorate.shards.replica.system.records import create_group_record, setting_record
from quorate.shards.replica.system.state import ClusterState, NodeState, Setting


class Obstacle:
    """The reasons to postpone doubling the number of groups, which would move slots. Each node reports its
    reason to the leader of group 0. The values are sent as one byte, so never renumber them."""

    NONE: Final = 0
    BACKUP: Final = 1
    """A backup is reading from the node. It would fail if slots kept moving."""
    OLD_CLIENT: Final = 2
    """The node serves a client that cannot follow slot moves, and would lose its locks."""
    UPGRADE: Final = 3


_WAIT_CONDITIONS: Final = {
    Obstacle.BACKUP: "the backup that reads from {} has ended",
    Obstacle.OLD_CLIENT: "the clients that cannot follow slot moves have left {}",
    Obstacle.UPGRADE: "all nodes run the release of {}, and you have run `quorate cluster upgrade`",
}


def _list_counted_nodes(state: ClusterState) -> list[NodeId]:
    """Returns the active nodes. With ``groups = "auto"``, the number of groups doubles once these nodes
    outnumber the groups. Nodes that are marked absent after a long downtime are left out, since they may
    never return."""
    absent = absent_nodes(state)
    return [
        node
        for node, member in state.members.items()
        if member.state == NodeState.ACTIVE and node not in absent
    ]


def _should_double(state: ClusterState) -> bool:
    return (
        Setting.AUTO_GROUPS in state.settings
        and state.settings.get(Setting.LEADERS) != Setting.TOGETHER
        and len(_list_counted_nodes(state)) > state.settings[Setting.AUTO_GROUPS]
    )


def _format_doubling_reason(state: ClusterState) -> str:
    groups, nodes = state.settings[Setting.AUTO_GROUPS], len(_list_counted_nodes(state))
    return f"{nodes} nodes outnumber the groups, which double from {groups} to {2 * groups}"


def _is_changing(state: ClusterState, observations: Observations) -> bool:
    """Whether slots or replicas are moving."""
    if state.moves or Setting.SLOTS in state.settings or get_groups_to_empty(state):
        return True
    voters = observations.voters
    return voters is not None and any(
        group != SYSTEM_GROUP and voters.get(group) != voters_sum(placement)
        for group, placement in state.placements.items()
    )


def _plan_missing_groups(state: ClusterState, observations: Observations) -> list[Step]:
    if state.settings.get(Setting.SLOTS) != EVEN:
        return [Step(setting_record(Setting.SLOTS, EVEN), "the new groups will get half of the slots")]
    steps: list[Step] = []
    for nodes in place_new_group(state, observations, count_missing_groups(state)):
        if nodes:
            group = GroupId(state.next_group + len(steps))
            reason = f"group {group} is created, since the groups double"
            steps.append(Step(create_group_record(group, nodes), reason))
    return steps


class Growth:
    """Doubles the number of groups once the nodes outnumber them, if the cluster uses ``groups = "auto"``.
    Every node reports its reasons to wait, such as a running backup, and the leader of group 0 decides."""

    def __init__(self, context: NodeContext, *, serves_backup: Callable[[int], bool]) -> None:
        """``serves_backup`` takes the time, and returns whether a backup is reading from this node."""
        self._groups: Final = context.groups.all
        self._settings: Final = context.settings
        self._serves_backup: Final = serves_backup
        self._outnumbered_since_ms: int | None = None
        """The time since which this leader has seen more nodes than groups, with all nodes up. None while
        that is not the case."""
        self._obstacles: Final[dict[NodeId, int]] = {}

    # --- Every node ---------------------------------------------------------------------------------

    def report(self, now_ms: int, state: ClusterState | None) -> bytes:
        """Returns this node's report for the leader of group 0: the payload of an OBSTACLE section. The
        report is one byte, an :class:`Obstacle`. It says whether this node has a reason to postpone doubling
        the number of groups, such as a running backup. The result is empty unless the cluster uses ``groups =
        "auto"``."""
        if state is None or Setting.AUTO_GROUPS not in state.settings:
            return b""
        if self._serves_backup(now_ms):
            return bytes([Obstacle.BACKUP])
        if _should_double(state) and self._has_old_client():
            return bytes([Obstacle.OLD_CLIENT])
        return bytes([Obstacle.UPGRADE if state.level < LEVEL else Obstacle.NONE])

    def _has_old_client(self) -> bool:
        for driver in self._groups.values():
            applier = driver.applying.opened  # An applier that has sessions is always open.
            if driver.leads and applier is not None:
                for session in applier.session_table.alive.values():
                    if not session.count & FOLLOWS_MOVES:
                        return True
        return False

    # --- The leader of group 0 ----------------------------------------------------------------------

    def on_obstacle_report(self, now_ms: int, node: NodeId, payload: bytes) -> None:
        """Records a node's reason, if any, not to double the number of groups now. ``payload`` is from its
        OBSTACLE section. Raises ProtocolError."""
        if len(payload) != 1:
            raise ProtocolError("a malformed OBSTACLE section")
        self._obstacles[node] = payload[0]

    def forget(self) -> None:
        """Resets the waiting period before the number of groups doubles, and drops the nodes' reported
        reasons to postpone the doubling. Call this when this node stops leading group 0."""
        self._outnumbered_since_ms = None
        self._obstacles.clear()

    def observe(self, now_ms: int, state: ClusterState, observations: Observations) -> None:
        """Tracks how long there have been more nodes than groups, with all nodes up. The number of groups
        doubles only after that has lasted for a while. Also drops the reported obstacle of each node that is
        down or removed. Call this even while the balancer is paused."""
        for node in list(self._obstacles):
            if (
                node in observations.away_s
                or node not in state.members
                or Setting.AUTO_GROUPS not in state.settings
            ):
                del self._obstacles[node]
        if not _should_double(state) or any(
            node in observations.away_s for node in _list_counted_nodes(state)
        ):
            self._outnumbered_since_ms = None
        elif self._outnumbered_since_ms is None:
            self._outnumbered_since_ms = now_ms

    @property
    def yields_to_backup(self) -> bool:
        """Whether further moves of slots should wait, so that a backup can finish."""
        return Obstacle.BACKUP in self._obstacles.values()

    def plan(self, now_ms: int, state: ClusterState, observations: Observations) -> list[Step]:
        """Returns the balancer's next steps towards doubling the number of groups: recording the new number,
        and then creating the groups. Once all groups exist, ``SlotPlanner`` moves slots to them."""
        if count_missing_groups(state):
            return _plan_missing_groups(state, observations)
        if not _should_double(state) or self._describe_delay(now_ms, state, observations):
            return []
        doubled = 2 * state.settings[Setting.AUTO_GROUPS]
        return [Step(setting_record(Setting.AUTO_GROUPS, doubled), _format_doubling_reason(state))]

    def forecast(self, now_ms: int, state: ClusterState, observations: Observations) -> list[str]:
        """Returns one line for operators, which says why and when the number of groups will double. Returns
        an empty list if it will not double."""
        if count_missing_groups(state):
            return [f"the groups are doubling to {state.settings[Setting.AUTO_GROUPS]}"]
        if not _should_double(state):
            return []
        return [
            f"{_format_doubling_reason(state)} {self._describe_delay(now_ms, state, observations)}".rstrip()
        ]

    def _describe_delay(self, now_ms: int, state: ClusterState, observations: Observations) -> str:
        """Returns a phrase for operators that says when the number of groups can double; empty if it can
        double now."""
        for node in _list_counted_nodes(state):
            name, obstacle = state.shard_map.nodes[node].name, self._obstacles.get(node, -1)
            if node in observations.away_s:
                return f"once {name} is restarted or removed"
            if obstacle != Obstacle.NONE:
                return "once " + _WAIT_CONDITIONS.get(obstacle, "{} is ready").replace("{}", name)
        waited_ms = 0 if self._outnumbered_since_ms is None else now_ms - self._outnumbered_since_ms
        left_s = self._settings.grow_after_s - waited_ms / 1000
        if left_s > 0:
            return f"in about {max(1, round(left_s))} s"
        return "once replicas and slots have stopped moving" if _is_changing(state, observations) else ""
