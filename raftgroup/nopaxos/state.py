"""The state of one replica, and the changes to it that several parts of the algorithm share."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import Final, NamedTuple

from quorate.raftgroup.log import ENTRY_BYTES
from quorate.raftgroup.ordering import CommonState, random_timeout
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
    Random,
    ReplicaId,
    Role,
    Term,
)

UNKNOWN: Final = -1
BYTES_A_TICK: Final = 16 << 10
"""The rate that a busy link still carries for a group."""


class Report(NamedTuple):
    """A replica's log at a view change."""

    view: Term
    """That of its last entry."""
    firm: Index
    """Up to here it is that view's leader's log: the last slot that is committed, a no-op or the view's
    first. The later ones came from the sequencer."""
    last: Index
    commit: Index


class Member:
    """A replica, as the leader sees it."""

    __slots__ = (
        "active",
        "context",
        "copied",
        "copy_ticks",
        "id",
        "is_up",
        "logged",
        "match",
        "needs_snapshot",
        "repeats",
        "snapshot",
        "wants_copy",
    )

    def __init__(self, replica: ReplicaId) -> None:
        self.id: Final = replica
        self.match = Index(0)
        """Up to here its log is durable, and the same as the leader's."""
        self.logged = Index(0)
        """Up to here its log is durable and has all of the leader's no-ops. It may be ahead of the leader."""
        self.is_up = False
        """Whether it has told where its log ends, and is still connected."""
        self.active = True
        """Whether it was heard since the last quorum check."""
        self.context = 0
        """The newest ReadIndex round that it has confirmed."""
        self.wants_copy = False
        self.copied = Index(0)
        """The last slot of the last copy."""
        self.copy_ticks = 0
        """Ticks until that copy counts as lost."""
        self.repeats = 0
        """How many copies in a row counted as lost."""
        self.needs_snapshot = False
        self.snapshot = Index(0)
        """The last slot of the snapshot that is being sent; 0 if none is."""


class Leading:
    """The state of a view's leader."""

    __slots__ = (
        "asked",
        "attempt",
        "echo_slot",
        "echo_ticket",
        "firm",
        "first",
        "gap_ticks",
        "has_lost",
        "is_sealed",
        "members",
        "next_submit",
        "next_ticket",
        "own",
        "peers",
        "pending",
        "sequencer",
        "stalled_ticks",
        "stamped",
        "submitted_bytes",
    )

    def __init__(self, own: ReplicaId, members: list[ReplicaId], sequencer: ReplicaId, first: Index) -> None:
        self.members: Final = {member: Member(member) for member in members}
        self.own: Final = self.members[own]
        self.peers: Final = [p for p in self.members.values() if p.id != own]
        self.sequencer: Final = sequencer
        self.first: Final = first
        """The slot of the empty entry with which the view begins."""
        self.firm = first
        """The last slot that members cannot get from the sequencer: ``first``, or a no-op."""
        self.is_sealed = False
        """Whether a change of membership was proposed. It is the view's last entry."""

        # As the sequencer's client.
        self.pending: Final[dict[int, Entry]] = {}
        """Proposals that are not in the log yet, by ticket. Their index is the ticket."""
        self.next_ticket = self.next_submit = first + 1
        self.submitted_bytes = 0
        """Of the pending proposals before ``next_submit``."""
        self.attempt = 1
        """Grows whenever proposals are submitted again."""
        self.echo_slot = self.echo_ticket = 0
        """Tickets below ``echo_ticket`` that this attempt has not brought to ``echo_slot`` were lost."""
        self.stalled_ticks = 0
        """Since a pending proposal last entered the log, or since the first loss after that."""
        self.has_lost = False
        """Whether there was such a loss."""

        # Gaps.
        self.stamped: int = first
        """The last slot that the sequencer is known to have given out."""
        self.asked = 0
        """The missing slot that the peers were last asked for."""
        self.gap_ticks = 0


