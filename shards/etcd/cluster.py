"""etcd's services Cluster and Maintenance: what clients ask about the nodes."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final
from zlib import crc32

from quorate.primitives.etcd_steps import EtcdEntry, EtcdRange, Refusal
from quorate.primitives.ids import GroupId, NodeId
from quorate.router.slots import slot_of_name
from quorate.shards.etcd.messages import Fields, Message, decode
from quorate.shards.etcd.refusals import refusal
from quorate.shards.etcd.space import NAME, KeySpace
from quorate.shards.etcd.translation import encode_entry
from quorate.shards.group.group_driver import GroupDriver
from quorate.shards.monitoring.measured import MeasuredNode
from quorate.shards.system.node_labels import service_of

VERSION: Final = "3.5.17"
"""The release of etcd whose interface this is. Programs decide by it what they use."""
_GET: Final = 0
_NO_SPACE: Final = 1
SERVICE: Final = "etcd"
"""The name under which nodes tell each other where they serve etcd's clients."""


def service_name(namespace: str) -> str:
    """The same for the key space of a namespace."""
    return f"{SERVICE}/{namespace}" if namespace else SERVICE


class Cluster:
    """What the node knows of the cluster, for clients of one key space."""

    def __init__(self, node: MeasuredNode, namespace: str, *, is_secured: bool) -> None:
        self._node: Final = node
        self._namespace: Final = namespace
        self._scheme: Final = "https" if is_secured else "http"

    # --- Cluster --------------------------------------------------------------------------------------

    async def members(self, space: KeySpace, request: Message) -> Fields:
        """``MemberList``"""
        revision = (await space.state()).revision if request.linearizable else 0
        return {"header": space.header(revision), "members": list(self._members())}

    def _members(self) -> Iterator[Fields]:
        state = self._node.engine.cluster
        if state is None:
            return
        for number, info in sorted(state.shard_map.nodes.items()):
            address = service_of(state.members[number].labels, service_name(self._namespace))
            yield {
                "ID": int(number), "name": info.name, "peerURLs": [f"{self._scheme}://{info.peer_address}"],
                "clientURLs": [f"{self._scheme}://{address}"] if address else [],
            }  # fmt: skip

    # --- Maintenance ----------------------------------------------------------------------------------

    def _group(self) -> tuple[GroupDriver | None, NodeId]:
        """This node's replica of the group that has the key space, and the node that leads the group."""
        engine = self._node.engine
        shard_map = engine.shard_map
        if shard_map is None:
            return None, NodeId(0)
        group = GroupId(shard_map.group(slot_of_name(shard_map.salt, self._namespace, NAME)))
        driver = engine.groups.get(group)
        leader = shard_map.leaders.get(group) if driver is None else driver.leader_node
        return driver, leader or NodeId(0)

    def has_leader(self) -> bool:
        """Whether some node leads the key space's group, as far as this one knows."""
        return bool(self._group()[1])

    async def status(self, space: KeySpace, request: Message) -> Fields:
        """``Status``"""
        state = await space.state()
        driver, leader = self._group()
        size = self._node.stored_bytes()
        index = 0 if driver is None else int(driver.applying.applied)
        return {
            "header": space.header(state.revision), "version": VERSION, "dbSize": size, "dbSizeInUse": size,
            "leader": int(leader), "raftIndex": index, "raftAppliedIndex": index,
            "raftTerm": space.member.term if driver is None else int(driver.replica.term),
            "errors": [_alarm_text(space)] if self._node.engine.disk.shortage else [],
        }  # fmt: skip

    async def alarm(self, space: KeySpace, request: Message) -> Fields:
        """``Alarm``: a full disk is one, which ends by itself."""
        alarms = []
        if request.action == _GET and self._node.engine.disk.shortage:
            alarms.append({"memberID": space.member.number, "alarm": _NO_SPACE})
        return {"header": space.header((await space.state()).revision), "alarms": alarms}

    async def defragment(self, space: KeySpace, request: Message) -> Fields:
        """``Defragment``: there is nothing to do, since the store does it all the time."""
        return {"header": space.header(0)}

    async def hash_of_keys(self, space: KeySpace, request: Message) -> Fields:
        """``HashKV``: equal at all nodes for the same revision."""
        state = await space.state()
        revision = request.revision or state.revision
        if revision > state.revision:
            raise refusal(Refusal.FUTURE)
        value = crc32(revision.to_bytes(8, "big"))

        def add(entries: tuple[EtcdEntry, ...]) -> None:
            nonlocal value
            value = crc32(b"".join(map(encode_entry, entries)), value)

        await space.scan(EtcdRange(b"\x00", b"\x00", revision), add, is_kept=not request.revision)
        return {"header": space.header(state.revision), "hash": value, "compact_revision": state.oldest}

    async def hash_of_all(self, space: KeySpace, request: Message) -> Fields:
        """``Hash``"""
        answer = await self.hash_of_keys(space, decode("HashKVRequest", b""))
        return {"header": answer["header"], "hash": answer["hash"]}


def _alarm_text(space: KeySpace) -> str:
    return f"memberID:{space.member.number} alarm:NOSPACE "
