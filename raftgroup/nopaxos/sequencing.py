"""Passes entries from the leader through the sequencer into all logs, and fills the gaps that lost messages
leave.

A follower that misses a slot asks the leader for a copy, see ``syncing.py``. A leader that misses a slot asks
its peers. If the peers lack the slot too, the leader logs a no-op, and commits no later slot until a majority
has the no-op.
"""

from __future__ import annotations

from quorate.raftgroup.log import ENTRY_OVERHEAD_BYTES
from quorate.raftgroup.membership import members_of
from quorate.raftgroup.nopaxos.state import UNKNOWN, LeaderState, State, drop_buffered, slice_after
from quorate.raftgroup.ordering import send
from quorate.raftgroup.types import NOBODY, Entry, EntryKind, Index, Message, MessageKind

# --- The leader as a client ---------------------------------------------------------------------------


def propose(s: State, data: bytes, kind: int) -> Index | None:
    """Queues a proposal for the sequencer, the member that assigns log indexes. Returns its ticket: the
    leader's serial number for the proposal. Returns None if this replica cannot accept proposals now."""
    lead = s.leading
    if lead is None or lead.is_sealed or s.transferee != NOBODY:
        return None
    if s.uncommitted_bytes >= s.config.uncommitted_bytes_max:
        return None
    if kind == EntryKind.MEMBERSHIP:
        # The log may still hold an unapplied membership change of a previous leader.
        if s.applied < lead.first:
            return None
        lead.is_sealed = True
    ticket = Index(lead.next_ticket)
    lead.next_ticket += 1
    lead.pending[ticket] = Entry(s.term, ticket, kind, data)
    s.uncommitted_bytes += len(data) + ENTRY_OVERHEAD_BYTES
    return ticket


def may_submit(s: State, lead: LeaderState) -> bool:
    """Whether the leader has proposals to send to the sequencer (the member that assigns log indexes), and
    the limit on bytes in flight allows it."""
    return lead.next_submit < lead.next_ticket and lead.submitted_bytes < s.config.inflight_bytes_max


def submit(s: State, lead: LeaderState, bytes_max: int) -> None:
    """Sends the leader's next proposals to the sequencer, the member that assigns log indexes. Sends up to
    about ``bytes_max`` bytes. If ``bytes_max`` is 0, the message is empty. The leader sends an empty message
    to learn from the reply whether earlier proposals were lost."""
    previous, size = Index(lead.next_submit - 1), 0
    entries: list[Entry] = []
    while size < bytes_max and lead.next_submit < lead.next_ticket:
        entry = lead.pending[lead.next_submit]
        if entries and size + len(entry.data) > bytes_max:
            break
        entries.append(entry)
        size += len(entry.data) + ENTRY_OVERHEAD_BYTES
        lead.next_submit += 1
    lead.submitted_bytes += size
    m = Message(
        MessageKind.SUBMIT,
        s.id,
        lead.sequencer,
        s.term,
        index=previous,
        commit=lead.first,
        entries=entries,
        context=lead.attempt,
        reject=True,
    )
    if lead.sequencer == s.id:
        on_submit(s, m)
    else:
        send(s, m)


# --- The sequencer ------------------------------------------------------------------------------------


def on_submit(s: State, m: Message) -> None:
    """Handles a submission on the sequencer. Assigns the next log index to each submitted entry, even if
    earlier submissions were lost. Then sends the entries to all members. The leader already has the entries'
    data, so it can ask the sequencer to omit the data from the leader's message.

    The counter of assigned indexes is only in memory. If the sequencer has restarted and so lost the counter,
    it rejects the submission, and the leader then changes the view.
    """
    if s.term == s.start_view:
        send(s, Message(MessageKind.ORDERED, s.id, m.sender, s.term, reject=True))
        return
    if m.sender == s.leader != s.id:
        s.elapsed = 0  # On a busy connection, heartbeats wait behind submissions.
    if m.sender != s.id:
        # The leader submits only after it has received this replica's view report, and that report was sent
        # after a sync. So the view is durable here.
        s.term_unsynced = False
    previous = Index(s.counter or m.commit)
    s.counter = previous + len(m.entries)
    entries = (
        m.entries
        if previous == m.index
        else [
            Entry(s.term, Index(previous + 1 + offset), entry.kind, entry.data)
            for offset, entry in enumerate(m.entries)
        ]
    )
    receivers = sorted(members_of(s.membership) | {m.sender, s.id}) if entries else [m.sender]
    entries_for_leader = (
        [Entry(s.term, entry.index, entry.kind, b"") for entry in entries] if m.reject else entries
    )
    for receiver in receivers:
        ordered = Message(
            MessageKind.ORDERED,
            s.id,
            receiver,
            s.term,
            index=previous,
            entries=entries_for_leader if receiver == m.sender else entries,
            hint=Index(m.index + 1),
            context=m.context,
        )
        if receiver == s.id:
            on_ordered(s, ordered)
        else:
            send(s, ordered)


# --- All replicas -------------------------------------------------------------------------------------


