"""A node's history of the last few minutes, for the dashboards: its events, and its load in each second.

The history is kept only in memory, and contains none of the users' primitive names, keys or values.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Mapping
from typing import Any, Final, NamedTuple

from quorate.primitives.wire.ids import SYSTEM_GROUP, NodeId
from quorate.router.wire.answers import JournalPage
from quorate.shards.replica.system.drains import drained_nodes
from quorate.shards.replica.system.state import GROUPS_NAMED_MAX, NODE_STATE_NAMES, ClusterState, Setting
from quorate.shards.replica.telemetry.counts import BOUNDS_US, Counts

EVENTS_KEPT: Final = 256
SLOW_KEPT: Final = 128
SECONDS_KEPT: Final = 300
SECOND_MS: Final = 1000
_BUCKETS: Final = len(BOUNDS_US) + 1


class RecentEvent(NamedTuple):
    """One item of the recent history that a node keeps for the dashboards: an event, such as a won election,
    or a slow call."""

    number: int
    """The event's serial number, counted since the node started."""
    at_ms: int
    kind: str
    fields: Mapping[str, Any]


class LoadSample(NamedTuple):
    """The calls that the node served or refused in about one second."""

    number: int
    span_ms: int
    """The actual length of the interval. It may exceed a second if the node was asleep."""
    calls: tuple[int, ...]
    """A latency histogram of the calls that ended in the interval, with the buckets of ``BOUNDS_US``."""
    refused: int


