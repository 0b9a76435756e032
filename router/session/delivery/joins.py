"""Resumes the client's commands in slots that have moved to another group. This text explains why a command
takes effect only once, even if its slot moves.

The client's *row* in a slot is its deduplication table there, together with its grants in that slot
(``registrations.py``). Rows move together with the slot's data, and only one group serves a slot at a time
(``primitives/host/moving/moves.py``). So the slot's new group (the *target*) knows each command that the old
group (the *source*) has applied. The client only has to find its row again, and keep its sequence numbers:

1. A new shard map shows a higher epoch for the slot. The slot's pipeline (its command queue) passes to
   :class:`Joins`, and stops sending. In the target, the row has a lease that is not renewed. The client
   trusts that lease until the deadline that the source last confirmed (``LeaseClock.successor``).
2. The client registers with the target, or renews its lease there.
3. It sends a JOIN, which names the row by its id, the *incarnation*. The row passes to the client's
   registration (``primitives/host/moving/joining.py``).
4. That registration takes the pipeline, and repeats the unanswered commands with the same sequences.

For example, the source applies sequence 7 and freezes the slot. The answer is lost, and sequence 8 arrives
after the freeze. The client repeats both commands after the JOIN. The target returns the stored answer of 7,
and applies 8. A delayed copy of either command carries the old epoch, so every group refuses it
(``primitives/host/commands.py``).

The difficult case is a JOIN that finds no row. The target then creates an empty row and answers OK. It cannot
tell whether an old row has expired, or whether the client never had a row. The client can tell the
difference, because a row cannot expire while the client's lease for the slot is valid. If the row is missing
during that time, none of the client's commands was applied, and repeating them is safe. So the client accepts
an OK only while that lease is valid. Once the lease has expired, the grants are lost, and unanswered commands
fail with ``SessionLost`` instead of being repeated.

The client sends no JOIN for an idle slot, so its row there expires. If the client uses the slot later, a JOIN
with a higher incarnation begins a new row, so that the new sequence 1 is not mistaken for a retry. None of
this affects the client's other slots. ``tests/models/moved_lease.py`` shows that each rule for the lease is
needed.
"""

from __future__ import annotations

from typing import Final

from quorate.primitives.errors import Code
from quorate.primitives.handles.handle import LeaseState
from quorate.primitives.wire.codec import pack
from quorate.primitives.wire.ids import GroupId, SlotId
from quorate.primitives.wire.records import Answer, SessionOp, Type
from quorate.router.session.calls import Call, CallKind, SessionContext, client_closed_error
from quorate.router.session.delivery.pipelines import Pipeline
from quorate.router.session.delivery.registrations import MOVING_KEEPALIVE_MS, Registration, new_end_request
from quorate.router.session.delivery.slot_commands import Pace, SlotCommands
from quorate.router.session.leasing.leases import LeaseClock
from quorate.router.session.network.connections import Outgoing


class _Join:
    """The state of one JOIN request. A JOIN goes to the new group of a moved slot. It attaches the client's
    deduplication table and grants in that slot to the client's registration with that group."""

    __slots__ = ("clock", "number", "request")

    def __init__(self, clock: LeaseClock | None) -> None:
        self.clock: Final = clock
        """The lease of the client's state that moved here with the slot. None if the JOIN starts a new
        deduplication table."""
        self.number = 0
        """The session number in the most recent JOIN that was sent, or 0 if none was sent. The registration
        with that number may already own the client's state in the slot."""
        self.request: Call | None = None
        """The most recent JOIN request, or the END_SESSION request if the client is closing."""


