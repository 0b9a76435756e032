"""Planted bugs in elections, and in what a replica must store before it sends a message."""

from __future__ import annotations

from typing import Any

from quorate.raftgroup import election, leading
from quorate.raftgroup.replica import Replica
from quorate.raftgroup.state import State
from quorate.raftgroup.types import NOBODY, Message, MessageKind, Ready, Role, Term
from quorate.shards.engine.hung_disks import HungDisks
from quorate.shards.storage.store.store_writer import StoreWriter
from tests.mutations.registry import Patch, mutation, swap
from tests.mutations.suites import CONSENSUS, ENGINE


@mutation(
    "vote-before-sync",
    "A vote leaves before it is durable.",
    rule="term, vote and entries are durable before a message relies on them",
    suites=CONSENSUS,
)
def _vote_before_sync(patch: Patch) -> None:
    on_vote = election.on_vote

    def hasty(s: State, m: Message) -> None:
        on_vote(s, m)
        s.messages.append(s.messages_after_sync.pop())

    swap(patch, election, "on_vote", hasty)


@mutation(
    "vote-request-before-sync",
    "A candidate asks for votes before its term and its own vote are durable.",
    rule="term, vote and entries are durable before a message relies on them",
    suites=CONSENSUS,
)
def _vote_request_before_sync(patch: Patch) -> None:
    start_election = election.start_election

    def hasty(s: State, *, transfer: bool = False) -> None:
        start_election(s, transfer=transfer)
        s.messages += [m for m in s.messages_after_sync if m.kind == MessageKind.VOTE]
        s.messages_after_sync = [m for m in s.messages_after_sync if m.kind != MessageKind.VOTE]

    swap(patch, election, "start_election", hasty)


@mutation(
    "vote-not-persisted",
    "The term is written without the vote.",
    rule="term, vote and entries are durable before a message relies on them",
    suites=CONSENSUS,
)
def _vote_not_persisted(patch: Patch) -> None:
    take = Replica.ready

    def forgetful(self: Replica) -> Ready | None:
        ready = take(self)
        if ready is not None and ready.hard_state is not None:
            ready.hard_state = ready.hard_state._replace(vote=NOBODY)
        return ready

    patch.setattr(Replica, "ready", forgetful)


@mutation(
    "promises-before-sync",
    "Whatever must wait for a sync leaves at once.",
    rule="term, vote and entries are durable before a message relies on them",
    suites=CONSENSUS,
)
def _promises_before_sync(patch: Patch) -> None:
    take = Replica.ready

    def hasty(self: Replica) -> Ready | None:
        ready = take(self)
        if ready is not None:
            ready.messages = [*ready.messages, *ready.messages_after_sync]
            ready.messages_after_sync = []
        return ready

    patch.setattr(Replica, "ready", hasty)


@mutation(
    "rounds-not-awaited",
    "The engine lets go what waits for a sync before that is done.",
    rule="term, vote and entries are durable before a message relies on them",
    suites=ENGINE,
)
def _rounds_not_awaited(patch: Patch) -> None:
    def hasty(self: StoreWriter) -> list[Any]:
        found = [wait for _, waits in self._waits for wait in waits]
        self._waits.clear()
        return found

    patch.setattr(StoreWriter, "pop_ready_work", hasty)


@mutation(
    "earlier-rounds-not-awaited",
    "A reply waits for the sync of its own round at the most, not for that of"
    " earlier ones: any sync lets the last one go.",
    rule="a vote or append reply waits for all earlier unsynced state",
    suites=ENGINE,
)
def _earlier_rounds_not_awaited(patch: Patch) -> None:
    def hasty(self: StoreWriter) -> list[Any]:
        found: list[Any] = []
        if self._waits and self._waits[0][0] <= self._synced:
            while self._waits:
                found.extend(self._waits.popleft()[1])
        return found

    patch.setattr(StoreWriter, "pop_ready_work", hasty)


@mutation(
    "leader-counts-itself-unsynced",
    "A leader acknowledges its own entries when they are written, not when they are durable.",
    rule="term, vote and entries are durable before a message relies on them",
    suites=CONSENSUS,
)
def _leader_counts_itself_unsynced(patch: Patch) -> None:
    take = Replica.ready

    def early(self: Replica) -> Ready | None:
        ready = take(self)
        if ready is not None and ready.entries:
            last = ready.entries[-1]
            self.on_synced(last.term, last.index)
        return ready

    patch.setattr(Replica, "ready", early)


@mutation(
    "notice-of-an-older-term",
    "Word that an entry of an earlier term is durable counts for the entry that took its place.",
    rule="a sync notice of an older term is ignored",
    suites=CONSENSUS,
)
def _notice_of_an_older_term(patch: Patch) -> None:
    on_synced = leading.on_synced

    def gullible(s: State, term: Term, index: Any) -> None:
        on_synced(s, s.term, min(index, s.log.last))

    swap(patch, leading, "on_synced", gullible)


@mutation(
    "votes-for-shorter-logs",
    "A vote does not ask whether the candidate's log is as complete.",
    rule="leader completeness",
    suites=CONSENSUS,
)
def _votes_for_shorter_logs(patch: Patch) -> None:
    swap(patch, election, "_check_log_up_to_date", lambda s, m: True)


@mutation(
    "prevote-takes-the-term",
    "Whoever is asked for a pre-vote moves to the term that is asked about.",
    rule="PreVote changes neither term nor vote",
    suites=CONSENSUS,
)
def _prevote_takes_the_term(patch: Patch) -> None:
    on_pre_vote = election.on_pre_vote

    def eager(s: State, m: Message) -> None:
        on_pre_vote(s, m)
        if m.term > s.term:
            election.become_follower(s, m.term, NOBODY)

    swap(patch, election, "on_pre_vote", eager)


@mutation(
    "precandidate-keeps-its-leader",
    "A pre-candidate goes on refusing others for its former leader's sake.",
    rule="a pre-candidate forgets its leader",
    suites=CONSENSUS,
)
def _precandidate_keeps_its_leader(patch: Patch) -> None:
    ask = election.ask_prevotes

    def faithful(s: State) -> None:
        leader = s.leader
        ask(s)
        if s.role == Role.PRE_CANDIDATE:
            s.leader = leader

    swap(patch, election, "ask_prevotes", faithful)


@mutation(
    "campaign-before-all-is-applied",
    "A replica stands though a committed change of membership may not be applied.",
    rule="memberships change one at a time, and take effect when they are applied",
    suites=CONSENSUS,
)
def _campaign_before_all_is_applied(patch: Patch) -> None:
    swap(patch, election, "may_campaign", lambda s: s.role != Role.LEADER and s.id in s.voters)


@mutation(
    "hung-disk-keeps-leading",
    "A node whose disk hangs stays in its groups, since its heartbeats go on.",
    rule="while a majority is healthy, every call completes",
    suites=("hung-disk",),
)
def _hung_disk_keeps_leading(patch: Patch) -> None:
    patch.setattr(HungDisks, "_update_sidelining", lambda self, lags, limit_ms: None)
