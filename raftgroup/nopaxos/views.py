"""View changes, which replace the leader, the sequencer or the members.

View *v* belongs to voter *v* mod *n*. A voter that suspects the leader, and finds that a majority does,
begins its own next view. The others stop logging, and report their logs. The candidate merges these into its
own: of the newest view's logs, it takes the one with the last firm slot, so that no-ops win, and then the
further slots of the longest. It begins the view with an empty entry, and chooses the sequencer.
"""

from __future__ import annotations

from typing import Final

from quorate.raftgroup.log import ENTRY_BYTES
from quorate.raftgroup.membership import members_of
from quorate.raftgroup.nopaxos.state import (
    Leading,
    Report,
    State,
    adopt,
    become_follower,
    enter_view,
    last_of_kind,
    own_report,
    slice_after,
    ticks_to_send,
)
from quorate.raftgroup.nopaxos.syncing import send_heartbeats, trust
from quorate.raftgroup.ordering import FAILURES_MAX, QUICK_TICKS, random_timeout, send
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
"""A candidate that has more to apply does so before it leads."""

# --- Suspecting ---------------------------------------------------------------------------------------


def suspect(s: State) -> None:
    """Asks the voters whether they have lost the leader, too. One replica that is cut off ends no view."""
    become_follower(s)
    s.role = Role.PRE_CANDIDATE
    if s.hurry:
        s.hurry -= 1
        s.timeout = s.random.randrange(*QUICK_TICKS)
    s.agreed = {s.id: True}
    for voter in sorted(s.voters - {s.id}):
        s.messages.append(Message(MessageKind.SUSPECT, s.id, voter, Term(0)))
    _count_agreed(s)


def on_suspect(s: State, m: Message) -> None:
    """Agrees, unless another leader or candidate was heard lately."""
    is_waiting = s.trusted not in (NOBODY, m.sender) and s.elapsed < s.config.election_ticks
    if not is_waiting and s.role not in (Role.LEADER, Role.CANDIDATE):
        s.messages.append(Message(MessageKind.SUSPECT_REPLY, s.id, m.sender, Term(0), hint=Index(s.term)))


def on_suspect_reply(s: State, m: Message) -> None:
    """Counts a voter that agrees."""
    if s.role == Role.PRE_CANDIDATE:
        s.agreed[m.sender] = True
        s.newest = max(s.newest, Term(m.hint))
        _count_agreed(s)


def _count_agreed(s: State) -> None:
    if joint_vote(s.membership, s.agreed) == Vote.WON:
        change_view(s)


def on_timeout_now(s: State, m: Message) -> None:
    """Begins the next view, since the leader or the candidate hands over. Even a replica that was removed
    does: it may be the only one that can tell the others so."""
    trust(s, m.hint, m.commit)
    _stand(s, NOBODY)


# --- Reporting ----------------------------------------------------------------------------------------


def change_view(s: State, shunned: ReplicaId = NOBODY) -> None:
    """Begins this voter's next view. ``shunned``: a sequencer that has failed."""
    if s.id in s.voters:
        _stand(s, shunned)
    else:
        become_follower(s)


def _stand(s: State, shunned: ReplicaId) -> None:
    voters, view = sorted(s.voters | {s.id}), max(s.term, s.newest) + 1
    enter_view(s, Term(view + (voters.index(s.id) - view) % len(voters)))
    s.role, s.vote = Role.CANDIDATE, s.id
    s.timeout = random_timeout(s) << min(s.failures, FAILURES_MAX)
    s.failures += 1
    s.reports, s.source, s.shunned = {}, NOBODY, shunned
    request_reports(s)


def request_reports(s: State) -> None:
    """Asks for what the candidate waits for, once its view is durable. This also keeps the others patient."""
    for voter in sorted(s.voters - {s.id, s.shunned}):
        s.messages_after_sync.append(Message(MessageKind.VIEW_REQUEST, s.id, voter, s.term))
    s.shunned, s.is_fetching = NOBODY, False
    proceed(s)


