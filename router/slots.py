"""Hashes names, partitions and keys to slots and partitions.

All hashes are ``xxh3_64`` of the cluster's salt followed by a routing key. The salt keeps outsiders from
choosing keys that share a slot in every cluster.
"""

from __future__ import annotations

import struct
import unicodedata
from functools import lru_cache
from typing import Final

from xxhash import xxh3_64_intdigest

from quorate.primitives.wire.ids import SLOTS, PrimitiveId, SlotId
from quorate.primitives.wire.together import SEPARATOR

_hash: Final = xxh3_64_intdigest
"""A ``Final`` alias for speed: compiled code looks up an imported name at each call, but binds this name
once."""
_PRIMITIVE: Final = struct.Struct(">HQ")


def slot_of_name(salt: bytes, namespace: str, name: str) -> SlotId:
    """Returns the slot of a name's catalog row. An unpartitioned primitive also keeps its data in that slot.

    The routing key is the namespace, a zero byte and the name, both in NFC UTF-8. For a co-located name, it
    includes only the co-location key and the separator.
    """
    if SEPARATOR in name:
        name = name[: name.index(SEPARATOR) + 1]
    if not name.isascii():
        name = unicodedata.normalize("NFC", name)
    if not namespace.isascii():
        namespace = unicodedata.normalize("NFC", namespace)
    return SlotId(_hash(b"".join((salt, namespace.encode(), b"\0", name.encode()))) % SLOTS)


@lru_cache(4096)
def slot_of_partition(salt: bytes, primitive: PrimitiveId, partition: int) -> SlotId:
    """Returns the slot of a partition. The first partition's slot is the hash of the primitive's 10-byte id.
    The other partitions follow in consecutive slots, because consecutive slots are spread over as many groups
    as possible (:mod:`router.ring`)."""
    first_hash = _hash(salt + _PRIMITIVE.pack(primitive[0], primitive[1]))
    return SlotId((first_hash + partition) % SLOTS)


def locate(salt: bytes, primitive: PrimitiveId, partitions: int, key: bytes) -> tuple[SlotId, int]:
    """The slot and the partition of an encoded key. ``partitions`` is 0 if the primitive is not
    partitioned."""
    if not partitions:
        return primitive.slot, 0
    partition = partition_of_key(salt, key, partitions)
    return slot_of_partition(salt, primitive, partition), partition


def is_partition_in_slot(
    salt: bytes, slot: int, primitive: PrimitiveId, partition: int, partitions: int
) -> bool:
    """Whether ``partition`` exists in ``primitive`` and is stored in ``slot``. ``partitions`` is the
    primitive's number of partitions, or 0 if it is not partitioned."""
    if not partitions:
        return partition == 0 and slot == primitive.slot
    return partition < partitions and slot == slot_of_partition(salt, primitive, partition)


def partition_of_key(salt: bytes, key: bytes, partitions: int) -> int:
    """Returns the partition of an encoded key. ``partitions`` is the primitive's number of partitions, and
    must be at least 1."""
    return _hash(salt + key) % partitions
