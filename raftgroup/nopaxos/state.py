"""The state of one replica, and the changes to it that several parts of the algorithm share."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import Final, NamedTuple

from quorate.raftgroup.log import ENTRY_OVERHEAD_BYTES
from quorate.raftgroup.ordering import CommonState, random_timeout
from quorate.raftgroup.types import (
    NOBODY,
    Config,
    Entry,
    EntryKind,
    HardState,
    Index,
    InvariantViolation,
    LogReader,
    Membership,
    Message,
    Random,
    ReplicaId,
    Role,
    Term,
)

UNKNOWN: Final = -1
BYTES_PER_TICK: Final = 16 << 10
"""The throughput, in bytes per tick, that one group can expect even on a busy link. Timeouts for large
messages are based on this value."""


class Report(NamedTuple):
    """A summary of a replica's log. The replica sends it to the candidate during a view change."""

    view: Term
    """The view of the log's last entry."""
    firm: Index
    """The last log index that is committed, holds a no-op, or begins the view. Up to this index, the log
    equals the log of the view's leader. Later entries came directly from the sequencer. Invariant: ``commit
    <= firm <= last``."""
    last: Index
    commit: Index
    declines: bool = False
    """Whether the replica asks not to become the sequencer."""


class Member:
    """The leader's record of one member's replication progress."""

    __slots__ = (
        "active",
        "context",
        "copy_ticks",
        "copy_timeouts",
        "id",
        "is_awaited",
        "is_up",
        "last_copied",
        "logged",
        "match",
        "needs_snapshot",
        "sent_commit",
        "snapshot",
        "wants_copy",
    )

    def __init__(self, replica: ReplicaId) -> None:
        self.id: Final = replica
        self.match = Index(0)
        """The last slot up to which the member's log is durable and equal to the leader's. It never
        decreases."""
        self.logged = Index(0)
        """The last durable log index that the member has reported. A report counts only if the member had all
        of the leader's no-ops. The index may be beyond the end of the leader's log. Each new no-op resets it
        to 0."""
        self.is_up = False
        """Whether the member has reported where its log ends, and is still connected."""
        self.active = True
        """Whether the member has replied since the last quorum check."""
        self.context = 0
        """The newest ReadIndex round that the member has confirmed."""
        self.is_awaited = False
        """Whether the member's last report asked the leader to send each new commit index at once."""
        self.sent_commit = Index(0)
        """The commit index in the last heartbeat to the member."""
        self.wants_copy = False
        self.last_copied = Index(0)
        """The last slot in the latest COPY message to the member."""
        self.copy_ticks = 0
        """The ticks until the latest COPY message counts as lost."""
        self.copy_timeouts = 0
        """How many COPY messages in a row have timed out."""
        self.needs_snapshot = False
        self.snapshot = Index(0)
        """The last log index of the snapshot that is being sent to the member, or 0 if no snapshot is being
        sent."""


class LeaderState:
    """The state of a view's leader."""

    __slots__ = (
        "attempt",
        "echo_slot",
        "echo_ticket",
        "firm",
        "first",
        "gap_ticks",
        "has_lost",
        "is_sealed",
        "last_sequenced",
        "members",
        "next_submit",
        "next_ticket",
        "own",
        "peers",
        "pending",
        "requested_slot",
        "sequencer",
        "stalled_ticks",
        "submitted_bytes",
    )

    def __init__(
        self, own_id: ReplicaId, members: list[ReplicaId], sequencer: ReplicaId, first: Index
    ) -> None:
        self.members: Final = {member: Member(member) for member in members}
        self.own: Final = self.members[own_id]
        self.peers: Final = [p for p in self.members.values() if p.id != own_id]
        self.sequencer: Final = sequencer
        self.first: Final = first
        """The slot of the empty entry with which the view begins."""
        self.firm = first
        """The last log index whose entry only the leader can supply, because it did not come from the
        sequencer. It is the index of the latest no-op, or ``first`` if there is none."""
        self.is_sealed = False
        """Whether a change of membership was proposed in this view. No proposal may follow that change in the
        same view."""

        # State for submitting proposals to the sequencer.
        self.pending: Final[dict[int, Entry]] = {}
        """The proposals that are not in the log yet, by ticket (the leader's serial number for a proposal).
        Until an entry is logged, its ``index`` field holds the ticket."""
        self.next_ticket = self.next_submit = first + 1
        """The ticket for the next proposal, and the next ticket to send to the sequencer. Invariant:
        ``first < next_submit <= next_ticket``."""
        self.submitted_bytes = 0
        """The size of the proposals that were submitted to the sequencer and are not in the log yet."""
        self.attempt = 1
        """The number of the current submission attempt. It grows whenever lost proposals are submitted
        again."""
        self.echo_slot = self.echo_ticket = 0
        """Two numbers from the sequencer's latest reply to the current attempt: the last log index that it
        assigned, and the next ticket that it expects. When the log reaches ``echo_slot``, it should contain
        all tickets below ``echo_ticket``. Any missing ticket was lost."""
        self.stalled_ticks = 0
        """The ticks since a pending proposal last entered the log. The count restarts when ``has_lost``
        becomes true."""
        self.has_lost = False
        """Whether a submission was lost since a proposal last entered the log."""

        # State for filling gaps in the log.
        self.last_sequenced: int = first
        """The last log index that the sequencer is known to have assigned."""
        self.requested_slot = 0
        """The missing slot that the peers were last asked for."""
        self.gap_ticks = 0


