"""Estimates how large the journal may get. Deleted records keep their space until PostgreSQL vacuums them, so
the size depends on how much is written in the meantime."""

from __future__ import annotations

from collections import deque
from typing import Final

VACUUM_MS: Final = 180_000
"""The time within which deleted records are expected to be vacuumed. Autovacuum runs once a minute by
default, but its workers may be busy, and it takes time itself."""


def journal_bound(store_bytes: int, recent_bytes: int = 0) -> int:
    """Returns an upper bound on the journal's size for a store of ``store_bytes``. The bound holds unless a
    database snapshot blocks vacuum. ``recent_bytes`` is the largest number of bytes written to the journal in
    any period of ``VACUUM_MS``."""
    return 7 * store_bytes + (200 << 20) + recent_bytes


class Growth:
    """Tracks how much the journal has grown during the last ``VACUUM_MS``. Other threads may read its public
    attributes."""

    def __init__(self) -> None:
        self.entered_bytes = 0
        """The size of all records that this process has replayed or written."""
        self.recent_bytes = 0
        """The largest number of bytes written to the journal in any period of ``VACUUM_MS``. It never
        decreases, since the journal's files never shrink."""
        self.is_growing = False
        self._samples: Final[deque[tuple[int, int, int]]] = deque()

    def note(self, now_ms: int, size: int) -> None:
        """Records a sample, and updates ``recent_bytes`` and ``is_growing``. ``size`` is the current size of
        the journal's files."""
        samples = self._samples
        samples.append((now_ms, self.entered_bytes, size))
        while samples[0][0] < now_ms - VACUUM_MS:
            samples.popleft()
        _, earlier_bytes, earlier_size = samples[0]
        self.recent_bytes = max(self.recent_bytes, self.entered_bytes - earlier_bytes)
        self.is_growing = size > earlier_size
