"""One member of a NOPaxos group: the interface that its driver calls."""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Final

from quorate.raftgroup.nopaxos import sequencing, syncing, views
from quorate.raftgroup.nopaxos.state import (
    LeaderState,
    Member,
    State,
    become_follower,
    enter_view,
    follow_sender,
)
from quorate.raftgroup.ordering import (
    CATCH_UP_UNKNOWN,
    QUICK_PREVOTES,
    Ordering,
    has_output,
    has_timed_out,
    take_output,
)
from quorate.raftgroup.quorum import Vote, joint_vote
from quorate.raftgroup.types import (
    NOBODY,
    Config,
    EntryKind,
    HardState,
    Index,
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

LOSING_TIMEOUTS: Final = 2
"""If a sequencer loses all submissions for this many election timeouts, the leader replaces it. A likely
cause is that the sequencer's disk is full."""
STALLED_TIMEOUTS: Final = 20
"""If a sequencer answers heartbeats but no submissions for this many election timeouts, the leader replaces
it. The limit is generous for two reasons: submissions may be queued behind other groups' entries, and a new
view would resend all submissions."""
SUBMITTED_BYTES_PER_TICK: Final = 4 << 10
"""Extends the timeout for a stalled sequencer. The number of bytes in flight to the sequencer is divided by
this value, and the result is added to the timeout as ticks."""
_HANDLERS: Final[dict[int, Callable[[State, Message], None]]] = {
    MessageKind.SUBMIT: sequencing.on_submit,
    MessageKind.ORDERED: sequencing.on_ordered,
    MessageKind.GAP_REQUEST: sequencing.on_gap_request,
    MessageKind.COPY: syncing.on_copy,
    MessageKind.HEARTBEAT: syncing.on_heartbeat,
    MessageKind.SNAPSHOT: follow_sender,
    MessageKind.TIMEOUT_NOW: views.on_timeout_now,
    MessageKind.VIEW_REQUEST: views.on_view_request,
    MessageKind.VIEW_REPORT: views.on_view_report,
    MessageKind.FETCH: views.on_fetch,
    MessageKind.FETCHED: views.on_fetched,
}
_LEADER_MESSAGE_KINDS: Final = (MessageKind.HEARTBEAT, MessageKind.SUBMIT, MessageKind.VIEW_REQUEST)
"""The kinds of messages that only leaders and candidates send. If such a message comes from an old view, the
receiver replies with its current view."""


class NoPaxosReplica(Ordering):
    """One member of a NOPaxos group. :class:`Ordering` says what each method does."""

    __slots__ = ("_state",)

    def __init__(
        self,
        replica_id: ReplicaId,
        membership: Membership,
        hard_state: HardState,
        log: LogReader,
        applied: Index,
        config: Config,
        random: Random,
        *,
        unsynced: bool = False,
    ) -> None:
        """Takes the same arguments as a Raft replica. The replica starts as a follower. In the view stored in
        ``hard_state``, it never acts as the leader or as the sequencer, the member that assigns log indexes.
        The reason is that a restart loses the state of both roles."""
        self._state: Final = State(
            replica_id, membership, hard_state, log, applied, config=config, random=random, unsynced=unsynced
        )
        super().__init__(self._state)

    @property
    def is_stable(self) -> bool:
        lead = self._state.leading
        # A leader needs ticks to notice that its last submissions were lost.
        return super().is_stable if lead is None else not lead.pending

    def status(self) -> ReplicaStatus:
        s = self._state
        members = [] if s.leading is None else list(s.leading.members.values())
        return ReplicaStatus(
            s.id,
            s.role,
            s.term,
            s.vote,
            s.leader,
            commit=s.commit,
            applied=s.applied,
            last=s.log.last,
            match={p.id: p.match for p in members},
            snapshot_needed=tuple(p.id for p in members if p.needs_snapshot),
            sequencer=self.sequencer,
        )

    def tick(self, tick_number: int | None = None) -> None:
        s = self._state
        s.ticks = s.ticks + 1 if tick_number is None else tick_number + 1
        s.elapsed += 1
        is_heartbeat_due = s.ticks % s.config.heartbeat_ticks == 0
        if s.leading is not None:
            _tick_leader(s, s.leading, is_heartbeat_due)
        elif has_timed_out(s) and s.id in s.voters:
            views.suspect_leader(s)
        elif s.role == Role.CANDIDATE and has_timed_out(s):
            become_follower(s)
        elif s.role == Role.CANDIDATE and is_heartbeat_due:
            views.request_reports(s)

    def step(self, message: Message) -> None:
        s, kind = self._state, message.kind
        if kind == MessageKind.SUSPECT and message.reject:  # The sender resigns.
            self.on_unreachable(message.sender)
            if message.sender == s.trusted:
                self.on_leader_down()
        elif kind == MessageKind.SUSPECT:
            views.on_suspect(s, message)
        elif kind == MessageKind.SUSPECT_REPLY:
            views.on_suspect_reply(s, message)
        elif message.term < s.term:
            if kind in _LEADER_MESSAGE_KINDS:
                s.messages_after_sync.append(Message(MessageKind.LOGGED, s.id, message.sender, s.term))
        else:
            if message.term > s.term:
                enter_view(s, message.term)
            if s.leading is not None:
                _step_leader(s, s.leading, message)
            elif kind in _HANDLERS:
                _HANDLERS[kind](s, message)

    def propose(self, data: bytes, kind: int = EntryKind.NORMAL) -> Index | None:
        return sequencing.propose(self._state, data, kind)

    @property
    def has_ready(self) -> bool:
        s, lead = self._state, self._state.leading
        if has_output(s) or s.acknowledge or s.reads.joining:
            return True
        return lead is not None and (
            sequencing.may_submit(s, lead)
            or any(syncing.may_copy(s, p) or syncing.needs_commit_update(s, p) for p in lead.peers)
        )

    def ready(self) -> Ready | None:
        s, lead = self._state, self._state.leading
        if lead is not None:
            if s.reads.joining:
                syncing.begin_reads(s, lead)
            for p in lead.peers:
                if syncing.may_copy(s, p):
                    syncing.send_copy(s, lead, p)
                if syncing.needs_commit_update(s, p):
                    syncing.send_commit_update(s, p)
            while sequencing.may_submit(s, lead):
                sequencing.submit(s, lead, s.config.append_bytes_max)
        elif s.acknowledge:
            syncing.acknowledge(s)
        if not has_output(s):
            return None
        entries = s.log.take_unwritten()
        trail_max = s.config.commit_trail_max
        for entry in entries:
            if entry.kind == EntryKind.EMPTY:
                # Save the commit index with a view's first entry, so that the replica knows that view's
                # members after a crash.
                trail_max = 0
        if entries:
            s.writes.append((entries[-1].term, entries[-1].index))
        return take_output(s, entries, trail_max)

    def on_synced(self, term: Term, index: Index) -> None:
        s = self._state
        if term == s.term:
            s.term_unsynced = False  # The view was written before its entries.
        if not s.writes or s.writes[0] != (term, index):
            return  # This sync covers the snapshot from which the replica started.
        s.writes.popleft()
        s.rewrites_pending = max(0, s.rewrites_pending - 1)
        s.log.keeps_tail = s.rewrites_pending > 0
        if s.leading is not None:
            s.leading.own.match = index
            syncing.advance_commit(s, s.leading)
        else:
            views.continue_view_change(s)

    def campaign(self, *, force: bool = False, repeats: bool = True) -> None:
        s = self._state
        if s.id in s.voters and s.role not in (Role.LEADER, Role.CANDIDATE):
            s.quick_suspects = QUICK_PREVOTES if repeats else 0
            if force:
                views.change_view(s)
            else:
                views.suspect_leader(s)

    def on_leader_down(self) -> None:
        s = self._state
        if s.role == Role.FOLLOWER and s.trusted != NOBODY:
            become_follower(s)
            s.quick_suspects, s.timeout = QUICK_PREVOTES, s.random.randrange(1, 4)

    def resign(self) -> None:
        """Becomes a follower without a leader, and notifies all voters. A follower also sends this notice,
        because it may be the sequencer, the member that assigns log indexes. The leader must then choose
        another sequencer."""
        s = self._state
        become_follower(s)
        s.catch_up_index = CATCH_UP_UNKNOWN
        for voter in sorted(s.voters - {s.id}):
            s.messages.append(Message(MessageKind.SUSPECT, s.id, voter, Term(0), reject=True))

    def on_unreachable(self, replica: ReplicaId) -> None:
        s, p = self._state, self._get_member(replica)
        if s.leading is not None and replica == s.leading.sequencer:
            views.change_view(s, replica)
        elif p is not None:
            p.is_up = p.wants_copy = False

    def transfer(self, to: ReplicaId) -> None:
        s = self._state
        if s.leading is not None and to != s.id and to in s.voters and to != s.transferee:
            s.transferee, s.transfer_elapsed = to, 0
            syncing.advance_commit(s, s.leading)

    def broadcast_commit(self) -> None:
        s = self._state
        if s.leading is not None:
            syncing.send_heartbeats(s, s.leading)

    def _acknowledge_again(self) -> None:
        self._state.acknowledge = True

    def is_up_to_date(self, member: ReplicaId, lag_max: int) -> bool:
        p = self._get_member(member)
        return p is not None and p.is_up and not p.needs_snapshot and p.match + lag_max >= self.last_index

    def set_membership(self, membership: Membership) -> None:
        """Switches to a new membership, which ends the current view. A leader that is no longer a voter asks
        the most up-to-date voter to begin the next view."""
        s, lead = self._state, self._state.leading
        s.membership = membership
        s.voters = frozenset(membership.incoming + membership.outgoing)
        if s.id in s.voters:
            if lead is not None:
                views.change_view(s)
            return
        if lead is not None:
            best_successor = max([(p.match, p.id) for p in lead.peers if p.id in s.voters], default=None)
            if best_successor is not None:
                syncing.hand_over(s, lead.members[best_successor[1]])
        if s.role != Role.FOLLOWER:
            become_follower(s)

    def spread_membership(self) -> bool:
        s = self._state
        return s.leading is not None and s.applied >= s.leading.first

    @property
    def needing_snapshot(self) -> tuple[ReplicaId, ...]:
        lead = self._state.leading
        return () if lead is None else tuple(p.id for p in lead.peers if p.needs_snapshot and not p.snapshot)

    def on_snapshot_started(self, member: ReplicaId, index: Index) -> None:
        p = self._get_member(member)
        if p is not None and p.needs_snapshot:
            p.snapshot = index

    def awaits_snapshot(self, member: ReplicaId) -> bool:
        p = self._get_member(member)
        return p is not None and p.snapshot > 0

    def on_snapshot_installed(self, member: ReplicaId, index: Index) -> None:
        p = self._get_member(member)
        if p is not None and p.needs_snapshot:
            p.snapshot, p.match = Index(0), max(p.match, index)
            syncing.resume_replication(self._state, p)

    def compaction_limit_for(self, members: Collection[ReplicaId]) -> Index:
        lead = self._state.leading
        peers = [] if lead is None else [p for p in lead.peers if p.id in members]
        needed = [p.snapshot or p.match for p in peers if p.snapshot or not p.needs_snapshot]
        return min(needed, default=self.last_index)

    @property
    def sequencer(self) -> ReplicaId:
        lead = self._state.leading
        return NOBODY if lead is None else lead.sequencer

    def avoid_sequencers(self, members: frozenset[ReplicaId]) -> None:
        self._state.avoided_sequencers = members

    def replace_sequencer(self) -> None:
        s = self._state
        if s.leading is not None:
            views.change_view(s, s.leading.sequencer)

    def give_up_sequencing(self) -> None:
        s = self._state
        if s.leader not in (NOBODY, s.id):
            s.messages.append(Message(MessageKind.SUSPECT, s.id, s.leader, Term(0), reject=True))

    def _get_member(self, replica: ReplicaId) -> Member | None:
        lead = self._state.leading
        return None if lead is None else lead.members.get(replica)


def _step_leader(s: State, lead: LeaderState, m: Message) -> None:
    p = lead.members.get(m.sender)
    if p is None:
        return
    if m.kind == MessageKind.HEARTBEAT_REPLY:
        syncing.on_heartbeat_reply(s, lead, p, m)
        return
    if m.kind == MessageKind.ORDERED:
        if m.reject:
            views.change_view(s)
            return
        p.active = True
        sequencing.on_ordered(s, m)
    elif m.kind == MessageKind.LOGGED:
        syncing.on_logged(s, lead, p, m)
    elif m.kind == MessageKind.GAP_REPLY:
        sequencing.on_gap_reply(s, lead, m)
    syncing.advance_commit(s, lead)


def _tick_leader(s: State, lead: LeaderState, is_heartbeat_due: bool) -> None:
    """Advances a leader by one tick. Checks that a quorum is alive, and that the sequencer (the member that
    assigns log indexes) is alive. Sends heartbeats if ``is_heartbeat_due`` is true. Also times out leadership
    transfers, and requests for missing log entries."""
    config = s.config
    lead.stalled_ticks = lead.stalled_ticks + 1 if lead.pending else 0
    timeouts = LOSING_TIMEOUTS if lead.has_lost else STALLED_TIMEOUTS
    late_ticks = lead.stalled_ticks - timeouts * config.election_ticks
    has_failed = late_ticks > 0 and (
        lead.has_lost or late_ticks > lead.submitted_bytes // SUBMITTED_BYTES_PER_TICK
    )
    # Allow extra time at the start of a view. Until a member has stored an entry of this view, even its
    # heartbeat replies wait for a disk sync.
    is_new = s.commit < lead.first or lead.members[lead.sequencer].match < lead.first
    if s.elapsed >= config.election_ticks + (s.sync_ticks if is_new else 0):
        s.elapsed = 0
        if joint_vote(s.membership, {p.id: p.active for p in lead.members.values()}) != Vote.WON:
            become_follower(s)
            return
        has_failed = has_failed or not lead.members[lead.sequencer].active
        for p in lead.peers:
            p.active = False
    if has_failed:
        views.change_view(s, lead.sequencer)
        return
    s.transfer_elapsed += 1
    if s.transfer_elapsed >= config.election_ticks and s.id in s.voters:
        s.transferee = NOBODY
    for p in lead.peers:
        p.copy_ticks = max(0, p.copy_ticks - 1)
    lead.gap_ticks += 1
    if lead.last_sequenced > s.log.last and lead.gap_ticks > config.heartbeat_ticks:
        sequencing.give_up_gap(s, lead)
    elif lead.pending:
        sequencing.submit(s, lead, 0)
    if is_heartbeat_due:
        syncing.send_heartbeats(s, lead)
