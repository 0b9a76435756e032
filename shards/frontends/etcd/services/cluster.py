"""Implements etcd's Cluster and Maintenance services, which report on the nodes."""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Final
from zlib import crc32

import trio

from quorate.primitives.types.etcd.wire import EtcdEntry, EtcdRange, Refusal
from quorate.shards.frontends.etcd.leaders import NO_LEADER
from quorate.shards.frontends.etcd.local_view import LocalView
from quorate.shards.frontends.etcd.services.alarms import Alarms
from quorate.shards.frontends.etcd.space import KeySpace
from quorate.shards.frontends.etcd.wire.messages import Fields, Message, decode
from quorate.shards.frontends.etcd.wire.refusals import refusal
from quorate.shards.frontends.etcd.wire.translation import encode_entry
from quorate.shards.frontends.monitoring.measured import MeasuredNode
from quorate.shards.replica.system.node_labels import service_address
from quorate.shards.storage.database.ports import etcd_service

VERSION: Final = "3.5.17"
"""The etcd release whose API this node implements. Programs use it to decide which features they may use."""
SIZE_CACHE_S: Final = 1.0
"""The minimum number of seconds between two measurements of the store's size."""
SERVICE: Final = "etcd"
"""The name under which nodes tell each other where they serve etcd's clients."""


def service_name(namespace: str) -> str:
    """Returns the service name under which nodes advertise their etcd address for the key space of
    ``namespace``."""
    return f"{SERVICE}/{namespace}" if namespace else SERVICE


class Cluster:
    """Describes the cluster to the clients of one key space."""

    def __init__(self, node: MeasuredNode, namespace: str, view: LocalView, alarms: Alarms) -> None:
        self._node: Final = node
        self._namespace: Final = namespace
        self._view: Final = view
        self._alarms: Final = alarms
        self._size = -math.inf, 0
        """The time of the last measurement of the store, and the size in bytes that it found."""

    # --- Cluster --------------------------------------------------------------------------------------

    def members(self, *, uses_tls: bool) -> Iterator[Fields]:
        """Yields the members for a ``MemberListResponse``. Clients take their endpoints from this list. So
        while TLS is being switched on, a client that asks without TLS must get ``http`` addresses."""
        scheme = "https" if uses_tls else "http"
        engine, service = self._node.engine, service_name(self._namespace)
        state = engine.cluster
        if state is None:
            return
        database = self._node.database
        for node_id, info in sorted(state.shard_map.nodes.items()):
            if node_id == engine.node:
                # Just after a takeover or a restart, this node's labels still have the previous process's
                # address.
                address = engine.settings.services.get(service, "")
            else:
                address = service_address(state.members[node_id].labels, service)
            # A node that stores its data in an external database has no peer port.
            peer = info.peer_address if database is None else address or info.client_address
            yield {
                "ID": int(node_id),
                "name": info.name if database is None else database.name,
                "peerURLs": [f"{scheme}://{peer}"],
                "clientURLs": [f"{scheme}://{address}"] if address else [],
            }
        # List the standbys too, because clients that take their endpoints from this list must be able to fail
        # over to them.
        standbys: dict[str, str] = {}
        if database is not None:
            standbys.update(database.list_peer_addresses(etcd_service(self._namespace)))
            standbys.update(database.list_peer_addresses(etcd_service(self._namespace, is_advertised=True)))
        for name, address in standbys.items():
            url = f"{scheme}://{address}"
            yield {"ID": 1 << 32 | crc32(name.encode()), "name": name, "peerURLs": [url], "clientURLs": [url]}

    # --- Maintenance ----------------------------------------------------------------------------------

    def stored_bytes(self) -> int:
        """Returns the size of the node's whole store, from a briefly cached measurement."""
        now_s = trio.current_time()
        if now_s >= self._size[0] + SIZE_CACHE_S:
            self._size = now_s, self._node.stored_bytes()
        return self._size[1]

    def status(self) -> Fields:
        """Returns the fields of a ``StatusResponse``, except its header."""
        driver, leader, size = self._view.driver, self._view.leader(), self.stored_bytes()
        applied = 0 if driver is None else int(driver.applying.applied)
        return {
            "version": VERSION,
            "dbSize": size,
            "dbSizeInUse": size,
            "leader": int(leader),
            "raftIndex": 0 if driver is None else max(applied, int(driver.replica.commit)),
            "raftAppliedIndex": applied,
            "raftTerm": self._view.headers.term(),
            "errors": [*([] if leader else [NO_LEADER]), *map(str, self._alarms.list_active())],
        }

    async def defragment(self, space: KeySpace, request: Message) -> Fields:
        """Serves ``Defragment`` as a no-op, since the store reclaims space continuously."""
        return {"header": space.header(0)}

    async def hash_of_keys(self, space: KeySpace, request: Message) -> Fields:
        """Serves ``HashKV``. All nodes return the same hash for the same revision. If there is no leader, the
        node reads its own replica."""
        is_local = not self._view.leader()
        state = await space.state(is_local=is_local)
        revision = request.revision or state.revision
        if revision > state.revision:
            raise refusal(Refusal.FUTURE)
        checksum = crc32(max(0, revision).to_bytes(8, "big"))

        def add_to_checksum(entries: tuple[EtcdEntry, ...]) -> None:
            nonlocal checksum
            checksum = crc32(b"".join(map(encode_entry, entries)), checksum)

        if revision > 0:  # As in etcd, a negative revision has no keys.
            everything = EtcdRange(b"\x00", b"\x00", revision)
            await space.scan(everything, add_to_checksum, is_local=is_local, is_kept=not request.revision)
        return {
            "header": space.header(state.revision),
            "hash": checksum,
            "compact_revision": state.oldest or -1,
        }

    async def hash_of_all(self, space: KeySpace, request: Message) -> Fields:
        """Serves ``Hash``: returns the hash of the keys at the current revision."""
        answer = await self.hash_of_keys(space, decode("HashKVRequest", b""))
        return {"header": answer["header"], "hash": answer["hash"]}
