"""The commands that a session has for the slots of one group, and the pace at which it sends them."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from quorate.primitives.errors import SessionLost
from quorate.primitives.wire.codec import pack
from quorate.primitives.wire.ids import GroupId
from quorate.primitives.wire.records import Answer, SessionOp, Type
from quorate.router.session.calls import Call, CallKind, SessionContext, error_of, session_lost_error
from quorate.router.session.delivery.pipelines import Pipeline
from quorate.router.session.leasing.leases import LeaseClock, SlotLease
from quorate.router.session.settings import Backoff


class Pace:
    """The timeout and backoff state of the client's requests to one group."""

    __slots__ = ("_random", "_settings", "backoff", "blocked_until_ms", "stall_ms", "waiting_since_ms")

    def __init__(self, context: SessionContext) -> None:
        settings = context.settings
        self._random: Final = context.random
        self.backoff: Final = Backoff(context.random, settings.backoff_first_ms, settings.backoff_max_ms)
        self.blocked_until_ms = 0
        """The client sends no request to the group before this time."""
        self.waiting_since_ms: int | None = None
        """When the client began to wait for an answer that should come promptly (is not deferred). None if it
        waits for no such answer. The value may stay set until the next tick although all answers have
        arrived: an answer only updates it to the current time. That is cheaper than checking for other
        unanswered calls."""
        self._settings: Final = settings
        self.stall_ms = settings.stall_ms
        """The timeout for an answer that should come promptly. When it expires, the client tries another
        node."""

    def sent(self, now_ms: int, call: Call) -> None:
        """Records that ``call`` is being sent now. For a call that expects a prompt answer, starts the
        group's timeout unless that is already running."""
        call.sends += 1
        call.sent_ms = now_ms
        if call.deferred:
            if call.type == Type.CATALOG and call.owner is not None:
                call.owner.on_sending(now_ms, call)
        elif self.waiting_since_ms is None:
            self.waiting_since_ms = now_ms

    def block(self, now_ms: int, hint_ms: int = 0) -> None:
        """Pauses all requests to the group with exponential backoff. The pause lasts at least ``hint_ms``,
        the wait that the node has asked for. It has random jitter, so that clients that were refused together
        do not all retry together."""
        wait_ms = self.backoff.next_ms()
        if hint_ms > wait_ms:
            wait_ms = hint_ms + self._random.randrange(0, hint_ms // 2 + 1)
        self.blocked_until_ms = now_ms + wait_ms

    def on_success(self) -> None:
        """Resets the backoff and the timeout, because the group has served a request."""
        if self.backoff.tries:
            self.backoff.reset()
            self.stall_ms = self._settings.stall_ms


class SlotCommands:
    """The base class for objects that own the client's command queues (pipelines) in one group, one queue for
    each slot. ``Registration`` owns the queues that can send. ``Joins`` owns the queue of a slot that has
    just moved to the group, until the slot is attached to the client's registration."""

    __slots__ = ("_context", "_pace", "active", "group", "pipelines")

    def __init__(self, group: GroupId, context: SessionContext, pace: Pace) -> None:
        self.group: Final = group
        self._context: Final = context
        self._pace: Final = pace
        self.pipelines: dict[int, Pipeline] = {}
        self.active: dict[int, Pipeline] = {}
        """Pipelines that may have something to send."""

    def add(self, call: Call) -> None:
        """Queues a command. The commands of a slot are sent in the order in which they were added."""
        pipeline = self.pipeline(call.slot)
        pipeline.waiting.push(call)
        self.active[call.slot] = pipeline

    def pipeline(self, slot: int) -> Pipeline:
        pipeline = self.pipelines.get(slot)
        if pipeline is None:
            pipeline = self.pipelines[slot] = Pipeline(slot)
        return pipeline

    def withdraw(self, call: Call) -> Call | None:
        """Withdraws a cancelled ``call`` that may be waiting in the group, such as a lock request. Queues the
        withdrawal command and returns it.

        Returns None if the call needs no withdrawal. If such a call must be resent, a no-op uses up its
        sequence number.
        """
        if not call.deferred or not call.sends:
            return None
        withdrawal = Call(CallKind.COMMAND, Type.SESSION, SessionOp.WITHDRAW, pack([call.sequence]), b"")
        withdrawal.slot, withdrawal.primitive, withdrawal.partition = (
            call.slot,
            call.primitive,
            call.partition,
        )
        withdrawal.group = self.group
        withdrawal.carry_on = True
        withdrawal.withdraws, call.withdrawal = call, withdrawal
        pipeline = self.pipeline(call.slot)
        pipeline.waiting.push_front(withdrawal)  # It goes first, because a cancelled caller waits for it.
        self.active[call.slot] = pipeline
        return withdrawal

    def expects(self, call: Call) -> bool:
        """Whether ``call`` is still among its slot's sent and unfinished commands, so that an answer to it
        must be handled."""
        pipeline = self.pipelines.get(call.slot)
        sent_calls = None if pipeline is None else pipeline.deferred if call.deferred else pipeline.plain
        return sent_calls is not None and sent_calls.get(call.sequence) is call

    def rewind_pipeline(self, pipeline: Pipeline) -> None:
        """Queues a slot's unanswered commands to be sent again."""
        pipeline.forget_requests()
        pipeline.rewind()
        if pipeline.is_sendable(self._context.settings.window):
            self.active[pipeline.slot] = pipeline

    def hold_back(self, slot: int) -> None:
        """Stops sending a slot's commands until :meth:`rewind_pipeline` resumes them."""
        self.active.pop(slot, None)

    def refuse_waiting(self, answer: Answer) -> None:
        """Fails the calls that have no sequence number yet, because the group refuses to register the
        session."""
        error = error_of(answer)
        for pipeline in self.pipelines.values():
            for call in pipeline.waiting.drain():
                self._context.finish(call, answer, error)
        self.active.clear()

    def lease_clock(self, slot: int) -> LeaseClock | None:
        """Returns the lease on which the client's grants in ``slot`` depend now; None if there is none
        yet."""
        raise NotImplementedError

    def slot_lease(self, slot: int) -> SlotLease | None:
        """Returns the :class:`SlotLease` of ``slot``, or None before the first registration. That object
        counts the client's grants in the slot. It points to their current lease, even after the slot has
        moved."""
        lease = self.lease_clock(slot)
        if lease is None:
            return None
        pipeline = self.pipeline(slot)
        if pipeline.lease is None or pipeline.lease.clock is not lease:
            pipeline.lease = SlotLease(lease)
        return pipeline.lease

    def on_answer(self, now_ms: int, call: Call, answer: Answer) -> None:
        """Handles the group's answer to ``call``, a request that this object has sent."""
        raise NotImplementedError

    def hand_over(self, slot: int) -> tuple[Pipeline, LeaseClock | None]:
        """Removes a slot that has moved, so that its new group can take it over. Returns the slot's command
        queue and its lease. While that lease lasts, unanswered commands can be resent to the new group with
        the same sequence numbers. If the lease is None, the queue has only commands that need new sequence
        numbers."""
        raise NotImplementedError

    def _end_pipeline(
        self, pipeline: Pipeline, error: Callable[[], SessionLost] = session_lost_error
    ) -> Pipeline:
        """Fails the sent and unanswered commands in ``pipeline``, a slot's command queue, since their outcome
        is unknown. Returns a new queue with the commands that were never sent, or are known to have had no
        effect."""
        for call in (*pipeline.plain.values(), *pipeline.deferred.values()):
            call.forget_request()
            self._context.finish(call, None, error())
        for call in pipeline.waiting:
            if call.withdraws is not None:
                self._context.finish(call, None)
        return pipeline.renew()
