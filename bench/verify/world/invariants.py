"""The consensus invariants. After every simulation step, they are checked for the state that the step
changed.

Raft's properties (thesis, figure 3.2) are checked inductively. *Log matching*: entries with the same index
and term must have the same data and follow an entry of the same term. *Leader completeness* and *state
machine safety*: a shared list, the *ledger*, records every entry that any replica considers committed. Later
leaders and commits must agree with the ledger. When a vote or an acknowledgement leaves a node, whatever it
promises must already be durable.

The checks also record the sequence of the group's memberships. A committed entry must be durable on a quorum
of a membership that was in force, and the quorums of two consecutive memberships must overlap. A destroyed
replica never sends a message again.

These invariants also hold for NOPaxos, except that a no-op may take the place of an entry that is not
committed.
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
_UNKNOWN_DIGEST: Final = -1
"""A placeholder digest that matches any entry. It is used if an entry was compacted before the checks could
see whether a no-op had replaced the entry."""


class _Committed(NamedTuple):
    """A committed entry. ``known_in`` is the term of the first replica that considered it committed."""

    term: Term
    digest: int
    known_in: Term


class _ObservedState:
    """The last observed state of a replica. It is reset when the replica restarts."""

    __slots__ = ("applied", "commit", "led_term", "term", "verified")

    def __init__(self) -> None:
        self.term = Term(0)
        self.commit = Index(0)
        self.applied = Index(0)
        self.verified = Index(0)
        """The index up to which the replica's committed entries have been compared with the ledger."""
        self.led_term = Term(0)
        """The last term in which this replica passed the leader completeness check."""


