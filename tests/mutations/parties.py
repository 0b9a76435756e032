"""Planted bugs in groups of clients, latches, barriers and id generators."""

from __future__ import annotations

from typing import Any

from quorate.primitives.errors import Code
from quorate.primitives.replicated.line import WaitQueueEntry
from quorate.primitives.replicated.machine import Context, Result
from quorate.primitives.types.barrier import machine as barrier_machine
from quorate.primitives.types.group import machine as group_machine
from quorate.primitives.types.group.machine import GroupMachine
from quorate.primitives.types.id_generator import machine as id_generator_machine
from quorate.primitives.types.latch import machine as latch_machine
from quorate.primitives.wire.records import U64
from tests.mutations.registry import Patch, mutation, swap


@mutation(
    "member-outlives-its-session",
    "A member stays in its group when its session ends.",
    rule="the end of a session releases everything at once",
    suites=("parties-unit", "group"),
)
def _member_outlives_its_session(patch: Patch) -> None:
    patch.setattr(GroupMachine, "session_ended", lambda self, ctx, session: True)


@mutation(
    "reply-of-another-member",
    "Some senders get a reply before a member has acknowledged the message.",
    rule="a sender gets the reply of the member that handled its message",
    suites=("parties-unit", "group"),
)
def _reply_of_another_member(patch: Patch) -> None:
    take = group_machine._deliver

    def hasty(ctx: Context, message: WaitQueueEntry, token: bytes) -> Result:
        answer = take(ctx, message, token)
        if ctx.revision % 5 == 0:
            reply = b"\xff\x00\x02\x03?" + message.load[U64.size :]
            ctx.answer(message.waiter, (Code.OK, reply))
        return answer

    patch.setattr(group_machine, "_deliver", hasty)


@mutation(
    "latch-opens-early",
    "A latch opens when one more client has to count down.",
    rule="nobody passes a latch before its count is 0",
    suites=("parties-unit", "latch"),
)
def _latch_opens_early(patch: Patch) -> None:
    put = latch_machine._set_count

    def early(ctx: Context, count: int) -> Result:
        if count == 1:
            latch_machine._GATE.open(ctx)
        return put(ctx, count)

    patch.setattr(latch_machine, "_set_count", early)


@mutation(
    "barrier-opens-early",
    "A barrier opens when one party is missing.",
    rule="nobody passes a barrier before all parties have come",
    suites=("parties-unit", "barrier"),
)
def _barrier_opens_early(patch: Patch) -> None:
    needed = barrier_machine._required_parties
    patch.setattr(barrier_machine, "_required_parties", lambda view: max(1, needed(view) - 1))


@mutation(
    "ids-given-twice",
    "The last id of some blocks is also the first of the next one.",
    rule="ids are unique",
    suites=("parties-unit", "id_generator"),
)
def _ids_given_twice(patch: Patch) -> None:
    take, last = id_generator_machine._take, id_generator_machine._last_id

    def greedy(ctx: Context, args: list[Any], body: bytes) -> Result:
        answer = take(ctx, args, body)
        if answer[0] == Code.OK and ctx.revision % 7 == 0:
            ctx.table(0).put(b"", U64.pack(last(ctx) - 1))
        return answer

    swap(patch, id_generator_machine, "_take", greedy)
