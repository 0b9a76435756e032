"""A model cluster for clients: its nodes speak the client protocol over any transport, its groups are real
appliers without log or disk, and faults come on demand. It is synchronous, and tests set the time."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable
from typing import Any, Final

from quorate.primitives.errors import Code, ProtocolError
from quorate.primitives.host.applier import Applier, ApplierLimits
from quorate.primitives.host.partitions.catalog import decode_catalog_entry, lookup_id_query
from quorate.primitives.levels import LEVEL
from quorate.primitives.registry import machines
from quorate.primitives.wire.codec import encode_value
from quorate.primitives.wire.ids import SLOTS, GroupId, NodeId, PrimitiveId, Revision, SlotId
from quorate.primitives.wire.records import (
    U32,
    BadRecord,
    Command,
    Expire,
    Fire,
    Kind,
    Open,
    Query,
    Read,
    Type,
    decode_answer,
    decode_batch,
    decode_command,
    decode_query,
    decode_record,
    encode_answer,
    encode_entry,
    encode_expire,
    encode_fire,
    encode_open,
)
from quorate.router.ring import rebalance
from quorate.router.shardmap import GroupInfo, NodeInfo, ShardMap
from quorate.router.wire.connection import (
    CAPABILITIES,
    Connection,
    Role,
    Welcome,
    decode_hello,
    encode_refused,
    encode_welcome,
    negotiate,
)
from quorate.router.wire.frames import (
    FrameKind,
    decode_control,
    decode_requests,
    encode_answers,
    encode_control,
)
from tests.helpers.local_group import MemoryRows
from tests.helpers.router_streams import ModelStreams

CLUSTER_ID: Final = b"cluster-of-tests"
SALT: Final = b"salt"


_LIMITS = ApplierLimits()


class ModelConnection:
    """A client's connection to a node. The transport provides ``send`` and ``close``."""

    def __init__(
        self, cluster: ModelCluster, node: int, send: Callable[[bytes], None], close: Callable[[], None]
    ) -> None:
        self.cluster = cluster
        self.node = node
        self.protocol = Connection(Role.NODE)
        self.is_open = True
        self._send = send
        self._close = close
        cluster.connections.append(self)

    def send(self, frame: bytes) -> None:
        if self.is_open and self.protocol.is_open:
            self._send(self.protocol.prepare_send(frame))

    def answer(self, request: int, answer: bytes) -> None:
        self.send(encode_answers([(request, answer)]))

    def receive(self, data: bytes) -> None:
        try:
            for kind, payload in self.protocol.receive(data):
                self.cluster.frames += 1
                self._frame(kind, payload)
        except ProtocolError as error:
            self._send(encode_refused("protocol", str(error)))
            self.close()

    def refuse(self) -> None:
        """Ends the connection because its token is not valid."""
        self._send(encode_refused("denied", "the token was revoked"))
        self.close()

    def close(self) -> None:
        self.lost()
        self._close()

    def lost(self) -> None:
        self.is_open = False
        if self in self.cluster.connections:
            self.cluster.connections.remove(self)
            self.cluster.streams.lost(self)

    def _frame(self, kind: int, payload: bytes) -> None:
        cluster = self.cluster
        if kind == FrameKind.HELLO:
            hello = decode_hello(payload)
            if cluster.tokens is not None and hello.token not in cluster.tokens:
                self.refuse()
                return
            version = negotiate(hello.capabilities, cluster.capabilities).version
            capabilities = cluster.capabilities if hello.has_range else None
            welcome = Welcome(version, CLUSTER_ID, self.node, b"b" * 16, cluster.map.version, capabilities)
            self._send(self.protocol.prepare_send(encode_welcome(welcome)))
        elif kind == FrameKind.OPS:
            for request, group, record in decode_requests(payload):
                cluster.operation(self, request, GroupId(group), record)
        elif kind == FrameKind.MAP_REQUEST:
            asked = decode_control(payload)[0]
            known = cluster.former_maps.get(self.node, cluster.map)
            items = [cluster.level] if len(asked) > 1 else []
            if asked and asked[0] >= known.version:
                self.send(encode_control(FrameKind.MAP, items))
                return
            leaders = {group.id: NodeId(group.leader) for group in cluster.groups.values() if group.leader}
            self.send(encode_control(FrameKind.MAP, items, known.with_leaders(leaders).encode()))
        elif kind == FrameKind.KEEPALIVE:
            (number, session_id, asked), blob = decode_control(payload)
            cluster.patiences.append(blob[0] if blob else 0)
            lists = cluster.keepalive(self.node, session_id, asked)
            if any(lists):
                self.send(encode_control(FrameKind.KEEPALIVE_REPLY, [number, *lists]))
        elif kind == FrameKind.STATUS_REQUEST:
            request, hashes = decode_control(payload)[0]
            status = encode_value({"node": self.node, "hashes": hashes})
            self.send(encode_control(FrameKind.STATUS, [request], status))
        elif kind in (FrameKind.WATCH, FrameKind.CREDIT, FrameKind.UNWATCH):
            cluster.streams.frame(self, kind, payload)


