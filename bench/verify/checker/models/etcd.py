"""Two models of an etcd key space: one for a single entry, and one for the whole space with all its
revisions.

Long histories contain only calls on single keys. Short histories, workloads and tests use :class:`Space`.

Operations: ``get(k)``, ``put(k, v)`` → revision, ``put_if_absent(k, v)``, ``replace(k, v, revision)``,
``remove(k[, revision])``.

The following operations select the plain model: ``grant(ttl, lease)``, ``renew(lease)``, ``revoke(lease)``,
``lease(lease)``, ``lease_keys(lease)``, ``leases()``, ``compact(revision)``, ``history()``,
``transact(checks, then[, otherwise])`` without nesting or earlier revisions, ``range(revision or null)``,
``size(revision or null)``, ``change(revision of a put)`` → the revision, key and entry of the first event of
a watch that starts at that revision.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final, NamedTuple

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.cells import CellModel, entry, replace
from quorate.bench.verify.checker.kind import Kind, Shape
from quorate.bench.verify.checker.models.kv import LEASES_AND_HISTORY, lease_info
from quorate.bench.verify.checker.moves import BadResult, Effect, State, freeze
from quorate.bench.verify.checker.plain import ANY, REFUSED, PlainModel, unsupported_error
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
    """The model of one etcd entry. Revision 0 means that the key does not exist."""

    def __init__(self) -> None:
        super().__init__(is_register=False)

    def effect(self, call: Call) -> Effect:
        if call.op == "replace":
            return replace(call, call.args[1], call.args[2], absent_is=0)
        return entry(call, call.args[1:])


class _Branch(NamedTuple):
    """The steps of a transaction that will run."""

    held: bool
    steps: list[Any]
    """The steps of the chosen branch. A nested transaction is replaced by its own chosen branch."""

    def all(self) -> Iterable[Any]:
        """Yields all steps in order, including those of nested transactions."""
        for step in self.steps:
            if isinstance(step, _Branch):
                yield from step.all()
            else:
                yield step


class Space:
    """An etcd key space that stores a dict of entries for each revision. It starts with ``entries`` at
    ``revision``."""

    def __init__(self, entries: Iterable[EtcdEntry] = (), revision: int = 1) -> None:
        self.revision = revision
        self.past: Final[dict[int, Entries]] = {revision: {one.key: one for one in entries}}
        self.oldest = 0
        self.leases: set[int] = set()

    @property
    def entries(self) -> Entries:
        """The entries at the current revision."""
        return self.past[self.revision]

    def transact(self, transaction: EtcdTransaction) -> EtcdOutcome:
        """Runs a transaction, which must not put any key twice. Raises :class:`Refused`."""
        chosen = self._choose_branch(transaction)
        steps = [*chosen.all()]
        # Like etcd, check the ranges last.
        for step in sorted(steps, key=lambda step: isinstance(step, EtcdRange)):
            self._check(step)
        draft = dict(self.entries)
        outcome = self._run(chosen, draft)
        self._commit(draft)
        return outcome

    def revoke(self, lease: int) -> None:
        """Ends a lease, and removes its entries."""
        self.leases.remove(lease)
        self._commit({key: one for key, one in self.entries.items() if one.lease != lease})

    def compact(self, revision: int) -> None:
        """Discards the history before ``revision``. Raises :class:`Refused`."""
        if revision > self.revision:
            raise Refused(Refusal.FUTURE)
        if revision <= self.oldest:
            raise Refused(Refusal.COMPACTED)
        self.oldest = revision

    def read(self, request: EtcdRange) -> EtcdPage:
        """Reads a range. Raises :class:`Refused`."""
        self._check(request)
        return _read(self.past[request.revision or self.revision], request)

    def _commit(self, draft: Entries) -> None:
        if draft != self.entries:
            self.revision += 1
            self.past[self.revision] = draft

    def _choose_branch(self, transaction: EtcdTransaction) -> _Branch:
        held = all(_does_check_hold(self.entries, check) for check in transaction.checks)
        steps = transaction.then if held else transaction.otherwise
        return _Branch(
            held, [self._choose_branch(step) if isinstance(step, EtcdTransaction) else step for step in steps]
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

    def _run(self, chosen: _Branch, draft: Entries) -> EtcdOutcome:
        results: list[Any] = []
        for step in chosen.steps:
            if isinstance(step, EtcdPut):
                old = draft.get(step.key)
                draft[step.key] = self._make_entry(step, old)
                results.append(old if step.flags & EtcdFlag.PREVIOUS else None)
            elif isinstance(step, EtcdDelete):
                removed = _entries_in_range(draft, step.key, step.range_end)
                for gone in removed:
                    del draft[gone.key]
                previous = tuple(removed) if step.flags & EtcdFlag.PREVIOUS else ()
                results.append(EtcdDeleted(len(removed), previous))
            elif isinstance(step, EtcdRange):
                results.append(_read(self.past[step.revision] if step.revision else draft, step))
            else:
                results.append(self._run(step, draft))
        return EtcdOutcome(chosen.held, tuple(results))

    def _make_entry(self, step: EtcdPut, old: EtcdEntry | None) -> EtcdEntry:
        next_revision = self.revision + 1
        if old is None:
            return EtcdEntry(
                step.key,
                step.value,
                next_revision,
                create_revision=next_revision,
                version=1,
                lease=step.lease,
            )
        value = old.value if step.flags & EtcdFlag.KEEP_VALUE else step.value
        lease = old.lease if step.flags & EtcdFlag.KEEP_LEASE else step.lease
        return EtcdEntry(
            step.key,
            value,
            next_revision,
            create_revision=old.create_revision,
            version=old.version + 1,
            lease=lease,
        )


def _entries_in_range(entries: Entries, key: bytes, range_end: bytes) -> list[EtcdEntry]:
    if not range_end:
        return [entries[key]] if key in entries else []
    return [
        entries[entry_key]
        for entry_key in sorted(entries)
        if key <= entry_key and (range_end == b"\x00" or entry_key < range_end)
    ]


def _does_check_hold(entries: Entries, check: EtcdCheck) -> bool:
    matches = _entries_in_range(entries, check.key, check.range_end)
    if not matches and check.target == EtcdTarget.VALUE:
        return False
    return all(
        _compare_entry(check, entry)
        for entry in matches or [EtcdEntry(b"", b"", 0, create_revision=0, version=0, lease=0)]
    )


def _compare_entry(check: EtcdCheck, entry: EtcdEntry) -> bool:
    actual: Any = {
        EtcdTarget.VERSION: entry.version,
        EtcdTarget.CREATE: entry.create_revision,
        EtcdTarget.MOD: entry.mod_revision,
        EtcdTarget.VALUE: entry.value,
        EtcdTarget.LEASE: entry.lease,
    }[check.target]
    expected: Any = check.value if check.target == EtcdTarget.VALUE else check.number
    return bool(
        {
            EtcdRelation.EQUAL: actual == expected,
            EtcdRelation.NOT_EQUAL: actual != expected,
            EtcdRelation.GREATER: actual > expected,
            EtcdRelation.LESS: actual < expected,
        }[check.relation]
    )


def _read(entries: Entries, request: EtcdRange) -> EtcdPage:
    in_range = _entries_in_range(entries, request.key, request.range_end)
    if request.flags & EtcdFlag.COUNT_ONLY:
        return EtcdPage((), len(in_range), True, b"")
    matches = [
        entry
        for entry in in_range
        if entry.mod_revision >= request.min_mod
        and entry.create_revision >= request.min_create
        and entry.mod_revision <= (request.max_mod or entry.mod_revision)
        and entry.create_revision <= (request.max_create or entry.create_revision)
    ]
    if request.flags & EtcdFlag.REVERSE:
        matches.reverse()
    if request.flags & EtcdFlag.KEYS_ONLY:
        matches = [one._replace(value=b"") for one in matches]
    page_entries = matches[: request.limit] if request.limit and request.range_end else matches
    return EtcdPage(
        tuple(page_entries),
        len(in_range),
        True,
        page_entries[-1].key if len(page_entries) < len(matches) else b"",
    )


# --- Histories of the whole space ---------------------------------------------------------------------

_STEPS: Final = {frozenset(step._fields): step for step in (EtcdCheck, EtcdPut, EtcdDelete, EtcdRange)}
_SHOWN_MAX: Final = 8


class _SpaceModel(PlainModel):
    def show(self, state: State) -> str:
        past = dict(state[0]).get("past", ((),))
        return f"at revision {len(past)} with {len(past[-1])} entries: {sorted(past[-1])[:_SHOWN_MAX]}"


def _execute(state: dict[str, Any], call: Call) -> Any:
    """Executes a call on a key space. The key space must have been new when the history began, and its leases
    must outlast the history."""
    past, ttls = state.get("past", (frozenset(),)), dict(state.get("leases", ()))
    space = Space(past[-1], len(past))
    space.oldest, space.leases = state.get("oldest", 0), set(ttls)
    try:
        is_query = call.op in _PLAIN and _PLAIN[call.op].is_query
        result = _run_query(space, ttls, past, call) if is_query else _run_command(space, ttls, call)
    except Refused as refused:
        return "compacted" if refused.text == Refusal.COMPACTED else "refused"
    except (KeyError, TypeError, AttributeError) as error:
        raise BadResult(call, "the plain model does not know these checks or steps") from error
    if space.revision > len(past):
        past = (*past, frozenset(space.entries.values()))
    state.update(past=past, oldest=space.oldest, leases=frozenset(ttls.items()))
    return result


def _run_command(space: Space, ttls: dict[int, int], call: Call) -> Any:
    match call.op, call.args:
        case "transact", parts:
            steps: list[Any] = [tuple(_STEPS[frozenset(one)](**one) for one in part) for part in parts]
            outcome = space.transact(EtcdTransaction(*steps))
            return {"revision": space.revision, **outcome._asdict()}
        case "compact", [int(revision)]:
            space.compact(revision)
            return None
        case "grant", [int(ttl), int(lease)] if lease:
            ttls.setdefault(lease, ttl)
            return "refused" if lease in space.leases else lease
        case "renew", [int(lease)]:
            return lease in ttls
        case "revoke", [int(lease)]:
            if lease in ttls:
                space.revoke(lease)
            return ttls.pop(lease, None) is not None
    raise unsupported_error(call)


def _run_query(space: Space, ttls: dict[int, int], past: tuple[frozenset[EtcdEntry], ...], call: Call) -> Any:
    match call.op, call.args:
        case "history", _:
            return {"oldest": space.oldest, "latest": space.revision}
        case "leases", _:
            return sorted(ttls)
        case "lease", [int(lease)]:
            return lease_info(call, ttls.get(lease))
        case "lease_keys", [int(lease)]:
            return sorted(one.key for one in past[-1] if one.lease == lease)
        case "range" | "size" | "change", [int() | None as requested_revision]:
            revision = requested_revision or space.revision
            if not space.oldest <= revision <= space.revision:
                return "compacted" if revision < space.oldest else "refused"
            entries = past[revision - 1]
            if call.op != "change":
                return len(entries) if call.op == "size" else sorted(entries)
            puts = [freeze([revision, one.key, one]) for one in entries if one.mod_revision == revision]
            return ANY if freeze(call.result) in puts else REFUSED
    raise BadResult(call, "its argument must be an integer")


_PLAIN: Final = {
    **LEASES_AND_HISTORY,
    "grant": Shape(2, 2),
    "transact": Shape(2, 3),
    "range": Shape(1, 1, True),
    "size": Shape(1, 1, True),
    "change": Shape(1, 1, True),
}

KIND: Final = Kind(
    name="etcd",
    operations={
        "get": Shape(1, 1, True),
        "put": Shape(2, 2),
        "put_if_absent": Shape(2, 2),
        "replace": Shape(3, 3),
        "remove": Shape(1, 2),
        **_PLAIN,
    },
    model=lambda calls: EntryModel(),
    key_model=EntryModel,
    revisions=frozenset({"put"}),
    plain=frozenset(_PLAIN),
    plain_model=_SpaceModel(_execute),
)
