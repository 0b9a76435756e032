"""One registration of the session with a group: its number, its lease and its numbered commands.

Commands get numbers while the registration is ``READY``. When its lease is lost, by the client's clock or by
word of the group, everything held under it and all deferred calls are lost at once, and it becomes
``LAPSED``. It then numbers no new commands, but sends unanswered ones again until the group answers each:
only the group knows whether they took effect. The remaining commands continue under a new registration.

When a slot moves to another group, its commands go on there under the same number, and the slot has a lease
of its own: a registration that came with the slot. The client keeps that while it may need the number in the
slot again, see :meth:`Registration.is_wanted`. If the slot returns later, a probe finds out whether the
number is free there.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum
from typing import Final

from quorate.primitives.codec import pack
from quorate.primitives.errors import Code, SessionLost
from quorate.primitives.handle import LeaseState
from quorate.primitives.ids import GROUP_SLOT, GroupId, SlotId
from quorate.primitives.records import (
    FOLLOWS_MOVES,
    Answer,
    EndSession,
    Register,
    SessionOp,
    Type,
    encode_end_session,
    encode_register,
)
from quorate.router.session.calls import (
    Call,
    CallKind,
    LeftRow,
    SessionContext,
    client_closed,
    error_of,
    session_lost,
)
from quorate.router.session.connections import Outgoing
from quorate.router.session.leases import LeaseClock, SlotLease
from quorate.router.session.pipelines import Pipeline
from quorate.router.session.settings import Backoff

MOVING_MS: Final = 100
"""While slots move, the client asks this often for the confirmation of a lease."""
REWINDS_MAX: Final = 3
"""A slot's commands are sent again at once this many times in a row. Then the client waits."""


class RegistrationState(Enum):
    """The state of a registration."""

    NONE = "none"
    REGISTERING = "registering"
    READY = "ready"
    LAPSED = "lapsed"
    LEAVING = "leaving"
    """The client is ending it."""


# Looking a member up in its class takes a noticeable part of a call's time.
_NONE: Final = RegistrationState.NONE
_REGISTERING: Final = RegistrationState.REGISTERING
_READY: Final = RegistrationState.READY
_LAPSED: Final = RegistrationState.LAPSED
_LEAVING: Final = RegistrationState.LEAVING


