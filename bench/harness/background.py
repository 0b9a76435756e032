"""Runs a few background writers in a child process. They write to a small map while the nodes do other work.

A ``quorate bench`` run has a fixed duration. In contrast, these writers run for as long as the other work
takes.
"""

from __future__ import annotations

import signal
import time
from multiprocessing import get_context
from multiprocessing.connection import Connection
from typing import Final, NamedTuple

import trio

from quorate.primitives.types.map.handle import Map
from quorate.router.client.client import connect

EXIT_TIMEOUT_SECONDS: Final = 10.0


class Latency(NamedTuple):
    """Latencies of the callers' writes."""

    calls: int
    p50_ms: float
    p99_ms: float
    longest_ms: float

    def __str__(self) -> str:
        return (
            f"{self.calls} calls, p50 {self.p50_ms:.2f} ms, p99 {self.p99_ms:.2f} ms, "
            f"longest {self.longest_ms:.1f} ms"
        )


class BackgroundWriters:
    """A context manager that keeps a few callers writing in a child process. Raises RuntimeError if they
    fail."""

    def __init__(self, url: str, callers: int = 4, pause_seconds: float = 0.02) -> None:
        """``pause_seconds`` is how long each caller sleeps between its writes."""
        context = get_context("spawn")
        self._parent_pipe, self._child_pipe = context.Pipe()
        arguments = (url, callers, pause_seconds, self._child_pipe)
        self._process: Final = context.Process(target=_main, args=arguments, daemon=True)

    def __enter__(self) -> BackgroundWriters:
        self._process.start()
        self._child_pipe.close()  # Otherwise a read would not get EOF when the child exits.
        self.take()  # The first answer comes when the callers have connected.
        return self

    def __exit__(self, *_: object) -> None:
        self._parent_pipe.close()
        self._process.join(EXIT_TIMEOUT_SECONDS)
        if self._process.is_alive():
            self._process.kill()
            self._process.join()

    def take(self) -> Latency:
        """Returns the latencies of the writes since the previous call, and resets them."""
        try:
            self._parent_pipe.send(None)
            return Latency(*self._parent_pipe.recv())
        except EOFError, OSError:
            raise RuntimeError("the callers of the small map have exited unexpectedly") from None

    def measure(self, seconds: float) -> Latency:
        """Waits for ``seconds``, and returns the latencies of the writes during that time."""
        self.take()
        time.sleep(seconds)
        return self.take()


def _main(url: str, callers: int, pause_seconds: float, pipe: Connection) -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # The parent process stops this child.
    trio.run(_Callers(callers, pause_seconds).run, url, pipe)


class _Callers:
    def __init__(self, callers: int, pause_seconds: float) -> None:
        from hdrh.histogram import HdrHistogram  # Imported late, so that a program can first check for it.

        self._callers: Final = callers
        self._pause_seconds: Final = pause_seconds
        self._histogram: Final = HdrHistogram(1, 60_000_000, 3)

    async def run(self, url: str, pipe: Connection) -> None:
        """Runs the writers, and answers each request on ``pipe`` with their latencies. Returns when the
        parent process closes the pipe."""
        async with connect(url) as client, trio.open_nursery() as nursery:
            entries = client.map("others")
            await entries.put("first", "x")
            for caller in range(self._callers):
                nursery.start_soon(self._write, entries, caller)
            while await trio.to_thread.run_sync(_wait_for_request, pipe):
                histogram = self._histogram
                p50, p99 = (histogram.get_value_at_percentile(percentile) / 1000 for percentile in (50, 99))
                pipe.send((histogram.get_total_count(), p50, p99, histogram.get_max_value() / 1000))
                histogram.reset()
            nursery.cancel_scope.cancel()

    async def _write(self, entries: Map, caller: int) -> None:
        number = 0
        while True:
            number += 1
            began = time.perf_counter()
            await entries.put(f"{caller}-{number % 100}", "x" * 128)
            self._histogram.record_value(int((time.perf_counter() - began) * 1e6) + 1)
            await trio.sleep(self._pause_seconds)


def _wait_for_request(pipe: Connection) -> bool:
    try:
        pipe.recv()
    except EOFError:
        return False
    return True
