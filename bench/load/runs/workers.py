"""Runs a load in several worker processes. To the harness, they look like one load generator.

The parent starts each worker with its own command line plus ``--worker N``. Before the warm-up and before the
measurement, each worker prints ``ready`` and waits for a byte on its standard input, so that all start
together. A worker whose parent has died finds its pipes closed, and exits.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from typing import Final

import anyio
import msgspec

from quorate.bench.harness.arguments import show
from quorate.bench.harness.launcher import Child, temporary_directory
from quorate.bench.load.runs.adding import add_loads
from quorate.bench.load.runs.progress import PROGRESS_PREFIX, Tick, print_progress
from quorate.bench.load.runs.recording import (
    BEGUN_LINE,
    ENDED_LINE,
    LoadFailed,
    on_interrupt,
    print_begun,
    print_ended,
)
from quorate.bench.load.runs.results import Load

_READY: Final = "ready"


async def wait_for_the_others() -> None:
    """Called in a worker process. Returns when all workers have called this function. Raises LoadFailed if
    the parent has exited."""
    show(_READY)
    await anyio.wait_readable(sys.stdin.fileno())
    if not os.read(sys.stdin.fileno(), 1):
        raise LoadFailed("the parent process has exited")


def send_tick(tick: Tick) -> None:
    """Called in a worker process. Sends the summary of one second of the measurement to the parent."""
    show(msgspec.json.encode(tick).decode())


class _Worker(Child):
    """The parent's handle on a worker process."""

    def read_line(self) -> str:
        """Waits for the next line. Raises LoadFailed if the worker exits instead."""
        assert self.process.stdout is not None
        if line := self.process.stdout.readline():
            return line.decode().strip()
        raise LoadFailed(f"a load process exited with code {self.process.wait()}: {self.last_words()}")

    def expect(self, wanted: str) -> None:
        """Waits for the line ``wanted``, and forwards progress lines meanwhile. Raises LoadFailed on any
        other line."""
        while (line := self.read_line()).startswith(PROGRESS_PREFIX):
            show(line)
        if line != wanted:
            raise LoadFailed(f"a load process printed {line!r} instead of {wanted!r}")

    def release(self) -> None:
        """Lets the worker continue after it has waited for the other workers."""
        assert self.process.stdin is not None
        with suppress(BrokenPipeError):  # If the worker has exited, the next read of its output reports why.
            os.write(self.process.stdin.fileno(), b"\n")


def run_workers(count: int) -> Load:
    """Runs this program in ``count`` workers, and returns the sum of their loads. Raises LoadFailed."""
    with temporary_directory() as logs, ExitStack() as stack:
        workers = []
        for number in range(count):
            worker = _Worker(
                [sys.executable, *sys.orig_argv[1:], f"--worker={number}"],
                logs / f"{number}.log",
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
            )
            stack.enter_context(worker.process)
            stack.callback(worker.process.kill)
            workers.append(worker)
            if number == 0:  # The first worker prepares the data that the others use.
                worker.expect(_READY)
        for unready in (workers[1:], workers):
            for worker in unready:
                worker.expect(_READY)
            for worker in workers:
                worker.release()
        return _collect_results(workers)


def _collect_results(workers: Sequence[_Worker]) -> Load:
    def interrupt() -> None:
        for worker in running:
            worker.process.send_signal(signal.SIGINT)

    running = list(workers)
    for worker in workers:
        worker.expect(BEGUN_LINE)
    with on_interrupt(interrupt):
        print_begun()
        while running:
            lines = {worker: line for worker in running if (line := worker.read_line()) != ENDED_LINE}
            running = list(lines)
            if lines:
                print_progress([msgspec.json.decode(line, type=Tick) for line in lines.values()])
        print_ended()
        return add_loads([msgspec.json.decode(worker.read_line(), type=Load) for worker in workers])
