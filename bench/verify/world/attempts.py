"""Invariants of transactions across groups: a committed one never fails, and none leaves anything behind."""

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
    """Raises InvariantViolation if a FINISH has failed. A restart forgets that, so check after each round."""
    for group, driver in engine.groups.items():
        applier = driver.applying.opened
        if applier is not None and applier.two_phase.broken:
            raise InvariantViolation(f"group {group}: the FINISH of a committed transaction has failed")


def has_attempts(engine: Engine) -> bool:
    """Whether a replica has a reservation or a decision, or a request that waits for one."""
    return any(
        driver.applier.reserved or driver.applier.two_phase.decisions or driver.applying.conflicts.lines
        for driver in engine.groups.values()
    )


def leftovers(keys: Iterable[bytes]) -> Iterator[tuple[int, str]]:
    """The slot and the kind of each row that only an unfinished transaction has."""
    for key in keys:
        slot, owner, revision, _, table = PREFIX.unpack_from(key)
        if table in _TEMPORARY and (owner, revision) == HOST_ID:
            yield slot, _TEMPORARY[table]
