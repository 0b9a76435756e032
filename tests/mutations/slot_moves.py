"""Planted bugs in how slots move between groups."""

from __future__ import annotations

from quorate.primitives.errors import Code
from quorate.primitives.host.applier import Applier
from quorate.primitives.host.clients.deduplication import DeduplicationTable
from quorate.primitives.host.clients.sessions import SessionTable
from quorate.primitives.host.commands import Commands
from quorate.primitives.host.moving import moves
from quorate.primitives.host.moving.export import ACTIVATION, SlotExport
from quorate.primitives.host.moving.moves import Moves
from quorate.primitives.host.slots import FrozenSlots, Slots
from quorate.primitives.wire.records import Command, Move, MoveState, decode_slots, encode_slots
from quorate.router.session.calls import SessionContext
from quorate.shards.engine.jobs.outgoing_moves import OutgoingMove, Phase
from tests.mutations.registry import Patch, mutation
from tests.mutations.suites import MOVES, SESSIONS


@mutation(
    "epoch-not-checked",
    "A command counts, whatever epoch its client knows the slot at.",
    rule="a slot's epoch is checked when a command is proposed and when it is applied",
    suites=SESSIONS,
)
def _epoch_not_checked(patch: Patch) -> None:
    apply = Commands.apply

    def lenient(self: Commands, command: Command) -> bytes | None:
        return apply(self, command._replace(epoch=self._epochs.get(command.slot, command.epoch)))

    patch.setattr(Commands, "apply", lenient)


@mutation(
    "freeze-ignores-epochs",
    "Slots freeze for a move that was decided at another epoch.",
    rule="a moving slot has one owner, and takes all its state along",
    suites=MOVES,
)
def _freeze_ignores_epochs(patch: Patch) -> None:
    freeze = Moves._freeze

    def careless(self: Moves, record: Move) -> int:
        known = decode_slots(record.body)
        present = {slot: self._slots.epochs.get(slot, epoch) for slot, epoch in known.items()}
        return freeze(self, record._replace(body=encode_slots(present)))

    patch.setattr(Moves, "_freeze", careless)


@mutation(
    "frozen-slots-served",
    "The source goes on serving slots that are frozen.",
    rule="a moving slot has one owner, and takes all its state along",
    suites=MOVES,
)
def _frozen_slots_served(patch: Patch) -> None:
    patch.setattr(Slots, "_stop_serving", lambda self, slot: None)


@mutation(
    "left-epochs-forgotten",
    "A group forgets the epochs of slots that left, so an old move activates twice.",
    rule="a moving slot has one owner, and takes all its state along",
    suites=MOVES,
)
def _left_epochs_forgotten(patch: Patch) -> None:
    release, read = Slots.release, Moves._read_incoming

    def forgetful(self: Slots, move: int) -> FrozenSlots:
        frozen = release(self, move)
        self.departed_epochs.clear()
        return frozen

    def knows_no_end(self: Moves, move: int) -> moves._IncomingMove:
        known = read(self, move)
        return moves._UNKNOWN if known.state == MoveState.ACTIVATED else known

    patch.setattr(Slots, "release", forgetful)
    patch.setattr(Moves, "_read_incoming", knows_no_end)


@mutation(
    "refusal-forgotten",
    "The target forgets that it refused a move, and activates it later.",
    rule="a moving slot has one owner, and takes all its state along",
    suites=MOVES,
)
def _refusal_forgotten(patch: Patch) -> None:
    def forgetful(self: Moves, record: Move) -> int:
        is_activated = self._read_incoming(record.move).state == MoveState.ACTIVATED
        return Code.CONDITION if is_activated else Code.OK

    patch.setattr(Moves, "_refuse", forgetful)


