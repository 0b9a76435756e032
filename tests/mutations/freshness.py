"""Planted bugs in reads from any replica, and in watches."""

from __future__ import annotations

from typing import Any

from quorate.primitives.host.partitions.history import EVENT_ID
from quorate.raftgroup.types import Index
from quorate.router.session.network.connections import Outgoing
from quorate.router.session.reads import GroupReads
from quorate.router.session.watching import watches as session_watches
from quorate.router.session.watching.streams import WatchStream
from quorate.router.wire.watchframes import Watermark, WireEvent
from quorate.shards.engine.watches import group_watches as streams
from quorate.shards.engine.watches.contact import Contact
from quorate.shards.replica.group.follower_reads import FollowerReads
from quorate.shards.replica.messages.outbox import Outbox
from tests.mutations.registry import Patch, mutation
from tests.mutations.suites import READS, WATCHES


@mutation(
    "read-forgets-what-was-seen",
    "A client's sequential reads do not ask for state as new as it has seen.",
    rule="for no client time goes back",
    suites=READS,
)
def _read_forgets_what_was_seen(patch: Patch) -> None:
    add_requests = GroupReads.add_requests

    def forgetful(self: GroupReads, now_ms: int, outgoing: Outgoing) -> bool:
        seen, self.session.seen = self.session.seen, 0
        whole = add_requests(self, now_ms, outgoing)
        self.session.seen = max(seen, self.session.seen)
        return whole

    patch.setattr(GroupReads, "add_requests", forgetful)


@mutation(
    "causal-read-ignores-the-position",
    "A replica serves sequential and causal reads before it has applied what they ask for.",
    rule="a causal read sees its position",
    suites=READS,
)
def _causal_read_ignores_the_position(patch: Patch) -> None:
    due = FollowerReads.pop_due

    def heedless(self: FollowerReads, now_ms: int, applied: Index, revision: int, *, leads: bool) -> Any:
        return due(self, now_ms, applied, (1 << 64) - 1, leads=leads)

    patch.setattr(FollowerReads, "pop_due", heedless)


@mutation(
    "stale-read-without-a-proof",
    "A replica serves stale reads without a proof of how old its state is.",
    rule="who cannot prove the bound refuses",
    suites=READS,
)
def _stale_read_without_a_proof(patch: Patch) -> None:
    patch.setattr(FollowerReads, "_is_fresh", lambda self, one: True)


@mutation(
    "age-from-the-proofs-arrival",
    "The age of a replica's state counts from the arrival of the proof, not from when it was asked for.",
    rule="an age counts from the beginning of the round",
    suites=("reads-unit", "far-reads", "reads"),
)
def _age_from_the_proofs_arrival(patch: Patch) -> None:
    due = FollowerReads.pop_due

    def late(self: FollowerReads, now_ms: int, applied: Index, revision: int, *, leads: bool) -> Any:
        self._proofs = [proof._replace(began_ms=now_ms) for proof in self._proofs]
        return due(self, now_ms, applied, revision, leads=leads)

    patch.setattr(FollowerReads, "pop_due", late)


@mutation(
    "events-come-again",
    "A watch goes on some revisions before its last event, and takes what comes again.",
    rule="watches resume without a gap or a repeat",
    suites=WATCHES,
)
def _events_come_again(patch: Patch) -> None:
    take = WatchStream.accept

    def gullible(self: WatchStream, event: WireEvent, size: int) -> bool:
        self.buffered_event = 0
        return take(self, event, size)

    patch.setattr(WatchStream, "accept", gullible)
    patch.setattr(session_watches, "revision_of", lambda mark: max((mark >> 16) - 3, 0))


@mutation(
    "watch-resumes-too-late",
    "A client asks for events from beyond the next one on when a watch goes on.",
    rule="watches resume without a gap or a repeat",
    suites=WATCHES,
)
def _watch_resumes_too_late(patch: Patch) -> None:
    patch.setattr(session_watches, "revision_of", lambda mark: (mark >> 16) + 2)


@mutation(
    "watch-resumed-off-by-one",
    "A node begins a watch behind the event after the one asked for.",
    rule="watches resume without a gap or a repeat",
    suites=WATCHES,
)
def _watch_resumed_off_by_one(patch: Patch) -> None:
    patch.setattr(streams, "position_after", lambda revision: EVENT_ID.pack(revision + 1, 0xFFFF))


@mutation(
    "event-lost-on-the-way",
    "Of the events of a round the first is not sent, if there are more.",
    rule="watches resume without a gap or a repeat",
    suites=WATCHES,
)
def _event_lost_on_the_way(patch: Patch) -> None:
    whole = streams.GroupWatches._send_events

    def give(self: Any, concerned: Any, parts: list[bytes], outbox: Outbox) -> None:
        whole(self, concerned, parts[1:] if len(parts) > 1 else parts, outbox)

    patch.setattr(streams.GroupWatches, "_send_events", give)


@mutation(
    "marks-ahead-of-their-events",
    "Marks call a revision complete before its events are sent.",
    rule="events come before the answers that they led to",
    suites=WATCHES,
)
def _marks_ahead_of_their_events(patch: Patch) -> None:
    whole = streams.encode_watermarks

    def ahead(marks: list[Watermark]) -> bytes:
        return whole([mark._replace(revision=mark.revision + 1) for mark in marks])

    patch.setattr(streams, "encode_watermarks", ahead)


@mutation(
    "watch-stays-at-a-cut-off-node",
    "A node keeps the watches of a replica that is cut off from its group.",
    rule="a watch leaves a node that is cut off",
    suites=("lasting-watch",),
)
def _watch_stays_at_a_cut_off_node(patch: Patch) -> None:
    patch.setattr(Contact, "tick", lambda *arguments: [])
