"""How a client follows slots in a cluster below feature level 8, whose groups do not support JOIN.

Read ``joins.py`` first. In this module a *number* is always a session number, which a group gives to a
registration. Commands have *sequences*.

Without JOIN, the client identifies its row (its deduplication table) in a slot by the session number under
which it began that row. After a move, the slot's commands continue under that number, and the client renews
the row's lease separately: see :class:`MovedRegistration`. Once the slot is idle, the client lets the row
expire, and uses its own registration with the target group.

The trap is that a session number can occur twice in one slot: the slot returns to its first group, or two
groups give out the same number. The client would begin at sequence 1 again. If the old row is still there,
the group takes that command for a retry, and never applies it. So the client remembers the numbers that
it has used in each slot. Before it reuses one, it sends a *probe*, a no-op with sequence 1:

- OK at a later revision than any old answer: the old row has expired. The commands follow from sequence 2.
- An old revision, or ``FORGOTTEN``: the old row has answered. The client gives up the number, and so loses
  its grants in the group. It registers again.

To make that rare, the client keeps a moved row alive while the source group still has grants under the same
number; see :meth:`MovedRegistration.is_wanted`. ``tests/models/former_moved_lease.py`` has the rules for the
lease.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from quorate.primitives.errors import Code, SessionLost
from quorate.primitives.handles.handle import LeaseState
from quorate.primitives.wire.ids import GroupId
from quorate.primitives.wire.records import Answer
from quorate.router.session.calls import Call, IdleRow, SessionContext, session_lost_error
from quorate.router.session.delivery.pipelines import Pipeline
from quorate.router.session.delivery.registrations import (
    Event,
    Registration,
    RegistrationState,
    new_end_request,
)
from quorate.router.session.delivery.slot_commands import Pace
from quorate.router.session.network.connections import Outgoing

USED_NUMBERS_MAX: Final = 32
"""The client remembers this many session numbers for a slot. Groups have long forgotten older ones."""
MOVED_SLOTS_KEPT_MAX: Final = 256
"""If more than this many slots have moved into a group, the client stops renewing its leases in all the idle
ones, because each costs time whenever the client sends to the group. It cannot keep only some of them, since
the slots of one move share a lease."""

_READY: Final = RegistrationState.READY
_LAPSED: Final = RegistrationState.LAPSED


class ProbingRegistration(Registration):
    """A registration that guards against reusing a session number in a slot, as can happen below feature
    level 8 when slots move. It first checks that the slot's old deduplication table for that number has
    expired, since the group would otherwise mistake new commands for retries."""

    __slots__ = ()

    def renew(self, now_ms: int, is_needed: bool) -> bool:
        self.probe()
        return super().renew(now_ms, is_needed)

    def probe(self) -> None:
        """Sends a no-op ahead of the first command in each slot where the client has used this session number
        before. Its answer shows whether the old deduplication table has expired. If the table still exists,
        the group would mistake new commands for retries."""
        context, used_numbers = self._context, self._context.used_numbers
        if not used_numbers or context.has_level_of_holds or self.state is not _READY:
            return
        for slot, pipeline in self.active.items():
            if not pipeline.has_sequences and slot in used_numbers and self.number in used_numbers[slot]:
                row = used_numbers[slot][self.number]
                # A probe proves nothing if an old command may still wait in the slot, or arrive later. Only a
                # higher epoch makes the group refuse delayed copies.
                if row is None or row.epoch >= context.epoch(slot):
                    self.give_up_session_number()
                    return
                pipeline.probe(row.revision)

    def _on_applied(self, pipeline: Pipeline, call: Call, answer: Answer) -> None:
        probed_revision = pipeline.probed_revision
        if probed_revision and (answer.code != Code.OK or answer.revision <= probed_revision):
            pipeline.settle(call)  # The answer came from the old row's deduplication table.
            if self.state is _READY:
                self.give_up_session_number()
        else:
            pipeline.probed_revision = 0
            super()._on_applied(pipeline, call, answer)

    def give_up_session_number(self) -> None:
        """Abandons this registration, so that the client must register again. Everything held under it is
        lost."""
        is_busy = self.is_busy
        self._lapse(is_reported=is_busy)
        if is_busy:
            self._lose_all_deferred()
        else:
            self._transition(Event.DRAINED)
            self._end_pipelines()

    def _end_pipeline(
        self, pipeline: Pipeline, error: Callable[[], SessionLost] = session_lost_error
    ) -> Pipeline:
        context = self._context
        if pipeline.has_sequences and not context.has_level_of_holds:
            is_idle = self.state is _READY and pipeline.is_idle and pipeline.has_row
            slot_numbers = context.used_numbers.setdefault(pipeline.slot, {})
            # Reinsert the number at the end, because the first entry is evicted first.
            slot_numbers.pop(self.number, None)
            slot_numbers[self.number] = (
                IdleRow(context.epoch(pipeline.slot), pipeline.revision) if is_idle else None
            )
            if len(slot_numbers) > USED_NUMBERS_MAX:
                del slot_numbers[next(iter(slot_numbers))]
        return super()._end_pipeline(pipeline, error)

    def remove(self, slot: int) -> list[Call]:
        """Stops sending a slot's commands under this registration. Returns the commands that are safe to send
        under another registration, with new sequence numbers."""
        self.hold_back(slot)
        pipeline = self.pipelines.pop(slot, None)
        return [] if pipeline is None else self._end_pipeline(pipeline).waiting.drain()


class MovedRegistration(ProbingRegistration):
    """A registration that covers only one slot that has moved to another group. It keeps the session number
    from the old group, and renews a separate lease."""

    __slots__ = (
        "_is_confirmed",
        "_is_unknown",
        "_source",
        "_wanted_until_ms",
        "barred_in",
        "is_shared",
        "is_surplus",
    )

    def __init__(self, group: GroupId, slot: int, context: SessionContext, pace: Pace) -> None:
        super().__init__(group, context, pace)
        self.slot = slot
        self.is_shared = False
        """Whether the group may attribute the slot's commands to the client's own registration with that
        group. This happens if both registrations have the same session number, and the session had no
        deduplication table in the slot when the slot moved."""
        self.barred_in: list[Registration] = []
        """The client's own registrations that had the same session number as this registration when the slot
        arrived in their group. If the slot brought a deduplication table along, that group permanently
        refuses their commands in the slot."""
        self.is_surplus = False
        """Whether to let this registration expire as soon as it is idle, because more than
        ``MOVED_SLOTS_KEPT_MAX`` slots have moved."""
        self._source: Registration | None = None
        """The client's own registration in an earlier group of the slot, which has the same number."""
        self._wanted_until_ms = 0
        """Until this time, :meth:`is_wanted` returns True without checking whether ``_source`` still uses the
        session number."""
        self._is_confirmed = False
        """Whether the group has ever confirmed the lease, which proves that it knew this registration."""
        self._is_unknown = False
        """Whether the group has turned out not to know this registration, although the lease is valid. Then
        the session had no state in the slot when the slot moved, so none of the sent commands took effect."""

    def inherit(self, now_ms: int, previous: Registration) -> None:
        """Takes over a moved slot from ``previous``, the client's registration in the slot's old group: the
        unfinished commands, the session number, and the lease as the old group last confirmed it."""
        slot = self.slot
        self._source = previous
        if isinstance(previous, MovedRegistration):
            self._source, self._is_unknown = previous._source, previous._is_unknown
        self.state, self.number, self.lease = previous.state, previous.number, previous.lease
        if previous.state is RegistrationState.LEAVING:
            self._end_request = new_end_request(self._context, self.group, self.number, slot)
            return
        pipeline = self.pipelines[slot] = previous.pipelines.pop(slot)
        previous.hold_back(slot)
        # The group may have a deduplication table for the slot, even if no answer has shown that yet.
        if pipeline.has_sequences:
            self._wanted_until_ms = now_ms + self._context.settings.idle_ms
        if previous.state is _READY and previous.lease is not None:
            self.lease = previous.lease.successor(self.group)
            if pipeline.lease is not None:
                pipeline.lease.follow(self.lease)
            self.keepalive_ms = now_ms
        for call in pipeline.calls():
            call.group = self.group
        self.rewind_pipeline(pipeline)

    def is_wanted(self, now_ms: int) -> bool:
        """Whether to keep renewing the client's lease in this moved slot, although the slot is idle.

        The lease is kept for a while after the move, and then for as long as letting it expire could cost the
        client its grants in a group where it is registered under the same session number. If the slot came to
        that group with an abandoned deduplication table of that number, the client would have to register
        again to use the slot. That concerns the slot's previous group until the table has expired, and the
        groups of the registrations in ``barred_in`` even afterwards.
        """
        if now_ms < self._wanted_until_ms:
            return True
        source, pipeline = self._source, self.pipelines.get(self.slot)
        if source is None or pipeline is None or not pipeline.has_row:
            return False
        is_barred = any(registration.uses(self.number) for registration in self.barred_in)
        if not is_barred and not (source.uses(self.number) and _holds_or_waits(source)):
            return False
        self._wanted_until_ms = now_ms + self._context.settings.idle_ms
        return True

    @property
    def is_over(self) -> bool:
        """Whether this registration has ended and waits for no more answers, so that it can be discarded."""
        if self.state is _LAPSED:
            return self.is_drained and self._end_request is None
        return self.state is RegistrationState.NONE

    def lease_state(self, now_ms: int) -> str:
        return LeaseState.CONNECTED if self._is_unknown else super().lease_state(now_ms)

    def on_confirmed(self, now_ms: int, sent_ms: int) -> None:
        super().on_confirmed(now_ms, sent_ms)
        self._is_confirmed = True

    @property
    def _may_be_unknown(self) -> bool:
        """Whether the slot may have moved before the client had any state in it, so that its new group has
        never heard of this registration."""
        return not (self.is_shared or self._is_confirmed or self.lease is None or self.lease.is_in_use)

    def on_reported_gone(self, now_ms: int) -> None:
        """Handles a keepalive reply in which a moved slot's new group says that it does not know this
        registration. That usually ends the registration.

        But the slot may have moved before the client's first commands in it were applied. While those
        commands are unanswered, the registration is kept, since their answers tell whether they are safe to
        resend. The slot may move back before these answers arrive.
        """
        self.check_lease(now_ms)
        pipeline = self.pipelines.get(self.slot)
        if not (self._may_be_unknown and pipeline is not None and pipeline.is_busy and not pipeline.has_row):
            self._on_ended()

    def _on_ended(self) -> None:
        if self.state is _READY and self._may_be_unknown:
            self._is_unknown = True
            self._lapse(is_reported=False)  # Nothing was held, so the program has lost nothing.
        else:
            super()._on_ended()

    def _on_session_lost(self, pipeline: Pipeline, call: Call, answer: Answer) -> None:
        self._on_ended()
        if not self._is_unknown or pipeline.has_row or not answer.revision:
            self._requeue_or_fail(
                pipeline, call, self._is_unknown or (call.sends == 1 and answer.revision > 0)
            )
            return
        # The slot has no deduplication table under this session number, so the group refuses the other
        # commands too. Commands of earlier epochs are refused everywhere. So the number counts as unused if
        # the slot returns.
        pipeline.forget_requests()
        for sent_call in (*pipeline.plain.values(), *pipeline.deferred.values()):
            self._requeue_or_fail(pipeline, sent_call, is_unapplied=True)
        pipeline.forget_sequences()


