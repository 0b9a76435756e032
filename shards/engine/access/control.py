"""Enforces what the clients of this node may do.

The node that a client is connected to checks each request before serving or forwarding it. That node knows
who the client is, and nodes trust one another. Each open connection has a :class:`Guard` with its rights;
without a guard, nothing is served. Most requests pass the guard's fast path. That path applies if access
control is off, the user is an administrator, or the right for the primitive's id is cached. For any other
request, ``rules.py`` returns a decision, and this module carries it out: it serves the request, answers it,
or makes a lookup and runs the rules again.

If a user loses a right, the node closes that user's connections. The client reconnects and resends its
unanswered requests, including watches and waiting calls, so that all are checked again. The node then also
checks the client's sessions. It ends a session that holds or awaits a grant in a primitive, if the user may
no longer write that primitive (``holds.py``).
"""

from __future__ import annotations

from collections import deque
from functools import partial
from typing import Any, Final

from quorate.primitives.errors import Code
from quorate.primitives.wire.ids import GroupId, NodeId, PrimitiveId, Revision, SlotId
from quorate.primitives.wire.records import ID_AT, ID_END, SESSION_ID_AT, SESSION_ID_END, encode_answer
from quorate.router.wire.connection import encode_refused
from quorate.router.wire.watchframes import WatchRequest
from quorate.shards.engine.access.alarms import audit_change, outcome_of
from quorate.shards.engine.access.audit import Audit, Caller, Outcome
from quorate.shards.engine.access.decisions import (
    Allow,
    AllowAudited,
    AllowRenewal,
    AllowWithoutId,
    Decision,
    Deny,
    LookUpId,
    LookUpNames,
    Refusal,
    Reply,
)
from quorate.shards.engine.access.guard import Guard, Subject
from quorate.shards.engine.access.holds import Ask, HoldChecks
from quorate.shards.engine.access.rules import Rules, build_refusal
from quorate.shards.engine.access.standing import REMEDY, find_denial, grants_of
from quorate.shards.engine.access.subjects import CatalogQueries, Subjects, WaitingRequest
from quorate.shards.engine.context import NodeContext
from quorate.shards.replica.group.admission import NO_PRIMITIVE
from quorate.shards.replica.interfaces.requests import Origin, Route, SendRequest
from quorate.shards.replica.system.access import NO_ACCESS, RIGHT_NAMES, Access, Right, cluster_wide_right

CLOSES_PER_TICK_MIN: Final = 20
CLOSING_TICKS: Final = 20
"""The number of ticks over which the node spreads closing the connections that have lost rights. This keeps
their clients from all reconnecting at once."""
READ_ONLY_OPERATIONS: Final[dict[str, int]] = {
    # None of these operations reveals a session's id, since a client that knows the id can release the
    # session's locks.
    **dict.fromkeys(
        ("cluster", "plan", "replicas", "group", "quotas", "observe", "name", "namespaces", "queues"),
        Right.READ,
    ),
    **dict.fromkeys(
        (
            "access",
            "report",
            "sessions",
            "session",
            "session-holds",
            "backup",
            "backup-cursors",
            "busiest",
            "clients",
            "contended",
            "claims",
            "held",
            "running",
            "use",
            "view",
        ),
        Right.ADMIN,
    ),
}
"""Maps each read-only admin operation to the cluster-wide right that it needs. A client may retry these
operations after a timeout. Any other operation counts as a change, is audited, and needs ``Right.ADMIN``."""
DENIED: Final = "denied"
"""The code with which a connection is refused if its client is not authenticated as a valid user."""
_UNUSED_ID: Final = NO_PRIMITIVE.to_bytes()


class _Request:
    """A client's request while it is being checked."""

    __slots__ = ("group", "guard", "origin", "record")

    def __init__(self, guard: Guard, origin: Origin, group: GroupId, record: bytes) -> None:
        self.guard: Final = guard
        self.origin: Final = origin
        self.group: Final = group
        self.record: Final = record


