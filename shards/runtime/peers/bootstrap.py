"""The bootstrap: how the initial members form a cluster, once and only once.

Every node of ``--cluster`` begins with a new store, which has a random id. A node that knows the store ids of
all listed nodes records them durably as the *founding set*, and announces it. The cluster forms when all
nodes have announced the same set, or when a node learns from another one that it has formed.

So a store can be part of one cluster at most: it announces only one set, and a set forms a cluster only if
all stores in the set announce it.

A store that is not in the set never takes part. This excludes a node whose directory was emptied: if its new
store voted under the old name, it could undo votes and writes that the old store had acknowledged. Nodes that
were started with different ``--cluster``, ``--groups``, ``--replicas``, ``--leaders`` or ``--ordering`` do
not form a cluster either.

The protocol and the directory's files call the bootstrap *founding*, and so do some names here.
The rules are a state machine without I/O; :class:`FoundingRecord` keeps what must be durable.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, NamedTuple, Protocol

from quorate.primitives.errors import InvariantViolation, ProtocolError
from quorate.primitives.wire.codec import pack
from quorate.primitives.wire.ids import NodeId
from quorate.router.shardmap import NodeInfo
from quorate.shards.replica.interfaces.store import StoreDamaged
from quorate.shards.replica.messages.wire import PeerFrameKind, encode_peer_frame
from quorate.shards.replica.system.levels import OWN_LEVELS, Levels
from quorate.shards.replica.system.orderings import RAFT
from quorate.shards.replica.system.placement import LEVEL_UNKNOWN, InitialCluster
from quorate.shards.replica.system.state import GROUPS_AUTO
from quorate.shards.runtime.peers.handshake import decode_items

_JOIN_ADVICE: Final = "it can only join as a new node, with --join: see docs/run/change.md#replace-a-node"
NODES_MAX: Final = 64
"""The maximum number of nodes that a peer may list in its bootstrap message, a
:class:`BootstrapStatement`."""

FoundingSet = tuple[tuple[str, bytes], ...]
"""Name and store id of every initial member, ordered by name."""


class ListMismatch(Exception):
    """Raised if the store was bootstrapped with different nodes than ``--cluster`` lists now."""


class FoundingRecord(Protocol):
    """The durable bootstrap state that a node keeps in its data directory."""

    @property
    def store_id(self) -> bytes:
        """The store's persistent id, 16 bytes long."""

    @property
    def founding(self) -> dict[str, bytes] | None:
        """The recorded store id of each initial member, by node name. None if they are not recorded yet."""

    def record_founding(self, stores: Mapping[str, bytes]) -> None:
        """Durably records the store id of each initial member, by node name. The record can never change
        afterwards. Blocks until it is synced to disk."""


class NodeRecord(FoundingRecord, Protocol):
    """The durable record of a node's cluster membership, which the node keeps in its data directory."""

    @property
    def founded_ms(self) -> int:
        """The Unix time in milliseconds at which the initial members were recorded; 0 if it is unknown."""

    @property
    def admission(self) -> bytes | None:
        """The encoded ``Admission`` of a node that joined its cluster. None for an initial member."""

    def record_admission(self, admission: bytes) -> None:
        """Records, durably, that the node joined a cluster. Blocks for a sync. Raises ``OSError``."""

    def unbind(self) -> None:
        """Releases the data directory from this node's name, so that another node can use it. Call it only if
        no cluster has admitted this node. Raises ``OSError``."""

    def mark_removed(self, reason: str) -> None:
        """Records, durably, that the cluster has removed this node, so that the directory never opens again.
        Raises ``OSError``."""

    def raise_level(self, level: int) -> None:
        """Durably records the cluster's feature level, unless it is recorded already. From then on, releases
        that do not support the level refuse to open the directory. Blocks until it is synced to disk. Raises
        ``OSError``."""


class StartOptions(NamedTuple):
    """The options that a node was started with."""

    name: str
    client_address: str
    peer_address: str
    cluster: tuple[tuple[str, str], ...]
    """Name and peer address of every initial member, ordered by name."""
    groups: int
    replicas: int
    together: bool
    """Whether one node leads all groups."""
    data: str
    """The node's directory, for messages."""
    ordering: str = RAFT
    processes: int = 1
    """The number of nodes on this host."""


