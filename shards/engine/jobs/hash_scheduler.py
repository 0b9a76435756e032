"""Schedules the hashing of replicas' states. It decides which replica on this node hashes its next slice.

Hashes that a client waits for come first. They advance by one slice in each round, so that other work can run
in between. Hashes for the leaders' background comparisons are rate-limited.
"""

from __future__ import annotations

from typing import Final

from quorate.primitives.wire.ids import GroupId
from quorate.shards.engine.copying.pace import Pace
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.group.hashing import StateHash


class HashScheduler:
    """A queue of the replicas with unfinished state hashes. It finishes one replica before the next, so that
    the requesting node keeps getting results, however large the state is."""

    def __init__(self, bytes_a_second: int) -> None:
        """``bytes_a_second`` limits how fast replicas' states are hashed for background comparisons. Hashing
        that a client waits for is not limited."""
        self._drivers: Final[dict[GroupId, GroupDriver]] = {}
        self._pace: Final = Pace(bytes_a_second)

    def add(self, driver: GroupDriver) -> None:
        """Queues a replica that has begun to hash its state, so that :meth:`advance` continues the work."""
        self._drivers[driver.group] = driver

    def on_replica_reopened(self, driver: GroupDriver) -> None:
        """Switches to a replica's new ``driver`` after a snapshot has replaced its state. The new driver
        finishes the state hashes that the old driver had begun."""
        if driver.group in self._drivers:
            self._drivers[driver.group] = driver

    def on_replica_closed(self, group: GroupId) -> None:
        """Drops the unfinished hashes of a group whose replica on this node was destroyed."""
        self._drivers.pop(group, None)

    def _find_awaited_replica(self) -> GroupDriver | None:
        """Returns the next replica whose hash a client waits for, if any."""
        for driver in self._drivers.values():
            if driver.applying.is_hashing:
                return driver
        return None

    def wake_in_ms(self, now_ms: int) -> int | None:
        """Returns the milliseconds until the next slice of state should be hashed; None if no hash is
        unfinished."""
        if not self._drivers:
            return None
        return 0 if self._find_awaited_replica() is not None else self._pace.wait_ms(now_ms)

    def advance(self, now_ms: int) -> tuple[GroupId, StateHash] | None:
        """Hashes the next few rows of a replica's state, if the rate limit allows. Returns the group and its
        state hash if that completes the hash, and otherwise None."""
        if not self._drivers:
            return None
        driver = self._find_awaited_replica()
        if driver is None:
            if self._pace.wait_ms(now_ms):
                return None
            driver = next(iter(self._drivers.values()))
        applying = driver.applying
        job = applying.next_hash()
        if job is None:
            del self._drivers[driver.group]
            return None
        state_hash = job.advance()
        if job.is_paced:
            self._pace.charge(now_ms, job.slice_bytes, job.slice_rows)
        if state_hash is None:
            return None
        applying.end_hash(job)
        if applying.next_hash() is None:
            del self._drivers[driver.group]
        return driver.group, state_hash
