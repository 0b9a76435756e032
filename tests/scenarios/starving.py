"""Processes that get a tenth of a CPU, as on an overcommitted host."""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Final

STOPPED_S: Final = 0.27
RUNNING_S: Final = 0.03


@contextmanager
def starved(pids: Sequence[int]) -> Iterator[None]:
    """Stops and continues the processes in turn during the block. They must not end meanwhile."""
    is_over = threading.Event()

    def starve() -> None:
        while not is_over.is_set():
            for number, seconds in ((signal.SIGSTOP, STOPPED_S), (signal.SIGCONT, RUNNING_S)):
                for pid in pids:
                    os.kill(pid, number)
                is_over.wait(seconds)

    thread = threading.Thread(target=starve)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()
