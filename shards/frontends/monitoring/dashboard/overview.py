"""Combines the answers of all nodes into one view of the cluster, for the dashboard, ``status`` and ``top``.

No node knows whether the cluster is healthy. Each knows only its own replicas and links, and the leader of
group 0 knows the members. So ``Observer`` polls all of them, and :meth:`Overview.take` derives three results:

- ``led``: whether each group has a leader. It decides the exit code of ``quorate status``.
- ``incomplete``: the groups that might stop if a host stops now. It decides ``quorate status --replicas``.
- ``health``: the problems that operators are shown, whose texts come from ``shards/engine/health/``.

For example, n1 and n2 cannot reach each other, and n3 leads a group with replicas on all three. The leader
sees two followers that are up to date. Yet if n3 stops, the others cannot elect a leader. Only the links that
n1 and n2 report show this, so the group is incomplete.

A node's failure to answer proves little. A node may be busy, behind a broken link, or too old to know the
request. Advice to replace such a node would give up a healthy copy. So a connected node's last answer counts
for ``SILENCE_TIMEOUT_S``, and a node counts as running if any other node reaches it.

Some results need two polls: rates, replicas that do not catch up (``ReplicaProgress``), and deadlocks
(``blocking.py``). Keep one ``Overview`` for as long as you poll.
"""

from __future__ import annotations

from collections.abc import Collection, Container, Mapping, Sequence
from typing import Any, Final

from quorate.router.wire.answers import ClusterMember, JournalPage, NodeCondition, NodeObservation
from quorate.router.wire.status import Database, Node
from quorate.shards.engine.health.copies import check_leaders, collect_links, judge_copies
from quorate.shards.engine.health.copying import collect_move_progress
from quorate.shards.engine.health.facts import NodeRow, Settings, find_older_nodes, process_levels
from quorate.shards.engine.health.progress import ReplicaProgress
from quorate.shards.engine.health.rates import (
    NodeLoad,
    Statuses,
    apply_process_name,
    build_frame,
    database_of,
)
from quorate.shards.engine.health.slowness import SLOW_S
from quorate.shards.engine.health.verdict import collect_findings
from quorate.shards.engine.health.waits import explain_wait
from quorate.shards.engine.health.wording import Reason
from quorate.shards.frontends.monitoring.dashboard.blocking import LastingClaimFilter, find_cycles
from quorate.shards.frontends.monitoring.dashboard.events import EventFeed
from quorate.shards.frontends.monitoring.dashboard.load import ClusterLoad
from quorate.shards.frontends.monitoring.observer import PollResult
from quorate.shards.frontends.monitoring.versions import collect_feature_levels, read_release

SLOW_CALLS_MAX: Final = 200
SILENCE_TIMEOUT_S: Final = 5.0
"""A connected node that has not answered for this many seconds is shown as down."""
RATE_INTERVAL_S_MAX: Final = 10.0
"""Rates are not computed if two polls are further apart than this, since they would say little about the
current load."""
KEYED_SECTIONS: Final = frozenset(("groups", "load", "events", "slow"))
"""The sections that consist of rows by key. Only their changed rows are sent to a page."""

Sections = dict[str, Any]


