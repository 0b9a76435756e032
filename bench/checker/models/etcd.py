"""The models of an etcd key space: of one entry, for histories, and of the whole space with all its
revisions.

Histories have the calls about single keys. Workloads and tests compare transactions with :class:`Space`.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final, NamedTuple

from quorate.bench.checker.calls import Call
from quorate.bench.checker.cells import CellModel, entry, replace
from quorate.bench.checker.kind import Kind, Shape
from quorate.bench.checker.moves import Effect
from quorate.primitives.types.etcd.wire import (
    EtcdCheck,
    EtcdDelete,
    EtcdDeleted,
    EtcdEntry,
    EtcdFlag,
    EtcdOutcome,
    EtcdPage,
    EtcdPut,
    EtcdRange,
    EtcdRelation,
    EtcdTarget,
    EtcdTransaction,
    Refusal,
    Refused,
)

Entries = dict[bytes, EtcdEntry]


class EntryModel(CellModel):
    """An entry. Revision 0 stands for none."""

    def __init__(self) -> None:
        super().__init__(is_register=False)

    def effect(self, call: Call) -> Effect:
        if call.op == "replace":
            return replace(call, call.args[1], call.args[2], absent_is=0)
        return entry(call, call.args[1:])


KIND: Final = Kind(
    name="etcd",
    operations={
        "get": Shape(1, 1, True),
        "put": Shape(2, 2),
        "put_if_absent": Shape(2, 2),
        "replace": Shape(3, 3),
        "remove": Shape(1, 2),
    },
    model=lambda calls: EntryModel(),
    key_model=EntryModel,
    revisions=frozenset({"put"}),
)


class _Chosen(NamedTuple):
    """The steps of a transaction that will run."""

    held: bool
    steps: list[Any]
    """In place of transactions: what is chosen of them."""

    def all(self) -> Iterable[Any]:
        """Those of transactions among the steps, too, in their order."""
        for step in self.steps:
            if isinstance(step, _Chosen):
                yield from step.all()
            else:
                yield step


class Space:
    """A key space as a dict for each revision. It begins with ``entries`` at ``revision``."""

    def __init__(self, entries: Iterable[EtcdEntry] = (), revision: int = 1) -> None:
        self.revision = revision
        self.past: Final[dict[int, Entries]] = {revision: {one.key: one for one in entries}}
        self.oldest = 0
        self.leases: set[int] = set()

    @property
    def entries(self) -> Entries:
        """The present entries."""
        return self.past[self.revision]

    def transact(self, transaction: EtcdTransaction) -> EtcdOutcome:
        """Runs a transaction that puts no key twice. Raises :class:`Refused`."""
        chosen = self._chosen(transaction)
        steps = [*chosen.all()]
        for step in sorted(steps, key=lambda step: isinstance(step, EtcdRange)):  # As etcd does: last.
            self._check(step)
        draft = dict(self.entries)
        outcome = self._run(chosen, draft)
        self._advance(draft)
        return outcome

    def revoke(self, lease: int) -> None:
        """Ends a lease, and removes its entries."""
        self.leases.remove(lease)
        self._advance({key: one for key, one in self.entries.items() if one.lease != lease})

    def compact(self, revision: int) -> None:
        """Forgets what was before a revision. Raises :class:`Refused`."""
        if revision > self.revision:
            raise Refused(Refusal.FUTURE)
        if revision <= self.oldest:
            raise Refused(Refusal.COMPACTED)
        self.oldest = revision

    def read(self, asked: EtcdRange) -> EtcdPage:
        """Reads a range. Raises :class:`Refused`."""
        self._check(asked)
        return _read(self.past[asked.revision or self.revision], asked)

    def _advance(self, draft: Entries) -> None:
        if draft != self.entries:
            self.revision += 1
            self.past[self.revision] = draft

    def _chosen(self, transaction: EtcdTransaction) -> _Chosen:
        held = all(_holds(self.entries, check) for check in transaction.checks)
        steps = transaction.then if held else transaction.otherwise
        return _Chosen(
            held, [self._chosen(step) if isinstance(step, EtcdTransaction) else step for step in steps]
        )

    def _check(self, step: Any) -> None:
        if isinstance(step, EtcdPut):
            if step.flags & (EtcdFlag.KEEP_VALUE | EtcdFlag.KEEP_LEASE) and step.key not in self.entries:
                raise Refused(Refusal.KEY_NOT_FOUND)
            if step.lease and step.lease not in self.leases:
                raise Refused(Refusal.LEASE_NOT_FOUND)
        elif isinstance(step, EtcdRange) and step.revision:
            if step.revision > self.revision:
                raise Refused(Refusal.FUTURE)
            if step.revision < self.oldest:
                raise Refused(Refusal.COMPACTED)

    def _run(self, chosen: _Chosen, draft: Entries) -> EtcdOutcome:
        results: list[Any] = []
        for step in chosen.steps:
            if isinstance(step, EtcdPut):
                old = draft.get(step.key)
                draft[step.key] = self._made(step, old)
                results.append(old if step.flags & EtcdFlag.PREVIOUS else None)
            elif isinstance(step, EtcdDelete):
                gone = _within(draft, step.key, step.range_end)
                for one in gone:
                    del draft[one.key]
                shown = tuple(gone) if step.flags & EtcdFlag.PREVIOUS else ()
                results.append(EtcdDeleted(len(gone), shown))
            elif isinstance(step, EtcdRange):
                results.append(_read(self.past[step.revision] if step.revision else draft, step))
            else:
                results.append(self._run(step, draft))
        return EtcdOutcome(chosen.held, tuple(results))

    def _made(self, step: EtcdPut, old: EtcdEntry | None) -> EtcdEntry:
        now = self.revision + 1
        if old is None:
            return EtcdEntry(step.key, step.value, now, now, 1, step.lease)
        value = old.value if step.flags & EtcdFlag.KEEP_VALUE else step.value
        lease = old.lease if step.flags & EtcdFlag.KEEP_LEASE else step.lease
        return EtcdEntry(step.key, value, now, old.create_revision, old.version + 1, lease)


def _within(entries: Entries, key: bytes, range_end: bytes) -> list[EtcdEntry]:
    if not range_end:
        return [entries[key]] if key in entries else []
    return [
        entries[one] for one in sorted(entries) if key <= one and (range_end == b"\x00" or one < range_end)
    ]


def _holds(entries: Entries, check: EtcdCheck) -> bool:
    found = _within(entries, check.key, check.range_end)
    if not found and check.target == EtcdTarget.VALUE:
        return False
    return all(_relates(check, one) for one in found or [EtcdEntry(b"", b"", 0, 0, 0, 0)])


def _relates(check: EtcdCheck, found: EtcdEntry) -> bool:
    own: Any = {
        EtcdTarget.VERSION: found.version, EtcdTarget.CREATE: found.create_revision,
        EtcdTarget.MOD: found.mod_revision, EtcdTarget.VALUE: found.value, EtcdTarget.LEASE: found.lease,
    }[check.target]
    given: Any = check.value if check.target == EtcdTarget.VALUE else check.number
    return bool({
        EtcdRelation.EQUAL: own == given, EtcdRelation.NOT_EQUAL: own != given,
        EtcdRelation.GREATER: own > given, EtcdRelation.LESS: own < given,
    }[check.relation])


def _read(entries: Entries, asked: EtcdRange) -> EtcdPage:
    there = _within(entries, asked.key, asked.range_end)
    if asked.flags & EtcdFlag.COUNT_ONLY:
        return EtcdPage((), len(there), True, b"")
    found = [
        one for one in there
        if one.mod_revision >= asked.min_mod and one.create_revision >= asked.min_create
        and one.mod_revision <= (asked.max_mod or one.mod_revision)
        and one.create_revision <= (asked.max_create or one.create_revision)
    ]
    if asked.flags & EtcdFlag.REVERSE:
        found.reverse()
    if asked.flags & EtcdFlag.KEYS_ONLY:
        found = [one._replace(value=b"") for one in found]
    shown = found[: asked.limit] if asked.limit and asked.range_end else found
    return EtcdPage(tuple(shown), len(there), True, shown[-1].key if len(shown) < len(found) else b"")
