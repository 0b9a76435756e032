"""Assigns faults to episodes. The faults are dealt like cards from a shuffled deck, so that every fault gets
its turn. The seed determines the shuffle."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import count
from random import Random
from typing import Final

from quorate.bench.verify.processes import faults_cluster, faults_host, faults_network
from quorate.bench.verify.processes.episode import CALM_SECONDS, Plan
from quorate.bench.verify.processes.faults import REGISTRY, Fault
from quorate.bench.verify.processes.stores import SLOW, has_fuse

__all__ = ["faults_cluster", "faults_host", "faults_network"]  # Importing them registers their faults.

FAULT_NAMES: Final = tuple(REGISTRY)
"""The names of all faults."""
SECONDS: Final = (60.0, 110.0)
"""The shortest and longest duration of an episode's load."""


def supported_faults() -> list[str]:
    """The names of the faults that this host supports."""
    return [name for name, kind in REGISTRY.items() if kind.STORE != SLOW or has_fuse()]


def generate_plans(
    seed: int,
    nodes: Sequence[int],
    faults: Sequence[type[Fault]],
    workloads: Sequence[str],
    length: tuple[float, float] = SECONDS,
) -> Iterator[Plan]:
    """Yields an endless sequence of episode plans. ``length`` is the range of each episode's load duration,
    in seconds."""
    deck: list[type[Fault]] = []
    for number in count(1):
        random = Random(f"{seed}/{number}")
        seconds = random.uniform(*length)
        dealt = _deal(deck, faults, random, seconds)
        size = nodes[(number - 1) % len(nodes)]
        yield Plan(number, f"{seed}/{number}", size, dealt, workloads, seconds=seconds)


def _deal(
    deck: list[type[Fault]], faults: Sequence[type[Fault]], random: Random, seconds: float
) -> list[type[Fault]]:
    """Takes enough faults off the deck to fill an episode of ``seconds``. Skips faults that cannot be
    combined with the faults already taken."""
    dealt: list[type[Fault]] = []
    final_fault: type[Fault] | None = None
    store: str | None = None
    skipped: list[type[Fault]] = []
    expected_seconds = 0.0
    # Limit the iterations, in case only faults that do not fit this episode are left.
    for _ in range(4 * len(faults) + 8):
        if expected_seconds >= seconds:
            break
        if not deck:
            deck += random.sample(faults, len(faults))
        kind = deck.pop(0)
        if (kind.STORE and store and store != kind.STORE) or (kind.IS_LAST and final_fault):
            skipped.append(kind)
            continue
        store = store or kind.STORE
        expected_seconds += sum(kind.SECONDS) / 2 + sum(CALM_SECONDS) / 2 + kind.OVERHEAD_SECONDS
        if kind.IS_LAST:
            final_fault = kind
        else:
            dealt.append(kind)
    deck[:0] = skipped
    return [*dealt, final_fault] if final_fault else dealt
