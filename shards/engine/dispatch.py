"""Dispatches clients' frames, and peers' messages other than consensus, to the parts that handle them."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

from quorate.primitives.errors import Code, ProtocolError
from quorate.primitives.levels import LEVEL_OF_CHANGES
from quorate.primitives.wire.codec import pack, unpack
from quorate.primitives.wire.ids import GROUP_SLOT, GroupId, NodeId
from quorate.primitives.wire.limits import KEEPALIVE_LEASES_MAX
from quorate.primitives.wire.records import SESSION_ID_AT, SESSION_ID_END, Kind
from quorate.router.wire.connection import encode_refused
from quorate.router.wire.frames import (
    HEADER,
    HEADER_BYTES,
    FrameKind,
    decode_control,
    decode_requests,
    encode_control,
    malformed,
)
from quorate.router.wire.status import Hash, Hashes, NodeStatus
from quorate.router.wire.watchframes import decode_watch
from quorate.shards.engine.access.audit import Audit, Outcome
from quorate.shards.engine.access.control import AccessControl
from quorate.shards.engine.access.guard import Guard
from quorate.shards.engine.access.subjects import Waiting
from quorate.shards.engine.admin.status import encode_status
from quorate.shards.engine.context import NodeContext
from quorate.shards.engine.keepalives import WaitingKeepalives
from quorate.shards.engine.known_partitions import KnownPartitions
from quorate.shards.engine.routing import Routing
from quorate.shards.engine.watches.group_watches import ended_frame
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.group.linearizable_reads import LeaseCheck
from quorate.shards.replica.interfaces.effects import Priority
from quorate.shards.replica.interfaces.requests import Origin
from quorate.shards.replica.messages.request_faults import contain
from quorate.shards.replica.messages.wire import (
    SectionKind,
    decode_answer_section,
    decode_forward_section,
    decode_read_ask,
    decode_read_reply,
    decode_traces_section,
    decode_withdrawn_section,
    section,
)
from quorate.shards.replica.system.timing import USUAL, timing_of
from quorate.shards.replica.telemetry.traces import decode_contexts

_FROM_CLIENTS: Final = frozenset(
    (Kind.COMMAND, Kind.BATCH, Kind.REGISTER, Kind.TAKE_OVER, Kind.END_SESSION, Kind.QUERY)
)
_OF_WATCHES: Final = frozenset((FrameKind.WATCH, FrameKind.CREDIT, FrameKind.UNWATCH))


class Dispatch:
    """Passes clients' frames and peers' sections to the components that handle them. A client that violates
    the protocol loses its connection, and other clients are not affected."""

    def __init__(
        self,
        context: NodeContext,
        *,
        sessions: dict[int, bytes],
        partitions: KnownPartitions,
        routing: Routing,
        access: AccessControl,
        audit: Audit,
        administer: Callable[[int, Guard, list[Any]], None],
        watch: Callable[[int, int, bytes], None],
        describe: Callable[[], NodeStatus],
        ask_hashes: Callable[[int, int, int], None],
        sections: Mapping[int, Callable[[int, NodeId, bytes], None]],
    ) -> None:
        """``administer`` handles admin frames, and ``watch`` handles the frames of watches. ``sections`` maps
        kinds of peer sections to their handlers in other parts of the node. ``describe`` returns the node's
        status. ``ask_hashes`` starts collecting the replicas' state hashes for a status request. This object
        records in ``sessions`` which session id each client connection uses."""
        self._node: Final = context.node
        self._cluster: Final = context.cluster
        self._groups: Final = context.groups
        self._forwarding: Final = context.forwarding
        self._outbox: Final = context.outbox
        self._sessions: Final = sessions
        self._partitions: Final = partitions
        self._routing: Final = routing
        self._access: Final = access
        self._audit: Final = audit
        self._administer: Final = administer
        self._take_watch: Final = watch
        self._describe: Final = describe
        self._ask_hashes: Final = ask_hashes
        self._sections: Final = sections
        self._sent_map: tuple[int, dict[GroupId, NodeId]] = (-1, {})
        self._encoded_map = b""
        """The encoded shard map that was last sent to a client."""
        self._status_requests: list[tuple[int, int]] = []
        """The (connection, request number) of this round's status requests. All get the same answer at the
        end of the round."""
        self.keepalives: Final = WaitingKeepalives()

    # --- Clients ------------------------------------------------------------------------------------

    def frame(self, now_ms: int, connection: int, kind: int, payload: bytes) -> None:
        """Handles a client's frame, or drops the frame if its connection is already closed."""
        guard = self._access.guard(connection)
        if guard is None:
            return
        try:
            if kind == FrameKind.OPS:
                self._operations(guard, payload)
                return
            if kind in _OF_WATCHES:
                self._watch(guard, kind, payload)
                return
            if kind == FrameKind.KEEPALIVE and self.keepalives.add(now_ms, connection, payload):
                return
            envelope, _ = decode_control(payload)
            if kind == FrameKind.KEEPALIVE:
                self._keepalive(now_ms, guard, envelope)
            elif kind == FrameKind.MAP_REQUEST:
                self._send_map(connection, envelope)
            elif kind == FrameKind.STATUS_REQUEST:
                self._ask_status(now_ms, guard, envelope)
            elif kind == FrameKind.ADMIN:
                self._administer(now_ms, guard, envelope)
            elif kind == FrameKind.TRACES:
                self._outbox.counts.traces.announce(connection, envelope)
            else:
                raise ProtocolError(f"a node does not take frames of kind {kind}")
        except ProtocolError as error:
            self._refuse(connection, str(error))
        except Exception as fault:
            self._refuse(connection, contain(self._outbox.alarm, "a client's frame", fault))

    def begin_keepalives(self, now_ms: int) -> None:
        """Handles the keepalives that were buffered in order to confirm them in one batch. Does nothing until
        a keepalive has waited as long as its client allows, or the buffer is full."""
        if now_ms >= self.keepalives.due_ms:
            for connection, payload in self.keepalives.take():
                self.frame(now_ms, connection, FrameKind.KEEPALIVE, payload)

    def _refuse(self, connection: int, text: str) -> None:
        outbox = self._outbox
        outbox.client(connection, encode_refused("protocol", text))
        outbox.close(connection)

    def _watch(self, guard: Guard, kind: int, payload: bytes) -> None:
        connection = guard.connection
        if kind == FrameKind.WATCH and not guard.is_unrestricted:
            request = decode_watch(payload)

            def end(code: int, text: str) -> None:
                self._outbox.client(connection, ended_frame(request.watch, code, text))

            again = partial(self.frame, 0, connection, kind, payload)
            if not self._access.watch(request, Waiting(guard, again, end)):
                return
        if kind == FrameKind.WATCH:
            self._partitions.present()  # The watches must know which namespaces have reached a quota.
        self._take_watch(connection, kind, payload)

    def _operations(self, guard: Guard, payload: bytes) -> None:
        connection = guard.connection
        node, groups, outbox = self._node, self._groups.all, self._outbox
        has_formed = self._cluster.state is not None
        touched: GroupDriver | None = None
        for request, group, record in decode_requests(payload):
            if not record or record[0] not in _FROM_CLIENTS:
                raise ProtocolError("clients must not send records of this kind")
            origin: Origin = tuple.__new__(Origin, (node, connection, request))
            if (record[0] == Kind.REGISTER or record[0] == Kind.TAKE_OVER) and len(record) >= SESSION_ID_END:
                self._sessions[connection] = record[SESSION_ID_AT:SESSION_ID_END]
                if not self._access.renews(guard, origin, group, record):
                    continue
            try:
                if not (guard.permits(record) or self._access.request(guard, origin, GroupId(group), record)):
                    continue
                driver = groups.get(GroupId(group))
                if driver is None or not driver.leads or not has_formed:
                    self._routing.pass_on(origin, GroupId(group), record)
                    continue
                if driver is not touched:
                    self._groups.touch(driver)
                    touched = driver
                driver.intake.submit(origin, record, outbox, self._partitions.for_group(driver))
            except ProtocolError:
                raise
            except Exception as error:
                self._routing.fail(origin, error)

    def _keepalive(self, now_ms: int, guard: Guard, envelope: list[Any]) -> None:
        connection = guard.connection
        number, session_id, asked = _decode_keepalive(envelope)
        self._sessions[connection] = session_id
        if not guard.is_unrestricted:
            asked = [lease for lease in asked if self._access.keepalive(guard, lease[0], session_id)]
        passed: dict[NodeId, list[list[int]]] = {}
        # Below the feature level that allows slot moves, peers may know only the old form with two items.
        items = 4 if self._cluster.state is not None and self._cluster.state.level >= LEVEL_OF_CHANGES else 2
        for group, *registration in asked:
            question = LeaseCheck(self._node, connection, number, session_id, *registration)
            is_confirmed_here = self._routing.confirm_lease(now_ms, group, question)
            if not is_confirmed_here and (question.slot == GROUP_SLOT or items == 4):
                for next_node in self._routing.next_nodes(group):
                    passed.setdefault(next_node, []).append([group, *registration][:items])
        for node, sessions in passed.items():
            payload = pack([self._forwarding.external_number(connection), number, session_id, sessions])
            self._outbox.peer(node, Priority.CONTROL, section(SectionKind.KEEPALIVE, payload))

    def _send_map(self, connection: int, envelope: list[Any]) -> None:
        """Sends the shard map to a client. The frame has no map if the client's version is already current.
        If the client asks, the frame also has the cluster's feature level and any non-default election
        timeout."""
        shard_map, state = self._cluster.shard_map, self._cluster.state
        if shard_map is None:
            raise ProtocolError("the cluster has not formed yet")
        items = [state.level] if state is not None and len(envelope) > 1 and envelope[1] is True else []
        if items and (election_ms := timing_of(state).election_ms) != USUAL.election_ms:
            items.append(election_ms)
        if envelope and _is_number(envelope[0]) and envelope[0] >= shard_map.version:
            self._outbox.client(connection, encode_control(FrameKind.MAP, items))
            return
        # A node that has left may still be known as the leader of a quiesced group.
        leaders = {group: node for group, node in self._forwarding.leaders.items() if node in shard_map.nodes}
        for group, driver in self._groups.all.items():
            if driver.leader_node is not None:
                leaders[group] = driver.leader_node
        sent = (shard_map.version, leaders)
        if sent != self._sent_map:
            self._sent_map = sent
            self._encoded_map = shard_map.with_leaders(leaders).encode()
        self._outbox.client(connection, encode_control(FrameKind.MAP, items, self._encoded_map))

    def _ask_status(self, now_ms: int, guard: Guard, envelope: list[Any]) -> None:
        if [type(item) for item in envelope] != [int, bool] or not _is_number(envelope[0]):
            raise malformed(FrameKind.STATUS_REQUEST, envelope)
        connection, (request, with_hashes) = guard.connection, envelope
        refusal = self._access.administration(guard, "status")
        if refusal is not None:
            self._audit.note(guard.caller, "status", "", Outcome.REFUSED, refusal)
            self._outbox.client(
                connection, encode_control(FrameKind.ADMIN_REPLY, [request, Code.DENIED, refusal])
            )
            return
        if with_hashes:
            self._ask_hashes(now_ms, connection, request)
        else:
            self._status_requests.append((connection, request))

    def answer_status_requests(self) -> None:
        """Answers this round's requests for status. The status is encoded only once."""
        if self._status_requests:
            asked, self._status_requests = self._status_requests, []
            self._send_status(asked, {})

    def answer_status(
        self, connection: int, request: int, hashes: list[Hash], missing: list[list[int]]
    ) -> None:
        """Answers a client that asked for the node's status with the hashes of all replicas' states.
        ``missing`` lists ``[group, node]`` for each replica whose hash did not arrive."""
        self._send_status([(connection, request)], {"hashes": hashes, "hashes_missing": missing})

    def _send_status(self, asked: list[tuple[int, int]], more: Hashes) -> None:
        """Sends the node's status, with the extra fields in ``more``, as the answer to each (connection,
        request number) in ``asked``."""
        try:
            value = encode_status({**self._describe(), **more})
        except Exception as error:
            text = contain(self._outbox.alarm, "a request for the status", error)
            for connection, _ in asked:
                self._refuse(connection, text)
            return
        for connection, request in asked:
            self._outbox.client(connection, encode_control(FrameKind.STATUS, [request], value))

    # --- Peers --------------------------------------------------------------------------------------

    def section(self, now_ms: int, node: NodeId, kind: int, payload: bytes) -> None:
        """Handles a peer's section, other than consensus. Raises ProtocolError and ValueError if it is
        malformed."""
        try:
            self._section(now_ms, node, kind, payload)
        except (ProtocolError, ValueError):
            raise
        except Exception as error:
            contain(self._outbox.alarm, f"a section of kind {kind} from node {node}", error)

    def _section(self, now_ms: int, node: NodeId, kind: int, payload: bytes) -> None:
        if kind == SectionKind.FORWARD:
            connection, request, group, record = decode_forward_section(payload)
            self._routing.route(Origin(node, connection, request), group, record)
        elif kind == SectionKind.ANSWER:
            connection, request, answer = decode_answer_section(payload)
            origin = self._forwarding.answered(node, connection, request, answer)
            if origin is not None:
                self._outbox.answer(origin, answer)
        elif kind == SectionKind.KEEPALIVE:
            connection, number, session_id, asked = _decode_forwarded_keepalive(payload)
            for group, *registration in asked:
                question = LeaseCheck(node, connection, number, session_id, *registration)
                self._routing.confirm_lease(now_ms, group, question)
        elif kind == SectionKind.KEEPALIVE_REPLY:
            connection, frame = _decode_keepalive_reply(payload)
            own = self._forwarding.local_number(connection)
            if own is not None:
                self._outbox.client(own, frame)
        elif kind == SectionKind.READ_ASK:
            self._on_freshness_check(node, payload)
        elif kind == SectionKind.READ_REPLY:
            group, number, index = decode_read_reply(payload)
            if group in self._groups.all:
                self._groups.all[group].reads.follower.round_confirmed(number, index)
                self._groups.touch(self._groups.all[group])
        elif kind == SectionKind.TRACES:
            connection, request, joined = decode_traces_section(payload)
            self._outbox.counts.traces.add(connection, request, decode_contexts(joined))
        elif kind == SectionKind.WITHDRAWN:
            self._access.withdrawn(node, decode_withdrawn_section(payload))
        elif kind in self._sections:
            self._sections[kind](now_ms, node, payload)
        else:
            raise ProtocolError(f"a section of unknown kind {kind} from node {node}")

    def _on_freshness_check(self, node: NodeId, payload: bytes) -> None:
        group, number = decode_read_ask(payload)
        driver = self._groups.all.get(group)
        if driver is not None:
            driver.reads.check_freshness(node, number)
            self._groups.touch(driver)


