"""Keeps the followers in sync with the leader. Followers report what they have logged. The leader sends the
entries that they lack, commits, and sends the commit index with its heartbeats. If clients are waiting at a
follower, that follower gets the commit index at once.

The leader sends entries in COPY messages. It uses them for three things: a new view's log, a no-op, and
entries that a follower has missed.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from quorate.raftgroup.nopaxos.sequencing import append_and_fill_gaps, append_buffered
from quorate.raftgroup.nopaxos.state import (
    UNKNOWN,
    LeaderState,
    Member,
    State,
    follow_sender,
    merge_entries,
    slice_after,
    ticks_to_send,
)
from quorate.raftgroup.ordering import record_catch_up_index, send
from quorate.raftgroup.quorum import joint_index
from quorate.raftgroup.read_rounds import ROUNDS_MAX
from quorate.raftgroup.types import NOBODY, Index, Message, MessageKind, lost_entries_error

_DOUBLINGS_MAX: Final = 3

# --- Followers ----------------------------------------------------------------------------------------


def acknowledge(s: State) -> None:
    """Queues a message that tells the leader where this follower's log ends, and whether entries are missing.
    The message is sent after the next sync to disk."""
    s.acknowledge = False
    if s.leader != NOBODY:
        has_gap = bool(s.held) or s.leader_last > (s.matched if s.no_op_count == UNKNOWN else s.log.last)
        s.messages_after_sync.append(
            Message(
                MessageKind.LOGGED,
                s.id,
                s.leader,
                s.term,
                index=s.log.last,
                commit=s.matched,
                reject=has_gap,
                hint=Index(int(s.is_awaited)),
                context=s.no_op_count + 1,
            )
        )


def accept_match(s: State, match: Index, commit: Index) -> None:
    """Records the leader's claim that this log equals the leader's log up to the index ``match``. Advances
    the commit index to ``commit``, but not beyond the matching part."""
    if match > s.log.last:
        raise lost_entries_error(s.id, s.log.last, match)
    s.matched = max(s.matched, match)
    s.commit = max(s.commit, min(commit, s.matched))


def on_copy(s: State, m: Message) -> None:
    """On a follower: merges entries that the leader has sent from its own log (a COPY message), to fill a gap
    or to replace entries that differ."""
    follow_sender(s, m)
    accept_match(s, m.index, m.commit)
    merge_entries(s, m.entries, m.commit)
    if s.log.last == m.entries[-1].index:
        s.no_op_count = m.context - 1
        append_buffered(s)
    s.leader_last = max(s.leader_last, m.hint)
    record_catch_up_index(s, m.hint)
    s.acknowledge = True


def on_heartbeat(s: State, m: Message) -> None:
    """Handles a heartbeat on a follower. Advances the commit index. If the heartbeat shows that the leader
    does not know this log to be up to date, schedules a report of where the log ends."""
    follow_sender(s, m)
    accept_match(s, m.hint, m.commit)
    s.leader_last = max(s.leader_last, m.index)
    record_catch_up_index(s, m.index)
    s.acknowledge = s.acknowledge or m.hint < m.index
    if not m.reject:
        send(s, Message(MessageKind.HEARTBEAT_REPLY, s.id, m.sender, s.term, context=m.context))


# --- The leader ---------------------------------------------------------------------------------------


def on_logged(s: State, lead: LeaderState, p: Member, m: Message) -> None:
    """Handles a member's report of how far its log is durable. A member gets most entries directly from the
    sequencer, which assigns log indexes. The leader may have replaced some of those entries with no-ops. So
    the reported entries count towards a commit only if the member also has all of the leader's no-ops."""
    p.active = p.is_up = True
    p.match, p.is_awaited = max(p.match, m.commit), m.hint == 1
    if m.context == s.no_op_count + 1:
        p.logged = max(p.logged, m.index)
        if p.id == lead.sequencer and m.index > lead.last_sequenced:
            # The sequencer sent an ORDERED message for these log indexes before it sent this report. That
            # message has not arrived, so it was lost.
            lead.last_sequenced = m.index
            append_and_fill_gaps(s, lead)
    p.wants_copy = m.reject or p.match < lead.firm
    resume_replication(s, p)


def resume_replication(s: State, p: Member) -> None:
    """Stops waiting for a snapshot for the member, if the leader's log still has all entries that the member
    lacks."""
    if p.needs_snapshot and p.match + 1 >= s.log.first():
        p.needs_snapshot, p.snapshot = False, Index(0)


def advance_commit(s: State, lead: LeaderState) -> None:
    """Advances the commit index to the last entry that is durable on a majority, provided that this includes
    the current view's first entry. Also completes a leadership transfer, once the successor has the whole log
    and the whole log is committed."""
    last = s.log.last
    for p in lead.peers:
        p.match = max(p.match, min(p.logged, last))
    members, index = lead.members, _compute_quorum_value(s, lead, lambda p: p.match)
    if index > s.commit and index >= lead.first:
        s.commit = Index(index)
    if s.transferee != NOBODY and not lead.pending and members[s.transferee].match == last == s.commit:
        hand_over(s, members[s.transferee])