class RecentEvents:
    """Keeps one node's recent events, slow calls and load in memory, for the dashboards."""

    __slots__ = (
        "_counts",
        "_events",
        "_interval_start_ms",
        "_is_disk_full",
        "_lacks_room",
        "_last_number",
        "_previous_buckets",
        "_previous_refused",
        "_seconds",
        "_slow",
        "_state",
    )

    def __init__(self, counts: Counts, now_ms: int) -> None:
        self._counts: Final = counts
        self._events: Final[deque[RecentEvent]] = deque(maxlen=EVENTS_KEPT)
        self._slow: Final[deque[RecentEvent]] = deque(maxlen=SLOW_KEPT)
        """The recent slow calls. They have their own queue, because a slow disk causes so many that they
        would push out the other events."""
        self._seconds: Final[deque[LoadSample]] = deque(maxlen=SECONDS_KEPT)
        self._last_number = 0
        self._interval_start_ms = now_ms
        self._previous_buckets = [0] * _BUCKETS
        self._previous_refused = 0
        self._state: ClusterState | None = None
        self._is_disk_full = self._lacks_room = False
        self.add(now_ms, "started")

    def add(self, now_ms: int, kind: str, **fields: Any) -> None:
        """Adds an event to the recent history that the dashboards show. ``kind`` names the event, such as
        ``joined``, and ``fields`` are its details."""
        self._last_number += 1
        self._events.append(RecentEvent(self._last_number, now_ms, kind, fields))

    def add_slow(self, now_ms: int, lines: Iterable[Mapping[str, Any]]) -> None:
        """Adds slow calls to the recent history that the dashboards show. Each item of ``lines`` has the
        fields of one log line about slow calls, such as the operation and its duration."""
        for line in lines:
            self._last_number += 1
            self._slow.append(RecentEvent(self._last_number, now_ms, "slow", line))

    def tick(self, now_ms: int, *, is_disk_full: bool = False, lacks_room: bool = False) -> None:
        """Records the load once a second. Also adds an event when the node has won elections, or when the
        disk becomes full or has space again. Call it several times a second. ``is_disk_full`` says that the
        node accepts no new data. ``lacks_room`` says that a copy to this node is waiting for disk space."""
        if lacks_room and not self._lacks_room:
            self.add(now_ms, "copy waits")
        self._lacks_room = lacks_room
        if is_disk_full is not self._is_disk_full:
            self._is_disk_full = is_disk_full
            self.add(now_ms, "disk full" if is_disk_full else "disk has space")
        span_ms = now_ms - self._interval_start_ms
        if span_ms < SECOND_MS:
            return
        self._interval_start_ms = now_ms
        counts = self._counts
        sums = [0] * _BUCKETS
        for by_type in (counts.commands, counts.queries):
            for calls in by_type.values():
                buckets = calls.durations.buckets
                for bucket in range(_BUCKETS):
                    sums[bucket] += buckets[bucket]
        refused = sum(counts.refused)
        self._last_number += 1
        interval_calls = tuple([sums[bucket] - self._previous_buckets[bucket] for bucket in range(_BUCKETS)])
        self._seconds.append(
            LoadSample(self._last_number, span_ms, interval_calls, refused - self._previous_refused)
        )
        self._previous_buckets, self._previous_refused = sums, refused
        if counts.newly_led_groups:
            self.add(
                now_ms,
                "leads",
                groups=sorted(counts.newly_led_groups)[:GROUPS_NAMED_MAX],
                count=len(counts.newly_led_groups),
            )
            counts.newly_led_groups.clear()

    def on_state_change(self, now_ms: int, state: ClusterState) -> None:
        """Adds an event for each change in the cluster's state, such as a node that has joined. All nodes
        record the same events."""
        old_state, self._state = self._state, state
        if old_state is None or old_state is state:
            return
        nodes, old_nodes = state.shard_map.nodes, old_state.shard_map.nodes
        for node, member in state.members.items():
            old_member = old_state.members.get(node)
            if old_member is None:
                self.add(now_ms, "joined", node=nodes[node].name)
            elif old_member.state != member.state:
                self.add(now_ms, "state", node=nodes[node].name, state=NODE_STATE_NAMES[member.state])
        for node in old_state.members:
            if node not in state.members:
                self.add(now_ms, "removed", node=old_nodes[node].name, peer=int(node))
        for move in state.moves.values():
            if move.id not in old_state.moves:
                self.add(
                    now_ms, "move", slots=len(move.slots), source=int(move.source), target=int(move.target)
                )
        for move in old_state.moves.values():
            if move.id not in state.moves:
                self.add(
                    now_ms,
                    "moved",
                    slots=len(move.slots),
                    source=int(move.source),
                    target=int(move.target),
                    abandoned=all(state.shard_map.group(slot) == move.source for slot in move.slots),
                )
        self._record_setting_changes(now_ms, old_state, state)
        self._record_group_changes(now_ms, old_state, state)
        self._record_replica_changes(now_ms, old_state, state)
        if old_state.level != state.level:
            self.add(now_ms, "level", level=state.level)
        paused = bool(state.settings.get(Setting.PAUSED))
        if paused is not bool(old_state.settings.get(Setting.PAUSED)):
            self.add(now_ms, "paused" if paused else "resumed")

    def _record_setting_changes(self, now_ms: int, old_state: ClusterState, state: ClusterState) -> None:
        """Adds events for changes in the cluster's settings: a node is drained or restored, a node is marked
        absent or returns, or a doubling of the number of groups begins or ends."""
        old, new = old_state.settings, state.settings
        if old is new:
            return
        was_drained, drained = drained_nodes(old_state), drained_nodes(state)
        was_absent, absent = old.get(Setting.ABSENT, ()), new.get(Setting.ABSENT, ())
        for node, info in state.shard_map.nodes.items():
            if drained.get(node) != was_drained.get(node):
                self.add(now_ms, "drain", node=info.name, why=drained.get(node))
            if (node in absent) != (node in was_absent):
                self.add(now_ms, "absence", node=info.name, absent=node in absent)
        if 0 < old.get(Setting.AUTO_GROUPS, 0) < new.get(Setting.AUTO_GROUPS, 0):
            self.add(now_ms, "doubling", count=new[Setting.AUTO_GROUPS])
        if Setting.SLOTS in old and Setting.SLOTS not in new:
            self.add(now_ms, "slots even")

    def _record_replica_changes(self, now_ms: int, old_state: ClusterState, state: ClusterState) -> None:
        """Adds an event for each node that has been assigned new replicas, or has had replicas removed."""
        if old_state.placements is state.placements:
            return
        changes: dict[tuple[str, NodeId], list[int]] = {}
        for group, replicas in state.placements.items():
            old_replicas = old_state.placements.get(group, replicas)
            if old_replicas != replicas and group != SYSTEM_GROUP:
                old_nodes, new_nodes = (
                    {replica.node for replica in old_replicas},
                    {replica.node for replica in replicas},
                )
                for node in sorted(new_nodes ^ old_nodes):
                    changes.setdefault(("gets" if node in new_nodes else "dropped", node), []).append(
                        int(group)
                    )
        nodes = {**old_state.shard_map.nodes, **state.shard_map.nodes}
        for (kind, node), groups in changes.items():
            self.add(now_ms, kind, node=nodes[node].name, groups=groups[:GROUPS_NAMED_MAX], count=len(groups))

    def _record_group_changes(self, now_ms: int, old_state: ClusterState, state: ClusterState) -> None:
        if old_state.placements is state.placements:
            return
        created = [int(group) for group in state.placements if group not in old_state.placements]
        removed = [int(group) for group in old_state.placements if group not in state.placements]
        for kind, groups in (("groups added", created), ("groups removed", removed)):
            if groups and SYSTEM_GROUP not in groups:
                self.add(now_ms, kind, groups=groups[:GROUPS_NAMED_MAX], count=len(groups))

    def describe(self, now_ms: int, after: int) -> JournalPage:
        """Returns the node's recent events, slow calls and load per second, for the dashboards. Each item has
        a serial number, and only items with a number above ``after`` are returned. To get only new items,
        pass the result's ``last`` as ``after`` in the next call."""
        return {
            "last": self._last_number,
            "events": _describe_events(now_ms, after, self._events),
            "slow": _describe_events(now_ms, after, self._slow),
            "seconds": [
                [second.number, second.span_ms, list(second.calls), second.refused]
                for second in self._seconds
                if second.number > after
            ],
        }


def _describe_events(now_ms: int, after: int, events: Iterable[RecentEvent]) -> list[dict[str, Any]]:
    return [
        {"number": event.number, "ms_ago": max(0, now_ms - event.at_ms), "kind": event.kind, **event.fields}
        for event in events
        if event.number > after
    ]
