"""Elections with PreVote and CheckQuorum (thesis, sections 3.4, 4.2.3, 6.2 and 9.6).

A voter's refusal shows that the votes are split or that the candidate's log is behind, so the candidate asks
for pre-votes again soon. If the candidate's process restarts, it ignores the votes that it requested before
the restart.
"""

from __future__ import annotations

from typing import Final

from quorate.raftgroup.leading import become_leader, check_quorum, send_heartbeats
from quorate.raftgroup.ordering import (
    CATCH_UP_UNKNOWN,
    QUICK_PREVOTES,
    QUICK_TICKS,
    TIMEOUT_DOUBLINGS_MAX,
    has_recent_leader,
    has_timed_out,
    random_timeout,
)
from quorate.raftgroup.quiescence import may_follower_quiesce, on_member_woke
from quorate.raftgroup.quorum import Vote, joint_vote
from quorate.raftgroup.state import State, become_follower, enter_term
from quorate.raftgroup.types import NOBODY, Message, MessageKind, Role, Term

RETRY_TICKS: Final = (2, 7)
"""The range of ticks after which a candidate tries again when a voter has refused it."""


def tick_leader(s: State, tick_number: int | None) -> None:
    """Advances a leader by one tick: sends heartbeats, checks that a quorum is alive, and aborts a leadership
    transfer that takes too long.

    Members reply to the first heartbeat after each quorum check. All groups of a node get the same
    ``tick_number``, so the replies for all groups arrive during the same tick. A quorum check may be delayed
    by one tick, so that a new leader's checks soon coincide with those of the other groups.
    """
    config = s.config
    is_check_tick = True
    if tick_number is not None:
        s.heartbeat_elapsed = tick_number % config.heartbeat_ticks
        is_check_tick = (tick_number + 1 - config.heartbeat_ticks) % config.election_ticks == 0
    if s.transferee != NOBODY:
        s.transfer_elapsed += 1
        if s.transfer_elapsed >= config.election_ticks:
            s.transferee = NOBODY
            if s.id not in s.voters:
                become_follower(s, s.term, NOBODY)
                return
    s.elapsed += 1
    # Allow extra time at the start of a term. Until a member has stored an entry of this term, even its
    # heartbeat replies wait for a disk sync.
    timeout = config.election_ticks + (s.sync_ticks if s.commit < s.term_first_index else 0)
    if s.elapsed > timeout or (is_check_tick and s.elapsed == timeout):
        s.elapsed = 0
        if not check_quorum(s):
            become_follower(s, s.term, NOBODY)
            return
    s.heartbeat_elapsed += 1
    if s.heartbeat_elapsed >= config.heartbeat_ticks:
        s.heartbeat_elapsed = 0
        send_heartbeats(s)


def tick_follower(s: State) -> None:
    """Advances a non-leader's election timer by one tick, and starts a campaign if the timer expires."""
    if may_follower_quiesce(s):
        return
    s.elapsed += 1
    if has_timed_out(s, is_ahead=s.is_ahead) and may_campaign(s):
        ask_prevotes(s)


def may_campaign(s: State) -> bool:
    """Whether this replica may stand for election. It must be a voter, and must have applied all entries that
    it knows to be committed. An unapplied entry might change the membership, and so change which votes are
    needed."""
    return s.role != Role.LEADER and s.id in s.voters and s.applied >= s.commit


def ask_prevotes(s: State) -> None:
    """Asks the voters whether they would vote for this replica. Changes neither term nor vote.

    The replica also forgets its leader. Otherwise two pre-candidates would refuse each other's pre-votes for
    ever, because each would believe that the leader is still alive.
    """
    s.role = Role.PRE_CANDIDATE
    s.leader = NOBODY
    s.is_ahead = False
    s.elapsed = 0
    if s.quick_prevotes:
        s.quick_prevotes -= 1
        s.timeout = s.random.randrange(*QUICK_TICKS)
    else:
        s.timeout = random_timeout(s)
    s.prevotes = {s.id: True}
    if joint_vote(s.membership, s.prevotes) == Vote.WON:
        start_election(s)
        return
    term = Term(s.term + 1)
    for voter in sorted(s.voters):
        if voter != s.id:
            s.messages.append(
                Message(
                    MessageKind.PRE_VOTE,
                    s.id,
                    voter,
                    term,
                    index=s.log.last,
                    log_term=s.log.last_term,
                    commit=s.commit,
                )
            )


