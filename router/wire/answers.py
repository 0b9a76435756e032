"""The types of the answers to admin requests. The docstring of each answer's type names the operations that
return it.

``Client.admin`` returns ``Any``, so annotate the variable that takes its result. The rules at the top of
``status.py`` apply here too. An answer that the command line only prints has no type here.
"""

from __future__ import annotations

from typing import Any, NotRequired, TypedDict

from quorate.router.wire.status import DatabaseKey, NodeStatus, ReplicaState

# --- The cluster: shards/engine/admin/cluster_admin.py ------------------------------------------------------


class ClusterMember(TypedDict):
    """A node, as the leader of group 0 sees it."""

    node: int
    name: str
    state: str
    """``active``, ``spare``, ``leaving`` or ``lost``."""
    connected: bool
    replicas: int
    leaderships: int
    """The number of groups that the node should lead."""
    votes: bool
    takes_over: int | None
    labels: dict[str, str]
    client: str
    peer: str
    drained: NotRequired[str | None]
    """Why the node is drained, so that it leads no groups: ``manual`` or ``slow``."""
    slow: NotRequired[str | None]
    """Why the node counts as slow, in words."""


class SlotMove(TypedDict):
    """A move of slots between two groups."""

    move: int
    source: int
    target: int
    slots: int


class DiskShortage(TypedDict):
    """A node that would get replicas if its disk had room."""

    name: str
    bytes: int
    """The minimum number of bytes of free disk space that the node lacks."""
    needed: bool
    """Whether a group needs a replica on this node. If false, the replica would only improve the balance
    between nodes or zones."""


class Timeouts(TypedDict, total=False):
    """The cluster's timeouts: the answer to the admin operation ``timing``."""

    election_s: float
    heartbeat_s: float
    session_timeout_min_s: float


class Cluster(DatabaseKey, Timeouts):
    """The answer to the admin operation ``cluster``: the members, the settings and the changes in
    progress."""

    level: int
    paused: bool
    nodes: list[ClusterMember]
    nodes_left: NotRequired[int]
    """How many nodes have ever left the cluster."""
    groups: int
    replicas: int
    auto_groups: NotRequired[bool]
    replicas_left: NotRequired[int]
    """How many replicas must still be added, removed or moved before each group has the number of replicas in
    ``replicas``."""
    copy_after_s: NotRequired[float]
    """How long a node must be down before its replicas are copied to other nodes. 0 means that they are never
    copied."""
    absent: NotRequired[list[str]]
    """The nodes that have been down for ``copy_after_s`` or longer."""
    copy_in_s: NotRequired[dict[str, float]]
    """Maps the name of each node that is down to the seconds until its replicas are copied to other nodes.
    Nodes whose replicas will not be copied are left out."""
    without_room: NotRequired[list[str]]
    """The nodes that would get replicas if their disks had room."""
    lacks: NotRequired[list[DiskShortage]]
    """The nodes in ``without_room``, each with the disk space that it lacks."""
    critical_zones: NotRequired[list[str]]
    """The zones whose failure would leave some group without a majority, even if all other nodes are up."""
    changing_groups: int
    moves: list[SlotMove]
    balancing: bool
    slots_left: int
    """How many slots have yet to move."""
    evening_out_slots: bool
    emptied_groups: list[int]
    spare_after_s: NotRequired[float]
    leader_zone: NotRequired[str | None]
    machine_modules: NotRequired[list[str]]
    """The values of the answering node's ``--machine``."""


class BalancePlan(TypedDict):
    """The balancer's next steps: the answer to the admin operation ``plan``."""

    steps: list[str]
    more: bool


class MemberChange(TypedDict):
    """The answer to the admin operations ``member-remove`` and ``member-replace``."""

    node: int
    name: str
    state: str
    without_quorum: NotRequired[list[int]]
    also_leaving: NotRequired[list[int]]
    """Other nodes that are being removed."""


# --- Groups and sessions: group_admin.py --------------------------------------------------------------------


class Follower(TypedDict):
    """A replica of a group. ``match`` is the index of the replica's last log entry. Only the leader knows
    that index."""

    replica: int
    node: int
    match: int | None


class GroupReport(ReplicaState):
    """A replica's detailed state: the answer to the admin operation ``group``, and each item in the answers
    to ``groups`` and ``replicas``."""

    sequencer: NotRequired[int]
    """The node id of the sequencer. Only NOPaxos groups have one."""
    log_time_ms: int
    replicas: list[Follower]
    needs_snapshot: list[int]
    primitives: int
    more_primitives: bool
    overlay_bytes: int
    cache_bytes: int


class Registration(TypedDict):
    """A session's registration in one group: each item in the answer to the admin operation ``session``."""

    group: int
    id: str
    number: int
    timeout_ms: int
    heard_ms_ago: int
    ending: bool
    holdings: int
    waiting: NotRequired[int]


class SessionPage(TypedDict):
    """The answer to the admin operation ``sessions``. To get the next page, pass the cursor ``behind`` to
    that operation."""

    sessions: list[Registration]
    behind: int | None


# --- Nodes and primitives: observing.py ---------------------------------------------------------------------


class DiskSpace(TypedDict):
    """The disk of a node's directory."""

    free_bytes: int
    size_bytes: int


class NodeCondition(TypedDict, total=False):
    """A node's own diagnosis, from ``shards/frontends/monitoring/health.py``. Empty while the node starts."""

    problems: list[list[str]]
    """The name and message of each ``/readyz`` check that fails."""
    warnings: list[str]
    unreachable: dict[str, str]
    """Maps each disconnected peer to the reason why it is not connected."""
    full: dict[str, list[str]]
    """Maps each namespace to the quotas that it has reached."""
    stale_counts: int
    """The number of namespaces whose usage counts are out of date. Only the leader of group 0 reports
    this."""
    saves_backups: bool
    lacks_access_control: bool
    """Whether the node has TLS, but access control is off."""
    disk: DiskSpace
    dashboard: str | None
    release: str
    connections: int
    connections_max: int


