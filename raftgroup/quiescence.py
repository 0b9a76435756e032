"""Lets an idle group quiesce. If all replicas have the same log, and know that they do, they need neither
ticks nor heartbeats.

If the whole log is committed and a member has all of it, the leader's heartbeat offers to quiesce by naming
the log's last index. The member then quiesces: it stops its election timer, and says so in its reply. Once
all members have done so, the host stops ticking the leader as well. Any new entry wakes the group, since the
log then no longer ends at the offered index.

The members trust that the leader still leads. So their host must watch the leader's host, and call
``Replica.on_leader_down`` or ``on_leader_silent`` when that host is gone. If a leader steps down by itself,
the members hear of it: either it campaigns again, or its successor contacts them. A quiesced leader may have
been deposed without noticing. It learns of that with the next entry or ReadIndex round, which needs a quorum
as always.
"""

from __future__ import annotations

from collections.abc import Collection

from quorate.raftgroup.ordering import has_recent_leader
from quorate.raftgroup.quorum import joint_index
from quorate.raftgroup.state import State
from quorate.raftgroup.types import NOBODY, Index, ReplicaId, Role


def may_follower_quiesce(s: State) -> bool:
    """Whether this follower may stop its election timer. The leader must have offered to quiesce, and must
    still count as alive. The log must be fully committed, and must not have grown since the offer."""
    return (
        s.quiesce_offer > 0
        and s.quiesce_offer == s.log.last
        and s.commit == s.log.last
        and s.role == Role.FOLLOWER
        and has_recent_leader(s)
    )


def may_leader_quiesce(s: State, missing: Collection[ReplicaId]) -> bool:
    """Whether an idle leader needs no more ticks: all members except those in ``missing`` are quiesced, and
    the members that are present form a quorum."""
    last = s.log.last
    if s.applied != last or s.transferee != NOBODY or s.membership.outgoing or s.id not in s.voters:
        return False
    if s.reads.joining or s.reads.rounds or s.own.match != last:
        return False
    for p in s.peers:
        if p.quiesced_at != last and p.id not in missing:
            return False
    return joint_index([int(p is s.own or p.id not in missing) for p in s.incoming], []) > 0


def on_member_woke(s: State, member: ReplicaId) -> None:
    """On a leader: records that a member is not quiesced, because it has asked for votes."""
    p = s.progress.get(member)
    if p is not None:
        p.quiesced_at = Index(0)
