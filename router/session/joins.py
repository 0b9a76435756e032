"""Slots that have moved to a group, and wait to join the client's registration there.

The client's row in such a slot, with all that it holds, has a lease that nobody renews. The client trusts it
for as long as the former group had confirmed. Before that time is over, a JOIN passes the row to the client's
own registration (``primitives/host/moving/joining.py``), and the slot's commands go on with the same numbers.
The row of an idle slot is left to expire. If the client uses the slot later, a JOIN begins a new incarnation.

Whatever becomes of a slot here, the client's other slots are not concerned. ``tests/models/moved_lease.py``
has the rules.
"""

from __future__ import annotations

from typing import Final

from quorate.primitives.errors import Code
from quorate.primitives.handles.handle import LeaseState
from quorate.primitives.wire.codec import pack
from quorate.primitives.wire.ids import GroupId, SlotId
from quorate.primitives.wire.records import Answer, SessionOp, Type
from quorate.router.session.calls import Call, CallKind, SessionContext, client_closed
from quorate.router.session.connections import Outgoing
from quorate.router.session.leases import LeaseClock
from quorate.router.session.pipelines import Pipeline
from quorate.router.session.registrations import MOVING_MS, Registration, end_request
from quorate.router.session.slot_commands import Pace, SlotCommands


class _Join:
    """What the client knows of its row in a slot."""

    __slots__ = ("clock", "number", "request")

    def __init__(self, clock: LeaseClock | None) -> None:
        self.clock: Final = clock
        """The lease of the row; None if a new one is to begin."""
        self.number = 0
        """The registration that may have got a row in the slot; 0 before the first JOIN."""
        self.request: Call | None = None
        """The last JOIN, or the END_SESSION of a client that closes."""