@mutation(
    "thaws-without-refusal",
    "The source serves frozen slots again before the target has refused them.",
    rule="a moving slot has one owner, and takes all its state along",
    suites=MOVES,
)
def _thaws_without_refusal(patch: Patch) -> None:
    enter = OutgoingMove._enter_phase

    def hasty(self: OutgoingMove, phase: int) -> None:
        enter(self, Phase.THAW if phase == Phase.REFUSE else phase)

    def began(self: OutgoingMove, *args: object, **options: object) -> None:
        begin(self, *args, **options)
        if self.phase == Phase.REFUSE:
            self.phase = Phase.THAW

    begin = OutgoingMove.__init__
    patch.setattr(OutgoingMove, "_enter_phase", hasty)
    patch.setattr(OutgoingMove, "__init__", began)


@mutation(
    "published-before-activated",
    "Group 0 publishes a move once its slots are frozen.",
    rule="a moving slot has one owner, and takes all its state along",
    suites=MOVES,
)
def _published_before_activated(patch: Patch) -> None:
    enter = OutgoingMove._enter_phase

    def hasty(self: OutgoingMove, phase: int) -> None:
        enter(self, Phase.PUBLISH if phase == Phase.FINISH else phase)

    patch.setattr(OutgoingMove, "_enter_phase", hasty)


@mutation(
    "activation-of-what-is-there",
    "The target activates slots of which some rows are missing.",
    rule="a moving slot has one owner, and takes all its state along",
    suites=MOVES,
)
def _activation_of_what_is_there(patch: Patch) -> None:
    activate = Moves._activate

    def careless(self: Moves, record: Move) -> int:
        _, attempt, chunks, digest, _ = self._read_incoming(record.move)
        body = digest + record.body[len(digest) :]
        return activate(self, record._replace(attempt=attempt, number=chunks, body=body))

    def incomplete(self: SlotExport) -> bool:
        return self._is_frozen

    patch.setattr(Moves, "_activate", careless)
    patch.setattr(SlotExport, "is_complete", property(incomplete))


@mutation(
    "revisions-go-back",
    "The target goes on at its own revision, though the source's is higher.",
    rule="a moving slot has one owner, and takes all its state along",
    suites=MOVES,
)
def _revisions_go_back(patch: Patch) -> None:
    activate = Moves._activate

    def careless(self: Moves, record: Move) -> int:
        digest, _, *rest = ACTIVATION.unpack_from(record.body)
        body = ACTIVATION.pack(digest, 0, *rest) + record.body[ACTIVATION.size :]
        return activate(self, record._replace(body=body))

    patch.setattr(Moves, "_activate", careless)


@mutation(
    "moved-answers-lost",
    "The deduplication tables stay behind when a slot moves.",
    rule="stored answers are replicated state, and none is evicted",
    suites=MOVES,
)
def _moved_answers_lost(patch: Patch) -> None:
    def empty(self: SessionTable, number: int, slot: int) -> DeduplicationTable:
        return DeduplicationTable(self._rows, number, slot)

    patch.setattr(SessionTable, "open_dedup_lazily", empty)


@mutation(
    "moved-timer-lost",
    "Timers that are set while a slot is copied do not move with it.",
    rule="a moving slot has one owner, and takes all its state along",
    suites=MOVES,
)
def _moved_timer_lost(patch: Patch) -> None:
    patch.setattr(SlotExport, "_on_timers_changed", lambda self, rows: None)


@mutation(
    "lease-confirmed-for-frozen-slots",
    "A group confirms leases under which something is held in slots that are leaving it.",
    rule="a lease ends at the client before it ends in the group",
    suites=MOVES,
)
def _lease_confirmed_for_frozen_slots(patch: Patch) -> None:
    patch.setattr(Applier, "required_map_version", lambda self, number: 0)


@mutation(
    "slots-never-join",
    "A client sends no JOIN for a slot that has moved.",
    rule="a new command is never taken for a retry",
    suites=("returning",),
)
def _slots_never_join(patch: Patch) -> None:
    patch.setattr(SessionContext, "must_join", lambda self, slot: False)
