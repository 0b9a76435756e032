"""Planted bugs in replication: commitment, log matching and ReadIndex."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from quorate.raftgroup import following, leading
from quorate.raftgroup.quorum import joint_index
from quorate.raftgroup.read_rounds import ReadRounds
from quorate.raftgroup.replica import Replica
from quorate.raftgroup.state import State
from quorate.raftgroup.types import Entry, Index, Message, MessageKind, ReadState
from tests.mutations.registry import Patch, mutation, swap
from tests.mutations.suites import CONSENSUS
from tests.simulation.bare_replicas import BareHost


@mutation(
    "commit-by-counting-an-old-term",
    "A leader commits entries of earlier terms by counting replicas.",
    rule="only entries of the current term are committed by counting replicas",
    suites=CONSENSUS,
)
def _commit_by_counting_an_old_term(patch: Patch) -> None:
    def counting(s: State) -> None:
        index = joint_index([p.match for p in s.incoming], [p.match for p in s.outgoing])
        if index > s.commit:
            s.commit = Index(index)

    swap(patch, leading, "advance_commit", counting)


@mutation(
    "readindex-context-reused",
    "ReadIndex rounds have the same context time and again.",
    rule="the numbers of ReadIndex rounds only grow",
    suites=CONSENSUS,
)
def _readindex_context_reused(patch: Patch) -> None:
    join = ReadRounds.join

    def reusing(self: ReadRounds) -> int:
        self._last_context = 0
        return join(self)

    patch.setattr(ReadRounds, "join", reusing)


@mutation(
    "readindex-before-own-commit",
    "A leader takes its commit index for the group's before an entry of its own term is committed.",
    rule="a read needs a commit in the current term, and a quorum that confirms the leader",
    suites=CONSENSUS,
)
def _readindex_before_own_commit(patch: Patch) -> None:
    begin = leading.begin_reads

    def early(s: State) -> None:
        own_first, s.term_first_index = s.term_first_index, Index(0)
        begin(s)
        s.term_first_index = own_first

    swap(patch, leading, "begin_reads", early)


@mutation(
    "readindex-without-a-quorum",
    "A leader answers a ReadIndex round without asking whether it still leads.",
    rule="a read needs a commit in the current term, and a quorum that confirms the leader",
    suites=(*CONSENSUS, "deposed"),
)
def _readindex_without_a_quorum(patch: Patch) -> None:
    begin = ReadRounds.begin

    def eager(self: ReadRounds, index: Index) -> int:
        context = begin(self, index)
        self.answered.append(ReadState(*self.rounds.pop()))
        return context

    patch.setattr(ReadRounds, "begin", eager)


def _cut_at_its_end(s: State, entries: Sequence[Entry]) -> None:
    """Cuts the log at the end of the message."""
    log = s.log
    if entries and entries[0].index <= log.last:
        log.truncate(entries[0].index)
    if entries:
        log.extend(entries)


@mutation(
    "truncation-without-conflict",
    "A message that ends before the log does cuts it off.",
    rule="a log is truncated only at a conflict, and never at or below the commit index",
    suites=CONSENSUS,
)
def _truncation_without_conflict(patch: Patch) -> None:
    swap(patch, following, "_merge_entries", _cut_at_its_end)


@mutation(
    "truncation-below-commit",
    "A message that was overtaken rewrites what is committed.",
    rule="a log is truncated only at a conflict, and never at or below the commit index",
    suites=CONSENSUS,
)
def _truncation_below_commit(patch: Patch) -> None:
    on_append = following.on_append

    def rewriting(s: State, m: Message) -> None:
        on_append(s, m)
        if m.entries and m.index < s.commit and s.log.term(m.index) == m.log_term:
            _cut_at_its_end(s, m.entries)

    swap(patch, following, "on_append", rewriting)


@mutation(
    "follower-commits-all-it-is-told",
    "A follower takes the leader's commit index beyond what a message shows to be equal.",
    rule="a follower commits no more than its log shares with the leader's",
    suites=CONSENSUS,
)
def _follower_commits_all_it_is_told(patch: Patch) -> None:
    on_append = following.on_append

    def trusting(s: State, m: Message) -> None:
        on_append(s, m)
        commit = min(m.commit, s.log.last)
        if s.leader == m.sender and m.term == s.term and commit > s.commit:
            s.commit = commit

    swap(patch, following, "on_append", trusting)


@mutation(
    "heartbeat-commit-not-capped",
    "A heartbeat carries the commit index beyond what the follower is known to have.",
    rule="a follower commits no more than its log shares with the leader's",
    suites=CONSENSUS,
)
def _heartbeat_commit_not_capped(patch: Patch) -> None:
    def uncapped(s: State, p: Any, context: int) -> None:
        leading.send(
            s,
            Message(
                MessageKind.HEARTBEAT, s.id, p.id, s.term, commit=s.commit, context=context, clock=s.clock
            ),
        )

    swap(patch, leading, "_send_heartbeat", uncapped)


@mutation(
    "back-off-by-one",
    "A leader looks for the place where logs meet one entry at a time.",
    rule="matching two logs takes about one probe for each term",
    suites=CONSENSUS,
)
def _back_off_by_one(patch: Patch) -> None:
    def slow(s: State, p: Any, m: Message) -> None:
        if p.state == leading.ProgressState.PROBE and m.index == p.next - 1:
            p.become_probe(Index(max(p.match + 1, p.next - 1)))
        elif p.state == leading.ProgressState.REPLICATE and m.index > p.match:
            p.become_probe(Index(max(p.match + 1, m.index)))

    swap(patch, leading, "_move_probe_back", slow)


@mutation(
    "lost-window-not-found-out",
    "A leader whose window is full of lost messages waits for ever.",
    rule="replication recovers from lost messages",
    suites=CONSENSUS,
)
def _lost_window_not_found_out(patch: Patch) -> None:
    swap(patch, leading, "_check_for_lost_appends", lambda s, p: None)


@mutation(
    "entries-never-arrive",
    "Replica 1 never takes an entry from another one.",
    rule="replication recovers from lost messages",
    suites=CONSENSUS,
)
def _entries_never_arrive(patch: Patch) -> None:
    step = Replica.step

    def deaf(self: Replica, message: Message) -> None:
        if self.id != 1 or message.kind != MessageKind.APPEND or not message.entries:
            step(self, message)

    patch.setattr(Replica, "step", deaf)


@mutation(
    "one-host-applies-differently",
    "Of replicas without an engine, one applies entries in another way.",
    rule="applying an entry is deterministic",
    suites=("bare",),
)
def _one_host_applies_differently(patch: Patch) -> None:
    apply = BareHost._apply

    def different(self: BareHost, committed: Sequence[Entry]) -> None:
        if self.node == 2 and any(entry.index % 20 == 0 for entry in committed):
            self.digest += 1
        apply(self, committed)

    patch.setattr(BareHost, "_apply", different)
