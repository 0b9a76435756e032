"""Injects faults according to a plan. The plan is generated before the run, so that it can be saved and
shrunk.

Each seed draws its own mix of kinds and its own pace: some runs have one kind of fault, and others have all
kinds.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from functools import partial
from random import Random
from typing import Final

from quorate.bench.verify.world.clock import Heap
from quorate.bench.verify.world.faults import KINDS, Course, Kind
from quorate.bench.verify.world.target import Fault, Target
from quorate.primitives.wire.ids import NodeId

Plan = tuple[Fault, ...]
QUIET_MS: Final = (500, 2000)
"""The delay before the first fault is picked from this range. The delay lets the cluster form."""


def draw_plan(
    random: Random,
    nodes: Sequence[NodeId],
    kinds: Sequence[str],
    until_ms: int,
    definitions: Mapping[str, Kind] = KINDS,
) -> Plan:
    """Generates a plan of random faults that begin before ``until_ms``. Most plans use only a few of the
    ``kinds``, and some use all. ``definitions`` maps each kind's name to its definition."""
    if not kinds:
        return ()
    count = random.choice((1, 2, 3, len(kinds)))
    gap_ms = random.choice((100, 400, 1500))
    typical_duration_ms = random.choice((200, 800, 3000))
    chosen = sorted(random.sample(sorted(kinds), min(count, len(kinds))))
    faults: list[Fault] = []
    at_ms = random.randint(*QUIET_MS)
    while at_ms < until_ms:
        name = random.choice(chosen)
        kind = definitions[name]
        duration_ms = random.randint(typical_duration_ms // 4, typical_duration_ms * 2) * kind.times
        faults.append(Fault(at_ms, name, duration_ms, kind.draw(random, nodes)))
        at_ms += random.randint(gap_ms // 4, gap_ms * 2)
    return tuple(faults)


class Nemesis:
    """Injects the faults of a plan."""

    def __init__(self, heap: Heap, target: Target, plan: Plan, known: Mapping[str, Kind] = KINDS) -> None:
        self._heap = heap
        self._target = target
        self._kinds = known
        self.plan: Final = plan
        self.begun: Final[Counter[str]] = Counter()
        """How many faults of each kind have begun."""
        self._ended = False
        self._active_faults: dict[int, Course] = {}
        """Faults that have begun and not ended, by their number in the plan."""

    def start(self) -> None:
        """Schedules all faults."""
        for number, fault in enumerate(self.plan):
            self._heap.at(fault.at_ms, partial(self._begin, number))

    def heal(self, but: str = "") -> None:
        """Ends all active faults except those of the kind named by ``but``, starts no new ones, and restarts
        nodes that are down."""
        self._ended = True
        for number in sorted(self._active_faults):
            if self.plan[number].kind != but:
                self._advance(number, False)
        for node in self._target.nodes:
            self._target.ensure_up(node)

    def _begin(self, number: int) -> None:
        if self._ended:
            return
        fault = self.plan[number]
        course = self._kinds[fault.kind].course(self._target, fault.details)
        self.begun[fault.kind] += 1
        try:
            wait_ms = next(course)
        except StopIteration:
            return
        self._active_faults[number] = course
        self._heap.after(fault.last_ms, lambda: self._advance(number, False))
        self._schedule_step(number, wait_ms)

    def _schedule_step(self, number: int, wait_ms: int | None) -> None:
        if wait_ms is not None:
            self._heap.after(wait_ms, lambda: self._advance(number, True))

    def _advance(self, number: int, is_active: bool) -> None:
        course = self._active_faults.get(number)
        if course is None:
            return
        try:
            wait_ms = course.send(is_active)
        except StopIteration:
            del self._active_faults[number]
        else:
            self._schedule_step(number, wait_ms)
