"""One member of a Raft group, as its host drives it: messages, ticks and proposals in, :class:`Ready` out."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import Final

from quorate.raftgroup.election import (
    QUICK_PREVOTES,
    accept_term,
    ask_prevotes,
    may_campaign,
    on_applied_all,
    on_pre_vote,
    on_pre_vote_reply,
    on_timeout_now,
    on_vote,
    on_vote_reply,
    start_election,
    tick_follower,
    tick_leader,
)
from quorate.raftgroup.following import acknowledge, on_append, on_heartbeat, on_snapshot
from quorate.raftgroup.leading import (
    begin_reads,
    change_members,
    greet,
    lost_messages,
    members_needing_snapshot,
    on_append_reply,
    on_heartbeat_reply,
    on_synced,
    propose,
    send_entries,
    snapshot_ended,
    snapshot_sending,
    tell_commit,
    transfer,
)
from quorate.raftgroup.log import ENTRY_BYTES
from quorate.raftgroup.progress import ProgressState
from quorate.raftgroup.resting import may_follower_rest, may_leader_rest
from quorate.raftgroup.state import State, hears_leader, random_timeout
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
    MessageKind,
    Random,
    Ready,
    ReplicaId,
    ReplicaStatus,
    Role,
    Term,
)

_HANDLERS: Final[dict[int, Callable[[State, Message], None]]] = {
    MessageKind.PRE_VOTE: on_pre_vote,
    MessageKind.PRE_VOTE_REPLY: on_pre_vote_reply,
    MessageKind.VOTE: on_vote,
    MessageKind.VOTE_REPLY: on_vote_reply,
    MessageKind.APPEND: on_append,
    MessageKind.HEARTBEAT: on_heartbeat,
    MessageKind.TIMEOUT_NOW: on_timeout_now,
    MessageKind.SNAPSHOT: on_snapshot,
}
_LEADER_HANDLERS: Final[dict[int, Callable[[State, Message], None]]] = {
    **_HANDLERS,
    MessageKind.APPEND_REPLY: on_append_reply,
    MessageKind.HEARTBEAT_REPLY: on_heartbeat_reply,
}


class Replica:
    """One member of a Raft group. No method blocks.

    The host feeds it, takes :meth:`ready`, and carries that out in this order:

    1. Write the entries and the hard state, without a sync. Writes must follow the order of the Readies.
    2. Send the messages that may leave at once.
    3. Apply the committed entries, and call :meth:`applied_to`.
    4. After a sync of everything written so far, send the remaining messages and call :meth:`synced`.

    What a Ready contains is never changed afterwards.
    """

    __slots__ = ("_state",)

    def __init__(
        self, replica_id: ReplicaId, membership: Membership, hard_state: HardState, log: LogReader,
        applied: Index, config: Config, random: Random, *, unsynced: bool = False,
    ) -> None:
        """Starts as a follower from what is stored. ``applied`` may be ahead of the saved commit index.
        ``unsynced``: the stored state may not be durable yet, as after a snapshot, so nothing leaves before
        the next sync. Raises :class:`InvariantViolation` if the hard state does not fit the log."""
        self._state: Final = State(
            replica_id, membership, hard_state, log, applied, config, random, unsynced
        )

    @property
    def id(self) -> ReplicaId:
        """The replica's id."""
        return self._state.id

    @property
    def term(self) -> Term:
        """The current term."""
        return self._state.term

    @property
    def vote(self) -> ReplicaId:
        """The replica that it voted for in the current term, else ``NOBODY``."""
        return self._state.vote

    @property
    def role(self) -> int:
        """One of :class:`Role`."""
        return self._state.role

    @property
    def leader(self) -> ReplicaId:
        """The current term's leader if known, else ``NOBODY``."""
        return self._state.leader

    @property
    def has_leader(self) -> bool:
        """Whether this replica leads, or has heard its leader within the election timeout."""
        return self._state.role == Role.LEADER or hears_leader(self._state)

    @property
    def is_stable(self) -> bool:
        """Whether this replica leads, or no heartbeat of its leader is overdue."""
        s = self._state
        return s.role == Role.LEADER or (s.leader != NOBODY and s.elapsed <= s.config.heartbeat_ticks)

    @property
    def commit(self) -> Index:
        """The last index known to be committed."""
        return self._state.commit

    @property
    def applied(self) -> Index:
        """The last index that the host has applied."""
        return self._state.applied

    @property
    def last_index(self) -> Index:
        """The last index of the log, written or not."""
        return self._state.log.last

    @property
    def membership(self) -> Membership:
        """The applied membership."""
        return self._state.membership

    @property
    def is_voter(self) -> bool:
        """Whether this replica votes, by the applied membership."""
        return self._state.id in self._state.voters

    @property
    def is_ahead(self) -> bool:
        """Whether the group has no leader yet because the log of a candidate was behind this one. Then this
        replica should stand itself."""
        return self._state.is_ahead

    def spread_membership(self) -> bool:
        """On a leader: whether a majority of the voters knows that the present membership is committed. If
        not, sees to it with an empty entry.

        Until then a voter may still need the votes of replicas that have left the group, so these must stay.
        """
        s = self._state
        if s.role != Role.LEADER or s.id not in s.voters:
            return False
        if s.log.last < s.members_told:
            propose(s, b"", EntryKind.EMPTY)
        return s.applied >= s.members_told

    @property
    def clock(self) -> int:
        """The log time in ms that heartbeats carry. The host sets it."""
        return self._state.clock

    @clock.setter
    def clock(self, clock: int) -> None:
        self._state.clock = clock

    def tick(self, number: int | None = None) -> None:
        """Advances time by one tick, see :class:`Config`. The host numbers its ticks, so that all its groups
        send heartbeats and check their quorums at the same ones. Without a number each group counts by
        itself."""
        s = self._state
        if s.role == Role.LEADER:
            tick_leader(s, number)
        else:
            tick_follower(s)

    def step(self, message: Message) -> None:
        """Handles a message from another member. Late, repeated or unknown messages are ignored. Raises
        :class:`InvariantViolation` if the message contradicts committed entries."""
        s = self._state
        if message.term != s.term and not accept_term(s, message):
            return
        # Nearly all messages are of these two kinds, so they skip the table.
        if message.kind == MessageKind.APPEND:
            on_append(s, message)
            return
        if message.kind == MessageKind.APPEND_REPLY and s.role == Role.LEADER:
            on_append_reply(s, message)
            return
        handler = (_LEADER_HANDLERS if s.role == Role.LEADER else _HANDLERS).get(message.kind)
        if handler is not None:
            handler(s, message)

    def propose(self, data: bytes, kind: int = EntryKind.NORMAL) -> Index | None:
        """Appends an entry of the current term, and returns its index. The proposal is committed if the entry
        applied at that index has that term.

        Returns None, with nothing appended, if this replica does not lead, transfers its leadership, or has
        too much uncommitted; for ``EntryKind.MEMBERSHIP`` also while an earlier change may not be applied.
        """
        return propose(self._state, data, kind)

    def tell_commit(self) -> None:
        """Tells the other members the commit index at once, if this replica leads. Otherwise they learn it
        with the next entry or heartbeat."""
        if self._state.role == Role.LEADER:
            tell_commit(self._state)

    def greet(self, member: ReplicaId) -> None:
        """On a leader: sends a heartbeat now to a member that may not know this leader. The next ones follow
        with the ticks."""
        greet(self._state, member)

    def read(self) -> int | None:
        """Joins the ReadIndex round that begins with the next :meth:`ready`. Its context comes back in
        ``Ready.reads`` or ``Ready.lost_reads``. None if this replica does not lead."""
        s = self._state
        return s.reads.join() if s.role == Role.LEADER else None

    def campaign(self, *, force: bool = False, repeats: bool = True) -> None:
        """Asks for pre-votes now, and if it ``repeats`` that, at short intervals. Does nothing if this
        replica leads, is no voter or has committed entries to apply. With ``force`` it starts an election
        without pre-votes."""
        s = self._state
        if may_campaign(s):
            if force:
                start_election(s)
            else:
                s.quick_prevotes = QUICK_PREVOTES if repeats else 0
                ask_prevotes(s)

    def leader_down(self) -> None:
        """Forgets the leader, whose node is known to be down, so that this replica does not refuse other
        candidates. Asks for pre-votes in 1 to 3 ticks. Does nothing if this replica follows no leader."""
        s = self._state
        if s.role == Role.FOLLOWER and s.leader != NOBODY:
            s.leader = NOBODY
            s.quick_prevotes = QUICK_PREVOTES
            s.timeout = s.elapsed + s.random.randrange(1, 4)

    def retime(self, config: Config) -> None:
        """Takes other timeouts, which begin now."""
        s = self._state
        s.config = config
        s.elapsed, s.timeout = 0, random_timeout(s)

    def leader_silent(self) -> None:
        """Counts as if no heartbeat had come for ``election_ticks``, since the leader's node is silent. Does
        nothing unless the group rests."""
        s = self._state
        if may_follower_rest(s):
            s.elapsed = s.config.election_ticks

    def leader_returned(self) -> bool:
        """Ends :meth:`leader_silent`, since the leader's node gives signs of life again. Returns whether this
        replica still follows that leader, and rests again."""
        s = self._state
        if s.role != Role.FOLLOWER or hears_leader(s):
            return False
        elapsed, s.elapsed = s.elapsed, 0
        if may_follower_rest(s):
            return True
        s.elapsed = elapsed
        return False

    def may_rest(self, missing: Collection[ReplicaId] = ()) -> bool:
        """Whether the group needs no ticks now. On a leader: every member has the whole log, knows that, and
        rests; so does a quorum if some are ``missing``, whose nodes are down."""
        s = self._state
        if s.role == Role.LEADER:
            return may_leader_rest(s, missing)
        return may_follower_rest(s) and s.applied == s.commit

    def is_at_rest(self, member: ReplicaId) -> bool:
        """On a leader: whether the member has the whole log and rests, as far as this leader knows."""
        p = self._state.progress.get(member)
        return p is not None and p.rests_at == self._state.log.last

    def unreachable(self, replica: ReplicaId) -> None:
        """Goes back to probing a member, because messages to it were dropped on this side."""
        lost_messages(self._state, replica)

    @property
    def is_handing_over(self) -> bool:
        """Whether a leadership transfer is under way. Proposals are refused meanwhile."""
        return self._state.transferee != NOBODY

    def transfer(self, to: ReplicaId) -> None:
        """Transfers the leadership to a voter once it has the whole log. Given up after ``election_ticks``.
        Does nothing if this replica does not lead."""
        transfer(self._state, to)

    @property
    def needing_snapshot(self) -> tuple[ReplicaId, ...]:
        """On a leader: the members that need entries cut from the log, and are not being sent a snapshot.
        They get only heartbeats. Cheap while there are none."""
        return members_needing_snapshot(self._state) if self._state.may_need_snapshot else ()

    def snapshot_sending(self, member: ReplicaId, index: Index) -> None:
        """The host begins to send the state as of ``index`` to a member in :attr:`needing_snapshot`."""
        snapshot_sending(self._state, member, index)

    def awaits_snapshot(self, member: ReplicaId) -> bool:
        """Whether a snapshot is being sent to the member, and it still needs it, as far as this leader knows.
        """
        p = self._state.progress.get(member)
        return p is not None and bool(p.pending)

    def snapshot_failed(self, member: ReplicaId) -> None:
        """The snapshot was not installed: the member is in :attr:`needing_snapshot` again."""
        snapshot_ended(self._state, member, Index(0))

    def snapshot_installed(self, member: ReplicaId, index: Index) -> None:
        """The member has durably installed the state as of ``index``. It gets entries from there on, unless
        they were cut away meanwhile. A reply to a heartbeat would show the same, later."""
        snapshot_ended(self._state, member, index)

    def unneeded_by(self, members: Collection[ReplicaId]) -> Index:
        """On a leader: the last entry that none of these members needs any more. Each has it, or is being
        sent a snapshot that includes it. Members that wait for a snapshot do not count."""
        s = self._state
        return Index(min(
            [p.pending or p.match for p in s.peers
             if p.id in members and (p.pending or p.state != ProgressState.SNAPSHOT)],
            default=s.log.last,
        ))

    @property
    def log_memory_bytes(self) -> int:
        """The approximate memory of the entries that the replica keeps."""
        return self._state.log.memory_bytes

    def trim_log_memory(self, goal: int) -> None:
        """Drops applied entries from memory, down to ``goal`` bytes of entries. The store has them."""
        self._state.log.trim(goal, self.applied)

    def is_up_to_date(self, member: ReplicaId, entries: int) -> bool:
        """On a leader: whether the member receives entries, and lacks at most this many."""
        s = self._state
        p = s.progress.get(member)
        return p is not None and p.state == ProgressState.REPLICATE and p.match + entries >= s.log.last

    def synced(self, term: Term, index: Index) -> None:
        """Everything written up to the entry (``term``, ``index``) is durable, which was the group's last
        entry written before a sync. Call this after each sync that covers entries of the group."""
        on_synced(self._state, term, index)

    def applied_to(self, index: Index) -> None:
        """The host has applied all entries up to ``index``."""
        s = self._state
        if index > s.handed or index < s.applied:
            raise InvariantViolation(f"applied {index}, with {s.applied} to {s.handed} possible")
        s.applied = index
        if s.transfer_term and index >= s.commit:
            on_applied_all(s)

    def set_membership(self, membership: Membership) -> None:
        """A new membership takes effect, because its entry was applied."""
        change_members(self._state, membership)

    @property
    def has_ready(self) -> bool:
        """Whether :meth:`ready` may return something, as far as that is known without creating it. A leader's
        appends are created there; messages make them due, not time."""
        s = self._state
        return bool(
            s.messages or s.messages_after_sync or s.acknowledge or s.log.unwritten <= s.log.last
            or _may_hand_out(s) or s.term != s.saved_term or s.vote != s.saved_vote
            or s.reads.joining or s.reads.answered or s.reads.lost
        )

    @property
    def has_work(self) -> bool:
        """Whether the last message or sync left something for :meth:`ready`. Most acknowledgements do not:
        the quorum is complete already, or still incomplete."""
        if self.has_ready:
            return True
        s = self._state
        return s.role == Role.LEADER and any(p.next <= s.log.last for p in s.peers)

    def ready(self) -> Ready | None:
        """Returns what the host must do, see :class:`Ready`, or None. Each Ready is limited, so more may
        follow at once."""
        s = self._state
        log = s.log
        if s.role == Role.LEADER:
            if s.reads.joining:
                begin_reads(s)
            last = log.last
            for p in s.peers:
                if p.next <= last:
                    send_entries(s, p)
        elif s.acknowledge:
            acknowledge(s)
        reads = s.reads
        hands_out = _may_hand_out(s)
        if not (
            s.messages or s.messages_after_sync or log.unwritten <= log.last or hands_out
            or s.term != s.saved_term or s.vote != s.saved_vote or reads.answered or reads.lost
        ):
            return None
        entries = log.take_unwritten()
        ready = Ready(
            _hard_state(s, entries), entries, s.messages, s.messages_after_sync,
            _committed(s) if hands_out else (), reads.answered, reads.lost,
        )
        # Hand over empty lists too: later messages belong to the next sync.
        s.messages, s.messages_after_sync, reads.answered, reads.lost = [], [], [], []
        return ready

    def status(self) -> ReplicaStatus:
        """A copy of the state, for people and checks."""
        s = self._state
        progress = s.progress.values()
        return ReplicaStatus(
            s.id, s.role, s.term, s.vote, s.leader, s.commit, s.applied, s.log.last,
            {p.id: p.match for p in progress},
            tuple(p.id for p in progress if p.state == ProgressState.SNAPSHOT),
        )


