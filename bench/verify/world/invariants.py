"""Invariants of consensus, checked after every step for what the step changed.

Raft's properties (thesis, figure 3.2) are checked inductively. *Log matching*: entries with the same index
and term must have the same data and follow an entry of the same term. *Leader completeness* and *state
machine safety*: every index that any replica considers committed is entered in one ledger, and later leaders
and commits must agree with it. When a vote or an acknowledgement leaves a node, whatever it promises must
already be durable.

The ledger also has the group's memberships, one after the other. An entry must be durable on a quorum of a
membership that was in force, and the quorums of two consecutive memberships must overlap. A destroyed replica
never sends a message again.

The same holds for NOPaxos, except that a no-op may take the place of an entry that is not committed.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import combinations
from typing import Final, NamedTuple, NoReturn

from xxhash import xxh3_64_intdigest

from quorate.bench.verify.world.disk import Disk
from quorate.bench.verify.world.image import Image, Log
from quorate.primitives.errors import InvariantViolation
from quorate.primitives.wire.ids import GroupId
from quorate.raftgroup.membership import decode_membership
from quorate.raftgroup.ordering import Ordering
from quorate.raftgroup.quorum import Vote, joint_vote
from quorate.raftgroup.types import (
    Entry,
    EntryKind,
    Index,
    Membership,
    Message,
    MessageKind,
    ReplicaId,
    Role,
    Term,
)

_WITHOUT_PROMISE: Final = (
    MessageKind.PRE_VOTE,
    MessageKind.PRE_VOTE_REPLY,
    MessageKind.SUSPECT,
    MessageKind.SUSPECT_REPLY,
)
_EITHER: Final = -1
"""A placeholder digest that matches any entry. It is used for an entry that was compacted before it was known
whether a no-op had replaced it."""


class _Committed(NamedTuple):
    """A committed entry. ``known_in`` is the term of the first replica that considered it committed."""

    term: Term
    digest: int
    known_in: Term


class _Seen:
    """The last observed state of one boot of a replica."""

    __slots__ = ("applied", "commit", "led", "term", "verified")

    def __init__(self) -> None:
        self.term = Term(0)
        self.commit = Index(0)
        self.applied = Index(0)
        self.verified = Index(0)
        """The index up to which its committed entries were compared with the ledger."""
        self.led = Term(0)
        """The last term in which the replica was checked as leader."""


class GroupChecks:
    """The checks of one group, over all replicas and boots."""

    def __init__(self, group: GroupId, disks: Collection[Disk], founders: Membership) -> None:
        self.group = group
        self._disks = disks
        """The disks of all nodes that may have a voter."""
        self.memberships: list[tuple[Index, Membership]] = [(Index(0), founders)]
        """The committed memberships in order, each with the index of its entry."""
        self._changes: dict[tuple[Index, Term], Membership] = {}
        """By index and term: the memberships of all written entries."""
        self.ledger: list[_Committed] = []
        """Committed entries; position ``i`` has index ``i + 1``."""
        self.leaders: dict[Term, ReplicaId] = {}
        self._entries: dict[tuple[Index, Term], tuple[int, Term]] = {}
        """By index and term: the digest of the data, and the term of the preceding entry."""
        self._no_ops: set[tuple[Index, Term]] = set()
        self._votes: dict[tuple[ReplicaId, Term], ReplicaId] = {}
        self._seen: dict[ReplicaId, _Seen] = {}
        self._sums: dict[Index, int] = {}

    def started(self, replica: ReplicaId) -> None:
        """Forgets the previous boot of a replica that starts from its disk."""
        self._seen[replica] = _Seen()

    def wrote(self, log: Log, entries: Sequence[Entry]) -> None:
        """Checks entries that were just written at the end of ``log``."""
        before = log.term(Index(entries[0].index - 1))
        for entry in entries:
            found = (_digest(entry), before)
            if entry.kind == EntryKind.NO_OP:
                self._no_ops.add((entry.index, entry.term))
            elif self._entries.setdefault((entry.index, entry.term), found) != found:
                self.fail(f"log matching: two different entries {entry!r}, or one behind different ones")
            if entry.term < before:
                self.fail(f"entry {entry!r} follows one of the later term {before}")
            if entry.kind == EntryKind.MEMBERSHIP:
                self._changes[entry.index, entry.term] = decode_membership(entry.data)
            before = entry.term

    def observed(self, replica: Ordering, log: Log, *, settled: bool) -> None:
        """Checks a replica after a step. ``settled``: no write is refused, so that its log on disk is
        complete."""
        seen = self._seen[replica.id]
        if replica.term < seen.term:
            self.fail(f"replica {replica.id}: term {replica.term} after {seen.term}")
        if replica.commit < seen.commit:
            self.fail(f"replica {replica.id}: commit goes back from {seen.commit} to {replica.commit}")
        if not seen.applied <= replica.applied <= replica.commit <= replica.last_index:
            self.fail(
                f"replica {replica.id}: applied {seen.applied}, then {replica.applied},"
                f" commit {replica.commit}, last {replica.last_index}"
            )
        applied = seen.applied
        seen.term, seen.commit, seen.applied = replica.term, replica.commit, replica.applied
        if replica.role == Role.LEADER:
            self._observe_leader(replica, seen, log, settled)
        if settled and seen.verified < replica.commit:
            self._observe_commit(replica, seen, log, applied)

    def sent(self, message: Message, durable: Image, live: Image, *, settled: bool) -> None:
        """Checks that whatever a sent message promises is already durable on the sender's disk."""
        kind, sender, term = message.kind, message.sender, message.term
        if sender <= durable.tombstones.get(self.group, 0):
            self.fail(f"replica {sender} speaks after it was destroyed: {message!r}")
        if kind in _WITHOUT_PROMISE:
            return
        state = durable.hard_states.get(self.group)
        if state is None or state.term < term:
            self.fail(f"replica {sender} speaks in term {term}, its disk would keep {state}")
        if kind in (MessageKind.VOTE, MessageKind.VIEW_REQUEST):
            self._voted(sender, term, sender)
        elif kind in (MessageKind.VOTE_REPLY, MessageKind.VIEW_REPORT) and not message.reject:
            self._voted(sender, term, message.receiver)
            if kind == MessageKind.VOTE_REPLY and state.term == term and state.vote != message.receiver:
                self.fail(f"replica {sender} votes for {message.receiver}, its disk would keep {state}")
        elif kind == MessageKind.APPEND_REPLY and not message.reject and state.term == term:
            # Only replies of the current term are checked. A reply of an earlier term, held back by a refused
            # write, describes a log that a later leader may have truncated since, like a reply delayed in the
            # network.
            kept = durable.log(self.group)
            if kept.last_index() < message.index:
                self.fail(f"replica {sender} acknowledges {message.index}, keeps {kept.last_index()}")
            log, index, written_state = live.log(self.group), message.index, live.hard_states.get(self.group)
            # By a later leader, but not yet durably.
            is_cut = written_state is not None and written_state.term > term
            if settled and not is_cut and log.last_index() >= index:
                written = log.term(index) if index > log.base else self.ledger[index - 1].term
                if not kept.holds(index, written):
                    self.fail(f"replica {sender} acknowledges {written}/{message.index}, not yet kept")

    def flushed(self, index: Index, total: int) -> None:
        """Checks the hash of a replica's state as of ``index``."""
        if self._sums.setdefault(index, total) != total:
            self.fail(f"two replicas differ in their state at applied index {index}")

    def fail(self, what: str) -> NoReturn:
        """Raises InvariantViolation with the group's id."""
        raise InvariantViolation(f"group {self.group}: {what}")

    def _observe_leader(self, replica: Ordering, seen: _Seen, log: Log, settled: bool) -> None:
        term = replica.term
        if self.leaders.setdefault(term, replica.id) != replica.id:
            self.fail(f"two leaders in term {term}: {self.leaders[term]} and {replica.id}")
        if not settled or seen.led == term:
            return
        seen.led = term
        index = len(self.ledger)
        while index and self.ledger[index - 1].known_in >= term:
            index -= 1
        if index and not log.holds(Index(index), self.ledger[index - 1].term):
            self.fail(f"leader completeness: {replica.id} leads term {term} without committed entry {index}")

    def _recall(self, log: Log, known_in: Term) -> None:
        """Adds the entries that ``log`` has already compacted to the ledger, from the entries seen written.
        After a period of refused writes, one write can both show entries as committed and compact them."""
        term, missing = log.term(log.base), []
        for index in range(log.base, len(self.ledger), -1):
            is_unsure = (index, term) in self._no_ops
            digest, before = (_EITHER, term) if is_unsure else self._entries[Index(index), term]
            missing.append(_Committed(term, digest, known_in))
            term = before
        for line in reversed(missing):
            self._enter(line)

    def _enter(self, line: _Committed) -> None:
        """Adds a committed entry to the ledger."""
        self.ledger.append(line)
        index = Index(len(self.ledger))
        following = self._changes.get((index, line.term))
        if following is not None and line.digest == self._entries[index, line.term][0]:
            before = self.memberships[-1][1]
            if not quorums_overlap(before, following):
                self.fail(f"a majority of {following} may have no voter of {before}")
            self.memberships.append((index, following))

    def _observe_commit(self, replica: Ordering, seen: _Seen, log: Log, applied: Index) -> None:
        """Adds the replica's newly committed entries to the ledger, or compares them with it. ``applied`` is
        the replica's applied index before this step, which determines the membership that it committed
        with."""
        if log.last_index() < replica.commit:
            self.fail(f"replica {replica.id} calls {replica.commit} committed, wrote {log.last_index()}")
        if log.base > len(self.ledger):
            self._recall(log, replica.term)
        # Compacted entries were verified earlier, on this replica or on the one that sent the snapshot.
        for index in range(max(seen.verified, log.base) + 1, replica.commit + 1):
            entry = log.entry(Index(index))
            if index > len(self.ledger):
                self._check_kept(entry, applied)
                self._enter(_Committed(entry.term, _digest(entry), replica.term))
            else:
                line = self.ledger[index - 1]
                if line.term != entry.term or line.digest not in (_digest(entry), _EITHER):
                    self.fail(f"replica {replica.id} commits {entry!r}, {line.term}/{index} was committed")
        seen.verified = replica.commit

    def _check_kept(self, entry: Entry, applied: Index) -> None:
        """Checks that a committed entry is durable on a quorum of some membership that was in force at or
        after index ``applied``. Later memberships count, because other replicas may already have applied
        them."""
        kept = {
            disk.durable.replicas[self.group].identity.replica: True
            for disk in self._disks
            if self.group in disk.durable.replicas and _keeps(disk.durable.log(self.group), entry)
        }
        for index, membership in reversed(self.memberships):
            if joint_vote(membership, kept) == Vote.WON:
                return
            if index <= applied:
                break
        if self._is_merged():
            return
        self.fail(
            f"entry {entry!r} is called committed, {len(kept)} disks keep it: of replicas {sorted(kept)},"
            f" the membership is {self.memberships[-1][1]}"
        )

    def _is_merged(self) -> bool:
        """Whether the group has given up all its slots, which shows in a member having been destroyed. Only
        such a group destroys current members, even one that has just acknowledged an entry."""
        present = self.memberships[-1][1]
        members = (*present.incoming, *present.outgoing)
        return any(disk.durable.tombstones.get(self.group) in members for disk in self._disks)

    def _voted(self, replica: ReplicaId, term: Term, candidate: ReplicaId) -> None:
        if self._votes.setdefault((replica, term), candidate) != candidate:
            self.fail(f"replica {replica} votes twice in term {term}")


