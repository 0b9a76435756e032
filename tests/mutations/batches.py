"""Planted bugs in batches of commands, at the applier and at the client."""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Any

from quorate.primitives.errors import Code
from quorate.primitives.host.clients.deduplication import DeduplicationTable
from quorate.primitives.host.commands import Commands
from quorate.primitives.host.context import WAITER, HostContext
from quorate.primitives.wire.ids import GroupId
from quorate.primitives.wire.records import Answer, CommandBatch, encode_answer, encode_batch_answer
from quorate.router.session.calls import Call
from quorate.router.session.core import SessionCore
from quorate.router.session.delivery.groups import GroupSession
from quorate.router.session.delivery.pipelines import Pipeline
from quorate.router.session.network.connections import Outgoing
from quorate.router.session.network.routes import NodeLink
from quorate.router.wire.frames import HEADER_BYTES, AnswerReader, encode_answers
from tests.mutations.registry import Patch, mutation
from tests.mutations.suites import BATCHES

RULE = "each command of a batch is judged by itself"


def _before(patch: Patch, change: Callable[[CommandBatch, DeduplicationTable | None], CommandBatch]) -> None:
    """Changes batches before they are applied."""
    apply = Commands.apply_batch

    def applied(self: Commands, batch: CommandBatch) -> bytes:
        session = self._alive.get(batch.number)
        dedup = None if session is None else session.dedups.get(batch.slot)
        return apply(self, change(batch, dedup))

    patch.setattr(Commands, "apply_batch", applied)


def _parts(answer: bytes) -> list[bytes]:
    """The answers of a batch's commands; none if one answer is for all of them."""
    reader = AnswerReader(encode_answers([(0, answer)])[HEADER_BYTES:])
    parts = []
    while reader.next():
        if reader.is_part:
            parts.append(encode_answer(*reader.answer()))
    return parts


@mutation(
    "batch-takes-effect-again",
    "A batch that comes again takes effect again.",
    rule="stored answers are replicated state, and none is evicted",
    suites=BATCHES,
)
def _batch_takes_effect_again(patch: Patch) -> None:
    def forgetful(batch: CommandBatch, dedup: DeduplicationTable | None) -> CommandBatch:
        if dedup is not None and batch.sequence <= dedup.last:
            dedup.last = batch.sequence - 1
        return batch

    _before(patch, forgetful)


@mutation(
    "batch-acknowledges-its-own",
    "A batch acknowledges commands of its own, whose answers may be lost.",
    rule=RULE,
    suites=BATCHES,
)
def _batch_acknowledges_its_own(patch: Patch) -> None:
    _before(patch, lambda batch, _: batch._replace(acknowledged=batch.sequence + len(batch.bodies)))


@mutation(
    "batch-ignores-exceptions",
    "A batch acknowledges what it names as its exceptions, too.",
    rule=RULE,
    suites=("batches-unit", "batches-properties"),
)
def _batch_ignores_exceptions(patch: Patch) -> None:
    _before(patch, lambda batch, _: batch._replace(exceptions=()))


@mutation(
    "batch-answered-in-another-order",
    "Answers of a batch change places.",
    rule=RULE,
    suites=("together", "batches-unit", "batches-properties"),
)
def _batch_answered_in_another_order(patch: Patch) -> None:
    apply = Commands.apply_batch

    def turned(self: Commands, batch: CommandBatch) -> bytes:
        answer = apply(self, batch)
        parts = _parts(answer)
        return encode_batch_answer(parts[::-1]) if parts else answer

    patch.setattr(Commands, "apply_batch", turned)


@mutation(
    "batch-waits",
    "A command of a batch may wait, and is answered twice.",
    rule=RULE,
    suites=("batches-unit",),
)
def _batch_waits(patch: Patch) -> None:
    def defer(self: HostContext) -> bytes:
        self.is_deferred = True
        return WAITER.pack(self.session, self._current_instance.key[0], self.sequence)

    patch.setattr(HostContext, "defer", defer)


