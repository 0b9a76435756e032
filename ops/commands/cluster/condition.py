"""Determines a cluster's health, its contended primitives and its slow calls, and formats them for a
terminal."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Final, TypedDict

import trio

from quorate.ops.cli.output import Column, Row
from quorate.ops.cli.tables import printable
from quorate.ops.commands.cluster.columns import milliseconds
from quorate.router.client.client import Client
from quorate.router.wire.answers import ClaimedPartition, JournalPage, NodeObservation, SessionClient
from quorate.router.wire.status import Node, NodeStatus
from quorate.shards.engine.health.slowness import find_longest_phase
from quorate.shards.frontends.monitoring.dashboard.overview import Overview
from quorate.shards.frontends.monitoring.dashboard.session_ids import SessionIds
from quorate.shards.frontends.monitoring.observer import Observer, fetch_session_clients
from quorate.shards.frontends.monitoring.versions import read_release
from quorate.shards.replica.system.hosts import host_of_node

SLOW_MAX: Final = 10
"""How many of the latest slow calls are shown."""
NAME_SHOWN: Final = 32
"""The maximum number of characters of a name that a line shows."""
CLAIMS_SHOWN: Final = 3
"""The maximum number of sessions that a table cell lists."""
HOSTS_MIN: Final = 3
"""The number of hosts that a group needs in order to survive the loss of one host."""
_TITLES: Final = {
    "bad": "Some calls are blocked or failing",
    "warning": "The cluster is up, but needs attention",
    "info": "The cluster is healthy",
    "good": "The cluster is healthy",
}
_SHORT_VERDICTS: Final = {"bad": "CALLS WAIT", "warning": "AT RISK", "info": "healthy", "good": "healthy"}


class Problem(TypedDict):
    """Something that an operator should know. Its ``weight`` is one of these:

    - ``bad``: calls are blocked or failing.
    - ``warning``: the next failure may block calls.
    - ``info``: the cluster is healthy.
    """

    weight: str
    """``bad``, ``warning`` or ``info``."""
    text: str
    """The problem."""
    more: str
    """The problem's consequence, or what to do about it."""


class GroupSummary(TypedDict):
    """The number of groups, and the groups in trouble."""

    groups: int
    """Groups in the cluster."""
    leaderless: list[int]
    """Groups without a leader."""
    incomplete: list[int]
    """Groups that might stop if one more host stopped now. Such groups fail the check of ``--replicas``."""
    fragile: list[int]
    """Groups on fewer than three hosts."""
    unproven: list[int]
    """Groups in which some replica still lacks entries that were committed before the command began."""


class Contention(TypedDict):
    """The sessions that hold a primitive or one of its keys, and those that wait for it.

    In each session's row, ``session`` is a prefix of the session's id, and ``what`` says what the session
    holds or waits for. If the session's client is connected, the row also has the client's ``name``, ``host``
    and ``user``.
    """

    type: str
    """The primitive's type."""
    namespace: str
    """The primitive's namespace."""
    name: str
    """The primitive's name."""
    key: str | None
    """The locked key of a map."""
    holders: list[Row]
    """Sessions that hold the primitive or key."""
    waiting: list[Row]
    """Sessions that wait for the primitive or key."""


class Verdict(TypedDict, total=False):
    """The command computes these keys from the answers of all nodes. If the answering node cannot reach
    another node, the command asks that other node directly. Either all keys are present, or none are. They
    are missing if the answering node does not report its health in time.

    Each item of ``slow`` has the fields of the [log line](docs/run/monitor.md#slow-calls). It also has ``at``
    in seconds since 1970, the ``node`` that served the call, and ``where`` most of the time went.
    """

    health: list[Problem]
    """Problems, the worst first; empty if there are none."""
    awaited: list[str]
    """Sentences that name the nodes that are holding up a cluster change or ``--replicas``. Each sentence
    includes a remedy."""
    running: list[int]
    """Numbers of the nodes that are up."""
    led: GroupSummary
    """Groups in trouble."""
    waiting: list[Contention]
    """Primitives that sessions wait for."""
    slow: list[Row]
    """The last 10 slow calls of all nodes."""


class JudgedStatus(NodeStatus, Verdict):
    """A node's status with the verdict on its cluster."""


def _format_time(seconds: float) -> str:
    return time.strftime("%H:%M:%S", time.localtime(seconds))


def _format_sessions(claims: Sequence[Row]) -> str:
    named = ", ".join(f"{client_name(claim)} {claim['session']}" for claim in claims[:CLAIMS_SHOWN])
    more = len(claims) - CLAIMS_SHOWN
    return f"{named} and {more} more" if more > 0 else named or "-"


