"""Planted bugs in NOPaxos."""

from __future__ import annotations

from collections.abc import Sequence

from quorate.raftgroup.nopaxos import sequencing, state, syncing, views
from quorate.raftgroup.nopaxos.state import UNKNOWN, LeaderState, Member, State
from quorate.raftgroup.types import NOBODY, Entry, EntryKind, Index, Message, ReplicaId
from quorate.shards.replica.group.proposals import Waiters
from tests.mutations.registry import Patch, mutation, swap
from tests.mutations.suites import NOPAXOS


@mutation(
    "logged-before-sync",
    "A NOPaxos replica answers before its sync, as in the paper.",
    rule="term, vote and entries are durable before a message relies on them",
    suites=NOPAXOS,
)
def _logged_before_sync(patch: Patch) -> None:
    acknowledge = syncing.acknowledge

    def hasty(s: State) -> None:
        acknowledge(s)
        if s.leader != NOBODY and not s.term_unsynced:
            s.messages.append(s.messages_after_sync.pop())

    swap(patch, syncing, "acknowledge", hasty)


@mutation(
    "no-op-not-agreed",
    "The leader counts a follower that has the sequencer's entry in the slot of a no-op.",
    rule="a majority has each no-op",
    suites=NOPAXOS,
)
def _no_op_not_agreed(patch: Patch) -> None:
    on_logged = syncing.on_logged

    def trusting(s: State, lead: LeaderState, p: Member, m: Message) -> None:
        on_logged(s, lead, p, m)
        if m.context:
            p.logged = max(p.logged, m.index)

    swap(patch, syncing, "on_logged", trusting)


@mutation(
    "no-op-replaces-nothing",
    "A follower keeps the sequencer's entry in the slot of a no-op.",
    rule="a majority has each no-op",
    suites=NOPAXOS,
)
def _no_op_replaces_nothing(patch: Patch) -> None:
    adopt = state.merge_entries

    def keeping(s: State, entries: Sequence[Entry], commit: Index) -> None:
        if entries[0].kind == EntryKind.NO_OP and s.log.term(entries[0].index) == entries[0].term:
            s.matched = max(s.matched, entries[0].index)
        adopt(s, entries, commit)

    swap(patch, state, "merge_entries", keeping)


@mutation(
    "tickets-not-checked",
    "A follower logs what the sequencer sends, whatever its ticket.",
    rule="proposals take effect once, in order",
    suites=NOPAXOS,
)
def _tickets_not_checked(patch: Patch) -> None:
    def careless(s: State) -> None:
        while s.no_op_count != UNKNOWN and s.log.last + 1 in s.held:
            s.log.append(s.held[s.log.last + 1][1])
            state.drop_buffered(s, s.log.last)

    swap(patch, sequencing, "append_buffered", careless)


@mutation(
    "logs-not-merged",
    "A NOPaxos candidate leads with its own log.",
    rule="leader completeness",
    suites=NOPAXOS,
)
def _logs_not_merged(patch: Patch) -> None:
    swap(patch, views, "_choose_fetch_source", lambda s: NOBODY)


@mutation(
    "longest-log-ignored",
    "A candidate merges logs only up to their last firm slot.",
    rule="leader completeness",
    suites=NOPAXOS,
)
def _longest_log_ignored(patch: Patch) -> None:
    next_source = views._choose_fetch_source

    def content(s: State) -> ReplicaId:
        source, own = next_source(s), state.make_own_report(s)
        return source if source != NOBODY and s.reports[source][:2] > own[:2] else NOBODY

    swap(patch, views, "_choose_fetch_source", content)


@mutation(
    "no-ops-shift-answers",
    "A leader looks for requests at their entry's slot, which no-ops have moved.",
    rule="each request gets its own answer",
    suites=NOPAXOS[1:],
)
def _no_ops_shift_answers(patch: Patch) -> None:
    patch.setattr(Waiters, "pop", lambda self, index: self._entries.pop(index, None))
