"""Majorities in a simple or a joint configuration (thesis, section 4.3).

In a joint configuration, a decision needs majorities of both the incoming and the outgoing half. In a simple
configuration, the outgoing half is empty.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from quorate.raftgroup.types import Membership, ReplicaId


class Vote:
    """The state of an election."""

    PENDING: Final = 0
    WON: Final = 1
    LOST: Final = 2


def majority_index(values: list[int]) -> int:
    """Returns the highest value, such as a log index, that a majority of the voters has reached. ``values``
    has each voter's value, and must not be empty. This function sorts it in place."""
    values.sort()
    return values[(len(values) - 1) >> 1]


def joint_index(incoming: list[int], outgoing: list[int]) -> int:
    """Returns the highest value, such as a log index, that majorities of both the new voters (``incoming``)
    and the old voters (``outgoing``) have reached. Each list has one value for each voter, and is sorted in
    place. ``outgoing`` is empty unless the membership is changing."""
    incoming.sort()
    index = incoming[(len(incoming) - 1) >> 1]
    if outgoing:
        return min(index, majority_index(outgoing))
    return index


def majority_vote(voters: tuple[ReplicaId, ...], votes: Mapping[ReplicaId, bool]) -> int:
    """Whether the election is won, lost or pending among ``voters``, as a :class:`Vote`. Voters that are not
    in ``votes`` have not answered."""
    granted = rejected = 0
    for voter in voters:
        answer = votes.get(voter)
        if answer:
            granted += 1
        elif answer is not None:
            rejected += 1
    needed = (len(voters) >> 1) + 1
    if granted >= needed:
        return Vote.WON
    return Vote.LOST if len(voters) - rejected < needed else Vote.PENDING


def joint_vote(membership: Membership, votes: Mapping[ReplicaId, bool]) -> int:
    """The result of an election, as a :class:`Vote`. A joint configuration needs majorities of both the
    incoming and the outgoing voters. Only voters' answers count."""
    incoming = majority_vote(membership.incoming, votes)
    if not membership.outgoing:
        return incoming
    outgoing = majority_vote(membership.outgoing, votes)
    if incoming == outgoing:
        return incoming
    return Vote.LOST if Vote.LOST in (incoming, outgoing) else Vote.PENDING
