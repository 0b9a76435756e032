"""Caches the handles of a service's sessions, under one limit for all of them.

A handle remembers what its name means, so a call with a cached handle needs no lookup.
"""

from __future__ import annotations

from itertools import islice
from operator import attrgetter
from typing import Any, Final

BUDGET_BYTES: Final = 16 << 20
TARGET_BYTES_MAX: Final = 4096
"""A handle whose encoded target is longer is not cached."""
_HANDLE_BYTES: Final = 900
"""The approximate memory of a cached handle, besides its target and its name."""

HandleKey = tuple[str, bytes]
"""The name of a gRPC service, and a request's encoded target."""


def _estimate_bytes(key: HandleKey) -> int:
    return _HANDLE_BYTES + 2 * len(key[1])


class HandleBudget:
    """The limit on the memory of all caches. The largest cache gives way, so a program that uses many names
    cannot evict the few handles of another."""

    def __init__(self, bytes_max: int = BUDGET_BYTES) -> None:
        self.free_bytes = bytes_max
        self.caches: Final[dict[HandleCache, None]] = {}

    def make_room(self) -> None:
        """Evicts handles until the caches fit into the limit."""
        while self.free_bytes < 0:
            largest = max(self.caches, key=attrgetter("used_bytes"))
            largest.evict(len(largest.handles) // 8 + 1)  # Many at once, so that this search is rare.


class HandleCache:
    """The handles of one session."""

    def __init__(self, budget: HandleBudget) -> None:
        self._budget: Final = budget
        self._is_closed = False
        self.handles: Final[dict[HandleKey, Any]] = {}
        """The handles, oldest first. Only this class changes the dict."""
        self.used_bytes = 0

    def add(self, key: HandleKey, handle: Any) -> None:
        """Caches a handle under a key that is not cached yet."""
        if len(key[1]) <= TARGET_BYTES_MAX and not self._is_closed:
            self.handles[key] = handle
            self._count(_estimate_bytes(key))
            self._budget.caches[self] = None
            self._budget.make_room()

    def evict(self, count: int) -> None:
        """Drops the ``count`` oldest handles."""
        for key in list(islice(self.handles, count)):
            del self.handles[key]
            self._count(-_estimate_bytes(key))

    def close(self) -> None:
        """Returns the cache's memory to the budget, for good."""
        self._is_closed = True
        self.evict(len(self.handles))
        self._budget.caches.pop(self, None)

    def _count(self, size: int) -> None:
        self.used_bytes += size
        self._budget.free_bytes -= size