class BootstrapStatement(NamedTuple):
    """A node's options and bootstrap state. The node sends them to each peer when they connect, and again
    after every change. The field order is that of the protocol."""

    name: str
    store_id: bytes
    client_address: str
    peer_address: str
    cluster: tuple[tuple[str, str], ...]
    groups: int
    replicas: int
    founding_set: FoundingSet
    """The name and store id of every initial member. Empty until the node has recorded them."""
    formed: bool
    clients: tuple[tuple[str, str], ...]
    """Names of nodes, and the addresses at which clients reach them, as far as known."""
    age_ms: int
    """Milliseconds since the process started. If two nodes were started with conflicting options, the one
    that started later stops."""
    together: bool = False
    ordering: str = RAFT


class Compatibility(NamedTuple):
    """Whether two nodes can work together, and if not, which of them has to stop."""

    i_stop: bool
    they_stop: bool
    reason: str
    """The reason why the two nodes cannot work together; empty if they can."""

    @property
    def is_compatible(self) -> bool:
        """Whether the two nodes can work together."""
        return not self.reason


COMPATIBLE: Final = Compatibility(False, False, "")


def encode_statement(statement: BootstrapStatement) -> bytes:
    """Encodes a node's options and bootstrap state as a FOUNDING frame."""
    optional_count = 2 if statement.ordering != RAFT else int(statement.together)
    return encode_peer_frame(
        PeerFrameKind.FOUNDING, pack(_tuples_to_lists(statement)[: len(_STATEMENT_TYPES) + optional_count])
    )


def _tuples_to_lists(value: Any) -> Any:
    return [_tuples_to_lists(part) for part in value] if isinstance(value, tuple) else value


_STATEMENT_TYPES: Final = [str, bytes, str, str, list, int, int, list, bool, list, int]
"""The types of a statement's required fields. The optional fields ``together`` and ``ordering`` follow, but
trailing fields with default values are not sent."""


def decode_statement(payload: bytes) -> BootstrapStatement:
    """Decodes a peer's options and bootstrap state from the payload of a FOUNDING frame. Raises
    :class:`ProtocolError` if it is malformed."""
    items = decode_items(payload)
    types = [*_STATEMENT_TYPES, bool, str][: max(len(items), len(_STATEMENT_TYPES))]
    if [type(item) for item in items] != types:
        raise ProtocolError("malformed founding statement")
    items[4], items[7], items[9] = (
        _decode_pairs(items[4], str),
        _decode_pairs(items[7], bytes),
        _decode_pairs(items[9], str),
    )
    statement = BootstrapStatement(*items)
    stores = (statement.store_id, *(store for _, store in statement.founding_set))
    if any(len(store) != 16 for store in stores):
        raise ProtocolError("a founding statement has a store id of a wrong length")
    names = [name for name, _ in statement.cluster]
    member_names = [name for name, _ in statement.founding_set]
    if names != sorted(set(names)) or (member_names and member_names != names):
        raise ProtocolError("a founding statement's lists of nodes do not match")
    return statement


def _decode_pairs(rows: list[Any], value_type: type) -> tuple[tuple[str, Any], ...]:
    if len(rows) > NODES_MAX or any(
        type(row) is not list or [type(part) for part in row] != [str, value_type] for row in rows
    ):
        raise ProtocolError("malformed list in a founding statement")
    return tuple((name, value) for name, value in rows)


