"""View changes, which replace the leader, the sequencer or the members.

View *v* belongs to voter *v* mod *n*. A voter that suspects the leader asks the others whether they agree. If
a majority does, the voter becomes the candidate for the next view that belongs to it. The other voters stop
logging, and report their logs. The candidate merges the logs of the newest view into its own log. It first
takes the log with the highest ``Report.firm``, so that the previous leader's no-ops override the entries that
they replaced. It then adds the remaining entries of the longest log. It begins the view with an empty entry,
and chooses the sequencer.
"""

from __future__ import annotations

from typing import Final

from quorate.raftgroup.log import ENTRY_OVERHEAD_BYTES
from quorate.raftgroup.membership import members_of
from quorate.raftgroup.nopaxos.state import (
    LeaderState,
    Report,
    State,
    become_follower,
    enter_view,
    find_last_of_kind,
    make_own_report,
    merge_entries,
    slice_after,
    ticks_to_send,
)
from quorate.raftgroup.nopaxos.syncing import accept_match, send_heartbeats
from quorate.raftgroup.ordering import QUICK_TICKS, TIMEOUT_DOUBLINGS_MAX, random_timeout, send
from quorate.raftgroup.quorum import Vote, joint_vote
from quorate.raftgroup.types import (
    NOBODY,
    Entry,
    EntryKind,
    Index,
    Message,
    MessageKind,
    ReplicaId,
    Role,
    Term,
)

UNAPPLIED_MAX: Final = 256
"""If a candidate has more than this many committed entries still to apply, it applies them before it becomes
leader."""

# --- Suspecting ---------------------------------------------------------------------------------------


def suspect_leader(s: State) -> None:
    """Asks the voters whether they have lost the leader, too. A majority must agree, so a single partitioned
    replica cannot force a view change."""
    become_follower(s)
    s.role = Role.PRE_CANDIDATE
    if s.quick_suspects:
        s.quick_suspects -= 1
        s.timeout = s.random.randrange(*QUICK_TICKS)
    s.suspecting_members = {s.id: True}
    for voter in sorted(s.voters - {s.id}):
        s.messages.append(Message(MessageKind.SUSPECT, s.id, voter, Term(0)))
    _change_view_if_agreed(s)


def on_suspect(s: State, m: Message) -> None:
    """Replies to a voter that suspects the leader, but only if this replica agrees. This replica disagrees if
    it is a leader or candidate itself, or if it has recently heard from a leader or candidate other than the
    sender."""
    has_live_leader = s.trusted not in (NOBODY, m.sender) and s.elapsed < s.config.election_ticks
    if not has_live_leader and s.role not in (Role.LEADER, Role.CANDIDATE):
        s.messages.append(Message(MessageKind.SUSPECT_REPLY, s.id, m.sender, Term(0), hint=Index(s.term)))


def on_suspect_reply(s: State, m: Message) -> None:
    """Counts a voter that also suspects the leader, and begins a view change once a majority does."""
    if s.role == Role.PRE_CANDIDATE:
        s.suspecting_members[m.sender] = True
        s.highest_reported_view = max(s.highest_reported_view, Term(m.hint))
        _change_view_if_agreed(s)


def _change_view_if_agreed(s: State) -> None:
    if joint_vote(s.membership, s.suspecting_members) == Vote.WON:
        change_view(s)


def on_timeout_now(s: State, m: Message) -> None:
    """Starts a view change (an election) at once, with this replica as the candidate, because the sender of
    ``m`` asks for it. The sender is either a leader that transfers its leadership, or a candidate that gives
    up because its log is too far behind this replica's log.

    This replica becomes a candidate even if an entry in its log has removed it from the group. It may be the
    only reachable replica that has that entry, and the others need to get the entry from it."""
    accept_match(s, m.hint, m.commit)
    _become_candidate(s, NOBODY)


# --- Reporting ----------------------------------------------------------------------------------------


def change_view(s: State, replaced_sequencer: ReplicaId = NOBODY) -> None:
    """Begins a view change with this replica as the candidate. A non-voter becomes a follower instead. To
    keep the previous sequencer (the member that assigns log indexes) from getting that role again, pass it as
    ``replaced_sequencer``."""
    if s.id in s.voters:
        _become_candidate(s, replaced_sequencer)
    else:
        become_follower(s)


def _become_candidate(s: State, replaced_sequencer: ReplicaId) -> None:
    voters, view = sorted(s.voters | {s.id}), max(s.term, s.highest_reported_view) + 1
    enter_view(s, Term(view + (voters.index(s.id) - view) % len(voters)))
    s.role, s.vote = Role.CANDIDATE, s.id
    s.timeout = random_timeout(s) << min(s.failures, TIMEOUT_DOUBLINGS_MAX)
    s.failures += 1
    s.reports, s.source, s.replaced_sequencer = {}, NOBODY, replaced_sequencer
    request_reports(s)


def request_reports(s: State) -> None:
    """On a candidate: asks the voters for summaries of their logs. The requests are sent once the new view is
    durable, and they also restart the voters' election timers. If a request for missing entries is still
    unanswered, it is repeated."""
    for voter in sorted(s.voters - {s.id, s.replaced_sequencer}):
        s.messages_after_sync.append(Message(MessageKind.VIEW_REQUEST, s.id, voter, s.term))
    s.replaced_sequencer, s.is_fetching = NOBODY, False
    continue_view_change(s)


