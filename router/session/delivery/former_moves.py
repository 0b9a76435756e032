"""How a client handles slot moves in a cluster below feature level 8, whose groups do not support JOIN.

Read ``joins.py`` first. In this module a *number* is always a session number, which a group gives to a
registration. The numbers of commands are called *sequences*. A *row* is the client's deduplication table in a
slot.

Without JOIN, the client identifies a row by the session number under which it created that row. After a move,
the slot's commands continue under that number, and the client renews the row's lease separately: see
:class:`MovedRegistration`. Once the slot is idle, the client lets the row expire, and uses its own
registration with the target group.

The difficulty is that a session number can occur twice in one slot. This happens if the slot returns to its
first group, or if two groups give out the same number. The client would begin at sequence 1 again. If the old
row is still there, the group takes that command for a retry, and never applies it. So the client remembers
the numbers that it has used in each slot. Before it reuses a number, it sends a *probe*, a no-op with
sequence 1. The answer decides what happens:

- If it is OK, with a later revision than any old answer, the old row has expired. Commands then start at
  sequence 2.
- If it has an old revision, or is ``FORGOTTEN``, the old row still exists. The client gives up the number,
  and so loses its grants in the group. It registers again.

To make that loss rare, the client keeps a moved row alive while the source group still has grants under the
same number; see :meth:`MovedRegistration.is_wanted`. ``tests/models/former_moved_lease.py`` has the rules for
the lease.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from quorate.primitives.errors import Code, SessionLost
from quorate.primitives.handles.handle import LeaseState
from quorate.primitives.wire.ids import GroupId
from quorate.primitives.wire.records import Answer
from quorate.router.session.calls import Call, IdleDedupTable, SessionContext, session_lost_error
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
"""The maximum number of session numbers that the client remembers for one slot. The deduplication tables of
older numbers have long expired."""
MOVED_SLOTS_KEPT_MAX: Final = 256
"""A limit on the slots that have moved into one group. Above it, the client stops renewing its leases in all
those slots that are idle. Each such lease costs time whenever the client sends to the group. The client
cannot keep just some of them, since slots that moved together share a lease."""

_READY: Final = RegistrationState.READY
_LAPSED: Final = RegistrationState.LAPSED


class ProbingRegistration(Registration):
    """A registration that guards against reusing a session number in a slot. Such reuse can happen below
    feature level 8, when slots move. Before it reuses a number, the registration checks that the slot's old
    deduplication table for that number has expired. Otherwise the group would mistake new commands for
    retries."""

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
                # A probe proves nothing if an old command may still be waiting in the slot, or may arrive
                # later. The group refuses such delayed commands only once the slot has a higher epoch.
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
                IdleDedupTable(context.epoch(pipeline.slot), pipeline.revision) if is_idle else None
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
    """A registration for a single slot, which has moved to another group. The registration keeps the session
    number from the old group, and renews a separate lease."""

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
        """The client's direct registrations that can no longer send commands to this slot. Each of them had
        the same session number as this registration when the slot arrived in its group. If the slot arrived
        with a deduplication table, that group permanently refuses their commands in the slot."""
        self.is_surplus = False
        """Whether to let this registration expire as soon as it is idle, because more than
        ``MOVED_SLOTS_KEPT_MAX`` slots have moved."""
        self._source: Registration | None = None
        """The client's direct registration with a group that owned the slot earlier. This registration
        inherited its session number from there."""
        self._wanted_until_ms = 0
        """Until this time, :meth:`is_wanted` returns True without checking whether ``_source`` still uses the
        session number."""
        self._is_confirmed = False
        """Whether the group has ever confirmed the lease, which proves that it knew this registration."""
        self._is_unknown = False
        """Whether the group has reported that it does not know this registration, although the lease is
        valid. This means that the session had no state in the slot when the slot moved. So none of the sent
        commands took effect."""

    def inherit(self, now_ms: int, previous: Registration) -> None:
        """Takes over a moved slot from ``previous``, the client's registration in the slot's old group. This
        registration inherits the unfinished commands, the session number, and the lease as the old group last
        confirmed it."""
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

        The lease is always kept for a while after the move. After that, it is kept only to protect the
        client's grants in another group, where the client has the same session number. The slot might move to
        that group with an abandoned deduplication table of that number. To use the slot, the client would
        then have to register again, and would lose those grants. In the slot's previous group, this risk
        lasts until the table has expired. In the groups of the registrations in ``barred_in``, it remains
        even afterwards.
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
        # The slot has no deduplication table under this session number, so the group will refuse the other
        # commands too. Delayed commands from earlier epochs are refused by every group. So no command can
        # ever apply under this number, and it counts as unused if the slot returns.
        pipeline.forget_requests()
        for sent_call in (*pipeline.plain.values(), *pipeline.deferred.values()):
            self._requeue_or_fail(pipeline, sent_call, is_unapplied=True)
        pipeline.forget_sequences()


def _holds_or_waits(registration: Registration) -> bool:
    """Whether the client holds a grant, or waits for a grant, under ``registration``."""
    holds_grant = registration.lease is not None and registration.lease.is_in_use
    return holds_grant or any(pipeline.deferred for pipeline in registration.pipelines.values())


class LegacyMoves:
    """Handles slot moves for one group, below feature level 8. Holds the client's own registration with the
    group, and the registrations that arrived in the group with moved slots."""

    __slots__ = ("_context", "_pace", "moved_in", "own")

    def __init__(self, group: GroupId, context: SessionContext, pace: Pace) -> None:
        self._context: Final = context
        self._pace: Final = pace
        self.own: Final = ProbingRegistration(group, context, pace)
        self.moved_in: Final[dict[int, MovedRegistration]] = {}
        """The registrations that arrived with moved slots, by slot."""

    @property
    def needs_own_registration(self) -> bool:
        """Whether the client must stay registered with this group because of a slot that moved here. This is
        true if the slot is in use, and its session number from the old group happens to equal the client's
        number in this group. The group may then treat both registrations as one."""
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
        ``previous``. ``previous`` may be this object itself, if the slot left and came back. Returns the
        commands that must be routed and renumbered, or an empty list if they keep their sequence numbers."""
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
        """Abandons each moved slot's registration that the group may confuse with the client's direct
        registration, because both have the same session number. Call this when the direct registration ends,
        since the group may end both together."""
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
                # If the session number was already used in this slot, the group would mistake new commands
                # for retries.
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