class SlotChecks:
    """Checks over all groups that no two serve a slot, and that epochs and revisions only grow."""

    def __init__(self) -> None:
        self.owners: dict[int, GroupId] = {}
        """By slot: the group that serves it."""
        self._served: dict[GroupId, dict[int, int]] = {}
        self._seen_at: dict[GroupId, Index] = {}
        """By group: the highest applied index at which one of its replicas reported the slots that it
        serves."""
        self._epochs: dict[int, tuple[int, GroupId]] = {}
        """By slot: its last epoch, and the group that had it."""
        self._left_at: dict[int, int] = {}
        """By slot: the revision at which its last owner stopped serving it."""

    def observed(self, group: GroupId, applied: Index, revision: int, served: Mapping[int, int]) -> None:
        """Checks the slots that a replica serves as of ``applied``. Call it when they may have changed."""
        if applied < self._seen_at.get(group, Index(0)):
            return  # A lagging replica reports outdated ownership.
        self._seen_at[group] = applied
        before = self._served.get(group, {})
        if served == before:
            return
        self._served[group] = dict(served)
        for slot in before.keys() - served.keys():
            del self.owners[slot]
            self._left_at[slot] = revision
        for slot, epoch in served.items():
            if before.get(slot) != epoch:
                self._begins(group, slot, epoch, revision)

    def _begins(self, group: GroupId, slot: int, epoch: int, revision: int) -> None:
        other = self.owners.get(slot, group)
        if other != group:
            raise InvariantViolation(f"slot {slot} is served by groups {other} and {group}, epoch {epoch}")
        last = self._epochs.get(slot, (0, group))
        if epoch < last[0] or (epoch == last[0] and group != last[1]):
            raise InvariantViolation(f"slot {slot} has epoch {epoch} in group {group} after {last}")
        if revision < self._left_at.get(slot, 0):
            raise InvariantViolation(
                f"group {group} takes slot {slot} at revision {revision}, its last owner was at"
                f" {self._left_at[slot]}"
            )
        self.owners[slot] = group
        self._epochs[slot] = epoch, group


