"""Resolves a primitive's id to its namespace, type and name. These never change, so they are cached.

Because they never change, any replica that knows an id may resolve it, however stale it is. So a check of
rights needs no quorum in the name's group. But only the leader can confirm that no primitive has a given id.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Final, NamedTuple

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import decode_name, name_query
from quorate.primitives.wire.ids import SLOTS, GroupId, PrimitiveId
from quorate.primitives.wire.records import Read, decode_answer, encode_query
from quorate.shards.engine.access.guard import Guard, Subject
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.group.opening import format_name_unreachable
from quorate.shards.replica.interfaces.requests import NodePart, Origin, SendRequest
from quorate.shards.replica.system.known_cluster import KnownCluster

NAMES_MAX: Final = 65_536
"""The maximum number of resolved ids in a node's cache."""
WAITING_MAX: Final = 10_000
"""The maximum number of ids that a node looks up at the same time."""


class CatalogQueries:
    """The catalog queries that this node sends for its access checks. Every query gets an answer, which is an
    error if the group does not reply."""

    __slots__ = ("_callbacks", "_last_request_id", "_send_request")

    def __init__(self, send_request: SendRequest) -> None:
        self._send_request: Final = send_request
        self._callbacks: Final[dict[int, Callable[[bytes], object]]] = {}
        self._last_request_id = 0

    def ask(self, group: GroupId, query: bytes, callback: Callable[[bytes], object]) -> None:
        """Sends a query to the group's leader, and later calls ``callback`` with the answer."""
        self._last_request_id += 1
        self._callbacks[self._last_request_id] = callback
        self._send_request(NodePart.ACCESS, self._last_request_id, group, query)

    def on_answer(self, origin: Origin, answer: bytes) -> None:
        """Passes an answer to the callback that was given to :meth:`ask`."""
        callback = self._callbacks.pop(origin.request, None)
        if callback is not None:
            callback(answer)


class WaitingRequest(NamedTuple):
    """A request that waits until its primitive's id is resolved to a name."""

    guard: Guard
    """The rights of the request's connection. If the connection closes, the request is dropped."""
    resume: Callable[[], object]
    """Checks the request again."""
    fail: Callable[[int, str], object]
    """Answers the request with an error code and a message."""


class Subjects:
    """Resolves primitives' ids to their namespaces, types and names, for access checks. It caches the
    results, and keeps the requests that wait for a lookup."""

    __slots__ = ("_cluster", "_groups", "_known", "_questions", "_waiting")

    def __init__(
        self, cluster: KnownCluster, groups: Mapping[GroupId, GroupDriver], questions: CatalogQueries
    ) -> None:
        self._cluster: Final = cluster
        self._groups: Final = groups
        self._questions: Final = questions
        self._known: Final[dict[bytes, Subject]] = {}
        self._waiting: Final[dict[bytes, list[WaitingRequest]]] = {}

    def find(self, id: bytes) -> Subject | None:
        """Returns the namespace, type and name of the primitive ``id`` without waiting: from the cache, or
        from the catalog in a replica on this node. Returns None if neither knows the id."""
        subject = self._known.get(id)
        if subject is not None:
            return subject
        shard_map, primitive = self._cluster.shard_map, PrimitiveId.from_bytes(id)
        if shard_map is None or primitive.slot >= SLOTS:
            return None
        driver = self._groups.get(shard_map.group(primitive.slot))
        if driver is None:
            return None
        query = name_query(primitive.slot, shard_map.epoch(primitive.slot), primitive.revision)
        return self._cache_answer(id, driver.applier.query(query))

    def _cache_answer(self, id: bytes, answer: bytes) -> Subject | None:
        code, _, result = decode_answer(answer)
        if code != Code.OK:
            return None
        if len(self._known) >= NAMES_MAX:
            self._known.clear()
        subject = self._known[id] = Subject(*decode_name(result))
        return subject

    def look_up(self, id: bytes, waiting: WaitingRequest) -> None:
        """Resolves ``id`` through the group that stores the primitive's name. Asks that group's leader, and
        falls back to any replica. Afterwards it resumes the request ``waiting``, or fails that request if the
        id is unknown or the lookup fails."""
        shard_map, primitive = self._cluster.shard_map, PrimitiveId.from_bytes(id)
        if shard_map is None or primitive.slot >= SLOTS:
            waiting.fail(Code.UNKNOWN_PRIMITIVE, "")
            return
        waiters = self._waiting.get(id)
        if waiters is not None:
            waiters.append(waiting)
            return
        if len(self._waiting) >= WAITING_MAX:
            waiting.fail(Code.OVERLOADED, "too many requests wait for the names of primitives")
            return
        self._waiting[id] = [waiting]
        query = name_query(primitive.slot, shard_map.epoch(primitive.slot), primitive.revision)
        group = shard_map.group(primitive.slot)
        replica_query = encode_query(query._replace(read=Read.SEQUENTIAL))
        self._questions.ask(
            group, encode_query(query), partial(self._on_leader_answer, id, group, replica_query)
        )

    def _on_leader_answer(self, id: bytes, group: GroupId, replica_query: bytes, answer: bytes) -> None:
        if answer[0] != Code.OK and answer[0] != Code.CONDITION:
            self._questions.ask(group, replica_query, partial(self._on_replica_answer, id, group))
            return
        subject = self._cache_answer(id, answer)
        for waiting in self._waiting.pop(id):
            if not waiting.guard.is_open:
                continue
            if subject is None:
                waiting.fail(Code.UNKNOWN_PRIMITIVE, "")
            else:
                waiting.resume()

    def _on_replica_answer(self, id: bytes, group: GroupId, answer: bytes) -> None:
        subject = self._cache_answer(id, answer)
        for waiting in self._waiting.pop(id):
            if not waiting.guard.is_open:
                continue
            # A primitive that the user may not read must get the same answer as an unused id.
            if subject is not None and waiting.guard.right_for(subject):
                waiting.resume()
            else:
                waiting.fail(Code.UNAVAILABLE, format_name_unreachable(group))
