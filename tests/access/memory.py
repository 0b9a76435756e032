"""Measures how much processes grow."""

from __future__ import annotations

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from tests.helpers.waiting import PAUSE_S


def _resident_mib(pid):
    return int(Path(f"/proc/{pid}/status").read_text().partition("VmRSS:")[2].split()[0]) / 1024


class Growth:
    """Samples the resident memory of processes. The kernel's own peak would include their start."""

    def __init__(self):
        self.mib = 0.0
        """The most that one of them has grown in the last block."""
        self.blocks = []
        """The same for each block that has ended."""

    @contextmanager
    def of(self, pids):
        """Follows these processes during a block."""
        self.mib = 0.0
        before, stop = {pid: _resident_mib(pid) for pid in pids}, threading.Event()

        def follow():
            while not stop.wait(PAUSE_S / 5):
                self.mib = max(self.mib, *(_resident_mib(pid) - mib for pid, mib in before.items()))

        with ThreadPoolExecutor(1) as threads:
            following = threads.submit(follow)
            try:
                yield
            finally:
                stop.set()
                self.blocks.append(round(self.mib))
            following.result()

    def settle(self, work, rounds=20):
        """Repeats ``work`` until the processes have not grown by a MiB for so many rounds. Each round takes
        turns of their event loops, so a busy host does not end this early."""
        last, quiet = self.mib, 0
        while quiet < rounds:
            work()
            time.sleep(PAUSE_S)  # The interval between two samples.
            last, quiet = (self.mib, 0) if self.mib >= last + 1 else (last, quiet + 1)
