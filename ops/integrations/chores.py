"""Periodic background jobs that clean up data left behind by other processes. There is no dedicated cleanup
process, so every process runs these jobs."""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable
from typing import Final

from quorate.primitives.errors import ClientClosed, ClusterMismatch, PermissionDenied, QuorateError
from quorate.primitives.process_local import ProcessLocal

PAUSE_S: Final = 15.0
TIMEOUT_S: Final = 30.0
"""The timeout, in seconds, of each call that a cleanup task makes to the cluster."""

logger: Final = logging.getLogger("quorate.chores")


class Chore:
    """A background thread that runs a function periodically. It stops when the function raises ClientClosed,
    ClusterMismatch or PermissionDenied."""

    def __init__(self, work: Callable[[], object], pause: float | None = None) -> None:
        """``pause`` is the time between runs in seconds; by default ``PAUSE_S``."""
        self._work: Final = work
        self._pause: Final = pause
        self._thread: Final[ProcessLocal[threading.Thread]] = ProcessLocal()

    def start(self) -> None:
        """Starts the thread, unless it already runs in this process."""
        if self._thread.get() is None:
            thread = threading.Thread(target=self._repeat, name="quorate chore", daemon=True)
            if self._thread.setdefault(thread) is thread:
                thread.start()

    def _repeat(self) -> None:
        while True:
            time.sleep(self._pause or PAUSE_S)
            try:
                self._work()
            except (ClientClosed, ClusterMismatch, PermissionDenied) as error:
                logger.debug("leaves the cleaning up to other programs: %s", error)
                return
            except (QuorateError, TimeoutError) as error:
                logger.debug("cleans up later: %s", error)