class JournalPage(TypedDict):
    """A node's recent history. ``shards/replica/telemetry/journal.py`` defines the entries."""

    last: int
    events: list[dict[str, Any]]
    slow: list[dict[str, Any]]
    seconds: list[list[Any]]
    boot: NotRequired[str]
    """The node's boot id, which changes at each restart. The entry number ``last`` is valid only for this
    boot id."""


class NodeObservation(NodeCondition):
    """A node's health, status and recent events: the answer to the admin operation ``observe``."""

    status: NodeStatus
    waiting: list[list[int]]
    """A (group, number of waiting calls) pair for each group that the node leads."""
    journal: JournalPage


class SessionClient(TypedDict):
    """The client of a session: each value in the answer to the admin operation ``clients``."""

    name: str
    host: str
    user: str


class SessionRow(TypedDict):
    """The base type of the result rows that have a session id."""

    session: str


class PrimitiveRow(TypedDict):
    """The base type of the result rows that describe a primitive."""

    id: list[int]
    type: str
    name: list[str] | None
    """The primitive's namespace and name. None if the name is stored in another group."""


class Claim(SessionRow):
    """A session's grant, or its wait for a grant: each item in the answer to the admin operation ``claims``.
    ``primitives/wire/claims.py`` explains the keys."""

    waits: bool
    what: str
    key: str
    number: NotRequired[int]


class ClaimedPartition(PrimitiveRow):
    """A partition with its holders and waiters: each item in the answers to the admin operations
    ``contended`` and ``held``."""

    slot: int
    partition: int
    claims: list[Claim]


class QueueStats(TypedDict):
    """The size of a plain queue."""

    namespace: str
    name: str
    size: int


class WorkQueueStats(TypedDict):
    """The task counts of a work queue. ``WorkStats`` explains them."""

    namespace: str
    name: str
    ready: int
    delayed: int
    assigned: int
    dead: int
    waiting: int
    submitted: int
    completed: int
    oldest_s: float | None
    """How long the oldest ready task has waited; None if its row does not record that time."""
    blocked: NotRequired[int]
    """Absent if no task is blocked."""
    paused: NotRequired[bool]
    """Absent unless the queue is paused."""


class ConsumerStats(TypedDict):
    """The lag of a log's named consumer."""

    namespace: str
    name: str
    consumer: str
    lag: int
    has_more: bool
    """Whether the page leaves out other consumers of this log."""


class QueuePage(TypedDict):
    """One page of queue statistics: the answer to the admin operation ``queues``."""

    work_queues: list[WorkQueueStats]
    queues: list[QueueStats]
    consumers: list[ConsumerStats]
    following: bytes | None
    """The cursor of the next page."""


class RunningTask(SessionRow):
    """A task that a worker is running."""

    id: int
    attempt: int
    running_s: float | None
    """How long the task has been running; None if its row does not record that time."""


class RunningPage(TypedDict):
    """One page of running tasks: the answer to the admin operation ``running``."""

    tasks: list[RunningTask]
    following: bytes | None


class BusyPrimitive(PrimitiveRow):
    """The call rate of a primitive, or of one of its keys."""

    key: str
    calls_s: float


class BusySession(SessionRow):
    """The call rate of a session."""

    calls_s: float


class Busiest(TypedDict):
    """The primitives, keys and sessions with the highest call rates: the answer to the admin operation
    ``busiest``."""

    primitives: list[BusyPrimitive]
    keys: list[BusyPrimitive]
    sessions: list[BusySession]


class PartitionPlace(TypedDict):
    """The slot and the group of a partition."""

    partition: int
    slot: int
    group: int


class PrimitiveDescription(TypedDict):
    """The answer to the admin operation ``primitive-info``, which the client computes itself; see
    ``router/client/admin.py``."""

    name: str
    namespace: str
    type: str
    id: list[int]
    created: int
    pinned: bool
    config: bytes
    settings: dict[str, int | None]
    """The primitive's settings, such as a work queue's ``attempts``, as created or last configured. A value
    of None means not set."""
    deleting: bool
    partitions: list[PartitionPlace]


# --- Access control: user_admin.py --------------------------------------------------------------------------


class RoleRight(TypedDict):
    """One right of a role: the answer to the admin operation ``role-set``. A ``namespace`` or ``type`` of
    None matches every namespace or type. Either ``name`` or ``prefix`` is None."""

    role: str
    right: str
    namespace: str | None
    type: str | None
    name: str | None
    prefix: str | None
    removed: NotRequired[bool]
    """Whether the role had a right with this scope, which is now removed. Present only if the right was set
    to ``none``."""
    created: NotRequired[bool]
    """Whether this operation has created the role. Present only if the right was set to ``none``."""


class AccessList(TypedDict):
    """The answer to the admin operation ``access``: all users, roles and tokens. ``you`` and ``your_token``
    identify the caller."""

    on: bool
    you: str
    your_token: NotRequired[str]
    users: list[dict[str, object]]
    roles: list[RoleRight]
    tokens: list[dict[str, object]]


class AccessPage(TypedDict):
    """One page of users, roles or tokens. The admin operation ``access`` returns this if it is given a list's
    name (``users``, ``roles`` or ``tokens``) and a start key. ``rows`` has the entries after that key. Use an
    empty key for the first page. ``behind`` is the key for the next page, or None. If the list's name is
    empty, no rows are returned."""

    on: bool
    you: str
    your_token: str
    user_count: int
    rows: list[Any]
    behind: str | None
