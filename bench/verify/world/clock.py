"""Provides simulated time, seeded randomness and the trace. Together they make a run repeatable byte for
byte."""

from __future__ import annotations

import hashlib
import heapq
from collections import deque
from collections.abc import Callable
from random import Random
from typing import Final

Action = Callable[[], None]

PPM: Final = 1_000_000
"""The rate of a clock that runs neither fast nor slow, in parts per million."""

TAIL_LINES: Final = 4000
"""How many of the last trace lines are kept for a report."""
_START_UNIX_MS: Final = 1_800_000_000_000


class Heap:
    """A queue of simulated events, ordered by time. Events of the same millisecond run in the order in which
    they were added."""

    __slots__ = ("_added", "_events", "now_ms", "steps")

    def __init__(self) -> None:
        self._events: list[tuple[int, int, Action]] = []
        self._added = 0
        self.now_ms = 0
        """Simulated milliseconds since the run began."""
        self.steps = 0
        """How many events have run."""

    def at(self, when_ms: int, action: Action) -> None:
        """Schedules an event at ``when_ms``. If that time has passed, schedules the event for the current
        time."""
        self._added += 1
        heapq.heappush(self._events, (max(when_ms, self.now_ms), self._added, action))

    def after(self, delay_ms: int, action: Action) -> None:
        """Adds an event ``delay_ms`` from now."""
        self.at(self.now_ms + delay_ms, action)

    def step(self) -> bool:
        """Runs the next event. Returns False if there is none."""
        if not self._events:
            return False
        when_ms, _, action = heapq.heappop(self._events)
        self.now_ms = when_ms
        self.steps += 1
        action()
        return True

    def run_until(self, when_ms: int, done: Callable[[], bool] | None = None) -> bool:
        """Runs all events up to and including ``when_ms``. Stops early if ``done()`` is true after an event.
        Returns True if it stopped early."""
        while self._events and self._events[0][0] <= when_ms:
            self.step()
            if done is not None and done():
                return True
        self.now_ms = max(self.now_ms, when_ms)
        return False


class Seed:
    """The only source of randomness. Each purpose has an independent stream, so drawing from one stream does
    not change the numbers of another."""

    __slots__ = ("number",)

    def __init__(self, number: int) -> None:
        self.number: Final = number

    def stream(self, purpose: str) -> Random:
        """Returns a new random generator for the purpose. The same seed and purpose always give the same
        numbers."""
        return Random(f"{self.number}/{purpose}")


class Clock:
    """A host's monotonic clock, which may run fast or slow. It implements the engine's clock interface."""

    __slots__ = ("_base_ms", "_heap", "_since_ms", "rate_ppm")

    def __init__(self, heap: Heap, *, start_ms: int = 0, rate_ppm: int = PPM) -> None:
        self._heap = heap
        self._base_ms = start_ms
        self._since_ms = heap.now_ms
        self.rate_ppm = rate_ppm

    def monotonic_ms(self) -> int:
        """The time of this clock; it never goes back."""
        return self._base_ms + (self._heap.now_ms - self._since_ms) * self.rate_ppm // PPM

    def unix_ms(self) -> int:
        """The date of this clock. It is recent, so that a new cluster starts with high revisions."""
        return _START_UNIX_MS + self.monotonic_ms()

    def monotonic_us(self) -> int:
        """The time of this clock in microseconds, with millisecond resolution."""
        return self.monotonic_ms() * 1000

    def set_rate(self, rate_ppm: int) -> None:
        """Sets the clock's rate. The clock then advances by ``rate_ppm`` microseconds in each true second."""
        self._base_ms = self.monotonic_ms()
        self._since_ms = self._heap.now_ms
        self.rate_ppm = rate_ppm

    def jump(self, jump_ms: int) -> None:
        """Sets the clock forward."""
        self._base_ms += jump_ms

    def true_delay_ms(self, delay_ms: int) -> int:
        """Converts a delay on this clock to true time. Returns the fewest true milliseconds in which this
        clock advances by ``delay_ms``."""
        return -(-delay_ms * PPM // self.rate_ppm)


class Trace:
    """The log of a run, with one line for each event. Two runs of a seed are compared by the digest of all
    lines."""

    __slots__ = ("_digest", "_echo", "_heap", "count", "tail")

    def __init__(self, heap: Heap, echo: Callable[[str], None] | None = None) -> None:
        self._heap = heap
        self._echo = echo
        self._digest = hashlib.blake2b(digest_size=16)
        self.tail: deque[str] = deque(maxlen=TAIL_LINES)
        self.count = 0

    def __call__(self, actor: str, message: str) -> None:
        """Adds a line."""
        line = f"{self._heap.now_ms:>7} {actor:<6} {message}"
        self.count += 1
        self._digest.update(line.encode())
        self._show(line)

    def show_unhashed(self, actor: str, message: str) -> None:
        """Shows a line without adding it to the digest."""
        self._show(f"{self._heap.now_ms:>7} {actor:<6} {message}")

    def _show(self, line: str) -> None:
        self.tail.append(line)
        if self._echo is not None:
            self._echo(line)

    def digest(self) -> str:
        """The digest of all lines so far, in hex."""
        return self._digest.hexdigest()
