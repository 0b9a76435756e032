"""Checks reads whose consistency level is weaker than linearizable.

Such a read may return an old state. The change that wrote this state must meet these conditions:

- It began before the read ended.
- It is not certainly older than a change that the read's session had already seen or made.
- For a causal read, it is not certainly older than a change up to the read's position (``after``).
- For a stale read, it is not certainly older than a change that ended ``bound_ms`` before the read began.

A change is certainly older than another if its revision is lower, or if it ended before the other began. A
read is reported only if it is certainly wrong.

Reads of registers, entries, counters, elements, locks and leaderships are checked. Weaker reads of queues,
lists, semaphores and of all keys are only counted.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.kinds import KINDS, OPERATIONS
from quorate.bench.verify.checker.moves import ABSENT, NULL, freeze
from quorate.bench.verify.checker.objects import Finding, call_position

END_OF_TIME: Final = 1 << 62
_UNJUDGED: Final = ("queue", "list", "semaphore", "read_write_lock", "together")
"""Kinds of objects whose weaker reads are not checked, because their results depend on more than one
value."""


class _Change(NamedTuple):
    """A write of ``value`` that took effect between two lines of the history. ``value`` is None if it is
    unknown."""

    call: Call | None
    value: str | None
    start: int
    end: int
    revision: int | None


_BEGINNING: Final = _Change(None, ABSENT, 0, 0, 0)


class _Floor:
    """A lower bound on the state that a read may return. Of all changes that the read must include, it stores
    the highest revision and the latest start."""

    __slots__ = ("evidence", "revision", "start")

    def __init__(self) -> None:
        self.revision = self.start = 0
        self.evidence: list[Call] = []

    def add(self, change: _Change) -> None:
        if (change.revision or 0) > self.revision or change.start > self.start:
            self.evidence = [*self.evidence[-1:], change.call] if change.call is not None else self.evidence
        self.revision = max(self.revision, change.revision or 0)
        self.start = max(self.start, change.start)

    def is_above(self, change: _Change) -> bool:
        """Whether ``change`` is certainly older than some change that the read must include."""
        if change.revision is not None and change.revision < self.revision:
            return True
        return change.end < self.start


@dataclass(slots=True)
class _Cell:
    """The changes and reads of one value."""

    title: str
    changes: list[_Change] = field(default_factory=lambda: [_BEGINNING])
    reads: list[Call] = field(default_factory=list)


def check_reads(calls: Sequence[Call]) -> tuple[list[Finding], int]:
    """Returns the verdict on each object or key, and the number of weaker reads that cannot be checked."""
    cells: dict[tuple[str, str, str | None], _Cell] = {}
    unjudged = 0
    cleared: dict[tuple[str, str], list[_Change]] = {}
    opaque = {(call.kind, call.name) for call in calls if _prevents_per_key_check(call)}
    for call in calls:
        if call.kind == "watch" or call.outcome == "fail":
            continue
        if call.op == "clear" and KINDS[call.kind].whole:
            cleared.setdefault((call.kind, call.name), []).append(_change(call, ABSENT))
            continue
        is_query = OPERATIONS[call.kind][call.op].is_query
        if is_query and call.is_unknown:
            continue
        is_unjudged = (call.kind, call.name) in opaque or call.kind in _UNJUDGED
        if is_unjudged or call.op in KINDS[call.kind].whole or _observed_value(call) is None:
            unjudged += is_query and call.read != "linearizable"
            continue
        key = freeze(call.args[0]) if KINDS[call.kind].whole else None
        title = f"{call.kind} {call.name}" + ("" if key is None else f" at {key}")
        cell = cells.setdefault((call.kind, call.name, key), _Cell(title))
        if is_query:
            cell.reads.append(call)
        else:
            cell.changes += _changes(call)
    findings = []
    for (kind, name, _), cell in cells.items():
        cell.changes += cleared.get((kind, name), [])
        if any(read.read != "linearizable" for read in cell.reads):
            findings.append(_judge(cell, initial=freeze(0) if kind == "counter" else ABSENT))
    return findings, unjudged


def _prevents_per_key_check(call: Call) -> bool:
    """Returns whether the call makes it impossible to check its object one key at a time."""
    kind = KINDS.get(call.kind)
    if kind is None or call.op == "clear":
        return False
    return call.op in kind.plain or (call.op in kind.whole and not kind.operations[call.op].is_query)


def _change(call: Call, value: str | None, revision: int | None = None) -> _Change:
    end = END_OF_TIME if call.is_unknown else call.end_line or END_OF_TIME
    return _Change(call, value, call.line, end, revision)


def _observed_value(call: Call) -> str | None:
    """Returns the value that a read observed: ``ABSENT`` if there was no value, or None if the result does
    not reveal it. For a call that is not a read, returns ``ABSENT``."""
    if not OPERATIONS[call.kind][call.op].is_query:
        return ABSENT
    result = call.result
    if call.kind in ("lock", "election"):
        token = result.get("token", result.get("term")) if isinstance(result, dict) else result
        return freeze(token) if type(token) is int else None
    if call.op == "check":
        return None
    if call.op == "contains":
        return "?" if result is True else ABSENT
    if call.op == "entry":
        return freeze(result["value"]) if isinstance(result, dict) and "value" in result else ABSENT
    return freeze(result)


def _changes(call: Call) -> Iterator[_Change]:
    """The changes that the call may have made."""
    if call.outcome == "ok" and call.result is False and call.op not in ("add", "remove"):
        return
    args = [freeze(arg) for arg in call.args]
    position = call_position(call)
    match call.kind, call.op:
        case "set", "add" | "remove":
            if call.result is not False:
                yield _change(call, freeze(True) if call.op == "add" else ABSENT, position)
        case "register" | "map", "remove" | "pop" | "unset":
            if call.result is not False:
                yield _change(call, ABSENT, position)
        case "map", "put" | "get_and_put" | "put_if_absent" | "replace":
            yield _change(call, args[1], position)
        case "register", "set" | "get_and_set" | "replace":
            yield _change(call, args[0], position)
        case "register" | "map" | "counter", "compare_and_set":
            yield _change(call, args[-1], position)
        case "counter", "set":
            yield _change(call, args[0], position)
        case "counter", "get_and_add" if call.outcome == "ok":
            yield _change(call, freeze(call.result + call.args[0]), position)
        case "counter" | "map", "add" | "increment" | "decrement" if call.outcome == "ok":
            yield _change(call, freeze(call.result), position)
        case "lock" | "election", "acquire" | "try_acquire" | "campaign" if call.outcome == "ok":
            result = call.result
            token = result.get("token", result.get("term")) if isinstance(result, dict) else result
            if token is not None:
                yield _change(call, freeze(token), token)
        case "lock" | "election", "release" | "resign" | "expire":
            return
        case _:
            yield _change(call, None, position)


def _judge(cell: _Cell, initial: str) -> Finding:
    changes = [_BEGINNING._replace(value=initial), *cell.changes[1:]]
    by_value: dict[str | None, list[_Change]] = {}
    for change in changes:
        by_value.setdefault(change.value, []).append(change)
    acknowledged = _ChangeIndex(changes)
    sessions: dict[str, _Floor] = {}
    waiting = sorted(
        [(change.end, 0, change) for change in changes if change.end < END_OF_TIME and change.call],
        key=lambda one: one[0],
    )
    seen: list[tuple[int, str, _Change]] = []
    judged = index = 0
    for read in sorted(cell.reads, key=lambda one: one.line):
        while index < len(waiting) and waiting[index][0] < read.line:
            change = waiting[index][2]
            if change.call is not None:
                sessions.setdefault(_session(change.call), _Floor()).add(change)
            index += 1
        for observation in [observation for observation in seen if observation[0] < read.line]:
            sessions.setdefault(observation[1], _Floor()).add(observation[2])
            seen.remove(observation)
        candidates = _candidates(read, by_value)
        if read.read != "linearizable":
            judged += 1
            reason, evidence = _find_violation(
                read, candidates, sessions.get(_session(read)), acknowledged, by_value
            )
            if reason:
                text = f"{read!r} ({read.read}): {reason}"
                related = [read, *evidence, *(one.call for one in candidates[-6:] if one.call)]
                return Finding(cell.title, judged, text, read, related)
        if None not in by_value and candidates:
            seen.append(
                (read.end_line or 0, _session(read), _oldest_observed(read, candidates, acknowledged))
            )
    return Finding(cell.title, judged)


def _oldest_observed(read: Call, candidates: Sequence[_Change], acknowledged: _ChangeIndex) -> _Change:
    """Returns a lower bound on the state that the client has seen after this read. The read may have returned
    any of ``candidates``, so the bound takes their lowest revision and their earliest start."""
    if read.read == "linearizable":
        floor = acknowledged.floor_before(read.start_us)
        candidates = [change for change in candidates if not floor.is_above(change)] or candidates
    revision = min(change.revision or 0 for change in candidates)
    start = min(change.start for change in candidates)
    evidence = candidates[0].call if len(candidates) == 1 else read
    return _Change(evidence, None, start, 0, revision)


def _session(call: Call) -> str:
    """Returns the name of the call's session. A session must never read an older state than it has already
    seen."""
    return str(call.extra.get("session", call.process.partition("#")[0]))


def _candidates(read: Call, by_value: dict[str | None, list[_Change]]) -> list[_Change]:
    """The changes that the read may have returned."""
    observed = _observed_value(read)
    if observed == "?":
        return [change for value, changes in by_value.items() if value != ABSENT for change in changes]
    candidates = list(by_value.get(observed, ()))
    if read.op == "get" and observed == NULL:
        candidates += by_value.get(ABSENT, ())
    revision = read.result.get("revision") if isinstance(read.result, dict) else read.position
    if read.op in ("entry", "get") and revision is not None and observed != ABSENT:
        candidates = [change for change in candidates if change.revision in (None, revision)]
        candidates = [change._replace(revision=revision) for change in candidates]
    return candidates


class _ChangeIndex:
    """Indexes changes by end time and by revision, to find the changes that a read must include."""

    def __init__(self, changes: Sequence[_Change]) -> None:
        ended = sorted(
            (change for change in changes if change.call is not None and change.call.end_us is not None),
            key=lambda change: change.call.end_us if change.call and change.call.end_us else 0,
        )
        self._ends: Final = [change.call.end_us or 0 for change in ended if change.call]
        self._floors: Final[list[tuple[int, int, Call | None]]] = [(0, 0, None)]
        for change in ended:
            revision, start, call = self._floors[-1]
            newer = change.call if (change.revision or 0) > revision or change.start > start else call
            self._floors.append((max(revision, change.revision or 0), max(start, change.start), newer))
        self._revisions: Final = sorted(change.revision for change in changes if change.revision is not None)

    def floor_before(self, time_us: int) -> _Floor:
        """Returns the lower bound for a read that must include all changes that ended before ``time_us``."""
        floor = _Floor()
        floor.revision, floor.start, call = self._floors[bisect_left(self._ends, time_us)]
        floor.evidence = [] if call is None else [call]
        return floor

    def floor_at_revision(self, revision: int) -> _Floor:
        """Returns the lower bound for a read that must include all changes up to ``revision``."""
        floor = _Floor()
        index = bisect_right(self._revisions, revision)
        floor.revision = self._revisions[index - 1] if index else 0
        return floor


def _find_violation(
    read: Call,
    candidates: list[_Change],
    session: _Floor | None,
    acknowledged: _ChangeIndex,
    by_value: dict[str | None, list[_Change]],
) -> tuple[str, list[Call]]:
    """Returns why a read is wrong, and the calls that prove it. The reason is empty if the read is valid."""
    if None in by_value:
        candidates = [*candidates, *by_value[None]]
    if not candidates:
        return "this value was never written", []
    begun = [change for change in candidates if change.start < (read.end_line or END_OF_TIME)]
    if not begun:
        return "this value was written only later", []
    floors = [("its client had already seen a later state", session)]
    if read.read == "causal" and "after" in read.extra:
        after = read.extra["after"]
        floors.append((f"it is older than position {after}", acknowledged.floor_at_revision(after)))
    if read.read == "stale":
        bound_ms = read.extra["bound_ms"]
        floor = acknowledged.floor_before(read.start_us - bound_ms * 1000)
        floors.append((f"a later state was acknowledged more than {bound_ms} ms before", floor))
    for reason, floor_or_none in floors:
        if floor_or_none is not None and all(map(floor_or_none.is_above, begun)):
            return reason, floor_or_none.evidence
    return "", []
