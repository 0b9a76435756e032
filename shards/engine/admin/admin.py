"""Accepts admin requests, and routes each to the node and the handler that serve it.

An ADMIN frame names an operation and its arguments, and any node accepts it. The table in which the operation
is listed decides where it runs:

- ``DashboardQueries.local_handlers``: here, at once.
- ``DashboardQueries.node_handlers`` and ``backup-cursors``: at the node that the first argument names.
- ``GroupAdministration.operations`` and ``DashboardQueries.group_handlers``: at the leader of the group that
  the first argument names.
- ``ClusterAdministration.operations``: at the leader of group 0.

For example, ``quorate pause`` reaches n2 while n1 leads group 0. n2 checks the caller's rights and forwards
the request. n1 waits for a ReadIndex round, checks the request against the cluster's state, logs a record,
and replies once it has applied that record. n2 passes the reply on. A request is forwarded over one hop only:
a node that does not lead refuses it, and n2 tries the next candidate.

The ReadIndex round is necessary because a new leader has yet to apply its predecessors' entries, and a
deposed leader may not know that it has been replaced. Either would decide by stale state.

For the same reason, changes of the cluster run one at a time: each change waits until the records of all
earlier changes are applied, even if their requests have timed out. So an operation may check the state and
log whole rows, without a condition in its records. The records are either applied to the state that was
checked, or never commit.

A request fails after ``WAIT_MS`` without a reply. The client may then retry the request only if it is
read-only. So add each new read-only operation to ``READ_ONLY_OPERATIONS`` in ``access/control.py``. Otherwise
its timeout counts as an unknown outcome, and the audit log records every call.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping
from typing import Any, Final

from quorate.primitives.errors import Code, ProtocolError
from quorate.primitives.wire.codec import encode_value
from quorate.primitives.wire.ids import SYSTEM_GROUP, GroupId, NodeId
from quorate.primitives.wire.records import encode_answer
from quorate.router.wire.frames import FrameKind, malformed_error
from quorate.shards.engine.access.audit import UNKNOWN_CALLER, Caller
from quorate.shards.engine.access.control import READ_ONLY_OPERATIONS
from quorate.shards.engine.access.guard import Guard
from quorate.shards.engine.access.holds import CHECK_OPERATIONS
from quorate.shards.engine.admin.backup_admin import CURSORS, continues_transfer
from quorate.shards.engine.admin.cluster_admin import ClusterAdministration
from quorate.shards.engine.admin.drain_admin import check_transfer
from quorate.shards.engine.admin.group_admin import GroupAdministration
from quorate.shards.engine.admin.observing import DashboardQueries
from quorate.shards.engine.admin.outcome import Refusal
from quorate.shards.engine.admin.pending_requests import (
    NAME_CHARS_SHOWN,
    NOT_LEADER,
    PendingRequests,
    decode_section,
)
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.group.groups import Groups
from quorate.shards.replica.interfaces.requests import NodePart, Origin, SendRequest
from quorate.shards.replica.system.known_cluster import KnownCluster

REQUESTS_PER_TICK_MAX: Final = 200
"""The maximum number of admin requests that a node accepts between two ticks."""
CHECKS_PER_TICK_MAX: Final = 1000
"""The maximum number of requests for ``CHECK_OPERATIONS`` that a node accepts between two ticks. These have
their own limit, so that they cannot crowd out other admin requests."""
_READ_INDEX_OK: Final = encode_answer(Code.OK, 0)
_WITHOUT_READ_INDEX: Final = frozenset(("group", "group-transfer"))
"""Operations that skip the ReadIndex round. They concern only the leader's own replica, and are useful while
the group has no quorum."""


class Administration:
    """Handles admin requests from this node's clients, and admin requests that other nodes forward."""

    __slots__ = (
        "_audit",
        "_checks_in_tick",
        "_cluster",
        "_cluster_admin",
        "_connected",
        "_find_denial",
        "_group_admin",
        "_groups",
        "_next_nodes",
        "_node",
        "_now_ms",
        "_observation",
        "_pending",
        "_queued_changes",
        "_requests_in_tick",
        "_send_request",
    )

    def __init__(
        self,
        node: NodeId,
        cluster: KnownCluster,
        groups: Groups,
        connected_peers: Mapping[NodeId, bytes],
        next_nodes: Callable[[GroupId], list[NodeId]],
        send_request: SendRequest,
        refusal: Callable[[Guard, str], str | None],
        audit: Callable[[Guard, int, str, list[Any], bool], None],
        under_way: PendingRequests,
        of_groups: GroupAdministration,
        of_cluster: ClusterAdministration,
        observation: DashboardQueries,
    ) -> None:
        """``next_nodes`` returns the nodes to which a request for a group may be forwarded, because they may
        lead that group. ``refusal`` returns why a client may not run an operation, or None if it may.
        ``audit`` passes a request to the audit log. ``under_way`` tracks the unanswered requests.
        ``of_groups`` serves requests about a group. ``of_cluster`` serves requests about the cluster.
        ``observation`` serves the dashboard's queries."""
        self._node: Final = node
        self._cluster: Final = cluster
        self._groups: Final = groups
        self._connected: Final = connected_peers
        self._next_nodes: Final = next_nodes
        self._send_request: Final = send_request
        self._find_denial: Final = refusal
        self._audit: Final = audit
        self._pending: Final = under_way
        self._group_admin: Final = of_groups
        self._cluster_admin: Final = of_cluster
        self._observation: Final = observation
        self._queued_changes: Final[deque[int]] = deque()
        """The numbers of requests that wait for their turn to change the cluster."""
        self._now_ms = 0
        self._requests_in_tick = 0
        """The number of requests received since the last tick, other than ``CHECK_OPERATIONS``."""
        self._checks_in_tick = 0
        """The number of ``CHECK_OPERATIONS`` received since the last tick."""

    # --- Input --------------------------------------------------------------------------------------

    def on_frame(self, now_ms: int, guard: Guard, envelope: list[Any]) -> None:
        """Handles a client's request. Raises ProtocolError."""
        if [type(item) for item in envelope[:2]] != [int, str] or not 0 <= envelope[0] < 1 << 64:
            raise malformed_error(FrameKind.ADMIN, envelope)
        self._now_ms = now_ms
        request, operation, *arguments = envelope
        origin = Origin(self._node, guard.connection, request)
        denial = self._find_denial(guard, operation)
        self._audit(guard, request, operation, arguments, denial is not None)
        try:
            if denial is not None:
                raise Refusal(denial, Code.DENIED)
            self._count_and_check_limit(operation)
            if operation in self._observation.local_handlers:
                self._pending.reply(origin, self._observation.local_handlers[operation]())
            elif self._is_about_node(operation):
                self._route_to_node(origin, operation, arguments)
            else:
                self._route_to_leader(origin, guard.caller, operation, arguments)
        except Refusal as refusal:
            self._pending.refuse(origin, refusal)
        except ProtocolError:
            raise
        except Exception as error:
            self._pending.fail(origin, operation, error)

    def ask(self, operation: str, arguments: list[Any], on_reply: Callable[[int, bytes], object]) -> None:
        """Sends an admin request to a group's leader on this node's own behalf. ``on_reply`` is called with
        the reply's code and value."""
        origin = self._pending.add_own_request(on_reply)
        try:
            self._route_to_leader(origin, UNKNOWN_CALLER, operation, arguments)
        except Refusal as refusal:
            self._pending.refuse(origin, refusal)

    def on_forwarded_request(self, now_ms: int, node: NodeId, payload: bytes) -> None:
        """Handles a request that another node forwarded. Raises ProtocolError."""
        self._now_ms = now_ms
        fields = decode_section(payload)
        if [type(item) for item in fields[:3]] != [int, str, int]:
            raise ProtocolError("a malformed ADMIN section")
        request, operation, group, *arguments = fields
        origin = Origin(node, 0, request)
        try:
            self._count_and_check_limit(operation)
            if self._is_about_node(operation):
                self._run_here(origin, operation, arguments)
                return
            driver = self._groups.all.get(GroupId(group))
            if driver is None or not driver.leads:
                raise Refusal(NOT_LEADER, Code.UNAVAILABLE)
            is_about_cluster = group == SYSTEM_GROUP and operation in self._cluster_admin.operations
            if not is_about_cluster and not self._is_about_groups(operation):
                raise _unknown_operation_error(operation)
            self._run(origin, driver, operation, arguments)
        except Refusal as refusal:
            self._pending.refuse(origin, refusal)
        except ProtocolError:
            raise
        except Exception as error:
            self._pending.fail(origin, operation, error)

    def on_peer_reply(self, now_ms: int, node: NodeId, payload: bytes) -> None:
        """Passes on the reply to a request that this node forwarded. Raises ProtocolError."""
        self._pending.on_peer_reply(payload)

    def on_answer(self, origin: Origin, answer: bytes) -> None:
        """Continues the admin request that waited for ``answer``. The answer is either the result of the
        ReadIndex round that precedes the request, or the group's answer to a record that the request has
        proposed."""
        request = self._pending.find(origin.request)
        deferred_call = None if request is None else request.asked
        if deferred_call is not None and answer[0] == Code.OK and self._is_change(deferred_call[1]):
            self._queued_changes.append(origin.request)
        else:
            self._resume_request(origin.request, answer)
        self._run_changes()

    def _resume_request(self, number: int, answer: bytes) -> None:
        request = self._pending.take(number)
        if request is not None:
            if request.asked is None:
                self._pending.on_record_answer(request, answer)
            else:
                self._on_read_index(request.origin, request.asked, answer[0])

    def _is_change(self, operation: str) -> bool:
        return operation in self._cluster_admin.operations and operation not in READ_ONLY_OPERATIONS

    def _run_changes(self) -> None:
        """Runs queued cluster changes, each after all earlier changes are applied. Refuses them if this node
        no longer leads group 0."""
        while self._queued_changes:
            system = self._groups.all.get(SYSTEM_GROUP)
            is_busy = system is not None and system.leads and not system.has_applied_changes
            if is_busy and self._pending.find(self._queued_changes[0]) is not None:
                return
            self._resume_request(self._queued_changes.popleft(), _READ_INDEX_OK)

    def tick(self, now_ms: int) -> None:
        """Fails requests that had no answer in time."""
        self._now_ms = now_ms
        self._requests_in_tick = self._checks_in_tick = 0
        self._pending.tick(now_ms)
        self._run_changes()

    def _count_and_check_limit(self, operation: str) -> None:
        if operation in CHECK_OPERATIONS:
            self._checks_in_tick += 1
            is_over_limit = self._checks_in_tick > CHECKS_PER_TICK_MAX
        else:
            self._requests_in_tick += 1
            is_over_limit = self._requests_in_tick > REQUESTS_PER_TICK_MAX
        if is_over_limit:
            raise Refusal("too many administrative requests at once", Code.OVERLOADED)

    # --- Requests about a node ----------------------------------------------------------------------

    def _is_about_node(self, operation: str) -> bool:
        return operation == CURSORS or operation in self._observation.node_handlers

    def _route_to_node(self, origin: Origin, operation: str, arguments: list[Any]) -> None:
        """Answers a request if it is about this node. Otherwise forwards it to the node that it is about."""
        if not arguments or type(arguments[0]) is not int:
            raise Refusal(f"{operation} needs a node id")
        node = NodeId(arguments[0])
        if node == self._node:
            self._run_here(origin, operation, arguments[1:])
        elif node in self._connected:
            self._pending.forward(self._now_ms, [node], origin, operation, arguments)
        else:
            raise Refusal(f"this node is not connected to node {node}", Code.UNAVAILABLE)

    def _run_here(self, origin: Origin, operation: str, arguments: list[Any]) -> None:
        if operation == CURSORS:
            self._group_admin.backups.serve_cursors(self._now_ms, origin, arguments)
        else:
            self._pending.reply(origin, self._observation.node_handlers[operation](self._now_ms, arguments))

    # --- Requests about a group or the cluster ------------------------------------------------------

    def _is_about_groups(self, operation: str) -> bool:
        return operation in self._group_admin.operations or operation in self._observation.group_handlers

    def _route_to_leader(self, origin: Origin, caller: Caller, operation: str, arguments: list[Any]) -> None:
        """Runs a request if this node leads its group, or forwards it."""
        if operation in self._cluster_admin.access.operations:
            # Pass on the caller's identity, which only this node knows. The leader needs it to keep
            # administrators from locking themselves out.
            arguments = [SYSTEM_GROUP, caller.user, caller.token, *arguments]
        elif operation in self._cluster_admin.operations:
            arguments = [SYSTEM_GROUP, *arguments]
        elif not self._is_about_groups(operation):
            raise _unknown_operation_error(operation)
        if not arguments or type(arguments[0]) is not int:
            raise Refusal(f"{operation} needs a group id")
        group = GroupId(arguments[0])
        driver = self._groups.all.get(group)
        if driver is not None and driver.leads:
            self._run(origin, driver, operation, arguments[1:])
            return
        shard_map = self._cluster.shard_map
        if driver is None and (shard_map is None or group not in shard_map.groups):
            raise Refusal(f"there is no group {group}")
        nodes = self._next_nodes(group)
        if not nodes:
            own_info = None if shard_map is None else shard_map.nodes.get(self._node)
            name = "this node" if own_info is None else f"node {own_info.name}"
            raise Refusal(f"{name} cannot reach a leader of group {group}", Code.UNAVAILABLE)
        self._pending.forward(self._now_ms, nodes, origin, operation, arguments)

    def _run(self, origin: Origin, driver: GroupDriver, operation: str, arguments: list[Any]) -> None:
        """Runs a request about a group that this node leads. Most requests first wait for a ReadIndex round,
        so that they see all acknowledged writes. Raises :class:`Refusal`."""
        # Later pieces of a backup read from the snapshot that piece 0 opened.
        continues_backup = operation == "backup" and continues_transfer(arguments)
        if operation in _WITHOUT_READ_INDEX or continues_backup:
            self._run_now(origin, driver, operation, arguments)
            return
        deferred_call = driver.group, operation, arguments
        number = self._pending.wait(self._now_ms, origin, operation=operation, changes=0, asked=deferred_call)
        self._cluster_admin.prepare(operation)
        driver.reads.check_state(Origin(self._node, NodePart.ADMIN, number))
        self._groups.touch(driver)

    def _on_read_index(
        self, origin: Origin, deferred_call: tuple[GroupId, str, list[Any]], code: int
    ) -> None:
        """Runs or refuses an admin request after its ReadIndex round. ``deferred_call`` is the request's
        (group, operation, arguments). ``code`` is OK if the round confirmed that this node's state is
        current."""
        group, operation, arguments = deferred_call
        driver = self._groups.all.get(group)
        try:
            if code != Code.OK or driver is None or not driver.leads:
                raise Refusal(NOT_LEADER, Code.UNAVAILABLE)
            self._run_now(origin, driver, operation, arguments)
        except Refusal as refusal:
            self._pending.refuse(origin, refusal)
        except Exception as error:
            self._pending.fail(origin, operation, error)

    def _run_now(self, origin: Origin, driver: GroupDriver, operation: str, arguments: list[Any]) -> None:
        if operation == "group-transfer" and self._cluster.state is not None:
            check_transfer(self._cluster.state, arguments)
        if operation in self._group_admin.operations:
            self._group_admin.run(self._now_ms, origin, driver, operation, arguments)
        elif operation in self._cluster_admin.operations:
            self._run_cluster_request(origin, operation, arguments)
        else:
            self._pending.reply(
                origin, self._observation.group_handlers[operation](self._now_ms, driver, arguments)
            )

    def _run_cluster_request(self, origin: Origin, operation: str, arguments: list[Any]) -> None:
        """Runs an admin request about the cluster, on the leader of group 0. If the request changes
        something, this proposes its records to group 0, and the answer follows once the last record is
        applied."""
        outcome = self._cluster_admin.run(self._now_ms, operation, arguments)
        if not outcome.records:
            self._pending.reply(origin, outcome.value)
            return
        value = encode_value(outcome.value)
        number = self._pending.wait(self._now_ms, origin, value, changes=len(outcome.records))
        *earlier_records, last = outcome.records
        # Records are logged in order, so if the last one is applied, the others are too.
        for record in earlier_records:
            self._send_request(NodePart.ADMIN, 0, SYSTEM_GROUP, record)
        self._send_request(NodePart.ADMIN, number, SYSTEM_GROUP, last)


def _unknown_operation_error(operation: str) -> Refusal:
    return Refusal(f"there is no operation {operation[:NAME_CHARS_SHOWN]!r}")
