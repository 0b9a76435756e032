"""Follower reads: sequential, causal and stale queries, which any replica may answer.

A client sends its queries to one replica of a group as long as that replica answers; different clients prefer
different replicas. A query carries the minimum revision for its answer: the highest revision that the client
has seen from the group, or the revision of a given position. If the replica cannot answer in time, the query
goes to the leader as a linearizable query, which satisfies every consistency level.
"""

from __future__ import annotations

from typing import Final

from xxhash import xxh3_64_intdigest

from quorate.primitives.errors import Code, InvariantViolation
from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.primitives.wire.records import U32, Answer, Read
from quorate.router.session.calls import Call, CallQueue, QueryEncoder, ReplicaRead, SessionContext, error_of
from quorate.router.session.delivery.groups import GroupSession
from quorate.router.session.network.connections import Connections, Outgoing
from quorate.router.session.network.routes import NodeLink, replica_nodes

REPLICA_TIMEOUT_MS: Final = 1000
"""The client gives up on a replica that has not answered for this long. A node that cannot serve a query
refuses it sooner."""
DIAL_WAIT_MS: Final = 300
"""A query waits this long for a connection to a replica."""
ROOM_RETRY_MS: Final = 20
"""Queries that wait for room on a connection are tried again at every poll, and at least this often."""
MISROUTED: Final = frozenset((Code.NOT_LEADER, Code.WRONG_SLOT, Code.LOST, Code.UNAVAILABLE))


class GroupReads:
    """The client's follower reads for one group, both unsent and unanswered. A follower read is a query that
    any replica may answer."""

    __slots__ = ("_context", "_encoder", "group", "in_flight", "session", "waiting")

    def __init__(self, session: GroupSession, context: SessionContext) -> None:
        self.session: Final = session
        self.group: Final = session.group
        self.waiting: Final = CallQueue()
        self.in_flight: dict[Call, int] = {}
        """Queries sent and not answered, in order, with the time of sending."""
        self._context: Final = context
        self._encoder: Final = QueryEncoder()

    @property
    def is_idle(self) -> bool:
        return not self.in_flight and not len(self.waiting)

    def add_requests(self, now_ms: int, outgoing: Outgoing) -> bool:
        seen_revision = self.session.seen
        while outgoing.has_room and (call := self.waiting.pop()) is not None:
            call.sends += 1
            replica_read = _replica_read(call)
            replica_read.min_revision = (
                max(seen_revision, replica_read.bound) if call.read == Read.CAUSAL else seen_revision
            )
            bound = replica_read.bound if call.read == Read.STALE else replica_read.min_revision
            self.in_flight[call] = now_ms
            record = self._encoder.encode(call, self._context.epoch(call.slot), bound)
            outgoing.add(self.group, call, record)
        return outgoing.has_room

    def requeue(self, link: NodeLink) -> None:
        """Queues the queries of a lost connection again."""
        for call in [call for call in reversed(self.in_flight) if call.link is link]:
            call.forget_request()
            del self.in_flight[call]
            self.waiting.push_front(call)