class ModelGroup:
    """A group: its state, its leader, its deferred answers, and when it last heard from each session.
    Followers apply the log when they are queried, unless they lag."""

    def __init__(
        self, group: GroupId, slots: list[int], nodes: list[int], limits: ApplierLimits = _LIMITS
    ) -> None:
        self.id = group
        self.limits = limits
        self.slots = slots
        self.nodes = nodes
        self.log: list[bytes] = []
        self.lagging: set[int] = set()
        """Nodes whose followers apply nothing."""
        self._followers: dict[int, tuple[Applier, int]] = {}
        self.applier = Applier(group, MemoryRows(), machines(), limits=self.limits)
        self.applier.initialize([SlotId(slot) for slot in slots], 1)
        self.leader = 0
        """0 means no leader."""
        self.deferred: dict[tuple[int, int, int], tuple[ModelConnection, int]] = {}
        self.heard: dict[int, int] = {}
        self.applied = 0

    def replica(self, node: int) -> Applier | None:
        """The state of the replica on a node, as far as it has applied; None if there is none."""
        if node not in self.nodes:
            return None
        if node == self.leader:
            return self.applier
        applier, applied = self._followers.get(node, (None, 0))
        if applier is None:
            applier = Applier(self.id, MemoryRows(), machines(), limits=self.limits)
            applier.initialize([SlotId(slot) for slot in self.slots], 1)
        if node not in self.lagging:
            for entry in self.log[applied:]:
                applier.apply(entry)
            applied = len(self.log)
        self._followers[node] = applier, applied
        return applier


