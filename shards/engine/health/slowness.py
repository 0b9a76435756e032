"""Findings about nodes that answer slowly."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Any, Final

from quorate.shards.engine.health.wording import Reason

SLOW_S: Final = 60.0
"""The health check considers the slow calls of this many past seconds."""
SLOW_MS_MIN: Final = 250
"""Calls that are faster than this never make a node count as slow, even if the node logs them as slow
calls."""
SLOW_SECONDS_MIN: Final = 3
"""A node is reported as slow only if its slow calls are spread over at least this many different seconds
within ``SLOW_S``. A single pause therefore causes no report."""
_OVERLOADED: Final = ("{} is overloaded", "`quorate busiest` shows the source of the load.")
_SLOW_PARTS: Final = {
    "sync_ms": ("The disk of {} is slow", "`quorate check perf` measures it on that host."),
    "replication_ms": (
        "Groups led by {} are waiting for their followers",
        "If other leaders are not waiting, this node's network is slow.",
    ),
    "wait_ms": (
        "Reads on {} are waiting for other nodes",
        "Its network is slow, or `quorate busiest` shows too much load.",
    ),
    "queue_ms": _OVERLOADED,
}
"""For each phase that can dominate a slow call (see :func:`find_longest_phase`): the diagnosis, and how to
find the cause."""
_SLOW_COMMITS: Final = (
    "The commits of {} to the database are slow",
    "`quorate check perf --database URL` measures the database.",
)
_SLOW_PARTS_ON_DATABASE: Final = {
    **_SLOW_PARTS,
    "sync_ms": _SLOW_COMMITS,
    "replication_ms": _SLOW_COMMITS,
    "wait_ms": _OVERLOADED,
}
_ROUND_TRIPS: Final = ("replication_ms", "wait_ms")
"""The phases of a call whose duration grows with the network distance between nodes."""


def find_longest_phase(call: Mapping[str, Any]) -> str:
    """Returns the name of a slow call's longest phase, such as ``sync_ms``."""
    phases = [name for name in call if name.endswith("_ms") and name != "total_ms"]
    return max(phases, key=call.__getitem__)


def find_slow_call_problems(
    slow_calls: Iterable[Mapping[str, Any]], election_s: float, *, is_on_database: bool
) -> list[Reason]:
    """Returns a warning for each node that has served many of the slow calls in ``slow_calls``.

    It ignores calls that were slow because the operation itself is expensive. It also ignores network waits
    below half the election timeout ``election_s``, since the operator has chosen that timeout to fit the
    network's latency.
    """
    causes_by_phase = _SLOW_PARTS_ON_DATABASE if is_on_database else _SLOW_PARTS
    causes_by_node: dict[str, Counter[tuple[str, str]]] = {}
    seconds_by_node: dict[str, set[int]] = {}
    for call in slow_calls:
        phase = find_longest_phase(call)
        cause, usual_ms = causes_by_phase.get(phase), 500 * election_s if phase in _ROUND_TRIPS else 0
        if cause is not None and call["total_ms"] >= max(SLOW_MS_MIN, usual_ms):
            causes_by_node.setdefault(call["node"], Counter())[cause] += call["calls"]
            seconds_by_node.setdefault(call["node"], set()).add(int(call["at"]))
    reasons = []
    for node, causes in causes_by_node.items():
        if len(seconds_by_node[node]) >= SLOW_SECONDS_MIN:
            (text, advice), _ = causes.most_common(1)[0]
            reasons.append(
                Reason(
                    "warning",
                    f"{text.format(node)}: {causes.total():,} slow calls in the last minute.",
                    advice,
                    "slow",
                    delays=True,
                )
            )
    return reasons
