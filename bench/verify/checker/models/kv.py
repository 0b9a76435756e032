"""The model of a key space. Histories encode its transactions as nested lists.

Operations: ``get(k[, revision])``, ``contains(k[, revision])``, ``put(k, v)`` → revision,
``put_if_absent(k, v)``, ``replace(k, v, revision)``, ``remove(k[, revision])``, ``size()``, ``clear()``,
``transact(checks, then[, otherwise])`` → an object with ``held``, ``revision`` and ``results``.

A check is ``[k, what, relation, v]``, as in ``["k", "revision", "=", 7]``. A step is ``["put", k, v]``,
``["get", k]`` or ``["remove", k]``. A get or remove step can also cover a prefix or a range, as in ``["get
prefix", "a"]`` or ``["get range", "a", "c"]``.

The following operations select the plain model, which supports only these operations and ``put``:
``grant(ttl)`` → lease, ``put_leased(k, v, lease)``, ``renew(lease)``, ``revoke(lease)``, ``lease(lease)``,
``lease_keys(lease)``, ``leases()``, ``compact(revision)``, ``history()``, ``keep_history(seconds)``,
``items(revision or null)``, ``listed()`` → the pairs of key and value in a watch's initial listing.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Final, NamedTuple

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.kind import Kind, Shape
from quorate.bench.verify.checker.moves import (
    NULL,
    BadResult,
    Effect,
    Model,
    Move,
    State,
    States,
    bool_result,
    freeze,
    frozen_list,
    query_effect,
    require_int,
    revision,
)
from quorate.bench.verify.checker.plain import ANY, REFUSED, PlainModel, unsupported_error
from quorate.primitives.handles.ranges import Bounds
from quorate.primitives.types.kv.handle import AnyStep, Check, Get, Put, Remove
from quorate.primitives.wire.codec import encode_key

NUMERIC_FIELDS: Final = ("revision", "created", "changes")
"""Fields that a check may compare with a number."""
READS_MAX: Final = 100
"""The default maximum number of entries that a transaction reads from a range."""
_AFTER_ALL_KEYS: Final = b"\xff"
"""An encoded key that sorts after all real keys."""


# --- As written in histories --------------------------------------------------------------------------


def encode_transaction(
    checks: Iterable[Check], then: Iterable[AnyStep], otherwise: Iterable[AnyStep] = ()
) -> list[Any]:
    """Returns the arguments of a transaction in the format of histories."""
    return [
        [words for check in checks for words in _check_words(check)],
        [_step_words(step) for step in then],
        [_step_words(step) for step in otherwise],
    ]


def _check_words(check: Check) -> list[list[Any]]:
    clauses: list[list[Any]] = []
    if check.exists is not None:
        clauses.append([check.key, "exists", "=", check.exists])
    if check.value is not ...:
        clauses.append([check.key, "value", check.relation, check.value])
    numbers = [(name, getattr(check, name)) for name in NUMERIC_FIELDS]
    return clauses + [
        [check.key, name, check.relation, expected] for name, expected in numbers if expected is not None
    ]


def _step_words(step: AnyStep) -> list[Any]:
    if isinstance(step, Put):
        return ["put", step.key, step.value]
    if not isinstance(step, Get | Remove):
        raise TypeError(f"{step!r} is no step")
    name = "get" if isinstance(step, Get) else "remove"
    if step.key is not None:
        return [name, step.key]
    if step.prefix is not None:
        return [f"{name} prefix", step.prefix]
    return [f"{name} range", step.start, step.end]


# --- The model ----------------------------------------------------------------------------------------

_QUERIES: Final = ("get", "contains", "size")


class Entry(NamedTuple):
    """An entry of the model."""

    place: bytes
    """The encoded key, by which entries are sorted."""
    key: str
    value: str
    """The value as canonical JSON text (see ``freeze``). ``key`` has the same form."""
    revision: int | None
    created: int | None
    """The revision that created the entry. This and ``revision`` are None if the call that set them has an
    unknown outcome."""
    changes: int


Entries = tuple[Entry, ...]


class Step(NamedTuple):
    """A step of a transaction, ready to run."""

    name: str
    first: bytes
    """The encoded key, or the beginning of the range."""
    end: bytes
    """The end of the range, or empty if the step is on a single key."""
    key: str = ""
    value: str = ""
    """The value of a put, as canonical JSON text."""


class Transaction(NamedTuple):
    """A transaction. This model represents every change as a transaction."""

    checks: list[tuple[bytes, str, str, Any]]
    then: list[Step]
    otherwise: list[Step]
    may_return: Callable[[bool, list[Any]], bool]
    """A function that returns whether the call's recorded result is possible. Its arguments are whether the
    checks held, and the results of the steps."""


class KvModel(Model):
    """The model of a key space. A state is (entries, last known revision)."""

    initial: State = ((), 0)

    def __init__(self) -> None:
        self._transactions: dict[Call, Transaction] = {}

    def _transaction(self, call: Call) -> Transaction:
        if call not in self._transactions:
            self._transactions[call] = _parse_transaction(call)
        return self._transactions[call]

    def effect(self, call: Call) -> Effect:
        if call.op == "size":
            size = require_int(call, call.result)
            return query_effect(lambda state: len(state[0]) == size)
        if call.op in _QUERIES:
            return _read_effect(call)
        transaction = self._transaction(call)
        position = revision(call, result=call.op == "put")

        def step(state: State) -> States:
            entries, last = state
            if position is not None and position <= last:
                return ()
            next_states: list[State] = []
            for held in _possible_outcomes(entries, transaction.checks):
                after, results = _run(entries, transaction.then if held else transaction.otherwise, position)
                if call.is_unknown or transaction.may_return(held, results):
                    next_states.append((after, last if position is None else position))
            return tuple(next_states)

        return Effect(step, lazy=call.op == "put")

    def arrange(self, moves: list[Move]) -> list[Move]:
        """Infers the revision of each transaction whose outcome is unknown, from other calls that saw its
        writes."""
        seen: dict[tuple[str, str], tuple[int, int]] = {}
        for move in moves:
            if move.end is not None and move.call.op == "transact":
                for part, seen_revision in _observed_entries(move.call, self._transaction(move.call)):
                    seen[part] = (seen_revision, min(move.end, seen.get(part, (seen_revision, move.end))[1]))
        written = [
            [] if move.call.op in _QUERIES else _possible_writes(self._transaction(move.call))
            for move in moves
        ]
        writers = Counter(part for parts in written for part in parts)
        for index, (move, parts) in enumerate(zip(moves, written, strict=True)):
            observation = next((seen[part] for part in parts if part in seen and writers[part] == 1), None)
            if move.call.is_unknown and observation is not None:
                move.call.position = observation[0]
                moves[index] = Move(move.call, self.effect(move.call))
                moves[index].end = observation[1]
        return moves

    def show(self, state: State) -> str:
        return "{" + ", ".join([f"{entry.key}: {entry.value}" for entry in state[0]]) + "}"


def _read_effect(call: Call) -> Effect:
    """Returns the effect of a read. A read at an earlier revision is accepted in any state, because the
    workload itself compares it with the state at that revision."""
    if len(call.args) > 1:
        return query_effect(lambda state: True)
    encoded_key = _encode_call_key(call, call.args[0])
    if call.op == "contains":
        is_present = bool_result(call)
        return query_effect(lambda state: (_find(state[0], encoded_key) is not None) is is_present)
    value = freeze(call.result)

    def has_value(state: State) -> bool:
        entry = _find(state[0], encoded_key)
        return (NULL if entry is None else entry.value) == value

    return query_effect(has_value)


def _possible_writes(transaction: Transaction) -> list[tuple[str, str]]:
    """Returns the keys and values that a transaction may write, as canonical JSON text."""
    return [
        (step.key, step.value) for step in (*transaction.then, *transaction.otherwise) if step.name == "put"
    ]


def _observed_entries(call: Call, transaction: Transaction) -> Iterator[tuple[tuple[str, str], int]]:
    """Yields the keys and values that a transaction has read, as canonical JSON text, each with its
    revision."""
    outcome = call.result
    for step, result in zip(
        transaction.then if outcome["held"] else transaction.otherwise, outcome["results"], strict=False
    ):
        if step.name == "get" and isinstance(result, dict):
            items = result["items"] if step.end else [(None, result)]
            for key, entry in items:
                yield (freeze(key) if step.end else step.key, freeze(entry["value"])), entry["revision"]


def _parse_transaction(call: Call) -> Transaction:
    args, recorded = call.args, call.result
    if call.op == "transact":
        if not all(isinstance(part, list) for part in args):
            raise BadResult(call, "its arguments must be arrays")
        if not call.is_unknown and (
            not isinstance(recorded, dict) or not isinstance(recorded.get("results"), list)
        ):
            raise BadResult(call, "its result must have held, revision and results")
        checks = [_parse_check(call, words) for words in args[0]]
        then = [_parse_step(call, words) for words in args[1]]
        otherwise = [_parse_step(call, words) for words in (args[2] if len(args) > 2 else [])]
        return Transaction(
            checks, then, otherwise, lambda held, results: _matches_outcome(recorded, held, results)
        )
    if call.op == "clear":
        return Transaction([], [Step("remove", b"", _AFTER_ALL_KEYS)], [], lambda held, results: True)
    key = args[0]
    if call.op == "remove":
        revision_checks = [_parse_check(call, [key, "revision", "=", args[1]])] if len(args) > 1 else []
        return Transaction(
            revision_checks,
            [_parse_step(call, ["remove", key])],
            [],
            lambda held, results: bool_result(call) is (held and results[0]),
        )
    put = [_parse_step(call, ["put", *args[:2]])]
    if call.op == "put":
        return Transaction([], put, [], lambda held, results: True)
    check = [key, "exists", "=", False] if call.op == "put_if_absent" else [key, "revision", "=", args[2]]
    return Transaction([_parse_check(call, check)], put, [], lambda held, results: bool_result(call) is held)


def _parse_check(call: Call, words: Any) -> tuple[bytes, str, str, Any]:
    try:
        key, field, relation, operand = words
    except TypeError, ValueError:
        raise BadResult(call, "a check is an array of key, what, relation and value") from None
    return _encode_call_key(call, key), field, relation, freeze(operand) if field == "value" else operand


def _parse_step(call: Call, words: Any) -> Step:
    match words:
        case ["put", key, value]:
            return Step("put", _encode_call_key(call, key), b"", freeze(key), freeze(value))
        case ["get" | "remove" as name, key]:
            return Step(name, _encode_call_key(call, key), b"", freeze(key))
        case ["get prefix" | "remove prefix" as name, prefix]:
            bounds = Bounds.with_prefix(prefix)
        case ["get range" | "remove range" as name, start, end]:
            bounds = Bounds.between(start, end)
        case _:
            raise BadResult(call, f"{words} is no step")
    return Step(name.partition(" ")[0], bounds.start, bounds.end or _AFTER_ALL_KEYS)


def _matches_outcome(recorded: Any, held: bool, results: list[Any]) -> bool:
    """Returns whether a transaction's recorded result equals the model's ``held`` and ``results``."""
    if recorded["held"] is not held or len(recorded["results"]) != len(results):
        return False
    return all(
        _matches_result(expected, actual)
        for expected, actual in zip(results, recorded["results"], strict=True)
    )


def _matches_result(expected: Any, recorded: Any) -> bool:
    if isinstance(expected, Entry):
        return (
            isinstance(recorded, dict)
            and freeze(recorded["value"]) == expected.value
            and recorded["changes"] == expected.changes
            and expected.revision in (None, recorded["revision"])
            and expected.created in (None, recorded["created"])
        )
    if not isinstance(expected, tuple):
        return bool(expected is recorded)
    items = recorded["items"] if isinstance(recorded, dict) else []
    return len(items) == len(expected) and all(
        freeze(key) == entry.key and _matches_result(entry, shown)
        for entry, (key, shown) in zip(expected, items, strict=True)
    )


def _possible_outcomes(entries: Entries, checks: Sequence[Any]) -> list[bool]:
    """Returns the possible answers to the question whether all checks hold. If the answer depends on an
    unknown revision, returns both True and False."""
    verdicts = [_check(_find(entries, place), *rest) for place, *rest in checks]
    if False in verdicts:
        return [False]
    return [True, False] if None in verdicts else [True]


def _check(entry: Entry | None, field: str, relation: str, expected: Any) -> bool | None:
    if field == "exists":
        return (entry is not None) is expected
    if field == "value":
        return (entry is not None and entry.value == expected) is (relation == "=")
    actual = 0 if entry is None else getattr(entry, field)
    if actual is None:
        return None
    return bool(
        {"=": actual == expected, "!=": actual != expected, "<": actual < expected, ">": actual > expected}[
            relation
        ]
    )


def _run(entries: Entries, steps: Sequence[Step], position: int | None) -> tuple[Entries, list[Any]]:
    """Runs the steps of a transaction. Returns the entries after it, and the results."""
    results: list[Any] = []
    for name, first, end, key, value in steps:
        if name == "put":
            old = _find(entries, first)
            created, changes = (position, 1) if old is None else (old.created, old.changes + 1)
            new = Entry(first, key, value, revision=position, created=created, changes=changes)
            entries = tuple(
                sorted([*(entry for entry in entries if entry.place != first), new], key=_sort_key)
            )
            results.append(None)
            continue
        matches = [
            entry for entry in entries if (first <= entry.place < end if end else entry.place == first)
        ]
        if name == "remove":
            if matches:
                entries = tuple([entry for entry in entries if entry not in matches])
            results.append(bool(matches))
        else:
            results.append(tuple(matches[:READS_MAX]) if end else matches[0] if matches else None)
    return entries, results


def _sort_key(entry: Entry) -> bytes:
    return entry.place


def _find(entries: Entries, encoded_key: bytes) -> Entry | None:
    for entry in entries:
        if entry.place == encoded_key:
            return entry
    return None


def _encode_call_key(call: Call, key: Any) -> bytes:
    try:
        return encode_key(key)
    except TypeError as error:
        raise BadResult(call, str(error)) from None


# --- Leases and compaction ----------------------------------------------------------------------------


def lease_info(call: Call, ttl: int | None) -> Any:
    """Returns the result that a plain model expects from a ``lease`` call. A ``ttl`` of None means that the
    lease has ended."""
    if ttl is None:
        return None
    match call.result:
        case {"left": int() | float() as left} if 0 < left <= ttl == call.result.get("ttl"):
            return ANY
    return REFUSED


def _execute(state: dict[str, Any], call: Call) -> Any:
    """Executes a call on a key space. The model assumes that no lease and no stored revision expires during
    the history.

    An entry is (encoded key, frozen key and value, lease). ``state`` is the model's state. It also stores a
    snapshot of the entries after each put."""
    entries, oldest, last = state.get("entries", ()), state.get("oldest", 0), state.get("last", 0)
    match call.op, call.args:
        case "put_leased", [_, _, lease] if f"lease {lease}" not in state:
            return "refused"
        case "put" | "put_leased", [key, value, *leased]:
            new = (
                _encode_call_key(call, key),
                freeze([key, value]),
                require_int(call, [*leased, 0][0], "the lease"),
            )
            state["entries"] = tuple(sorted([new, *(one for one in entries if one[0] != new[0])]))
            return _store_at_revision(state, call, "revision", state["entries"])
        case ("listed", []) | ("items", [None]):
            return [json.loads(item) for _, item, _ in entries]
        case "items", [int(at_revision)]:
            if at_revision < oldest:
                return "compacted"
            past_entries = state.get(f"revision {at_revision}")
            return ANY if past_entries is None else [json.loads(item) for _, item, _ in past_entries]
        case "compact", [int(at_revision)]:
            state["oldest"] = max(oldest, at_revision)
            return None
        case "keep_history", [int() | float() | None as seconds]:
            state["seconds"] = seconds and float(seconds)
            return None
        case "history", _:
            latest = call.result.get("latest") if isinstance(call.result, dict) else None
            latest = max(last, require_int(call, latest, "the latest revision"))
            return {"oldest": oldest, "latest": latest, "seconds": state.get("seconds")}
    return _execute_on_leases(state, call)


def _execute_on_leases(state: dict[str, Any], call: Call) -> Any:
    entries, unnamed = state.get("entries", ()), state.get("unnamed", 0)
    match call.op, call.args:
        case "grant", [int(ttl)]:
            state["unnamed"] = unnamed + call.is_unknown
            return _store_at_revision(state, call, "lease", ttl)
        case "renew", [lease]:
            return f"lease {lease}" in state
        case "lease", [lease]:
            return lease_info(call, state.get(f"lease {lease}"))
        case "lease_keys", [lease]:
            return [json.loads(item)[0] for _, item, entry_lease in entries if entry_lease == lease]
        case "revoke", [lease]:
            state["entries"] = tuple(one for one in entries if one[2] != lease)
            return state.pop(f"lease {lease}", None) is not None
        case "leases", _:
            named = {name.removeprefix("lease ") for name in state if name.startswith("lease ")}
            returned_leases = frozen_list(call, call.result)
            return (
                ANY
                if named.issubset(returned_leases) and len(returned_leases) == len(named) + unnamed
                else REFUSED
            )
    raise unsupported_error(call)


def _store_at_revision(state: dict[str, Any], call: Call, prefix: str, content: Any) -> Any:
    """Stores ``content`` under the revision that the call returned. This also works for leases, because a
    lease's id is a revision."""
    if not call.is_unknown:
        if type(call.result) is not int or call.result <= state.get("last", 0):
            return REFUSED
        state["last"], state[f"{prefix} {call.result}"] = call.result, content
    return ANY


