"""Planted bugs in transactions over several primitives."""

from __future__ import annotations

from typing import Any

from quorate.primitives.errors import Code
from quorate.primitives.host.commands import Commands
from quorate.primitives.host.context import HostContext
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.host.partitions.instances import Instance
from quorate.primitives.host.requests import OPERATIONS
from quorate.primitives.host.transactions import Transactions
from quorate.primitives.replicated.machine import Result
from quorate.primitives.types.map.machine import MapMachine
from quorate.primitives.wire.ids import Revision, SlotId
from quorate.primitives.wire.records import Command, Type
from quorate.primitives.wire.together import SEPARATOR
from quorate.primitives.wire.transaction_records import Part, PartKind, decode_parts, operation_of
from quorate.router import slots
from tests.mutations.registry import Patch, mutation, swap

SUITES = ("transactions",)
ALL_OR_NONE = "all steps take effect, or none"


def _keep(patch: Patch, name: str) -> None:
    """Lets a list of the context outlive a failed transaction."""
    run, call = Transactions.run, Transactions._run_step
    kept: list[Any] = []

    def noting(self: Transactions, context: HostContext, *rest: Any) -> Result:
        result = call(self, context, *rest)
        kept[:] = getattr(context, name)
        return result

    def leaking(self: Transactions, context: HostContext, catalog: Instance, op: int, body: bytes) -> Result:
        kept.clear()
        code, result = run(self, context, catalog, op, body)
        if code == Code.CONDITION:
            getattr(context, name).extend(kept)
        return code, result

    patch.setattr(Transactions, "_run_step", noting)
    patch.setattr(Transactions, "run", leaking)


@mutation(
    "failed-transaction-not-undone",
    "A step that fails leaves the steps before it applied.",
    rule=ALL_OR_NONE,
    suites=SUITES,
)
def _not_undone(patch: Patch) -> None:
    run = Transactions.run

    def partly(self: Transactions, context: HostContext, catalog: Instance, op: int, body: bytes) -> Result:
        rollback = HostContext.rollback
        HostContext.rollback = lambda self: None  # type: ignore[method-assign]  # only inside a transaction
        try:
            return run(self, context, catalog, op, body)
        finally:
            HostContext.rollback = rollback  # type: ignore[method-assign]

    patch.setattr(Transactions, "run", partly)


@mutation(
    "transaction-takes-effect-again",
    "A transaction that comes again takes effect again.",
    rule="stored answers are replicated state, and none is evicted",
    suites=SUITES,
)
def _takes_effect_again(patch: Patch) -> None:
    apply = Commands.apply

    def again(self: Commands, command: Command) -> bytes | None:
        session = self._sessions.find_for_client(command.slot, command.session_id, command.number)
        dedup = None if session is None else session.dedups.get(command.slot)
        is_repeated = dedup is not None and command.sequence <= dedup.last
        if is_repeated and command.type == Type.CATALOG and command.op == CatalogOp.TRANSACT:
            catalog = self._instances.find((command.slot, command.primitive, command.partition))
            if dedup is not None and catalog is not None and self._epochs.get(command.slot) == command.epoch:
                self._transactions.apply(catalog, dedup.session, command)
        return apply(self, command)

    patch.setattr(Commands, "apply", again)


@mutation(
    "failed-transaction-wakes-waiters",
    "A waiting client gets an element that a failed transaction offered.",
    rule=ALL_OR_NONE,
    suites=SUITES,
)
def _wakes_waiters(patch: Patch) -> None:
    _keep(patch, "resolved")


@mutation(
    "failed-transaction-sends-events",
    "Watches get the events of a transaction that has failed.",
    rule=ALL_OR_NONE,
    suites=SUITES,
)
def _sends_events(patch: Patch) -> None:
    _keep(patch, "emitted")


@mutation(
    "unmet-condition-goes-on",
    "A transaction goes on after a step of a map whose condition does not hold.",
    rule="a step that fails stops the transaction",
    suites=SUITES,
)
def _unmet_condition(patch: Patch) -> None:
    call = Transactions._run_step

    def blind(self: Transactions, context: HostContext, slot: int, part: Part, *rest: Any) -> Result:
        code, result = call(self, context, slot, part, *rest)
        is_missed = code == Code.CONDITION and part.type == MapMachine.TYPE and part.kind != PartKind.QUERY
        return Code.OK if is_missed else code, result

    patch.setattr(Transactions, "_run_step", blind)


@mutation(
    "step-reads-the-former-state",
    "A read in a transaction does not see the steps before it.",
    rule="a step sees what those before it changed",
    suites=SUITES,
)
def _reads_the_former_state(patch: Patch) -> None:
    run, call = Transactions.run, Transactions._run_step
    former: dict[int, Result] = {}

    def reading_first(
        self: Transactions, context: HostContext, catalog: Instance, op: int, body: bytes
    ) -> Result:
        former.clear()
        for at, part in enumerate(decode_parts(body, True)):
            if part.kind == PartKind.QUERY:
                former[at] = call(self, context, catalog.key[0], part, [], [])
        return run(self, context, catalog, op, body)

    def stale(
        self: Transactions, context: HostContext, slot: int, part: Part, before: list[Part], later: list[Part]
    ) -> Result:
        return former.get(len(before)) or call(self, context, slot, part, before, later)

    patch.setattr(Transactions, "run", reading_first)
    patch.setattr(Transactions, "_run_step", stale)


@mutation(
    "steps-have-revisions-of-their-own",
    "Each step of a transaction has a revision of its own.",
    rule="all changes of a transaction have one revision",
    suites=SUITES,
)
def _revisions_of_their_own(patch: Patch) -> None:
    call = Transactions._run_step

    def later(self: Transactions, context: HostContext, slot: int, part: Part, *others: list[Part]) -> Result:
        context.revision = Revision(context.revision + bool(others[0]))
        return call(self, context, slot, part, *others)

    patch.setattr(Transactions, "_run_step", later)


@mutation(
    "names-of-a-key-lie-apart",
    "The names of one key get different slots.",
    rule="all primitives of one key are in one slot",
    suites=SUITES,
)
def _names_lie_apart(patch: Patch) -> None:
    slot_of_name = slots.slot_of_name

    def apart(salt: bytes, namespace: str, name: str) -> SlotId:
        return slot_of_name(salt, namespace, name.replace(SEPARATOR, "/"))

    swap(patch, slots, "slot_of_name", apart)


@mutation(
    "lost-grant-passes-its-check",
    "A transaction goes on after the check of a grant that is lost.",
    rule="a fenced write takes effect only while its grant is held",
    suites=("fencing",),
)
def _lost_grant_passes(patch: Patch) -> None:
    call = Transactions._run_step

    def blind(self: Transactions, context: HostContext, slot: int, part: Part, *rest: Any) -> Result:
        code, result = call(self, context, slot, part, *rest)
        operation = operation_of(OPERATIONS[part.type], part)
        is_lost = code == Code.CONDITION and operation is not None and operation.name == "CHECK"
        return Code.OK if is_lost else code, result

    patch.setattr(Transactions, "_run_step", blind)