class Pace:
    """How a group answers this client, and when to send to it again."""

    __slots__ = ("_random", "_stall_first_ms", "backoff", "blocked_until_ms", "stall_ms", "waiting_since_ms")

    def __init__(self, context: SessionContext) -> None:
        settings = context.settings
        self._random: Final = context.random
        self.backoff: Final = Backoff(context.random, settings.backoff_first_ms, settings.backoff_max_ms)
        self.blocked_until_ms = 0
        """Nothing is sent before this time."""
        self.waiting_since_ms: int | None = None
        """Since when an answer is outstanding that should come at once; None if there is none."""
        self._stall_first_ms: Final = settings.stall_ms
        self.stall_ms = settings.stall_ms
        """How long to wait for such an answer before trying another node."""

    def sent(self, now_ms: int, call: Call) -> None:
        """Counts a request for ``call``."""
        call.sends += 1
        if self.waiting_since_ms is None and not call.deferred:
            self.waiting_since_ms = now_ms

    def block(self, now_ms: int, hint_ms: int = 0) -> None:
        """Sends nothing for a while, with exponential backoff, but at least for as long as the node has asked
        for. Clients that were refused together return at different times."""
        wait_ms = self.backoff.next_ms()
        if hint_ms > wait_ms:
            wait_ms = hint_ms + self._random.randrange(0, hint_ms // 2 + 1)
        self.blocked_until_ms = now_ms + wait_ms

    def succeeded(self) -> None:
        """The group served a request."""
        if self.backoff.tries:
            self.backoff.reset()
            self.stall_ms = self._stall_first_ms


class Registration:
    """A registration that the client made itself, or one that came with a ``slot`` from another group."""

    __slots__ = (
        "_context",
        "_end_request",
        "_is_confirmed",
        "_is_unknown",
        "_pace",
        "_register_request",
        "_registered_ms",
        "_source",
        "_wanted_until_ms",
        "active",
        "barred_in",
        "count",
        "group",
        "is_moving",
        "is_shared",
        "is_surplus",
        "keepalive_ms",
        "lease",
        "number",
        "pipelines",
        "slot",
        "state",
        "suspect_ms",
    )  # fmt: skip

    def __init__(self, group: GroupId, slot: int, context: SessionContext, pace: Pace) -> None:
        self.group: Final = group
        self.slot: Final = slot
        """``GROUP_SLOT`` if the client made it itself."""
        self._context: Final = context
        self._pace: Final = pace
        self.state = _NONE
        self.count = 0
        """The number of registrations so far."""
        self.number = 0
        """The session's number in the group, or in the slot. It stays until the group has ended it or given
        another one; 0 if there is none."""
        self.lease: LeaseClock | None = None
        self.pipelines: dict[int, Pipeline] = {}
        self.keepalive_ms = 0
        """When the next keepalive is due."""
        self.is_moving = False
        """Whether the group does not confirm the lease before the client has a newer shard map."""
        self.is_shared = False
        """Whether the group may count the slot's commands under the client's own registration there. It does
        if that has the same number, and the session had no row in the slot when that moved."""
        self.barred_in: list[Registration] = []
        """The client's own registrations that had the same number when the slot came to their group. If it
        brought a row, the group refuses that registration in the slot for good."""
        self.is_surplus = False
        """Whether it is not to be kept while idle, because too many slots have moved."""
        self.suspect_ms = 0
        """When to check next whether the lease is being confirmed."""
        self.active: dict[int, Pipeline] = {}
        """Pipelines that may have something to send."""
        self._register_request: Call | None = None
        self._registered_ms = 0
        self._end_request: Call | None = None
        self._source: Registration | None = None
        """With a slot that moved: the client's own registration in a former group, which has the number."""
        self._wanted_until_ms = 0
        """When to look again whether that still needs the number."""
        self._is_confirmed = False
        """Whether the group has confirmed the lease, so that it knew the registration."""
        self._is_unknown = False
        """The group does not know this registration, although its lease holds: the session had nothing in the
        slot when that moved, so no command that was sent took effect."""

    # --- Calls --------------------------------------------------------------------------------------

    def add(self, call: Call) -> None:
        """Takes a command. Those of a slot are sent in the order of these calls."""
        pipeline = self.pipeline(call.slot)
        pipeline.waiting.push(call)
        self.active[call.slot] = pipeline

    def pipeline(self, slot: int) -> Pipeline:
        """The commands of a slot."""
        pipeline = self.pipelines.get(slot)
        if pipeline is None:
            pipeline = self.pipelines[slot] = Pipeline(slot)
        return pipeline

    def withdraw(self, call: Call) -> Call | None:
        """Cancels a command that was sent. A no-op takes its number. For a deferred command, returns the
        command that withdraws it."""
        if not call.deferred or not call.sends or self.state is not _READY:
            return None
        withdraw = Call(CallKind.COMMAND, Type.SESSION, SessionOp.WITHDRAW, pack([call.sequence]), b"")
        withdraw.slot, withdraw.primitive, withdraw.partition = call.slot, call.primitive, call.partition
        withdraw.group = self.group
        withdraw.carry_on = True
        withdraw.withdraws, call.withdrawal = call, withdraw
        pipeline = self.pipeline(call.slot)
        pipeline.waiting.push_front(withdraw)
        self.active[call.slot] = pipeline
        return withdraw

    def expects(self, call: Call) -> bool:
        """Whether an answer to the command still matters."""
        pipeline = self.pipelines.get(call.slot)
        held = None if pipeline is None else pipeline.deferred if call.deferred else pipeline.plain
        return held is not None and held.get(call.sequence) is call

    @property
    def has_work(self) -> bool:
        """Whether there may be something to send."""
        state = self.state
        return bool(self.active) or state is _REGISTERING or state is _LAPSED or state is _LEAVING

    @property
    def is_in_use(self) -> bool:
        """Whether commands are under way or something is held."""
        held = self.lease is not None and self.lease.is_in_use
        return held or not all(pipeline.is_idle for pipeline in self.pipelines.values())

    def is_wanted(self, now_ms: int) -> bool:
        """Whether the slot should keep this registration although it is idle. The client may hold something
        under the same number in the group that the slot came from. If the slot returned there before an
        abandoned row has expired, its commands could not begin anew under that number, so the client would
        have to give that up. A registration that is barred from the slot can never begin anew there."""
        if now_ms < self._wanted_until_ms:
            return True
        source, pipeline = self._source, self.pipelines.get(self.slot)
        if source is None or pipeline is None or not pipeline.has_row:
            return False
        is_barred = any(own.uses(self.number) for own in self.barred_in)
        if not is_barred and not (source.uses(self.number) and source.holds_or_waits):
            return False
        self._wanted_until_ms = now_ms + self._context.settings.idle_ms
        return True

    def uses(self, number: int) -> bool:
        """Whether the registration is alive under this number."""
        return self.state is _READY and self.number == number

    @property
    def holds_or_waits(self) -> bool:
        """Whether something is held, or a call waits for a grant."""
        held = self.lease is not None and self.lease.is_in_use
        return held or any(pipeline.deferred for pipeline in self.pipelines.values())

    @property
    def is_owed_answer(self) -> bool:
        """Whether an answer is outstanding that should come at once."""
        pending = (self._register_request, self._end_request)
        return any(call is not None and call.link is not None for call in pending) or any(
            pipeline.plain for pipeline in self.pipelines.values()
        )

    def slot_lease(self, slot: int) -> SlotLease | None:
        """The lease as it covers a slot; None before the first registration."""
        lease = self.lease
        if lease is None:
            return None
        pipeline = self.pipeline(slot)
        if pipeline.lease is None or pipeline.lease.clock is not lease:
            pipeline.lease = SlotLease(lease)
        return pipeline.lease

    # --- Sending ------------------------------------------------------------------------------------

    def renew(self, now_ms: int) -> bool:
        """Gives up a number that is of no more use. Returns whether the client registers anew, which ends its
        former registration with the group."""
        if self.state is _READY and self._context.former_numbers and not self._probe_former_rows():
            self.give_up_number()
        if self.slot != GROUP_SLOT:
            return False
        if self.state is _LAPSED and self.is_drained:
            self.state = _NONE  # Give up the lapsed registration, whose calls are all answered.
            self._drop_numbers()
        if (self.state is _NONE or self.state is _LEAVING) and self.active:
            self._begin_registration(now_ms)
            return True
        return False

    def add_control_requests(self, now_ms: int, outgoing: Outgoing) -> bool:
        """Adds the requests that begin or end the registration. Returns whether there was room for all."""
        return self._add_control_request(now_ms, self._register_request, outgoing) and (
            self._add_control_request(now_ms, self._end_request, outgoing)
        )

    def _add_control_request(self, now_ms: int, call: Call | None, outgoing: Outgoing) -> bool:
        if call is None or call.link is not None:
            return True
        self._pace.sent(now_ms, call)
        return outgoing.add(self.group, call, call.body)

    def add_commands(self, now_ms: int, outgoing: Outgoing) -> bool:
        """Adds the commands that may be sent now. Returns whether there was room for all."""
        if self.state is not _READY and self.state is not _LAPSED:
            return True
        context, pace = self._context, self._pace
        window = context.settings.window if self.state is _READY else 0
        for slot, pipeline in list(self.active.items()):
            epoch = context.epoch(slot)
            while calls := pipeline.take(self.number, window):
                acknowledged, exceptions = pipeline.acknowledgement()
                for call in calls:
                    pace.sent(now_ms, call)
                call = calls[0]
                head = pipeline.head(context.session_id, call.number, epoch)
                if len(calls) == 1:
                    record = call.command_record(head, acknowledged, exceptions)
                    has_room = outgoing.add(self.group, call, record)
                else:
                    record = call.batch_record(head, calls, acknowledged, exceptions)
                    has_room = outgoing.add_batch(self.group, calls, record)
                if not has_room:
                    return False
            del self.active[slot]
        return True

    def _probe_former_rows(self) -> bool:
        """Probes each slot that is about to begin anew under a number that the client has used there before:
        the slot has returned, or two groups gave the same number. Returns False if a probe would not do,
        since a former command may still arrive, or wait in the slot."""
        former = self._context.former_numbers
        for slot, pipeline in self.active.items():
            if not pipeline.has_numbers and slot in former and self.number in former[slot]:
                left = former[slot][self.number]
                if left is None or left.epoch >= self._context.epoch(slot):
                    return False
                pipeline.probe(self.number, left.revision)
        return True

    def give_up_number(self) -> None:
        """Stops using the number. The client loses what it holds under it."""
        if self.lease is not None and not self.is_busy:
            self.lease.lose()
            self.state = _NONE
            self._drop_numbers()
        else:
            self._lapse()
            self._lose_all_deferred()

    @property
    def is_busy(self) -> bool:
        """Whether commands were sent that are not answered, or something is held."""
        held = self.lease is not None and self.lease.is_in_use
        return held or any(pipeline.is_busy for pipeline in self.pipelines.values())

    def _begin_registration(self, now_ms: int) -> None:
        if self._end_request is not None:  # A registration with a higher count also ends the former one.
            self._end_request.forget_request()
            self._end_request = None
        self.count += 1
        self.state = _REGISTERING
        self._registered_ms = now_ms
        context = self._context
        register = Register(context.session_id, FOLLOWS_MOVES | self.count, context.settings.timeout_ms)
        self._register_request = self._control(CallKind.REGISTER, encode_register(register))

    def _control(self, kind: int, record: bytes) -> Call:
        call = Call(kind, Type.SESSION, 0, b"", record)
        call.group, call.slot = self.group, SlotId(self.slot)
        return call

    def leave(self) -> None:
        """Ends the registration."""
        if self.state not in (_READY, _LAPSED) or self.lease is None:
            return
        self.lease.lose()
        self.state = _LEAVING
        self._request_end()
        self._drop_numbers(client_closed)

    def lose_lease(self, now_ms: int) -> None:
        """Gives the lease up early; the group releases its locks and other holdings at once."""
        if self.state is _READY and self.lease is not None:
            self.lease.lose()
            self.check_lease(now_ms)
            self._request_end()

    def _request_end(self) -> None:
        end = EndSession(self._context.session_id, self.number, self.slot)
        self._end_request = self._control(CallKind.END_SESSION, encode_end_session(end))

    def rewind(self) -> None:
        """Sends all unanswered requests again, because their connection is of no use any more."""
        for call in (self._register_request, self._end_request):
            if call is not None:
                call.forget_request()
        for pipeline in self.pipelines.values():
            self.rewind_pipeline(pipeline)

    def rewind_pipeline(self, pipeline: Pipeline) -> None:
        """Sends a slot's unanswered commands again."""
        pipeline.forget_requests()
        pipeline.rewind()
        if pipeline.is_sendable(self._context.settings.window):
            self.active[pipeline.slot] = pipeline

    def hold_back(self, slot: int) -> None:
        """Sends nothing for a slot until its commands are rewound."""
        self.active.pop(slot, None)

    # --- Answers ------------------------------------------------------------------------------------

    def answered(self, now_ms: int, call: Call, answer: Answer) -> None:
        """Handles the group's answer to a command, or to a request that begins or ends the registration."""
        if call.kind == CallKind.COMMAND:
            self._command_answered(now_ms, call, answer)
        elif call.kind == CallKind.REGISTER:
            self._register_answered(now_ms, answer)
        else:
            self._pace.succeeded()
            self._end_request = None
            if self.state is _LEAVING:
                self.state = _NONE
                if answer.code == Code.OK or answer.code == Code.SESSION_LOST:
                    self.number = 0

    def _command_answered(self, now_ms: int, call: Call, answer: Answer) -> None:
        pipeline, code = self.pipelines[call.slot], answer.code
        if code == Code.ANSWERS_FULL:
            pipeline.answers_full()
        if code == Code.OUT_OF_ORDER or code == Code.ANSWERS_FULL:
            if not pipeline.is_to_resend(call):
                self._resend(now_ms, pipeline)
        elif code == Code.SESSION_LOST:
            self._on_session_lost(pipeline, call, answer)
        elif not answer.revision:
            # The command was refused before it reached the log, so a no-op has to use its number.
            filler = pipeline.fill_gap(call)
            if call.deferred and call.sends > 1:
                self._withdraw_former(filler)
            self._context.conclude(call, answer)
            self._resend(now_ms, pipeline)
        elif pipeline.probed_revision and (code != Code.OK or answer.revision <= pipeline.probed_revision):
            pipeline.settle(call)  # The former row is still there.
            if self.state is _READY:
                self.give_up_number()
        else:
            pipeline.probed_revision = 0
            self._applied(pipeline, call, answer)

    def _withdraw_former(self, filler: Call) -> None:
        """Withdraws a refused command, which the group may have accepted when it was sent before. It may
        still wait there, and would take a grant that no caller gets. This happens if the client loses a right
        in between."""
        filler.sends = 1
        withdrawal = self.withdraw(filler)
        if withdrawal is not None:
            withdrawal.done = True  # Its outcome interests no caller.

    def _resend(self, now_ms: int, pipeline: Pipeline) -> None:
        pipeline.out_of_order += 1
        self.rewind_pipeline(pipeline)
        if pipeline.out_of_order > REWINDS_MAX:
            self._pace.block(now_ms)

    def _applied(self, pipeline: Pipeline, call: Call, answer: Answer) -> None:
        """Handles the answer to an applied command. A grant whose caller gave up, or has not seen it yet,
        stays unacknowledged until the call is withdrawn or collected."""
        self._pace.succeeded()
        call.answered = True
        if answer.revision > pipeline.revision:
            pipeline.revision = answer.revision
        pipeline.out_of_order = 0
        if call.withdraws is not None and call.withdraws.answered:
            pipeline.settle(call.withdraws)
        is_free = call.withdrawal is None or call.withdrawal.answered
        if is_free and (not call.is_kept or answer.code != Code.OK):  # Only a grant can be taken back.
            pipeline.settle(call)
        if len(pipeline.waiting):
            self.active[pipeline.slot] = pipeline
        self._context.conclude(call, answer)

    def _on_session_lost(self, pipeline: Pipeline, call: Call, answer: Answer) -> None:
        """Handles SESSION_LOST. A command that was sent once and met this in the log surely took no effect,
        so it continues under the next registration."""
        self._ended()
        if not self._is_unknown or pipeline.has_row or not answer.revision:
            self._refused(pipeline, call, self._is_unknown or (call.sends == 1 and answer.revision > 0))
            return
        # The slot has no row under this number, and the group refuses the other commands, too. Those of
        # former epochs are refused everywhere. So the number is as good as unused, should the slot return.
        pipeline.forget_requests()
        for sent in (*pipeline.plain.values(), *pipeline.deferred.values()):
            self._refused(pipeline, sent, is_unapplied=True)
        pipeline.forget_numbers()

    def _refused(self, pipeline: Pipeline, call: Call, is_unapplied: bool) -> None:
        """Keeps a command of an ended registration for the next one if it ``is_unapplied``, or fails it."""
        if is_unapplied and not call.is_cancelled and call.withdraws is None:
            pipeline.keep_unapplied(call)
        else:
            pipeline.settle(call)
            is_withdrawn = is_unapplied and call.withdraws is not None
            self._context.finish(call, None, None if is_withdrawn else session_lost())

    def _register_answered(self, now_ms: int, answer: Answer) -> None:
        self._register_request = None
        if self.state is not _REGISTERING:
            return
        self.state = _NONE
        if answer.code == Code.OK:
            self._pace.succeeded()
            lease = LeaseClock(self._context.settings, self.group, answer.revision, self._registered_ms)
            # If this took longer than the lease lasts, register again: nothing was sent under it yet.
            if lease.is_alive(now_ms):
                self.state = _READY
                self.lease, self.number = lease, answer.revision
                self.keepalive_ms = self._registered_ms + self._context.settings.keepalive_ms
        elif answer.code == Code.REGISTRATION_OLD or answer.code == Code.SESSION_LOST:
            self._pace.block(now_ms)
        else:
            error = error_of(answer)
            for pipeline in self.pipelines.values():
                for call in pipeline.waiting.drain():
                    self._context.finish(call, answer, error)
            self.active.clear()

    # --- The lease ----------------------------------------------------------------------------------

    def deadline_ms(self, now_ms: int, deadline_ms: int) -> int:
        """When to look at the lease again: ``deadline_ms`` or earlier."""
        lease = self.lease
        if lease is not None and self.state is _READY:
            suspends_ms = lease.suspends_ms()
            if suspends_ms <= now_ms:
                suspends_ms = self.suspect_ms
            # No min() here: compiled code would call it through the interpreter.
            if self.keepalive_ms < deadline_ms:
                deadline_ms = self.keepalive_ms
            if lease.deadline_ms < deadline_ms:
                deadline_ms = lease.deadline_ms
            if suspends_ms < deadline_ms:
                deadline_ms = suspends_ms
        return deadline_ms

    def lease_state(self, now_ms: int) -> str:
        """Returns one of ``LeaseState``. A registration that is not needed counts as connected."""
        if self.state is _READY and self.lease is not None:
            return self.lease.state(now_ms)
        return LeaseState.LOST if self.state is _LAPSED and not self._is_unknown else LeaseState.CONNECTED

    def is_suspect(self, now_ms: int) -> bool:
        """Whether the node that gets the keepalives does not have the lease confirmed."""
        if self.state is _READY and self.lease is not None and now_ms >= self.suspect_ms:
            self.suspect_ms = now_ms + self._pace.stall_ms
            return self.lease.suspends_ms() <= now_ms
        return False

    def check_lease(self, now_ms: int) -> None:
        """Ends the registration if its lease has run out."""
        if self.state is _READY and self.lease is not None and not self.lease.is_alive(now_ms):
            self._lapse()
            self._lose_all_deferred()

    def confirmed(self, now_ms: int, sent_ms: int) -> None:
        """The group confirmed the lease in answer to a request that was sent at ``sent_ms``."""
        self.check_lease(now_ms)
        if self.state is _READY and self.lease is not None:
            self.is_moving = False
            self._is_confirmed = True
            self.lease.confirm(now_ms, sent_ms)
            self.keepalive_ms = self.lease.confirmed_ms + self._context.settings.keepalive_ms

    def not_confirmed(self, now_ms: int) -> None:
        """The group does not confirm the lease now, because something in it is moving to another group. Asks
        again with the next map, or soon."""
        self.is_moving = True
        self.keepalive_ms = now_ms + min(MOVING_MS, self._context.settings.keepalive_urgent_ms)

    def reported_gone(self, now_ms: int) -> None:
        """The group answered a keepalive with the end of the registration. If it may never have known the
        registration, the answers to the first commands decide: the slot may return before those arrive."""
        self.check_lease(now_ms)
        pipeline = self.pipelines.get(self.slot)
        if not (self._may_be_unknown and pipeline is not None and pipeline.is_busy and not pipeline.has_row):
            self._ended()

    @property
    def _may_be_unknown(self) -> bool:
        """Whether nothing shows that the group of a slot that moved has ever known the registration."""
        if self.slot == GROUP_SLOT or self.is_shared or self.lease is None:
            return False
        return not self._is_confirmed and not self.lease.is_in_use

    def _ended(self) -> None:
        """The group reported the end of the registration. Deferred calls that were sent only once wait for
        their own answer, which may say that they took no effect. Call :meth:`check_lease` first."""
        if self.state is not _READY:
            return
        self._is_unknown = self._may_be_unknown
        self._lapse()
        if not self._is_unknown:
            for pipeline in self.pipelines.values():
                for call in pipeline.deferred.values():
                    if call.sends > 1:
                        self._lose_deferred(call)

    def _lapse(self) -> None:
        self.state = _LAPSED
        if self.lease is not None:
            self.lease.lose()
            if not self._is_unknown:
                self._context.lost.append(self.lease)
        self.active.update(self.pipelines)

    def _lose_all_deferred(self) -> None:
        for pipeline in self.pipelines.values():
            for call in pipeline.deferred.values():
                self._lose_deferred(call)

    def _lose_deferred(self, call: Call) -> None:
        if not call.answered:
            self._context.finish(call, None, session_lost())
            call.is_cancelled = True

    @property
    def is_drained(self) -> bool:
        """Whether no caller waits for a command that was sent."""
        return all(pipeline.is_drained for pipeline in self.pipelines.values())

    def _drop_numbers(self, error: Callable[[], SessionLost] = session_lost) -> None:
        pipelines, self.pipelines = self.pipelines, {}
        self.active = {}
        for slot, pipeline in pipelines.items():
            renewed = self._renew(pipeline, error)
            if len(renewed.waiting):
                self.pipelines[slot] = self.active[slot] = renewed

    def _renew(self, pipeline: Pipeline, error: Callable[[], SessionLost]) -> Pipeline:
        """Fails the callers of unanswered commands with an unknown outcome. Returns a new pipeline with the
        others."""
        for call in (*pipeline.plain.values(), *pipeline.deferred.values()):
            call.forget_request()
            self._context.finish(call, None, error())
        for call in pipeline.waiting:
            if call.withdraws is not None:
                self._context.finish(call, None)
        if pipeline.has_numbers:
            left: LeftRow | None = None
            if self.state is _READY and pipeline.is_idle and pipeline.has_row:
                left = LeftRow(self._context.epoch(pipeline.slot), pipeline.revision)
            self._context.number_used(pipeline.slot, self.number, left)
        return pipeline.renew()

    # --- Slots that move ----------------------------------------------------------------------------

    def inherit(self, now_ms: int, former: Registration) -> None:
        """Takes over this registration's slot, which came from another group: its commands, its number and
        its lease as the former group last confirmed it."""
        slot = self.slot
        self._source = former if former.slot == GROUP_SLOT else former._source
        self.state, self.number, self.lease = former.state, former.number, former.lease
        if former.state is _LEAVING:
            self._request_end()
            return
        pipeline = self.pipelines[slot] = former.pipelines.pop(slot)
        former.hold_back(slot)
        self._is_unknown = former._is_unknown
        if pipeline.has_numbers:  # There may be a row, even if no answer has shown it yet.
            self._wanted_until_ms = now_ms + self._context.settings.idle_ms
        if former.state is _READY and former.lease is not None:
            self.lease = former.lease.successor(self.group)
            if pipeline.lease is not None:
                pipeline.lease.follow(self.lease)
            self.keepalive_ms = now_ms
        for call in pipeline.calls():
            call.group = self.group
        self.rewind_pipeline(pipeline)

    def remove(self, slot: int) -> list[Call]:
        """Ends a slot's numbering. Returns the calls that are to be sent under another one."""
        self.active.pop(slot, None)
        pipeline = self.pipelines.pop(slot, None)
        return [] if pipeline is None else self._renew(pipeline, session_lost).waiting.drain()

    @property
    def is_over(self) -> bool:
        """Whether a lost registration is of no more use."""
        if self.state is _LAPSED:
            return self.is_drained and self._end_request is None
        return self.state is _NONE

    def forget(self) -> None:
        """Forgets the registration, because its group does not exist any more, or the whole cluster."""
        for call in (self._register_request, self._end_request):
            if call is not None:
                call.forget_request()
        self._register_request = self._end_request = None
        if self.lease is not None:
            self.lease.lose()
            if self.state is _READY and self.lease.is_in_use:
                self._context.lost.append(self.lease)
        self.state, self.number = _NONE, 0
        self._drop_numbers()