class State(CommonState):
    """The complete consensus state of one NOPaxos replica. ``term`` is its view, and ``vote`` is that view's
    leader."""

    __slots__ = (
        "acknowledge",
        "avoided_sequencers",
        "buffered_bytes",
        "counter",
        "failures",
        "fetched",
        "fetched_until",
        "held",
        "highest_reported_view",
        "is_fetching",
        "leader_last",
        "leading",
        "matched",
        "no_op_count",
        "quick_suspects",
        "replaced_sequencer",
        "reports",
        "rewrites_pending",
        "source",
        "start_view",
        "suspecting_members",
        "ticks",
        "trusted",
        "writes",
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
        self.ticks = 0
        self.leading: LeaderState | None = None
        self.writes: Final[deque[tuple[Term, Index]]] = deque()
        """The last entry of each write that is not synced yet."""
        self.rewrites_pending = 0
        """The number of further writes that must be synced before the store holds no old version of a
        replaced entry."""

        # The log in this view.
        self.matched = self.commit
        """The last log index up to which this log is known to equal the leader's log. On a candidate, the
        comparison is with the log of ``source`` instead."""
        self.no_op_count = UNKNOWN
        """The number of this view's no-ops in the log. After the last no-op, ``ticket == slot -
        no_op_count``.

        It is ``UNKNOWN`` until the whole log was compared with the leader's. Until then the replica logs no
        entries from the sequencer.
        """
        self.held: Final[dict[int, tuple[int, Entry]]] = {}
        """The entries from the sequencer that cannot be logged yet, as (ticket, entry) by slot."""
        self.buffered_bytes = 0
        self.leader_last = Index(0)
        self.acknowledge = False
        """Whether the next Ready tells the leader where the log ends."""

        # State for the role of sequencer.
        self.start_view: Final = self.term
        """The view that this replica had stored when it started. The replica must not act as that view's
        sequencer. It may have assigned log indexes before its restart, and no longer knows which."""
        self.counter = 0
        """The last slot that this replica has assigned as the sequencer; 0 if it has assigned none."""

        # View changes.
        self.trusted = NOBODY
        """The leader or candidate that this replica currently supports. ``elapsed`` counts the ticks since
        that replica's last message."""
        self.suspecting_members: dict[ReplicaId, bool] = {}
        """The members that agree that the leader has failed."""
        self.highest_reported_view = Term(0)
        """The highest view that any member has reported in a SUSPECT_REPLY, the message with which it agrees
        that the leader has failed."""
        self.quick_suspects = 0
        """How many more times this replica may repeat its SUSPECT messages at short intervals."""
        self.failures = 0
        """How many view changes in a row this replica has begun without success."""
        self.reports: dict[ReplicaId, Report] = {}
        self.source = NOBODY
        """The replica whose log a candidate merges into its own."""
        self.is_fetching = False
        self.fetched = self.fetched_until = 0
        """These describe the entries that this replica last sent to a candidate. ``fetched`` is the log index
        just before those entries. ``fetched_until`` is the tick until which they count as in flight."""
        self.replaced_sequencer = NOBODY
        """The sequencer that is being replaced. The candidate asks this member for a report after all other
        members, because the first voter to report becomes the next sequencer."""
        self.avoided_sequencers: frozenset[ReplicaId] = frozenset()
        """The members that the driver has asked not to choose as the sequencer."""


def become_follower(s: State) -> None:
    """Makes the replica a follower that knows no leader, and restarts its election timer."""
    if s.leading is not None:
        s.leading = None
        s.reads.drop()
        s.uncommitted_bytes = 0
        s.transferee = NOBODY
        s.no_op_count = UNKNOWN
    s.role = Role.FOLLOWER
    s.leader = s.trusted = NOBODY
    s.elapsed = 0
    s.timeout = random_timeout(s)


def enter_view(s: State, view: Term) -> None:
    """Makes the replica a follower in the later view ``view``. From now on, the replica ignores entries from
    the sequencers of earlier views. A sequencer is the member that assigns log indexes."""
    become_follower(s)
    s.term, s.vote, s.term_unsynced = view, NOBODY, True
    s.matched, s.no_op_count, s.leader_last, s.acknowledge, s.counter = s.commit, UNKNOWN, Index(0), False, 0
    s.held.clear()
    s.buffered_bytes = s.fetched_until = 0


def follow_sender(s: State, m: Message) -> None:
    """Becomes a follower of the sender of ``m``, which is the leader of this view, and restarts the election
    timer."""
    if s.leader != m.sender:
        if s.leader != NOBODY:
            raise InvariantViolation(f"view {s.term} is led by {s.leader} and by {m.sender}")
        if s.vote == s.id:  # This replica was a candidate.
            s.matched = s.commit
        become_follower(s)
        s.leader = s.trusted = s.vote = m.sender
        s.failures = s.quick_suspects = 0
    s.elapsed = 0


def drop_buffered(s: State, slot: int) -> None:
    """Drops the entry with the log index ``slot`` from the buffer of entries that have arrived but could not
    be appended to the log yet."""
    buffered = s.held.pop(slot, None)
    if buffered is not None:
        s.buffered_bytes -= len(buffered[1].data) + ENTRY_OVERHEAD_BYTES


def merge_entries(s: State, entries: Sequence[Entry], commit: Index) -> None:
    """Merges entries of another replica's log into this log, and advances the commit index towards
    ``commit``. Both logs must be known to match before the first entry:
    ``entries[0].index <= s.matched + 1``.

    The log is truncated only where it differs. That loses no committed entry, for this reason. A view's
    sequencer assigns each log index once. So two entries with the same view and index differ only if the
    leader has logged a no-op in place of a proposal. The leader logs its proposals strictly in order. So the
    entries that follow the replaced proposal in this log cannot be committed.
    """
    log = s.log
    for position, entry in enumerate(entries):
        if entry.index <= s.matched:
            continue
        if entry.index <= log.last:
            own_entry = log.slice(entry.index, Index(entry.index + 1), 0)[0]
            if own_entry.term == entry.term and own_entry.kind == entry.kind:
                continue
            log.truncate(entry.index)
            log.keeps_tail, s.rewrites_pending = True, len(s.writes) + 1
        log.extend(entries[position:])
        break
    for entry in entries:
        drop_buffered(s, entry.index)
    s.matched = max(s.matched, entries[-1].index)
    s.commit = max(s.commit, min(commit, s.matched))


def slice_after(s: State, previous: int) -> Sequence[Entry]:
    """Returns the entries after the log index ``previous``, as many as fit into one message. The result is
    empty if there are none, or if log compaction has removed them."""
    log = s.log
    if previous >= log.last or previous + 1 < log.first():
        return ()
    return log.slice(Index(previous + 1), Index(log.last + 1), s.config.append_bytes_max)


def ticks_to_send(entries: Sequence[Entry]) -> int:
    """Returns the number of ticks after which a message with these entries counts as lost. Larger messages
    get more time, because resending them early would saturate a slow link."""
    return 1 + sum([len(entry.data) for entry in entries]) // BYTES_PER_TICK


def find_last_of_kind(s: State, kinds: tuple[int, ...], after: Index, until: Index) -> Index:
    """Returns the last log index whose entry has one of ``kinds``, within ``after < index <= until``. Returns
    ``after`` if there is no such entry."""
    last_slot = after
    while after < until:
        for entry in s.log.slice(Index(after + 1), Index(until + 1), s.config.append_bytes_max):
            after = entry.index
            if entry.kind in kinds:
                last_slot = after
    return last_slot


def make_own_report(s: State) -> Report:
    """Summarises this replica's log for a view change."""
    firm = find_last_of_kind(s, (EntryKind.NO_OP, EntryKind.EMPTY), s.commit, s.log.last)
    return Report(s.log.last_term, firm, s.log.last, s.commit)