def check_compatibility(mine: BootstrapStatement, theirs: BootstrapStatement) -> Compatibility:
    """Compares the options and bootstrap states of two nodes, and returns whether they can work together.
    Both nodes come to the same result, each from its own side."""
    if mine.formed and theirs.formed:
        is_same_cluster = mine.founding_set == theirs.founding_set and _has_store_of(mine, theirs)
        return COMPATIBLE if is_same_cluster else _reject_other_cluster(mine, theirs)
    if mine.formed:
        reason = _explain_exclusion(theirs, mine)
        return Compatibility(False, bool(reason), reason)
    if theirs.formed:
        reason = _explain_exclusion(mine, theirs)
        return Compatibility(bool(reason), False, reason)
    difference = _describe_option_conflict(mine, theirs)
    if difference:
        # Decide which node stops. A node that has recorded the initial members' store ids keeps running;
        # otherwise the node that started later stops.
        i_stop = (bool(mine.founding_set), mine.age_ms, mine.name) < (
            bool(theirs.founding_set),
            theirs.age_ms,
            theirs.name,
        )
        return Compatibility(i_stop, not i_stop, difference)
    if mine.founding_set and theirs.founding_set:
        is_same_cluster = mine.founding_set == theirs.founding_set and _has_store_of(mine, theirs)
        return COMPATIBLE if is_same_cluster else _reject_conflicting_sets(mine, theirs)
    if mine.founding_set and not _has_store_of(mine, theirs):
        return Compatibility(False, True, _explain_replaced_store(theirs, mine))
    if theirs.founding_set and not _has_store_of(theirs, mine):
        return Compatibility(True, False, _explain_replaced_store(mine, theirs))
    return COMPATIBLE


def _member_names(founding_set: FoundingSet) -> tuple[str, ...]:
    return tuple(name for name, _ in founding_set)


def _has_store_of(member: BootstrapStatement, other: BootstrapStatement) -> bool:
    """Whether the name and store id of ``other`` are in the list of initial members that ``member`` has
    recorded."""
    return (other.name, other.store_id) in member.founding_set


def _explain_exclusion(other: BootstrapStatement, member: BootstrapStatement) -> str:
    """Returns the reason why the node ``other`` does not belong to the cluster of ``member``. ``member`` has
    finished the bootstrap, and ``other`` has not. Returns an empty string if ``other`` does belong to the
    cluster."""
    names = _member_names(member.founding_set)
    if other.name not in names:
        member_list = ", ".join(names)
        return (
            f"{other.name} is not one of the nodes that founded the cluster ({member_list}); {_JOIN_ADVICE}"
        )
    if not _has_store_of(member, other):
        return _explain_replaced_store(other, member)
    if tuple(name for name, _ in other.cluster) != names:
        return _describe_option_conflict(other, member)
    if other.founding_set != member.founding_set:
        return (
            f"{member.name} has formed the cluster with {other.name}, but the store of {other.name} has no "
            f"record of it, so it has lost data; {_JOIN_ADVICE}"
        )
    return _describe_option_conflict(other._replace(cluster=member.cluster), member)


def _explain_replaced_store(other: BootstrapStatement, member: BootstrapStatement) -> str:
    return (
        f"{member.name} knows {other.name} with another store: its directory was emptied or replaced, and a "
        f"new store must not vote under an old name; {_JOIN_ADVICE}"
    )


def _describe_option_conflict(statement: BootstrapStatement, other: BootstrapStatement) -> str:
    """Returns a message about the first start option on which two nodes differ; empty if they agree. Both
    nodes produce the same message."""
    first, second = sorted((statement, other))
    for flag, left, right in (
        ("--cluster", _format_cluster_option(first.cluster), _format_cluster_option(second.cluster)),
        ("--groups", format_groups_option(first.groups), format_groups_option(second.groups)),
        ("--replicas", first.replicas, second.replicas),
        ("--leaders", format_leaders_option(first.together), format_leaders_option(second.together)),
        ("--ordering", first.ordering, second.ordering),
    ):
        if left != right:
            return (
                f"the founding nodes must agree: {first.name} has {flag} {left}, "
                f"{second.name} has {flag} {right}"
            )
    return ""


def format_groups_option(groups: int) -> str:
    """Formats a number of groups as the value of ``--groups``."""
    return "auto" if groups == GROUPS_AUTO else str(groups)


def format_leaders_option(together: bool) -> str:
    """Returns the value of ``--leaders``: ``together`` or ``spread``."""
    return "together" if together else "spread"


def _format_cluster_option(cluster: tuple[tuple[str, str], ...]) -> str:
    return ",".join(f"{name}={address}" for name, address in cluster)


def _reject_other_cluster(mine: BootstrapStatement, theirs: BootstrapStatement) -> Compatibility:
    first, second = sorted((mine.name, theirs.name))
    return Compatibility(False, False, f"{first} and {second} belong to different clusters")


