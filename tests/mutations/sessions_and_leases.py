"""Planted bugs in sessions: leases, numbers and stored answers, registrations, waiters, boots."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from quorate.primitives.errors import Code
from quorate.primitives.host.clients.deduplication import DeduplicationTable
from quorate.primitives.host.clients.sessions import Session, SessionTable
from quorate.primitives.host.commands import Commands
from quorate.primitives.wire.records import Command, Register, encode_answer
from quorate.raftgroup.types import Index, Term
from quorate.router.session.leasing.leases import LeaseClock
from quorate.shards.replica.group import applying
from quorate.shards.replica.group.follower_reads import FollowerReads
from quorate.shards.replica.group.leases import LeaderLeases
from quorate.shards.replica.group.linearizable_reads import LeaseCheck
from quorate.shards.replica.group.proposals import Waiters
from quorate.shards.replica.group.reads import Reads
from quorate.shards.replica.interfaces.requests import ProposedEntry
from quorate.shards.replica.messages.forwarding import Forwarding
from quorate.shards.replica.messages.outbox import Outbox
from quorate.shards.runtime.peers.link import PeerLink
from tests.mutations.registry import Patch, mutation
from tests.mutations.suites import BOOTS, LEASES, SESSIONS

EARLY_MS = 900


@mutation(
    "expiry-before-the-lease-ends",
    "A leader proposes expiries before the leases have run out.",
    rule="a lease ends at the client before it ends in the group",
    suites=LEASES,
)
def _expiry_before_the_lease_ends(patch: Patch) -> None:
    expired = LeaderLeases.pop_expired
    patch.setattr(LeaderLeases, "pop_expired", lambda self, now_ms: expired(self, now_ms + EARLY_MS))


@mutation(
    "renewal-by-a-stale-leader",
    "A leader confirms leases without a ReadIndex round begun after the keepalive's arrival.",
    rule="a lease ends at the client before it ends in the group",
    suites=("scenes", *LEASES),
)
def _renewal_by_a_stale_leader(patch: Patch) -> None:
    confirm = Reads.confirm

    def at_once(self: Reads, question: LeaseCheck, now_ms: int) -> None:
        confirm(self, question, now_ms)
        waiting = self.linearizable
        asked = [one for one in waiting._queued if isinstance(one, LeaseCheck)]
        waiting._queued = [one for one in waiting._queued if not isinstance(one, LeaseCheck)]
        waiting._serving.append((self._replica.applied, list(asked)))

    patch.setattr(Reads, "confirm", at_once)


@mutation(
    "lease-counted-from-the-answer",
    "A client counts its lease from the arrival of the confirmation, not from its own sending.",
    rule="a lease ends at the client before it ends in the group",
    suites=LEASES,
)
def _lease_counted_from_the_answer(patch: Patch) -> None:
    confirm = LeaseClock.confirm
    patch.setattr(LeaseClock, "confirm", lambda self, now_ms, sent_ms: confirm(self, now_ms, now_ms))


@mutation(
    "lease-revived",
    "A lease that was lost lives again when a late confirmation comes.",
    rule="fencing tokens grow with each grant, and a client gives up its lease in time",
    suites=LEASES,
)
def _lease_revived(patch: Patch) -> None:
    def reviving(self: LeaseClock, now_ms: int, sent_ms: int) -> None:
        self.is_lost = False
        self.confirmed_ms = max(self.confirmed_ms, sent_ms)

    patch.setattr(LeaseClock, "confirm", reviving)


@mutation(
    "lease-not-judged-by-ones-own-clock",
    "A client believes in its leases until the group says that they ended.",
    rule="fencing tokens grow with each grant, and a client gives up its lease in time",
    suites=LEASES,
)
def _lease_not_judged_by_ones_own_clock(patch: Patch) -> None:
    patch.setattr(LeaseClock, "is_alive", lambda self, now_ms: not self.is_lost)


@mutation(
    "expiring-lease-renewed",
    "A leader that proposed a session's expiry goes on confirming its lease.",
    rule="a proposed expiry ends renewals, and a new leader restarts all leases",
    suites=LEASES,
)
def _expiring_lease_renewed(patch: Patch) -> None:
    patch.setattr(LeaderLeases, "is_expiring", lambda self, number: False)


@mutation(
    "leases-not-counted-anew",
    "A new leader counts leases from long before its election.",
    rule="a proposed expiry ends renewals, and a new leader restarts all leases",
    suites=LEASES,
)
def _leases_not_counted_anew(patch: Patch) -> None:
    elected = LeaderLeases.on_elected

    def impatient(self: LeaderLeases, now_ms: int, sessions: Iterable[tuple[int, bytes, int]]) -> None:
        elected(self, now_ms - 10_000, sessions)

    patch.setattr(LeaderLeases, "on_elected", impatient)


@mutation(
    "duplicate-table-dropped",
    "A command that comes again takes effect again.",
    rule="stored answers are replicated state, and none is evicted",
    suites=SESSIONS,
)
def _duplicate_table_dropped(patch: Patch) -> None:
    apply = Commands.apply

    def forgetful(self: Commands, command: Command) -> bytes | None:
        session = self._alive.get(command.number)
        dedup = session.dedups.get(command.slot) if session is not None else None
        if dedup is not None and command.sequence <= dedup.last:
            dedup.last = command.sequence - 1
        return apply(self, command)

    patch.setattr(Commands, "apply", forgetful)


@mutation(
    "answers-evicted-at-the-cap",
    "At the cap a stored answer gives way to the next one.",
    rule="at a limit, new requests are refused and nothing is evicted",
    suites=SESSIONS,
)
def _answers_evicted_at_the_cap(patch: Patch) -> None:
    apply = Commands.apply

    def evicting(self: Commands, command: Command) -> bytes | None:
        session = self._alive.get(command.number)
        dedup: DeduplicationTable | None = session.dedups.get(command.slot) if session is not None else None
        if dedup is not None and dedup.held >= self._answers_stored_max:
            dedup.drop(1)
        return apply(self, command)

    patch.setattr(Commands, "apply", evicting)


@mutation(
    "repeated-registration-counts-again",
    "A registration that comes again makes another session.",
    rule="a repeated registration creates no second session",
    suites=SESSIONS,
)
def _repeated_registration_counts_again(patch: Patch) -> None:
    register = SessionTable.register

    def doubling(self: SessionTable, record: Register, revision: int, ignores_holders: bool) -> Any:
        present: Session | None = self._by_id.get(record.session_id)
        if present is not None and present.count == record.count:
            record = record._replace(count=record.count + 1)
        return register(self, record, revision, ignores_holders)

    patch.setattr(SessionTable, "register", doubling)


@mutation(
    "session-brought-back",
    "A registration that was delayed brings an ended session back.",
    rule="a repeated registration creates no second session",
    suites=SESSIONS,
)
def _session_brought_back(patch: Patch) -> None:
    end = SessionTable.end

    def forgetful(self: SessionTable, session: Session) -> bool:
        kept = end(self, session)
        if kept:
            self._ended_counts.delete(session.id)
        return kept

    patch.setattr(SessionTable, "end", forgetful)


@mutation(
    "slot-epoch-unchecked-at-apply",
    "A command is applied whatever its slot's epoch is by then.",
    rule="a slot's epoch is checked when a command is proposed and when it is applied",
    suites=SESSIONS,
)
def _slot_epoch_unchecked_at_apply(patch: Patch) -> None:
    apply = Commands.apply

    def careless(self: Commands, command: Command) -> bytes | None:
        return apply(self, command._replace(epoch=self._epochs.get(command.slot, command.epoch)))

    patch.setattr(Commands, "apply", careless)


class _AnyTerm(int):
    """A term that equals every other term."""

    __hash__ = int.__hash__

    def __eq__(self, other: object) -> bool:
        return True

    def __ne__(self, other: object) -> bool:
        return False


@mutation(
    "waiters-matched-by-index-only",
    "Whoever waits for an entry is answered for whatever is committed at its index.",
    rule="a waiting call is matched by term and index, or its outcome is unknown",
    suites=SESSIONS,
)
def _waiters_matched_by_index_only(patch: Patch) -> None:
    add = Waiters.add

    def loose(self: Waiters, index: Index, pending: ProposedEntry) -> None:
        add(self, index, ProposedEntry(Term(_AnyTerm(pending.term)), pending.records, pending.origins))

    patch.setattr(Waiters, "add", loose)
    patch.setattr(Waiters, "clear", lambda self: [])


@mutation(
    "unknown-fate-told-as-refusal",
    "Calls that wait when leadership is lost are answered as if nothing had happened.",
    rule="a waiting call is matched by term and index, or its outcome is unknown",
    suites=SESSIONS,
)
def _unknown_fate_told_as_refusal(patch: Patch) -> None:
    refusal = encode_answer(Code.OVERLOADED, 0)

    def lose(self: applying.ApplyPipeline, origins: Iterable[Any], outbox: Outbox) -> None:
        for origin in origins:
            outbox.answer(origin, refusal)

    patch.setattr(applying.ApplyPipeline, "answer_lost", lose)


@mutation(
    "answer-to-an-earlier-boot",
    "What another node answers to an earlier boot of this one is taken for an answer to this boot.",
    rule="a late answer counts for the boot that asked",
    suites=BOOTS,
)
def _answer_to_an_earlier_boot(patch: Patch) -> None:
    begin = Forwarding.__init__
    patch.setattr(Forwarding, "__init__", lambda self, boot_id: begin(self, bytes(len(boot_id))))


@mutation(
    "proof-for-an-earlier-boot",
    "A proof of freshness that an earlier boot asked for counts for this one's round.",
    rule="a late answer counts for the boot that asked",
    suites=("engine-unit", *BOOTS, "reads"),
)
def _proof_for_an_earlier_boot(patch: Patch) -> None:
    patch.setattr(FollowerReads, "set_first_number", lambda self, number: None)


@mutation(
    "queued-for-an-earlier-boot",
    "What was queued for an earlier boot of a peer is sent to its next one.",
    rule="a restarted peer gets nothing that was queued for its earlier boot",
    suites=BOOTS,
)
def _queued_for_an_earlier_boot(patch: Patch) -> None:
    begin = PeerLink.__init__
    links: dict[str, PeerLink] = {}

    def faithful(self: PeerLink, name: str, link: Any, *more: Any, **options: Any) -> None:
        begin(self, name, link, *more, **options)
        former = links.get(name)
        if former is not None and not former.queue.is_empty:
            for field in ("_urgent", "_lanes", "_lane_order", "_last_lane_number", "_queued_bytes"):
                setattr(self.queue, field, getattr(former.queue, field))
            self.backlog.set()
        links[name] = self

    patch.setattr(PeerLink, "__init__", faithful)