class GroupChecks:
    """Checks the invariants of one group, across all its replicas and their restarts."""

    def __init__(self, group: GroupId, disks: Collection[Disk], initial_members: Membership) -> None:
        self.group = group
        self._disks = disks
        """The disks of all nodes that may have a voter."""
        self.memberships: list[tuple[Index, Membership]] = [(Index(0), initial_members)]
        """The committed memberships in order, each with the index of its entry."""
        self._changes: dict[tuple[Index, Term], Membership] = {}
        """The membership in each membership entry that any replica has written, keyed by the entry's (index,
        term)."""
        self.ledger: list[_Committed] = []
        """Committed entries; position ``i`` has index ``i + 1``."""
        self.leaders: dict[Term, ReplicaId] = {}
        self._entries: dict[tuple[Index, Term], tuple[int, Term]] = {}
        """Maps each written entry's (index, term) to the digest of its data and the term of the preceding
        entry."""
        self._no_ops: set[tuple[Index, Term]] = set()
        self._votes: dict[tuple[ReplicaId, Term], ReplicaId] = {}
        self._seen: dict[ReplicaId, _ObservedState] = {}
        self._state_hashes: dict[Index, int] = {}

    def on_started(self, replica: ReplicaId) -> None:
        """Resets the observed state of a replica that starts from its disk."""
        self._seen[replica] = _ObservedState()

    def check_written(self, log: Log, entries: Sequence[Entry]) -> None:
        """Checks entries that were just written at the end of ``log``."""
        previous_term = log.term(Index(entries[0].index - 1))
        for entry in entries:
            fingerprint = (_digest(entry), previous_term)
            if entry.kind == EntryKind.NO_OP:
                self._no_ops.add((entry.index, entry.term))
            elif self._entries.setdefault((entry.index, entry.term), fingerprint) != fingerprint:
                self.fail(f"log matching: two different entries {entry!r}, or one behind different ones")
            if entry.term < previous_term:
                self.fail(f"entry {entry!r} follows one of the later term {previous_term}")
            if entry.kind == EntryKind.MEMBERSHIP:
                self._changes[entry.index, entry.term] = decode_membership(entry.data)
            previous_term = entry.term

    def check_replica(self, replica: Ordering, log: Log, *, settled: bool) -> None:
        """Checks a replica after a step. ``settled`` means that no refused write is pending, so the replica's
        log on disk is complete."""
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
            self._record_vote(sender, term, sender)
        elif kind in (MessageKind.VOTE_REPLY, MessageKind.VIEW_REPORT) and not message.reject:
            self._record_vote(sender, term, message.receiver)
            if kind == MessageKind.VOTE_REPLY and state.term == term and state.vote != message.receiver:
                self.fail(f"replica {sender} votes for {message.receiver}, its disk would keep {state}")
        elif kind == MessageKind.APPEND_REPLY and not message.reject and state.term == term:
            # Only replies of the current term are checked. A refused write can hold back a reply of an
            # earlier term. Like a reply delayed in the network, that reply describes a log that a later
            # leader may have truncated since.
            durable_log = durable.log(self.group)
            if durable_log.last_index() < message.index:
                self.fail(f"replica {sender} acknowledges {message.index}, keeps {durable_log.last_index()}")
            log, index, written_state = live.log(self.group), message.index, live.hard_states.get(self.group)
            # A later leader may have truncated the log in a write that is not yet durable.
            may_be_truncated = written_state is not None and written_state.term > term
            if settled and not may_be_truncated and log.last_index() >= index:
                written_term = log.term(index) if index > log.base else self.ledger[index - 1].term
                if not durable_log.holds(index, written_term):
                    self.fail(f"replica {sender} acknowledges {written_term}/{message.index}, not yet kept")

    def check_state_hash(self, index: Index, state_hash: int) -> None:
        """Checks the hash of a replica's state as of ``index``."""
        if self._state_hashes.setdefault(index, state_hash) != state_hash:
            self.fail(f"two replicas differ in their state at applied index {index}")

    def fail(self, what: str) -> NoReturn:
        """Raises InvariantViolation with the group's id."""
        raise InvariantViolation(f"group {self.group}: {what}")

    def _observe_leader(self, replica: Ordering, seen: _ObservedState, log: Log, settled: bool) -> None:
        term = replica.term
        if self.leaders.setdefault(term, replica.id) != replica.id:
            self.fail(f"two leaders in term {term}: {self.leaders[term]} and {replica.id}")
        if not settled or seen.led_term == term:
            return
        seen.led_term = term
        index = len(self.ledger)
        while index and self.ledger[index - 1].known_in >= term:
            index -= 1
        if index and not log.holds(Index(index), self.ledger[index - 1].term):
            self.fail(f"leader completeness: {replica.id} leads term {term} without committed entry {index}")

    def _backfill_ledger(self, log: Log, known_in: Term) -> None:
        """Adds to the ledger the entries that ``log`` has already compacted. Reconstructs them from the
        writes observed earlier. This is needed after a period of refused writes, because a single write can
        then both commit and compact entries."""
        term, missing = log.term(log.base), []
        for index in range(log.base, len(self.ledger), -1):
            is_unsure = (index, term) in self._no_ops
            digest, previous_term = (
                (_UNKNOWN_DIGEST, term) if is_unsure else self._entries[Index(index), term]
            )
            missing.append(_Committed(term, digest, known_in))
            term = previous_term
        for committed in reversed(missing):
            self._add_to_ledger(committed)

    def _add_to_ledger(self, committed: _Committed) -> None:
        """Adds a committed entry to the ledger."""
        self.ledger.append(committed)
        index = Index(len(self.ledger))
        new_membership = self._changes.get((index, committed.term))
        if new_membership is not None and committed.digest == self._entries[index, committed.term][0]:
            old_membership = self.memberships[-1][1]
            if not quorums_overlap(old_membership, new_membership):
                self.fail(f"a majority of {new_membership} may have no voter of {old_membership}")
            self.memberships.append((index, new_membership))

    def _observe_commit(self, replica: Ordering, seen: _ObservedState, log: Log, applied: Index) -> None:
        """Adds the replica's newly committed entries to the ledger, or compares them with the ledger if it
        already has them. ``applied`` is the replica's applied index before this step. It determines the
        membership under which the replica committed the entries."""
        if log.last_index() < replica.commit:
            self.fail(f"replica {replica.id} calls {replica.commit} committed, wrote {log.last_index()}")
        if log.base > len(self.ledger):
            self._backfill_ledger(log, replica.term)
        # Compacted entries were verified earlier, on this replica or on the replica that sent the snapshot.
        for index in range(max(seen.verified, log.base) + 1, replica.commit + 1):
            entry = log.entry(Index(index))
            if index > len(self.ledger):
                self._check_durable(entry, applied)
                self._add_to_ledger(_Committed(entry.term, _digest(entry), replica.term))
            else:
                committed = self.ledger[index - 1]
                if committed.term != entry.term or committed.digest not in (_digest(entry), _UNKNOWN_DIGEST):
                    self.fail(
                        f"replica {replica.id} commits {entry!r}, {committed.term}/{index} was committed"
                    )
        seen.verified = replica.commit

    def _check_durable(self, entry: Entry, applied: Index) -> None:
        """Checks that a committed entry is durable on a quorum of some membership that was in force at or
        after index ``applied``. Later memberships count, because other replicas may already have applied
        them."""
        holders = {
            disk.durable.replicas[self.group].identity.replica: True
            for disk in self._disks
            if self.group in disk.durable.replicas and _has_entry(disk.durable.log(self.group), entry)
        }
        for index, membership in reversed(self.memberships):
            if joint_vote(membership, holders) == Vote.WON:
                return
            if index <= applied:
                break
        if self._is_merged():
            return
        self.fail(
            f"entry {entry!r} is called committed, {len(holders)} disks keep it:"
            f" of replicas {sorted(holders)}, the membership is {self.memberships[-1][1]}"
        )

    def _is_merged(self) -> bool:
        """Whether the group has been merged into other groups, and so has given up all its slots. This is
        detected by a destroyed current member. Only a merged group destroys current members, and it may
        destroy a member that has just acknowledged an entry."""
        membership = self.memberships[-1][1]
        members = (*membership.incoming, *membership.outgoing)
        return any(disk.durable.tombstones.get(self.group) in members for disk in self._disks)

    def _record_vote(self, replica: ReplicaId, term: Term, candidate: ReplicaId) -> None:
        if self._votes.setdefault((replica, term), candidate) != candidate:
            self.fail(f"replica {replica} votes twice in term {term}")


