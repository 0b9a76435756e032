"""Keeps the caches of all groups of a node within one limit.

The caches of all groups count against a shared :class:`CacheBudget`. When the budget is exceeded, the largest
caches are trimmed, and small caches are left alone. This way, busy groups are trimmed in turn, and no single
round has to free much memory.

Replicas also keep recent log entries in memory. Quiesced groups keep none, and the other groups share a
separate limit for them.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from quorate.primitives.host.rows.tables import CacheBudget
from quorate.primitives.wire.ids import GroupId
from quorate.shards.engine.context import NodeContext

_SLACK_DIVISOR: Final = 16
"""Trimming frees enough to end 1/16 below the limit. This slack keeps trimming rare, which matters because it
has to visit every group."""
_ENTRY_FACTOR: Final = 4
"""A log entry's memory use is less than this factor times its encoded size."""


class Caches:
    """Trims the caches of a node's groups."""

    def __init__(
        self, context: NodeContext, *, budget: CacheBudget, write: Callable[[int, list[GroupId]], bool]
    ) -> None:
        """``budget`` is the memory limit that all groups' caches share. ``write(now_ms, groups)`` flushes
        groups before their caches are trimmed, and returns whether the store has accepted the write."""
        self._budget: Final = budget
        self._log_bytes_max: Final = context.settings.log_cache_bytes
        self._groups: Final = context.groups
        self._flush_groups: Final = write

    def tick(self) -> None:
        """Trims the log entries in memory if they exceed their limit."""
        awake = self._groups.awake
        if sum([driver.replica.log_memory_bytes for driver in awake.values()]) > self._log_bytes_max:
            bytes_per_group = self._log_bytes_max // len(awake) // _ENTRY_FACTOR
            for driver in awake.values():
                driver.replica.trim_log_memory(bytes_per_group)

    def round(self, now_ms: int) -> None:
        """Trims the cached rows and objects if they exceed the limit. Call it only while no write to the
        store is pending."""
        budget = self._budget
        if budget.bytes <= budget.bytes_max:
            return
        maybe_appliers = [driver.applying.opened for driver in self._groups.all.values()]
        appliers = [applier for applier in maybe_appliers if applier is not None]
        appliers.sort(key=lambda applier: -applier.cache_bytes)
        budget.bytes = sum([applier.cache_bytes for applier in appliers])
        excess = budget.bytes - budget.bytes_max + budget.bytes_max // _SLACK_DIVISOR
        count = 0
        while excess > 0 and count < len(appliers):
            excess -= appliers[count].trimmable_bytes
            count += 1
        chosen = appliers[:count]
        if self._flush_groups(now_ms, [applier.group for applier in chosen]):
            for applier in chosen:
                applier.trim_cache()
