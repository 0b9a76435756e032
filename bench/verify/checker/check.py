"""Checks a history part by part, within limits of time and memory."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from time import monotonic
from typing import Final

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.kinds import OPERATIONS
from quorate.bench.verify.checker.moves import BadResult
from quorate.bench.verify.checker.objects import Finding, Part, build_problem, format_states, split_history
from quorate.bench.verify.checker.promises import check_promises
from quorate.bench.verify.checker.reads import check_reads
from quorate.bench.verify.checker.record import History, HistoryFormatError
from quorate.bench.verify.checker.search import SearchResult, search
from quorate.bench.verify.checker.shrink import find_first_wrong
from quorate.bench.verify.checker.watches import check_watches

VALID: Final = "valid"
VIOLATION: Final = "violation"
UNDECIDED: Final = "undecided"

DEFAULT_SECONDS: Final = 60.0
DEFAULT_MEMORY_MB: Final = 1024.0
WINDOW_CALLS: Final = 16
"""How many calls are shown around a violation."""


@dataclass(frozen=True, slots=True)
class Judgement:
    """The verdict on one part of a history."""

    check: str
    """The check that was made: ``linearizable``, ``reads``, ``watch`` or ``promise``."""
    title: str
    """The name of the object, plus the key if this part covers only one key."""
    outcome: str
    """``valid``, ``violation`` or ``undecided``."""
    calls: int
    """The number of judged calls."""
    reason: str = ""
    """The explanation; empty if valid."""
    blocked: Call | None = None
    """For a violation, the call that cannot be placed anywhere in a legal order."""
    order: list[Call] = field(default_factory=list)
    """The linearization that was found. For a violation, this is the longest legal order that covers only
    some of the calls."""
    states: list[str] = field(default_factory=list)
    """For a violation, a readable description of the object's state after each call in ``order``."""
    window: list[Call] = field(default_factory=list)
    """The calls around a violation, in the order in which they began."""
    seconds: float = 0.0
    configurations: int = 0


@dataclass(frozen=True, slots=True)
class Verdict:
    """The verdict on a history."""

    judgements: list[Judgement]
    calls: int
    """The number of calls in the history."""
    unjudged: int
    """The number of non-linearizable reads that the checker cannot check."""

    @property
    def outcome(self) -> str:
        """The overall outcome: ``violation`` if any part has one, else ``undecided`` if any part is
        undecided, else ``valid``."""
        outcomes = {judgement.outcome for judgement in self.judgements}
        return next((one for one in (VIOLATION, UNDECIDED) if one in outcomes), VALID)

    def worst(self) -> Judgement | None:
        """Returns the judgement to show: the earliest violation in the history, else an undecided part.
        Returns None if the history is valid."""
        candidates = [one for one in self.judgements if one.outcome == self.outcome and one.outcome != VALID]
        return min(candidates, key=lambda one: one.blocked.line if one.blocked else 0, default=None)


def check(
    history: History,
    *,
    seconds: float = DEFAULT_SECONDS,
    memory_mb: float = DEFAULT_MEMORY_MB,
    progress: Callable[[int, int], object] = lambda done, of: None,
) -> Verdict:
    """Judges a history. ``seconds`` is the time limit for all searches together, and ``memory_mb`` is the
    memory limit for each search. ``progress`` is called after each part, with the number of calls judged so
    far and the total. Raises HistoryFormatError if a result does not fit its operation."""
    try:
        return _check(history, seconds, memory_mb, progress)
    except BadResult as error:
        line, _, reason = str(error).partition(": ")
        raise HistoryFormatError(int(line.removeprefix("line ")), reason) from error


