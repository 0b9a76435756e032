"""Decides which groups of a node get ticks, and which are quiesced.

A group whose replicas all have the same log quiesces, see ``raftgroup/quiescence.py``. It gets no ticks and
exchanges no heartbeats. Any message, request or deadline wakes it.

Failures are detected between nodes instead, see ``presence.py``. A group may quiesce without the replicas on
a lost node, if the others are a quorum. It wakes when that node returns.
"""

from __future__ import annotations

import heapq
from collections import deque
from typing import Final

from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.shards.engine.context import NodeContext
from quorate.shards.replica.group.group_driver import GroupDriver

KEEP_IN_MEMORY_MS: Final = 30_000
"""A quiesced group keeps its state in memory for this long after its last use."""
RELEASE_CHECKS_PER_TICK: Final = 1000
"""The maximum number of quiesced groups that one tick checks for state to free."""


class Quiescence:
    """Quiesces the groups of a node, and wakes them."""

    def __init__(self, context: NodeContext, present: set[NodeId]) -> None:
        """``present`` is the set of this node and the peers that are up. The caller keeps it up to date."""
        self._groups: Final = context.groups
        self._up_nodes: Final = present
        self._tick_ms: Final = context.settings.tick_ms
        self._due: list[tuple[int, GroupId]] = []
        """A heap of (time, group): when each quiesced group's next timer or lease may expire."""
        self._in_memory: deque[tuple[int, GroupDriver]] = deque()
        """Quiesced groups whose state is still in memory, with the time at which each quiesced."""

    def wake(self, now_ms: int, driver: GroupDriver) -> None:
        """Wakes a quiesced group, so that it gets ticks again."""
        driver.wake(now_ms)
        self._groups.awake[driver.group] = driver

    def quiesce_idle(self, now_ms: int) -> None:
        """Quiesces the idle groups. Call it before the ticks, which make leaders send heartbeats."""
        idle = [
            driver
            for driver in self._groups.awake.values()
            if driver.may_quiesce(self._up_nodes) and driver.is_idle(now_ms)
        ]
        for driver in idle:
            del self._groups.awake[driver.group]
            driver.quiesce(now_ms)
            driver.note_time(now_ms)
            self._schedule_wake(now_ms, driver)
            if driver.applying.opened is not None:
                self._in_memory.append((now_ms, driver))

    def release(self, now_ms: int) -> None:
        """Unloads from memory the state of groups that have been quiesced for some time, or that have applied
        nothing yet. Call it only while no write to the store is pending."""
        in_memory = self._in_memory
        for _ in range(min(len(in_memory), RELEASE_CHECKS_PER_TICK)):
            since_ms, driver = in_memory.popleft()
            if not driver.is_quiesced or driver.quiesced_since_ms != since_ms:
                continue
            if driver.applying.applied_bytes and now_ms < since_ms + KEEP_IN_MEMORY_MS:
                in_memory.append((since_ms, driver))
            else:
                driver.applying.release()
                if driver.applying.is_dirty:
                    in_memory.append((since_ms, driver))

    def _schedule_wake(self, now_ms: int, driver: GroupDriver) -> None:
        due_ms = driver.due_ms()
        if due_ms is None:
            return
        # Wake no sooner than the next tick, because overdue timers may be waiting for their group's turn to
        # fire.
        due_ms = max(due_ms, now_ms + self._tick_ms)
        if driver.wakes_ms is None or due_ms < driver.wakes_ms:
            driver.wakes_ms = due_ms
            heapq.heappush(self._due, (due_ms, driver.group))

    def take_due(self, now_ms: int) -> list[GroupDriver]:
        """Returns the quiesced groups in which a timer or a lease is due to expire."""
        drivers: list[GroupDriver] = []
        while self._due and self._due[0][0] <= now_ms:
            wake_ms, group = heapq.heappop(self._due)
            driver = self._groups.all.get(group)
            if driver is None or driver.wakes_ms != wake_ms:
                continue
            driver.wakes_ms = None
            if driver.is_quiesced:
                if driver.is_idle(now_ms):
                    self._schedule_wake(now_ms, driver)
                else:
                    drivers.append(driver)
        return drivers