def _reject_conflicting_sets(mine: BootstrapStatement, theirs: BootstrapStatement) -> Compatibility:
    """Returns the result for two nodes that have recorded different store ids for the initial members: both
    must stop. Neither node's list can form a cluster, because a list needs the agreement of all members, and
    the other node has announced a different list."""
    first, second = sorted((mine.name, theirs.name))
    reason = (
        f"{first} and {second} recorded different founding sets, since a node's directory was replaced "
        "during the founding; the cluster cannot form: empty the directories of all its nodes and start again"
    )
    return Compatibility(True, True, reason)


class Bootstrapper:
    """The bootstrap state of one initial member. It collects the other members' store ids, and decides when
    the cluster has formed."""

    def __init__(
        self, options: StartOptions, record: FoundingRecord, *, formed: bool, waits: bool = False
    ) -> None:
        """``formed`` says whether the store has a replica of group 0. With ``waits``, the node records no
        initial members of its own accord before :meth:`end_wait`. Raises :class:`ListMismatch` if the store
        was set up with other nodes than ``options`` lists, and :class:`StoreDamaged` if the cluster has
        formed but the record of the initial members is missing."""
        self._waits = waits
        self._options: Final = options
        self._record: Final = record
        self._names: Final = tuple(name for name, _ in options.cluster)
        self._stores: dict[str, bytes] = {options.name: record.store_id}
        """Store ids of the connected nodes."""
        self._clients: dict[str, str] = {options.name: options.client_address}
        self._announced_sets: dict[str, FoundingSet] = {}
        """The initial members' names and store ids, as each peer has announced them, by the peer's name."""
        self.levels: Final = {options.name: OWN_LEVELS}
        """The feature levels that each node supports, by name, for the nodes that have connected so far."""
        self.formed = formed
        """Whether the cluster has formed, as far as this node knows."""
        self.changes = 0
        """Increases whenever this node's bootstrap state changes, which means that the peers must be sent the
        new state."""
        self.cluster_id: Final = b""
        """Always empty, because initial members learn the cluster's id from group 0."""
        if formed and record.founding is None:
            raise StoreDamaged(f"{options.data} has a replica of group 0, but no record of the founding")
        if record.founding is not None and tuple(sorted(record.founding)) != self._names:
            raise ListMismatch(
                f"{options.data} was founded with nodes {', '.join(sorted(record.founding))}; "
                f"--cluster lists {', '.join(self._names)}"
            )
        self._try_to_form()

    @property
    def founding_set(self) -> FoundingSet:
        """The recorded name and store id of every initial member; empty if they are not recorded yet."""
        stores = self._record.founding
        return () if stores is None else tuple(sorted(stores.items()))

    def statement(self, age_ms: int) -> BootstrapStatement:
        """Returns this node's current options and bootstrap state, to send to peers. ``age_ms`` is the time
        since the node started."""
        options = self._options
        return BootstrapStatement(
            options.name,
            self._record.store_id,
            options.client_address,
            options.peer_address,
            cluster=options.cluster,
            groups=options.groups,
            replicas=options.replicas,
            founding_set=self.founding_set,
            formed=self.formed,
            clients=tuple(sorted(self._clients.items())),
            age_ms=age_ms,
            together=options.together,
            ordering=options.ordering,
        )

    def compare(self, theirs: BootstrapStatement, age_ms: int) -> Compatibility:
        """Returns whether this node can work with the peer that sent ``theirs``. Does not change any
        state."""
        return check_compatibility(self.statement(age_ms), theirs)

    def receive(self, theirs: BootstrapStatement, age_ms: int) -> Compatibility:
        """Processes a connected peer's options and bootstrap state, and returns whether the two nodes can
        work together. If this node now knows the store ids of all initial members, it records them, which
        blocks for a disk sync."""
        result = self.compare(theirs, age_ms)
        if not result.is_compatible:
            return result
        for name, address in (*theirs.clients, (theirs.name, theirs.client_address)):
            if name in self._names and name != self._options.name:
                self._clients[name] = address
        if theirs.founding_set:
            self._announced_sets[theirs.name] = theirs.founding_set
            if not self.founding_set:
                # The peer has heard from all nodes, so adopt its list of store ids. If this node collected a
                # different list by itself, neither list could form a cluster.
                self._record_set(dict(theirs.founding_set))
        self._stores[theirs.name] = theirs.store_id
        if theirs.formed:
            self._mark_formed()
        self._try_to_form()
        return result

    def end_wait(self) -> None:
        """Lets the cluster form. May block for a disk sync."""
        self._waits = False
        self._try_to_form()

    def disconnected(self, name: str) -> None:
        """Forgets the store id of a peer that has disconnected, since the peer may return with another store.
        The list of initial members that it has announced stays valid."""
        self._stores.pop(name, None)

    def build_initial_cluster(self) -> InitialCluster:
        """Returns the nodes and options of the new cluster. Call it only after the cluster has formed."""
        stores = dict(self.founding_set)
        if not self.formed:
            raise InvariantViolation("the cluster has not formed")
        peer_addresses = dict(self._options.cluster)
        nodes = tuple(
            NodeInfo(NodeId(number), name, self._clients.get(name, ""), peer_addresses[name], stores[name])
            for number, name in enumerate(self._names, start=1)
        )
        highest_levels = [self.levels[name].highest for name in self._names if name in self.levels]
        level = min(highest_levels) if len(highest_levels) == len(nodes) else LEVEL_UNKNOWN
        options = self._options
        grows = options.groups == GROUPS_AUTO
        groups = len(nodes) * options.processes if grows else options.groups
        return InitialCluster(
            nodes,
            groups,
            options.replicas,
            options.together,
            level=level,
            ordering=options.ordering,
            grows=grows,
        )

    def node_of(self, name: str, store_id: bytes) -> NodeId:
        """The id of an initial member, by its name and store; 0 for any other node."""
        initial_members = self.founding_set
        member = (name, store_id)
        return NodeId(initial_members.index(member) + 1 if member in initial_members else 0)

    def _try_to_form(self) -> None:
        if not self.founding_set and not self._waits and all(name in self._stores for name in self._names):
            self._record_set({name: self._stores[name] for name in self._names})
        own_set = self.founding_set
        others = (name for name in self._names if name != self._options.name)
        if own_set and all(self._announced_sets.get(name) == own_set for name in others):
            self._mark_formed()

    def _record_set(self, stores: dict[str, bytes]) -> None:
        self._record.record_founding(stores)
        self.changes += 1

    def _mark_formed(self) -> None:
        if not self.formed:
            self.formed = True
            self.changes += 1