def forget_leader(s: State) -> None:
    """Makes a follower campaign within a few ticks, since its leader is gone."""
    if s.role == Role.FOLLOWER and s.leader != NOBODY:
        s.leader = NOBODY
        s.quick_prevotes = QUICK_PREVOTES
        s.timeout = s.elapsed + s.random.randrange(1, 4)


def resign(s: State) -> None:
    """Steps down, and notifies the voters that may still follow this replica. A quiesced follower has no
    election timer, so without the notice it would never learn that its leader is gone.

    The notice is a pre-vote with ``reject`` set.
    """
    if s.leader in (s.id, NOBODY):
        for voter in sorted(s.voters - {s.id}):
            s.messages.append(Message(MessageKind.PRE_VOTE, s.id, voter, Term(s.term + 1), reject=True))
    become_follower(s, s.term, NOBODY)
    s.transfer_term, s.catch_up_index = Term(0), CATCH_UP_UNKNOWN


def start_election(s: State, *, transfer: bool = False) -> None:
    """Starts an election in a new term. The vote requests are sent once the term, the vote and the log are
    durable. ``transfer`` says that the leader asked for this election, so voters take part even if they have
    just heard from that leader."""
    enter_term(s, Term(s.term + 1))
    s.role = Role.CANDIDATE
    s.leader = NOBODY
    s.vote = s.id
    s.candidacy = s.term
    s.votes = {s.id: True}
    s.elapsed = 0
    # Double the timeout after each failed election. Otherwise no election could succeed if a disk sync takes
    # longer than the timeout.
    s.timeout = random_timeout(s) << min(s.failures, TIMEOUT_DOUBLINGS_MAX)
    s.failures += 1
    if joint_vote(s.membership, s.votes) == Vote.WON:
        become_leader(s)
        return
    for voter in sorted(s.voters):
        if voter != s.id:
            s.messages_after_sync.append(
                Message(
                    MessageKind.VOTE,
                    s.id,
                    voter,
                    s.term,
                    index=s.log.last,
                    log_term=s.log.last_term,
                    commit=s.commit,
                    context=int(transfer),
                )
            )


def on_pre_vote(s: State, m: Message) -> None:
    """Answers a pre-vote request. If the reply grants the pre-vote, it carries the requested term. If it
    refuses, it carries this replica's own term."""
    can_vote = m.term > s.term or s.vote == m.sender or (s.vote == NOBODY and s.leader == NOBODY)
    granted = can_vote and _check_log_up_to_date(s, m)
    if not granted and s.id not in s.voters:
        _refuse_as_non_voter(s, m)
        return
    s.messages.append(
        Message(MessageKind.PRE_VOTE_REPLY, s.id, m.sender, m.term if granted else s.term, reject=not granted)
    )


def _refuse_as_non_voter(s: State, m: Message) -> None:
    """Refuses the pre-vote request ``m`` on a replica that is no longer a voter. The reply includes the index
    and term of a committed entry.

    This replica will never campaign itself, so it must not block the candidate. The entry lets the candidate
    advance its commit index, and so learn of the new membership. Under that membership, the candidate does
    not need this replica's vote.
    """
    index = min(s.commit, m.index)
    s.messages.append(
        Message(
            MessageKind.PRE_VOTE_REPLY,
            s.id,
            m.sender,
            Term(max(s.term, m.term - 1)),
            reject=True,
            commit=index,
            log_term=s.log.term(index) or Term(0),
        )
    )


def on_vote(s: State, m: Message) -> None:
    """Handles a vote request. A replica votes once per term, for a candidate whose log is at least as
    complete as its own. A learner also votes when asked, because the candidate may learn of the learner's
    promotion before the learner does."""
    granted = (s.vote == m.sender or (s.vote == NOBODY and s.leader == NOBODY)) and _check_log_up_to_date(
        s, m
    )
    if granted:
        if s.role == Role.PRE_CANDIDATE:
            become_follower(s, s.term, NOBODY)
        s.vote = m.sender
        s.elapsed = 0
    # Reply only after the sync. A voter that crashed before the sync could vote a second time in this term.
    s.messages_after_sync.append(Message(MessageKind.VOTE_REPLY, s.id, m.sender, s.term, reject=not granted))


def _check_log_up_to_date(s: State, m: Message) -> bool:
    """Returns whether the candidate's log is at least as complete as this replica's log (thesis, section
    3.6.1). If not, also sets ``is_ahead``."""
    if (m.log_term, m.index) >= (s.log.last_term, s.log.last):
        return True
    s.is_ahead = True
    return False


