"""Planted bugs in transactions across groups."""

from quorate.primitives.errors import Code
from quorate.primitives.host.context import HostContext
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.host.two_phase.one_entry import OneEntryCommits
from quorate.primitives.host.two_phase.participant import Participant
from quorate.primitives.host.two_phase.reservations import Owners, Reservations
from quorate.primitives.wire.attempt_records import RESERVED, NodeOp
from quorate.primitives.wire.records import Type
from quorate.router.session.attempts import Coordinator
from quorate.shards.engine.jobs.transaction_resolver import TransactionResolver
from quorate.shards.replica.group.reads import Reads
from tests.mutations.registry import mutation

CALM, PAUSED, EXPIRED = ("bank",), ("bank-paused",), ("bank-expired",)
ALL_OR_NONE = "all steps take effect, or none"
NEVER_FAILS = "FINISH never fails"
TIDY = "a transaction leaves nothing behind"


@mutation(
    "no-floor", "A COMMIT succeeds after RESOLVE has aborted its attempt.", rule=ALL_OR_NONE, suites=PAUSED
)
def _no_floor(patch):
    patch.setattr(Participant, "_floor", lambda self, slot: 0)


@mutation("early-forget", "A decision goes before all slots have finished.", rule=ALL_OR_NONE, suites=PAUSED)
def _early_forget(patch):
    def sweep(self, slot, decided):
        if decided:
            self._send(NodeOp.FORGET, [slot], b"".join(decided))

    patch.setattr(TransactionResolver, "_sweep", sweep)


@mutation(
    "read-ignores-reservation",
    "A linearizable read returns reserved data.",
    rule="transactions are strictly serializable",
    suites=PAUSED,
)
def _read_ignores(patch):
    patch.setattr(Reads, "_enqueue_if_reserved", lambda *_: False)


@mutation("writer-passes-readers", "A write ignores shared reservations.", rule=NEVER_FAILS, suites=CALM)
def _writer_passes(patch):
    find = Owners.find_conflict

    def find_writers(self, scope, found=None):
        return find(self, [(address, key, True) for address, key, _ in scope], found)

    patch.setattr(Owners, "find_conflict", find_writers)


@mutation("creation-passes-readers", "CREATE ignores a reserved name.", rule=NEVER_FAILS, suites=CALM)
def _creation_passes(patch):
    scope = Reservations._scope_of_host_command

    def scope_without_create(self, command, target):
        is_create = command.type == Type.CATALOG and command.op == CatalogOp.CREATE
        return [] if is_create else scope(self, command, target)

    patch.setattr(Reservations, "_scope_of_host_command", scope_without_create)


@mutation(
    "finish-needs-its-session",
    "Prepared steps fail if their session has ended since PREPARE.",
    rule=NEVER_FAILS,
    suites=EXPIRED,
)
def _needs_session(patch):
    hold = HostContext.hold

    def holding(self):
        seen, self.seen = self.seen, None
        try:
            hold(self)
        finally:
            self.seen = seen

    patch.setattr(HostContext, "hold", holding)


@mutation("reserved-entry-expires", "Timers ignore reservations.", rule=NEVER_FAILS, suites=CALM)
def _not_parked(patch):
    patch.setattr(Participant, "park_if_reserved", lambda *_: False)


@mutation(
    "cleanup-ignores-reservation",
    "The end of a session removes reserved entries and grants.",
    rule=NEVER_FAILS,
    suites=EXPIRED,
)
def _cleanup_ignores(patch):
    patch.setattr(Reservations, "is_reserved", lambda *_: False)
    patch.setattr(Reservations, "has_session", lambda *_: False)


@mutation(
    "timers-return-after-finish",
    "FINISH cannot disarm a parked expiry, which then removes the committed value.",
    rule=ALL_OR_NONE,
    suites=CALM,
)
def _unparked_late(patch):
    finish, unpark = Participant.finish, Participant._unpark

    def finishing(self, slot, attempt, commits):
        answer = finish(self, slot, attempt, commits)
        if answer:
            unpark(self, slot, attempt)
        return answer

    patch.setattr(Participant, "_unpark", lambda *_: None)
    patch.setattr(Participant, "finish", finishing)


@mutation("timers-stay-parked", "FINISH leaves its parked timers.", rule=TIDY, suites=CALM)
def _never_unparked(patch):
    patch.setattr(Participant, "_unpark", lambda *_: None)


@mutation("decisions-stay", "FORGET removes no decision.", rule=TIDY, suites=CALM)
def _never_forgotten(patch):
    patch.setattr(Participant, "_forget", lambda *_: (Code.OK, b""))


@mutation(
    "refused-prepare-ignored",
    "An attempt commits although a PREPARE that does not wait was refused.",
    rule=ALL_OR_NONE,
    suites=CALM,
)
def _refusal_ignored(patch):
    on_reply = Coordinator._on_prepare_reply

    def accepting(self, now_ms, call, index):
        if call.answer is not None and call.answer.result == RESERVED:
            call.answer = call.answer._replace(code=Code.OK)
        on_reply(self, now_ms, call, index)

    patch.setattr(Coordinator, "_on_prepare_reply", accepting)


@mutation("one-entry-ignores-reservation", "COMMIT_ALL uses reserved data.", rule=NEVER_FAILS, suites=CALM)
def _one_entry_ignores(patch):
    patch.setattr(OneEntryCommits, "_is_reserved", lambda *_: False)


@mutation(
    "one-entry-ignores-move",
    "COMMIT_ALL writes to a slot that is frozen for a move.",
    rule=ALL_OR_NONE,
    suites=("bank-moves",),
)
def _one_entry_moved(patch):
    patch.setattr(OneEntryCommits, "_has_left", lambda *_: False)
