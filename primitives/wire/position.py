"""Positions in the history of a primitive, which programs can store, compare and pass on.

A position has a *watermark* for each partition. The watermark identifies the last event of that partition
that the position includes.
"""

from __future__ import annotations

import struct
from base64 import urlsafe_b64decode, urlsafe_b64encode
from binascii import Error as Base64Error
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final
from zlib import crc32

from quorate.primitives.errors import BadPosition
from quorate.primitives.public import publish
from quorate.primitives.wire.ids import PrimitiveId, Revision, SlotId
from quorate.primitives.wire.limits import PARTITIONS_MAX
from quorate.primitives.wire.succession import is_successor

EVENT_NUMBER_BITS: Final = 16
ALL_EVENTS: Final = (1 << EVENT_NUMBER_BITS) - 1
"""The event number that stands for all events of a revision."""
REVISION_GAP: Final = 1 << 22
"""When a group takes over slots, it sets its revision this far ahead of the previous owner's revision. A
client that has not learned of the move may still build a position from a later revision of the previous
owner. Because of the gap, that position cannot skip events of the new owner. See
``GroupSession.seen_revision_for``."""

_FORMAT_VERSION: Final = 1
_HEADER: Final = struct.Struct(">B16sHQH")
_MARK: Final = struct.Struct(">QH")
_CHECKSUM: Final = struct.Struct(">I")


def make_watermark(revision: int, number: int = ALL_EVENTS) -> int:
    """Returns the watermark that includes everything up to and including event ``number`` of ``revision``."""
    return revision << EVENT_NUMBER_BITS | number


def revision_of(mark: int) -> int:
    """Returns the revision of a watermark. The watermark may include only some events of that revision."""
    return mark >> EVENT_NUMBER_BITS


@dataclass(frozen=True, slots=True)
class Position:
    """A place in the history of one primitive. Watches and handles return positions.

    Pass it to ``watch(position=...)`` to continue from there, or to ``Causal`` to read state that is at least
    as new. Store it as ``bytes(position)`` or ``str(position)``, and read it back in any process with
    :meth:`from_bytes` or :meth:`parse`. :meth:`covers` compares two positions. The order is partial: it is
    possible that neither position covers the other.
    """

    cluster: bytes
    """The cluster's id, 16 bytes."""
    primitive: PrimitiveId
    marks: tuple[int, ...]
    """A watermark for each partition; see :func:`make_watermark`.

    :meta private:
    """

    @classmethod
    def at(cls, cluster: bytes, primitive: PrimitiveId, revisions: Iterable[int]) -> Position:
        """Returns the position that includes everything up to these revisions, one for each partition.

        :meta private:
        """
        return cls(cluster, primitive, tuple(make_watermark(revision) for revision in revisions))

    @property
    def partitions(self) -> int:
        """The number of partitions; 1 for a pinned primitive."""
        return len(self.marks)

    def revision(self, partition: int) -> Revision:
        """The revision reached in a partition."""
        return Revision(revision_of(self.marks[partition]))

    def covers(self, other: Position) -> bool:
        """Returns whether this position includes everything that ``other`` does. Raises BadPosition if they
        belong to different primitives."""
        self._check_same_primitive(other)
        return all(mine >= theirs for mine, theirs in zip(self.marks, other.marks, strict=True))

    def merged(self, other: Position) -> Position:
        """Returns the earliest position that covers both this position and ``other``. Raises BadPosition like
        :meth:`covers`."""
        self._check_same_primitive(other)
        return Position(self.cluster, self.primitive, tuple(map(max, self.marks, other.marks)))

    def _check_same_primitive(self, other: Position) -> None:
        other.check(self.cluster, self.primitive, self.partitions)

    def check(self, cluster: bytes, primitive: PrimitiveId, partitions: int) -> None:
        """Raises BadPosition unless the position belongs to the given cluster and primitive.

        :meta private:
        """
        if self.cluster != cluster:
            own_id, expected_id = self.cluster.hex(), cluster.hex()
            if is_successor(cluster, self.cluster):
                raise BadPosition(
                    "the position is from before this cluster was restored from a backup,"
                    f" or recovered, and may include what was lost then ({own_id}, now {expected_id}):"
                    " read everything anew, and start without a position"
                )
            raise BadPosition(
                f"the position belongs to another cluster ({own_id}, not {expected_id}): connect to that one,"
                " or start without a position"
            )
        if self.primitive != primitive or self.partitions != partitions:
            raise BadPosition(
                "the position belongs to another primitive, or the primitive was deleted and created again:"
                " start without a position"
            )

    def __bytes__(self) -> bytes:
        """Encodes the position for :meth:`from_bytes`, in about ten bytes for each partition."""
        slot, revision = self.primitive
        parts = [_HEADER.pack(_FORMAT_VERSION, self.cluster, slot, revision, len(self.marks))]
        parts += (_MARK.pack(mark >> EVENT_NUMBER_BITS, mark & ALL_EVENTS) for mark in self.marks)
        data = b"".join(parts)
        return data + _CHECKSUM.pack(crc32(data))

    @classmethod
    def from_bytes(cls, data: bytes) -> Position:
        """Decodes what ``bytes(position)`` returned. Raises BadPosition for anything else."""
        end = len(data) - _CHECKSUM.size
        if end < _HEADER.size or _CHECKSUM.unpack_from(data, end)[0] != crc32(data[:end]):
            raise BadPosition("not a position, or a damaged one: start without a position")
        version, cluster, slot, revision, count = _HEADER.unpack_from(data)
        if (
            version != _FORMAT_VERSION
            or not 1 <= count <= PARTITIONS_MAX
            or end != _HEADER.size + count * _MARK.size
        ):
            raise BadPosition("a position of another version: start without a position")
        marks = (
            make_watermark(*_MARK.unpack_from(data, _HEADER.size + index * _MARK.size))
            for index in range(count)
        )
        return cls(cluster, PrimitiveId(SlotId(slot), Revision(revision)), tuple(marks))

    def __str__(self) -> str:
        """Encodes the position for :meth:`parse`, as text without white space."""
        return urlsafe_b64encode(bytes(self)).rstrip(b"=").decode()

    @classmethod
    def parse(cls, text: str) -> Position:
        """Decodes what ``str(position)`` returned. Raises BadPosition for anything else."""
        try:
            data = urlsafe_b64decode(text.strip() + "=" * (-len(text.strip()) % 4))
        except (ValueError, Base64Error) as error:
            raise BadPosition("this text is not a position: start without a position") from error
        return cls.from_bytes(data)


publish(Position)