def hand_over(s: State, p: Member) -> None:
    """Hands the leadership over to the voter ``p``, by asking it to begin a view change."""
    send(s, Message(MessageKind.TIMEOUT_NOW, s.id, p.id, s.term, hint=p.match, commit=s.commit))


def may_copy(s: State, p: Member) -> bool:
    """Whether the leader should now send the member ``p`` entries from its own log, in a COPY message. The
    member must lack entries, must have asked for them, and must not need a snapshot. No earlier COPY message
    may be in flight."""
    is_link_free = not p.copy_ticks or p.match >= p.last_copied
    return p.wants_copy and is_link_free and p.match < s.log.last and not p.needs_snapshot


def send_copy(s: State, lead: LeaderState, p: Member) -> None:
    """Sends the member ``p`` the next entries that it lacks from the leader's log. If compaction has removed
    them, marks the member as needing a snapshot instead."""
    entries = slice_after(s, p.match)
    if not entries:
        p.needs_snapshot = True
        return
    # A large COPY message may still be in transit on a slow link, so each retry doubles the timeout.
    p.copy_timeouts = min(p.copy_timeouts + 1, _DOUBLINGS_MAX) if p.match < p.last_copied else 0
    p.wants_copy, p.last_copied = False, entries[-1].index
    p.copy_ticks = 1 + ((ticks_to_send(entries) - 1) << p.copy_timeouts)
    send(
        s,
        Message(
            MessageKind.COPY,
            s.id,
            p.id,
            s.term,
            index=p.match,
            commit=s.commit,
            entries=entries,
            hint=s.log.last,
            context=s.no_op_count + 1 if p.last_copied >= lead.firm else 0,
        ),
    )


def send_heartbeats(s: State, lead: LeaderState) -> None:
    """Sends every member a heartbeat. A member that has replied since the last quorum check normally need not
    reply again. It must reply if reads are waiting, or if proposals are slow to reach the log. Slow proposals
    suggest a saturated link. On such a link, a reply that is requested after one quorum check may arrive too
    late for the next check."""
    context = s.reads.newest()
    is_prompt = not context and lead.stalled_ticks <= s.config.heartbeat_ticks
    for p in lead.peers:
        _send_heartbeat(s, p, s.log.last, context, needs_no_reply=p.active and p.is_up and is_prompt)


def needs_commit_update(s: State, p: Member) -> bool:
    """Returns whether the leader should send the member ``p`` the commit index now. That is the case if
    clients are waiting at the member, and the member stores entries that it does not yet know to be
    committed."""
    return p.is_awaited and p.sent_commit < s.commit and p.sent_commit < p.match


def send_commit_update(s: State, p: Member) -> None:
    """Sends a member the commit index in a heartbeat. The heartbeat does not announce the leader's newest
    entries, because the member would then request a copy of entries that the sequencer is about to
    deliver."""
    _send_heartbeat(s, p, max(p.match, s.commit), 0, needs_no_reply=True)


def _send_heartbeat(s: State, p: Member, last: Index, context: int, *, needs_no_reply: bool) -> None:
    p.sent_commit = min(p.match, s.commit)
    send(
        s,
        Message(
            MessageKind.HEARTBEAT,
            s.id,
            p.id,
            s.term,
            index=last,
            commit=p.sent_commit,
            reject=needs_no_reply,
            hint=p.match,
            context=context,
            clock=s.clock,
        ),
    )


def on_heartbeat_reply(s: State, lead: LeaderState, p: Member, m: Message) -> None:
    """Handles a heartbeat's reply: marks the member as active, and confirms ReadIndex rounds."""
    p.active = True
    p.is_up = p.is_up or p.match >= lead.first
    if m.context > p.context:
        p.context = m.context
        _confirm_reads(s, lead)


def begin_reads(s: State, lead: LeaderState) -> None:
    """Begins a ReadIndex round for the waiting reads: sends heartbeats, whose replies confirm that this
    replica still leads. Does nothing until the first entry of the current view is committed."""
    if s.commit >= lead.first and len(s.reads.rounds) < ROUNDS_MAX:
        lead.own.context = s.reads.begin(s.commit)
        send_heartbeats(s, lead)
        _confirm_reads(s, lead)


def _confirm_reads(s: State, lead: LeaderState) -> None:
    s.reads.confirm(_compute_quorum_value(s, lead, lambda p: p.context))


def _compute_quorum_value(s: State, lead: LeaderState, get_value: Callable[[Member], int]) -> int:
    """Returns the highest value that a majority of the voters has reached. ``get_value`` returns one member's
    value, such as its last matching log index."""
    members, membership = lead.members, s.membership
    return joint_index(
        [get_value(members[voter]) for voter in membership.incoming],
        [get_value(members[voter]) for voter in membership.outgoing],
    )
