"""Planted bugs in how groups change their members, and nodes their replicas."""

from __future__ import annotations

from collections.abc import Container, Sequence

from quorate.raftgroup import leading
from quorate.raftgroup.membership import leave_joint
from quorate.raftgroup.replica import Replica
from quorate.raftgroup.state import State
from quorate.raftgroup.types import Index, Membership, ReplicaId
from quorate.shards.engine.jobs import member_steps as steps
from quorate.shards.engine.replicas import Replicas
from quorate.shards.replica.interfaces.store import ReplicaIdentity
from quorate.shards.replica.system.state import PlacedReplica
from tests.mutations.registry import Patch, mutation, swap
from tests.mutations.suites import MEMBERS


@mutation(
    "learner-counted",
    "Learners count towards the voters' majority when an entry is committed.",
    rule="a learner votes when it is asked, but counts in no majority",
    suites=MEMBERS,
)
def _learner_counted(patch: Patch) -> None:
    def generous(s: State) -> None:
        reached = sorted((p.match for p in s.progress.values()), reverse=True)
        index = reached[len(s.incoming) // 2]
        if index > s.commit and index >= s.term_first_index:
            s.commit = Index(index)

    swap(patch, leading, "advance_commit", generous)


@mutation(
    "joint-membership-skipped",
    "Voters are replaced in one step, without a joint membership.",
    rule="memberships change one at a time, and take effect when they are applied",
    suites=MEMBERS,
)
def _joint_membership_skipped(patch: Patch) -> None:
    honest = steps.next_membership

    def direct(
        membership: Membership, placed: Sequence[PlacedReplica], caught_up: Container[ReplicaId]
    ) -> Membership | None:
        wanted = honest(membership, placed, caught_up)
        return None if wanted is None else leave_joint(wanted)

    swap(patch, steps, "next_membership", direct)


@mutation(
    "removed-replica-votes",
    "A node keeps a replica that was removed from its group, and it goes on voting.",
    rule="a replica is destroyed once its removal is safe, and stays removed",
    suites=MEMBERS,
)
def _removed_replica_votes(patch: Patch) -> None:
    def keep(self: Replicas, driver: object, identity: ReplicaIdentity) -> None:
        pass

    patch.setattr(Replicas, "_destroy", keep)


@mutation(
    "destroyed-before-known",
    "Replicas are destroyed before a majority of the new voters knows the new membership.",
    rule="a replica is destroyed once its removal is safe, and stays removed",
    suites=MEMBERS,
)
def _destroyed_before_known(patch: Patch) -> None:
    patch.setattr(Replica, "spread_membership", lambda self: True)