class ModelCluster:
    """Has nodes ``1`` to ``nodes`` and groups ``1`` to ``groups``. Before each operation, ``fault`` returns
    None or a fault: ``refused``, ``lost_before``, ``lost_after``, ``silent`` or ``denied``. The last one is
    for commands on primitives: a client may always give back what it has."""

    def __init__(
        self, nodes: int = 3, groups: int = 4, *, replicas: int | None = None, limits: ApplierLimits = _LIMITS
    ) -> None:
        self.now_ms = 0
        self.frames = 0
        self.operations = 0
        self.connections: list[ModelConnection] = []
        self.streams = ModelStreams(self)
        self.served: Counter[int] = Counter()
        """Queries that followers answered, by node."""
        self.fault: Callable[[], str | None] = lambda: None
        self.patiences: list[int] = []
        """That of each keepalive so far."""
        self.capabilities = CAPABILITIES
        """The protocol versions and features that nodes offer."""
        self.level = LEVEL
        self.tokens: set[str] | None = None
        """The valid tokens; None: nodes serve everybody."""
        self.forwards = True
        """Whether nodes forward operations. If not, they answer with the leader."""
        owners = rebalance([None] * SLOTS, [GroupId(group) for group in range(1, groups + 1)])
        copies = nodes if replicas is None else replicas
        infos = {
            GroupId(g): GroupInfo(
                GroupId(g), tuple((10 * g + at, NodeId((g - 1 + at) % nodes + 1)) for at in range(copies))
            )
            for g in range(1, groups + 1)
        }
        self.map = ShardMap(
            1,
            CLUSTER_ID,
            SALT,
            {
                NodeId(n): NodeInfo(NodeId(n), f"n{n}", f"node{n}:1", f"node{n}:2", b"s" * 16)
                for n in range(1, nodes + 1)
            },
            infos,
            owners,
            [1] * SLOTS,
        )
        self.groups = {
            group: ModelGroup(group, self.map.slots_of(group), [node for _, node in info.replicas], limits)
            for group, info in infos.items()
        }
        for group, info in infos.items():
            self.groups[group].leader = info.replicas[0][1]
        self.former_maps: dict[int, ShardMap] = {}
        """By node: the map of one that has not learned the present one yet."""

    def with_addresses(self, addresses: dict[int, str]) -> None:
        """Tells clients the real addresses of the nodes."""
        nodes = {node: info._replace(client_address=addresses[node]) for node, info in self.map.nodes.items()}
        old = self.map
        self.map = ShardMap(old.version, old.cluster_id, old.salt, nodes, old.groups, old.owners, old.epochs)

    # --- Operations -----------------------------------------------------------------------------------

    def operation(self, connection: ModelConnection, request: int, group_id: GroupId, record: bytes) -> None:
        try:
            self.operations += len(decode_batch(record).bodies) if record[0] == Kind.BATCH else 1
            if record[0] == Kind.COMMAND:
                decode_record(record)
        except BadRecord as error:
            connection.answer(request, encode_answer(Code.BAD_REQUEST, 0, str(error).encode()))
            return
        group = self.groups[group_id]
        node = connection.node
        if record[0] == Kind.QUERY and self._read(connection, request, group, decode_query(record)):
            return
        if all(node != member for _, member in self.map.groups[group_id].replicas):
            connection.answer(request, encode_answer(Code.WRONG_SLOT, 0))
            return
        if not group.leader:
            connection.answer(request, encode_answer(Code.UNAVAILABLE, 0))
            return
        if group.leader != node and not self.forwards:
            connection.answer(request, encode_answer(Code.NOT_LEADER, 0, U32.pack(group.leader)))
            return
        if group.leader != node:
            connection.send(encode_control(FrameKind.LEADERS, [[group_id, group.leader]]))
        fault = self.fault()
        if fault == "silent":
            return
        if fault == "refused":
            connection.answer(request, encode_answer(Code.NOT_LEADER, 0))
        elif fault == "lost_before":
            connection.answer(request, encode_answer(Code.LOST, 0))
        elif fault == "denied" and record[0] == Kind.COMMAND and decode_command(record).type > Type.SYSTEM:
            connection.answer(request, encode_answer(Code.DENIED, 0))
        elif record[0] == Kind.QUERY:
            self._query(connection, request, group, record)
        else:
            if record[0] in (Kind.COMMAND, Kind.BATCH):
                self._open(group, decode_record(record))
            answer = self._apply(group, record, (connection, request))
            if fault == "lost_after":
                connection.answer(request, encode_answer(Code.LOST, 0))
            elif answer is not None:
                connection.answer(request, answer)

    def _read(self, connection: ModelConnection, request: int, group: ModelGroup, query: Query) -> bool:
        """Answers or refuses a query that any replica may answer. Returns False for other operations."""
        node = connection.node
        if query.read == Read.LINEARIZABLE or node not in group.nodes or node == group.leader:
            return False
        applier = group.replica(node)
        bound = 0 if query.read == Read.STALE else query.bound
        refused = Code.UNAVAILABLE if query.read == Read.STALE and node in group.lagging else None
        if (
            applier is None
            or applier.revision < bound
            or not applier.has_partition(query.slot, query.primitive, query.partition)
        ):
            refused = Code.NOT_LEADER
        if refused is not None or applier is None:
            connection.answer(request, encode_answer(refused or 0, 0))
        else:
            self.served[node] += 1
            connection.answer(request, applier.query(query))
        return True

    def holder(self, group: int, slot: int) -> ModelGroup:
        """What has the rows of a group's slot."""
        return self.groups[GroupId(group)]

    def serves(self, group: int, applier: Applier, slot: int, epoch: int) -> bool:
        """Whether a replica with this state serves the slot."""
        return applier.owns(slot, epoch)

    def shown_revision(self, group: int, applier: Applier) -> int:
        """The group's revision at a replica with this state."""
        return applier.revision

    def exists(self, primitive: PrimitiveId) -> bool:
        """Whether the catalog has the primitive."""
        home = self.holder(self.map.group(primitive.slot), primitive.slot)
        query = lookup_id_query(primitive.slot, 1, primitive.revision)
        return decode_answer(home.applier.query(query)).code == Code.OK

    def _query(self, connection: ModelConnection, request: int, group: ModelGroup, record: bytes) -> None:
        query = decode_query(record)
        self._open(group, query)
        connection.answer(request, group.applier.query(query))

    def _open(self, group: ModelGroup, asked: Any) -> None:
        applier = group.applier
        if asked.type <= Type.SYSTEM or applier.has_partition(asked.slot, asked.primitive, asked.partition):
            return
        home = self.holder(self.map.group(asked.primitive.slot), asked.primitive.slot)
        query = lookup_id_query(asked.primitive.slot, 1, asked.primitive.revision)
        answer = decode_answer(home.applier.query(query))
        if answer.code == Code.OK:
            found = decode_catalog_entry(answer.result)
            opening = Open(
                asked.slot,
                PrimitiveId(*asked.primitive),
                asked.partition,
                found.type,
                Revision(applier.revision),
                found.config,
            )
            self._apply(group, encode_open(opening), None)

    def _apply(
        self, group: ModelGroup, record: bytes, origin: tuple[ModelConnection, int] | None
    ) -> bytes | None:
        group.applied += 1
        entry = encode_entry(self.now_ms, [record])
        group.log.append(entry)
        applied = group.applier.apply(entry)
        self.streams.pump(group)
        decoded = decode_record(record)
        answer = applied.answers[0]
        if isinstance(decoded, Command) and answer is None and origin is not None:
            group.deferred[decoded.number, decoded.slot, decoded.sequence] = origin
        for session in group.applier.sessions:
            group.heard.setdefault(session.number, self.now_ms)
        if record[0] == Kind.REGISTER and answer is not None:
            group.heard[decode_answer(answer).revision] = self.now_ms
        for number, slot, sequence, deferred in applied.deferred:
            waiter = group.deferred.pop((number, slot, sequence), None)
            if waiter is not None:
                waiter[0].answer(waiter[1], deferred)
        for number in applied.ended:
            for key in [key for key in group.deferred if key[0] == number]:
                waiter = group.deferred.pop(key)
                waiter[0].answer(waiter[1], encode_answer(Code.SESSION_LOST, 0))
        return answer

    def keepalive(self, node: int, session_id: bytes, asked: list[list[int]]) -> list[Any]:
        confirmed, gone = [], []
        for group_id, number, *rest in asked:
            group = self.groups[GroupId(group_id)]
            if not group.leader or (node != group.leader and not self.forwards):
                continue
            session = group.applier.session(number)
            if session is None or session.session_id != session_id:
                gone.append([group_id, number, *rest[:1]])
            else:
                group.heard[number] = self.now_ms
                confirmed.append([group_id, number, group.applier.slots.version, *rest[:1]])
        return [confirmed, gone]

    def lag(self, group_id: int, node: int, lags: bool = True) -> None:
        """Makes a follower stop or resume applying the log."""
        group = self.groups[GroupId(group_id)]
        if lags:
            group.replica(node)
            group.lagging.add(node)
        else:
            group.lagging.discard(node)
            self.streams.pump(group)

    # --- What happens by itself -----------------------------------------------------------------------

    def tick(self) -> None:
        """Expires silent sessions and fires timers that are due."""
        for group in self.groups.values():
            if not group.leader:
                continue
            for session in list(group.applier.sessions):
                heard_ms = group.heard.get(session.number, self.now_ms)
                if self.now_ms >= heard_ms + session.timeout_ms:
                    self._apply(group, encode_expire(Expire(session.session_id, session.number)), None)
            while (due := group.applier.next_deadline_ms) is not None and due <= self.now_ms:
                self._apply(group, encode_fire(Fire(100)), None)

    def lead(self, group_id: int, node: int) -> None:
        """Makes another node the leader; 0 means none. Calls that wait at the former leader fail."""
        group = self.groups[GroupId(group_id)]
        if group.leader == node:
            return
        group.leader = node
        group.heard = {session.number: self.now_ms for session in group.applier.sessions}
        deferred, group.deferred = group.deferred, {}
        for connection, request in deferred.values():
            connection.answer(request, encode_answer(Code.LOST, 0))


class RandomFaults:
    """Causes a fault with some probability for each operation, while ``on``."""

    def __init__(self, seed: int, probability: float, kinds: tuple[str, ...]) -> None:
        self.random = random.Random(seed)
        self.probability = probability
        self.kinds = kinds
        self.on = True

    def __call__(self) -> str | None:
        if not self.on or self.random.random() >= self.probability:
            return None
        return self.random.choice(self.kinds)
