"""Planted bugs in the handling of elements that no client has got."""

from __future__ import annotations

from quorate.primitives.host.clients.deduplication import DeduplicationTable
from quorate.primitives.host.commands import Commands
from quorate.primitives.types.queue import machine as queues
from quorate.primitives.wire.records import Command, CommandBatch, Unsent
from quorate.shards.replica.group import intake
from quorate.shards.replica.group.undelivered import Undelivered
from tests.mutations.registry import Patch, mutation, swap

RULE = "an element is delivered once, or returns to its queue"
SUITES = ("dead-takers", "queue")


@mutation(
    "unsent-only-in-memory", "No log record says which elements reached no client.", rule=RULE, suites=SUITES
)
def _unsent_only_in_memory(patch: Patch) -> None:
    patch.setattr(Undelivered, "build_marks", lambda self, applier, session, answerable, unapplied: [])


@mutation(
    "retry-keeps-the-mark", "An element that a retry has fetched stays marked.", rule=RULE, suites=SUITES
)
def _retry_keeps_the_mark(patch: Patch) -> None:
    not_next = Commands._answer_out_of_sequence

    def keeping(
        self: Commands, dedup: DeduplicationTable, sequence: int, retry: Command | CommandBatch
    ) -> bytes | None:
        was_marked = self._unsent.has(dedup, sequence)
        answer = not_next(self, dedup, sequence, retry)
        if was_marked:
            self._unsent.apply(Unsent(retry.slot, retry.epoch, dedup.session, [sequence]))
        return answer

    patch.setattr(Commands, "_answer_out_of_sequence", keeping)


@mutation(
    "mark-behind-a-retry", "A leader marks a call whose retry it has proposed.", rule=RULE, suites=SUITES
)
def _mark_behind_a_retry(patch: Patch) -> None:
    patch.setattr(intake, "calls_in", lambda records: set())


@mutation(
    "inherited-takes-unmarked",
    "A leader does not check the sessions that it inherits for calls to mark.",
    rule=RULE,
    suites=SUITES,
)
def _inherited_takes_unmarked(patch: Patch) -> None:
    patch.setattr(Undelivered, "check", lambda self, numbers: None)


@mutation(
    "element-sent-to-a-waiter",
    "A queue removes the element for a waiting call before its client has fetched it.",
    rule=RULE,
    suites=("waiting-takes",),
)
def _element_sent_to_a_waiter(patch: Patch) -> None:
    swap(patch, queues, "_await", queues._take)


@mutation(
    "unfetched-element-stays-aside",
    "The end of a session does not put back the elements that are set aside for it.",
    rule=RULE,
    suites=("waiting-takes",),
)
def _unfetched_element_stays_aside(patch: Patch) -> None:
    patch.setattr(queues, "_return_aside", lambda ctx, session: False)