class Joins(SlotCommands):
    """The slots that wait to join the registration ``own``. The ``active`` ones have a request to send."""

    __slots__ = ("_is_closing", "_joins", "_own", "check_ms")

    def __init__(self, group: GroupId, context: SessionContext, pace: Pace, own: Registration) -> None:
        super().__init__(group, context, pace)
        self._own: Final = own
        self._joins: Final[dict[int, _Join]] = {}
        self._is_closing = False
        self.check_ms = 0
        """When :meth:`check` has something to do, if there are any slots."""

    def clock(self, slot: int) -> LeaseClock | None:
        return self._joins[slot].clock or self._own.lease

    def _is_used(self, slot: int) -> bool:
        join = self._joins[slot]
        held = join.clock is not None and join.clock.is_in_use
        return held or join.number != 0 or join.request is not None or not self.pipelines[slot].is_idle

    @property
    def is_in_use(self) -> bool:
        """Whether any slot has commands under way, or something is held in it."""
        return any(self._is_used(slot) for slot in self._joins)

    @property
    def is_owed_answer(self) -> bool:
        """Whether an answer is outstanding."""
        return any(one.request is not None and one.request.link is not None for one in self._joins.values())

    def lease_state(self, now_ms: int) -> str:
        """``suspended`` if something is held whose lease was confirmed long ago, else ``connected``."""
        for join in self._joins.values():
            if join.clock is not None and join.clock.is_in_use and join.clock.suspends_ms() <= now_ms:
                return LeaseState.SUSPENDED
        return LeaseState.CONNECTED

    # --- Coming and going ---------------------------------------------------------------------------

    def arrived(self, now_ms: int, pipeline: Pipeline, previous: LeaseClock) -> None:
        """Takes a slot whose numbering goes on, with its lease as the former group last confirmed it."""
        clock = previous.successor(self.group)
        if pipeline.lease is not None:
            pipeline.lease.follow(clock)
        pipeline.forget_requests()
        for call in pipeline.calls():
            call.group, call.request = self.group, 0  # An answer that is held back counts no more.
        self._put(pipeline, clock)
        self._own.keepalive_ms = self.check_ms = now_ms

    def _begin(self, pipeline: Pipeline, number: int = 0) -> None:
        """Takes a slot in which a new incarnation is to begin."""
        pipeline.incarnation = self._context.next_incarnation()
        self._put(pipeline, None, number)

    def _put(self, pipeline: Pipeline, clock: LeaseClock | None, number: int = 0) -> None:
        join = self._joins[pipeline.slot] = _Join(clock)
        join.number = number
        self.pipelines[pipeline.slot] = pipeline
        self.rewind_pipeline(pipeline)

    def _pop(self, slot: int) -> Pipeline:
        self.hold_back(slot)
        request = self._joins.pop(slot).request
        if request is not None:
            request.forget_request()
        return self.pipelines.pop(slot)

    def hand_over(self, slot: int) -> tuple[Pipeline, LeaseClock | None]:
        join = self._joins[slot]
        if join.clock is not None and not self._is_orphan(join):
            return self._pop(slot), join.clock
        return self._drop(slot), None

    def _drop(self, slot: int) -> Pipeline:
        """Gives up the client's row in a slot. Returns the calls that are to be numbered anew."""
        clock, pipeline = self._joins[slot].clock, self._pop(slot)
        if clock is not None:
            clock.lose()
            if clock.is_in_use or pipeline.is_busy:
                self._context.lost.append(clock)
        return self._end_pipeline(pipeline)

    def _lose(self, slot: int) -> None:
        """Gives up a row. If the registration may have it, a new incarnation must take its place: the
        client's keepalives would keep what it holds for good."""
        number = self._joins[slot].number
        pipeline = self._drop(slot)
        if self._own.uses(number):
            self._begin(pipeline, number)
        elif len(pipeline.waiting):
            self._begin(pipeline)

    def lose_all(self) -> list[Call]:
        """Gives up all rows, because the session ends. Returns the calls that are to be numbered anew."""
        return [call for slot in list(self._joins) for call in self._drop(slot).waiting.drain()]

    def leave(self) -> bool:
        """Releases what the client holds in these slots, because it closes. Returns whether that is done."""
        self._is_closing = True
        for slot, join in list(self._joins.items()):
            if join.request is not None and join.request.kind == CallKind.END_SESSION:
                continue
            is_needed, pipeline = join.clock is not None and self._is_used(slot), self._pop(slot)
            if join.clock is not None:
                join.clock.lose()
            for call in self._end_pipeline(pipeline, client_closed).waiting.drain():
                self._context.finish(call, None, client_closed())
            if is_needed:
                self._put(Pipeline(slot), None)
                self._joins[slot].request = end_request(self._context, self.group, pipeline.incarnation, slot)
                self.active[slot] = self.pipelines[slot]
        return not self._joins

    # --- Time ---------------------------------------------------------------------------------------

    def _is_orphan(self, join: _Join) -> bool:
        """Whether the row may have passed to a registration that is over."""
        return join.number != 0 and not self._own.uses(join.number)

    def _is_lost(self, now_ms: int, join: _Join) -> bool:
        return self._is_orphan(join) or (join.clock is not None and not join.clock.is_alive(now_ms))

    def check(self, now_ms: int) -> None:
        """Gives up the rows whose leases are over, and finds slots in which a caller has begun to hold what
        it was granted before the move."""
        if now_ms < self.check_ms:
            return
        self.check_ms = now_ms + max(MOVING_MS, self._context.settings.keepalive_urgent_ms)
        for slot, join in list(self._joins.items()):
            if self._is_lost(now_ms, join):
                self._lose(slot)
            elif join.clock is not None:
                self.check_ms = min(self.check_ms, join.clock.deadline_ms)
                if join.request is None and join.clock.is_in_use:
                    self.active[slot] = self.pipelines[slot]
            elif not self._is_used(slot):
                self._pop(slot)

    # --- Requests and answers -----------------------------------------------------------------------

    def rewind(self) -> None:
        """Sends all unanswered requests again, because their connection is of no use any more."""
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
        """Whether a JOIN waits to be sent."""
        return bool(self.active) and not self._is_closing

    def take_unjoined(self) -> None:
        """Takes from the registration the slots that cannot begin with an ordinary command."""
        own = self._own
        for slot, pipeline in list(own.active.items()):
            if not pipeline.incarnation and own.is_ready and self._context.must_join(slot):
                own.hold_back(slot)
                self._begin(own.pipelines.pop(slot))

    def add_requests(self, now_ms: int, outgoing: Outgoing) -> bool:
        """Adds the requests that may be sent now. Returns whether there was room for all."""
        own = self._own
        for slot in list(self.active):
            join = self._joins[slot]
            if self._is_lost(now_ms, join):
                self._lose(slot)
                if slot not in self._joins:
                    continue
                join = self._joins[slot]
            call = join.request
            if call is None:
                if self._is_closing or own.lease is None or not own.is_ready:
                    continue
                # The registration's end frees the row, and must not come before the time promised for it.
                if join.clock is not None and join.clock.confirmed_ms > own.lease.confirmed_ms:
                    continue
                join.number = own.number
                call = join.request = self._join_request(self.pipelines[slot])
            del self.active[slot]
            if call.link is None:
                self._pace.sent(now_ms, call)
                if not outgoing.add(self.group, call, self._record(call)):
                    return False
        return True

    def _join_request(self, pipeline: Pipeline) -> Call:
        call = Call(CallKind.JOIN, Type.SESSION, SessionOp.JOIN, pack([pipeline.incarnation]), b"")
        call.group, call.slot = self.group, SlotId(pipeline.slot)
        return call

    def _record(self, call: Call) -> bytes:
        if call.kind == CallKind.END_SESSION:
            return call.body
        context = self._context
        head = self.pipelines[call.slot].head(context.session_id, self._own.number, context.epoch(call.slot))
        return call.command_record(head, 0, ())

    def answered(self, now_ms: int, call: Call, answer: Answer) -> None:
        slot, own = call.slot, self._own
        if call.kind == CallKind.END_SESSION:
            self._pop(slot)
            return
        own.check_lease(now_ms)
        if answer.code == Code.SESSION_LOST and not self._is_orphan(self._joins[slot]):
            own.reported_gone(now_ms)
        if answer.code == Code.CONDITION or self._is_lost(now_ms, self._joins[slot]):
            self._lose(slot)
        elif answer.code == Code.OK:
            self._pace.succeeded()
            own.take_in(self._pop(slot))
        else:  # The group's leader may not know the cluster's level yet.
            self._pace.block(now_ms)
            self.rewind_pipeline(self.pipelines[slot])
