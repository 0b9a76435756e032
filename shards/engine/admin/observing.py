"""Serves the admin requests that dashboards use: a node's condition, and primitives' holders and waiters.

Any node accepts these requests, and forwards each to the node or the group leader that it concerns.
"""

from __future__ import annotations

import struct
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

from quorate.primitives.errors import Code
from quorate.primitives.host.clients.deduplication import Target
from quorate.primitives.host.partitions.catalog import decode_name, name_query
from quorate.primitives.registry import names_by_number
from quorate.primitives.wire.codec import decode_key
from quorate.primitives.wire.ids import SLOTS, GroupId, NodeId, PrimitiveId, Revision
from quorate.primitives.wire.records import decode_answer
from quorate.router.wire.answers import (
    Busiest,
    BusyPrimitive,
    Claim,
    ClaimedPartition,
    GroupReport,
    JournalPage,
    NodeObservation,
    QueuePage,
    RunningPage,
    SessionClient,
)
from quorate.router.wire.status import NodeStatus
from quorate.shards.engine.access.clients import Clients
from quorate.shards.engine.admin.group_admin import describe_replica
from quorate.shards.engine.admin.outcome import WRONG_ARGUMENTS, Refusal, check_types
from quorate.shards.engine.admin.pending_requests import Value
from quorate.shards.engine.admin.queues import list_queues, list_running
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.interfaces.surroundings import Process
from quorate.shards.replica.system.access import Access, digest_of
from quorate.shards.replica.system.known_cluster import KnownCluster
from quorate.shards.replica.telemetry.busiest import CallSample

CLAIMS_MAX: Final = 100
"""The maximum number of holders and waiters that an answer lists for one partition."""
BUSIEST_MAX: Final = 20
"""The maximum length of each list in an answer to ``busiest``: primitives, keys and sessions."""
CONTENDED_MAX: Final = 100
"""The maximum number of partitions in an answer to ``contended`` or ``held``."""
SESSIONS_MAX: Final = 1000
NAMES_COUNTED_MAX: Final = 2000
NAMESPACES_MAX: Final = 100
"""The maximum number of namespaces in one page of the answer to ``namespaces``. A page also counts at most
``NAMES_COUNTED_MAX`` names."""
_KEY_CHARS_MAX: Final = 200


PRIMITIVE: Final = struct.Struct(">HQH")
"""The encoding of one primitive in a ``use`` request: the slot and revision of its id, and its number of
partitions (0 if it is not partitioned)."""