@mutation(
    "batch-s-rest-lost",
    "What is left of a batch whose answers are too large takes its numbers, without effect.",
    rule=RULE,
    suites=("batches-unit",),
)
def _batch_s_rest_lost(patch: Patch) -> None:
    apply = Commands.apply_batch

    def careless(self: Commands, batch: CommandBatch) -> bytes:
        answer = apply(self, batch)
        if any(part[0] == Code.ANSWERS_FULL for part in _parts(answer)):
            dedup = self._alive[batch.number].dedups[batch.slot]
            dedup.last = batch.sequence + len(batch.bodies) - 1
        return answer

    patch.setattr(Commands, "apply_batch", careless)


@mutation(
    "batch-at-an-old-epoch",
    "A batch is applied whatever its slot's epoch is by then.",
    rule="a slot's epoch is checked when a command is proposed and when it is applied",
    suites=("batches-unit",),
)
def _batch_at_an_old_epoch(patch: Patch) -> None:
    apply = Commands.apply_batch

    def careless(self: Commands, batch: CommandBatch) -> bytes:
        return apply(self, batch._replace(epoch=self._epochs.get(batch.slot, batch.epoch)))

    patch.setattr(Commands, "apply_batch", careless)


@mutation(
    "batch-s-answers-to-the-wrong-calls",
    "A client gives the answers of a batch to its calls in another order.",
    rule=RULE,
    suites=("together", "batches-unit", "batches-properties"),
)
def _batch_s_answers_to_the_wrong_calls(patch: Patch) -> None:
    add_batch = Outgoing.add_batch

    def turned(self: Outgoing, group: GroupId, calls: list[Call], record: bytes) -> bool:
        has_room = add_batch(self, group, calls, record)
        first = calls[0].request
        for at, call in enumerate(reversed(calls)):
            call.request = first + at
            self._link.requests[first + at] = call
        calls[-1].batch_size = len(calls)
        return has_room

    patch.setattr(Outgoing, "add_batch", turned)


@mutation(
    "batch-over-a-gap",
    "Calls whose numbers do not follow each other share a record.",
    rule=RULE,
    suites=BATCHES,
)
def _batch_over_a_gap(patch: Patch) -> None:
    def joined(self: Pipeline, window: int) -> list[Call]:
        calls: list[Call] = []
        while len(calls) < 64 and (call := self.next(window)) is not None:
            calls.append(call)
            other = self._resend[0] if self._resend else self.waiting.first()
            is_alone = call.deferred or call.is_cancelled or call.type <= 2
            if other is None or is_alone or not other.can_batch_after(call):
                break
        return calls

    patch.setattr(Pipeline, "take", joined)


@mutation(
    "batch-s-refusal-goes-for-the-first",
    "The refusal of a whole batch reaches only the first of its calls.",
    rule=RULE,
    suites=("batches-unit", "together"),
)
def _batch_s_refusal_goes_for_the_first(patch: Patch) -> None:
    def refused(
        self: SessionCore, now_ms: int, link: NodeLink, group: GroupSession, first: Call, answer: Answer
    ) -> None:
        self._apply_answer(now_ms, link, group, first, answer)

    patch.setattr(SessionCore, "_on_batch_refused", refused)


@mutation(
    "given-back-as-answered",
    "A call that goes on under the next registration counts as answered: it is not sent again.",
    rule="what is not answered is sent again",
    suites=("batches-unit", "together"),
)
def _given_back_as_answered(patch: Patch) -> None:
    renew = Pipeline.renew

    def marked(self: Pipeline) -> Any:
        returned = list(self.unapplied)
        pipeline = renew(self)
        for call in returned:
            call.is_answered = True
        return pipeline

    patch.setattr(Pipeline, "renew", marked)


@mutation(
    "run-cut-keeps-its-revision",
    "The rest of a batch that is acknowledged in part gets the revisions of the calls before it.",
    rule="stored answers are replicated state, and none is evicted",
    suites=BATCHES,
)
def _run_cut_keeps_its_revision(patch: Patch) -> None:
    acknowledge = DeduplicationTable._acknowledge_runs

    def forgetful(self: DeduplicationTable, floor: int, exceptions: Collection[int]) -> None:
        before = {id(run): run.revision for run in self._runs}
        acknowledge(self, floor, exceptions)
        for run in self._runs:
            run.revision = before[id(run)]

    patch.setattr(DeduplicationTable, "_acknowledge_runs", forgetful)
