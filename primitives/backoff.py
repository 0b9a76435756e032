"""Exponential backoff for retry loops that sleep. The client's session core never sleeps, and uses the class
``Backoff`` instead."""

from __future__ import annotations


class RetryDelays:
    """Retry delays in seconds that double up to a maximum. The caller sleeps, and adds jitter if it needs
    any."""

    def __init__(self, first_s: float, max_s: float) -> None:
        self._first_s = self._next_s = first_s
        self._max_s = max_s

    def next_s(self) -> float:
        """Returns how long to wait after a failure, and doubles the next delay."""
        pause_s = self._next_s
        self._next_s = min(2 * pause_s, self._max_s)
        return pause_s

    def reset(self) -> None:
        """Resets the delay to its initial value, after a success."""
        self._next_s = self._first_s
