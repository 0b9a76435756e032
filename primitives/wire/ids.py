"""Identifiers that every layer shares."""

from __future__ import annotations

import struct
from typing import Final, NamedTuple, NewType

GroupId = NewType("GroupId", int)
"""The id of a Raft group. Group 0 is the system group. Ids have 32 bits and are never reused."""
NodeId = NewType("NodeId", int)
"""The id of a node of the cluster, starting at 1. Group 0 assigns it; 32 bits, never reused."""
SlotId = NewType("SlotId", int)
"""The id of a hash slot, the unit of placement: 0 to ``SLOTS - 1``."""
Revision = NewType("Revision", int)
"""A revision: the number of commands that a group has applied. It has 63 bits. Only revisions of the same
partition can be compared."""

SLOTS: Final = 16384
SYSTEM_GROUP: Final = GroupId(0)
GROUP_SLOT: Final = SlotId(0xFFFF)
"""The pseudo slot of rows that belong to the whole group and not to a slot. No key hashes to it."""

_PRIMITIVE_ID_STRUCT: Final = struct.Struct(">HQ")


class PrimitiveId(NamedTuple):
    """The id of a primitive. It consists of the slot that the primitive's name hashes to, and the revision at
    which the primitive was created."""

    slot: SlotId
    revision: Revision

    def to_bytes(self) -> bytes:
        """Encodes the id in ten bytes that sort by slot, then by the revision of creation."""
        return _PRIMITIVE_ID_STRUCT.pack(self.slot, self.revision)

    @classmethod
    def from_bytes(cls, data: bytes) -> PrimitiveId:
        """Decodes what :meth:`to_bytes` returned."""
        slot, revision = _PRIMITIVE_ID_STRUCT.unpack(data)
        return cls(SlotId(slot), Revision(revision))


CATALOG_ID: Final = PrimitiveId(SlotId(0), Revision(0))
"""The primitive id that commands use to address the catalog of a slot."""


RESERVE_MARK: Final = b"rsrv"
"""A suffix that marks a session id. A session with this mark may use the reserved part of a quota. Every
command carries the session id, so the mark reaches each leader."""