def _check(
    history: History, seconds: float, memory_mb: float, progress: Callable[[int, int], object]
) -> Verdict:
    deadline = monotonic() + seconds
    # Small parts first: they use little of the shared time budget.
    sorted_parts = sorted(split_history(history.calls), key=lambda part: len(part.calls))
    total = sum(len(part.calls) for part in sorted_parts)
    judgements = []
    judged_calls = 0
    for part in sorted_parts:
        judgements.append(_judge_part(part, deadline, memory_mb))
        judged_calls += len(part.calls)
        progress(judged_calls, total)
    reads, unjudged = check_reads(history.calls)
    judgements += [_finding_to_judgement("reads", one) for one in reads]
    judgements += [_finding_to_judgement("watch", one) for one in check_watches(history.calls)]
    judgements += [_finding_to_judgement("promise", one) for one in check_promises(history.calls)]
    return Verdict(judgements, len(history.calls), unjudged)


def _finding_to_judgement(check: str, finding: Finding) -> Judgement:
    outcome = VIOLATION if finding.reason else VALID
    window = sorted(set(finding.related), key=lambda call: call.line)
    return Judgement(
        check, finding.title, outcome, finding.judged, finding.reason, blocked=finding.call, window=window
    )


def _judge_part(part: Part, deadline: float, memory_mb: float) -> Judgement:
    began = monotonic()

    def run_search(subpart: Part) -> SearchResult:
        return search(build_problem(subpart), deadline - monotonic(), memory_mb)

    result = run_search(part)
    first_violation = (
        find_first_wrong(part, run_search)
        if result.blocked is not None and result.undecided is None
        else None
    )
    if first_violation is not None:
        result = first_violation[1]
    call_by_line = {call.line: call for call in part.calls}
    order = [call_by_line[move.call.line] for move in result.order]
    judgement = Judgement(
        "linearizable",
        part.title,
        VALID,
        len(part.calls),
        order=order,
        seconds=monotonic() - began,
        configurations=result.configurations,
    )
    if result.undecided is not None:
        bounds = f"{len(order)} of {len(part.calls)} calls in order, {result.configurations} configurations"
        return replace(judgement, outcome=UNDECIDED, reason=f"{result.undecided}: {bounds}")
    blocked = (
        first_violation[0]
        if first_violation is not None
        else result.blocked.call
        if result.blocked is not None
        else None
    )
    if blocked is None:
        return judgement
    reason = (
        f"{blocked!r} fits nowhere: {_describe_position(order)}, "
        f"the {part.kind} is {part.model.show(result.state)}"
    )
    return replace(
        judgement,
        outcome=VIOLATION,
        reason=reason,
        blocked=blocked,
        window=_select_window(part, order, blocked),
        states=format_states(part, [move.call for move in result.order]),
    )


def _describe_position(order: list[Call]) -> str:
    if not order:
        return "before any call"
    return f"after the {len(order)} calls that have an order" if len(order) > 1 else "after one call"


def _select_window(part: Part, order: list[Call], blocked: Call) -> list[Call]:
    """Selects the calls to show around a violation. They are the last changes in ``order``, the calls that
    overlap ``blocked``, and the calls that wrote or returned the value that ``blocked`` returned."""
    end = blocked.end_line or part.calls[-1].line
    changes = [call for call in order if not OPERATIONS[call.kind][call.op].is_query]
    selected: dict[int, Call] = {blocked.line: blocked}

    def select_calls(calls: list[Call]) -> None:
        for call in calls:
            if len(selected) < WINDOW_CALLS:
                selected.setdefault(call.line, call)

    select_calls(changes[-2:])
    select_calls(
        [call for call in part.calls if call.args and blocked.result in call.args and call.line < end][-3:]
    )
    select_calls(
        [
            call
            for call in part.calls
            if call is not blocked
            and call.result == blocked.result
            and call.result is not None
            and call.line < end
        ][-3:]
    )
    select_calls(order[-6:])
    overlapping = [
        call
        for call in part.calls
        if call.line < end and (call.is_unknown or (call.end_line or end) > blocked.line)
    ]
    select_calls(overlapping[-12:])
    return [selected[line] for line in sorted(selected)]
