"""Invariants of cross-group transactions: a committed transaction never fails, and no transaction leaves rows
behind."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from quorate.primitives.errors import InvariantViolation
from quorate.primitives.host.rows.layout import HOST_ID, PREFIX, HostTable
from quorate.shards.engine.engine import Engine

_TEMPORARY: Final = {
    HostTable.RESERVATION: "reservation",
    HostTable.DECISION: "decision",
    HostTable.PARKED: "parked timer",
}


def check_finishes(engine: Engine) -> None:
    """Raises InvariantViolation if the FINISH step of a committed transaction has failed. A node forgets such
    failures when it restarts, so call this after each round."""
    for group, driver in engine.groups.items():
        applier = driver.applying.opened
        if applier is not None and applier.two_phase.failed_replays:
            raise InvariantViolation(f"group {group}: the FINISH of a committed transaction has failed")


def has_attempts(engine: Engine) -> bool:
    """Whether any of the engine's replicas has a cross-group transaction in progress. That is the case if the
    replica has a reservation, a decision, or a request that a reservation blocks."""
    return any(
        driver.applier.reserved_slots
        or driver.applier.two_phase.decisions
        or driver.applying.conflicts.queues
        for driver in engine.groups.values()
    )


def find_leftover_rows(keys: Iterable[bytes]) -> Iterator[tuple[int, str]]:
    """Yields the slot and kind of each row that should exist only while a transaction is unfinished."""
    for key in keys:
        slot, owner, revision, _, table = PREFIX.unpack_from(key)
        if table in _TEMPORARY and (owner, revision) == HOST_ID:
            yield slot, _TEMPORARY[table]
