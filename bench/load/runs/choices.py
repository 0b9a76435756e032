"""A caller's random choices: which key, which value, and whether to read or to write."""

from __future__ import annotations

import os
import random
from array import array
from bisect import bisect_left
from collections.abc import Callable, Sequence
from functools import lru_cache
from itertools import accumulate, repeat
from typing import Final, Generic, TypeVar

from quorate.bench.load.runs.recording import CallTally, key_names, value_of
from quorate.bench.load.runs.results import Shape

T_co = TypeVar("T_co", covariant=True)
ZIPF_EXPONENT: Final = 0.99
"""The key of rank ``n`` has the weight ``1 / n ** 0.99``, as in YCSB."""
_POOL_BYTES: Final = 8 << 20
"""The size of the pool of random bytes from which values are sliced. The pool is far larger than the blocks
that servers compress, so the values stay incompressible."""


def key_chooser(shape: Shape, caller: int) -> Callable[[], str]:
    """A function that returns the key of the caller's next call."""
    draw, names, count = random.Random(caller).random, key_names(shape.keys), shape.keys
    if shape.distribution == "uniform":
        return lambda: names[int(draw() * count)]
    weights = _cumulative_weights(count)
    return lambda: names[bisect_left(weights, draw() * weights[-1])]


def pair_chooser(shape: Shape, caller: int) -> Callable[[], tuple[str, str]]:
    """A function that returns the two different keys of the caller's next transfer."""
    draw, names, count = random.Random(caller).random, key_names(shape.keys), shape.keys

    def choose() -> tuple[str, str]:
        first = int(draw() * count)
        return names[first], names[(first + 1 + int(draw() * (count - 1))) % count]

    return choose


@lru_cache(1)
def _cumulative_weights(count: int) -> Sequence[float]:
    return array("d", accumulate(rank**-ZIPF_EXPONENT for rank in range(1, count + 1)))


def value_chooser(shape: Shape) -> Callable[[], bytes]:
    """A function that returns the value of the next write."""
    if not shape.incompressible:
        return repeat(value_of(shape)).__next__
    size = shape.value_bytes
    pool = _random_bytes(_POOL_BYTES + size)

    def choose() -> bytes:
        start = int(random.random() * _POOL_BYTES)
        return pool[start : start + size]

    return choose


@lru_cache(1)
def _random_bytes(size: int) -> bytes:
    return os.urandom(size)


class MixedOperation(Generic[T_co]):
    """One caller's operation in the ``mixed`` workload. Each call is randomly a read or a write, according to
    the shape's share of reads."""

    def __init__(
        self, shape: Shape, caller: int, read: Callable[[], T_co], write: Callable[[], T_co]
    ) -> None:
        # This seed differs from the seed of the caller's key choices.
        self._draw: Final = random.Random(f"kind {caller}").random
        self._read_share: Final = shape.read_share
        self._calls: Final = {"read": read, "write": write}
        self.kind = "read"
        """The kind of the latest call."""

    def __call__(self) -> T_co:
        self.kind = "read" if self._draw() < self._read_share else "write"
        return self._calls[self.kind]()


def make_recorder(operation: object, tally: CallTally) -> Callable[[float], None]:
    """Returns a function that records the latency of the operation's latest call. For a mixed operation, it
    also records the latency under the call's kind."""
    if not isinstance(operation, MixedOperation):
        return tally.latencies.record
    mixed: MixedOperation[object] = operation

    def record(seconds: float) -> None:
        tally.latencies.record(seconds)
        tally.kinds[mixed.kind].record(seconds)

    return record