def _is_number(item: Any) -> bool:
    return type(item) is int and 0 <= item < 1 << 64


def _decode_keepalive(envelope: list[Any]) -> tuple[int, bytes, list[list[Any]]]:
    """Decodes a client's keepalive into its request number, the session id, and the leases to renew.

    Each lease is ``[group, session number]``. A client that supports slot moves may append a slot and the
    version of its shard map. Raises ProtocolError if any value is malformed, so that a later exception cannot
    be the client's fault.
    """
    if len(envelope) == 3:
        number, session_id, asked = envelope
        if type(asked) is list and len(asked) > KEEPALIVE_LEASES_MAX:
            raise ProtocolError(f"a KEEPALIVE for more than {KEEPALIVE_LEASES_MAX} sessions")
        if (
            _is_number(number)
            and type(session_id) is bytes
            and len(session_id) == 16
            and type(asked) is list
            and all(
                type(items) is list and len(items) in (2, 4) and all(map(_is_number, items))
                for items in asked
            )
        ):
            return number, session_id, asked
    raise malformed(FrameKind.KEEPALIVE, envelope)


def _decode_forwarded_keepalive(payload: bytes) -> tuple[int, int, bytes, list[list[Any]]]:
    """Decodes a keepalive that another node has forwarded. Returns the number of the client's connection to
    that node, the keepalive's request number, the session id, and the leases to renew. Raises
    ProtocolError."""
    items = unpack(payload)
    if not items or type(items[0]) is not int or not -(1 << 63) <= items[0] < 1 << 63:
        raise ProtocolError("a malformed KEEPALIVE section")
    return items[0], *_decode_keepalive(items[1:])


def _decode_keepalive_reply(payload: bytes) -> tuple[int, bytes]:
    """Decodes a leader's reply to a keepalive that this node forwarded. Returns the number of the client's
    connection, and the encoded frame to send to that client. Raises ProtocolError."""
    frame = payload[8:]
    if len(frame) < HEADER_BYTES or HEADER.unpack_from(frame) != (
        len(frame) - HEADER_BYTES,
        FrameKind.KEEPALIVE_REPLY,
        0,
        0,
    ):
        raise ProtocolError("a malformed KEEPALIVE_REPLY section")
    return int.from_bytes(payload[:8], "big", signed=True), frame
