"""The state of one replica, and the changes to it that several parts of the algorithm share.

The parts are modules of functions on a :class:`State`: ``election``, ``leading`` and ``following``.
``replica`` puts them together.
"""

from __future__ import annotations

from quorate.raftgroup.ordering import CommonState, random_timeout
from quorate.raftgroup.progress import Progress
from quorate.raftgroup.types import (
    NOBODY,
    Config,
    HardState,
    Index,
    InvariantViolation,
    LogReader,
    Membership,
    Random,
    ReplicaId,
    Role,
    Term,
)


class State(CommonState):
    """The complete consensus state of one Raft replica. It is private to that ``Replica``, which passes it to
    this package's functions."""

    __slots__ = (
        "acknowledge",
        "candidacy",
        "failures",
        "heartbeat_elapsed",
        "incoming",
        "is_ahead",
        "last_membership_index",
        "may_need_snapshot",
        "membership_notice_index",
        "outgoing",
        "own",
        "peers",
        "pending_membership",
        "prevotes",
        "progress",
        "quick_prevotes",
        "quiesce_offer",
        "term_first_index",
        "transfer_term",
        "votes",
    )

    def __init__(
        self,
        replica_id: ReplicaId,
        membership: Membership,
        hard_state: HardState,
        log: LogReader,
        applied: Index,
        config: Config,
        random: Random,
        unsynced: bool,
    ) -> None:
        super().__init__(
            replica_id, membership, hard_state, log, applied, config=config, random=random, unsynced=unsynced
        )
        self.last_membership_index = self.log.last
        """An upper bound on the index of the last change of membership that was handed over for writing."""

        # Elections.
        self.prevotes: dict[ReplicaId, bool] = {}
        self.votes: dict[ReplicaId, bool] = {}
        self.candidacy = Term(0)
        """The term in which this replica is collecting votes; 0 if it is not. Invariant:
        ``candidacy in (0, term)``."""
        self.transfer_term = Term(0)
        """The term in which the leader asked this replica to take over the leadership. It is set only while
        the election waits for committed entries to be applied, and is 0 otherwise."""
        self.failures = 0
        """Failed elections in a row."""
        self.is_ahead = False
        """Whether this replica has refused a candidate whose log was less up to date than its own. The flag
        is cleared when the replica learns of a leader."""
        self.quick_prevotes = 0
        """How many more times pre-votes may be repeated at short intervals, because the leader is known to be
        down."""

        # Following.
        self.acknowledge = Index(0)
        """The index that the next Ready acknowledges to the leader; 0 if there is nothing to acknowledge."""

        self.quiesce_offer = Index(0)
        """The leader's last index in its latest offer to quiesce; 0 if there is no offer. The offer holds
        only while ``quiesce_offer == commit == log.last``."""

        # Leading.
        self.heartbeat_elapsed = 0
        self.term_first_index = Index(0)
        """The index of the first entry of this leader's term. The leader advances ``commit`` only to indexes
        ``>= term_first_index``, and confirms reads only once ``commit >= term_first_index``."""
        self.progress: dict[ReplicaId, Progress] = {}
        self.own = Progress(replica_id, Index(1), True)
        """The leader's own progress. Its ``match`` is its last synced entry, so appends may safely be sent
        before the leader's own sync."""
        self.peers: tuple[Progress, ...] = ()
        self.incoming: tuple[Progress, ...] = ()
        self.outgoing: tuple[Progress, ...] = ()
        self.may_need_snapshot = False
        """Whether some member may need a snapshot."""
        self.pending_membership = Index(0)
        """The leader accepts a change of membership only if ``applied >= pending_membership``. So at most one
        change is in progress at a time."""
        self.membership_notice_index = Index(0)
        """The first entry appended after the current membership took effect. A member that receives this
        entry also learns that the membership is committed."""


def enter_term(s: State, term: Term) -> None:
    """Moves to a later term, without a vote in it."""
    if term <= s.term:
        raise InvariantViolation(f"replica {s.id}: from term {s.term} to {term}")
    s.term = term
    s.vote = NOBODY
    s.term_unsynced = True
    s.candidacy = Term(0)
    # The pending acknowledgement was for the previous leader's log. It says nothing about the next leader's
    # log.
    s.acknowledge = Index(0)


def become_follower(s: State, term: Term, leader: ReplicaId) -> None:
    """Follows ``leader``, or waits for one if it is ``NOBODY``."""
    if s.role == Role.LEADER:
        drop_leader_state(s)
    if term != s.term:
        enter_term(s, term)
    s.role = Role.FOLLOWER
    s.leader = leader
    s.is_ahead = s.is_ahead and leader == NOBODY
    s.quiesce_offer = Index(0)
    s.candidacy = Term(0)
    s.elapsed = 0
    s.timeout = random_timeout(s)


def drop_leader_state(s: State) -> None:
    """Clears the state that only a leader has."""
    s.reads.drop()
    s.progress = {}
    s.peers = s.incoming = s.outgoing = ()
    s.uncommitted_bytes = 0
    s.may_need_snapshot = False
    s.transferee = NOBODY


def install_members(s: State, *, heard: bool = False) -> None:
    """On a leader: creates a :class:`Progress`, the record of replication, for each member that has none.

    The caller passes ``heard=True`` after a change of membership. New members then count as responsive until
    the next quorum check. They are also sent the log's last entry at once, so that they start to catch up
    without waiting for the next write.
    """
    membership = s.membership
    members = dict.fromkeys(
        membership.incoming + membership.outgoing + membership.learners + membership.learners_next
    )
    previous = s.progress
    next_index = s.log.last if heard else Index(s.log.last + 1)
    s.progress = {member: previous.get(member) or Progress(member, next_index, heard) for member in members}
    s.own = s.progress.get(s.id) or Progress(s.id, next_index, True)
    s.own.active = True
    s.peers = tuple(p for p in s.progress.values() if p.id != s.id)
    s.incoming = tuple(s.progress[member] for member in membership.incoming)
    s.outgoing = tuple(s.progress[member] for member in membership.outgoing)