class Joins(SlotCommands):
    """Holds back the client's commands for slots that have moved to this group. For each slot in use, it
    sends a JOIN request. The JOIN attaches the client's deduplication table and grants in the slot to the
    client's registration with the group. That registration then takes the commands over.

    ``active`` lists the slots that have a request to send.
    """

    __slots__ = ("_is_closing", "_joins", "_registration", "check_ms")

    def __init__(
        self, group: GroupId, context: SessionContext, pace: Pace, registration: Registration
    ) -> None:
        super().__init__(group, context, pace)
        self._registration: Final = registration
        self._joins: Final[dict[int, _Join]] = {}
        self._is_closing = False
        self.check_ms = 0
        """When :meth:`check` must run next. It matters only while slots wait for a JOIN."""

    def lease_clock(self, slot: int) -> LeaseClock | None:
        return self._joins[slot].clock or self._registration.lease

    def _is_used(self, slot: int) -> bool:
        join = self._joins[slot]
        holds_grant = join.clock is not None and join.clock.is_in_use
        return holds_grant or join.number != 0 or join.request is not None or not self.pipelines[slot].is_idle

    @property
    def is_in_use(self) -> bool:
        """Whether the client has unfinished requests or grants in any slot that has moved to this group and
        is not yet covered by its registration here."""
        return any(self._is_used(slot) for slot in self._joins)

    @property
    def is_owed_answer(self) -> bool:
        return any(
            join.request is not None and join.request.link is not None for join in self._joins.values()
        )

    def lease_state(self, now_ms: int) -> str:
        """Returns ``suspended`` if the client holds a grant in a slot that has just moved here, and the
        confirmation of that slot's lease is overdue. Otherwise returns ``connected``."""
        for join in self._joins.values():
            if join.clock is not None and join.clock.is_in_use and join.clock.suspension_time_ms() <= now_ms:
                return LeaseState.SUSPENDED
        return LeaseState.CONNECTED

    # --- Coming and going ---------------------------------------------------------------------------

    def on_slot_arrived(self, now_ms: int, pipeline: Pipeline, previous_lease: LeaseClock) -> None:
        """Takes over the command queue of a slot that has moved to this group, and keeps its sequence
        numbers. ``previous_lease`` is the slot's lease as the source group last confirmed it."""
        clock = previous_lease.successor(self.group)
        if pipeline.lease is not None:
            pipeline.lease.follow(clock)
        pipeline.forget_requests()
        for call in pipeline.calls():
            # This invalidates any answer that is being held back for the call.
            call.group, call.request = self.group, 0
        self._add_slot(pipeline, clock)
        self._registration.keepalive_ms = self.check_ms = (
            now_ms  # The JOIN may have to wait for a newer confirmation.
        )

    def _begin_new_table(self, pipeline: Pipeline, number: int = 0) -> None:
        """Queues a JOIN request that makes the group start an empty deduplication table for the client in a
        moved slot. ``pipeline`` is the slot's command queue, and gets a new id (incarnation) for that table.
        ``number`` is the session number of an earlier JOIN for the slot, or 0 if none was sent."""
        pipeline.incarnation = self._context.next_incarnation()
        self._add_slot(pipeline, None, number)

    def _add_slot(self, pipeline: Pipeline, clock: LeaseClock | None, number: int = 0) -> None:
        join = self._joins[pipeline.slot] = _Join(clock)
        join.number = number
        self.pipelines[pipeline.slot] = pipeline
        self.rewind_pipeline(pipeline)

    def _pop_slot(self, slot: int) -> Pipeline:
        self.hold_back(slot)
        request = self._joins.pop(slot).request
        if request is not None:
            request.forget_request()
        return self.pipelines.pop(slot)

    def hand_over(self, slot: int) -> tuple[Pipeline, LeaseClock | None]:
        join = self._joins[slot]
        # The slot has moved again before its JOIN was answered. Its lease keeps the deadline that it arrived
        # with.
        if join.clock is not None and not self._is_orphan(join):
            return self._pop_slot(slot), join.clock
        return self._drop(slot), None

    def _drop(self, slot: int) -> Pipeline:
        """Gives up the client's grants in a moved slot, and fails the commands that were sent there and not
        answered. Returns a new command queue with the remaining commands, which need new sequence numbers."""
        clock, pipeline = self._joins[slot].clock, self._pop_slot(slot)
        if clock is not None:
            clock.lose()
            if clock.is_in_use or pipeline.is_busy:
                self._context.lost.append(clock)
        return self._end_pipeline(pipeline)

    def _lose(self, slot: int) -> None:
        """Gives up the client's grants and unanswered commands in a moved slot.

        An earlier JOIN may already have attached these grants to the client's current registration.
        Keepalives would then keep them alive forever. In that case, this method queues a new JOIN, which
        discards the old grants and starts an empty deduplication table. It also does so if unsent commands
        are waiting.
        """
        number = self._joins[slot].number
        pipeline = self._drop(slot)
        if self._registration.uses(number):
            self._begin_new_table(pipeline, number)
        elif len(pipeline.waiting):
            self._begin_new_table(pipeline)

    def lose_all(self) -> list[Call]:
        """Gives up the client's grants and sent commands in all slots that still wait for a JOIN. Call this
        when the session ends. Returns the unsent commands, which can be sent under the next registration."""
        return [call for slot in list(self._joins) for call in self._drop(slot).waiting.drain()]

    def leave(self) -> bool:
        """Asks the group to release the client's grants in all slots that still wait for a JOIN. Call this
        when the client closes, because ending the registration would not release those grants. Returns True
        once all these requests are answered."""
        self._is_closing = True
        for slot, join in list(self._joins.items()):
            if join.request is not None and join.request.kind == CallKind.END_SESSION:
                continue
            is_needed, pipeline = join.clock is not None and self._is_used(slot), self._pop_slot(slot)
            if join.clock is not None:
                join.clock.lose()
            for call in self._end_pipeline(pipeline, client_closed_error).waiting.drain():
                self._context.finish(call, None, client_closed_error())
            # Ending the client's registration would not release the grants in this slot, unless the slot has
            # already joined it.
            if is_needed:
                self._add_slot(Pipeline(slot), None)
                self._joins[slot].request = new_end_request(
                    self._context, self.group, pipeline.incarnation, slot
                )
                self.active[slot] = self.pipelines[slot]
        return not self._joins

    # --- Time ---------------------------------------------------------------------------------------

    def _is_orphan(self, join: _Join) -> bool:
        """Returns whether the JOIN was sent under a registration that has since ended. The client's grants in
        the slot must then count as lost, because they may have ended with that registration."""
        return join.number != 0 and not self._registration.uses(join.number)

    def _is_lost(self, now_ms: int, join: _Join) -> bool:
        return self._is_orphan(join) or (join.clock is not None and not join.clock.is_alive(now_ms))

    def check(self, now_ms: int) -> None:
        """Checks the moved slots that still wait for a JOIN. If a slot's lease from its old group has
        expired, the client gives up its grants in that slot.

        A slot may have looked idle when it moved, because a grant, such as a lock, was still on its way to
        the caller. This method queues a JOIN for such a slot, to attach the grant to the registration.
        """
        if now_ms < self.check_ms:
            return
        self.check_ms = now_ms + max(MOVING_KEEPALIVE_MS, self._context.settings.keepalive_urgent_ms)
        for slot, join in list(self._joins.items()):
            if self._is_lost(now_ms, join):
                self._lose(slot)
            elif join.clock is not None:
                self.check_ms = min(self.check_ms, join.clock.deadline_ms)
                if join.request is None and join.clock.is_in_use:
                    self.active[slot] = self.pipelines[slot]
            elif not self._is_used(slot):
                self._pop_slot(slot)

    # --- Requests and answers -----------------------------------------------------------------------

    def rewind(self) -> None:
        """Queues the unanswered requests about moved slots to be sent again, as after a lost connection or a
        change of leader."""
        for pipeline in self.pipelines.values():
            self.rewind_pipeline(pipeline)

    def rewind_pipeline(self, pipeline: Pipeline) -> None:
        request = self._joins[pipeline.slot].request
        if request is not None:
            request.forget_request()
        if self._is_used(pipeline.slot):
            self.active[pipeline.slot] = pipeline

    @property
    def needs_registration(self) -> bool:
        """Whether the client must register with this group for the sake of a slot that has moved here. The
        slot's commands and grants can continue only under a registration with the new group."""
        return bool(self.active) and not self._is_closing

    def hold_back_unjoined(self) -> None:
        """Holds back commands that need a JOIN first. That is the case if the client is about to restart its
        sequence numbers in a slot at 1, and the slot has moved since the client first used it. The queued
        JOIN asks for an empty deduplication table. With the old table, the group would mistake the new
        commands for retries."""
        registration = self._registration
        for slot, pipeline in list(registration.active.items()):
            if not pipeline.incarnation and registration.is_ready and self._context.must_join(slot):
                registration.hold_back(slot)
                self._begin_new_table(registration.pipelines.pop(slot))

    def add_requests(self, now_ms: int, outgoing: Outgoing) -> None:
        """Adds the pending requests for moved slots to ``outgoing``, a connection's send buffer. A JOIN
        attaches a slot to the client's registration. An END_SESSION releases a slot's grants when the client
        closes."""
        registration = self._registration
        for slot in list(self.active):
            join = self._joins[slot]
            if self._is_lost(now_ms, join):
                self._lose(slot)
                if slot not in self._joins:
                    continue
                join = self._joins[slot]
            call = join.request
            if call is None:
                if self._is_closing or registration.lease is None or not registration.is_ready:
                    continue
                # After the JOIN, the grants in the slot end with the registration. Their holder trusts the
                # slot's lease until the JOIN is answered, so the registration's lease must last at least as
                # long.
                if join.clock is not None and join.clock.confirmed_ms > registration.lease.confirmed_ms:
                    continue
                # From now on this registration may own the deduplication table, even if no answer comes.
                join.number = registration.number
                call = join.request = self._join_request(self.pipelines[slot])
            del self.active[slot]
            if call.link is None:
                self._pace.sent(now_ms, call)
                outgoing.add(self.group, call, self._encode_request(call))

    def _join_request(self, pipeline: Pipeline) -> Call:
        call = Call(CallKind.JOIN, Type.SESSION, SessionOp.JOIN, pack([pipeline.incarnation]), b"")
        call.group, call.slot = self.group, SlotId(pipeline.slot)
        return call

    def _encode_request(self, call: Call) -> bytes:
        if call.kind == CallKind.END_SESSION:
            return call.body
        context = self._context
        head = self.pipelines[call.slot].head(
            context.session_id, self._registration.number, context.epoch(call.slot)
        )
        return call.command_record(head, 0, ())

    def on_answer(self, now_ms: int, call: Call, answer: Answer) -> None:
        slot, registration = call.slot, self._registration
        if call.kind == CallKind.END_SESSION:
            self._pop_slot(slot)
            return
        registration.check_lease(now_ms)
        if answer.code == Code.SESSION_LOST and not self._is_orphan(self._joins[slot]):
            registration.on_reported_gone(now_ms)
        # CONDITION means that this deduplication table has ended. An OK after the lease's end may mean that
        # the table had expired, and that the group has started an empty one.
        if answer.code == Code.CONDITION or self._is_lost(now_ms, self._joins[slot]):
            self._lose(slot)
        elif answer.code == Code.OK:
            self._pace.on_success()
            registration.adopt_pipeline(self._pop_slot(slot))
        else:
            self._pace.block(now_ms)
            self.rewind_pipeline(self.pipelines[slot])
