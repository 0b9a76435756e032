"""All planted bugs, and a function to plant one in a test."""

from __future__ import annotations

from tests.mutations import (
    across_groups,
    atomically,
    backups,
    batches,
    databases,
    effects,
    elections,
    freshness,
    key_spaces,
    levels,
    machines,
    membership,
    moments,
    nopaxos,
    parties,
    permits,
    rate_limits,
    replication,
    sessions_and_leases,
    slot_moves,
    storing,
    takeovers,
    transactions,
    unsent,
    work_queues,
)
from tests.mutations.registry import MUTATIONS, Mutation, Patch, planted

__all__ = ["MUTATIONS", "PARTS", "Mutation", "Patch", "plant", "planted"]

PARTS = (
    elections,
    replication,
    storing,
    backups,
    sessions_and_leases,
    machines,
    effects,
    freshness,
    levels,
    batches,
    membership,
    slot_moves,
    permits,
    parties,
    rate_limits,
    key_spaces,
    transactions,
    across_groups,
    atomically,
    moments,
    databases,
    nopaxos,
    unsent,
    takeovers,
    work_queues,
)
"""The modules that define the bugs."""


def plant(patch: Patch, name: str) -> None:
    """Plants a bug. It lasts until ``patch``, such as a test's ``monkeypatch``, undoes it."""
    MUTATIONS[name].plant(patch)
