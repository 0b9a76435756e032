"""Compares the state of a cluster's replicas, for ``quorate status --hashes``.

A node that is asked for hashes proposes a marker record to each group. Every replica hashes its state at that
entry, and sends the hash to the node that the marker's nonce names. The node proposes a marker again if the
group refused it, or if its outcome is unknown. If a group logs several markers, the marker with the highest
revision counts. A node works on one request at a time. Requests that arrive meanwhile are served together by
the next set of markers.

The hashes for the leaders' background comparisons travel in the same way, and go to
``shards/engine/jobs/replica_comparisons.py``.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from quorate.primitives.errors import Code, ProtocolError
from quorate.primitives.wire.codec import pack, unpack
from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.primitives.wire.limits import INT_MAX
from quorate.primitives.wire.records import Marker, encode_marker
from quorate.router.wire.status import Hash
from quorate.shards.engine.context import NodeContext
from quorate.shards.engine.jobs.replica_comparisons import ReplicaComparisons
from quorate.shards.replica.group.hashing import DIGEST_BYTES, Nonce, StateHash, decode_nonce
from quorate.shards.replica.interfaces.effects import Priority
from quorate.shards.replica.interfaces.requests import NodePart, Origin, SendRequest
from quorate.shards.replica.messages.wire import SectionKind, encode_section

_GROUP_BITS: Final = 32
WAITING_MAX: Final = 16
"""The maximum number of requests for hashes that one connection may have waiting."""

Answer = Callable[[int, int, list[Hash], list[list[int]]], object]
"""The callback that answers a client's request for hashes. Its arguments are the connection, the request
number, the hashes, and ``[group, node]`` for each replica whose hash is missing."""


class HashRequest:
    """One collection of state hashes from all replicas, and the client requests that wait for its result."""

    __slots__ = (
        "began_ms",
        "clients",
        "groups_to_retry",
        "has_new_hash",
        "hashes",
        "heard_ms",
        "map_version",
        "missing",
        "number",
    )

    def __init__(
        self, number: int, clients: dict[int, list[int]], began_ms: int, missing: set[tuple[GroupId, NodeId]]
    ) -> None:
        self.number = number
        self.clients = clients
        """The numbers of the client requests that wait for these hashes, by connection."""
        self.began_ms = self.heard_ms = began_ms
        """``heard_ms`` is the last time at which a hash arrived, or at which this node was still hashing."""
        self.missing = missing
        """The (group, node) of each replica whose hash has not arrived yet."""
        self.hashes: dict[GroupId, list[Hash]] = {}
        """The hashes of each group's replicas, all for the same marker."""
        self.groups_to_retry: set[GroupId] = set()
        """The groups that must be asked for hashes again. Either the request or one of the resulting hashes
        may have been lost."""
        self.has_new_hash = False
        """Whether a hash has arrived since the last tick."""
        self.map_version = 0
        """The shard map version at which removed replicas were last dropped from ``missing``."""