class JoinedMember:
    """Takes the place of :class:`Bootstrapper` on a node that joined the cluster after the bootstrap."""

    def __init__(
        self, name: str, store_id: bytes, client_address: str, peer_address: str, cluster_id: bytes
    ) -> None:
        self.formed: Final = True
        self.changes: Final = 0
        self.levels: Final[dict[str, Levels]] = {}
        self.cluster_id: Final = cluster_id
        self._statement: Final = BootstrapStatement(
            name,
            store_id,
            client_address,
            peer_address,
            cluster=(),
            groups=1,
            replicas=1,
            founding_set=(),
            formed=True,
            clients=(),
            age_ms=0,
        )

    def statement(self, age_ms: int) -> BootstrapStatement:
        """Returns this node's addresses and bootstrap state, to send to peers. ``age_ms`` is the time since
        the node started."""
        return self._statement._replace(age_ms=age_ms)

    def compare(self, theirs: BootstrapStatement, age_ms: int) -> Compatibility:
        """Refuses a peer that does not know the cluster's id yet. Only an initial member can decide whether
        such a peer belongs to the cluster."""
        own_name = self._statement.name
        return Compatibility(
            False, False, f"{own_name} joined the cluster later and cannot help {theirs.name} to find it"
        )

    def receive(self, theirs: BootstrapStatement, age_ms: int) -> Compatibility:
        """Refuses a peer that does not know the cluster's id yet, as :meth:`compare` does."""
        return self.compare(theirs, age_ms)

    def node_of(self, name: str, store_id: bytes) -> NodeId:
        """Always returns 0. A node that joined later talks to an initial member only after that member knows
        its own id."""
        return NodeId(0)

    def disconnected(self, name: str) -> None:
        """Does nothing, because a node that joined later does not track connections for the bootstrap."""