class Overview:
    """Combines the nodes' answers from successive polls into one view of the cluster, and keeps the history
    that this needs."""

    def __init__(self, local_name: str) -> None:
        """``local_name`` is the name of the node that serves the dashboard."""
        self._local_name = local_name
        self._database: Database | None = None
        """The active process's last view of the database; None for a Raft cluster."""
        self._answers: Final[dict[int, tuple[float, NodeObservation]]] = {}
        """The last answer of each node, and when it came."""
        self._members: Mapping[int, ClusterMember] = {}
        """The members, from the last answer of the leader of group 0."""
        self._previous_statuses: Statuses = {}
        self._previous_poll_s = 0.0
        self._load: Final = ClusterLoad()
        self._feed: Final = EventFeed()
        self._lasting: Final = LastingClaimFilter()
        self.progress: Final = ReplicaProgress()
        self._slow_calls: Final[dict[int, dict[str, Any]]] = {}
        self._slow_next = 0
        self.sections: Sections = {}
        """The latest state of all sections."""
        self.health: Sequence[Reason] = ()
        self.awaited: Sequence[Reason] = ()
        """The conditions that an unfinished operator command is waiting for. They are shown when such a
        command cannot finish."""
        self.led: Mapping[int, bool] = {}
        """For every group of the cluster, whether any node knows of a leader for it."""
        self.incomplete: Sequence[int] = ()
        """The groups that might stop if a host stops now."""

    def take(
        self, now_s: float, nodes: Sequence[Node], connected: Container[int], observed: PollResult
    ) -> Sections:
        """Updates the overview with a new poll: the cluster's nodes, the ids of the connected nodes, and
        their latest answers. Returns the new state of all sections."""
        new_answers, cluster, replicas = observed.answers, observed.cluster, observed.replicas
        self._answers.update((node, (now_s, answer)) for node, answer in new_answers.items())
        # Recent earlier answers count too, since a node may be too busy to answer every poll.
        answers = {
            node: answer
            for node, (at_s, answer) in self._answers.items()
            if node in connected and now_s - at_s < SILENCE_TIMEOUT_S
        }
        statuses = {node: answer["status"] for node, answer in answers.items()}
        database = self._database = database_of(statuses) or self._database
        if database is not None:
            nodes, self._local_name = apply_process_name(nodes, database), database["name"]
        elapsed_s = now_s - self._previous_poll_s
        frame = build_frame(
            nodes, statuses, self._previous_statuses if elapsed_s < RATE_INTERVAL_S_MAX else None, elapsed_s
        )
        self._previous_statuses, self._previous_poll_s = statuses, now_s
        names = {node["node"]: node["name"] for node in nodes}
        for node, answer in new_answers.items():
            self._record_journal(now_s, names[node], names, answer["journal"])
        if cluster is not None:
            self._members = {node["node"]: node for node in cluster["nodes"]}
        levels = collect_feature_levels(nodes, statuses)
        older, links = find_older_nodes(levels), collect_links(statuses)
        node_rows = []
        for row in frame["nodes"]:
            node = row["node"]
            peers = [(name, links[other, node]) for other, name in names.items() if (other, node) in links]
            node_answer, member = answers.get(node), self._members.get(node)
            node_rows.append(
                _make_node_row(row, node_answer, member, peers, level=levels[node], is_older=node in older)
            )
        if database is not None:
            levels = process_levels(database)
        waiting = {group: calls for answer in answers.values() for group, calls in answer["waiting"]}
        groups = {row["group"]: {**row, "waiting": waiting.get(row["group"], 0)} for row in frame["groups"]}
        self.led = check_leaders(statuses, connected, replicas)
        leaderless = [group for group, is_led in self.led.items() if not is_led]
        self.progress.take(now_s, {node: answer["status"] for node, answer in new_answers.items()})
        copies = judge_copies(
            names,
            answers,
            replicas,
            connected=connected,
            cluster=cluster,
            progress=self.progress,
            now_s=now_s,
        )
        self.incomplete = copies.incomplete
        settings = _collect_settings(answers.values())
        # Without a leader of group 0, the nodes still know the level.
        reported_levels = [status.get("level") or 0 for status in statuses.values()]
        level = (max(reported_levels, default=0) or None) if cluster is None else cluster["level"]
        settings["unused_level"] = _unused_level(levels, None if cluster is None else cluster["level"])
        slow = [call for call in self._slow_calls.values() if now_s - call["at"] < SLOW_S]
        deadlocks = find_cycles(self._lasting.keep_lasting(now_s, observed.contended))
        self.health = collect_findings(
            self._local_name,
            node_rows,
            groups=frame["groups"],
            leaderless=leaderless,
            cluster=cluster,
            circles=len(deadlocks),
            settings=settings,
            slow=slow,
            database=database,
            copies=copies,
        )
        self.awaited = explain_wait(self.health, node_rows, frame["groups"], cluster, copies)
        moved = collect_move_progress(node_rows)
        self.sections = {
            "own": self._local_name,
            "cluster": {
                "id": frame["cluster"],
                "answers": cluster is not None,
                "level": level,
                "paused": cluster is not None and cluster["paused"],
                "moves": []
                if cluster is None
                else [{**moved.get(move["move"], {}), **move} for move in cluster["moves"]],
                "map_version": max((status["map_version"] or 0 for status in statuses.values()), default=0),
            },
            "health": [{**reason._asdict(), "more": reason.details} for reason in self.health],
            "nodes": node_rows,
            "groups": groups,
            "load": self._load.rows(now_s),
            "events": dict(self._feed.shown),
            "slow": dict(self._slow_calls),
            "contended": list(observed.contended),
            "circles": deadlocks,
            **({} if database is None else {"database": database}),
        }
        return self.sections

    def _record_journal(
        self, now_s: float, name: str, names: Mapping[int, str], journal: JournalPage
    ) -> None:
        self._load.add(now_s, journal["seconds"])
        self._feed.add(now_s, name, journal["events"], names, is_own=name == self._local_name)
        for line in journal["slow"]:
            if "left_out" in line:
                continue
            self._slow_next += 1
            at_s = round(now_s - line["ms_ago"] / 1000, 3)
            fields = {key: value for key, value in line.items() if key not in ("number", "ms_ago", "kind")}
            self._slow_calls[self._slow_next] = {"at": at_s, "node": name, **fields}
        while len(self._slow_calls) > SLOW_CALLS_MAX:
            del self._slow_calls[min(self._slow_calls, key=lambda number: self._slow_calls[number]["at"])]


