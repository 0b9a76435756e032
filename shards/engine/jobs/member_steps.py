"""Computes the next change of a group's membership, on the way to the placement that group 0 has recorded.

New replicas are added as learners. Once all of them have caught up, one joint change turns them into voters
and removes the replicas that leave.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Sequence

from quorate.raftgroup.membership import members_of
from quorate.raftgroup.types import Membership, ReplicaId
from quorate.shards.replica.system.state import PlacedReplica, ReplicaRole


def list_ids_with_role(placement: Iterable[PlacedReplica], role: int) -> tuple[ReplicaId, ...]:
    """Returns the ids of the replicas in ``placement`` that have ``role`` (voter, learner or leaving), in
    their original order."""
    return tuple(replica.replica for replica in placement if replica.role == role)


def matches_placement(membership: Membership, placement: Sequence[PlacedReplica]) -> bool:
    """Whether a group's actual ``membership`` has exactly the voters and learners that ``placement`` asks
    for. Replicas that the placement marks for removal must no longer be members."""
    if membership.outgoing:
        return False
    voters, learners = (
        list_ids_with_role(placement, ReplicaRole.VOTER),
        list_ids_with_role(placement, ReplicaRole.LEARNER),
    )
    return set(membership.incoming) == set(voters) and set(membership.learners) == set(learners)


def next_membership(
    membership: Membership, placement: Sequence[PlacedReplica], caught_up: Container[ReplicaId]
) -> Membership | None:
    """Returns the next membership that a group's leader should propose in order to reach ``placement``.
    Returns None if there is nothing to do for now.

    ``caught_up`` has the replicas that are connected and lack few entries, the leader included. The voters
    change only once all added voters, and a majority of the future voters, are in ``caught_up``. Otherwise
    the group could not commit anything after the change.
    """
    if membership.outgoing:
        return None  # The leader leaves a joint membership by itself.
    voters, learners = (
        list_ids_with_role(placement, ReplicaRole.VOTER),
        list_ids_with_role(placement, ReplicaRole.LEARNER),
    )
    members = members_of(membership)
    missing = {replica for replica in voters + learners if replica not in members}
    if missing:
        return Membership(membership.incoming, learners=tuple(sorted(missing.union(membership.learners))))
    kept_learners = tuple(sorted(set(membership.learners).intersection(learners)))
    if set(membership.incoming) == set(voters):
        return (
            None
            if len(kept_learners) == len(membership.learners)
            else Membership(voters, learners=kept_learners)
        )
    if any(voter not in membership.incoming and voter not in caught_up for voter in voters):
        return None
    if 2 * sum(voter in caught_up for voter in voters) <= len(voters):
        return None
    demoted = tuple(sorted(set(membership.incoming).intersection(learners)))
    return Membership(voters, membership.incoming, kept_learners, demoted)
