"""Clients that hold grants of every kind and increment many counters. They run on trio, on asyncio and in
threads."""

from __future__ import annotations

import random
import threading
import time
from collections.abc import Callable, Generator, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from typing import Any, Final

import anyio

from quorate.bench.verify.workloads.histories import HistoryViolation
from quorate.router.blocking.client import connect as connect_blocking
from quorate.router.client.client import connect

STYLES: Final = ("trio", "asyncio", "threads")
PAUSE_SECONDS: Final = 0.2
"""The longest pause between two calls of a client."""

Script = Generator[Any, Any]
"""A client's program, written as a generator so that it works with both async and blocking clients. It yields
whatever each client method returns, and the driver sends the call's result back. Yielding a float requests a
pause of that many seconds."""

_ACQUIRERS: Final[tuple[Callable[[Any, str], Any], ...]] = (
    lambda client, name: client.lock(name).acquire(),
    lambda client, name: client.semaphore(name, permits=1).acquire(),
    lambda client, name: client.read_write_lock(name).read().acquire(),
    lambda client, name: client.read_write_lock(name).write().acquire(),
    lambda client, name: client.election(name).stand(),
    lambda client, name: client.map(name).lock("key").acquire(),
    lambda client, name: client.group(name).join("member"),
    lambda client, name: client.work_queue(name).take(),
)


class Holders:
    """Runs a number of clients. Together they hold ``things`` grants and increment ``names`` counters."""

    def __init__(self, url: str, clients: int, things: int, names: int, session_timeout: float) -> None:
        self._session_timeout: Final = session_timeout
        self._url: Final = url
        self._prefix: Final = f"holding {time.time_ns()}"
        self._things: Final = things // clients
        self._counts: Final = [[0] * max(1, names // clients) for _ in range(clients)]
        self._runs: Final[list[Future[None]]] = []
        self._is_over: Final = threading.Event()

    @property
    def calls(self) -> int:
        """The number of increments so far."""
        return sum(map(sum, self._counts))

    @contextmanager
    def running(self) -> Iterator[None]:
        """Runs the clients during a ``with`` block. The block starts once they hold all their grants and have
        used every counter. Raises HistoryViolation or QuorateError if a client has lost a grant or an
        increment."""
        with ThreadPoolExecutor(len(self._counts)) as pool:
            self._runs.extend(pool.submit(self._run, number) for number in range(len(self._counts)))
            try:
                while not all(counts[-1] for counts in self._counts):
                    self.check()
                    time.sleep(PAUSE_SECONDS)
                yield
            finally:
                self._is_over.set()
        self.check()

    def check(self) -> None:
        """Re-raises the error of any client that has failed."""
        for run in self._runs:
            if run.done():
                run.result()

    def _run(self, number: int) -> None:
        style = STYLES[number % len(STYLES)]
        if style != "threads":
            anyio.run(self._run_on_loop, number, backend=style)
            return
        timeout = self._session_timeout
        with connect_blocking(self._url, session_timeout=timeout) as client, suppress(StopIteration):
            script = self._script(client, number)
            step = next(script)
            while True:
                if isinstance(step, float):
                    time.sleep(step)
                step = script.send(step)

    async def _run_on_loop(self, number: int) -> None:
        async with connect(self._url, session_timeout=self._session_timeout) as client:
            with suppress(StopIteration):
                script = self._script(client, number)
                step = next(script)
                while True:
                    step = script.send(await (anyio.sleep(step) if isinstance(step, float) else step))

    def _script(self, client: Any, number: int) -> Script:
        prefix, counts, rng = f"{self._prefix}/{number}", self._counts[number], random.Random(number)
        held = []
        for index in range(self._things):
            name, take = f"{prefix}/held/{index}", _ACQUIRERS[index % len(_ACQUIRERS)]
            if take is _ACQUIRERS[-1]:
                yield client.work_queue(name).submit("task")
            held.append((yield take(client, name)))
        turn = 0
        while not self._is_over.is_set():
            index = turn if turn < len(counts) else rng.randrange(len(counts))
            value = yield client.counter(f"{prefix}/counted/{index}").increment()
            counts[index] += 1
            if value != counts[index]:
                raise HistoryViolation(f"{prefix}/counted/{index} is {value} after {counts[index]} additions")
            for grant in held:
                if grant.lost:
                    raise HistoryViolation(f"client {number} has lost {grant!r}")
            turn += 1
            if turn >= len(counts):
                yield rng.random() * PAUSE_SECONDS
        for grant in held:
            if not (yield grant.release()):
                raise HistoryViolation(f"client {number} believed that it held {grant!r}")
