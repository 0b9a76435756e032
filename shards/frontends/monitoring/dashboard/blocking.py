"""Finds suspected deadlocks: cycles of sessions that have waited for each other for a long time."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from quorate.router.wire.answers import ClaimedPartition
from quorate.shards.engine.health.facts import DEADLOCK_AFTER_S

_STANDBY_TYPES: Final = frozenset(("election",))
"""The primitive types whose waiters do not count as stuck. An election's candidates are meant to wait for as
long as there is a leader."""


class LastingClaimFilter:
    """Filters out short-lived claims. A claim is a session's hold on a primitive, or its wait for a
    primitive. Only claims that have been unchanged for :data:`DEADLOCK_AFTER_S` pass the filter."""

    def __init__(self) -> None:
        self._since: dict[tuple[object, ...], float] = {}

    def keep_lasting(self, now_s: float, contended: Sequence[ClaimedPartition]) -> list[ClaimedPartition]:
        """Returns ``contended`` with only the claims that have been unchanged for :data:`DEADLOCK_AFTER_S`.
        Call it with each new poll's result, since it tracks how long each claim has existed."""
        since: dict[tuple[object, ...], float] = {}
        filtered: list[ClaimedPartition] = []
        for partition in contended:
            if partition["type"] in _STANDBY_TYPES:
                continue
            claims = []
            for claim in partition["claims"]:
                number = claim["number"]
                key = (
                    partition["slot"],
                    *partition["id"],
                    partition["partition"],
                    claim["session"],
                    claim["waits"],
                    number,
                )
                since[key] = self._since.get(key, now_s)
                if now_s - since[key] >= DEADLOCK_AFTER_S:
                    claims.append(claim)
            filtered.append({**partition, "claims": claims})
        self._since = since
        return filtered


def find_cycles(contended: Sequence[ClaimedPartition]) -> list[list[str]]:
    """Returns the cycles of sessions that wait for one another. Each cycle starts with its lowest session id,
    and each session in it waits for the next."""
    waits_for: dict[str, set[str]] = {}
    for partition in contended:
        by_key: dict[str, tuple[list[str], list[str]]] = {}
        for claim in partition["claims"]:
            by_key.setdefault(claim["key"], ([], []))[claim["waits"]].append(claim["session"])
        for holders, waiters in by_key.values():
            for waiter in waiters:
                waits_for.setdefault(waiter, set()).update(holders)
    cycles: dict[tuple[str, ...], None] = {}
    done: set[str] = set()
    for first in sorted(waits_for):
        if first not in done:
            _collect_cycles(first, waits_for, done, cycles)
    return [list(cycle) for cycle in cycles]


def _collect_cycles(
    first: str, waits_for: Mapping[str, set[str]], done: set[str], cycles: dict[tuple[str, ...], None]
) -> None:
    """Searches the wait-for graph depth first from the session ``first``, and adds each cycle to ``cycles``.
    It avoids recursion, since chains of waiters may be long."""
    path, on_path = [first], {first: 0}
    stack = [(first, iter(sorted(waits_for.get(first, ()))))]
    while stack:
        session, successors = stack[-1]
        successor = next(successors, None)
        if successor is None:
            stack.pop()
            path.pop()
            del on_path[session]
            done.add(session)
        elif successor in on_path:
            cycle = path[on_path[successor] :]
            start = cycle.index(min(cycle))
            cycles[tuple(cycle[start:] + cycle[:start])] = None
        elif successor not in done:
            on_path[successor] = len(path)
            path.append(successor)
            stack.append((successor, iter(sorted(waits_for.get(successor, ())))))
