"""How large the journal may be. Deleted records keep their space until vacuum comes, so that depends on how
much is written meanwhile."""

from __future__ import annotations

from collections import deque
from typing import Final

VACUUM_MS: Final = 180_000
"""Autovacuum comes once a minute by default. It may find its workers busy, and needs time itself."""


def journal_bound(store_bytes: int, recent_bytes: int = 0) -> int:
    """The size below which the journal of such a store stays, unless a snapshot holds up vacuum.
    ``recent_bytes``: the most that has entered it within ``VACUUM_MS``."""
    return 7 * store_bytes + (200 << 20) + recent_bytes


class Growth:
    """The journal during the last ``VACUUM_MS``. Other threads may read its public attributes."""

    def __init__(self) -> None:
        self.entered_bytes = 0
        """The size of all records that this process has replayed or written."""
        self.recent_bytes = 0
        """See :func:`journal_bound`. It never falls, since the journal's files never shrink."""
        self.is_growing = False
        self._samples: Final[deque[tuple[int, int, int]]] = deque()

    def note(self, now_ms: int, size: int) -> None:
        """Takes a sample. ``size`` is that of the journal's files."""
        samples = self._samples
        samples.append((now_ms, self.entered_bytes, size))
        while samples[0][0] < now_ms - VACUUM_MS:
            samples.popleft()
        _, earlier_bytes, earlier_size = samples[0]
        self.recent_bytes = max(self.recent_bytes, self.entered_bytes - earlier_bytes)
        self.is_growing = size > earlier_size