def _unused_level(levels: Mapping[int, int | None], level: int | None) -> int | None:
    """Returns the highest feature level that all nodes support, if that is above the cluster's current
    ``level``. Otherwise returns None."""
    known = [one for one in levels.values() if one is not None]
    if level is None or not known or len(known) < len(levels) or min(known) <= level:
        return None
    return min(known)


def _collect_settings(answers: Collection[NodeObservation]) -> Settings:
    """Returns the state of the last backup and the quotas that are reached, from the node with the newest
    shard map. The backup is left out if no node has a backup schedule, since an old failure then does not
    matter."""
    latest = max(answers, key=lambda answer: answer["status"]["map_version"] or 0, default=None)
    if latest is None:
        return {}
    is_scheduled = any(answer.get("saves_backups") for answer in answers)
    return {
        "backup": latest["status"].get("backup") if is_scheduled else None,
        "full": latest.get("full", {}),
        "stale_counts": max(answer.get("stale_counts", 0) for answer in answers),
        "lacks_access_control": latest.get("lacks_access_control", False),
    }


def _make_node_row(
    row: NodeLoad,
    answer: NodeObservation | None,
    member: ClusterMember | None,
    peers: Sequence[tuple[str, bool]],
    *,
    level: int | None,
    is_older: bool,
) -> NodeRow:
    """Builds the dashboard's row for one node. ``peers`` has a pair for each other node that has answered:
    that node's name, and whether it is connected to the row's node."""
    condition: NodeCondition = {} if answer is None else answer
    status = None if answer is None else answer["status"]
    return {
        **row,
        "state": "active" if member is None else member["state"],
        "ready": status is None or status["ready"],
        "labels": {} if member is None else member["labels"],
        "problems": condition.get("problems", []),
        "warnings": condition.get("warnings", []),
        "unreachable": condition.get("unreachable", {}),
        "disk": condition.get("disk"),
        "connections": condition.get("connections"),
        "connections_max": condition.get("connections_max"),
        "dashboard": condition.get("dashboard"),
        "release": read_release(condition),
        "level": level,
        "alarms": [] if status is None else status.get("alarms", []),
        "failed_calls": [] if status is None else status.get("failed_calls", []),
        "differing": [] if status is None else status.get("differing", []),
        "copies": [] if status is None else status.get("copies", []),
        "lacking_bytes": 0 if status is None else status.get("lacking_bytes", 0),
        "is_older": is_older,
        "reached_by": [name for name, is_up in peers if is_up],
        "missed_by": [name for name, is_up in peers if not is_up],
    }


def diff_sections(before: Sections, now: Sections) -> Sections:
    """Returns the sections of ``now`` that differ from ``before``. For a section with keyed rows, only the
    changed rows and the removed keys are included."""
    diff: Sections = {}
    for name, section in now.items():
        if name in before and before[name] == section:
            continue
        if name not in KEYED_SECTIONS:
            diff[name] = section
            continue
        previous = before.get(name, {})
        diff[name] = {
            "rows": {key: row for key, row in section.items() if previous.get(key) != row},
            "gone": [key for key in previous if key not in section],
        }
    return diff


def as_full_update(current: Sections) -> Sections:
    """Returns all sections in the format of :func:`diff_sections`, for a page that needs the complete
    state."""
    return {
        name: {"rows": section, "gone": []} if name in KEYED_SECTIONS else section
        for name, section in current.items()
    }
