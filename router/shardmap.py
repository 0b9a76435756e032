"""The shard map: slot → group → replicas → nodes, in numbered versions.

Group 0 stores the map, and nodes and clients cache it. The map is only used to route requests. Each group's
own log decides which slots the group owns. ``leaders`` is a hint from the node that sent the map.

The encoding is a format byte, followed by zlib-compressed data. That data has a struct header, the salt, and
the length-prefixed records of the nodes. Four arrays follow: the groups, the leaders, the slots' owners and
the slots' epochs.
"""

from __future__ import annotations

import struct
import sys
import zlib
from array import array
from collections.abc import Iterable, Mapping, Sequence
from types import MappingProxyType
from typing import Final, NamedTuple

from quorate.primitives.errors import ProtocolError, TooLarge
from quorate.primitives.wire.codec import pack, unpack
from quorate.primitives.wire.ids import SLOTS, GroupId, NodeId

FORMAT: Final = 1
MAP_BYTES_MAX: Final = 8 << 20
"""The largest accepted size of a decompressed map."""
_HEADER: Final = struct.Struct(">Q16sHIIII")
_LENGTH: Final = struct.Struct(">I")
_IS_LITTLE_ENDIAN: Final = sys.byteorder == "little"


class NodeInfo(NamedTuple):
    """A node of the cluster. Addresses are ``host:port``."""

    id: NodeId
    name: str
    client_address: str
    peer_address: str
    store_id: bytes


class GroupInfo(NamedTuple):
    """A Raft group. ``replicas`` has a (replica id, node id) pair for each replica. The first replica is the
    initial leader."""

    id: GroupId
    replicas: tuple[tuple[int, NodeId], ...]


class ShardMap:
    """One version of the map. Immutable. Lookups by slot are array accesses."""

    __slots__ = ("cluster_id", "epochs", "groups", "leaders", "nodes", "owners", "salt", "version")

    def __init__(
        self,
        version: int,
        cluster_id: bytes,
        salt: bytes,
        nodes: Mapping[NodeId, NodeInfo],
        groups: Mapping[GroupId, GroupInfo],
        owners: Iterable[int],
        epochs: Iterable[int],
        leaders: Mapping[GroupId, NodeId] | None = None,
    ) -> None:
        self.version: Final = version
        self.cluster_id: Final = cluster_id
        self.salt: Final = salt
        self.nodes: Final[Mapping[NodeId, NodeInfo]] = MappingProxyType(dict(nodes))
        self.groups: Final[Mapping[GroupId, GroupInfo]] = MappingProxyType(dict(groups))
        self.owners: Final = tuple(owners)
        """The group that owns each slot."""
        self.epochs: Final = tuple(epochs)
        """For each slot, how often its owner changed."""
        self.leaders: Final[Mapping[GroupId, NodeId]] = MappingProxyType(dict(leaders or {}))
        """The node that probably leads each group, if one is known."""
        if len(self.owners) != SLOTS or len(self.epochs) != SLOTS:
            raise ValueError(f"a map of {len(self.owners)} slots and {len(self.epochs)} epochs")

    def group(self, slot: int) -> GroupId:
        """The group that owns the slot."""
        return GroupId(self.owners[slot])

    def epoch(self, slot: int) -> int:
        return self.epochs[slot]

    def slots_of(self, group: int) -> list[int]:
        """The slots that the group owns, ascending. Checks every slot."""
        return [slot for slot, owner in enumerate(self.owners) if owner == group]

    def moved_slots(self, later_map: ShardMap) -> frozenset[int]:
        """Returns the slots that have moved between this map and ``later_map``, including slots that have
        moved away and back."""
        if self.epochs == later_map.epochs and self.owners == later_map.owners:
            return frozenset()
        return frozenset(
            slot
            for slot in range(SLOTS)
            if self.epochs[slot] != later_map.epochs[slot] or self.owners[slot] != later_map.owners[slot]
        )

    def with_leaders(self, leaders: Mapping[GroupId, NodeId]) -> ShardMap:
        """Returns a copy of this map with ``leaders`` as its leader hints."""
        return ShardMap(
            self.version,
            self.cluster_id,
            self.salt,
            self.nodes,
            self.groups,
            owners=self.owners,
            epochs=self.epochs,
            leaders=leaders,
        )

    def encode(self) -> bytes:
        """Encodes the map with its leaders. Within one process, equal maps give equal bytes."""
        nodes = [pack(list(self.nodes[node])) for node in sorted(self.nodes)]
        groups = [part for group in sorted(self.groups) for part in _flatten_group(self.groups[group])]
        leaders = [part for group in sorted(self.leaders) for part in (group, self.leaders[group])]
        parts = [
            _HEADER.pack(
                self.version, self.cluster_id, len(self.salt), len(nodes), len(groups), len(leaders), SLOTS
            ),
            self.salt,
        ]
        for node in nodes:
            parts += (_LENGTH.pack(len(node)), node)
        parts += (_pack_numbers("Q", groups), _pack_numbers("Q", leaders))
        parts += (_pack_numbers("I", self.owners), _pack_numbers("I", self.epochs))
        return bytes((FORMAT,)) + zlib.compress(b"".join(parts), 1)

    @classmethod
    def decode(cls, data: bytes) -> ShardMap:
        """Decodes a map. Raises :class:`ProtocolError`."""
        if not data or data[0] != FORMAT:
            raise ProtocolError("a shard map of an unknown format")
        try:
            return _parse_map(cls, _inflate(data))
        except (struct.error, zlib.error, ValueError, TypeError, TooLarge) as error:
            raise ProtocolError(f"not a shard map: {error}") from error

    def __eq__(self, other: object) -> bool:
        return isinstance(other, ShardMap) and self._fields() == other._fields()

    def __hash__(self) -> int:
        return hash((self.version, self.cluster_id))

    def _fields(self) -> tuple[object, ...]:
        return (
            self.version,
            self.cluster_id,
            self.salt,
            self.nodes,
            self.groups,
            self.owners,
            self.epochs,
            self.leaders,
        )

    def __repr__(self) -> str:
        return f"<ShardMap {self.version}: {len(self.nodes)} nodes, {len(self.groups)} groups>"


