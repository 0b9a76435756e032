"""Distinguishes a replica that lags briefly from a replica that is stuck.

In a single poll of the nodes' statuses the two look alike: both lack a few entries. So this module remembers
each group's commit index, and checks in later polls whether each replica has applied it. A replica that fails
this check is *late*. A late replica is *stuck* only if it also receives no data: a large copy takes minutes,
and a replica may wait behind the copies of other groups.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from quorate.primitives.wire.limits import ELECTION_MS
from quorate.router.wire.status import NodeStatus
from quorate.shards.engine.health.rates import Statuses, find_highest_commits

LATE_AFTER_TIMEOUTS: Final = 4
"""A replica counts as late if it lacks the same entries for this many election timeouts."""


class _Lag(NamedTuple):
    commit: int
    since_s: float
    applied: int
    advanced_s: float
    """When the replica last applied an entry, or when its node or its leader last copied data."""


def _get_copy_fingerprint(status: NodeStatus) -> object:
    """Returns a value that changes whenever the node sends or receives a part of a snapshot."""
    transfers = [transfer for replica in status["groups"] for transfer in replica["snapshots"]]
    return status.get("snapshots", {}), transfers


class ReplicaProgress:
    """Tracks lagging replicas across polls of the nodes' statuses, to find replicas that are stuck."""

    def __init__(self) -> None:
        self._lags: dict[tuple[int, int], _Lag] = {}
        """For each lagging replica, keyed by (node, group): the commit index that the replica must reach, and
        the time since which it has been behind that index."""
        self._first_poll_s: float | None = None
        self._copy_fingerprints: Final[dict[int, object]] = {}

    def take(self, now_s: float, statuses: Statuses) -> None:
        """Updates the lagging replicas from a new poll of the nodes' statuses."""
        if self._first_poll_s is None:
            self._first_poll_s = now_s
        committed = find_highest_commits(statuses)
        copying_nodes: set[int | None] = set()
        for node, status in statuses.items():
            fingerprint = _get_copy_fingerprint(status)
            is_measuring = any(copy["bytes"] is None for copy in status.get("copies", []))
            if is_measuring or fingerprint != self._copy_fingerprints.get(node, fingerprint):
                copying_nodes.add(node)
            self._copy_fingerprints[node] = fingerprint
        lags = {}
        for node, status in statuses.items():
            for report in status["groups"]:
                replica, applied = (node, report["group"]), report["applied"]
                lag = self._lags.get(replica)
                if lag is not None and applied < lag.commit:
                    has_advanced = (
                        applied > lag.applied or node in copying_nodes or report["leader"] in copying_nodes
                    )
                    lags[replica] = lag._replace(applied=applied, advanced_s=now_s) if has_advanced else lag
                elif applied < committed[report["group"]]:
                    lags[replica] = _Lag(committed[report["group"]], now_s, applied, now_s)
        self._lags = lags

    @property
    def unproven_groups(self) -> list[int]:
        """The groups that are not yet known to be caught up. In each of them, some replica has not yet
        applied the commit index that the first status poll reported."""
        return sorted({group for _, group in self.unproven_replicas})

    @property
    def unproven_replicas(self) -> list[tuple[int, int]]:
        """The (node, group) of each replica that has not yet applied the commit index that the first status
        poll reported for its group."""
        return [replica for replica, lag in self._lags.items() if lag.since_s == self._first_poll_s]

    def find_late_groups(self, now_s: float, election_s: float | None) -> set[int]:
        """Returns the groups with a replica that has lacked the same entries for ``LATE_AFTER_TIMEOUTS``
        election timeouts."""
        cutoff_s = _compute_cutoff_s(now_s, election_s)
        return {group for (_, group), lag in self._lags.items() if lag.since_s <= cutoff_s}

    def find_stuck_replicas(self, now_s: float, election_s: float | None) -> dict[int, list[int]]:
        """Returns, for each node, the groups in which its replica lags and has made no progress for
        ``LATE_AFTER_TIMEOUTS`` election timeouts."""
        groups_by_node: dict[int, list[int]] = {}
        for (node, group), lag in sorted(self._lags.items()):
            if lag.advanced_s <= _compute_cutoff_s(now_s, election_s):
                groups_by_node.setdefault(node, []).append(group)
        return groups_by_node


def _compute_cutoff_s(now_s: float, election_s: float | None) -> float:
    return now_s - LATE_AFTER_TIMEOUTS * (election_s or ELECTION_MS / 1000)
