"""Finds the first result that makes a history non-linearizable.

Every prefix of a linearizable history is linearizable too, if the calls that are still open count as calls of
unknown outcome. So bisection can find the first wrong result.
"""

from __future__ import annotations

from collections.abc import Callable

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.objects import Part, is_placed
from quorate.bench.verify.checker.search import SearchResult


def truncate_part(part: Part, line: int) -> Part:
    """Returns the part as it was known at a line of the history. Calls that were still open there have an
    unknown outcome."""
    calls = []
    for call in part.calls:
        if call.line >= line:
            continue
        if call.is_unknown or (call.end_line or 0) <= line:
            calls.append(call)
        elif is_placed(open_call := without_outcome(call)):
            calls.append(open_call)
    return part._replace(calls=calls)


def without_outcome(call: Call) -> Call:
    """Returns a copy of the call as it was before it ended, without its outcome."""
    return Call(
        call.process,
        call.start_us,
        call.kind,
        call.name,
        call.op,
        args=call.args,
        read=call.read,
        extra=call.extra,
        line=call.line,
    )


def find_first_wrong(part: Part, judge: Callable[[Part], SearchResult]) -> tuple[Call, SearchResult] | None:
    """Returns the first call whose result makes the part non-linearizable. Also returns the search result for
    the history up to just before that call ended.

    ``part`` must be non-linearizable. Returns None if a search reached its limits.
    """
    ended = sorted((call for call in part.calls if not call.is_unknown), key=lambda call: call.end_line or 0)
    low, high = 0, len(ended) - 1
    order: SearchResult | None = None
    while low < high:
        middle = (low + high) // 2
        result = judge(truncate_part(part, ended[middle].end_line or 0))
        if result.undecided is not None:
            return None
        if result.blocked is None:
            low, order = middle + 1, result
        else:
            high = middle
    if order is None:
        order = judge(truncate_part(part, (ended[low].end_line or 0) - 1))
    return (ended[low], order) if order.undecided is None else None
