"""Finds suspected deadlocks: cycles of sessions that have waited for each other for long."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from quorate.router.wire.answers import ClaimedPartition
from quorate.shards.engine.health.facts import LASTING_S

_STAND_BY: Final = frozenset(("election",))
"""The primitive types whose waiters do not count as stuck. An election's candidates are meant to wait for as
long as there is a leader."""


class Lasting:
    """Picks out the claims (holds and waits on primitives) that have been unchanged for :data:`LASTING_S`
    from those that come and go."""

    def __init__(self) -> None:
        self._since: dict[tuple[object, ...], float] = {}

    def of(self, now_s: float, contended: Sequence[ClaimedPartition]) -> list[ClaimedPartition]:
        """Returns ``contended`` with only the claims that have been unchanged for :data:`LASTING_S`. Call it
        with each new poll's result, since it tracks how long each claim has existed."""
        since: dict[tuple[object, ...], float] = {}
        found: list[ClaimedPartition] = []
        for one in contended:
            if one["type"] in _STAND_BY:
                continue
            claims = []
            for claim in one["claims"]:
                number = claim.get("number")  # An older release does not report it.
                key = one["slot"], *one["id"], one["partition"], claim["session"], claim["waits"], number
                since[key] = self._since.get(key, now_s)
                if now_s - since[key] >= LASTING_S:
                    claims.append(claim)
            found.append({**one, "claims": claims})
        self._since = since
        return found


def circles(contended: Sequence[ClaimedPartition]) -> list[list[str]]:
    """Returns the cycles of sessions that wait for one another. Each cycle starts with its lowest session id,
    and each session in it waits for the next."""
    waits: dict[str, set[str]] = {}
    for one in contended:
        by_key: dict[str, tuple[list[str], list[str]]] = {}
        for claim in one["claims"]:
            by_key.setdefault(claim["key"], ([], []))[claim["waits"]].append(claim["session"])
        for holders, waiters in by_key.values():
            for waiter in waiters:
                waits.setdefault(waiter, set()).update(holders)
    found: dict[tuple[str, ...], None] = {}
    done: set[str] = set()
    for first in sorted(waits):
        if first not in done:
            _follow(first, waits, done, found)
    return [list(circle) for circle in found]


def _follow(
    first: str, waits: Mapping[str, set[str]], done: set[str], found: dict[tuple[str, ...], None]
) -> None:
    """Searches the wait-for graph depth first from the session ``first``, and adds each cycle to ``found``.
    It avoids recursion, since chains of waiters may be long."""
    path, on_path = [first], {first: 0}
    stack = [(first, iter(sorted(waits.get(first, ()))))]
    while stack:
        session, following = stack[-1]
        after = next(following, None)
        if after is None:
            stack.pop()
            path.pop()
            del on_path[session]
            done.add(session)
        elif after in on_path:
            circle = path[on_path[after] :]
            start = circle.index(min(circle))
            found[tuple(circle[start:] + circle[:start])] = None
        elif after not in done:
            on_path[after] = len(path)
            path.append(after)
            stack.append((after, iter(sorted(waits.get(after, ())))))
