"""Checks strict serializability across keys. It needs calls that report which versions they read and wrote.

On each key, the versions give an order: a write comes first, then its readers, then the next write. Real time
gives another order: a call precedes every call that began after it ended. A serial order exists if and only
if these orders together have no cycle, so the check needs no search.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise


@dataclass(frozen=True, slots=True)
class Access:
    """A call that took effect, with the key versions that it accessed. A key's versions only increase, and
    may have gaps."""

    label: str
    begun_ms: int
    ended_ms: int | None
    """When the call ended, or None if the caller got no answer."""
    reads: Mapping[str, int]
    """The version of each key that the call read but did not write."""
    writes: Mapping[str, int]
    """The version that the call wrote to each key."""

    def __str__(self) -> str:
        return f"{self.label} [{self.begun_ms}-{self.ended_ms}] read {self.reads}, wrote {self.writes}"


_Point = tuple[str | None, int, int]
"""A point in the version order of a key, or in real time if the key is None. Linking calls through such
points keeps the number of edges linear."""


def _bounds(call: Access) -> Iterator[tuple[_Point, _Point | None]]:
    """Yields pairs of points between which a call took effect: one pair for real time, and one for each key
    that it accessed. If one call ends in the millisecond in which another begins, they count as
    concurrent."""
    yield (None, call.begun_ms, 0), None if call.ended_ms is None else (None, call.ended_ms, 1)
    for key, version in call.writes.items():
        yield (key, version, 0), (key, version, 1)
    for key, version in call.reads.items():
        yield (key, version, 1), (key, version, 2)


def find_serial_violation(calls: Sequence[Access]) -> str | None:
    """Returns an explanation if no serial order fits the calls, or None if such an order exists."""
    writers: dict[tuple[str, int], Access] = {}
    orders: defaultdict[str | None, set[_Point]] = defaultdict(set)
    graph: TopologicalSorter[int | _Point] = TopologicalSorter()
    for index, call in enumerate(calls):
        for written in call.writes.items():
            if (other := writers.setdefault(written, call)) is not call:
                return f"two calls wrote the same version of {written[0]}: {other}; {call}"
        for after, before in _bounds(call):
            graph.add(index, after)
            orders[after[0]].add(after)
            if before is not None:
                graph.add(before, index)
                orders[before[0]].add(before)
    for points in orders.values():
        for earlier, later in pairwise(sorted(points)):
            graph.add(later, earlier)
    try:
        graph.prepare()
    except CycleError as error:
        cycle = [str(calls[node]) for node in error.args[1][1:] if isinstance(node, int)]
        return "\n".join(["no serial order: each call precedes the next, and the last the first", *cycle])
    return None
