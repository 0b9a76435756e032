"""Builds the dashboard's event feed: turns the events that nodes have recorded into text, and merges
duplicates."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from quorate.shards.replica.system.drains import MANUAL, SLOW

FEED_MAX: Final = 300
MERGE_WINDOW_S: Final = 3.0
"""Several nodes may report that they lost, or connected to, the same peer. The feed merges such reports into
one event if they are at most this many seconds apart."""
_CLUSTER_EVENT_KINDS: Final = frozenset(
    (
        "joined",
        "state",
        "removed",
        "move",
        "moved",
        "groups added",
        "groups removed",
        "level",
        "paused",
        "resumed",
        "drain",
        "absence",
        "doubling",
        "slots even",
        "gets",
        "dropped",
    )
)
"""The kinds of events that every node records. The feed shows only the local node's copy of each."""
_PEER_EVENT_KINDS: Final = frozenset(("connected", "disconnected"))
_STATES: Final = {
    "active": "is an active member",
    "spare": "is a spare",
    "leaving": "is being removed",
    "lost": "was declared lost; its replicas are replaced",
}
_DRAINS: Final = {
    MANUAL: ("info", "was drained"),
    SLOW: ("warning", "was drained because it is slow"),
    None: ("good", "is no longer drained"),
}


class EventFeed:
    """The latest events of the cluster."""

    def __init__(self) -> None:
        self.shown: Final[dict[int, dict[str, Any]]] = {}
        """The events to show, by serial number. Each has its Unix time, the node that reported it, its
        severity (``weight``: ``info``, ``good`` or ``warning``) and its text."""
        self._last_number = 0
        self._peers: Final[dict[tuple[str, str], tuple[int, float, list[str]]]] = {}
        """For each (event kind, peer): the serial number and time of the last such event, and the nodes that
        reported it."""
        self._names: Final[dict[int, str]] = {}
        """The names of nodes by id, including those that have left the cluster."""

    def add(
        self,
        now_s: float,
        node: str,
        events: Sequence[Mapping[str, Any]],
        names: Mapping[int, str],
        *,
        is_own: bool,
    ) -> None:
        """Adds the newest events of the node ``node`` to the feed. ``names`` has the names of all nodes, by
        id. ``is_own`` says that ``node`` is the node that serves the dashboard."""
        self._names.update(names)
        for event in events:
            if event["kind"] == "removed":
                self._names[event["peer"]] = event["node"]
        for event in events:
            kind, at_s = event["kind"], now_s - event["ms_ago"] / 1000
            if kind in _PEER_EVENT_KINDS:
                peer = event["peer"]
                self._add_peer_event(at_s, node, kind, self._names.get(peer, f"node {peer}"))
            elif is_own or kind not in _CLUSTER_EVENT_KINDS:
                reporter = "" if kind in _CLUSTER_EVENT_KINDS else node
                self._show(at_s, reporter, *describe_event(kind, event))
        while len(self.shown) > FEED_MAX:
            del self.shown[min(self.shown, key=lambda number: self.shown[number]["at"])]

    def _add_peer_event(self, at_s: float, node: str, kind: str, peer: str) -> None:
        number, last_s, reporters = self._peers.get((kind, peer), (0, 0.0, []))
        weight, verb = ("good", "connected to") if kind == "connected" else ("warning", "lost")
        if number in self.shown and abs(at_s - last_s) <= MERGE_WINDOW_S:
            if node not in reporters:
                reporters.append(node)
            shown = self.shown[number]
            text = f"{', '.join(sorted(reporters))} {verb} {peer}"
            self.shown[number] = {**shown, "node": "", "text": text}
            return
        number = self._show(at_s, "", weight, f"{node} {verb} {peer}")
        self._peers[kind, peer] = number, at_s, [node]

    def _show(self, at_s: float, node: str, weight: str, text: str) -> int:
        self._last_number += 1
        self.shown[self._last_number] = {"at": round(at_s, 3), "node": node, "weight": weight, "text": text}
        return self._last_number


def describe_event(kind: str, event: Mapping[str, Any]) -> tuple[str, str]:
    """Returns an event's severity (``info``, ``good`` or ``warning``) and its text."""
    if kind == "started":
        return "info", "started"
    if kind == "leads":
        return "info", f"became the leader of {_format_groups(event)}"
    if kind == "joined":
        return "good", f"{event['node']} joined the cluster"
    if kind == "removed":
        return "info", f"{event['node']} left the cluster"
    if kind == "state":
        weight = "warning" if event["state"] == "lost" else "info"
        return weight, f"{event['node']} {_STATES.get(event['state'], event['state'])}"
    if kind in ("move", "moved"):
        verb = "began to move" if kind == "move" else "moved"
        direction = f"from group {event['source']} to group {event['target']}"
        if event.get("abandoned"):
            return "info", f"{_format_slots(event['slots'])} did not move {direction}: the move was abandoned"
        return "info", f"{_format_slots(event['slots'])} {verb} {direction}"
    if kind in ("groups added", "groups removed"):
        return "info", f"{_format_groups(event)} {'added' if kind == 'groups added' else 'removed'}"
    if kind == "level":
        return "info", f"the cluster now uses the features of level {event['level']}"
    if kind == "disk full":
        return "warning", "takes no new data: its disk is full"
    if kind == "disk has space":
        return "good", "takes new data again: its disk has space"
    if kind in ("paused", "resumed"):
        return ("warning" if kind == "paused" else "info"), f"the balancer was {kind}"
    return _describe_maintenance(kind, event)


def _describe_maintenance(kind: str, event: Mapping[str, Any]) -> tuple[str, str]:
    if kind == "drain":
        weight, text = _DRAINS[event["why"]]
        return weight, f"{event['node']} {text}"
    if kind == "absence" and event["absent"]:
        return "warning", f"{event['node']} stays down, so other nodes get its replicas"
    if kind == "absence":
        return "good", f"{event['node']} no longer counts as absent"
    if kind == "copy waits":
        return "warning", "has no room on its disk for a copy of data"
    if kind == "doubling":
        return "info", f"the groups began to double to {event['count']}"
    if kind == "slots even":
        return "good", "the slots are now shared evenly among the groups"
    if kind == "gets":
        return "info", f"{event['node']} began to get a replica of {_format_groups(event)}"
    if kind == "dropped":
        return "info", f"{event['node']} no longer has a replica of {_format_groups(event)}"
    return "info", kind  # An event kind from a newer release.


def _format_slots(count: int) -> str:
    return "1 slot" if count == 1 else f"{count:,} slots"


def _format_groups(event: Mapping[str, Any]) -> str:
    groups, omitted = event["groups"], event["count"] - len(event["groups"])
    if event["count"] == 1:
        return f"group {groups[0]}"
    return f"{event['count']} groups: {', '.join(map(str, groups))}{' …' if omitted else ''}"