class SessionChecks:
    """Checks that a session which ended in a group never returns there, on any replica."""

    def __init__(self, group: GroupId) -> None:
        self._group = group
        self._seen_alive: dict[int, Index] = {}
        """By session: the highest applied index at which a replica had it."""
        self._seen_gone: dict[int, Index] = {}
        """By session: the lowest applied index at which a replica no longer had it."""
        self._former: dict[ReplicaId, frozenset[int]] = {}

    def started(self, replica: ReplicaId) -> None:
        """Forgets the previous boot of a replica that starts from its disk."""
        self._former.pop(replica, None)

    def observed(self, replica: ReplicaId, applied: Index, alive: Iterable[int]) -> None:
        """Checks the sessions of a replica that has applied up to ``applied``."""
        now = frozenset(alive)
        former = self._former.get(replica, frozenset())
        if now == former:
            return
        self._former[replica] = now
        for number in sorted(now):
            self._seen_alive[number] = max(self._seen_alive.get(number, Index(0)), applied)
            self._judge(number)
        for number in sorted(former - now):
            self._seen_gone[number] = min(self._seen_gone.get(number, applied), applied)
            self._judge(number)

    def _judge(self, number: int) -> None:
        gone = self._seen_gone.get(number)
        if gone is not None and self._seen_alive[number] >= gone:
            raise InvariantViolation(f"group {self._group}: session {number} is back after its end at {gone}")


def quorums_overlap(one: Membership, other: Membership) -> bool:
    """Whether every majority of one membership has a voter in common with every majority of the other."""
    voters = sorted({*one.incoming, *one.outgoing, *other.incoming, *other.outgoing})
    return not any(
        joint_vote(one, dict.fromkeys(side, True)) == Vote.WON
        and joint_vote(other, {voter: True for voter in voters if voter not in side}) == Vote.WON
        for size in range(1, len(voters))
        for side in combinations(voters, size)
    )


def _keeps(log: Log, entry: Entry) -> bool:
    index = entry.index
    return log.holds(index, entry.term) and (index <= log.base or log.entry(index).kind == entry.kind)


def _digest(entry: Entry) -> int:
    return xxh3_64_intdigest(entry.data, seed=entry.kind)
