"""The model of a key space. Histories write its transactions as lists of words.

Operations: ``get(k[, revision])``, ``contains(k[, revision])``, ``put(k, v)`` → revision,
``put_if_absent(k, v)``, ``replace(k, v, revision)``, ``remove(k[, revision])``, ``size()``, ``clear()``,
``transact(checks, then[, otherwise])`` → an object with ``held``, ``revision`` and ``results``.

A check is ``[k, what, relation, v]``, as in ``["k", "revision", "=", 7]``. A step is ``["put", k, v]``,
``["get", k]`` or ``["remove", k]``. It may also have ``prefix`` and a prefix, or ``range``, a start and an
end: ``["get range", "a", "c"]``.

The following operations select the plain model, which supports only them and ``put``: ``grant(ttl)`` → lease,
``put_leased(k, v, lease)``, ``renew(lease)``, ``revoke(lease)``, ``lease(lease)``, ``lease_keys(lease)``,
``leases()``, ``compact(revision)``, ``history()``, ``keep_history(seconds)``, ``items(revision or null)``,
``listed()`` → the pairs of key and value in a watch's initial listing.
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
    freeze,
    frozen_list,
    looks,
    number,
    revision,
    truth,
)
from quorate.bench.verify.checker.plain import ANY, REFUSED, PlainModel, unknown
from quorate.primitives.handles.ranges import Bounds
from quorate.primitives.types.kv.handle import AnyStep, Check, Get, Put, Remove
from quorate.primitives.wire.codec import encode_key

NUMBERS: Final = ("revision", "created", "changes")
"""Fields that a check may compare with a number."""
READS_MAX: Final = 100
"""The default maximum number of entries that a transaction reads from a range."""
_BEYOND: Final = b"\xff"
"""An encoded key that sorts after all real keys."""


# --- As written in histories --------------------------------------------------------------------------


def spelled(checks: Iterable[Check], then: Iterable[AnyStep], otherwise: Iterable[AnyStep] = ()) -> list[Any]:
    """Returns the arguments of a transaction in the format of histories."""
    return [
        [words for check in checks for words in _check_words(check)],
        [_step_words(step) for step in then],
        [_step_words(step) for step in otherwise],
    ]


def _check_words(check: Check) -> list[list[Any]]:
    found: list[list[Any]] = []
    if check.exists is not None:
        found.append([check.key, "exists", "=", check.exists])
    if check.value is not ...:
        found.append([check.key, "value", check.relation, check.value])
    numbers = [(name, getattr(check, name)) for name in NUMBERS]
    return found + [[check.key, name, check.relation, given] for name, given in numbers if given is not None]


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
    """The value as canonical JSON text (see ``freeze``), like ``key``."""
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
    """The end of the range; empty for a key."""
    key: str = ""
    value: str = ""
    """The value of a put, as canonical JSON text."""


class Transaction(NamedTuple):
    """A transaction. This model represents every change as a transaction."""

    checks: list[tuple[bytes, str, str, Any]]
    then: list[Step]
    otherwise: list[Step]
    may_return: Callable[[bool, list[Any]], bool]
    """Given whether the checks held and the results of the steps, returns whether the call's recorded result
    is possible."""


class KvModel(Model):
    """A state is (entries, revision of the last change that is known)."""

    initial: State = ((), 0)

    def __init__(self) -> None:
        self._made: dict[Call, Transaction] = {}

    def _transaction(self, call: Call) -> Transaction:
        if call not in self._made:
            self._made[call] = _transaction(call)
        return self._made[call]

    def effect(self, call: Call) -> Effect:
        if call.op == "size":
            size = number(call, call.result)
            return looks(lambda state: len(state[0]) == size)
        if call.op in _QUERIES:
            return _look(call)
        made = self._transaction(call)
        position = revision(call, result=call.op == "put")

        def step(state: State) -> States:
            entries, last = state
            if position is not None and position <= last:
                return ()
            found: list[State] = []
            for held in _outcomes(entries, made.checks):
                after, results = _run(entries, made.then if held else made.otherwise, position)
                if call.is_unknown or made.may_return(held, results):
                    found.append((after, last if position is None else position))
            return tuple(found)

        return Effect(step, lazy=call.op == "put")

    def arrange(self, moves: list[Move]) -> list[Move]:
        """Assigns each transaction of unknown outcome the revision at which other calls saw its writes."""
        seen: dict[tuple[str, str], tuple[int, int]] = {}
        for move in moves:
            if move.end is not None and move.call.op == "transact":
                for part, at in _shown(move.call, self._transaction(move.call)):
                    seen[part] = (at, min(move.end, seen.get(part, (at, move.end))[1]))
        written = [
            [] if move.call.op in _QUERIES else _written(self._transaction(move.call)) for move in moves
        ]
        writers = Counter(part for parts in written for part in parts)
        for place, (move, parts) in enumerate(zip(moves, written, strict=True)):
            got = next((seen[part] for part in parts if part in seen and writers[part] == 1), None)
            if move.call.is_unknown and got is not None:
                move.call.position = got[0]
                moves[place] = Move(move.call, self.effect(move.call))
                moves[place].end = got[1]
        return moves

    def show(self, state: State) -> str:
        return "{" + ", ".join([f"{entry.key}: {entry.value}" for entry in state[0]]) + "}"


def _look(call: Call) -> Effect:
    """Returns the effect of a read. A read at an earlier revision is accepted in any state, because the
    workload itself compares it with the state at that revision."""
    if len(call.args) > 1:
        return looks(lambda state: True)
    place = _place(call, call.args[0])
    if call.op == "contains":
        there = truth(call)
        return looks(lambda state: (_find(state[0], place) is not None) is there)
    value = freeze(call.result)

    def is_it(state: State) -> bool:
        entry = _find(state[0], place)
        return (NULL if entry is None else entry.value) == value

    return looks(is_it)


def _written(made: Transaction) -> list[tuple[str, str]]:
    """The keys and values, frozen, that a transaction may write."""
    return [(step.key, step.value) for step in (*made.then, *made.otherwise) if step.name == "put"]


def _shown(call: Call, made: Transaction) -> Iterator[tuple[tuple[str, str], int]]:
    """The keys and values, frozen, that a transaction has read, with their revisions."""
    got = call.result
    for step, result in zip(made.then if got["held"] else made.otherwise, got["results"], strict=False):
        if step.name == "get" and isinstance(result, dict):
            items = result["items"] if step.end else [(None, result)]
            for key, entry in items:
                yield (freeze(key) if step.end else step.key, freeze(entry["value"])), entry["revision"]


def _transaction(call: Call) -> Transaction:
    args, got = call.args, call.result
    if call.op == "transact":
        if not all(isinstance(part, list) for part in args):
            raise BadResult(call, "its arguments must be arrays")
        if not call.is_unknown and (not isinstance(got, dict) or not isinstance(got.get("results"), list)):
            raise BadResult(call, "its result must have held, revision and results")
        checks = [_made_check(call, words) for words in args[0]]
        then, otherwise = ([_made_step(call, words) for words in steps] for steps in (*args[1:], [])[:2])
        return Transaction(checks, then, otherwise, lambda held, results: _agrees(got, held, results))
    if call.op == "clear":
        return Transaction([], [Step("remove", b"", _BEYOND)], [], lambda held, results: True)
    key = args[0]
    if call.op == "remove":
        gone = [_made_check(call, [key, "revision", "=", args[1]])] if len(args) > 1 else []
        return Transaction(
            gone,
            [_made_step(call, ["remove", key])],
            [],
            lambda held, results: truth(call) is (held and results[0]),
        )
    put = [_made_step(call, ["put", *args[:2]])]
    if call.op == "put":
        return Transaction([], put, [], lambda held, results: True)
    check = [key, "exists", "=", False] if call.op == "put_if_absent" else [key, "revision", "=", args[2]]
    return Transaction([_made_check(call, check)], put, [], lambda held, results: truth(call) is held)


def _made_check(call: Call, words: Any) -> tuple[bytes, str, str, Any]:
    try:
        key, what, relation, given = words
    except (TypeError, ValueError):
        raise BadResult(call, "a check is an array of key, what, relation and value") from None
    return _place(call, key), what, relation, freeze(given) if what == "value" else given


def _made_step(call: Call, words: Any) -> Step:
    match words:
        case ["put", key, value]:
            return Step("put", _place(call, key), b"", freeze(key), freeze(value))
        case ["get" | "remove" as name, key]:
            return Step(name, _place(call, key), b"", freeze(key))
        case ["get prefix" | "remove prefix" as name, prefix]:
            bounds = Bounds.with_prefix(prefix)
        case ["get range" | "remove range" as name, start, end]:
            bounds = Bounds.between(start, end)
        case _:
            raise BadResult(call, f"{words} is no step")
    return Step(name.partition(" ")[0], bounds.start, bounds.end or _BEYOND)


def _agrees(got: Any, held: bool, results: list[Any]) -> bool:
    """Returns whether a transaction's recorded result equals the model's ``held`` and ``results``."""
    if got["held"] is not held or len(got["results"]) != len(results):
        return False
    return all(_fits(mine, theirs) for mine, theirs in zip(results, got["results"], strict=True))


def _fits(mine: Any, got: Any) -> bool:
    if isinstance(mine, Entry):
        return (
            isinstance(got, dict)
            and freeze(got["value"]) == mine.value
            and got["changes"] == mine.changes
            and mine.revision in (None, got["revision"])
            and mine.created in (None, got["created"])
        )
    if not isinstance(mine, tuple):
        return bool(mine is got)
    items = got["items"] if isinstance(got, dict) else []
    return len(items) == len(mine) and all(
        freeze(key) == entry.key and _fits(entry, shown)
        for entry, (key, shown) in zip(mine, items, strict=True)
    )


def _outcomes(entries: Entries, checks: Sequence[Any]) -> list[bool]:
    """Returns the possible answers to whether all checks hold: both True and False if that depends on an
    unknown revision."""
    found = [_check(_find(entries, place), *rest) for place, *rest in checks]
    if False in found:
        return [False]
    return [True, False] if None in found else [True]


def _check(entry: Entry | None, what: str, relation: str, given: Any) -> bool | None:
    if what == "exists":
        return (entry is not None) is given
    if what == "value":
        return (entry is not None and entry.value == given) is (relation == "=")
    own = 0 if entry is None else getattr(entry, what)
    if own is None:
        return None
    return bool({"=": own == given, "!=": own != given, "<": own < given, ">": own > given}[relation])


def _run(entries: Entries, steps: Sequence[Step], position: int | None) -> tuple[Entries, list[Any]]:
    """Runs the steps of a transaction. Returns the entries after it, and the results."""
    results: list[Any] = []
    for name, first, end, key, value in steps:
        if name == "put":
            old = _find(entries, first)
            created, changes = (position, 1) if old is None else (old.created, old.changes + 1)
            new = Entry(first, key, value, revision=position, created=created, changes=changes)
            entries = tuple(sorted([*(entry for entry in entries if entry.place != first), new], key=_first))
            results.append(None)
            continue
        found = [entry for entry in entries if (first <= entry.place < end if end else entry.place == first)]
        if name == "remove":
            if found:
                entries = tuple([entry for entry in entries if entry not in found])
            results.append(bool(found))
        else:
            results.append(tuple(found[:READS_MAX]) if end else found[0] if found else None)
    return entries, results


def _first(entry: Entry) -> bytes:
    return entry.place


def _find(entries: Entries, place: bytes) -> Entry | None:
    for entry in entries:
        if entry.place == place:
            return entry
    return None


def _place(call: Call, key: Any) -> bytes:
    try:
        return encode_key(key)
    except TypeError as error:
        raise BadResult(call, str(error)) from None


# --- Leases and compaction ----------------------------------------------------------------------------


def lease_info(call: Call, ttl: int | None) -> Any:
    """Returns the result that a plain model expects from ``lease``. A ``ttl`` of None means that the lease
    has ended."""
    if ttl is None:
        return None
    match call.result:
        case {"left": int() | float() as left} if 0 < left <= ttl == call.result.get("ttl"):
            return ANY
    return REFUSED


def _execute(held: dict[str, Any], call: Call) -> Any:
    """Executes a call on a key space whose leases and kept revisions outlast the history.

    An entry is (encoded key, frozen key and value, lease). ``held`` also has the entries after each put."""
    entries, oldest, last = held.get("entries", ()), held.get("oldest", 0), held.get("last", 0)
    match call.op, call.args:
        case "put_leased", [_, _, lease] if f"lease {lease}" not in held:
            return "refused"
        case "put" | "put_leased", [key, value, *leased]:
            new = (_place(call, key), freeze([key, value]), number(call, [*leased, 0][0], "the lease"))
            held["entries"] = tuple(sorted([new, *(one for one in entries if one[0] != new[0])]))
            return _made(held, call, "revision", held["entries"])
        case ("listed", []) | ("items", [None]):
            return [json.loads(item) for _, item, _ in entries]
        case "items", [int(at)]:
            if at < oldest:
                return "compacted"
            then = held.get(f"revision {at}")
            return ANY if then is None else [json.loads(item) for _, item, _ in then]
        case "compact", [int(at)]:
            held["oldest"] = max(oldest, at)
            return None
        case "keep_history", [int() | float() | None as seconds]:
            held["seconds"] = seconds and float(seconds)
            return None
        case "history", _:
            latest = call.result.get("latest") if isinstance(call.result, dict) else None
            latest = max(last, number(call, latest, "the latest revision"))
            return {"oldest": oldest, "latest": latest, "seconds": held.get("seconds")}
    return _execute_on_leases(held, call)


def _execute_on_leases(held: dict[str, Any], call: Call) -> Any:
    entries, unnamed = held.get("entries", ()), held.get("unnamed", 0)
    match call.op, call.args:
        case "grant", [int(ttl)]:
            held["unnamed"] = unnamed + call.is_unknown
            return _made(held, call, "lease", ttl)
        case "renew", [lease]:
            return f"lease {lease}" in held
        case "lease", [lease]:
            return lease_info(call, held.get(f"lease {lease}"))
        case "lease_keys", [lease]:
            return [json.loads(item)[0] for _, item, of in entries if of == lease]
        case "revoke", [lease]:
            held["entries"] = tuple(one for one in entries if one[2] != lease)
            return held.pop(f"lease {lease}", None) is not None
        case "leases", _:
            named = {name.removeprefix("lease ") for name in held if name.startswith("lease ")}
            shown = frozen_list(call, call.result)
            return ANY if named.issubset(shown) and len(shown) == len(named) + unnamed else REFUSED
    raise unknown(call)


def _made(held: dict[str, Any], call: Call, what: str, content: Any) -> Any:
    """Stores ``content`` under the revision that the call returned. A lease id is also a revision."""
    if not call.is_unknown:
        if type(call.result) is not int or call.result <= held.get("last", 0):
            return REFUSED
        held["last"], held[f"{what} {call.result}"] = call.result, content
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
