"""The guest loop, on a simulated clock. A seed draws its input, and the durations of its rounds and syncs."""

from __future__ import annotations

import heapq
import math
from collections import Counter, deque
from random import Random
from types import SimpleNamespace

import pytest

from quorate.shards.node.loops import HOLD_MS, GuestLoop
from quorate.shards.runtime.process.round_pacing import INTERVAL_MAX_S, RoundPacer
from tests.helpers.chance import SEED, TIMES

ROUNDS = 400
ROUNDING_S = 1e-9
SPINS_MAX = 50
"""More polls than this at one moment mean that the loop burns a CPU."""


class Machine:
    """Simulates the clock, the sockets, the syncing thread, trio and the engine.

    The loop may block only if nothing needs it. Each blocking call checks that, so no rule needs a tolerance
    for the time that rounds and passes take.
    """

    def __init__(self, seed):
        self.random = random = Random(seed)
        self.seen = Counter()
        self.time = 0.0
        self.gap_s = random.choice((0.0002, 0.003, 0.05))
        self.arrivals = [(0.0, "packet"), (0.0, "pass")]
        """A heap of what will happen, and when."""
        self.passes = deque()
        self.needs_round = False
        self.has_work = False
        self.is_syncing = self.is_held = False
        self.began = self.due = 0.0
        self.is_paced = self.has_paused = False
        self.spins = 0
        senders, queued = random.choice((0, 40, 1000)), iter(range(10**9)).__next__
        self.pacer = random.choice((None, RoundPacer(0.0, lambda: senders, queued)))
        self.loop = GuestLoop(None, SimpleNamespace(passes=self.passes), self, self.pacer)

    def run(self):
        """Takes turns as ``Host.run`` does."""
        while self.seen["rounds"] < ROUNDS:
            before = self.seen["polls"]
            self.loop.serve(self.round)
            assert self.seen["polls"] > before, "busy tasks starve the engine"
            assert not self.has_work, "trio runs before the queued work"
            assert not self.loop.call_soon(self.work), "a task's work waits for the next packet"
            if self.passes:
                self.passes.popleft()()

    def advance(self, until):
        if until > self.time:
            self.time, self.spins = until, 0

    def first(self, *kinds):
        return min((at for at, kind in self.arrivals if kind in kinds), default=math.inf)

    def block(self, wait_s, *kinds):
        """Waits until one of ``kinds`` has arrived."""
        self.seen["polls"] += 1
        self.spins += 1
        assert self.spins < SPINS_MAX, "the loop spins"
        if wait_s > 0:
            assert not self.passes, "the loop blocks although trio has a pass"
            assert not self.has_work, "the loop blocks although work is queued"
            assert self.is_held or not self.needs_round, "a wake-up is lost"
            assert self.time + wait_s <= self.due + ROUNDING_S, "a round comes late"
            self.advance(min(self.time + wait_s + ROUNDING_S, self.first(*kinds)))
        return self.first(*kinds) <= self.time

    # --- In place of a Blocker ------------------------------------------------------------------------

    def now(self):
        return self.time

    def sleep(self, seconds):
        self.seen["pauses"] += 1
        assert not self.has_paused, "a round has two pauses"
        assert self.is_paced, "the loop pauses although work is left, or CPUs are idle"
        assert self.time + seconds <= self.began + INTERVAL_MAX_S + ROUNDING_S
        self.has_paused = True
        self.advance(self.time + seconds)

    def wait_for_wake(self, wait_s):
        self.seen["holds"] += 1
        assert self.is_held, "the loop ignores its sockets although no sync runs"
        return self.block(wait_s, "sync")

    def run_callbacks(self, wait_s):
        self.block(wait_s, "packet", "pass", "sync")
        while self.arrivals[0][0] <= self.time:
            _, kind = heapq.heappop(self.arrivals)
            getattr(self, f"on_{kind}")()

    # --- What arrives ---------------------------------------------------------------------------------

    def later(self, kind, mean_s):
        heapq.heappush(self.arrivals, (self.time + self.random.expovariate(1 / mean_s), kind))

    def wake(self):
        self.needs_round = True
        self.loop.wake()

    def on_packet(self):
        """It has a request, is for a client within the node, or is only part of a frame."""
        self.later("packet", self.gap_s)
        draw = self.random.random()
        if draw < 0.6:
            self.wake()
        elif draw < 0.8:
            self.has_work = self.loop.call_soon(self.work)
            assert self.has_work

    def on_pass(self):
        self.later("pass", 5 * self.gap_s)
        self.passes.append(self.task)

    def on_sync(self):
        self.is_syncing = self.is_held = False
        self.wake()

    def work(self):
        self.seen["works"] += 1
        self.has_work = False

    def task(self):
        self.seen["passes"] += 1
        self.advance(self.time + self.random.uniform(0.00001, 0.0005))
        if self.random.random() < 0.3:
            self.wake()
        if self.random.random() < 0.5:
            self.passes.append(self.task)

    def round(self):
        """Does with the loop what ``Driver`` does."""
        random = self.random
        is_due = self.time >= self.due - ROUNDING_S or self.is_paced
        assert is_due or self.needs_round or self.has_work, "a round has no reason"
        assert is_due or not self.is_held, "a round does not wait for the sync"
        assert self.first("packet", "sync") > self.time, "a round lacks input that has arrived"
        self.seen["rounds"] += 1
        self.loop.run_callbacks()
        self.loop.clear()
        self.needs_round, self.has_paused, self.began = False, False, self.time
        self.advance(self.time + random.choice((0.00005, 0.0003, 0.006)))
        if not self.is_syncing and random.random() < 0.3:
            self.is_syncing = True
            self.later("sync", random.choice((0.0003, 0.02)))
        if random.random() < 0.1:
            self.wake()
        wait_ms = random.choice((0, 1, 3, 50, 50, 1000))
        self.is_paced = wait_ms > 0 and self.pacer is not None and self.pacer.interval_s(self.time) > 0
        self.is_held = self.is_syncing and wait_ms > 0 and not self.is_paced
        self.due = self.time + (min(wait_ms, HOLD_MS) if self.is_held else wait_ms) / 1000
        return wait_ms, self.is_syncing


@pytest.mark.parametrize("batch", range(TIMES))
def test_the_loop_blocks_only_while_nothing_needs_it_and_runs_no_needless_round(batch):
    seen = Counter()
    for number in range(60):
        machine = Machine(f"{SEED} {batch} {number}")
        machine.run()
        seen += machine.seen
    assert seen.keys() == {"rounds", "polls", "holds", "pauses", "works", "passes"}