class DashboardQueries:
    """Answers the read-only admin requests of dashboards. They report a node's health and load, the holders
    and waiters of locks and other grants, and the names of primitives."""

    __slots__ = (
        "_access_digest",
        "_boot_id",
        "_clients",
        "_cluster",
        "_connected_peers",
        "_groups",
        "_journal",
        "_note_cut",
        "_process",
        "_sample_calls",
        "_status",
        "group_handlers",
        "local_handlers",
        "node_handlers",
    )

    def __init__(
        self,
        cluster: KnownCluster,
        groups: Mapping[GroupId, GroupDriver],
        boot_id: bytes,
        clients: Clients,
        process: Process,
        status: Callable[[], NodeStatus],
        journal: Callable[[int, int], JournalPage],
        busiest: Callable[[int], tuple[dict[CallSample, int], float]],
        *,
        connected_peers: Iterable[NodeId],
        note_cut: Callable[[int, NodeId], object],
    ) -> None:
        """``journal(now_ms, after)`` returns the node's recent events whose serial number is above ``after``.
        ``busiest(now_us)`` returns estimated counts of recent calls, and the length of the sampled period in
        seconds. ``note_cut(now_ms, peer)`` is called when a peer reports that it should not lead, because it
        cannot reach some other node."""
        self._connected_peers: Final = connected_peers
        self._note_cut: Final = note_cut
        self._cluster: Final = cluster
        self._groups: Final = groups
        self._boot_id: Final = boot_id
        self._clients: Final = clients
        self._process: Final = process
        self._status: Final = status
        self._journal: Final = journal
        self._sample_calls: Final = busiest
        self._access_digest: tuple[Access | None, bytes] = None, b""
        self.local_handlers: Final[dict[str, Callable[[], Value]]] = {
            "replicas": self._describe_replicas,
            "report": process.report,
        }
        """The handlers of operations that always run on the node that receives them, by operation name."""
        self.node_handlers: Final[dict[str, Callable[[int, list[Any]], Value]]] = {
            "observe": self._observe,
            "clients": self._describe_clients,
            "use": self._measure_usage,
            "busiest": self._list_busiest,
            "view": self._describe_view,
        }
        """The handlers of operations that run on a named node, by operation name. Each takes the time, and
        the arguments after the node id."""
        self.group_handlers: Final[dict[str, Callable[[int, GroupDriver, list[Any]], Value]]] = {
            "contended": self._list_contended,
            "claims": self._list_claims,
            "held": self._list_held,
            "name": self._look_up_name,
            "namespaces": self._count_namespaces,
            "queues": self._list_queues,
            "running": self._list_running,
        }
        """The handlers of operations that run on a group's leader, by operation name. Each takes the time,
        the group's driver, and the arguments after the group id."""

    def _describe_replicas(self) -> list[GroupReport]:
        """Describes the replicas on this node."""
        return [describe_replica(driver) for _, driver in sorted(self._groups.items())]

    def _observe(self, now_ms: int, arguments: list[Any]) -> NodeObservation:
        """Serves the admin request ``observe`` with the arguments ``[boot id, event number]``. Returns the
        node's status, the health of its process, and its recent events, such as lost connections. The
        arguments identify the last event in the caller's previous answer, and only later events are returned.
        If the node has restarted since that answer, all recent events are returned."""
        _check_arguments(arguments, [str, int])
        boot = self._boot_id.hex()
        waiting = [
            [int(group), count]
            for group, driver in self._groups.items()
            if driver.leads and (count := driver.applying.waiters.deferred)
        ]
        journal = self._journal(now_ms, arguments[1] if arguments[0] == boot else 0)
        return {
            "status": self._status(),
            "waiting": waiting,
            "journal": {"boot": boot, **journal},
            **self._process.condition(),
        }

    def _describe_clients(self, now_ms: int, arguments: list[Any]) -> dict[str, SessionClient]:
        """Serves the admin request ``clients`` with the arguments ``[session id, …]``. Describes the client
        of each listed session that is connected to this node. The result's keys are the session ids in
        hexadecimal."""
        _check_arguments(arguments, [bytes] * len(arguments))
        session_ids = set(arguments[:SESSIONS_MAX])
        clients: dict[str, SessionClient] = {}
        for connection, session in self._clients.sessions.items():
            if session in session_ids:
                caller = self._clients.caller(connection)
                name = self._clients.name_of(connection)
                clients[session.hex()] = {"name": name, "host": caller.address, "user": caller.user}
        return clients

    def _measure_usage(self, now_ms: int, arguments: list[Any]) -> Value:
        """Serves the admin request ``use`` with the arguments ``[renew, primitives]``. Returns how many
        resources the given primitives use on this node, so that the leader of group 0 can enforce quotas.
        ``primitives`` has each primitive's id and number of partitions, packed as :data:`PRIMITIVE`.

        The result has the total ``bytes`` and ``waiting_calls`` in the groups that this node leads, and the
        ``watches`` that it serves. Bytes are counted in the background, and further fields show the progress
        of that count; see ``shards/node/namespace_use.py``. If ``renew`` is true, partitions that may have
        changed are counted again.
        """
        _check_arguments(arguments, [bool, bytes])
        renew, primitives = arguments
        if len(primitives) % PRIMITIVE.size:
            raise Refusal(WRONG_ARGUMENTS)
        return dict(self._process.use_of(primitives, renew))

    def _describe_view(self, now_ms: int, arguments: list[Any]) -> Value:
        """Serves the admin request ``view`` with the arguments
        ``[asking node, whether the asking node should not lead]``. Answers a peer that looks for broken
        network links; see ``shards/node/cut_links.py``.

        Returns the peers that this node is connected to, its shard map's version, whether access control is
        on, and a hash of the users and rights that it knows. If the second argument is true, this node does
        not transfer any leadership back to the asking node for a while.
        """
        _check_arguments(arguments, [int, bool])
        state, asking_node = self._cluster.state, NodeId(arguments[0])
        if state is None:
            raise Refusal("the cluster has not formed yet")
        if arguments[1] and asking_node in state.members:
            self._note_cut(now_ms, asking_node)
        if self._access_digest[0] is not state.access:
            self._access_digest = state.access, digest_of(state.access)
        return {
            "reached": list(self._connected_peers),
            "version": state.shard_map.version,
            "is_on": state.access.is_on,
            "access": self._access_digest[1],
        }

    def _list_busiest(self, now_ms: int, arguments: list[Any]) -> Busiest:
        """Serves the admin request ``busiest``, which has no arguments. Returns the primitives, the keys and
        the sessions with the highest recent call rates on this node."""
        _check_arguments(arguments, [])
        samples, span_s = self._sample_calls(now_ms * 1000)
        primitives: Counter[tuple[int, PrimitiveId, bytes]] = Counter()
        keys: Counter[tuple[int, PrimitiveId, bytes]] = Counter()
        sessions: Counter[bytes] = Counter()
        groups: dict[PrimitiveId, set[GroupId]] = {}
        for sample, count in samples.items():
            if (
                sample.type in names_by_number()
            ):  # Other calls go to the catalog of names, not to a primitive.
                primitives[sample.type, sample.primitive, b""] += count
                groups.setdefault(sample.primitive, set()).add(sample.group)
                if sample.key:
                    keys[sample.type, sample.primitive, sample.key] += count
            session = sample.session or self._clients.sessions.get(sample.connection)
            if session:
                sessions[session] += count

        def list_top(call_counts: Counter[tuple[int, PrimitiveId, bytes]]) -> list[BusyPrimitive]:
            return [
                {
                    "id": list(primitive),
                    "name": self._find_name_in_groups(groups[primitive], primitive),
                    "type": names_by_number()[type_],
                    "key": _format_key(key),
                    "calls_s": round(count / span_s, 1),
                }
                for (type_, primitive, key), count in call_counts.most_common(BUSIEST_MAX)
            ]

        return {
            "primitives": list_top(primitives),
            "keys": list_top(keys),
            "sessions": [
                {"session": session.hex(), "calls_s": round(count / span_s, 1)}
                for session, count in sessions.most_common(BUSIEST_MAX)
            ],
        }

    def _find_name_in_groups(self, groups: Iterable[GroupId], primitive: PrimitiveId) -> list[str] | None:
        """Returns a primitive's namespace and name, if this node's replica of one of ``groups`` has its
        catalog entry; otherwise None."""
        drivers = (self._groups.get(group) for group in groups)
        candidates = (self._name_of(driver, primitive) for driver in drivers if driver is not None)
        return next((name for name in candidates if name is not None), None)

    def _list_contended(
        self, now_ms: int, driver: GroupDriver, arguments: list[Any]
    ) -> list[ClaimedPartition]:
        """Serves the admin request ``contended``, which has no arguments. Lists the group's partitions in
        which a session waits, for example for a lock. For each partition, the answer lists the waiting
        sessions and the sessions that hold a grant."""
        _check_arguments(arguments, [])
        inspection = driver.applier.inspection
        partitions = [
            self._describe_partition(driver, target)
            for target in inspection.list_held_partitions(
                driver.applying.waiters.iter_session_slots(), CONTENDED_MAX
            )
        ]
        return [partition for partition in partitions if any(claim["waits"] for claim in partition["claims"])]

    def _list_held(self, now_ms: int, driver: GroupDriver, arguments: list[Any]) -> list[ClaimedPartition]:
        """Serves the admin request ``held`` with the arguments ``[session id]``. Lists the group's
        partitions in which the session holds or awaits a grant, such as a lock."""
        _check_arguments(arguments, [bytes])
        targets = driver.applier.inspection.list_held_by(arguments[0], CONTENDED_MAX)
        return [self._describe_partition(driver, target) for target in targets]

    def _describe_partition(self, driver: GroupDriver, target: Target) -> ClaimedPartition:
        slot, primitive, partition = target
        inspection = driver.applier.inspection
        return {
            "slot": slot,
            "id": list(primitive),
            "partition": partition,
            "type": names_by_number().get(inspection.type_of(target), ""),
            "name": self._name_of(driver, primitive),
            "claims": self._describe_claims(driver, target),
        }

    def _list_claims(self, now_ms: int, driver: GroupDriver, arguments: list[Any]) -> list[Claim]:
        """Serves the admin request ``claims`` with the arguments ``[partition's slot, id slot, id revision,
        partition number]``. Lists the sessions that hold or await a grant, such as a lock, in one partition.
        The two middle arguments together are the primitive's id."""
        _check_arguments(arguments, [int] * 4)
        slot, id_slot, revision, partition = arguments
        return self._describe_claims(driver, (slot, PrimitiveId(id_slot, Revision(revision)), partition))

    def _describe_claims(self, driver: GroupDriver, target: Target) -> list[Claim]:
        return [
            {
                "session": session.hex(),
                "waits": claim.waits,
                "what": claim.what,
                "key": _format_key(claim.key),
                "number": claim.number,
            }
            for session, claim in driver.applier.inspection.claims(target, CLAIMS_MAX)
        ]

    def _look_up_name(self, now_ms: int, driver: GroupDriver, arguments: list[Any]) -> list[str]:
        """Serves the admin request ``name`` with the arguments ``[slot, revision]``. Returns the namespace
        and name of the primitive with this id, or an empty list if this group's catalog does not have it."""
        _check_arguments(arguments, [int] * 2)
        slot, revision = arguments
        return self._name_of(driver, PrimitiveId(slot, Revision(revision))) or []

    def _count_namespaces(self, now_ms: int, driver: GroupDriver, arguments: list[Any]) -> Value:
        """Serves the admin request ``namespaces`` with the arguments ``[cursor]``. Counts the primitives of
        each namespace in one page of the group's catalog. Returns the counts as ``namespaces``, and the
        cursor of the next page as ``following``."""
        _check_arguments(arguments, [bytes])
        inspection = driver.applier.inspection
        counts, next_cursor = inspection.count_namespaces(arguments[0], NAMES_COUNTED_MAX, NAMESPACES_MAX)
        return {"namespaces": counts, "following": next_cursor}

    def _list_queues(self, now_ms: int, driver: GroupDriver, arguments: list[Any]) -> QueuePage:
        """Serves the admin request ``queues`` with the arguments ``[cursor]``. Returns one page of statistics
        about the group's work queues, queues and logs."""
        _check_arguments(arguments, [bytes])
        return list_queues(driver, now_ms, arguments[0])

    def _list_running(self, now_ms: int, driver: GroupDriver, arguments: list[Any]) -> RunningPage:
        """Serves the admin request ``running`` with the arguments ``[id slot, id revision, cursor]``. Returns
        one page of the tasks that workers have taken from the work queue with this id."""
        _check_arguments(arguments, [int, int, bytes])
        slot, revision, start = arguments
        return list_running(driver, now_ms, (slot, PrimitiveId(slot, Revision(revision)), 0), start)

    def _name_of(self, driver: GroupDriver, primitive: PrimitiveId) -> list[str] | None:
        shard_map = self._cluster.shard_map
        if shard_map is None or primitive.slot >= SLOTS:
            return None
        query = name_query(primitive.slot, shard_map.epoch(primitive.slot), primitive.revision)
        code, _, result = decode_answer(driver.applier.query(query))
        if code != Code.OK:
            return None  # The primitive's catalog entry is in another group.
        namespace, _, name = decode_name(result)
        return [namespace, name]


def _check_arguments(arguments: list[Any], types: list[type]) -> None:
    check_types(arguments, types)
    if any(type(argument) is int and argument < 0 for argument in arguments):
        raise Refusal(WRONG_ARGUMENTS)


def _format_key(key: bytes) -> str:
    """Decodes a map's key for display, and truncates it to ``_KEY_CHARS_MAX`` characters."""
    if not key:
        return ""
    decoded = decode_key(key)
    text = decoded if isinstance(decoded, str) else repr(decoded)
    return text if len(text) <= _KEY_CHARS_MAX else text[: _KEY_CHARS_MAX - 1] + "…"