WAITING: Final = (
    "type",
    "name",
    Column("key"),
    Column("holders", _format_sessions, "held by"),
    Column("waiting", _format_sessions),
)
SLOW: Final = (
    Column("at", _format_time, "time"),
    Column("operation", title="slow call"),
    Column("calls"),
    Column("total_ms", milliseconds, "took"),
    Column("where", title="mostly in"),
    "group",
    "node",
)
_PHASE_LABELS: Final = {
    "queue_ms": "queue",
    "sync_ms": "the leader's disk",
    "replication_ms": "network, other disks",
    "apply_ms": "the operation",
    "wait_ms": "waiting for the state",
    "read_ms": "the operation",
}
_DATABASE_PHASE_LABELS: Final = {**_PHASE_LABELS, "sync_ms": "the database", "replication_ms": "the database"}

Ask = Callable[[Sequence[Node]], Awaitable[Mapping[int, NodeStatus]]]
"""A function that asks nodes for their status, each over a direct connection."""


class HealthCheck:
    """Determines the cluster's health through one client. From the second call on, the verdict also includes
    problems that have persisted since the previous call."""

    def __init__(self, client: Client, ask_directly: Ask) -> None:
        """``ask_directly`` fetches the status of nodes over direct connections. It is used for nodes that the
        client's own node cannot reach."""
        self._client: Final = client
        self._ask_directly: Final = ask_directly
        self._ids: Final = SessionIds()
        self._observer: Final = Observer(self._ids)
        self._overview: Overview | None = None

    async def ask(self, status: NodeStatus, limit_s: float) -> Verdict:
        """Asks all nodes that ``status`` lists, and returns the verdict. The verdict is empty if the node
        that reported ``status`` does not answer."""
        nodes = status["nodes"]
        connected = [node["node"] for node in nodes if node["connected"]]
        observed = await self._observer.look(self._client, connected, limit_s)
        # Ask the nodes that did not answer over direct connections. A node behind a broken link must not be
        # mistaken for dead, or the advice would be to replace that node or to recover the cluster.
        if silent := [node for node in nodes if node["node"] not in observed.answers]:
            answers = {
                node: _to_observation(node_status)
                for node, node_status in (await self._ask_directly(silent)).items()
                # Skip a node that reports another cluster: it has lost its data directory.
                if node_status["cluster"] == status["cluster"]
            }
            observed = observed._replace(answers={**answers, **observed.answers})
            connected = sorted({*connected, *answers})
        if status["node"] not in observed.answers:
            return {}
        # The exit code is based on ``status``, so the verdict must use the same readiness.
        observed.answers[status["node"]]["status"]["ready"] = status["ready"]
        if self._overview is None:
            names = {node["node"]: node["name"] for node in nodes}
            self._overview = Overview(names.get(status["node"], ""))
        sections = self._overview.take(time.time(), nodes, connected, observed)
        sessions = {claim["session"] for one in observed.contended for claim in one["claims"]}
        clients: Mapping[str, SessionClient] = {}
        with trio.move_on_after(limit_s):
            clients = await fetch_session_clients(self._client, self._ids, sessions)
        phase_labels = _DATABASE_PHASE_LABELS if "database" in status else _PHASE_LABELS
        return {
            "health": [
                {"weight": finding.weight, "text": finding.text, "more": finding.details}
                for finding in self._overview.health
            ],
            "awaited": [f"{reason.text} {reason.details}" for reason in self._overview.awaited],
            "running": connected,
            "led": {
                "groups": len(self._overview.led),
                "leaderless": [group for group, is_led in self._overview.led.items() if not is_led],
                "incomplete": list(self._overview.incomplete),
                "fragile": _find_fragile_groups(nodes, observed.replicas),
                "unproven": self._overview.progress.unproven_groups,
            },
            "waiting": [row for one in observed.contended for row in _contention_rows(one, clients)],
            "slow": [
                {**call, "where": phase_labels[find_longest_phase(call)]}
                for call in list(sections["slow"].values())[-SLOW_MAX:]
            ],
        }

    def with_versions(self, status: NodeStatus) -> NodeStatus:
        """Returns ``status`` with the versions and feature levels that :meth:`ask` has learned from the other
        nodes. ``status`` lacks them because a node knows only its own version, and no level until it has
        joined."""
        sections = {} if self._overview is None else self._overview.sections
        rows = {row["node"]: row for row in sections.get("nodes", ())}
        nodes: list[Node] = []
        for node in status["nodes"]:
            row = rows.get(node["node"], node)
            nodes.append(
                {**node, "release": read_release(row) or read_release(node), "level": row.get("level")}
            )
        level = status.get("level") or sections.get("cluster", {}).get("level")
        return {**status, "nodes": nodes, "level": level}


