"""The base class of both beat schedulers. It sends each run to the broker at most once."""

from __future__ import annotations

import time
from typing import Any, Final

from celery import beat
from kombu.common import ignore_errors

IDLE_S: Final = 30.0
"""If the broker connection has been idle for more seconds than this, beat reconnects before it records a run.
An idle connection may be dead, and beat never retries a failed send."""


class AtMostOnceScheduler(beat.Scheduler):
    """A beat scheduler that turns off Celery's publish retries, because a retry could duplicate a message
    that the broker already has.

    Celery relies on those retries to replace a broken connection, so this class replaces broken connections
    itself.
    """

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        self._sent_at = time.monotonic()
        super().__init__(*args, **kwargs)

    def apply_async(self, entry: Any, *args: Any, **kwargs: Any) -> Any:
        """Sends an entry once, unless its own options ask for retries."""
        entry.options.setdefault("retry", False)
        try:
            result = super().apply_async(entry, *args, **kwargs)
        except Exception:
            self._disconnect()
            raise
        self._sent_at = time.monotonic()
        return result

    def _connect(self) -> Any:
        """Waits for the broker, and returns the producer. Call this before recording a run, so that the run
        stays due while the broker is down."""
        if time.monotonic() - self._sent_at > IDLE_S:
            self._disconnect()
        return self.producer

    def _disconnect(self) -> None:
        """Makes the base class connect again for the next message."""
        self.__dict__.pop("producer", None)
        if (connection := self.__dict__.pop("connection", None)) is not None:
            ignore_errors(connection, connection.release)
        self._sent_at = time.monotonic()
