"""Steady writes of large values, which force the journal to write new copies of the store. Each write first
checks that the previous write to its key was not lost."""

from __future__ import annotations

import threading
import time
from collections.abc import Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from typing import Final

import trio

from quorate.primitives.errors import QuorateError, Retry
from quorate.primitives.types.map.handle import Map
from quorate.router.client.client import connect

MAP: Final = "steady"
CALLERS: Final = 4
NUMBER_BYTES: Final = 8
"""The size of the write's sequence number, which is stored at the start of each value."""
_PAUSE_S: Final = 0.05
_READ_S: Final = 120.0


class Writes:
    """A background load that overwrites the entries of a map in round-robin order."""

    def __init__(self, url: str, keys: int, value_bytes: int, bytes_a_second: float) -> None:
        self._url: Final = url
        self._keys: Final = max(keys, CALLERS)
        self._filling: Final = bytes(value_bytes - NUMBER_BYTES)
        self._pause_s: Final = CALLERS * value_bytes / bytes_a_second
        self._is_over: Final = threading.Event()
        self._ended: Future[None] = Future()
        self.acknowledged: Final[dict[int, int]] = {}
        """For each key, the number of its last acknowledged write."""
        self.count = 0

    @contextmanager
    def running(self) -> Iterator[Writes]:
        """Writes on another thread during a ``with`` block. Raises the same errors as :meth:`check`."""
        with ThreadPoolExecutor(1) as pool:
            self._ended = pool.submit(trio.run, self._run)
            try:
                yield self
            finally:
                self._is_over.set()
        self.check()

    def check(self) -> None:
        """Re-raises the background writer's error, if it has failed. That is a RuntimeError if an
        acknowledged write was lost, or else the non-retryable error of a call."""
        if self._ended.done():
            self._ended.result()

    async def _run(self) -> None:
        async with connect(self._url) as client, trio.open_nursery() as nursery:
            entries = client.map(MAP, partitions=1)  # Each partition adds a history to the store.
            for caller in range(CALLERS):
                nursery.start_soon(self._write, entries, range(caller, self._keys, CALLERS))
            while not self._is_over.is_set():  # noqa: ASYNC110 - another thread sets it
                await trio.sleep(_PAUSE_S)
            nursery.cancel_scope.cancel()

    async def _write(self, entries: Map, keys: range) -> None:
        number, due = 0, time.monotonic()
        while True:
            number += 1
            key = keys[number % len(keys)]
            try:
                _compare(key, await entries.get(key), self.acknowledged.get(key, 0))
                await entries.put(key, number.to_bytes(NUMBER_BYTES, "big") + self._filling)
                self.acknowledged[key] = number
                self.count += 1
            except QuorateError as error:
                if error.retry is Retry.NEVER:
                    raise
            due = max(due + self._pause_s, time.monotonic())
            await trio.sleep(max(0.0, due - time.monotonic()))


def check_cluster(url: str, acknowledged: Mapping[int, int]) -> None:
    """Checks that the cluster has not lost any ``acknowledged`` write. Each key must hold that write or a
    later one. Raises RuntimeError."""

    async def read() -> None:
        with trio.move_on_after(_READ_S):
            async with connect(url) as client:
                unchecked = dict(acknowledged)
                async for key, value in client.map(MAP).items():
                    if isinstance(key, int):
                        _compare(key, value, unchecked.pop(key, 0))
            for key, number in unchecked.items():
                _compare(key, None, number)
            return
        raise RuntimeError(f"the map {MAP} cannot be read within {_READ_S:g} s")

    trio.run(read)


def _compare(key: int, value: object, acknowledged: int) -> None:
    stored_number = int.from_bytes(value[:NUMBER_BYTES], "big") if isinstance(value, bytes) else 0
    if stored_number < acknowledged:
        raise RuntimeError(f"write {acknowledged} was acknowledged, but key {key} has write {stored_number}")