class SlotChecks:
    """Checks that no two groups serve the same slot, and that each slot's epoch and revision never
    decrease."""

    def __init__(self) -> None:
        self.owners: dict[int, GroupId] = {}
        """Maps each slot to the group that serves it."""
        self._served: dict[GroupId, dict[int, int]] = {}
        self._seen_at: dict[GroupId, Index] = {}
        """For each group, the highest applied index at which a replica reported the group's slots."""
        self._epochs: dict[int, tuple[int, GroupId]] = {}
        """Maps each slot to its latest epoch and the group that served the slot in that epoch."""
        self._left_at: dict[int, int] = {}
        """Maps each slot to the revision at which its previous owner stopped serving it."""

    def check_slots(self, group: GroupId, applied: Index, revision: int, served: Mapping[int, int]) -> None:
        """Checks the slots that a replica serves at the index ``applied``. Call this whenever those slots may
        have changed."""
        if applied < self._seen_at.get(group, Index(0)):
            return  # A lagging replica reports outdated ownership.
        self._seen_at[group] = applied
        served_before = self._served.get(group, {})
        if served == served_before:
            return
        self._served[group] = dict(served)
        for slot in served_before.keys() - served.keys():
            del self.owners[slot]
            self._left_at[slot] = revision
        for slot, epoch in served.items():
            if served_before.get(slot) != epoch:
                self._check_new_owner(group, slot, epoch, revision)

    def _check_new_owner(self, group: GroupId, slot: int, epoch: int, revision: int) -> None:
        current_owner = self.owners.get(slot, group)
        if current_owner != group:
            raise InvariantViolation(
                f"slot {slot} is served by groups {current_owner} and {group}, epoch {epoch}"
            )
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
    """Checks that once a session has ended in a group, it never reappears on any replica of that group."""

    def __init__(self, group: GroupId) -> None:
        self._group = group
        self._seen_alive: dict[int, Index] = {}
        """For each session, the highest applied index at which a replica had the session."""
        self._seen_gone: dict[int, Index] = {}
        """For each session, the lowest applied index at which a replica no longer had the session."""
        self._previous_sessions: dict[ReplicaId, frozenset[int]] = {}

    def on_started(self, replica: ReplicaId) -> None:
        """Forgets the sessions last seen on a replica, because it is starting from its disk."""
        self._previous_sessions.pop(replica, None)

    def check_sessions(self, replica: ReplicaId, applied: Index, alive: Iterable[int]) -> None:
        """Checks the sessions of a replica that has applied up to ``applied``."""
        current = frozenset(alive)
        previous = self._previous_sessions.get(replica, frozenset())
        if current == previous:
            return
        self._previous_sessions[replica] = current
        for number in sorted(current):
            self._seen_alive[number] = max(self._seen_alive.get(number, Index(0)), applied)
            self._check_not_revived(number)
        for number in sorted(previous - current):
            self._seen_gone[number] = min(self._seen_gone.get(number, applied), applied)
            self._check_not_revived(number)

    def _check_not_revived(self, number: int) -> None:
        gone_at = self._seen_gone.get(number)
        if gone_at is not None and self._seen_alive[number] >= gone_at:
            raise InvariantViolation(
                f"group {self._group}: session {number} is back after its end at {gone_at}"
            )


def quorums_overlap(first: Membership, second: Membership) -> bool:
    """Whether every majority of one membership has a voter in common with every majority of the other."""
    voters = sorted({*first.incoming, *first.outgoing, *second.incoming, *second.outgoing})
    return not any(
        joint_vote(first, dict.fromkeys(side, True)) == Vote.WON
        and joint_vote(second, {voter: True for voter in voters if voter not in side}) == Vote.WON
        for size in range(1, len(voters))
        for side in combinations(voters, size)
    )


def _has_entry(log: Log, entry: Entry) -> bool:
    index = entry.index
    return log.holds(index, entry.term) and (index <= log.base or log.entry(index).kind == entry.kind)


def _digest(entry: Entry) -> int:
    return xxh3_64_intdigest(entry.data, seed=entry.kind)