def _hard_state(s: State, entries: Sequence[Entry]) -> HardState | None:
    """Returns the hard state if it must be written with ``entries``: the term or vote is new, or the saved
    commit index trails too far. A new commit index without entries costs no write.

    It must not trail behind a change of membership, which takes effect when it is applied. After a restart
    the replica would count votes by a membership that is two changes old, or wait for voters that were
    destroyed because it had acknowledged a later entry.
    """
    for entry in entries:
        if entry.kind == EntryKind.MEMBERSHIP:
            s.last_change = entry.index
    allowed = 0 if s.saved_commit < s.last_change else s.config.commit_trail_max
    is_due = len(entries) > 0 and s.commit - s.saved_commit > allowed
    if s.term == s.saved_term and s.vote == s.saved_vote and not is_due:
        return None
    s.saved_term, s.saved_vote, s.saved_commit = s.term, s.vote, s.commit
    # The named tuple's constructor would cost more than the rest of this function.
    return tuple.__new__(HardState, (s.term, s.vote, s.commit))


def _may_hand_out(s: State) -> bool:
    """Whether entries are committed that the host should apply next."""
    return s.commit > s.handed and s.handed - s.applied < s.config.unapplied_max


def _committed(s: State) -> Sequence[Entry]:
    """Takes the next entries to apply."""
    entries = s.log.slice(Index(s.handed + 1), Index(s.commit + 1), s.config.committed_bytes_max)
    s.handed = entries[-1].index
    if s.uncommitted_bytes:
        for entry in entries:
            if entry.term == s.term:
                s.uncommitted_bytes -= len(entry.data) + ENTRY_BYTES
    return entries
