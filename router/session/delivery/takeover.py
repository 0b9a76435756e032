"""Continues a session whose previous client ran in another node. ``primitives/host/clients/takeovers.py``
explains the protocol.

The client sends TAKE_OVER to every data group. Each answer lets it *adopt* the session's rows there: a *row*
is the session's deduplication table and grants in one slot. The client continues each row's sequence numbers,
and withdraws the waiting calls. It releases all grants except those that the program has *claimed*, that is,
asked to keep. The lease counts from when the answered request was sent.

No other call, not even a read, goes to a group until that group has answered. The group is then *fenced*. So
a write of the previous client either takes effect before the program's next call in that group, or never
does. A group that is down does not delay calls to other groups.

A session uses few groups, but must ask all. When a node fails with many sessions, these requests would delay
the few on which grants depend. So the client can *postpone* the groups that no call needs yet. It must ask
them soon, too: they may have entries of the session, which no claim names.

The difficult case is a slot that moves during the takeover, since its rows may be missing from both groups'
answers. So the client accepts an answer only if it matches the client's shard map. A slot is a *stray* if it
leaves a group before that group's answer is accepted. The client then asks the slot's new group again. Only a
request that it makes after learning of the move counts for that slot. For the group's other slots an earlier
request counts too, so moves of slots without rows cannot starve the takeover.

Even so, the client cannot know all rows. A slot may move to a group that is not fenced yet, and the previous
client may create a row there. That row's id (incarnation) is a session number, which may equal this client's
number in another group. This client's first write could then be mistaken for a retry. So this client creates
each row with a JOIN, under an id that includes the session's generation. That costs one round trip for each
slot that the client starts to use.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Any, Final, NamedTuple

from quorate.primitives.errors import Code
from quorate.primitives.wire.codec import pack
from quorate.primitives.wire.ids import GROUP_SLOT, SYSTEM_GROUP, PrimitiveId, SlotId
from quorate.primitives.wire.records import Answer, SessionOp, TakeOver, Type, encode_take_over
from quorate.primitives.wire.takeovers import SessionSlotState, TakeoverResult, decode_takeover_result
from quorate.router.session.calls import NO_ARGUMENTS, Call, CallKind, CallQueue, SessionContext
from quorate.router.session.delivery.groups import GroupSession
from quorate.router.session.delivery.pipelines import Pipeline
from quorate.router.session.delivery.registrations import MOVING_KEEPALIVE_MS
from quorate.router.session.leasing.leases import LeaseClock, SlotLease
from quorate.router.shardmap import ShardMap

GrantKey = tuple[PrimitiveId, tuple[Any, ...]]
"""Identifies a grant by its primitive and by the arguments of the command that releases it."""


class AdoptedGrant(NamedTuple):
    """A grant, such as a lock, that this client has taken over from the session's previous client. The
    program has asked to keep it, and its group has confirmed that the session still holds it."""

    type: int
    lease: SlotLease
    end_ms: int
    """When the grant expires, on the client's clock; -1 if it has no expiry."""