LEASES_AND_HISTORY: Final = {
    "renew": Shape(1, 1),
    "revoke": Shape(1, 1),
    "lease": Shape(1, 1, True),
    "leases": Shape(0, 0, True),
    "lease_keys": Shape(1, 1, True),
    "compact": Shape(1, 1),
    "history": Shape(0, 0, True),
}
"""Operations that the plain models of ``kv`` and ``etcd`` key spaces share."""
_PLAIN: Final = {
    **LEASES_AND_HISTORY,
    "grant": Shape(1, 1),
    "put_leased": Shape(3, 3),
    "keep_history": Shape(1, 1),
    "items": Shape(1, 1, True),
    "listed": Shape(0, 0, True),
}

KIND: Final = Kind(
    name="kv",
    operations={
        "get": Shape(1, 2, True),
        "contains": Shape(1, 2, True),
        "size": Shape(0, 0, True),
        "put": Shape(2, 2),
        "put_if_absent": Shape(2, 2),
        "replace": Shape(3, 3),
        "remove": Shape(1, 2),
        "transact": Shape(2, 3),
        "clear": Shape(0, 0),
        **_PLAIN,
    },
    model=lambda calls: KvModel(),
    revisions=frozenset({"put"}),
    plain=frozenset(_PLAIN),
    plain_model=PlainModel(_execute),
)