class State(CommonState):
    """Everything that a replica knows. ``term`` is its view, and ``vote`` that view's leader."""

    __slots__ = (
        "acknowledge",
        "agreed",
        "counter",
        "failures",
        "fetched",
        "fetched_until",
        "held",
        "held_bytes",
        "hurry",
        "is_fetching",
        "leader_last",
        "leading",
        "matched",
        "newest",
        "opened_in",
        "reports",
        "rewrite",
        "shunned",
        "skipped",
        "source",
        "ticks",
        "trusted",
        "writes",
    )

    def __init__(
        self,
        replica_id: ReplicaId,
        membership: Membership,
        hard_state: HardState,
        log: LogReader,
        applied: Index,
        config: Config,
        random: Random,
        unsynced: bool,
    ) -> None:
        super().__init__(
            replica_id, membership, hard_state, log, applied, config=config, random=random, unsynced=unsynced
        )
        self.ticks = 0
        self.leading: Leading | None = None
        self.writes: Final[deque[tuple[Term, Index]]] = deque()
        """The last entry of each write that is not synced yet."""
        self.rewrite = 0
        """How many writes must be synced until the store has the last replaced slots."""

        # The log in this view.
        self.matched = self.commit
        """Up to here the log is known to be the leader's; on a candidate, that of ``source``."""
        self.skipped = UNKNOWN
        """The view's no-ops in the log, so that each later slot less this is its ticket. ``UNKNOWN`` until
        the whole log was compared with the leader's; nothing is taken from the sequencer meanwhile."""
        self.held: Final[dict[int, tuple[int, Entry]]] = {}
        """By slot: ticket and entry of what the sequencer has sent, and the log cannot take yet."""
        self.held_bytes = 0
        self.leader_last = Index(0)
        self.acknowledge = False
        """Whether the next Ready tells the leader where the log ends."""

        # As the sequencer.
        self.opened_in: Final = self.term
        """This replica may have given out slots in that view, and forgotten which."""
        self.counter = 0
        """The last slot that it has given out; 0 before the first."""

        # View changes.
        self.trusted = NOBODY
        """The leader or candidate that ``elapsed`` waits for."""
        self.agreed: dict[ReplicaId, bool] = {}
        """The members that suspect the leader, too."""
        self.newest = Term(0)
        """The highest view that one of them is in."""
        self.hurry = 0
        """How often it may still ask them at short intervals."""
        self.failures = 0
        """View changes in a row that it has begun in vain."""
        self.reports: dict[ReplicaId, Report] = {}
        self.source = NOBODY
        """The replica whose log a candidate merges into its own."""
        self.is_fetching = False
        self.fetched = self.fetched_until = 0
        """The slot behind which a candidate was last sent entries, and the tick until which they may arrive.
        """
        self.shunned = NOBODY
        """The sequencer that has failed, which is asked for its report last."""


def become_follower(s: State) -> None:
    """Waits for a leader."""
    if s.leading is not None:
        s.leading = None
        s.reads.drop()
        s.uncommitted_bytes = 0
        s.transferee = NOBODY
        s.skipped = UNKNOWN
    s.role = Role.FOLLOWER
    s.leader = s.trusted = NOBODY
    s.elapsed = 0
    s.timeout = random_timeout(s)


def enter_view(s: State, view: Term) -> None:
    """Moves to a later view. From now on the log takes nothing from an earlier one's sequencer."""
    become_follower(s)
    s.term, s.vote, s.term_unsynced = view, NOBODY, True
    s.matched, s.skipped, s.leader_last, s.acknowledge, s.counter = s.commit, UNKNOWN, Index(0), False, 0
    s.held.clear()
    s.held_bytes = s.fetched_until = 0


def follow(s: State, m: Message) -> None:
    """Follows the sender, which leads this view."""
    if s.leader != m.sender:
        if s.leader != NOBODY:
            raise InvariantViolation(f"view {s.term} is led by {s.leader} and by {m.sender}")
        if s.vote == s.id:  # It was a candidate.
            s.matched = s.commit
        become_follower(s)
        s.leader = s.trusted = s.vote = m.sender
        s.failures = s.hurry = 0
    s.elapsed = 0


def release(s: State, slot: int) -> None:
    """Drops the sequencer's entry for a slot from ``held``."""
    held = s.held.pop(slot, None)
    if held is not None:
        s.held_bytes -= len(held[1].data) + ENTRY_BYTES


def adopt(s: State, entries: Sequence[Entry], commit: Index) -> None:
    """Takes entries of another replica's log, which begin at ``matched`` + 1 at the latest.

    The log is cut only where it differs. A view's sequencer gives out a slot once, so entries of one view and
    slot differ only if one is a no-op. Nothing behind such a slot was committed: the tickets there follow one
    that the leader did not have.
    """
    log = s.log
    for at, entry in enumerate(entries):
        if entry.index <= s.matched:
            continue
        if entry.index <= log.last:
            own = log.slice(entry.index, Index(entry.index + 1), 0)[0]
            if own.term == entry.term and own.kind == entry.kind:
                continue
            log.truncate(entry.index)
            log.keeps_tail, s.rewrite = True, len(s.writes) + 1
        log.extend(entries[at:])
        break
    for entry in entries:
        release(s, entry.index)
    s.matched = max(s.matched, entries[-1].index)
    s.commit = max(s.commit, min(commit, s.matched))


def slice_after(s: State, previous: int) -> Sequence[Entry]:
    """The entries behind a slot, as many as one message takes. None if they were cut away."""
    log = s.log
    if previous >= log.last or previous + 1 < log.first():
        return ()
    return log.slice(Index(previous + 1), Index(log.last + 1), s.config.append_bytes_max)


def ticks_to_send(entries: Sequence[Entry]) -> int:
    """After so many ticks, a message with these entries counts as lost. Copies would fill a slow link."""
    return 1 + sum([len(entry.data) for entry in entries]) // BYTES_A_TICK


def last_of_kind(s: State, kinds: tuple[int, ...], after: Index, until: Index) -> Index:
    """The last slot up to ``until`` whose entry has one of these kinds, but at least ``after``."""
    found = after
    while after < until:
        for entry in s.log.slice(Index(after + 1), Index(until + 1), s.config.append_bytes_max):
            after = entry.index
            if entry.kind in kinds:
                found = after
    return found


def own_report(s: State) -> Report:
    """This replica's log."""
    firm = last_of_kind(s, (EntryKind.NO_OP, EntryKind.EMPTY), s.commit, s.log.last)
    return Report(s.log.last_term, firm, s.log.last, s.commit)