def _holds_or_waits(registration: Registration) -> bool:
    """Whether the client holds a grant, or waits for a grant, under ``registration``."""
    holds_grant = registration.lease is not None and registration.lease.is_in_use
    return holds_grant or any(pipeline.deferred for pipeline in registration.pipelines.values())


class LegacyMoves:
    """Follows slot moves below feature level 8. It holds the client's own registration with a group, and the
    registrations that arrived in that group with moved slots."""

    __slots__ = ("_context", "_pace", "moved_in", "own")

    def __init__(self, group: GroupId, context: SessionContext, pace: Pace) -> None:
        self._context: Final = context
        self._pace: Final = pace
        self.own: Final = ProbingRegistration(group, context, pace)
        self.moved_in: Final[dict[int, MovedRegistration]] = {}
        """The registrations that arrived with moved slots, by slot."""

    @property
    def needs_own_registration(self) -> bool:
        """Whether the client must stay registered with this group for the sake of a slot that moved here.
        That is so if the slot has unfinished commands or grants under a session number from its old group
        that happens to equal the client's number in this group. The group may then treat both registrations
        as one."""
        return any(moved.is_shared and moved.is_in_use for moved in self.moved_in.values())

    def add_requests(self, now_ms: int, outgoing: Outgoing) -> None:
        """Adds the pending requests of the slots that moved into this group to ``outgoing``."""
        for moved in self.moved_in.values():
            if not moved.has_work:
                continue
            moved.probe()
            moved.add_control_requests(now_ms, outgoing)
            moved.add_commands(now_ms, outgoing)

    def take_over(self, now_ms: int, slot: int, previous: LegacyMoves) -> list[Call]:
        """Takes over the client's commands and lease for a slot that moved here from the group of
        ``previous``. That is this group itself if the slot left and came back. Returns the commands that must
        be routed and renumbered, or an empty list if they keep their sequence numbers."""
        own_registration, moved_earlier = self.own, previous.moved_in.pop(slot, None)
        if moved_earlier is None and previous.own.state is not _READY and previous.own.state is not _LAPSED:
            # No command has a sequence number yet, so there is no deduplication table to follow.
            return previous.own.remove(slot)
        moved = self.moved_in[slot] = MovedRegistration(
            own_registration.group, slot, self._context, self._pace
        )
        moved.inherit(now_ms, moved_earlier or previous.own)
        if moved_earlier is not None:
            moved.barred_in = [barred for barred in moved_earlier.barred_in if barred is not own_registration]
        if own_registration.number == moved.number:
            moved.barred_in.append(own_registration)
            moved.is_shared = slot in moved.pipelines and not moved.pipelines[slot].has_row
        if moved.is_shared and own_registration.state in (
            RegistrationState.REGISTERING,
            RegistrationState.LEAVING,
        ):
            self.end_shared()  # A request that ends this session number is in flight.
        return []

    def end_shared(self) -> None:
        """Abandons the registrations that came to this group with moved slots and have the same session
        number as the client's direct registration here, if the group may treat them as that registration.
        Call it when the direct registration ends, since they may end with it."""
        for moved in self.moved_in.values():
            if moved.is_shared and moved.state is _READY:
                moved.give_up_session_number()

    def retire_moved(self, now_ms: int) -> None:
        """Discards the separate registration of each slot that moved here, once nothing depends on that
        registration. The slot's commands then use the client's direct registration with this group."""
        own_registration, used_numbers = self.own, self._context.used_numbers
        are_too_many = len(self.moved_in) > MOVED_SLOTS_KEPT_MAX
        for slot, moved in list(self.moved_in.items()):
            if moved.state is _READY:
                moved.is_surplus = moved.is_surplus or are_too_many
                if (not moved.is_surplus and moved.is_wanted(now_ms)) or moved.is_in_use:
                    continue
                # Under a session number that the slot already knows, the group would mistake new commands for
                # retries.
                is_used = own_registration.number == moved.number or (
                    slot in used_numbers and own_registration.number in used_numbers[slot]
                )
                if is_used and own_registration.state is _READY:
                    continue
            elif not moved.is_over:
                continue
            del self.moved_in[slot]
            for call in moved.remove(slot):
                own_registration.add(call)