class ReplicaReads:
    """The follower reads of a session. Some methods return the calls that no replica could answer. The caller
    must route these to the leader, as linearizable queries."""

    __slots__ = ("_avoided", "_connections", "_context", "_groups")

    def __init__(self, context: SessionContext, connections: Connections) -> None:
        self._context: Final = context
        self._connections: Final = connections
        self._groups: Final[dict[GroupId, GroupReads]] = {}
        self._avoided: dict[tuple[GroupId, NodeId], int] = {}
        """Maps (group, node) to the time until which the client avoids that node, because the node could not
        serve that group."""

    def add(self, now_ms: int, session: GroupSession, call: Call) -> None:
        reads = self._groups.get(session.group)
        if reads is None:
            reads = self._groups[session.group] = GroupReads(session, self._context)
        call.group = session.group
        _replica_read(call).begun_ms = now_ms
        reads.waiting.push(call)

    def cancel(self, call: Call) -> None:
        call.forget_request()
        reads = self._groups.get(GroupId(call.group))
        if reads is not None:
            reads.in_flight.pop(call, None)

    def send(self, now_ms: int) -> list[Call]:
        """Sends waiting queries to replicas, as far as connections have room. Returns the queries for which
        no replica is reachable, to be routed to the leader."""
        leader_calls: list[Call] = []
        for group_id, reads in list(self._groups.items()):
            if reads.is_idle:
                del self._groups[group_id]
            elif (first := reads.waiting.first()) is not None:
                # The preview of a lookup (``names.py``) is not worth another connection.
                link = self._pick(now_ms, group_id, dials=first.entry is None or len(reads.waiting) > 1)
                if link is not None:
                    if not self._connections.fill(now_ms, reads, link):
                        self._connections.wake_by(now_ms, now_ms + ROOM_RETRY_MS)
                elif not self._should_await_replica(now_ms, group_id, reads):
                    leader_calls += reads.waiting.drain()
            for sent_ms in reads.in_flight.values():
                # `tick` leaves an overdue query here only if its answer is held back for a watch.
                if now_ms < sent_ms + REPLICA_TIMEOUT_MS:
                    self._connections.wake_by(now_ms, sent_ms + REPLICA_TIMEOUT_MS)
                    break
        return _make_linearizable(leader_calls)

    def _pick(self, now_ms: int, group: GroupId, *, dials: bool) -> NodeLink | None:
        """Returns a usable connection to a node with a replica of the group, or None. Each client tries the
        nodes in its own pseudo-random order, which spreads the reads. With ``dials``, this method dials
        a preferred node that is not connected, for later use."""
        routes = self._connections.routes
        for node in sorted(replica_nodes(self._context.shard_map, group), key=self._rank):
            if self._avoided.get((group, node), 0) > now_ms:
                continue
            link = routes.nodes.get(node)
            if link is not None and link.is_healthy:
                return link
            if dials:
                self._connections.dial_node(now_ms, node)
        return None

    def _rank(self, node: NodeId) -> int:
        # Not a CRC: the CRCs of consecutive node ids differ by constants, which would favour one node.
        return xxh3_64_intdigest(self._context.session_id + U32.pack(node))

    def _should_await_replica(self, now_ms: int, group: GroupId, reads: GroupReads) -> bool:
        """Returns whether the group's queries should keep waiting for a connection to a replica, instead of
        going to the leader. They wait for up to ``DIAL_WAIT_MS``, but not at all if every replica has failed
        recently. While no node is connected, they wait without a limit."""
        first_call = reads.waiting.first()
        if first_call is None or not self._connections.routes.nodes:
            return True
        until_ms = _replica_read(first_call).begun_ms + DIAL_WAIT_MS
        if now_ms >= until_ms or self._is_avoided_everywhere(now_ms, group):
            return False
        self._connections.wake_by(now_ms, until_ms)
        return True

    def _is_avoided_everywhere(self, now_ms: int, group: GroupId) -> bool:
        nodes = replica_nodes(self._context.shard_map, group)
        return all(self._avoided.get((group, node), 0) > now_ms for node in nodes)

    def _avoid(self, now_ms: int, group: GroupId, node: NodeId | None) -> None:
        if node is not None:
            self._avoided[group, node] = now_ms + self._context.settings.avoid_ms
            if len(self._avoided) > 1000:
                self._avoided = {key: until for key, until in self._avoided.items() if until > now_ms}

    # --- Events -------------------------------------------------------------------------------------

    def on_answer(self, now_ms: int, link: NodeLink, call: Call, answer: Answer) -> list[Call]:
        """Handles a replica's answer to a query. Returns ``[call]`` if the leader must be asked instead, and
        an empty list if the call is finished."""
        reads, code = self._groups.get(GroupId(call.group)), answer.code
        if reads is not None:
            reads.in_flight.pop(call, None)
        if code in MISROUTED:
            self._avoid(now_ms, GroupId(call.group), link.node_id)
            if code == Code.NOT_LEADER and len(answer.result) == 4:
                self._connections.routes.leaders[GroupId(call.group)] = NodeId(U32.unpack(answer.result)[0])
            elif code == Code.WRONG_SLOT:
                self._connections.request_map_once(now_ms, link)
        elif code <= Code.CONDITION:
            if answer.revision >= _replica_read(call).min_revision:
                self._context.finish(call, answer)
                return []
        elif code != Code.UNKNOWN_PRIMITIVE and not (code == Code.OVERLOADED and not answer.revision):
            self._context.finish(call, answer, error_of(answer))
            return []
        # The replica's data is too old, or it does not know the primitive, or it refused the query: ask the
        # leader.
        return _make_linearizable([call])

    def on_link_dropped(self, link: NodeLink) -> None:
        for reads in self._groups.values():
            reads.requeue(link)

    def take_moved(self, slots: frozenset[int]) -> list[Call]:
        """Returns the queries of slots that moved to other groups, to be routed again with their consistency
        level unchanged."""
        moved_calls: list[Call] = []
        for reads in self._groups.values():
            for call in reads.waiting.drain():
                if call.slot in slots:
                    moved_calls.append(call)
                else:
                    reads.waiting.push(call)
            for call in [call for call in reads.in_flight if call.slot in slots]:
                self.cancel(call)
                moved_calls.append(call)
        return moved_calls

    def reset_timeouts(self, now_ms: int) -> None:
        for reads in self._groups.values():
            reads.in_flight = dict.fromkeys(reads.in_flight, now_ms)

    def tick(self, now_ms: int) -> list[Call]:
        """Gives up on replicas whose answers are overdue. Returns their queries, to be routed to the
        leader."""
        leader_calls: list[Call] = []
        for group_id, reads in self._groups.items():
            for call, sent_ms in list(reads.in_flight.items()):
                if now_ms < sent_ms + REPLICA_TIMEOUT_MS:
                    break
                if call.link is not None:  # Otherwise it is answered, and the answer is held back.
                    self._avoid(now_ms, group_id, call.link.node_id)
                    self.cancel(call)
                    leader_calls.append(call)
        return _make_linearizable(leader_calls)


def _replica_read(call: Call) -> ReplicaRead:
    if call.replica_read is None:
        raise InvariantViolation("a linearizable query among the follower reads")
    return call.replica_read


def _make_linearizable(calls: list[Call]) -> list[Call]:
    for call in calls:
        call.read = Read.LINEARIZABLE
    return calls