def on_ordered(s: State, m: Message) -> None:
    """Handles entries that the sequencer has assigned log indexes to. Buffers them, and appends the ones that
    come next in the log. The message comes from the sequencer, or from a peer that fills a gap in the
    leader's log."""
    lead = s.leading
    if lead is None and s.buffered_bytes > 2 * s.config.append_bytes_max:  # The follower lags far behind.
        s.held.clear()
        s.buffered_bytes = 0
    for offset, entry in enumerate(m.entries):
        if entry.index > s.log.last and entry.index not in s.held:
            s.held[entry.index] = m.hint + offset, entry
            s.buffered_bytes += len(entry.data) + ENTRY_OVERHEAD_BYTES
    if lead is None:
        append_buffered(s)
        s.acknowledge = True
        return
    end = m.index + len(m.entries)
    lead.last_sequenced = max(lead.last_sequenced, end)
    if m.context == lead.attempt:
        lead.echo_slot, lead.echo_ticket = end, m.hint + len(m.entries)
    append_and_fill_gaps(s, lead)


def append_buffered(s: State) -> None:
    """Moves buffered entries from the sequencer into a follower's log. The sequencer is the member that
    assigns log indexes. Stops at the first entry that has not arrived. Also stops at an entry that is not the
    leader's next proposal, which means that an earlier proposal was lost or reordered."""
    while s.no_op_count != UNKNOWN:
        buffered = s.held.get(s.log.last + 1)
        if buffered is None or buffered[0] != s.log.last + 1 - s.no_op_count:
            return
        s.log.append(buffered[1])
        drop_buffered(s, s.log.last)


def on_gap_request(s: State, m: Message) -> None:
    """Sends the leader the entries that it lacks, if this replica's log has them."""
    entries = () if s.no_op_count == UNKNOWN else slice_after(s, m.index)
    send(
        s,
        Message(
            MessageKind.GAP_REPLY,
            s.id,
            m.sender,
            s.term,
            index=m.index,
            entries=entries,
            hint=Index(m.index + 1 - s.no_op_count if entries else 0),
        ),
    )


# --- The leader's gaps --------------------------------------------------------------------------------


def append_and_fill_gaps(s: State, lead: LeaderState) -> None:
    """Moves buffered entries from the sequencer into the leader's log. The sequencer is the member that
    assigns log indexes. If an entry is not the leader's next proposal, a no-op is logged in its place. If the
    next entry is missing, the leader asks its peers for it. Finally, lost proposals are scheduled to be
    submitted again."""
    log = s.log
    while (buffered := s.held.get(log.last + 1)) is not None:
        ticket, entry = buffered
        drop_buffered(s, entry.index)
        if ticket != entry.index - s.no_op_count:
            _log_no_op(s, lead)
            continue
        entry = Entry(s.term, entry.index, entry.kind, lead.pending.pop(ticket).data)
        log.append(entry)
        lead.stalled_ticks, lead.has_lost = 0, False
        if ticket < lead.next_submit:
            lead.submitted_bytes -= len(entry.data) + ENTRY_OVERHEAD_BYTES
        else:
            lead.next_submit = ticket + 1
    expected_ticket = log.last + 1 - s.no_op_count
    if lead.last_sequenced > log.last and lead.requested_slot != log.last + 1:
        lead.requested_slot, lead.gap_ticks = log.last + 1, 0
        for p in lead.peers:
            if p.id in s.voters:
                send(s, Message(MessageKind.GAP_REQUEST, s.id, p.id, s.term, index=log.last))
    if log.last >= lead.echo_slot and expected_ticket < lead.echo_ticket:
        lead.attempt += 1
        if not lead.has_lost:
            lead.stalled_ticks, lead.has_lost = 0, True
        lead.next_submit, lead.submitted_bytes, lead.echo_ticket = expected_ticket, 0, 0


def on_gap_reply(s: State, lead: LeaderState, m: Message) -> None:
    """Handles a peer's reply to the leader's request for missing entries. The sequencer numbered and
    distributed those entries. So if even the sequencer lacks them, probably no replica has them, and the
    leader fills the gap with no-ops."""
    if m.entries:
        on_ordered(s, m)
    elif m.sender == lead.sequencer and m.index == s.log.last:
        give_up_gap(s, lead)


def give_up_gap(s: State, lead: LeaderState) -> None:
    """On the leader: stops waiting for entries that were assigned log indexes but never arrived, and fills
    their places in the log with no-ops."""
    while s.log.last < lead.last_sequenced and s.log.last + 1 not in s.held:
        _log_no_op(s, lead)
    append_and_fill_gaps(s, lead)
    submit(s, lead, 0)


def _log_no_op(s: State, lead: LeaderState) -> None:
    """Appends a no-op to the leader's log, in place of an entry that was lost or out of order. Other members
    may have logged the original entry at this index. A member's later entries count towards a commit only
    after it has replaced that entry with the no-op."""
    s.log.append(Entry(s.term, Index(s.log.last + 1), EntryKind.NO_OP, b""))
    s.no_op_count += 1
    s.uncommitted_bytes += ENTRY_OVERHEAD_BYTES
    lead.firm = s.log.last
    for p in lead.peers:
        p.logged = Index(0)
        p.wants_copy = p.is_up