def _flatten_group(group: GroupInfo) -> list[int]:
    return [group.id, len(group.replicas), *(part for replica in group.replicas for part in replica)]


def _pack_numbers(typecode: str, numbers: Iterable[int]) -> bytes:
    packed = array(typecode, numbers)
    if _IS_LITTLE_ENDIAN:
        packed.byteswap()
    return packed.tobytes()


def _inflate(data: bytes) -> bytes:
    unpacker = zlib.decompressobj()
    decompressed = unpacker.decompress(memoryview(data)[1:], MAP_BYTES_MAX)
    if unpacker.unconsumed_tail:
        raise ValueError(f"more than {MAP_BYTES_MAX} bytes")
    if not unpacker.eof or unpacker.unused_data:
        raise ValueError("cut short, or followed by more")
    return decompressed


def _parse_map(cls: type[ShardMap], decompressed: bytes) -> ShardMap:
    version, cluster_id, salt_bytes, node_count, group_count, leader_count, slots = _HEADER.unpack_from(
        decompressed
    )
    offset = _HEADER.size + salt_bytes
    salt = decompressed[_HEADER.size : offset]
    nodes: dict[NodeId, NodeInfo] = {}
    for _ in range(node_count):
        (size,) = _LENGTH.unpack_from(decompressed, offset)
        offset += 4
        node = _parse_node(unpack(decompressed[offset : offset + size]))
        nodes[node.id] = node
        offset += size
    if len(decompressed) - offset != 8 * (group_count + leader_count) + 8 * slots:
        raise ValueError("of another length than its header says")
    groups = _parse_groups(_unpack_numbers("Q", decompressed[offset : offset + 8 * group_count]))
    offset += 8 * group_count
    pairs = _unpack_numbers("Q", decompressed[offset : offset + 8 * leader_count])
    offset += 8 * leader_count
    owners, epochs = (
        _unpack_numbers("I", decompressed[offset : offset + 4 * slots]),
        _unpack_numbers("I", decompressed[offset + 4 * slots :]),
    )
    leaders = {GroupId(group): NodeId(node) for group, node in zip(pairs[0::2], pairs[1::2], strict=True)}
    return cls(version, cluster_id, salt, nodes, groups, owners=owners, epochs=epochs, leaders=leaders)


def _parse_node(row: list[object]) -> NodeInfo:
    if [type(part) for part in row] != [int, str, str, str, bytes]:
        raise ValueError("a node of another form")
    return NodeInfo(*row)  # type: ignore[arg-type]  # their types were compared above


def _parse_groups(numbers: Sequence[int]) -> dict[GroupId, GroupInfo]:
    groups: dict[GroupId, GroupInfo] = {}
    index = 0
    while index < len(numbers):
        if index + 2 > len(numbers) or index + 2 + 2 * numbers[index + 1] > len(numbers):
            raise ValueError("a group cut short")
        group, end = GroupId(numbers[index]), index + 2 + 2 * numbers[index + 1]
        pairs = zip(numbers[index + 2 : end : 2], numbers[index + 3 : end : 2], strict=True)
        groups[group] = GroupInfo(group, tuple((replica, NodeId(node)) for replica, node in pairs))
        index = end
    return groups


def _unpack_numbers(typecode: str, data: bytes) -> array[int]:
    numbers = array(typecode)
    numbers.frombytes(data)
    if _IS_LITTLE_ENDIAN:
        numbers.byteswap()
    return numbers
