"""Distinguishes a replica that lags briefly from a replica that is stuck.

A single poll cannot do that, since both lack a few entries. So by a later poll, each replica must have
applied what its group had committed at an earlier poll.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from quorate.primitives.wire.limits import ELECTION_MS
from quorate.shards.engine.health.rates import Statuses, furthest_commits

TIMEOUTS: Final = 4
"""A replica counts as stuck if it lacks the same entries for this many election timeouts."""


class _Debt(NamedTuple):
    commit: int
    since_s: float


class ReplicaProgress:
    """Tracks lagging replicas across polls of the nodes' statuses, to find replicas that are stuck."""

    def __init__(self) -> None:
        self._debts: dict[tuple[int, int], _Debt] = {}
        """For each lagging replica, by (node, group): the commit index that it must reach, and since when."""
        self._first_s: float | None = None

    def take(self, now_s: float, statuses: Statuses) -> None:
        """Updates the lagging replicas from a new poll of the nodes' statuses."""
        if self._first_s is None:
            self._first_s = now_s
        committed = furthest_commits(statuses)
        debts = {}
        for node, status in statuses.items():
            for report in status["groups"]:
                replica, debt = (node, report["group"]), self._debts.get((node, report["group"]))
                if debt is not None and report["applied"] < debt.commit:
                    debts[replica] = debt
                elif report["applied"] < committed[report["group"]]:
                    debts[replica] = _Debt(committed[report["group"]], now_s)
        self._debts = debts

    @property
    def unproven(self) -> list[int]:
        """The groups that are not yet known to be caught up: one of their replicas has not applied all
        entries that were committed when this object first got the nodes' statuses."""
        return sorted({group for _, group in self.unproven_replicas})

    @property
    def unproven_replicas(self) -> list[tuple[int, int]]:
        """The (node, group) of each replica that has not yet applied all entries that were committed when
        this object first got the nodes' statuses."""
        return [replica for replica, debt in self._debts.items() if debt.since_s == self._first_s]

    def stuck(self, now_s: float, election_s: float | None) -> dict[int, list[int]]:
        """Returns, for each node, the groups in which it has lacked the same entries for ``TIMEOUTS``
        election timeouts."""
        groups_by_node: dict[int, list[int]] = {}
        for (node, group), debt in sorted(self._debts.items()):
            if now_s >= debt.since_s + TIMEOUTS * (election_s or ELECTION_MS / 1000):
                groups_by_node.setdefault(node, []).append(group)
        return groups_by_node