def on_view_request(s: State, m: Message) -> None:
    """Sends the candidate a summary of this replica's log. The report is sent once the log and the new view
    are durable. A replica reports to only one candidate in each view, because two voters may be candidates
    for the same view during a change of membership."""
    if s.vote in (NOBODY, m.sender) and s.leader == NOBODY:
        become_follower(s)
        s.vote = s.trusted = m.sender
        report = make_own_report(s)
        s.messages_after_sync.append(
            Message(
                MessageKind.VIEW_REPORT,
                s.id,
                m.sender,
                s.term,
                index=report.last,
                log_term=report.view,
                commit=report.commit,
                hint=report.firm,
                reject=s.id in s.avoided_sequencers,
            )
        )


def on_view_report(s: State, m: Message) -> None:
    """On a candidate: records a voter's report of its log, and continues the view change."""
    if s.role == Role.CANDIDATE and m.sender not in s.reports:
        s.term_unsynced = False  # The request was sent after a sync, so the view is durable.
        s.reports[m.sender] = Report(m.log_term, m.hint, m.index, m.commit, m.reject)
        continue_view_change(s)


# --- Merging ------------------------------------------------------------------------------------------


def continue_view_change(s: State) -> None:
    """Takes a candidate's next step in a view change. The candidate waits until a majority of the voters have
    reported on their logs. It then fetches its missing entries from those voters, and finally becomes the
    leader."""
    if s.role != Role.CANDIDATE or s.is_fetching:
        return
    if joint_vote(s.membership, dict.fromkeys([s.id, *s.reports], True)) != Vote.WON:
        return
    source = _choose_fetch_source(s)
    if source != NOBODY:
        s.source, s.is_fetching = source, True
        send(s, Message(MessageKind.FETCH, s.id, source, s.term, index=s.matched))
    elif not s.writes and s.log.unwritten > s.log.last and not _has_unapplied_membership(s):
        _become_leader(s)


def _choose_fetch_source(s: State) -> ReplicaId:
    """Returns the replica from which a candidate must fetch entries next, or ``NOBODY`` if the candidate has
    all entries that it needs. Also sets ``s.matched`` to the log index after which to fetch."""
    local_report = best_report = make_own_report(s)
    source = NOBODY
    for replica, report in s.reports.items():
        if (report.view, report.firm) > (best_report.view, best_report.firm):
            source, best_report = replica, report
    if source != NOBODY:
        if source != s.source:
            s.matched = s.commit
        return source
    for replica, report in s.reports.items():
        if report.view == local_report.view and report.last > best_report.last:
            source, best_report = replica, report
    s.matched = local_report.last
    return source


def _has_unapplied_membership(s: State) -> bool:
    """Whether the candidate's log may contain a committed but unapplied change of membership. The candidate
    must apply such a change before it leads, because the change may alter which voters form a majority."""
    if s.commit - s.applied > UNAPPLIED_MAX:
        return True
    return find_last_of_kind(s, (EntryKind.MEMBERSHIP,), s.applied, s.commit) > s.applied


def on_fetch(s: State, m: Message) -> None:
    """Sends the candidate the requested part of this replica's log, unless the same part is already in
    flight."""
    is_in_flight = m.index == s.fetched and s.ticks < s.fetched_until
    if s.vote == m.sender and s.leader == NOBODY and not is_in_flight:
        entries = slice_after(s, m.index)
        s.fetched, s.fetched_until = m.index, s.ticks + ticks_to_send(entries)
        send(
            s,
            Message(
                MessageKind.FETCHED, s.id, m.sender, s.term, index=m.index, commit=s.commit, entries=entries
            ),
        )


def on_fetched(s: State, m: Message) -> None:
    """On a candidate: merges the entries that it has fetched from another replica. If the candidate lags too
    far to use them, it asks that replica to take over the view change."""
    if s.role != Role.CANDIDATE or m.sender != s.source or m.index != s.matched:
        return
    if m.entries and m.entries[0].term >= (s.log.term(m.index) or 0):
        merge_entries(s, m.entries, m.commit)
        s.elapsed, s.is_fetching = 0, False
        continue_view_change(s)
    else:
        become_follower(s)
        send(s, Message(MessageKind.TIMEOUT_NOW, s.id, m.sender, s.term))


def _choose_sequencer(s: State) -> ReplicaId:
    """Chooses the sequencer of the new view. It is the first voter that answered the candidate, skipping
    voters that the driver wants to avoid and voters that have declined the role.

    If no such voter has answered, the candidate takes the role itself, rather than wait for a voter that may
    be down. So one view change always gets rid of an avoided sequencer. A candidate that is not a voter
    cannot take the role, because it must hand its leadership over to the sequencer.
    """
    voters = [voter for voter in s.reports if voter in s.membership.incoming]
    for voter in voters:
        if voter not in s.avoided_sequencers and not s.reports[voter].declines:
            return voter
    return voters[0] if voters and s.id not in s.voters else s.id


def _become_leader(s: State) -> None:
    """Makes the candidate the leader of its view, and chooses the sequencer, the member that assigns log
    indexes."""
    first = Index(s.log.last + 1)
    sequencer = _choose_sequencer(s)
    lead = s.leading = LeaderState(s.id, sorted(members_of(s.membership) | {s.id}), sequencer, first)
    s.role, s.leader, s.catch_up_index = Role.LEADER, s.id, Index(0)
    s.elapsed = s.failures = s.quick_suspects = s.no_op_count = 0
    s.log.append(Entry(s.term, first, EntryKind.EMPTY, b""))
    s.uncommitted_bytes = ENTRY_OVERHEAD_BYTES
    if s.id not in s.voters:
        s.transferee = sequencer
    for p in lead.peers:
        report = s.reports.get(p.id)
        if report is not None:
            p.match, p.is_up, p.wants_copy = report.commit, True, True
    send_heartbeats(s, lead)