def _find_fragile_groups(nodes: Sequence[Node], replicas: Mapping[int, Sequence[int]]) -> list[int]:
    """Returns the groups whose replicas are on too few hosts to survive the loss of one host."""
    hosts = {node["node"]: host_of_node(node["name"]) for node in nodes}
    return [
        group
        for group, members in sorted(replicas.items())
        if len({hosts.get(node) for node in members}) < HOSTS_MIN
    ]


def _to_observation(status: NodeStatus) -> NodeObservation:
    """Builds a substitute ``observe`` answer from the status of a node that was asked directly. The answer
    lists incoming snapshots as problems, because they may be saturating the node's link."""
    receiving = [one["group"] for one in status["groups"] if any("from" in sent for sent in one["snapshots"])]
    problems = [["replicas", f"catching up in group {group}"] for group in receiving]
    journal: JournalPage = {"last": 0, "seconds": [], "events": [], "slow": []}
    answer: NodeObservation = {"status": status, "waiting": [], "journal": journal, "problems": problems}
    for node in status["nodes"]:
        if node["node"] == status["node"] and (release := read_release(node)):
            answer["release"] = release
    return answer


def _contention_rows(partition: ClaimedPartition, clients: Mapping[str, SessionClient]) -> list[Contention]:
    """Returns a row for each lock that sessions wait for. A map gets one row per locked key. Any other
    primitive gets a single row."""
    namespace, name = partition["name"] or ("", "")
    rows: dict[str, Contention] = {}
    for claim in partition["claims"]:
        row = rows.setdefault(
            claim["key"],
            {
                "type": partition["type"],
                "namespace": namespace,
                "name": name,
                "key": claim["key"] or None,
                "holders": [],
                "waiting": [],
            },
        )
        client = {"session": claim["session"], "what": claim["what"], **clients.get(claim["session"], {})}
        row["waiting" if claim["waits"] else "holders"].append(client)
    return [row for row in rows.values() if row["waiting"]]


def client_name(claim: Row) -> str:
    """Returns the name of a session's client. If the client has no name, returns its host."""
    return claim.get("name") or claim.get("host") or "disconnected"


def _worst_weight(status: Verdict) -> str:
    reasons = status["health"]
    return reasons[0]["weight"] if reasons else "good"


def running(status: JudgedStatus) -> list[Node]:
    """Returns the nodes that are up, including nodes that the answering node cannot reach."""
    return [one for one in status["nodes"] if one["connected"] or one["node"] in status.get("running", ())]


def format_short_verdict(status: Verdict) -> str:
    """The verdict in a word or two."""
    return _SHORT_VERDICTS[_worst_weight(status)]


def format_title(status: JudgedStatus) -> str:
    """The verdict in a sentence."""
    nodes, groups = status["nodes"], status["led"]["groups"]
    up, led = running(status), groups - len(status["led"]["leaderless"])
    members = f"{len(up)} of {len(nodes)} nodes up"
    hosts = {host_of_node(node["name"]) for node in nodes}
    if len(hosts) < len(nodes):
        hosts_up = {host_of_node(node["name"]) for node in up}
        members = f"{len(hosts_up)} of {len(hosts)} hosts and {members}"
    if "database" in status:
        name, count = status["database"]["name"], status["database"]["standbys"]
        members = f"{printable(name)} is active, {count or 'no'} standby{'s' if count > 1 else ''} ready"
    return f"{_TITLES[_worst_weight(status)]}: {members}, {led} of {groups} groups with a leader."


def format_problems(status: Verdict) -> list[str]:
    """Returns a line for each health problem, the worst first."""
    return [printable(f"- {reason['text']} {reason['more']}".rstrip()) for reason in status["health"]]


def waiting_line(row: Contention) -> str:
    """Formats one line that lists a lock's holders and the sessions that wait for it."""
    key = "" if row["key"] is None else f", key {_shorten(row['key'])}"
    name = _shorten(f"{row['namespace']}/{row['name']}" if row["namespace"] else row["name"])
    return (
        f"{row['type']} {name}{key}: held by {_format_sessions(row['holders'])}; "
        f"{len(row['waiting'])} waiting: {_format_sessions(row['waiting'])}"
    )


def _shorten(name: str) -> str:
    return name if len(name) <= NAME_SHOWN else name[: NAME_SHOWN - 1] + "…"


def slow_line(row: Row) -> str:
    calls = f" ({row['calls']} calls)" if row["calls"] > 1 else ""
    return (
        f"{_format_time(row['at'])} {row['operation']}{calls} took {milliseconds(row['total_ms'])}, "
        f"mostly in {row['where']}; group {row['group']}, led by {row['node']}"
    )