def on_pre_vote_reply(s: State, m: Message) -> None:
    """Starts an election once a quorum would vote for this replica."""
    # A voter that was removed includes a committed entry in its refusal (see ``_refuse_as_non_voter``). If
    # the term matches, this log has the same entry, so it is committed.
    if m.commit > s.commit and s.log.term(m.commit) == m.log_term:
        s.commit = m.commit
    if s.role != Role.PRE_CANDIDATE or not (m.reject or m.term == s.term + 1):
        return
    s.prevotes[m.sender] = not m.reject
    result = joint_vote(s.membership, s.prevotes)
    if result == Vote.WON:
        if may_campaign(s):
            start_election(s)
    elif result == Vote.LOST and not s.quick_prevotes:
        become_follower(s, s.term, NOBODY)


def on_vote_reply(s: State, m: Message) -> None:
    """Becomes leader once a quorum has voted for this replica. Late votes count until the candidate leaves
    the term."""
    if s.candidacy != s.term:
        return
    if not m.reject:
        # The vote request was sent after a sync, so a granted vote proves that the term is durable. A refusal
        # proves nothing, because it may answer a request of an earlier term.
        s.term_unsynced = False
    s.votes[m.sender] = not m.reject
    result = joint_vote(s.membership, s.votes)
    if result == Vote.WON:
        become_leader(s)
    elif result == Vote.LOST:
        become_follower(s, s.term, NOBODY)
        s.timeout = s.random.randrange(*RETRY_TICKS)
    elif m.reject and s.role == Role.CANDIDATE:
        # The vote is split: do not wait for the voters that are silent.
        s.timeout = min(s.timeout, s.elapsed + s.random.randrange(*RETRY_TICKS))


def on_timeout_now(s: State, m: Message) -> None:
    """Starts an election at once, because the leader is transferring its leadership to this replica. Voters
    grant their votes even if they have recently heard from the leader.

    If this replica has unapplied committed entries, the election starts once they are applied. The leader
    accepts no proposals meanwhile.
    """
    if may_campaign(s):
        start_election(s, transfer=True)
    else:
        s.transfer_term = s.term


def on_applied_all(s: State) -> None:
    """Starts the election that a leadership transfer asked for, now that all committed entries are
    applied."""
    transfer_term, s.transfer_term = s.transfer_term, Term(0)
    if transfer_term == s.term and may_campaign(s):
        start_election(s, transfer=True)


def accept_term(s: State, m: Message) -> bool:
    """Applies Raft's rules for a message whose term differs from this replica's. Returns whether the caller
    should process the message. A message of an older term is rejected. A newer term makes this replica a
    follower in that term, with two exceptions: pre-votes, and vote requests that arrive while the leader is
    alive."""
    kind = m.kind
    if kind == MessageKind.PRE_VOTE and m.reject:  # The sender is resigning; see ``resign``.
        if m.sender == s.leader and m.term > s.term:
            forget_leader(s)
        return False
    if m.term < s.term:
        _reply_to_stale_term(s, m)
        return False
    if kind in (MessageKind.PRE_VOTE, MessageKind.VOTE) and has_recent_leader(s) and not m.context:
        if m.sender != s.leader:
            on_member_woke(s, m.sender)
            return False
        s.leader = NOBODY  # A leader that asks for votes has stepped down.
    if kind == MessageKind.PRE_VOTE or (kind == MessageKind.PRE_VOTE_REPLY and not m.reject):
        return True
    become_follower(s, m.term, NOBODY)
    return True


def _reply_to_stale_term(s: State, m: Message) -> None:
    """Tells a leader or candidate of an older term about the current term. Without this reply, a partitioned
    replica that has reached a higher term could never rejoin, because PreVote keeps it from spreading that
    term to the others."""
    if m.kind in (MessageKind.APPEND, MessageKind.HEARTBEAT, MessageKind.SNAPSHOT):
        s.messages_after_sync.append(
            Message(MessageKind.APPEND_REPLY, s.id, m.sender, s.term, index=m.index, reject=True)
        )
    elif m.kind in (MessageKind.PRE_VOTE, MessageKind.VOTE):
        kind = MessageKind.PRE_VOTE_REPLY if m.kind == MessageKind.PRE_VOTE else MessageKind.VOTE_REPLY
        s.messages_after_sync.append(Message(kind, s.id, m.sender, s.term, reject=True))