class StateHashes:
    """Collects the hashes of all replicas' states for clients that ask this node for them. Also sends the
    hashes of this node's replicas to the nodes that asked."""

    def __init__(
        self,
        context: NodeContext,
        send_request: SendRequest,
        *,
        comparisons: ReplicaComparisons,
        answer: Answer,
    ) -> None:
        """``comparisons`` receives the state hashes that were computed for background comparisons of
        replicas, rather than for a client. ``answer`` replies to a client. It takes the connection, the
        request number, the hashes, and ``[group, node]`` for each replica whose hash is missing."""
        self._node: Final = context.node
        self._cluster: Final = context.cluster
        self._groups: Final = context.groups.all
        self._boot_id: Final = context.boot_id
        self._connected: Final = context.connected_peers
        self._send: Final = context.outbox.peer
        self._settings: Final = context.settings
        self._send_request: Final = send_request
        self._comparisons: Final = comparisons
        self._answer: Final = answer
        self._request: HashRequest | None = None
        self._waiting: dict[int, list[int]] = {}
        """The numbers of the client requests that wait for the next collection of hashes, by connection."""
        self._last_number = 0

    def ask(self, now_ms: int, connection: int, request: int) -> None:
        """Queues a client's request for the state hashes of all replicas. The engine answers it once all
        hashes have arrived. Raises ProtocolError if the client has too many such requests waiting."""
        waiting = self._waiting.setdefault(connection, [])
        if len(waiting) >= WAITING_MAX:
            raise ProtocolError(f"more than {WAITING_MAX} requests for hashes at once")
        waiting.append(request)
        if self._request is None:
            self._begin_collection(now_ms)

    def _begin_collection(self, now_ms: int) -> None:
        """Starts one collection of hashes for all waiting client requests: proposes to every group a marker,
        the record that makes each replica hash its state."""
        missing = self._list_placed_replicas()
        self._last_number += 1
        self._request = HashRequest(self._last_number, self._waiting, now_ms, missing)
        self._waiting = {}
        self._propose_markers({group for group, _ in missing})

    def _list_placed_replicas(self) -> set[tuple[GroupId, NodeId]]:
        """Returns the (group, node) of each replica in the shard map."""
        shard_map = self._cluster.shard_map
        if shard_map is None:
            return set()
        return {(group, node) for group, info in shard_map.groups.items() for _, node in info.replicas}

    def _propose_markers(self, groups: set[GroupId]) -> None:
        nonce = Nonce(self._node, self._boot_id, self._last_number)
        marker = encode_marker(Marker(nonce.encode()))
        for group in sorted(groups):
            request = self._last_number << _GROUP_BITS | group
            self._send_request(NodePart.STATE_HASHES, request, group, marker)

    def on_answer(self, origin: Origin, answer: bytes) -> None:
        """Handles a group's answer to a marker, the proposed record that makes its replicas hash their state.
        Schedules a retry if the proposal failed. ``origin.request`` has the group's id in its low
        ``_GROUP_BITS`` bits. The higher bits identify the collection of hashes, so that late answers to an
        earlier collection are ignored."""
        collection, request = self._request, origin.request
        if collection is not None and collection.number == request >> _GROUP_BITS and answer[0] != Code.OK:
            collection.groups_to_retry.add(GroupId(request & (1 << _GROUP_BITS) - 1))

    def peer_up(self, node: NodeId) -> None:
        """Asks again for the missing state hashes of a node that has just connected. The node could not send
        the hashes that it computed while it was disconnected."""
        collection = self._request
        if collection is not None:
            collection.groups_to_retry.update(
                group for group, replica_node in collection.missing if replica_node == node
            )

    def send(self, group: GroupId, state: StateHash) -> None:
        """Sends the state hash of one of this node's replicas to the node that asked for it."""
        nonce = decode_nonce(state.nonce)
        if nonce is None:
            return
        node = nonce.node
        report = [state.nonce, group, self._node, state.revision, state.digest, state.rows]
        if node == self._node:
            if nonce.is_paced:
                self._comparisons.on_own_hash(nonce.number, state)
            self._record_hash(nonce, report)
        elif node in self._connected:
            self._send(node, Priority.LOG, encode_section(SectionKind.HASH, pack(report)))

    def on_section(self, now_ms: int, node: NodeId, payload: bytes) -> None:
        """Records the state hash that another node has sent for one of its replicas. Raises ProtocolError."""
        report = _decode_report(payload)
        nonce = None if report is None else decode_nonce(report[0])
        if report is None or nonce is None:
            raise ProtocolError("a malformed HASH section")
        self._record_hash(nonce, report)

    def _record_hash(self, nonce: Nonce, report: list[Any]) -> None:
        _, group, node, revision, digest, rows = report
        collection = self._request
        if nonce.boot_id != self._boot_id:
            return
        if nonce.is_paced:
            self._comparisons.add(group, node, nonce.number, (revision, digest, rows))
            return
        if collection is None or collection.number != nonce.number:
            return
        hashes = collection.hashes.setdefault(group, [])
        if hashes and hashes[0]["revision"] < revision:
            # This hash is for a later marker of the same request. Replicas that reported for the earlier
            # marker will report again.
            collection.missing.update((group, row["node"]) for row in hashes)
            hashes.clear()
        if (group, node) not in collection.missing or (hashes and hashes[0]["revision"] > revision):
            return
        collection.missing.discard((group, node))
        collection.has_new_hash = True
        hashes.append(
            {"group": group, "node": node, "revision": revision, "hash": digest.hex(), "rows": rows}
        )

    def tick(self, now_ms: int) -> None:
        """Answers the waiting clients once all replicas' state hashes have arrived, or the wait has timed
        out. If more clients are queued, it then starts the next collection of hashes. While hashes are
        missing, it repeats the request to each group whose request or hash may have been lost."""
        collection = self._request
        if collection is None:
            return
        shard_map = self._cluster.shard_map
        if shard_map is not None and shard_map.version != collection.map_version:
            collection.map_version = shard_map.version  # Replicas may have left, and groups may be gone.
            collection.missing &= self._list_placed_replicas()
        if collection.has_new_hash or self._is_hashing():
            collection.has_new_hash = False
            collection.heard_ms = now_ms
        # Give other nodes about as much time for their hashes as this node needed. Large states take minutes.
        grace_ms = max(self._settings.hashes_timeout_ms, collection.heard_ms - collection.began_ms)
        if collection.missing and now_ms < collection.heard_ms + grace_ms:
            groups_to_retry, collection.groups_to_retry = collection.groups_to_retry, set()
            self._propose_markers(groups_to_retry & {group for group, _ in collection.missing})
            return
        self._request = None
        rows = (row for hashes in collection.hashes.values() for row in hashes)
        hashes = sorted(rows, key=lambda row: (row["group"], row["node"]))
        missing = [[group, node] for group, node in sorted(collection.missing)]
        for connection, requests in collection.clients.items():
            for request in requests:
                self._answer(connection, request, hashes, missing)
        if self._waiting:
            self._begin_collection(now_ms)

    def _is_hashing(self) -> bool:
        return any(driver.applying.is_hashing for driver in self._groups.values())


def _decode_report(payload: bytes) -> list[Any] | None:
    """Decodes a peer's message with the hash of a replica's state. Returns ``[encoded request, group, node,
    revision, hash, number of rows]``, or None if the message is malformed."""
    try:
        report = unpack(payload)
    except ValueError:
        return None
    if [type(item) for item in report] != [bytes, int, int, int, bytes, int]:
        return None
    _, group, node, revision, digest, rows = report
    if len(digest) != DIGEST_BYTES:
        return None
    return report if all(0 <= number <= INT_MAX for number in (group, node, revision, rows)) else None