def on_view_request(s: State, m: Message) -> None:
    """Reports the log, once it and the view are durable. While members change, two voters may each count a
    view as their own; so a replica reports to one of them only."""
    if s.vote in (NOBODY, m.sender) and s.leader == NOBODY:
        become_follower(s)
        s.vote = s.trusted = m.sender
        own = own_report(s)
        s.messages_after_sync.append(
            Message(
                MessageKind.VIEW_REPORT,
                s.id,
                m.sender,
                s.term,
                index=own.last,
                log_term=own.view,
                commit=own.commit,
                hint=own.firm,
            )
        )


def on_view_report(s: State, m: Message) -> None:
    """Takes a voter's report."""
    if s.role == Role.CANDIDATE and m.sender not in s.reports:
        s.term_unsynced = False  # The request left after a sync.
        s.reports[m.sender] = Report(m.log_term, m.hint, m.index, m.commit)
        proceed(s)


# --- Merging ------------------------------------------------------------------------------------------


def proceed(s: State) -> None:
    """On a candidate: merges the logs once a majority has reported, and then leads."""
    if s.role != Role.CANDIDATE or s.is_fetching:
        return
    if joint_vote(s.membership, dict.fromkeys([s.id, *s.reports], True)) != Vote.WON:
        return
    source = _next_source(s)
    if source != NOBODY:
        s.source, s.is_fetching = source, True
        send(s, Message(MessageKind.FETCH, s.id, source, s.term, index=s.matched))
    elif not s.writes and s.log.unwritten > s.log.last and not _lacks_membership(s):
        _lead(s)


def _next_source(s: State) -> ReplicaId:
    """The replica whose log has something that the merged one needs. Sets ``matched`` for it."""
    own = best = own_report(s)
    source = NOBODY
    for replica, report in s.reports.items():
        if (report.view, report.firm) > (best.view, best.firm):
            source, best = replica, report
    if source != NOBODY:
        if source != s.source:
            s.matched = s.commit
        return source
    for replica, report in s.reports.items():
        if report.view == own.view and report.last > best.last:
            source, best = replica, report
    s.matched = own.last
    return source


def _lacks_membership(s: State) -> bool:
    """Whether a committed change of membership may be unapplied, so that other reports are needed."""
    if s.commit - s.applied > UNAPPLIED_MAX:
        return True
    return last_of_kind(s, (EntryKind.MEMBERSHIP,), s.applied, s.commit) > s.applied


def on_fetch(s: State, m: Message) -> None:
    """Sends the candidate a part of the log that was reported to it, unless that is on its way."""
    is_on_its_way = m.index == s.fetched and s.ticks < s.fetched_until
    if s.vote == m.sender and s.leader == NOBODY and not is_on_its_way:
        entries = slice_after(s, m.index)
        s.fetched, s.fetched_until = m.index, s.ticks + ticks_to_send(entries)
        send(
            s,
            Message(
                MessageKind.FETCHED, s.id, m.sender, s.term, index=m.index, commit=s.commit, entries=entries
            ),
        )


def on_fetched(s: State, m: Message) -> None:
    """Merges a part of a log. A candidate that is too far behind hands the view change to that log's
    replica."""
    if s.role != Role.CANDIDATE or m.sender != s.source or m.index != s.matched:
        return
    if m.entries and m.entries[0].term >= (s.log.term(m.index) or 0):
        adopt(s, m.entries, m.commit)
        s.elapsed, s.is_fetching = 0, False
        proceed(s)
    else:
        become_follower(s)
        send(s, Message(MessageKind.TIMEOUT_NOW, s.id, m.sender, s.term))


def _lead(s: State) -> None:
    """Begins the view. Its sequencer is the voter that reported first."""
    first = Index(s.log.last + 1)
    sequencer = next((one for one in s.reports if one in s.membership.incoming), s.id)
    lead = s.leading = Leading(s.id, sorted(members_of(s.membership) | {s.id}), sequencer, first)
    s.role, s.leader, s.goal = Role.LEADER, s.id, Index(0)
    s.elapsed = s.failures = s.hurry = s.skipped = 0
    s.log.append(Entry(s.term, first, EntryKind.EMPTY, b""))
    s.uncommitted_bytes = ENTRY_BYTES
    if s.id not in s.voters:
        s.transferee = sequencer
    for p in lead.peers:
        report = s.reports.get(p.id)
        if report is not None:
            p.match, p.is_up, p.wants_copy = report.commit, True, True
    send_heartbeats(s, lead)