class AccessControl:
    """Tracks the rights of this node's client connections, and enforces them on every request."""

    def __init__(
        self, context: NodeContext, send_request: SendRequest, *, route: Route, audit: Audit, ask: Ask
    ) -> None:
        self._node: Final = context.node
        self._cluster: Final = context.cluster
        self._groups: Final = context.groups.all
        self._touch: Final = context.groups.touch
        self._connected: Final = context.connected_peers
        self._outbox: Final = context.outbox
        self._withdraw_forwarded: Final = context.forwarding.withdraw
        self._route: Final = route
        self._audit: Final = audit
        self._access: Access = NO_ACCESS
        self._catalog_queries: Final = CatalogQueries(send_request)
        self._subjects: Final = Subjects(context.cluster, context.groups.all, self._catalog_queries)
        self.guards: Final[dict[int, Guard]] = {}
        """The rights of each open connection. A frame of any other connection is dropped."""
        self._closing: Final[deque[int]] = deque()
        """Connections to close because they have lost rights."""
        self._closes_per_tick = CLOSES_PER_TICK_MIN
        """How many connections to close in each tick. It does not decrease until the queue is empty, because
        closing a fixed fraction of the remainder would get slower and slower."""
        self._holds: Final = HoldChecks(
            context.cluster, self._groups, self._subjects, ask, self._on_holding_denied
        )
        self._withdrawn: Final[set[tuple[int, int]]] = set()
        """The (node, connection) pairs whose requests are to be dropped from this node's queues."""
        self._last_peers: dict[NodeId, bytes] = {}
        """The peers that were connected at the last tick, with their boot ids."""

    # --- Connections --------------------------------------------------------------------------------

    def refresh(self, now_ms: int) -> None:
        """Updates the rights of all connections, if the cluster's access settings have changed."""
        cluster = self._cluster.state
        if cluster is None or cluster.access is self._access:
            return
        self._holds.record_lost_rights(now_ms, self._access, cluster.access)
        self._access = cluster.access
        if not self._access.is_on:
            self._closing.clear()
        for connection, guard in list(self.guards.items()):
            if guard.is_open and self._update_rights(guard):
                self._closing.append(connection)
                self._withdraw(connection)
        self._drop_withdrawn()

    def on_opened(self, connection: int, caller: Caller) -> None:
        """Looks up the rights of a new connection's client, and stores them in a :class:`Guard`. Refuses the
        connection if the client must authenticate, but is not a valid user."""
        guard = self.guards[connection] = Guard(connection, caller)
        self._update_rights(guard)

    def _update_rights(self, guard: Guard) -> bool:
        """Gives a connection its current rights, or refuses and closes it. Returns True if the connection is
        still open but has lost a right."""
        access, caller = self._access, guard.caller
        denial = find_denial(access, caller)
        if denial is None:
            grants = grants_of(access, caller)
            return guard.set_grants(grants, is_unrestricted=cluster_wide_right(grants) == Right.ADMIN)
        self._audit.note(caller, "connect", "", Outcome.REFUSED, denial.text)
        outbox = self._outbox
        outbox.client(guard.connection, encode_refused(DENIED, denial.text))
        outbox.close(guard.connection)
        guard.close()
        self._withdraw(guard.connection)
        return False

    def guard(self, connection: int) -> Guard | None:
        """The rights of a connection; None if it is closed or refused, so that nothing from it is served."""
        guard = self.guards.get(connection)
        return guard if guard is not None and guard.is_open else None

    def on_closed(self, connection: int) -> None:
        """Forgets a connection that has closed, and withdraws its waiting requests."""
        guard = self.guards.pop(connection, None)
        if guard is not None:
            guard.close()
            self._withdraw(connection)

    def _withdraw(self, connection: int) -> None:
        """Cancels the requests of a connection that group leaders have accepted but not yet logged. Such
        requests wait for a partition to open, or for slots to move. A client that is still running resends
        them, and they are checked again."""
        self._withdrawn.add((self._node, connection))
        self._withdraw_forwarded(connection, self._outbox)
        audited = self._outbox.audited
        for origin in [pending for pending in audited if pending.connection == connection]:
            audited.pop(origin)(Code.LOST)

    def on_withdrawn(self, node: NodeId, connection: int) -> None:
        """Records that ``node`` has cancelled the requests that it forwarded for its client ``connection``,
        because the client has disconnected or lost a right. The requests that still wait here are dropped in
        this round."""
        self._withdrawn.add((node, connection))

    def round(self) -> None:
        """Drops the requests of connections that have just ended, before any more log entries are applied."""
        if self._withdrawn:
            self._drop_withdrawn()

    def _drop_withdrawn(self) -> None:
        """Drops the waiting requests of clients that have disconnected or lost a right. Also drops the
        requests forwarded by nodes that have disconnected or restarted, since such nodes can no longer cancel
        them."""
        connected_peers = self._connected
        lost_nodes = {
            node for node, boot_id in self._last_peers.items() if connected_peers.get(node) != boot_id
        }
        if lost_nodes or connected_peers != self._last_peers:
            self._last_peers = dict(connected_peers)
        if lost_nodes or self._withdrawn:
            withdrawn, outbox = self._withdrawn, self._outbox
            for driver in self._groups.values():  # Even a quiesced group may have waiting requests.
                driver.intake.withdraw(withdrawn, lost_nodes, outbox)
                if driver.applying.undelivered.unchecked:
                    self._touch(driver)
            withdrawn.clear()

    @property
    def is_idle(self) -> bool:
        """Whether :meth:`tick` has nothing to do, so that the node may sleep through ticks."""
        return not self._closing and self._holds.is_idle

    def tick(self, now_ms: int) -> None:
        """Closes some of the connections that have lost rights. Also starts queued background checks of
        sessions. Such a check ends a session if its user may not write a primitive, such as a lock, that the
        session holds."""
        self._drop_withdrawn()
        closing = self._closing
        self._closes_per_tick = max(self._closes_per_tick, -(-len(closing) // CLOSING_TICKS))
        for _ in range(min(self._closes_per_tick, len(closing))):
            self._outbox.close(closing.popleft())
        if not closing:
            self._closes_per_tick = CLOSES_PER_TICK_MIN
        self._holds.tick(now_ms)

    # --- Requests to groups -------------------------------------------------------------------------

    def check_request(self, guard: Guard, origin: Origin, group: GroupId, record: bytes) -> bool:
        """Runs the full access check for a request. Call this if the connection's cached rights
        (:meth:`Guard.permits`) did not allow the request. Returns True if the caller should serve the request
        now. Otherwise this class answers or routes the request itself, possibly after looking up the
        primitive's name."""
        decision = Rules(guard, self._subjects).decide(record)
        return self._carry_out(_Request(guard, origin, group, record), decision)

    def _carry_out(self, request: _Request, decision: Decision) -> bool:
        """Carries out an access decision: answers the request, starts a lookup, or lets the request pass.
        Returns True if the caller should serve the request now."""
        if isinstance(decision, Allow):
            return True
        guard, origin, group, record = request.guard, request.origin, request.group, request.record
        self._audit_refusal(guard, decision.refusal)
        if isinstance(decision, AllowAudited):
            self._audit_answer(origin, guard.caller, record, decision.changes)
            return True
        if isinstance(decision, AllowRenewal):
            return self.admit_renewal(guard, origin, group, record)
        if isinstance(decision, AllowWithoutId):
            self._route(origin, group, record[:ID_AT] + _UNUSED_ID + record[ID_END:])
        elif isinstance(decision, Deny):
            self._answer(origin, decision.code, decision.text)
        elif isinstance(decision, Reply):
            self._outbox.answer(origin, decision.answer)
        elif isinstance(decision, LookUpId):
            on_failure = partial(self._on_id_lookup_failed, request, decision)
            self._look_up(decision, WaitingRequest(guard, partial(self._on_id_found, request), on_failure))
        elif isinstance(decision, LookUpNames):
            self._catalog_queries.ask(group, decision.query, partial(self._on_catalog_answer, request))
        return False

    def _look_up(self, lookup: LookUpId, waiting: WaitingRequest) -> None:
        """Resolves a primitive's id to its name for a waiting request. If the user is known to lack the right
        to see the primitive, the request then fails as if the id were unused."""
        if lookup.refusal is not None:
            waiting = waiting._replace(resume=partial(waiting.fail, Code.UNKNOWN_PRIMITIVE, ""))
        self._subjects.look_up(lookup.id, waiting)

    def _on_id_found(self, request: _Request) -> None:
        if request.guard.permits(request.record):
            self._route(request.origin, request.group, request.record)
        else:
            self._decide_again(request, Rules(request.guard, self._subjects, has_looked_up_id=True))

    def _on_id_lookup_failed(self, request: _Request, lookup: LookUpId, code: int, text: str) -> None:
        shard_map, slot = self._cluster.shard_map, PrimitiveId.from_bytes(lookup.id).slot
        if code == Code.UNAVAILABLE and shard_map is not None and shard_map.group(slot) != request.group:
            code = Code.WRONG_SLOT  # The request's own group may be healthy: see ``group/opening.py``.
        self._carry_out(request, lookup.if_missing if code == Code.UNKNOWN_PRIMITIVE else Deny(code, text))

    def _on_catalog_answer(self, request: _Request, answer: bytes) -> None:
        if request.guard.is_open:
            self._decide_again(request, Rules(request.guard, self._subjects, catalog_answer=answer))

    def _decide_again(self, request: _Request, rules: Rules) -> None:
        """Repeats a request's access check after the catalog has answered a lookup that the check needed.
        Routes the request to its group if it is allowed now."""
        if self._carry_out(request, rules.decide(request.record)):
            self._route(request.origin, request.group, request.record)

    def _answer(self, origin: Origin, code: int, text: str) -> None:
        self._outbox.answer(origin, encode_answer(code, 0, text.encode()))

    def _audit_refusal(self, guard: Guard, refusal: Refusal | None) -> None:
        if refusal is not None:
            self._audit.note(guard.caller, refusal.operation, refusal.name, Outcome.REFUSED, refusal.reason)

    def _audit_answer(
        self, origin: Origin, caller: Caller, record: bytes, changes: list[tuple[str, list[Any]]]
    ) -> None:
        """Arranges for a request's changes of etcd alarms to be audited when the request is answered."""

        def audit_outcome(code: int) -> None:
            for namespace, args in changes:
                audit_change(self._audit, caller, namespace, args, outcome_of(record, code))

        earlier_callback = self._outbox.audited.get(origin)
        if earlier_callback is not None:  # The client has reused a request id.
            earlier_callback(Code.LOST)
        self._outbox.audited[origin] = audit_outcome

    def on_answer(self, origin: Origin, answer: bytes) -> None:
        """Handles the answer to a catalog query that this node sent for an access check."""
        self._catalog_queries.on_answer(origin, answer)

    # --- Watches, administration and sessions -------------------------------------------------------

    def watch(self, request: WatchRequest, waiting: WaitingRequest) -> bool:
        """Checks a client's right to watch a primitive, and returns True if the watch may start now.
        Otherwise one of the callbacks in ``waiting`` is called: ``fail`` with an error, or ``resume`` once
        the primitive's name has been looked up, so that the check can be repeated."""
        guard = waiting.guard
        id = PrimitiveId(SlotId(request.primitive_slot), Revision(request.primitive_revision)).to_bytes()
        decision = Rules(guard, self._subjects).decide_watch(id, request.type)
        self._audit_refusal(guard, decision.refusal)
        if isinstance(decision, LookUpId):
            self._look_up(decision, waiting)
        elif isinstance(decision, Deny):
            waiting.fail(decision.code, decision.text)
        return isinstance(decision, Allow)

    def check_admin_request(self, guard: Guard, operation: str) -> str | None:
        """Returns why the connection may not make an admin or status request, or None if it may."""
        needed_right = (
            Right.READ if operation == "status" else READ_ONLY_OPERATIONS.get(operation, Right.ADMIN)
        )
        if guard.is_unrestricted or cluster_wide_right(guard.grants) >= needed_right:
            return None
        return (
            f"{operation} needs the right {RIGHT_NAMES[needed_right]} for everything, "
            f"which {guard.caller.user} lacks{REMEDY}"
        )

    def admit_keepalive(self, guard: Guard, group: int, session_id: bytes) -> bool:
        """Returns whether to serve a keepalive.

        A user needs write access to keep a grant, such as a lock. A background check enforces that rule, and
        this method queues the check if it is due for the session. ``holds.py`` says when a renewal is refused
        until that check has passed.
        """
        return self._holds.admit(guard, group, session_id)

    def admit_renewal(self, guard: Guard, origin: Origin, group: int, record: bytes) -> bool:
        """Returns whether to serve a record that prolongs a session: REGISTER, JOIN or TAKE_OVER.

        A user needs write access to keep a grant, such as a lock. A background check enforces that rule, and
        this method queues the check if it is due for the session. If the record must wait for the check, this
        method answers the client with the error OVERLOADED, and returns False.
        """
        if self._holds.admit(guard, group, record[SESSION_ID_AT:SESSION_ID_END]):
            return True
        self._answer(origin, Code.OVERLOADED, f"a session of {guard.caller.user} waits for a check of rights")
        return False

    def _on_holding_denied(self, guard: Guard, subject: Subject) -> None:
        """Writes an audit record for a session that was ended for lack of write access. The session held or
        awaited a grant in the primitive ``subject``. Also queues the connection for closing, so that the
        client's waiting calls are resent and checked again."""
        self._audit_refusal(guard, build_refusal(guard, subject, Right.WRITE, "holding"))
        if guard.is_open:
            self._closing.append(guard.connection)
