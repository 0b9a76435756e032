"""Encodes and decodes memberships, which are stored in log entries, next to the applied index, and in
snapshots.

The format has the sizes of ``incoming``, ``outgoing``, ``learners`` and ``learners_next`` (u16 each), and
then all their replica ids (u64 each), big-endian.
"""

from __future__ import annotations

import struct
from typing import Final

from quorate.raftgroup.types import Membership, ReplicaId

_COUNTS: Final = struct.Struct(">4H")


class BadMembership(ValueError):
    """The bytes do not encode a membership."""


def encode_membership(membership: Membership) -> bytes:
    """Encodes a group's voters and learners, for log entries, the store and snapshots."""
    sets = (membership.incoming, membership.outgoing, membership.learners, membership.learners_next)
    members = [replica for replicas in sets for replica in replicas]
    return _COUNTS.pack(*map(len, sets)) + struct.pack(f">{len(members)}Q", *members)


def decode_membership(data: bytes) -> Membership:
    """The inverse of :func:`encode_membership`. Raises :class:`BadMembership`."""
    try:
        counts = _COUNTS.unpack_from(data)
        members = struct.unpack(f">{sum(counts)}Q", data[_COUNTS.size :])
    except struct.error:
        raise BadMembership(f"{len(data)} bytes that are no membership") from None
    sets: list[tuple[ReplicaId, ...]] = []
    begin = 0
    for count in counts:
        sets.append(tuple(ReplicaId(number) for number in members[begin : begin + count]))
        begin += count
    return Membership(*sets)


def leave_joint(membership: Membership) -> Membership:
    """Returns the membership that ends a joint consensus (thesis, section 4.3). It keeps only the new voters.
    Its learners are the current learners, plus the old voters that are listed in ``learners_next``."""
    return Membership(
        membership.incoming, learners=tuple(sorted({*membership.learners, *membership.learners_next}))
    )


def members_of(membership: Membership) -> frozenset[ReplicaId]:
    """Returns all voters and learners. During a change of membership, that includes both the old and the new
    voters."""
    return frozenset(
        membership.incoming + membership.outgoing + membership.learners + membership.learners_next
    )