class Takeover:
    """The takeover of one session, in all groups."""

    __slots__ = (
        "_asked_strays",
        "_claimed",
        "_context",
        "_postponed",
        "_postponed_until_ms",
        "_refusal",
        "_strays",
        "adopted",
        "waiting",
    )

    def __init__(
        self, context: SessionContext, claimed: Collection[GrantKey], postponed_until_ms: int = 0
    ) -> None:
        """Before ``postponed_until_ms``, the client asks only the groups that a call needs."""
        self._context: Final = context
        self._claimed: Final = claimed
        self._strays: Final[set[int]] = set()
        self._asked_strays: Final[set[int]] = set()
        """The strays that have not moved since the latest TAKE_OVER was queued for their group."""
        self._postponed_until_ms = postponed_until_ms
        self._postponed: Final[dict[int, GroupSession]] = {}
        """The groups whose first TAKE_OVER is queued, but held back."""
        self._refusal: Answer | None = None
        """The answer that refused the takeover, because a newer client has already taken over the session.
        None if there was no refusal."""
        self.adopted: Final[dict[GrantKey, AdoptedGrant]] = {}
        self.waiting: Final = CallQueue()
        """The calls whose groups have not answered yet."""
        context.continue_session()

    def try_hold_back(self, group: GroupSession, call: Call) -> bool:
        """Holds ``call`` back if it must wait for its group's answer to TAKE_OVER, or fails it if the
        takeover was refused. Returns whether it did either."""
        if self._refusal is not None:
            self._context.conclude(call, self._refusal)
        elif (group.is_fenced and call.slot not in self._strays) or group.group == SYSTEM_GROUP:
            return False
        else:
            self.waiting.push(call)
            if self._postponed.pop(group.group, None) is not None:
                self._unblock(group)
        return True

    def stop_postponing(self) -> None:
        """Lets the requests of all groups go out."""
        for group in self._postponed.values():
            self._unblock(group)
        self._postponed.clear()
        self._postponed_until_ms = 0

    def _unblock(self, group: GroupSession) -> None:
        if group.blocked_until_ms == self._postponed_until_ms:  # Otherwise the group is in backoff.
            group.blocked_until_ms = 0

    def note_moves(self, moved: Collection[int], fenced: Collection[int], previous: ShardMap) -> None:
        """Records which slots in ``moved`` have left a group before that group's TAKE_OVER answer was
        accepted. Call it before these slots pass to their new groups. ``fenced`` are the groups whose answers
        were accepted."""
        self._strays.update([slot for slot in moved if previous.group(slot) not in fenced])
        self._asked_strays.difference_update(moved)
        if moved:  # A grant may have moved to a postponed group.
            self.stop_postponing()

    def ask(self, groups: Collection[GroupSession], shard_map: ShardMap) -> None:
        """Queues a TAKE_OVER request for each group that still needs one under ``shard_map``."""
        groups_with_strays = {shard_map.group(slot) for slot in self._strays}
        for group in groups:
            is_due = group.group != SYSTEM_GROUP and (
                not group.is_fenced or group.group in groups_with_strays
            )
            if group.group not in shard_map.groups:
                group.set_takeover_request(None)
            elif is_due and group.takeover_request is None and self._refusal is None:
                self._queue_request(group, shard_map)
                if self._postponed_until_ms and not group.is_fenced:
                    group.blocked_until_ms = self._postponed_until_ms
                    self._postponed[group.group] = group

    def _queue_request(self, group: GroupSession, shard_map: ShardMap) -> None:
        call = Call(
            CallKind.TAKE_OVER, Type.SESSION, 0, b"", encode_take_over(TakeOver(self._context.session_id))
        )
        call.group, call.slot = group.group, GROUP_SLOT
        self._asked_strays.update([slot for slot in self._strays if shard_map.group(slot) == group.group])
        group.set_takeover_request(call)

    def on_answer(self, now_ms: int, group: GroupSession, call: Call, answer: Answer) -> bool:
        """Handles a group's answer. Returns False if the client must ask again, perhaps with a newer map."""
        shard_map = self._context.shard_map
        assert shard_map is not None
        group.set_takeover_request(None)
        if answer.code == Code.DENIED and answer.revision:
            self._refusal = answer
            return True
        if answer.code == Code.OK:
            session_state = decode_takeover_result(answer.result)
            lease = LeaseClock(self._context.settings, group.group, session_state.number, call.sent_ms)
            if lease.is_alive(now_ms) and _matches_map(session_state, shard_map):
                group.on_success()
                self._adopt(now_ms, group, session_state, lease, shard_map)
                return True
        if answer.code in (Code.OK, Code.CONDITION):
            group.blocked_until_ms = now_ms + MOVING_KEEPALIVE_MS
        else:
            group.block(now_ms)
        self._queue_request(group, shard_map)
        return False

    def _adopt(
        self,
        now_ms: int,
        group: GroupSession,
        session_state: TakeoverResult,
        lease: LeaseClock,
        shard_map: ShardMap,
    ) -> None:
        is_first = not group.is_fenced
        group.is_fenced, group.used_ms = True, now_ms
        if is_first and session_state.number:
            group.own.adopt(lease)
        # If a slot has two deduplication tables, the previous client has abandoned the older one.
        for row in sorted(session_state.rows, key=lambda row: (row.is_inherited, -row.incarnation)):
            is_new = is_first or (row.is_inherited and row.slot in self._strays)
            is_used = (
                row.slot in group.own.pipelines
                or row.slot in group.own.idle
                or row.slot in group.joins.pipelines
            )
            if is_new and not is_used and row.epoch == shard_map.epoch(row.slot):
                self._adopt_row(now_ms, group, row, lease)
        found = [slot for slot in self._asked_strays if shard_map.group(slot) == group.group]
        self._strays.difference_update(found)
        self._asked_strays.difference_update(found)

    def _adopt_row(self, now_ms: int, group: GroupSession, row: SessionSlotState, lease: LeaseClock) -> None:
        pipeline = Pipeline(row.slot)
        pipeline.continue_after(row.incarnation, row.last)
        slot_lease = pipeline.lease = SlotLease(lease)
        # Keep the lease alive, because the client cannot know which map entries and state machines rely on
        # the session.
        slot_lease.pin()
        if row.is_inherited:
            group.joins.on_slot_arrived(now_ms, pipeline, lease)
        else:
            group.own.adopt_pipeline(pipeline)
        commands = group.commands_of(row.slot)
        for sequence, primitive, partition in row.calls:
            # A placeholder for the previous client's call, so that the group keeps that call's answer.
            call = _make_command(group, row, primitive, partition, Type.SESSION, SessionOp.NOOP, NO_ARGUMENTS)
            call.sequence, call.sends, call.deferred, call.is_answered = sequence, 1, True, True
            pipeline.deferred[sequence] = call
            withdrawal = commands.withdraw(call)
            if withdrawal is not None:
                withdrawal.done = True
        for primitive, partition, type_, op, args, remaining_ms in row.grants:
            if (key := (primitive, tuple(args))) in self._claimed:
                end_ms = lease.confirmed_ms + remaining_ms if remaining_ms >= 0 else -1
                self.adopted[key] = AdoptedGrant(type_, slot_lease, end_ms)
            else:
                commands.add(_make_command(group, row, primitive, partition, type_, op, pack(args)))


def _matches_map(session_state: TakeoverResult, shard_map: ShardMap) -> bool:
    """Whether ``shard_map`` includes all slot moves that affect the registration in a TAKE_OVER answer. A
    slot that has just arrived in the group is ignored, since its previous group reports that move."""
    epochs_match = all(
        row.is_inherited or row.epoch == shard_map.epoch(row.slot) for row in session_state.rows
    )
    return epochs_match and session_state.map_version <= shard_map.version


def _make_command(
    group: GroupSession,
    row: SessionSlotState,
    primitive: PrimitiveId,
    partition: int,
    type: int,
    op: int,
    args: bytes,
) -> Call:
    """Creates a command for which no caller waits."""
    call = Call(CallKind.COMMAND, type, op, args, b"")
    call.group, call.slot, call.primitive, call.partition = (
        group.group,
        SlotId(row.slot),
        primitive,
        partition,
    )
    call.done = call.carry_on = True
    return call
